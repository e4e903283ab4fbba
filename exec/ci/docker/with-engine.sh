#!/usr/bin/env bash
# Runs a command with a new, empty Docker engine, which ends with the command. Needs root.
#
#   exec/ci/docker/with-engine.sh classic|containerd COMMAND...
#
#   DOCKER_TOOLS=DIR     unpack Debian 13's Docker here, once (default: target/systems/docker)
#
# The first argument selects the image store. The engine and the command run in private namespaces,
# so they reach no network, and change neither the host's firewall nor its own Docker.
set -euo pipefail
steps=$(dirname "$(realpath "$0")")/../../../ci/steps
tools=$(realpath -m "${DOCKER_TOOLS:-$steps/../../target/systems/docker}")
plugins=$tools/usr/libexec/docker/cli-plugins

install_tools() {
    "$steps/install-packages.sh" iproute2 iptables mmdebstrap runc
    [ ! -f "$tools/usr/sbin/dockerd" ] || return 0
    # GitHub's cache keeps the directories without their files. DOCKER_TOOLS may name a directory that is not ours.
    [ -n "$(find "$tools" -type f -print -quit 2>/dev/null)" ] || rm -rf "$tools"
    rm -rf "$tools.partial"
    mkdir -p "$tools.partial"
    mmdebstrap --quiet --variant=extract --format=directory \
        --include=docker-buildx,docker-cli,docker-compose,docker.io trixie "$tools.partial" </dev/null
    mv -T "$tools.partial" "$tools"
}

# Runs this script again as process 1 of new namespaces. Containers get cgroups below a new one.
isolate() {
    local hierarchy
    hierarchy=$(findmnt --noheadings --first-only --types cgroup2 --output TARGET)
    cgroup=$(mktemp -d "$hierarchy$(grep '^0::' /proc/self/cgroup | cut -d: -f3-)/docker.XXXXXX")
    trap 'find "$cgroup" -depth -type d -exec rmdir {} +' EXIT
    (
        echo $BASHPID >"$cgroup/cgroup.procs"
        ENGINE_IS_ISOLATED=1 exec unshare --cgroup --mount-proc --net --pid --kill-child "$0" "$@"
    )
}

# All state is in /run, because a CI job's own overlay file system cannot hold further overlays.
start_engine() {
    mount -t sysfs none /sys
    mount -t cgroup2 none /sys/fs/cgroup
    mount -t tmpfs none /run
    ip link set dev lo up
    mkdir /run/bin /run/client
    ln -s "$tools"/usr/bin/{containerd*,docker} "$tools"/usr/sbin/docker{d,-proxy} /run/bin
    ln -s "$plugins" /run/client
    unset DOCKER_CONTEXT DOCKER_HOST
    export DOCKER_CONFIG=/run/client PATH=/run/bin:$PATH

    # The plug-in `opt` would create a directory on the host.
    echo 'disabled_plugins = ["opt", "cri"]' >/run/plugins.toml
    containerd --root /run/content --config /run/plugins.toml &>/run/containerd.log &
    cat >/run/engine.json <<END
{
  "containerd": "/run/containerd/containerd.sock",
  "data-root": "/run/engine",
  "features": { "containerd-snapshotter": $uses_containerd }
}
END
    dockerd --config-file /run/engine.json &>/run/engine.log &
    while ! docker ps &>/dev/null; do
        [ -d /proc/$! ] || { tail /run/*.log >&2; exit 2; }
        sleep 1
    done
}

case $EUID:${1:-}:${2:+command} in
0:classic:command) uses_containerd=false ;;
0:containerd:command) uses_containerd=true ;;
*) echo "usage: with-engine.sh classic|containerd COMMAND..., as root" >&2; exit 2 ;;
esac
# With a trap, the shell waits for its children to end before it removes their cgroup.
trap 'exit 1' INT TERM
if [ -n "${ENGINE_IS_ISOLATED:-}" ] && [ $$ = 1 ]; then
    start_engine
    "${@:2}"
else
    install_tools
    isolate "$@"
fi
