#!/usr/bin/env bash
# Builds the images of this example without a container engine or a registry, on a base image from
# Debian's packages. Needs root, buildah and mmdebstrap.
#
#   exec/examples/compose/build-images.sh DIR     write the archives for SIM_EXEC_IMAGES=DIR
#
#   MIRROR=URL     use this Debian mirror
set -euo pipefail
[[ $# = 1 && $EUID = 0 ]] || { echo "usage: exec/examples/compose/build-images.sh DIR, as root" >&2; exit 2; }
out=$(realpath -m "$1")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$out"
builder() { buildah --root "$work/store" --runroot "$work/run" --storage-driver vfs "$@"; }

unshare --mount mmdebstrap --quiet --variant=apt trixie "$work/base.tar" ${MIRROR:+"$MIRROR"}
base=$(builder from scratch)
builder add --quiet "$base" "$work/base.tar" /
builder config --env PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin "$base"
builder commit --quiet --rm "$base" base >/dev/null

for target in db app; do
    builder build --format docker --pull-never --isolation chroot --build-arg BASE=localhost/base \
        --ulimit "nofile=$(ulimit -Hn):$(ulimit -Hn)" --ulimit nproc=4096:4096 \
        --target $target --tag payments-$target "$(dirname "$0")" >&2
    rm -f "$out/payments-$target.tar"
    builder push --quiet payments-$target "docker-archive:$out/payments-$target.tar:payments-$target:latest"
done
