#!/usr/bin/env bash
# The CI checks: formatting, lints, tests, and end-to-end checks with the simulator.
#
#   ci/check.sh                run all checks
#   SWEEP=0..200 ci/check.sh   sweep a different range of seeds
#
# The runs in the default range are known to be valid, so any other verdict is a regression. This script
# must finish within 25 minutes on two cores from a cold cache, so checks that are slow and rarely
# fail belong in ci/weekly.sh.
set -euo pipefail
cd "$(dirname "$0")/.."

# The steps reuse the binaries that `cargo test` builds (see ci/steps/build.sh).
export PROFILE=test
export RUSTC_WORKSPACE_WRAPPER=$PWD/ci/steps/test-clippy.sh
source ci/steps/test-profile.sh
# Everything is built once, so the incremental cache would only cost time.
export CARGO_INCREMENTAL=0

step() { printf '\n== %s (after %d s)\n' "$*" $SECONDS; }

# PID LOG: waits for a background job, prints its output, and fails if the job has failed.
finish() {
    local code=0
    wait "$1" || code=$?
    cat "$2"
    return $code
}

rustup component list --installed 2>/dev/null | grep -q '^rustfmt' || rustup component add rustfmt
rustup component list --installed 2>/dev/null | grep -q '^clippy' || rustup component add clippy

# Both installations need this package, and apt-get cannot run twice concurrently.
python3 -c 'import ensurepip' 2>/dev/null || ci/steps/install-packages.sh python3-venv
source ci/steps/use-node.sh

# The build ends with one large crate, and the client suites and many tests mostly wait. Background
# jobs use the CPU time that they leave.
logs=$(mktemp -d)
ci/server/install-clients.sh &
installing_clients=$!
nice -n 19 ci/steps/repository.sh >"$logs/repository" 2>&1 &
checking_repository=$!
trap 'wait; rm -r "$logs"' EXIT # an installation left running would block the next CI run

step "format"
cargo fmt --all --check

step "the mutants still apply"
ci/mutants.sh --check

step "the saved proptest cases still run"
ci/steps/regressions.sh

step "the samples of stored formats are unchanged"
ci/steps/samples.sh

step "the tests reuse the build of sim"
ci/steps/shared-build.sh

step "the compiler gets our flags"
ci/steps/flags.sh

check_simulator() {
    step "smoke sweep"
    nice -n 19 "$binaries/sim" sweep --seeds "${SWEEP:-0..4}" --jobs 2
    # Single runs, because one seed need not reach the probes that a sweep of a scenario requires.
    printf '%s\n' scenarios/*.toml | nice -n 19 xargs -P 2 -n 1 "$binaries/sim" --seed 0 --scenario

    step "determinism"
    MODES="debug-jobs-2 debug-alone" nice -n 19 ci/simulator/determinism.sh 2
}

check_availability() {
    step "availability under faults, compared with ZooKeeper"
    if [ "$(uname -sm)" != "Linux x86_64" ]; then
        echo "check.sh: SKIPPED, because sim-exec needs x86-64 Linux" >&2
        return
    fi
    nice -n 19 ci/twin/compare.py --binaries "$binaries" \
        isolate-leader-20 link-leader-follower-20 one-down-pause-3 flap-all-2-in-6 latency-all-0.7
}

check_scripts() {
    # The weekly part `nightly` runs the other tests of this file.
    step "the nightly run opens the histories of earlier releases"
    SIM=$binaries/sim nice -n 19 python3 -B ci/nightly/test_nightly.py -k test_history_of

    step "the installers, the linters and the patches of mutants"
    nice -n 19 python3 -B ci/steps/test_scripts.py
}

step "build and lint the binaries"
binaries=$(ci/steps/build.sh)

step "third-party clients"
wait $installing_clients || { echo "check.sh: ci/server/install-clients.sh failed; see above" >&2; exit 1; }
nice -n 19 cargo build --quiet --locked --workspace --all-targets --profile test >"$logs/build" 2>&1 &
building=$!
BINARIES=$binaries ci/server/clients.sh

step "build and lint the tests and the benchmarks"
finish $building "$logs/build"

step "book, links, workflows, scripts, chart and dependencies"
finish $checking_repository "$logs/repository"

step "tests that need root"
as_root=(--workspace --locked --test integration -- --ignored run_as_root)
if [ "$(id -u)" = 0 ]; then
    cargo test "${as_root[@]}"
elif sudo -n true 2>/dev/null; then
    cargo test --config 'target."cfg(unix)".runner = "sudo -n"' "${as_root[@]}"
elif [ -n "${CI:-}" ]; then
    echo "check.sh: these tests need root or passwordless sudo" >&2
    exit 1
else
    echo "check.sh: SKIPPED, because this user is not root and has no passwordless sudo" >&2
fi

{
    check_simulator
    check_availability
} >"$logs/simulator" 2>&1 &
checking_simulator=$!
check_scripts >"$logs/scripts" 2>&1 &
checking_scripts=$!

step "tests"
# The limit is far above the usual time. If a test hangs, CI fails, and the output names the test.
timeout 45m ci/steps/tests.sh

finish $checking_simulator "$logs/simulator"
finish $checking_scripts "$logs/scripts"

step "all checks passed"
