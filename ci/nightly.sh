#!/usr/bin/env bash
# What a night should do: fresh seeds, real servers that are killed, every mutant, and the
# fingerprints compared. Every part runs, whatever became of those before it.
#
#   ci/nightly.sh              everything; three to four hours on two cores
#   ci/nightly.sh sweeps …     only these parts: sweeps logless scenarios zab determinism speed crashes changes leaders faults fuzz hostile waits guests mutants
#
#   FIRST=700000 ci/nightly.sh     from this seed on (without it: a range of its own each day)
#   SCALE=10 ci/nightly.sh         a tenth of the seeds, in percent
#   NIGHT=runs/mine ci/nightly.sh  where failures and reports go (without it: runs/night-DATE)
#
# Leaves one page, report.txt: failures of sweeps and since when each is there, the speed, and what became of each part.
# Exit code 0: everything as it should be, but for the failures in ci/known-failures.txt. 1: something is not, and its
# part's report says what. 2: wrong usage.
set -euo pipefail
cd "$(dirname "$0")/.."

known="sweeps logless scenarios zab determinism speed crashes changes leaders faults fuzz hostile waits guests mutants"
parts=${*:-$known}
for part in $parts; do
    case " $known " in
    *" $part "*) ;;
    *) echo "ci/nightly.sh: no part is called \`$part\`; there are $known" >&2; exit 2 ;;
    esac
done

# Each day has a hundred thousand seeds to itself.
first=${FIRST:-$(($(date -u +%s) / 86400 % 100000 * 100000))}
scale=${SCALE:-100}
for number in "$first" "$scale"; do
    case $number in '' | *[!0-9]*) echo "ci/nightly.sh: \`$number\` is no number" >&2; exit 2 ;; esac
done
night=${NIGHT:-runs/night-$(date -u +%F)}
mkdir -p "$night"

cargo build --release --quiet --locked --bins
cp "${CARGO_TARGET_DIR:-target}/release/"{sim,report} "$night"
sim=$night/sim
failed=()

# NAME COMMAND…: runs it, keeps what it says, remembers whether it failed.
part() {
    local name=$1 begun=$SECONDS code=0
    shift
    "$@" >"$night/$name.txt" 2>&1 || code=$?
    printf '%-14s %5d s  exit code %d  %s\n' "$name" $((SECONDS - begun)) $code \
        "$(head -n 1 "$night/$name.txt")" | tee -a "$night/parts"
    [ $code -eq 0 ] || failed+=("$name")
}

# NAME FLAG…: a sweep in a place of its own. Its verdicts are judged at the end, with those of all sweeps.
sweep() {
    local name=$1
    shift
    part "$name" swept "$sim" sweep --out "$night/sweeps/$name" "$@"
}
swept() { "$@" || case $? in 1 | 3) ;; *) return 1 ;; esac; }

# NAME COUNT [FLAG…]: the next COUNT seeds of this night.
offset=0
seeds() {
    local name=$1 count=$(($2 * scale / 100 + 1)) from=$((first + offset))
    shift 2
    sweep "$name" --seeds "$from..$((from + count))" "$@"
    offset=$((offset + 20000))
}

sweeps() {
    seeds as-drawn 6000
    seeds intensity-3 3000 --intensity 3
    seeds intensity-8 500 --intensity 8
    seeds gentle 500 --intensity 0.3
}

# As a real cluster is checked: nothing but what the clients saw.
logless() {
    KEEP=$night/logless part logless ci/logless.sh $((1000 * scale / 100 + 1)) $((first + 80000))
    KEEP=$night/logless part logless-3 ci/logless.sh $((500 * scale / 100 + 1)) $((first + 85000)) 3
}

