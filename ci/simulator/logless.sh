#!/usr/bin/env bash
# Checks simulator runs the way runs of a real cluster are checked: without the servers' log, so the
# checker has to infer the outcome of requests without a response. The only log records that are kept
# are those that no client request causes: the deletions of container and TTL nodes, and the batches in
# which a large session closes.
#
#   ci/simulator/logless.sh [COUNT [FIRST [INTENSITY]]]     default: 20 seeds, starting at 0, intensity 1
#
# Prints a line for each run that is not valid, and keeps its history in $KEEP (default:
# runs/logless). Then prints the number of runs and the slowest check time. Exits with code 0 if no
# run is invalid and at most a quarter are unknown, which is the checker's documented result for a history
# with batches or with too many unknown outcomes (docs/sim/checker.md, "Inconclusive checks").
# A run takes a few seconds of CPU time.
set -euo pipefail
cd "$(dirname "$0")/../.."

count=${1:-20} first=${2:-0} intensity=${3:-1} keep=${KEEP:-runs/logless}
for number in "$count" "$first"; do
    case $number in
        '' | *[!0-9]*)
            echo "ci/simulator/logless.sh: \`$number\` is not a number; example: ci/simulator/logless.sh 20 0 1" >&2
            exit 2
            ;;
    esac
done
bin=$(ci/steps/build.sh)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

TIMEFORMAT=%U
bad=0 unknown=0 slowest=0 slowest_seed=-
for ((seed = first; seed < first + count; seed++)); do
    code=0
    "$bin/sim" --seed "$seed" --intensity "$intensity" --out "$work/run" >"$work/output" 2>&1 || code=$?
    # Only a usage error is fatal. Violations and unknown verdicts are reported by the sweeps.
    [ $code -ne 2 ] || { cat "$work/output" >&2; exit 2; }
    [ $code -eq 0 ] || { echo "seed $seed: not valid with the log either"; bad=$((bad + 1)); continue; }
    history=$work/$seed.jsonl
    sed -e '1s/,"txns":[0-9]*//' -e '/"f":"delete_container"/b' -e '/"f":"close_batch"/b' \
        -e '/^{"type":"txn"/d' "$work/run/history.jsonl" >"$history"
    code=0
    { time "$bin/zkcheck" "$history" >"$work/output"; } 2>"$work/time" || code=$?
    took=$(tail -n 1 "$work/time")
    if awk "BEGIN { exit !($took > $slowest) }"; then
        slowest=$took slowest_seed=$seed
    fi
    if [ $code -ne 0 ]; then
        mkdir -p "$keep"
        mv "$history" "$keep/"
        echo "seed $seed:$(head -n 1 "$work/output" | cut -d: -f2-) (kept: $keep/$seed.jsonl)"
        if [ $code -eq 3 ]; then unknown=$((unknown + 1)); else bad=$((bad + 1)); fi
    fi
    rm -f "$history"
done
echo "$count runs checked without the servers' log, $bad invalid, $unknown unknown; slowest: seed $slowest_seed, $slowest s"
[ $bad -eq 0 ] && [ $unknown -le $((count / 4)) ]
