#!/usr/bin/env bash
# Runs a single-node Kubernetes cluster from packages, on hosts without a registry or a container
# engine. Needs root, cgroup v1, Debian 12 and micromamba. On other hosts, use kind.
#
#   ci/packages/cluster.sh up            install the packages and start the cluster
#   ci/packages/cluster.sh load FILE     import an image archive, such as that of ci/packages/image.sh
#   ci/packages/cluster.sh run COMMAND…  run a command on the node, with kubectl and helm configured
#   ci/packages/cluster.sh down          stop the cluster and delete its data
#
# STATE is the cluster's directory (default: target/cluster), which must be outside /var and /run.
#
# The node has its own network, mount, PID, IPC, UTS and cgroup namespaces, and no route out. Its
# cgroups are children of the caller's. No plugin enforces NetworkPolicy.
set -euo pipefail
repository=$(realpath "$(dirname "$0")/../..")
STATE=${STATE:-$("$repository/ci/steps/cargo-output.sh" target)/cluster}
STATE=$(realpath -m "$STATE")
node=$STATE/node ip=10.79.0.1
export PATH=$PATH:$STATE/tools/bin KUBECONFIG=$node/kubeconfig KUBECACHEDIR=$node/cache
export HELM_CACHE_HOME=$node/helm HELM_CONFIG_HOME=$node/helm HELM_DATA_HOME=$node/helm

fail() { echo "cluster.sh: $*" >&2; exit 2; }
retry() { for _ in $(seq 120); do "$@" > /dev/null 2>&1 && return; sleep 2; done; fail "timed out: $*"; }

install_tools() {
  "$repository/ci/steps/install-packages.sh" etcd-server containerd runc containernetworking-plugins buildah \
    iproute2 iptables nftables openssl procps
  mkdir -p "$STATE"
  [ -e "$STATE/tools/bin/kubelet" ] || micromamba create -qy -p "$STATE/tools" --override-channels -c conda-forge \
    kubernetes-{server,node,client}=1.34 kubernetes-helm=4.2.0 coredns
}

# Builds the image of the process that holds a pod's namespaces.
build_pause_image() {
  local -x STORAGE_DRIVER=vfs
  echo 'int pause(void); int main(void) { for (;;) pause(); }' | cc -static -Os -xc -o pause -
  buildah from --name pause scratch
  buildah add -q pause pause /pause
  buildah config --entrypoint '["/pause"]' pause
  buildah commit -q --rm pause docker-archive:pause.tar:localhost/pause:1
}

up() {
  [ -d /sys/fs/cgroup/memory ] || fail "this host has no cgroup v1: start Docker, so that with-cluster.sh uses kind"
  [ ! -e "$node" ] || fail "$node exists: run \`$0 down\` first"
  install_tools
  mkdir "$node"
  while IFS=: read -r _ controller path; do
    controller=${controller#name=}
    parent=/sys/fs/cgroup/${controller:-unified}${path%/}
    mkdir "$parent/kubernetes-$$"; echo "$parent/kubernetes-$$" >> "$node/cgroups"
    [ "$controller" != cpuset ] || for f in cpus mems; do cat "$parent/cpuset.$f" > "$parent/kubernetes-$$/cpuset.$f"; done
  done < /proc/self/cgroup
  (
    while read -r group; do echo "$BASHPID" > "$group/cgroup.procs"; done < "$node/cgroups"
    exec env -i PATH="$PATH" STATE="$STATE" HOME="$node" setsid \
      unshare --net --mount --pid --ipc --uts --cgroup --kill-child --mount-proc "$0" boot
  ) < /dev/null > "$node/boot.log" 2>&1 &
  echo $! > "$node/pid"
  for _ in $(seq 400); do [ ! -e "$node/ready" ] || return 0; kill -0 $! || break; sleep 1; done
  tail "$node/boot.log" >&2
  fail "the cluster did not start: see $node/log"
}

# The node's init process.
boot() {
  [ $$ = 1 ] || exit 2
  cd "$node"; hostname node; mkdir -p lib log cni volumes
  mount -t sysfs -o ro none /sys; mount -t tmpfs none /sys/fs/cgroup
  cut -d: -f2 /proc/self/cgroup | grep . | while read -r controller; do
    mkdir "/sys/fs/cgroup/${controller#name=}"
    mount -t cgroup -o "${controller/#name=/none,name=}" cgroup "/sys/fs/cgroup/${controller#name=}"
  done
  for dir in /proc/sys/{vm,kernel,fs}; do mount -o bind,ro "$dir" "$dir"; done
  for key in vm/overcommit_memory kernel/panic kernel/panic_on_oops; do   # The kubelet insists on setting these: give it copies.
    cat /proc/sys/$key > "${key#*/}"; mount --bind "${key#*/}" /proc/sys/$key
  done
  mount -t tmpfs none /run; mount --bind lib /var/lib; mount --bind log /var/log
  echo "nameserver $ip" > resolv.conf; mount --bind resolv.conf /etc/resolv.conf
  mount --make-rshared /
  ip link set lo up; ip link add pods address 02:00:00:00:00:01 type bridge; ip addr add $ip/20 dev pods; ip link set pods up
  ip route add 10.79.16.0/24 dev pods   # Services
  echo 1 > /proc/sys/net/ipv4/ip_forward
  start() { "$@" > "log/$1.log" 2>&1 & }

  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=api -addext subjectAltName=IP:$ip -keyout key -out cert
  token=$(openssl rand -hex 16); echo "$token,admin,1,system:masters" > tokens
  cat > kubeconfig << END
{apiVersion: v1, kind: Config, current-context: c, contexts: [{name: c, context: {cluster: c, user: u}}],
 clusters: [{name: c, cluster: {server: "https://$ip:6443", certificate-authority: $node/cert}}], users: [{name: u, user: {token: "$token"}}]}
END
  sed -i '1i ---' kubeconfig; chmod 600 kubeconfig
  cat > cni/10-pods.conflist << END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "pods", "hairpinMode": true, "ipam":
  {"type": "host-local", "subnet": "10.79.0.0/20", "gateway": "$ip", "routes": [{"dst": "10.79.16.0/24", "gw": "$ip"}]}}]}
