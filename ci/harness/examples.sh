#!/usr/bin/env bash
# Sweeps the system files examples/*/*.toml (docs/EXECUTABLES-REFERENCE.md). Each sweep must have the expected
# result, and its first seeds must be deterministic. Every file is checked, even if an earlier one failed.
# examples/clusters and examples/known-bugs have their own runners, and examples/stores is meant for `sim-exec explore`.
#
#   ci/harness/examples.sh [COUNT [FIRST]]     default: 200 seeds, starting at 0
#
#   EXAMPLES="redis sqlite"   check only these directories of examples/
#   SIM=PATH                  use this binary instead of a release build of `sim-exec`
#   KEEP=DIR                  keep the results and the failing runs in this directory
#
# A system file describes itself in comment lines, of which the first is required:
#
#   # Expected: valid             or `invalid: TEXT`, where TEXT occurs in the result of an invalid run
#   # Nightly seeds: N            sweep at most N seeds
#   # Scenario: FILE              sweep with this scenario file; the path is relative to the system file
#   # Debian packages: NAME…      installed if they are missing, which needs root and apt-get
#   # Systems: NAME…              unpacked into target/systems by ci/steps/install-systems.sh
#
# Exit code: 0 if all checks passed, 1 if one failed, and 2 for a usage error.
set -euo pipefail
cd "$(dirname "$0")/../.."

# The number of seeds of each file that the determinism check runs twice.
repeated_max=4
count=${1:-200}
first=${2:-0}
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")

reject() { echo "ci/harness/examples.sh: $*" >&2; exit 2; }

# FILE NAME: prints the value of the comment line `# NAME: value`.
field() { sed -n "s/^# $2: *//p" "$1"; }

[[ $count =~ ^[1-9][0-9]*$ && $first =~ ^(0|[1-9][0-9]*)$ ]] ||
    reject "usage: ci/harness/examples.sh [COUNT [FIRST]], where COUNT is at least 1"
files=()
read -ra names <<<"${EXAMPLES:-*}"
for name in "${names[@]}"; do
    found=$(compgen -G "examples/$name/*.toml" | grep -vE '/(clusters|known-bugs|stores)/' | sort) ||
        reject "there is no system file to sweep in examples/$name"
    mapfile -t -O ${#files[@]} files <<<"$found"
done
for file in "${files[@]}"; do
    [[ $(field "$file" Expected) =~ ^(valid|invalid:\ [^[:cntrl:]]+)$ ]] ||
        reject "$file needs one line \`# Expected: valid\` or \`# Expected: invalid: TEXT\`"
    [[ $(field "$file" "Nightly seeds") =~ ^([1-9][0-9]*)?$ ]] ||
        reject "$file: \`# Nightly seeds:\` must be followed by a positive number"
    field "$file" Systems | xargs -r ci/steps/install-systems.sh
    field "$file" "Debian packages" | xargs -r ci/steps/install-packages.sh
done

# The system files name their binaries by paths in target/, even if cargo builds elsewhere.
mapfile -t binaries < <(grep -ohE 'target/(debug|release)/[[:alnum:]_-]+' "${files[@]}" | sort -u)
if [[ ${binaries[*]} == *target/debug/* ]]; then
    cargo clippy --quiet --locked -p gamekeeper-examples --all-features -- -D warnings
    cargo build --quiet --locked --profile test -p gamekeeper-examples --all-features
fi
if [[ ${binaries[*]} == *target/release/* || -z ${SIM:-} ]]; then
    PROFILE=release ci/steps/build.sh >/dev/null
fi
[[ ${binaries[*]} != *gamekeeper-previous* ]] || ci/server/previous-release.sh
for binary in "${binaries[@]}"; do
    mkdir -p "$(dirname "$binary")"
    [ "$binary" -ef "$target/${binary#target/}" ] || ln -sf "$target/${binary#target/}" "$binary"
done
sim=${SIM:-$target/release/sim-exec}

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
runs=${KEEP:-$scratch}

# FILE SEEDS DIRECTORY [FLAG…]
sweep() {
    local scenario flags=("${@:4}")
    scenario=$(field "$1" Scenario)
    [ -z "$scenario" ] || flags+=(--scenario "$(dirname "$1")/$scenario")
    "$sim" sweep --system "$1" --seeds "$first..$((first + $2))" --out "$3" "${flags[@]}"
}

# FILE SEEDS DIRECTORY [FLAG…]: succeeds if the sweep has the expected result.
meets_expectation() {
    local expected code=0 violations
    expected=$(field "$1" Expected)
    sweep "$@" || code=$?
    if [ "$expected" = valid ]; then
        return $code
    fi
    # Exit code 1 is not enough, because any other violation also results in it. A failure of the
    # simulator itself must not hide among the expected violations.
    [ $code -eq 1 ] && violations=$(grep -F '"verdict":"invalid"' "$3/results.jsonl") &&
        grep -qF -- "${expected#invalid: }" <<<"$violations" &&
        ! grep -E '"property":"determinism"|"why":"not simulated' "$3/results.jsonl"
}

# FILE SEEDS DIRECTORY: succeeds if the fingerprints and verdicts are equal with one job and with two.
is_deterministic() {
    local jobs difference
    for jobs in 1 2; do
        sweep "$1" "$2" "$3/jobs-$jobs" --jobs $jobs >/dev/null || [ $? -ne 2 ] || return 1
    done
    difference=$("$sim" diff "$3/jobs-1" "$3/jobs-2") || { echo "$difference"; return 1; }
    grep "^changed  *0 of $2 common runs" <<<"$difference"
}

failures=()
for file in "${files[@]}"; do
    limit=$(field "$file" "Nightly seeds")
    seeds=$((${limit:-count} < count ? ${limit:-count} : count))
    # A small COUNT must not hide an expected violation, so such a sweep continues until it finds one.
    flags=()
    if [ "$(field "$file" Expected)" != valid ] && [ $seeds -lt "${limit:-500}" ]; then
        seeds=${limit:-500} flags=(--stop-at-first)
    fi
    out=$runs/${file%.toml}
    printf '== %s: %d seeds (after %d s)\n' "$file" "$seeds" $SECONDS
    meets_expectation "$file" "$seeds" "$out/sweep" "${flags[@]}" ||
        failures+=("$file: the result is not as expected ($(field "$file" Expected))")
    is_deterministic "$file" $((seeds < repeated_max ? seeds : repeated_max)) "$out" ||
        failures+=("$file: the same seeds did not produce the same runs")
done
[ ${#failures[@]} = 0 ] || { printf 'ci/harness/examples.sh: %s\n' "${failures[@]}" >&2; exit 1; }
