#!/usr/bin/env bash
# Checks that common servers start, serve and survive a kill in sim-exec, with its default limits.
#
#   exec/ci/servers.sh [NAME…]    the directories in exec/ci/servers (default: all)
#
#   SIM=PATH     use this binary instead of a release build of `sim-exec`
#   SEED=N       the first seed (default: 1)
#   SCALE=N      run this percentage of three seeds, but at least one
#   KEEP=DIR     keep the failing runs here
#
# A server's directory has an install.sh, which is sourced in target/systems/servers/NAME and fills
# ./root, and a system.toml whose final check makes a request. @ROOT@ stands for the path of ./root.
set -euo pipefail
harness=$(realpath "$(dirname "$0")")
steps=$harness/../../ci/steps
sim=${SIM:-$("$steps/build.sh")/sim-exec}
sim=$(realpath "$sim")
installed=$(realpath -m "$steps/../../target/systems/servers")
first=${SEED:-1}
last=$((first + (3 * ${SCALE:-100} - 1) / 100))
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# PACKAGE=VERSION…: installs from conda-forge.
# shellcheck disable=SC2329 # servers/*/install.sh call it
conda() { micromamba create --quiet --yes --prefix "$PWD/root" --override-channels --channel conda-forge "$@"; }

# PACKAGE…: unpacks Debian packages, and those of their dependencies that this machine lacks.
# shellcheck disable=SC2329 # servers/*/install.sh call it
debs() {
    local missing file
    apt-cache show "$@" >/dev/null 2>&1 || apt-get -qq update
    mapfile -t missing < <(apt-get --simulate --no-install-recommends install "$@" | awk '$1 == "Inst" { print $2 }')
    apt-get -qq -o "APT::Sandbox::User=$(id -un)" download "$@" "${missing[@]}"
    for file in ./*.deb; do dpkg -x "$file" root; done
}

# NAME: installs a server, unless the same script has done so before.
install_server() (
    script=$harness/servers/$1/install.sh
    ! cmp -s "$script" "$installed/$1/installed.sh" || exit 0
    rm -rf "${installed:?}/$1"
    mkdir -p "$installed/$1"
    cd "$installed/$1"
    # shellcheck source=/dev/null
    . "$script" >&2
    cp "$script" installed.sh
)

# NAME SCENARIO SEED: requires a valid run, in which the server has never exited by itself.
check() {
    local run=$work/$1-$2-$3
    if "$sim" --system "$work/$1/system.toml" --scenario "$work/$2.toml" --seed "$3" --out "$run" >"$work/output" 2>&1 &&
        ! grep -q '^excused' "$work/output"; then
        echo "ok: $1, $2, seed $3"
    else
        echo "FAILED: $1, $2, seed $3"
        cat "$work/output"
        [ -z "${KEEP:-}" ] || { mkdir -p "$KEEP" && cp -r "$work/$1" "$run" "$KEEP"; }
        return 1
    fi
}

command -v curl >/dev/null || "$steps/install-packages.sh" curl
echo 'plan = []' >"$work/healthy.toml"
echo 'plan = [{ at_ms = 15000, for_ms = 500, fault = { kind = "kill", target = "server 1", mode = "crash" } }]' >"$work/killed.toml"
[ $# -gt 0 ] || set -- "$harness"/servers/*
failed=0
for name in "${@##*/}"; do
    [ -e "$harness/servers/$name/system.toml" ] ||
        { echo "servers.sh: unknown server \`$name\`; name a directory in exec/ci/servers" >&2; exit 2; }
    install_server "$name"
    cp -r "$harness/servers/$name" "$work"
    sed -i "s|@ROOT@|$installed/$name/root|g" "$work/$name/system.toml"
    for seed in $(seq "$first" "$last"); do
        check "$name" healthy "$seed" || failed=1
        check "$name" killed "$seed" || failed=1
    done
done
exit $failed
