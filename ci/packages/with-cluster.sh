#!/usr/bin/env bash
# Runs a command with kubectl and helm, on a Kubernetes cluster that has an image of this checkout.
#
#   ci/packages/with-cluster.sh gamekeeper COMMAND…   with the server, localhost/gamekeeper:test
#   ci/packages/with-cluster.sh counter COMMAND…      with exec/ci/counter.Dockerfile, localhost/counter:test
#
# If KUBECONFIG is set, the command uses that cluster, into which you must load the image. Otherwise this
# script builds the image and starts a temporary cluster: with kind if a Docker engine is running, or
# else with cluster.sh. Needs micromamba.
set -euo pipefail
cd "$(dirname "$0")/../.."
state=$(ci/steps/cargo-output.sh target)/kind

install_clients() {
    mkdir -p "$state"
    [ -e "$state/tools/bin/kind" ] || micromamba create -qy -p "$state/tools" --override-channels -c conda-forge \
        kubernetes-kind=0.30.0 kubernetes-client=1.34 kubernetes-helm=4.2.0
    PATH=$state/tools/bin:$PATH
}

build_with_docker() {
    local binaries build=(docker build --build-context "binaries=$state/binaries")
    binaries=$(ci/steps/build.sh)
    rm -rf "$state/binaries"
    if [ "$image" = gamekeeper ]; then
        install -D -t "$state/binaries" "$binaries"/{gamekeeper,zkcli}
        "${build[@]}" -f packaging/Dockerfile -t localhost/gamekeeper:test .
    else
        install -D -t "$state/binaries" "$binaries"/{sim-exec,histcheck}
        "${build[@]}" -f exec/packaging/Dockerfile -t localhost/gamekeeper-sim-exec:test .
        docker build -f exec/ci/counter.Dockerfile -t localhost/counter:test .
    fi
}

run_on_kind() {
    export KIND_CLUSTER_NAME=gamekeeper-$$
    export KUBECONFIG=$state/kubeconfig
    install_clients
    build_with_docker
    trap 'kind delete cluster' EXIT
    kind create cluster --wait 10m
    kind load docker-image "localhost/$image:test"
    # The default storage class of kind has no ReadWriteMany volumes.
    ACCESS_MODE=ReadWriteOnce "$@"
}

run_without_engine() {
    local archives flags=()
    [ "$image" = gamekeeper ] || flags=(--sim-exec)
    archives=$(ci/packages/image.sh "${flags[@]}")
    ci/packages/cluster.sh up
    trap 'ci/packages/cluster.sh down' EXIT
    ci/packages/cluster.sh load "$archives/$image.tar"
    ci/packages/cluster.sh run "$@"
}

if [[ $# -lt 2 || $1 != @(gamekeeper|counter) ]]; then
    echo "usage: ci/packages/with-cluster.sh gamekeeper|counter COMMAND…" >&2
    exit 2
fi
image=$1
shift
if [ -n "${KUBECONFIG:-}" ]; then
    install_clients
    "$@"
elif docker info &>/dev/null; then
    run_on_kind "$@"
else
    run_without_engine "$@"
fi
