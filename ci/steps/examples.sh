#!/usr/bin/env bash
# Runs other systems in the simulator (docs/HARNESS.md). The sweeps must find their known bugs, and
# must find no violation once those bugs are fixed.
#
#   ci/steps/examples.sh [COUNT [FIRST]]     default: 200 seeds, starting at 0
#
# Exit code: 0 if all checks passed.
set -euo pipefail
cd "$(dirname "$0")/../../examples"
seeds=${2:-0}..$((${2:-0} + ${1:-200}))
runs=$(mktemp -d)
trap 'rm -rf "$runs"' EXIT

cargo fmt --all --check
cargo clippy --quiet --locked --all-targets --all-features -p examples -p gamekeeper-harness -p tokio -- -D warnings

# SYSTEM MESSAGE: requires a violation with the message of the known bug. The exit code is not
# enough, because any other violation or panic also results in exit code 1.
expect_bug() {
    local code=0
    cargo run --quiet --release --locked --features openraft,redb --bin "$1" -- \
        sweep --seeds "$seeds" --out "$runs/$1" || code=$?
    if [ $code -ne 1 ] || ! grep -q "\"verdict\":\"invalid\".*$2" "$runs/$1/results.jsonl"; then
        echo "examples.sh: the known bug in $1 was not found: no violation says \"$2\" (exit code $code)" >&2
        exit 1
    fi
}
expect_bug register "was confirmed and is lost"
expect_bug openraft "not linearizable"
expect_bug redb "it can be opened after every power failure"

for system in parts register openraft redb; do
    cargo run --quiet --release --locked --all-features --bin $system -- sweep --seeds "$seeds" --out "$runs"
done
