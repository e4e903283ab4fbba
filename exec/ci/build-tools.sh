#!/usr/bin/env bash
# Checks that `cargo test` and `go test` pass under `sim-exec run`, before and after a native build,
# and that a race in their tests is found.
#
#   exec/ci/build-tools.sh [cargo] [go] [go-cold]     default: all; go-cold starts with an empty cache
#
# SIM names sim-exec, and GOROOT an installation of Go 1.26. SCALE is a percentage of the seeds.
set -euo pipefail
harness=$(realpath "$(dirname "$0")")
steps=$harness/../../ci/steps
root=$(realpath "$harness/../..")
sim=$(realpath "${SIM:-$("$steps/build.sh")/sim-exec}")
seeds=$((1 + 15 * ${SCALE:-100} / 100))
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# Other builds on this host must not change the inputs of a sweep.
mkdir "$work/home"
private=(env -u CARGO_HOME -u CARGO_TARGET_DIR -u CARGO_BUILD_TARGET_DIR -u CARGO_BUILD_TARGET
    -u XDG_CACHE_HOME -u RUSTFLAGS "RUSTUP_HOME=${RUSTUP_HOME:-$HOME/.rustup}" "HOME=$work/home")

# CODE TEXT ARGUMENT...: requires this exit code and text from `sim-exec run`.
expect() {
    local code=0
    rm -rf "$work/runs"
    "${private[@]}" "$sim" run --jobs 1 --stop-at-first --out "$work/runs" "${@:3}" >"$work/output" 2>&1 || code=$?
    if [ $code != "$1" ] || ! grep -qF "$2" "$work/output"; then
        cat "$work/output" >&2
        echo "build-tools.sh: \`run ${*:3}\` exited with $code; expected $1 and \`$2\`" >&2
        exit 1
    fi
    echo "ok: ${*:3}"
    grep -E '^(runs|speed) ' "$work/output"
}

# COMMAND...: the tests of the current directory pass, whether or not they have been built.
passes() {
    local before
    before=$(find . "$work/home" -printf '%p %T@\n')
    expect 0 "valid $seeds" --seeds "0..$seeds" -- "$@"
    diff <(echo "$before") <(find . "$work/home" -printf '%p %T@\n')
    "${private[@]}" "$@" >/dev/null
    expect 0 "valid $seeds" --seeds "0..$seeds" -- "$@"
}

check_cargo() {
    cd "$work"
    cargo new --quiet --lib --vcs none race
    cd race
    cargo add --quiet fnv@=1.0.7
    cargo vendor --quiet "$work/vendor"
    cargo remove --quiet fnv
    cp "$root/exec/executables/tests/schedules/counter.rs" src/lib.rs
    "${private[@]}" cargo test --quiet --no-run
    expect 1 'panicked at src/lib.rs' -- cargo test --lib racy
    cd "$work/vendor/fnv"
    passes cargo test
}

# FILE...: enters a new module with these files, which may be relative to Go's library.
enter_go_module() {
    if [ -z "${GOROOT:-}" ]; then
        "$harness/install-systems.sh" go-nocgo=1.26
        export GOROOT=$root/target/systems/go-nocgo-1.26/go
    fi
    PATH=$GOROOT/bin:$PATH
    local module
    module=$(mktemp -dp "$work")
    (cd "$GOROOT/src" && cp "$@" "$module")
    cd "$module"
    printf 'module example\ngo 1.26\n' >go.mod
}

check_go() {
    enter_go_module "$harness/build-tools/race_test.go"
    # This caches a success, which must not stand in for the simulated runs.
    GOMAXPROCS=1 "${private[@]}" go test .
    expect 1 'an update is lost' -- go test .
    enter_go_module container/list/list{,_test}.go
    passes go test
}

check_go-cold() {
    enter_go_module container/list/list{,_test}.go
    expect 0 'valid 1' --seeds 0..1 --cpu-limit-s 300 --env "GOCACHE=$work/empty" -- go test
}

[ $# -gt 0 ] || set -- cargo go go-cold
for name; do
    "check_$name"
done
