#!/usr/bin/env bash
# Checks that the checker detects data loss. Every scenario in scenarios/negative injects faults
# outside the fault model, so each must violate one of the checker's properties (P1, P2, ...) in at
# least one seed. Another kind of failure, such as a panic, does not count.
#
#   ci/simulator/negative.sh [COUNT [FIRST]]     default: 4 seeds, starting at 0
#
# Runs the simulator $BINARY (default: a new build), and keeps the runs in $KEEP (default: runs/negative).
# Exit code: 0 if every scenario had a violation.
set -euo pipefail
cd "$(dirname "$0")/../.."
count=${1:-4} first=${2:-0} keep=${KEEP:-runs/negative}
sim=${BINARY:-$(ci/steps/build.sh)/sim}

failed=0
for file in scenarios/negative/*.toml; do
    out=$keep/$(basename "$file" .toml) code=0 found=0
    "$sim" sweep --seeds "$first..$((first + count))" --scenario "$file" --out "$out" --json >/dev/null || code=$?
    if [ $code -eq 1 ]; then
        found=$(grep -c '"verdict":"invalid","property":"P[0-9]' "$out/results.jsonl") || found=0
    fi
    echo "$file: $found of $count seeds violate a property (exit code $code)"
    [ "$found" -gt 0 ] || { echo "negative.sh: no violation was found in $file; see $out" >&2; failed=1; }
done
exit $failed
