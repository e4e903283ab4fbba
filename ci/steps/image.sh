#!/usr/bin/env bash
# Builds packaging/Dockerfile without a registry or a container engine, on a base image from Debian's
# packages, and prints the output directory. Needs root.
#
#   ci/steps/image.sh [DIR]     DIR contains gamekeeper and zkcli (default: the release build)
#
# The output is gamekeeper.tar (the image localhost/gamekeeper:test), root/ (its files) and
# config.json. MIRROR selects a Debian mirror.
set -euo pipefail
cd "$(dirname "$0")/../.."
binaries=${1:-$(ci/steps/build.sh)}
out=$(realpath -m "${CARGO_TARGET_DIR:-target}/image")

build() {
    mount -t tmpfs none /run
    mount -t tmpfs none /var/lib
    export BUILDAH_ISOLATION=chroot STORAGE_DRIVER=vfs
    base=$(buildah from scratch)
    buildah add -q "$base" "$out/base.tar" /
    buildah config --env PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin "$base"
    buildah commit -q --rm "$base" base
    buildah build -q --format docker --pull-never -t gamekeeper --output "$out/root" \
        --ulimit "nofile=$(ulimit -Hn):$(ulimit -Hn)" --ulimit nproc=4096:4096 \
        --build-arg BASE=localhost/base --build-context "binaries=$out/binaries" -f packaging/Dockerfile .
    buildah inspect --type image gamekeeper >"$out/config.json"
    buildah push -q gamekeeper "docker-archive:$out/gamekeeper.tar:localhost/gamekeeper:test"
}

ci/steps/install-packages.sh buildah mmdebstrap
rm -rf "${out:?}"/{root,gamekeeper.tar}
install -D -s -t "$out/binaries" "$binaries"/{gamekeeper,zkcli}
if [ ! -e "$out/base.tar" ]; then
    unshare -m mmdebstrap -q --variant=essential --include=passwd,curl,netcat-openbsd,wget bookworm \
        "$out/new.tar" ${MIRROR:+"$MIRROR"}
    mv "$out/new.tar" "$out/base.tar"
fi
export -f build
out=$out unshare -mn bash -ec build >&2
echo "$out"
