#!/usr/bin/env bash
# Mutation testing: injects one bug at a time into a copy of the code, and sweeps until it is found.
#
#   ci/mutants.sh                   run every mutant in ci/mutants
#   ci/mutants.sh 04 12a            run the mutants whose names start with these prefixes
#   ci/mutants.sh --check           only check that every patch still applies (takes seconds)
#   ci/mutants.sh --seeds 50        set the number of seeds per mutant (default 300, from seed 0)
#   ci/mutants.sh --scenario PATH   run these scenario files instead of generated ones
#
# A patch with a line "# search: NAME" is run against that test in every_order_test.rs instead.
# A patch with a line "# scenario: PATH" is run against that file, unless --scenario is given.
# A seed counts only if it is valid without the mutant.
#
# Exit code: 0 if every mutant produced an "invalid" verdict, 1 if a mutant went undetected or a patch
# no longer applies, and 2 for a usage error. The copy and its target directory are kept under
# MUTANT_DIR (default: a subdirectory of TMPDIR), so that the next invocation builds incrementally.
set -euo pipefail
cd "$(dirname "$0")/.."

seeds=300 first=0 jobs=2 check=no names=() chosen=''
while [ $# -gt 0 ]; do
    case $1 in
    --check) check=yes ;;
    --seeds) seeds=${2:?missing count}; shift ;;
    --first) first=${2:?missing seed}; shift ;;
    --jobs) jobs=${2:?missing count}; shift ;;
    --scenario) chosen=$(realpath "${2:?missing path}"); shift ;;
    -*) echo "mutants.sh: unknown option $1 (see the usage at the top of $0)" >&2; exit 2 ;;
    *) names+=("$1") ;;
    esac
    shift
done

patches=()
for patch in ci/mutants/*.patch; do
    name=$(basename "$patch" .patch)
    wanted=$([ ${#names[@]} -eq 0 ] && echo yes || echo no)
    for prefix in ${names+"${names[@]}"}; do
        case $name in "$prefix"*) wanted=yes ;; esac
    done
    [ $wanted = no ] || patches+=("$patch")
done
[ ${#patches[@]} -gt 0 ] || { echo "mutants.sh: no patch matches ${names[*]}" >&2; exit 2; }

if [ $check = yes ]; then
    bad=0
    for patch in "${patches[@]}"; do
        git apply --check "$patch" || { echo "no longer applies: $patch" >&2; bad=1; }
    done
    [ $bad -eq 0 ] && echo "${#patches[@]} patches apply"
    exit $bad
fi

root=${MUTANT_DIR:-${TMPDIR:-/tmp}/gamekeeper-mutants}
copy=$root/copy
mkdir -p "$copy"
[ -d "$copy/.git" ] || git -C "$copy" init -q
# Copy only changed files, with a new mtime, so that cargo rebuilds only those.
git ls-files -z --cached --others --exclude-standard -- ':!ci' ':!docs' | while IFS= read -r -d '' file; do
    [ -f "$file" ] || continue
    cmp -s "$file" "$copy/$file" || { mkdir -p "$copy/$(dirname "$file")"; cp "$file" "$copy/$file"; }
done
(cd "$copy" && find . -path ./.git -prune -o -type f -print) | while IFS= read -r file; do
    [ -f "$file" ] || rm "$copy/$file"
done
here=$PWD
cd "$copy"
# Favour build time over run time, because a mutant is found within a few runs.
export CARGO_TARGET_DIR=$root/target CARGO_PROFILE_CHECKED_INCREMENTAL=true
export CARGO_PROFILE_CHECKED_OPT_LEVEL=${MUTANT_OPT_LEVEL:-1} CARGO_PROFILE_CHECKED_DEBUG=false

say() { printf '%-38s %-7s %-7s %s\n' "$@"; }

# FILE COUNT: prints the seed, the scenario and the failure of each invalid run in a results file,
# except for the first COUNT.
list_invalid() {
    python3 - "$@" <<'END'
import json, sys
runs = [run for run in map(json.loads, open(sys.argv[1])) if run.get("verdict") == "invalid"]
for run in runs[int(sys.argv[2]):]:
    symptom = run["symptom"].get("text") or run["symptom"].get("location", "")
    print(run["seed"], run.get("scenario", "-"), " ".join([run["property"] + ":", *symptom.split()]), sep="\t")
END
}

# NAME SCENARIO: sweeps until a run is invalid with the mutant and valid without it.
sweep() {
    local name=$1 scenario=$2 out=$root/runs/$1 ignored=0 code invalid tried seed file verdict resume=''
    while true; do
        code=0
        "$root/target/checked/sim" sweep --seeds "$first..$((first + seeds))" --jobs "$jobs" --stop-at-first \
            --out "$out" ${scenario:+--scenario "$scenario"} $resume >"$root/$name.log" 2>&1 || code=$?
        tried=$(sed -n 's/^runs  *\([0-9]*\):.*/\1/p' "$root/$name.log")
        [ $code -eq 1 ] || break
        invalid=$(list_invalid "$out/results.jsonl" $ignored)
        [ -n "$invalid" ] || break
        while IFS=$'\t' read -r seed file verdict; do
            if [ -d "$scenario" ]; then file=$scenario/$file; else file=$scenario; fi
            if "$root/unmutated-sim" --seed "$seed" ${file:+--scenario "$file"} --verdict-only >/dev/null; then
                say "$name" "$seed" "$tried" "$verdict"
                return 0
            fi
            ignored=$((ignored + 1))
        done <<<"$invalid"
        resume=--resume
    done
    say "$name" - "$tried" "NOT FOUND (exit code $code; $ignored runs also fail without the mutant)"
    return 1
}

cargo build --quiet --profile checked --locked --bin sim
cp "$root/target/checked/sim" "$root/unmutated-sim"
missed=0
say mutant "seed" "tried" "verdict"
for patch in "${patches[@]}"; do
    name=$(basename "$patch" .patch)
    if ! git apply "$here/$patch" 2>"$root/$name.log"; then
        say "$name" - - "THE PATCH NO LONGER APPLIES"
        missed=1
        continue
    fi
    search=$(sed -n 's/^# search: //p' "$here/$patch")
    if [ -n "$search" ]; then
        cargo test --profile checked --locked -p gamekeeper-core --lib "every_order_test::$search" \
            >"$root/$name.log" 2>&1 || true
        tried=$(sed -n 's/^found after \([0-9]*\) states.*/\1/p' "$root/$name.log")
        if [ -n "$tried" ]; then
            say "$name" search "$tried" "$(grep -m1 -A1 'panicked at' "$root/$name.log" | tail -1)"
        else
            say "$name" - - "NOT FOUND (see $root/$name.log)"
            missed=1
        fi
    elif ! cargo build --quiet --profile checked --locked --bin sim >"$root/$name.log" 2>&1; then
        say "$name" - - "DOES NOT BUILD (see $root/$name.log)"
        missed=1
    else
        scenario=${chosen:-$(sed -n 's/^# scenario: //p' "$here/$patch")}
        sweep "$name" "$scenario" || missed=1
    fi
    git apply -R "$here/$patch"
done
exit $missed
