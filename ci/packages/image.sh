#!/usr/bin/env bash
# Builds an image without a registry or a container engine, on a base image from Debian's packages,
# and prints the output directory. Needs root.
#
#   ci/packages/image.sh [DIR]             the server; DIR contains its binaries (default: the release build)
#   ci/packages/image.sh --sim-exec [DIR]  sim-exec, with the example of exec/ci/counter.Dockerfile
#
# The output for the server is gamekeeper.tar (the image localhost/gamekeeper:test), root/ (its files) and
# config.json. For sim-exec it is counter.tar (localhost/counter:test). MIRROR selects a Debian mirror.
set -euo pipefail
cd "$(dirname "$0")/../.."
product=server
if [ "${1:-}" = --sim-exec ]; then
    product=sim_exec
    shift
fi
binaries=${1:-$(ci/steps/build.sh)}
out=$(ci/steps/cargo-output.sh target)/image

build_base() {
    mount -t tmpfs none /run
    mount -t tmpfs none /var/lib
    export BUILDAH_ISOLATION=chroot STORAGE_DRIVER=vfs
    base=$(buildah from scratch)
    buildah add -q "$base" "$out/base.tar" /
    buildah config --env PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin "$base"
    buildah commit -q --rm "$base" base
}

build() {
    buildah build -q --format docker --pull-never --ulimit "nofile=$(ulimit -Hn):$(ulimit -Hn)" --ulimit nproc=4096:4096 \
        --build-arg BASE=localhost/base --build-context "binaries=$out/binaries" "$@" .
}

build_sim_exec() {
    rm -rf "${out:?}"/{binaries,counter.tar}
    install -D -s -t "$out/binaries" "$binaries"/{sim-exec,histcheck}
    build -f exec/packaging/Dockerfile -t gamekeeper-sim-exec:test
    build -f exec/ci/counter.Dockerfile -t counter
    buildah push -q counter "docker-archive:$out/counter.tar:localhost/counter:test"
}

build_server() {
    rm -rf "${out:?}"/{binaries,root,gamekeeper.tar}
    install -D -s -t "$out/binaries" "$binaries"/{gamekeeper,zkcli,zkcheck}
    build -f packaging/Dockerfile -t gamekeeper --output "$out/root"
    buildah inspect --type image gamekeeper >"$out/config.json"
    buildah push -q gamekeeper "docker-archive:$out/gamekeeper.tar:localhost/gamekeeper:test"
}

ci/steps/install-packages.sh buildah mmdebstrap
mkdir -p "$out"
if [ ! -e "$out/base.tar" ]; then
    unshare -m mmdebstrap -q --variant=essential --include=passwd,curl,netcat-openbsd,wget bookworm \
        "$out/new.tar" ${MIRROR:+"$MIRROR"}
    mv "$out/new.tar" "$out/base.tar"
fi
export -f build build_base build_sim_exec build_server
out=$out binaries=$binaries unshare -mn bash -ec "build_base; build_$product" >&2
echo "$out"
