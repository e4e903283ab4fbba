#!/usr/bin/env bash
# Installs a release of the server on this host, uses it under systemd, and disables the service again.
# Needs root. The user, the configuration and the data remain, so use a disposable host.
#
#   ci/packages/server.sh FILE     FILE is the Debian package or the archive
set -euo pipefail
artifact=$(realpath "${1:?usage: ci/packages/server.sh FILE}")
# shellcheck source=ci/packages/expect.sh
source "$(dirname "$0")/expect.sh"
work=$(mktemp -d)
cfg=/etc/gamekeeper/zoo.cfg
trap '[ ! -e "$work/zoo.cfg" ] || cat "$work/zoo.cfg" >$cfg; rm -rf "$work" /etc/gamekeeper/test.pem' EXIT
znode=/installed-$RANDOM

if [[ $artifact == *.deb ]]; then
    dpkg --install "$artifact"
else
    tar -C "$work" --strip-components=1 -xzf "$artifact"
    "$work/install.sh"
fi

gamekeeper check /etc/gamekeeper/zoo.cfg
systemctl enable --now gamekeeper
expect 0 Created zkcli -server localhost:2181 create $znode durable
systemctl reload gamekeeper
gamekeeper status /etc/gamekeeper/zoo.cfg
systemctl restart gamekeeper
expect 0 durable zkcli -server localhost:2181 get $znode

# LINE…: restarts the service with these lines after those of the installed configuration.
restart_with() {
    printf '%s\n' "$@" | cat "$work/zoo.cfg" - >$cfg
    systemctl reset-failed gamekeeper
    systemctl restart gamekeeper
}
cp $cfg "$work/zoo.cfg"

# A directory whose files would be deleted stops the start.
ln -sfn /tmp /var/lib/gamekeeper/temporary
new=/var/lib/gamekeeper/new-$RANDOM
install -d -o gamekeeper $new
for dir in /tmp /var/tmp /dev/shm /var/lib/gamekeeper/temporary; do
    expect 1 failed restart_with dataDir=$dir/zookeeper
    expect 1 failed restart_with dataDir=$new dataLogDir=$dir/zookeeper
done
journalctl --sync
expect 0 'do not last' journalctl --unit gamekeeper --lines 10

# The leader of an ensemble has every metric that an alert or a panel names. Prometheus adds `up`, and Kubernetes `kube_*`.
openssl req -x509 -nodes -subj /CN=localhost -keyout - 2>/dev/null |
    install -m 600 -o gamekeeper /dev/stdin /etc/gamekeeper/test.pem
echo 1 | install -m 600 -o gamekeeper /dev/stdin $new/myid
restart_with dataDir=$new standaloneEnabled=false server.1=127.0.0.1:2888:3888 \
    secureClientPort=2281 ssl.{key,trust}Store.location=/etc/gamekeeper/test.pem
expect 0 Created zkcli -server localhost:2181 create /new
curl -fsS --noproxy '*' -o "$work/metrics" http://127.0.0.1:8080/metrics
names=$(grep -ohP '\b(?!up\{|kube_)\w+(?=\{)' "$(dirname "$0")"/../../packaging/monitoring/{alerts.yml,dashboard.json} | sort -u)
for name in $names; do
    expect 0 "$name" grep -E "^${name}[{ ]" "$work/metrics"
done

if [[ $artifact == *.deb ]]; then
    dpkg --remove gamekeeper
else
    systemctl disable --now gamekeeper
fi
expect 0 =inactive systemctl show --property ActiveState gamekeeper
expect 0 '' grep -r $znode /var/lib/gamekeeper
