#!/usr/bin/env bash
# Runs the commands of the book's Compose example as they are written, with a real Docker engine, and
# then those for the fixed worker. An image from Debian's packages stands in for debian:trixie-slim.
# Needs root.
#
#   SIM=PATH       use this binary instead of a release build of `sim-exec`
#   IMAGES=DIR     also save the built images here, for SIM_EXEC_IMAGES=DIR
#   KEEP=DIR       copy the runs to this directory if a check fails
#
# Succeeds if the sweep finds and shrinks the bug, and passes with FIXED=1.
set -euo pipefail
cd "$(dirname "$0")/../.."

# The engine has no network, so apt reaches the mirror through a relay on the engine's default bridge.
mirror=deb.debian.org
relay_address=172.17.0.1
relay_port=3142

fail() {
    [ -z "${KEEP:-}" ] || { mkdir -p "$KEEP" && cp -r "$work/exec/examples/compose/." "$KEEP"; }
    echo "exec/ci/compose-example.sh: $*" >&2
    exit 1
}

# CODE DOCUMENT PATTERN: runs the line of the document that matches, in this shell, and requires this exit code.
run_line() {
    local line code=0
    line=$(grep -m 1 "$3" "$work/$2") || fail "$2 has no command that matches \`$3\`"
    echo "\$ $line"
    eval "$line" &>"$work/output" || code=$?
    cat "$work/output"
    [ $code = "$1" ] || fail "\`$line\` exited with $code; expected $1"
}

# LINE: prints the number of faults in the line `before` or `after` of the last command's output.
count_faults() { sed -n "s/^$1  *\([0-9][0-9]*\) fault.*/\1/p" "$work/output"; }

save_images() {
    local name
    mkdir -p "$IMAGES"
    for name in payments-db payments-app; do
        docker save $name >"$IMAGES/$name.tar"
    done
}

run_example() {
    export PATH=$work/bin:$PATH SIM_EXEC_CACHE=$work/cache
    unset FIXED SIM_EXEC_IMAGES
    cd "$work"
    socat "TCP-LISTEN:$relay_port,fork" UNIX-CONNECT:mirror &
    docker import --change 'ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin' base.tar debian:trixie-slim

    run_line 0 docs/exec/compose.md '^cd exec/examples/compose && docker compose build'
    [ -z "${IMAGES:-}" ] || save_images
    run_line 1 docs/exec/compose.md '^sim-exec --system compose.yaml'
    grep -q 'but the balance is' "$work/output" || fail "the sweep has found another failure"
    # One fault causes the bug, but others may remain because they time it. That varies with Debian's packages.
    [ "$(count_faults after)" -lt "$(count_faults before)" ] || fail "shrinking has removed no fault"
    run_line 0 exec/examples/compose/README.md '^FIXED=1 sim-exec'
    grep -q ' valid 30' "$work/output" || fail "some runs with FIXED=1 are not valid"
}

# Like Debian's own image, this one starts no service when a package is installed.
build_base() {
    local proxy=./etc/apt/apt.conf.d/relay policy=./usr/sbin/policy-rc.d
    unshare --mount mmdebstrap --quiet --variant=apt --dpkgopt=force-unsafe-io \
        --aptopt='Acquire::Languages "none"' trixie "$work/base.tar" "http://$mirror/debian" </dev/null
    echo "Acquire::http::Proxy \"http://$relay_address:$relay_port\";" | install -D -m 644 /dev/stdin "$work/$proxy"
    printf '#!/bin/sh\nexit 101\n' | install -D /dev/stdin "$work/$policy"
    tar --append --file "$work/base.tar" --directory "$work" $proxy $policy
}

if [ "${1:-}" = --beside-engine ]; then
    work=$2
    run_example
    exit
fi

[[ $# = 0 && $EUID = 0 ]] || { echo "usage: exec/ci/compose-example.sh, as root" >&2; exit 2; }
ci/steps/install-packages.sh mmdebstrap socat
sim_exec=${SIM:-$(PROFILE=release ci/steps/build.sh)/sim-exec}
[ -z "${IMAGES:-}" ] || IMAGES=$(realpath -m "$IMAGES")
[ -z "${KEEP:-}" ] || KEEP=$(realpath -m "$KEEP")
umask 022
work=$(mktemp -d)
socat "UNIX-LISTEN:$work/mirror,fork" "TCP:$mirror:80" &
relay=$!
trap 'kill $relay; rm -rf "$work"' EXIT
install -D "$sim_exec" "$work/bin/sim-exec"
git ls-files -z docs/exec/compose.md exec/examples/compose | xargs -0 cp --parents --target-directory "$work"
build_base
exec/ci/docker/with-engine.sh classic exec/ci/compose-example.sh --beside-engine "$work"
