#!/usr/bin/env bash
# Builds container images from Debian 13 packages, without a registry or an engine. Needs root.
#
#   exec/ci/containers/build-images.sh DIR     write DIR/case-NAME.tar, as `docker save` does
#
#   MIRROR=URL     use this Debian mirror instead of the host's
set -euo pipefail
[[ $# = 1 && $EUID = 0 ]] || { echo "usage: exec/ci/containers/build-images.sh DIR, as root" >&2; exit 2; }
here=$(realpath "$(dirname "$0")")
out=$(realpath -m "$1")
"$here/../../../ci/steps/install-packages.sh" buildah musl-tools python3-pip
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$out" "$work"/{lists/partial,cache,debs}
cd "$work"
path=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin

# These two keep their state in the temporary directory.
builder() { buildah --root "$work/store" --runroot "$work/run" --storage-driver vfs "$@"; }
apt() {
    apt-get -qq --no-install-recommends -o APT::Sandbox::User=root \
        -o Dir::State::lists="$work/lists" -o Dir::State::status="$work/status" \
        -o Dir::Cache="$work/cache" -o Dir::Cache::pkgcache=pkgcache.bin \
        -o Dir::Etc::sourcelist="$work/sources.list" -o Dir::Etc::sourceparts=- "$@"
}

# PACKAGE...: lists the packages and their dependencies, except large ones that no test uses.
list_closure() {
    apt --simulate install "$@" | awk '/^Inst/ { print $2 }' | grep -vE 'llvm|libz3|perl|locales|l10n|systemd$' | sort
}

# Extracts the packages that standard input lists into the current image.
unpack() {
    local names name
    mapfile -t names
    (cd debs && apt download "${names[@]}")
    for name in "${names[@]}"; do
        dpkg-deb --fsys-tarfile debs/"$name"_*.deb |
            tar -xC "$root" --keep-directory-symlink --exclude=./usr/share/{doc,man,locale,info} --exclude=bitcode
    done
}

# BASE: starts an image, whose files are in $root.
begin() {
    container=$(builder from --quiet --pull-never "$1")
    root=$(builder mount "$container")
}

# NAME OPTION...: saves the current image, with these options of `buildah config`.
save() {
    builder config "${@:2}" "$container"
    builder commit --quiet --format docker --rm "$container" "$1" >/dev/null
    rm -f "$out/$1.tar"
    builder push --quiet "$1" "docker-archive:$out/$1.tar:$1:latest"
}

# shellcheck disable=SC2016 # apt-get expands the format
mirror=${MIRROR:-$(apt-get indextargets --no-release-info --format '$(REPO_URI)' | grep -E '/debian/$' | sed -n 1p)}
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror trixie main" >sources.list
touch status
apt update

begin scratch
list_closure base-files bash dash coreutils findutils grep sed libc-bin util-linux gosu tini hostname >base.list
unpack <base.list
printf 'root:x:0:0::/root:/bin/sh\npostgres:x:999:999::/var/lib/postgresql:/bin/sh\n' >"$root/etc/passwd"
printf 'root:x:0:\npostgres:x:999:\n' >"$root/etc/group"
cp "$root/usr/share/libc-bin/nsswitch.conf" "$root/etc"
rm -rf "$root/var/run"
ln -s /run "$root/var/run"
mkdir -p "$root/opt/old/inner"
touch "$root"/opt/{old/inner/file,removed}
save case-base --env PATH=$path

# A second layer with whiteouts, a hard link and an owner.
begin case-base
rm -r "$root"/opt/{old,removed}
mkdir "$root/opt/old"
echo new >"$root/opt/old/new"
ln "$root/opt/old/new" "$root/opt/link"
install -d -o 999 -g 999 "$root/opt/owned"
save case-debian --workingdir /opt --env FROM_IMAGE=yes

begin case-base
list_closure postgresql-17 | comm -23 - base.list | unpack
install -d -o 999 -g 999 "$root"/{run,var/lib}/postgresql
install "$here/start-postgres.sh" "$root/usr/bin/start-postgres"
save case-postgres --env PATH=/usr/lib/postgresql/17/bin:$path --env PGDATA=/var/lib/postgresql/data \
    --entrypoint '["start-postgres"]' --cmd postgres --stop-signal SIGINT --port 5432/tcp

# No shell and no /etc/passwd.
begin scratch
printf '%s\n' base-files libc6 etcd-server | unpack
save case-etcd --entrypoint '["/usr/bin/etcd"]'

begin case-base
list_closure python3 | comm -23 - base.list | unpack
python3 -m pip install --quiet --no-deps --no-compile --target "$root/usr/lib/python3/dist-packages" antithesis==0.4.0
chroot "$root" /usr/bin/python3 -m compileall -q /usr/lib/python3.13 /usr/lib/python3/dist-packages/antithesis
save case-python

begin scratch
printf '%s\n' musl busybox-static | unpack
ln -s usr/lib usr/bin "$root"
chroot "$root" /usr/bin/busybox --install -s /usr/bin
musl-gcc -g -o "$root/usr/bin/counter" "$here/counter.c"
mkdir -m 1777 "$root/tmp"
save case-musl --env PATH=$path
