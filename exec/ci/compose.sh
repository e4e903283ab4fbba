#!/usr/bin/env bash
# Runs Compose files as an unprivileged user. The script itself needs root, to build the images.
#
#   exec/ci/compose.sh [CASE...]     default: all of $cases below
#
#   SIM=PATH       use this binary instead of a release build of `sim-exec`
#   IMAGES=DIR     keep the images in this directory, and build only those that are missing
#   SEED=N         start the sweeps at this seed (default: 0)
#   SCALE=N        run this percentage of the seeds of each passing sweep (default: 100)
#   KEEP=DIR       copy the output of each failing case to DIR/CASE
#
# Exit code: 0 if all cases pass, 1 otherwise, and 2 for a usage error.
set -euo pipefail
cd "$(dirname "$0")/../.."
cases=(container counter postgres first_start etcd stub moved variables debugger example packaging)
first=${SEED:-0}
seed_count=$(((30 * ${SCALE:-100} + 99) / 100))
seeds=$first..$((first + seed_count))

usage() { echo "usage: exec/ci/compose.sh [CASE...], as root; the cases are ${cases[*]}" >&2; exit 2; }
fail() {
    cat "$out/output" >&2
    echo "exec/ci/compose.sh: $*" >&2
    exit 1
}
as_user() { HOME=$out setpriv --reuid 65534 --regid 65534 --clear-groups "$@"; }

# CODE TEXT ARGUMENT...: runs sim-exec, and requires this exit code and this pattern in its output.
expect() {
    local code=0
    as_user sim-exec "${@:3}" >"$out/output" 2>&1 || code=$?
    { [ $code = "$1" ] && grep -q "$2" "$out/output"; } || fail "\`sim-exec ${*:3}\` exited with $code; expected $1 and \`$2\`"
}

# CODE TEXT NAME FLAG...: runs one seed of compose/NAME.yaml, and keeps its run directory in `run`.
simulate() { expect "$1" "$2" --system "$work/compose/$3.yaml" --seed 1 --out run "${@:4}"; }

