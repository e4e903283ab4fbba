#!/usr/bin/env bash
# Checks that a seed always produces the same run. It runs COUNT seeds, starting at FIRST, in every
# mode (build profile and parallelism), and compares the fingerprints and verdicts.
#
#   ci/simulator/determinism.sh [COUNT [FIRST]]     default: 200 seeds, starting at 0
#
# Prints one line per mode, and the first differing seeds for each mismatch. Exits with code 0 if
# all modes agree. Set MODES to a list of mode names to run only those.
#
# A run takes about a second of CPU time in a release build. The debug modes use the unoptimised build of
# `cargo run`, which is about twenty times slower, or with PROFILE=test that of ci/steps/tests.sh.
set -euo pipefail
cd "$(dirname "$0")/../.."

count=${1:-200}
first=${2:-0}
for number in "$count" "$first"; do
    case $number in
        '' | *[!0-9]*)
            echo "ci/simulator/determinism.sh: \`$number\` is not a number; usage: ci/simulator/determinism.sh [COUNT [FIRST]]" >&2
            exit 2
            ;;
    esac
done
if [ "$count" -eq 0 ]; then
    echo "ci/simulator/determinism.sh: COUNT must be at least 1" >&2
    exit 2
fi
range=$first..$((first + count))
known="release-jobs-1 release-jobs-2 release-again release-alone debug-jobs-1 debug-jobs-2 debug-alone"
modes=${MODES:-$known}
for mode in $modes; do
    case " $known " in
        *" $mode "*) ;;
        *)
            echo "ci/simulator/determinism.sh: unknown mode \`$mode\`; expected one of $known" >&2
            exit 2
            ;;
    esac
done

rolls=$(mktemp -d)
trap 'rm -rf "$rolls"' EXIT

build() { # PROFILE: builds and copies the binary, so that a concurrent build cannot replace it
    local sim
    if [ "$1" = release ] || [ "${PROFILE:-}" = test ]; then
        sim=$(PROFILE=${1/debug/test} ci/steps/build.sh)/sim
    else
        sim=$(ci/steps/cargo-output.sh executable build --quiet --locked --bin sim)
    fi
    cp "$sim" "$rolls/$1"
}

fingerprints() { # Extracts the seed, fingerprint and verdict from each JSON outcome
    sed -nE 's/^\{"seed":([0-9]+),"verdict":"([a-z]+)".*"fingerprint":"([0-9a-f]+)".*$/\1 \3 \2/p'
}

sweep() { # BINARY JOBS OUTPUT: exit codes 1 and 3 are verdicts, which are compared below
    "$1" sweep --seeds "$range" --jobs "$2" --out "$rolls/kept" --json >"$rolls/summary" || [ $? -ne 2 ]
    fingerprints <"$rolls/kept/results.jsonl" | sort -n >"$3"
}

alone() { # BINARY OUTPUT: runs each seed in a separate process
    local seed line
    for ((seed = first; seed < first + count; seed++)); do
        line=$("$1" --seed "$seed" --out "$rolls/kept/alone" --json) || [ $? -ne 2 ]
        fingerprints <<<"$line" >>"$2"
    done
}

for profile in release debug; do
    case " $modes" in
        *" $profile-"*) build "$profile" ;;
    esac
done

reference=
failed=0
for mode in $modes; do
    sim=$rolls/${mode%%-*}
    roll=$rolls/$mode
    begun=$SECONDS
    case $mode in
        release-jobs-1 | debug-jobs-1) sweep "$sim" 1 "$roll" ;;
        release-jobs-2 | release-again | debug-jobs-2) sweep "$sim" 2 "$roll" ;;
        release-alone | debug-alone) alone "$sim" "$roll" ;;
    esac
    runs=$(wc -l <"$roll")
    hash=$(sha256sum <"$roll" | cut -c 1-16)
    result="equal"
    : "${reference:=$roll}"
    if [ "$runs" -ne "$count" ]; then
        result="only $runs runs"
        failed=1
    elif ! cmp -s "$reference" "$roll"; then
        result="DIFFERS from $(basename "$reference")"
        failed=1
    fi
    printf '%-16s %5d runs  %s  %4d s  %s\n' "$mode" "$runs" "$hash" $((SECONDS - begun)) "$result"
    if [ "$result" != equal ]; then
        diff "$reference" "$roll" | head -n 10 || true
    fi
done
exit $failed