END
  cat > containerd.toml << END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {bin_dir = "/usr/lib/cni", conf_dir = "$node/cni"}
END
  cat > kubelet.yaml << END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
clusterDNS: [$ip]
clusterDomain: cluster.local
failCgroupV1: false
failSwapOn: false
oomScoreAdj: 0
maxOpenFiles: $(ulimit -Hn)
evictionHard: {memory.available: 1Mi}
imageGCHighThresholdPercent: 100
volumePluginDir: $node/plugins
END
  cat > Corefile << END
.:53 {
  bind $ip
  kubernetes cluster.local in-addr.arpa {
    kubeconfig $KUBECONFIG c
  }
  cache 30
}
END
  start etcd --data-dir /run/etcd
  start containerd --config containerd.toml
  start kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $ip --bind-address $ip --token-auth-file tokens \
    --tls-cert-file cert --tls-private-key-file key --service-cluster-ip-range 10.79.16.0/24 --authorization-mode RBAC \
    --service-account-issuer https://$ip --service-account-key-file cert --service-account-signing-key-file key \
    --kubelet-preferred-address-types InternalIP --feature-gates SizeBasedListCostEstimate=false
  build_pause_image
  retry ctr -n k8s.io images import pause.tar
  retry kubectl get --raw /readyz
  start kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0 --root-ca-file cert
  start kube-scheduler --kubeconfig kubeconfig --leader-elect=false --secure-port 0
  start kubelet --kubeconfig kubeconfig --config kubelet.yaml --node-ip $ip --housekeeping-interval 60s
  start kube-proxy --kubeconfig kubeconfig --conntrack-max-per-core 0 --oom-score-adj 0 --cluster-cidr 10.79.0.0/20
  start coredns
  for i in $(seq 200); do   # A released volume is never used again, so a new claim gets an empty one.
    mkdir "volumes/v$i"
    echo "---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: v$i}, spec: {capacity: {storage: 8Gi}, accessModes: [ReadWriteOnce, ReadWriteMany],
 local: {path: $node/volumes/v$i}, nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}}}"
  done | kubectl create --validate=false -f -
  retry kubectl wait --timeout 0 --for condition=Ready node/node
  retry kubectl get serviceaccount default
  touch ready
  sleep infinity
}

run() {
  unset http_proxy https_proxy HTTP_PROXY HTTPS_PROXY
  exec nsenter --target "$(pgrep -P "$(cat "$node/pid")")" --net --mount --pid --uts env -C "$PWD" "$@"
}

load() { run ctr -n k8s.io images import "$1"; }

down() {
  ! grep -qsx "$(cat "$node/pid")" "$(head -1 "$node/cgroups")/cgroup.procs" || kill -KILL "$(cat "$node/pid")"
  while read -r group; do [ ! -d "$group" ] || retry find "$group" -depth -type d -delete; done < "$node/cgroups"
  rm -rf "$node"
}

case ${1:-} in
  up | boot | load | run | down) "$@" ;;
  *) fail "expected up, load, run or down" ;;
esac
