#!/usr/bin/env bash
# Runs a command as a job of the GitHub workflows would: in a copy of the checkout, in a new Debian 12
# that has only Rust, a C compiler and micromamba. A script that forgets to install a tool fails there.
#
#   ci/clean-root.sh SCALE=1 ci/weekly.sh tcp     run a command, with these variables
#   ROOT=/var/tmp/tcp ci/clean-root.sh …          keep the root, or continue in it
#
# Needs root, rustup and micromamba, but no container engine. The root shares the host's network and
# Cargo's downloads and output. Afterwards, its runs/ is in runs/clean-root. This is no sandbox: like
# the workflow's privileged container, the command can reach the host's devices and cgroups.
set -euo pipefail

fail() {
    echo "clean-root.sh: $*" >&2
    exit 2
}

# Builds a subset of the image rust:1.100-bookworm, whose Python has neither pip nor venv.
build_base() {
    local packages=(bzip2 ca-certificates curl dpkg-dev file g++ git make netbase patch pkg-config procps
        python3 tini unzip xz-utils)
    ci/steps/install-packages.sh mmdebstrap
    rm -rf "$base" "$base.partial"
    mmdebstrap --quiet --variant=minbase --include="${packages[*]}" --dpkgopt=force-unsafe-io bookworm "$base.partial" - <<END
Types: deb
URIs: ${DEBIAN_MIRROR:-http://deb.debian.org/debian}
Suites: bookworm bookworm-updates
Components: main

Types: deb
URIs: ${DEBIAN_MIRROR:-http://deb.debian.org/debian}-security
Suites: bookworm-security
Components: main
END
    mv "$base.partial"/etc/apt/sources.list.d/{*,debian}.sources
    # As in Debian's images, installing a package does not start its service.
    printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$base.partial/usr/sbin/policy-rc.d"
    mv "$base.partial" "$base"
}

# DIRECTORY [MOUNT_OPTION…]: mounts a directory of the host at the same path in the root.
share() {
    mkdir -p "$1" "$tree$1"
    mount --rbind "${@:2}" "$1" "$tree$1"
}

# The copy keeps the path and the modification times, so that Cargo's output stays valid.
copy_checkout() {
    mkdir -p "$ROOT/checkout" "$tree$PWD"
    git -C "$ROOT/checkout" init --quiet
    git -C "$ROOT/checkout" fetch --quiet --force --tags --update-shallow "$PWD" HEAD
    git -C "$ROOT/checkout" reset --quiet FETCH_HEAD
    git ls-files -z --cached --others --exclude-standard |
        tar --null --files-from - --ignore-failed-read --format=posix -c | tar -C "$ROOT/checkout" -x
    mount --bind "$ROOT/checkout" "$tree$PWD"
}

# COMMAND…: assembles the root and runs the command. The caller has created the namespaces.
enter() {
    local tree=$ROOT/tree checkout=$PWD name
    local cargo_home=${CARGO_HOME:-$HOME/.cargo} rustup_home=${RUSTUP_HOME:-$HOME/.rustup}
    local variables=(CI=true HOME=/root "CARGO_HOME=$cargo_home" "RUSTUP_HOME=$rustup_home"
        "PATH=$cargo_home/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")

    mkdir -p "$ROOT"/{tree,upper,work}
    mount -t overlay overlay -o "lowerdir=$base,upperdir=$ROOT/upper,workdir=$ROOT/work" "$tree"
    mount -t proc proc "$tree/proc"
    share /sys
    share /dev
    copy_checkout
    # Installed tools are in other directories of target/. Side builds, such as mutants, are in `builds`.
    for name in debug release checked dist builds "$(uname -m)-unknown-linux-gnu"; do
        share "$checkout/target/$name"
    done

    share "$cargo_home/registry"
    share "$rustup_home/toolchains" -o ro
    cp "$rustup_home/settings.toml" "$tree$rustup_home"
    install -D -t "$tree$cargo_home/bin" "$(command -v rustup)"
    for name in cargo cargo-clippy cargo-fmt clippy-driver rustc rustdoc rustfmt; do
        ln -sf rustup "$tree$cargo_home/bin/$name"
    done
    install -t "$tree/usr/local/bin" "$(command -v micromamba)"

    # The root resolves names and trusts certificate authorities as the host does.
    cp /etc/{hosts,resolv.conf} "$tree/etc"
    cp /etc/ssl/certs/ca-certificates.crt "$tree/etc/ssl/certs"
    share /usr/local/share/ca-certificates -o ro
    for name in SSL_CERT_FILE PIP_CERT REQUESTS_CA_BUNDLE NODE_EXTRA_CA_CERTS; do
        variables+=("$name=/etc/ssl/certs/ca-certificates.crt")
    done

    # A mirror that is a snapshot has expired package lists. The root accepts them only if the host does.
    apt-config dump Acquire::Check-Valid-Until >"$tree/etc/apt/apt.conf.d/90host"

    # After chroot(2), the command could not create user namespaces.
    cd "$tree"
    pivot_root . mnt
    umount --lazy /mnt
    cd "$checkout"
    exec tini -- env -i "${variables[@]}" "$@"
}

[ -z "${ROOT:-}" ] || ROOT=$(realpath -m "$ROOT")
cd -P "$(dirname "$0")/.."
base=$(realpath -m target/clean-root)
if [ "${1:-}" = --enter ]; then enter "${@:2}"; fi

[ $# -gt 0 ] || fail "name a command, as in: ci/clean-root.sh ci/nightly.sh"
[ "$(id -u)" = 0 ] || fail "run this script as root, because it mounts file systems"
hash rustup micromamba || fail "install rustup and micromamba, which the workflows provide to every job"
mkdir -p target runs/clean-root
[ -f "$base/etc/debian_version" ] || build_base
if [ -z "${ROOT:-}" ]; then
    ROOT=$(mktemp -d "$base.XXXXXX")
    trap 'rm -rf --one-file-system "$ROOT"' EXIT
fi

code=0
ROOT=$ROOT unshare --mount --pid --ipc --kill-child ci/clean-root.sh --enter "$@" || code=$?
# A nightly run replaces its directory, so its copy must not mix with an earlier one.
[ ! -d "$ROOT/checkout/runs/nightly" ] || rm -rf runs/clean-root/nightly
[ ! -d "$ROOT/checkout/runs" ] || cp -a "$ROOT/checkout/runs/." runs/clean-root
exit $code
