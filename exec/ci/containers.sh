#!/usr/bin/env bash
# Runs systems from container images as an unprivileged user. The script itself needs root, to build
# the images and to compare the simulator with a real container.
#
#   exec/ci/containers.sh [CASE...]     probes, users, stop, counter, etcd or postgres (default: all)
#
#   SIM=PATH       use this binary instead of a release build of `sim-exec`
#   IMAGES=DIR     keep the images in this directory, and build them only if they are missing
#
# Exit code: 0 if all cases pass, 1 otherwise, and 2 for a usage error.
set -euo pipefail
cd "$(dirname "$0")/../.."

usage() { echo "usage: exec/ci/containers.sh [CASE...], as root" >&2; exit 2; }
fail() { echo "exec/ci/containers.sh: $*" >&2; exit 1; }

# CODE SYSTEM PLAN [TEXT]: simulates the faults of PLAN, and requires this exit code and text in the trace.
expect() {
    local code=0
    echo "plan = [$3]" >scenario.toml
    rm -rf out/run
    SIM_EXEC_CACHE=$work/out/cache setpriv --reuid 65534 --regid 65534 --clear-groups \
        ./sim-exec --system "$2" --scenario scenario.toml --seed 1 --out out/run >output 2>&1 || code=$?
    if grep -a 'FAILED:' out/run/trace.log || [ $code != "$1" ] || ! grep -qF "${4:-}" out/run/trace.log; then
        cat output >&2
        fail "the run of $2 exited with $code; expected $1, no failed probe and the output \`${4:-}\`"
    fi
}

# PROGRAM: runs it as process 1 of `case-debian`, with Docker's default capabilities.
run_natively() {
    local capabilities=-all,+chown,+dac_override,+fowner,+fsetid,+kill,+setgid,+setuid,+setpcap
    capabilities+=,+net_bind_service,+net_raw,+sys_chroot,+mknod,+audit_write,+setfcap
    local buildah=(buildah --root "$work/store" --runroot "$work/run" --storage-driver vfs)
    local root
    root=$("${buildah[@]}" mount "$("${buildah[@]}" from --quiet docker-archive:case-debian.tar)")
    install -D "$1" "$root/sim/$1"
    ln -s /proc/self/fd "$root/dev/fd"
    ln -s fd/1 "$root/dev/stdout"
    mknod -m 666 "$root/dev/null" c 1 3
    env -i PATH=/usr/sbin:/usr/bin HOME=/root FROM_IMAGE=yes \
        unshare --pid --uts --fork --mount-proc --root "$root" --wd /opt \
        sh -c "hostname c1 && exec setpriv --nnp --inh-caps=-all --bounding-set=$capabilities /sim/$1"
}

# PROGRAM: requires it to succeed with the same output in a real and in a simulated container.
compare() {
    run_natively "$1" | grep . >native || fail "$1 fails on Linux: $(tail -n 40 native)"
    cat >compare.toml <<END
server = [{ image = "./case-debian.tar", command = ["sleep", "9999"] }]
client = [{ image = "./case-debian.tar", command = ["/sim/$1"], wait = true }]
END
    expect 0 compare.toml ''
    sed -n 's/^[^|]* c1[^|]*| //p' out/run/trace.log | grep . >simulated
    diff -U1 native simulated | head -n 40 || fail "$1 behaves differently in the simulator"
}

power_cut='{ at_ms = 2000, for_ms = 200, fault = { kind = "kill", target = "server 1", mode = "power-cut" } }'
terminate='{ at_ms = 1000, fault = { kind = "terminate", target = "server 1" } }'

check_probes() { compare probe.sh; }

check_users() {
    cc -o users users.c
    compare users
}

check_stop() { expect 0 stop.toml "$terminate" '| stopped by SIGINT'; }

check_counter() {
    # A single power cut may keep the unsynced data.
    local cuts='' at_ms
    for at_ms in {1000..15000..1000}; do
        cuts+="${power_cut/2000/$at_ms},"
    done
    # The client counts to about 11 before the first cut.
    expect 0 counter.toml "$cuts" '| counted to 20'
    sed 's/, "sync"//' counter.toml >unsynced.toml
    expect 1 unsynced.toml "$cuts" '| the counter went back'
}

check_etcd() { expect 0 etcd.toml "$power_cut" 'restarting local member'; }

check_postgres() {
    expect 0 postgres.toml "$power_cut" 'automatic recovery in progress'
    sed 's/commit=on/commit=off/' postgres.toml >unsynced.toml
    expect 1 unsynced.toml "$power_cut" '| acknowledged rows are lost'
}

[ $EUID = 0 ] || usage
[ $# != 0 ] || set -- probes users stop counter etcd postgres
for name; do
    declare -F "check_$name" >/dev/null || usage
done
ci/steps/install-packages.sh buildah
sim_exec=${SIM:-$(PROFILE=release ci/steps/build.sh)/sim-exec}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp "$sim_exec" "$work/sim-exec"
cp exec/ci/containers/* "$work"
images=${IMAGES:-$work/images}
[ -e "$images/case-musl.tar" ] || exec/ci/containers/build-images.sh "$images"
cp "$images"/case-{debian,etcd,musl,postgres}.tar "$work"
cd "$work"
umask 022
chmod -R a+rX .
install -d -o 65534 out
for name; do
    "check_$name"
    echo "ok: $name"
done