# What is outside the promise has to be seen: a checker that finds the losses of no seed is blind.
negative() {
    local file code=0
    for file in scenarios/negative/*.toml; do
        "$sim" sweep --seeds "$first..$((first + 20))" --scenario "$file" \
            --out "$night/negative" >"$night/negative.sweep" || code=$?
        cat "$night/negative.sweep"
        [ $code -eq 1 ] || { echo "$file: no violation was seen"; return 1; }
    done
}

scenarios() {
    local folder
    for folder in scenarios scenarios/regressions; do
        compgen -G "$folder/*.toml" >/dev/null || continue
        sweep "$(basename "$folder")" --seeds "$first..$((first + 100 * scale / 100 + 1))" --scenario "$folder"
    done
    part negative negative
}

# What every change runs with 120 seeds.
zab() {
    ZAB_SEEDS=$first..$((first + 10000 * scale / 100 + 1)) \
        part zab cargo test --release --quiet --locked -p gamekeeper-core --lib -- \
        --include-ignored random_runs first_start_and_one_crash
}

determinism() { part determinism ci/determinism.sh $((200 * scale / 100 + 1)) $((first + 90000)); }

# 60 seeds per minute of CPU time.
fast_enough() {
    swept "$sim" sweep --seeds "$((first + 95000))..$((first + 95001 + scale))" --out "$night/speed" |
        grep ^speed | tee "$night/speed-figures"
    awk '{ exit !($2 >= 60) }' "$night/speed-figures"
}
speed() {
    part speed fast_enough
    part scaling cargo test --release --quiet --locked -p gamekeeper-core --test integration -- \
        --ignored --nocapture scaling
}

# Three servers of the real program, killed every few seconds and started again at once.
crashes() {
    cargo build --release --quiet --locked --bins
    SERVER=${CARGO_TARGET_DIR:-target}/release/gamekeeper CLIENTS='' KEEP=$night/crashes-kept \
        part crashes ci/apache.sh 600 "$((first % 30000))"
}

# SCRIPT: runs it with kazoo and the built server.
with_kazoo() {
    local target=${CARGO_TARGET_DIR:-target}
    python3 -m venv "$target/clients" &&
        "$target/clients/bin/pip" install -q --disable-pip-version-check kazoo==2.11.0 &&
        "$target/clients/bin/python" "$1" "$target/release/gamekeeper"
}

# What docs/OPERATING.md tells operators to do, while a client writes.
changes() {
    part changes with_kazoo ci/changes.py
    cat "$night/changes.txt"
}

# Clients of the other servers do not notice when the leader dies; nor does ClickHouse, if it is installed.
leaders() {
    if [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
        { apt-get update && apt-get install -y --no-install-recommends clickhouse-server; } >/dev/null || true
    fi
    part leaders with_kazoo ci/leaders.py
    cat "$night/leaders.txt"
}

# Real servers under partitions, network delay, slow disks and DNS outages. Fails without root.
faults() {
    if [ "$(id -u)" = 0 ] && ! command -v ip >/dev/null && command -v apt-get >/dev/null; then
        { apt-get update && apt-get install -y --no-install-recommends iproute2; } >/dev/null || true
    fi
    SEED=$first KEEP=$night/faults-kept part faults with_kazoo ci/faults.py
    cat "$night/faults.txt"
}

# Random bytes for everything that reads them. Needs the nightly toolchain and cargo-fuzz.
fuzz() {
    local target
    for target in fuzz/fuzz_targets/*.rs; do
        target=$(basename "$target" .rs)
        part "$target" cargo +nightly fuzz run --fuzz-dir fuzz -O "$target" -- \
            -max_total_time=$((600 * scale / 100 + 1))
    done
}

# An hour of hostile connections to every port.
hostile() { HOSTILE_SECONDS=$((36 * scale)) part hostile ci/clients.sh -k test_hostile; }

# Nobody may wait for long, whatever one client asks for.
waits() { part waits ci/waits.py "${CARGO_TARGET_DIR:-target}/release/gamekeeper" 10; }

# Other systems in the simulator.
guests() { part guests ci/guests.sh $((500 * scale / 100 + 1)) "$first"; }

mutants() { part mutants ci/mutants.sh --first "$first" --seeds $((1000 * scale / 100 + 1)); }

# What all sweeps of the night found, and since when.
summary() {
    "$night/report" merge "$night/sweeps" --history "$(dirname "$night")/nights.jsonl" \
        --night "$(basename "$night")" --known ci/known-failures.txt
}

echo "seeds from $first, reports in $night"
rm -f "$night/parts"
for wanted in $parts; do "$wanted"; done
[ ! -d "$night/sweeps" ] || part summary summary
{
    echo "$(basename "$night"): seeds from $first, revision $(git rev-parse --short=12 HEAD)"
    cat "$night/summary.txt" "$night/speed-figures" 2>/dev/null || true
    printf '\n'
    cat "$night/parts"
} >"$night/report.txt"
echo "written: $night/report.txt"
if [ ${#failed[@]} -gt 0 ]; then
    echo "failed: ${failed[*]}" | tee -a "$night/report.txt"
    exit 1
fi