# CASE: builds the images that it needs, unless they exist.
build_images() {
    local built service
    case $1 in
    example) [ -e "$images/payments-app.tar" ] || exec/examples/compose/build-images.sh "$images" ;;
    packaging)
        if [ ! -e "$images/gamekeeper.tar" ]; then
            built=$(ci/packages/image.sh)
            cp "$built/gamekeeper.tar" "$images"
        fi
        for service in zk1 zk2 zk3; do
            ln -sf gamekeeper.tar "$images/gamekeeper-$service.tar"
        done
        ;;
    *) [ -e "$images/case-musl.tar" ] || exec/ci/containers/build-images.sh "$images" ;;
    esac
    chmod a+r "$images"/*
}

check_container() {
    # shellcheck disable=SC2016 # the dollar signs must reach the container
    PASSWORD='pa$$word' simulate 0 '^set-up  *init$' container --intensity 0
    grep -q 'ok: ulimit' run/trace.log || fail "the probes have not run"
}

check_counter() {
    simulate 0 'kills and disk faults were off' counter
    MODE=sync simulate 0 '^faults .*kill' counter --all-faults
    simulate 1 'invalid.*never goes back' counter --all-faults
    # The planned fault may repeat, because a power cut can keep the unsynced write.
    expect 0 '^plan  *1 fault' shrink run
    expect 1 'never goes back' --system "$work/compose/counter.yaml" explore --all-faults --trials 20 --out explored
}

check_postgres() {
    simulate 0 '^faults  *kill 1' postgres --scenario "$work/compose/power-cut.toml"
    COMMIT=off simulate 1 'invalid.*rows are stored' postgres --scenario "$work/compose/power-cut.toml"
}

check_first_start() {
    local sweep=(--system "$work/compose/first-start.yaml" sweep --seeds "$seeds")
    "$work/containers/empty-lock-file.sh" "$images/case-postgres.tar" >"$work/native" 2>&1 ||
        { cp "$work/native" output; fail "the known finding does not occur natively"; }
    expect 0 "^runs  *$seed_count:" "${sweep[@]}" --out healthy
    NO_HEALTH_CHECK=true expect 0 'db counted as up once it listened on 5432/tcp' "${sweep[@]}" --out listening
}

check_etcd() {
    simulate 0 '^faults  *kill 1' etcd --scenario "$work/compose/power-cut.toml"
    grep -q 'a written key is read' run/outcome.json || fail "the driver has asserted nothing"
}

check_stub() {
    local target
    echo 'void fuzz_json_data() {} void fuzz_flush() {} long fuzz_get_random() { return 4; }' |
        cc -shared -xc -o "$work/stub.so" -
    for target in /unused /usr/lib/libvoidstar.so /lib/libvoidstar.so; do
        STUB=$work/stub.so STUB_AT=$target simulate 1 'invalid.*is heard' stub --intensity 0
    done
}

# Replays from another directory, file system, umask and cache, with other modification times.
check_moved() (
    simulate 1 'never goes back' counter --all-faults
    umask 077
    as_user cp -r "$work/compose" run "$other"
    cd "$other"
    SIM_EXEC_CACHE=$other/cache expect 1 'fingerprint matches' --system compose/counter.yaml replay run
)

# A replay needs neither the variables nor Compose, and that of an archive no image.
check_variables() {
    simulate 1 'never goes back' counter --all-faults
    MODE=sync PATH=$work/bin:/usr/bin expect 1 'fingerprint matches' replay run
    expect 0 '^verified' pack run
    MODE=sync SIM_EXEC_IMAGES='' SIM_EXEC_CACHE='' expect 1 'fingerprint matches' replay run.simpack
}

check_debugger() {
    MODE=sync simulate 0 '^verdict  *valid' counter --intensity 0
    expect 0 'fingerprint .* matches' debug run --machine counter --process counter --at 5 -- -nx -batch \
        -ex 'break increment' -ex continue -ex backtrace -ex delete -ex 'watch counter' -ex reverse-continue
    grep -q 'in serve (' output || fail "gdb has shown no stack"
    grep -q 'Old value' output || fail "gdb has not run backwards"
}

# compose-example.sh finds the bug, with images from Docker. This case has new seeds, and images from buildah.
check_example() {
    local system=(--system "$work/example/compose.yaml" --system "$work/example/sim.yaml")
    FIXED=1 expect 0 " valid $seed_count" "${system[@]}" sweep --seeds "$seeds" --out fixed
}

check_packaging() {
    local system=(--system "$work/packaging/compose.yaml" --system "$work/packaging/compose.sim.yaml")
    expect 0 " valid $seed_count" "${system[@]}" sweep --seeds "$seeds" --out packaging
}

[ $EUID = 0 ] || usage
[ $# != 0 ] || set -- "${cases[@]}"
for name; do
    declare -F "check_$name" >/dev/null || usage
done
ci/steps/install-packages.sh buildah gdb mmdebstrap strace
sim_exec=${SIM:-$(PROFILE=release ci/steps/build.sh)/sim-exec}
[ -z "${KEEP:-}" ] || KEEP=$(realpath -m "$KEEP")
umask 022
work=$(mktemp -d)
other=$(mktemp -d -p /dev/shm)
chown 65534 "$other"
trap 'rm -rf "$work" "$other"' EXIT
images=$(realpath -m "${IMAGES:-$work/images}")
install -D "$sim_exec" "$work/bin/sim-exec"
if ! command -v docker-compose >/dev/null; then
    micromamba create --quiet --yes --prefix "$work/conda" --override-channels --channel conda-forge docker-compose
    PATH=$PATH:$work/conda/bin
fi
cp -r exec/ci/{compose,containers} packaging "$work"
cp -r exec/examples/compose "$work/example"
mkdir -p "$images"
chmod -R a+rX "$work"
install -d -o 65534 "$work/cache"
export PATH=$work/bin:$PATH SIM_EXEC_IMAGES=$images SIM_EXEC_CACHE=$work/cache
failed=0
for name; do
    build_images "$name"
    out=$work/out/$name
    install -d -o 65534 "$out"
    # As the condition of an `if`, the case would continue after a failed command.
    set +e
    (
        set -e
        cd "$out"
        "check_$name"
    )
    code=$?
    set -e
    if [ $code = 0 ]; then
        echo "ok: $name (after $SECONDS s)"
    else
        echo "FAILED: $name"
        [ -z "${KEEP:-}" ] || { mkdir -p "$KEEP" && cp -r "$out" "$KEEP"; }
        failed=1
    fi
done
[ $failed = 0 ]
