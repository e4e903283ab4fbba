#!/usr/bin/env bash
# Mutation testing: injects one bug at a time into a copy of the code, and sweeps until it is found.
#
#   ci/mutants.sh                   run the classic mutants: those that no regression scenario names
#   ci/mutants.sh 04 13a            run the mutants whose names start with these prefixes
#   ci/mutants.sh --regressions     check that each file in scenarios/regressions catches its mutant
#                                   with the invariant that its header names
#   ci/mutants.sh --check           only check that the patches apply, and the headers (takes seconds)
#
#   --seeds COUNT     the number of seeds per mutant (default 300, or 20 with --regressions)
#   --first SEED      the first seed (default 0)
#   --scenario PATH   run these scenario files instead of generated ones
#   --limit COUNT     run only the first COUNT mutants
#   --shard I/N       run only every N-th mutant: 0/7 is the first of seven shards
#   --controls DIR    with --regressions, copy the results of the sweeps without a mutant to DIR
#   --jobs COUNT      the number of parallel runs (default: one per core)
#
# A patch with a line "# search: NAME" is run against that test of core/src/replication or server/directory instead.
# A patch with a line "# scenario: PATH" is run against that file, unless --scenario is given.
# A seed counts only if it is valid without the mutant. docs/sim/mutants.md explains the results.
#
# Exit code: 0 if every mutant was found, 1 if a mutant went undetected or a patch or a scenario needs
# repair, 2 for a usage error or a failed build, and 3 if a scenario is only fragile. The copy, its target
# directory and the runs are kept under MUTANT_DIR (default: a subdirectory of TMPDIR), so that the next
# invocation builds incrementally.
set -euo pipefail
shopt -s nullglob
# --limit and --shard must select the same patches in every locale.
export LC_ALL=C
# CI systems disable incremental builds, without which each mutant would compile for minutes.
unset CARGO_INCREMENTAL CARGO_BUILD_INCREMENTAL

usage_error() {
    echo "mutants.sh: $1 (see the usage at the top of $0)" >&2
    exit 2
}

# PATTERN DESCRIPTION OPTION [VALUE]: prints the value of an option if it matches the pattern.
option_value() {
    [[ ${4-} =~ ^($1)$ ]] || usage_error "$3 needs $2, not '${4-}'"
    echo "$4"
}

positive='[1-9][0-9]*'
mode=sweep
seeds=''
first=''
jobs=''
limit=''
shard=0/1
controls=''
chosen=''
prefixes=()
while [ $# -gt 0 ]; do
    case $1 in
    --check) mode=check ;;
    --regressions) [ $mode = check ] || mode=regressions ;;
    --seeds) seeds=$(option_value "$positive" "a positive number" "$@"); shift ;;
    --first) first=$(option_value "0|$positive" "a seed" "$@"); shift ;;
    --jobs) jobs=$(option_value "$positive" "a positive number" "$@"); shift ;;
    --limit) limit=$(option_value "$positive" "a positive number" "$@"); shift ;;
    --shard) shard=$(option_value "(0|$positive)/$positive" "a shard such as 0/7" "$@"); shift ;;
    --controls) controls=$(option_value ".+" "a directory" "$@"); shift ;;
    --scenario)
        [ -e "${2-}" ] || usage_error "--scenario needs an existing file or directory, not '${2-}'"
        chosen=$(realpath "$2")
        shift
        ;;
    -h | --help) sed -n '2,/^set /s/^# \?//p' "$0"; exit ;;
    -*) usage_error "unknown option $1" ;;
    *) prefixes+=("$1") ;;
    esac
    shift
done
[ "${shard%/*}" -lt "${shard#*/}" ] || usage_error "--shard needs I/N with I below N, not '$shard'"
if [ -n "$controls" ]; then
    [ $mode = regressions ] || usage_error "--controls needs --regressions"
    [[ $controls = /* ]] || controls=$PWD/$controls
fi
if [ $mode = regressions ]; then
    [ -z "$first$chosen" ] || usage_error "--regressions runs what CI runs, so omit --first and --scenario"
    seeds=${seeds:-20}
fi
seeds=${seeds:-300}
first=${first:-0}
root=${MUTANT_DIR:-${TMPDIR:-/tmp}/gamekeeper-mutants}
[[ $root = /* ]] || root=$PWD/$root
cd "$(dirname "$0")/.."
here=$PWD

# KEY FILE: prints the value of the line "# KEY: VALUE".
header() { sed -n "s/^# $1: //p" "$2"; }

# MUTANT: prints the regression scenarios that name this mutant, and fails if there is none.
list_scenarios() { grep -lxF "# mutant: $1" scenarios/regressions/*.toml; }

# Sets `mutants` to the names that the command line selects.
select_mutants() {
    local patch name prefix index=0 candidates=()
    for patch in ci/mutants/*.patch; do
        name=$(basename "$patch" .patch)
        if list_scenarios "$name" >/dev/null; then
            [ $mode != sweep ] || [ ${#prefixes[@]} -gt 0 ] || continue
        else
            [ $mode != regressions ] || continue
        fi
        candidates+=("$name")
    done
    [ ${#prefixes[@]} -gt 0 ] || prefixes=('')
    for prefix in "${prefixes[@]}"; do
        [[ " ${candidates[*]}" != *" $prefix"* ]] || continue
        [ $mode != regressions ] || usage_error "no regression scenario names a mutant that starts with $prefix"
        usage_error "no patch in ci/mutants starts with $prefix"
    done
    mutants=()
    for name in "${candidates[@]}"; do
        for prefix in "${prefixes[@]}"; do
            [[ $name = "$prefix"* ]] || continue
            [ $((index % ${shard#*/})) != "${shard%/*}" ] || mutants+=("$name")
            index=$((index + 1))
            break
        done
        [ ${#mutants[@]} != "$limit" ] || break
    done
    [ ${#mutants[@]} -gt 0 ] || usage_error "the shard $shard has no mutant; use fewer shards"
}

exit_code=0
complain() {
    echo "mutants.sh: $1" >&2
    exit_code=1
}

# PATCH: prints the files that a patch names.
list_patched() { git apply --numstat "$1" | cut -f 3; }

# PATCH: applies a patch to the repository in the current directory. `git apply` can succeed without
# changing anything, and the correct server would then be tested as a mutant.
apply_patch() {
    local before
    before=$(list_patched "$1" | xargs -rd '\n' cksum 2>&1) || true
    git apply "$1" || return
    [ "$(list_patched "$1" | xargs -rd '\n' cksum 2>&1)" != "$before" ] || { echo "$1 changes nothing" >&2; return 1; }
}

check_patches() {
    local name patch scenario search searches=(core/src/replication server/directory)
    scratch=$(mktemp -d)
    trap 'rm -rf "$scratch"' EXIT
    git -C "$scratch" init -q
    for name in "${mutants[@]}"; do
        patch=ci/mutants/$name.patch
        rm -rf "${scratch:?}"/*
        # `cp` fails for a file that the patch creates.
        list_patched "$patch" | xargs -rd '\n' cp --parents -t "$scratch" 2>/dev/null || true
        (cd "$scratch" && apply_patch "$here/$patch") || complain "$patch no longer applies; update it"
        scenario=$(header scenario "$patch")
        [ -z "$scenario" ] || [ -e "$scenario" ] || complain "$patch names $scenario, which does not exist"
        search=$(header search "$patch")
        grep -rq "^fn $search" "${searches[@]}" || complain "$patch names the test $search, which is not in ${searches[*]}"
    done
}

check_scenarios() {
    local file mutant
    for file in scenarios/regressions/*.toml; do
        mutant=$(header mutant "$file")
        [ "$mutant" = none ] || [ -f "ci/mutants/$mutant.patch" ] ||
            complain "$file needs one line '# mutant: NAME' for ci/mutants/NAME.patch, or '# mutant: none'"
        [ "$mutant" = none ] || [[ $(header invariant "$file") =~ ^[[:alnum:]]+([\ -][[:alnum:]]+)*$ ]] ||
            complain "$file needs one line '# invariant: NAME' with the name in the verdict of its mutant"
        [[ $(header seeds "$file") =~ ^$positive$ ]] ||
            complain "$file needs one line '# seeds: COUNT' with the number of seeds that CI runs"
        ! grep -q '^seed *=' "$file" || complain "$file sets a seed, which CI ignores; remove it"
    done
}

# Copies only changed files, with a new mtime, so that cargo rebuilds only those.
update_copy() {
    local copy=$root/copy file
    mkdir -p "$copy"
    # Inside another repository, `git apply` would skip every file. GitHub's cache leaves a .git without files.
    git -C "$copy" init -q
    git ls-files -z --cached --others --exclude-standard -- ':!ci' ':!docs' | while IFS= read -r -d '' file; do
        [ -f "$file" ] || continue
        cmp -s "$file" "$copy/$file" || { mkdir -p "$copy/$(dirname "$file")"; cp "$file" "$copy/$file"; }
    done
    (cd "$copy" && find . -path ./.git -prune -o -type f -print) | while IFS= read -r file; do
        [ -f "$file" ] || rm "$copy/$file"
    done
}

# DIRECTORY: builds the simulator of the copy, and saves it there. It keeps its name, which its commands print.
build() {
    local built
    mkdir -p "$root/$1"
    built=$("$here/ci/steps/cargo-output.sh" executable build --quiet --profile quick --locked -p gamekeeper-sim --bin sim) &&
        cp "$built" "$root/$1/sim"
}

say() { printf '%-40s %-9s %-7s %s\n' "$@"; }
results() { python3 "$here/ci/mutants/results.py" "$@"; }

# MUTANT TEST: runs a search, which must find a violation.
run_search() {
    local name=$1 log=$root/$1.log tried target=(-p gamekeeper-core --lib)
    grep -rq "^fn $2" core/src/replication || target=(-p gamekeeper-directory --test integration)
    FULL_TESTS=1 cargo test --profile quick --locked "${target[@]}" "::$2" >"$log" 2>&1 || true
    tried=$(sed -n 's/^found after \([0-9]*\) .*/\1/p' "$log")
    [ -n "$tried" ] || { say "$name" - - "NOT FOUND (see $log)"; return 1; }
    say "$name" search "$tried" "$(grep -m1 -A1 'panicked at' "$log" | tail -1)"
}

# MUTANT SCENARIO: sweeps until a run is invalid with the mutant and valid without it.
sweep() {
    local name=$1 scenario=$2 out=$root/runs/$1 ignored=0 code invalid tried seed file verdict resume=''
    while true; do
        code=0
        "$root/mutated/sim" sweep --seeds "$first..$((first + seeds))" ${jobs:+--jobs "$jobs"} --stop-at-first \
            --out "$out" ${scenario:+--scenario "$scenario"} $resume >"$root/$name.log" 2>&1 || code=$?
        tried=$(sed -n 's/^runs  *\([0-9]*\):.*/\1/p' "$root/$name.log")
        [ $code -eq 1 ] || break
        invalid=$(results invalid "$out" | tail -n +$((ignored + 1)))
        [ -n "$invalid" ] || break
        while IFS=$'\t' read -r seed file verdict; do
            if [ -d "$scenario" ]; then file=$scenario/$file; else file=$scenario; fi
            if "$root/unmutated/sim" --seed "$seed" ${file:+--scenario "$file"} --verdict-only >/dev/null; then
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

# SCENARIO: runs the same seeds with and without the mutant, beginning with those of CI.
check_regression() {
    local name out tested count binary row code=0
    name=$(basename "$1" .toml)
    out=$root/runs/$name
    tested=$(header seeds "$1")
    count=$((seeds > tested ? seeds : tested))
    rm -rf "$out"
    for binary in mutated unmutated; do
        # An error leaves the results incomplete, which the comparison reports.
        "$root/$binary/sim" sweep --seeds "0..$count" ${jobs:+--jobs "$jobs"} --scenario "$1" \
            --out "$out/$binary" || true
    done >"$root/$name.log" 2>&1
    if [ -n "$controls" ]; then
        mkdir -p "$controls/$name"
        cp "$out/unmutated/results.jsonl" "$controls/$name" || code=1
    fi
    row=$(results regression "$out" "$tested" "$count" "$(header invariant "$1")") || code=1
    [ $code = 0 ] || row+=" (see $root/$name.log)"
    IFS=$'\t' read -ra row <<<"$row"
    say "$name" "${row[@]}"
    [[ ${row[2]-} = FRAGILE:* ]] || return $code
    [ $exit_code != 0 ] || exit_code=3
}

# MUTANT: tests the copy, to which the mutant's patch has been applied.
run_mutant() {
    local name=$1 patch=$here/ci/mutants/$1.patch search file code=0
    search=$(header search "$patch")
    if [ $mode = sweep ] && [ -n "$search" ]; then
        run_search "$name" "$search"
    elif ! build mutated >"$root/$name.log" 2>&1; then
        say "$name" - - "DOES NOT BUILD (see $root/$name.log)"
        return 1
    elif [ $mode = sweep ]; then
        sweep "$name" "${chosen:-$(header scenario "$patch")}"
    else
        for file in $(list_scenarios "$name"); do
            check_regression "$file" || code=1
        done
        return $code
    fi
}

select_mutants
command -v git >/dev/null || ci/steps/install-packages.sh git
[ $mode = sweep ] || check_scenarios
[ $mode != check ] || check_patches
[ $exit_code = 0 ] || exit $exit_code
if [ $mode = check ]; then
    echo "${#mutants[@]} patches apply, and every regression scenario has its header"
    exit 0
fi

python3 -c 'import json' 2>/dev/null || ci/steps/install-packages.sh python3
update_copy
# The copy has no commit of its own.
GAMEKEEPER_REVISION=$(git rev-parse --short=12 HEAD)-modified
export GAMEKEEPER_REVISION
cd "$root/copy"
export CARGO_TARGET_DIR=$root/target
echo "building the simulator in $root" >&2
if ! build unmutated; then
    echo "mutants.sh: the build has failed. If the working tree builds, delete the cache $root/target" >&2
    exit 2
fi
if [ $mode = sweep ]; then say mutant seed tried verdict; else say scenario test sweep verdict; fi
for name in "${mutants[@]}"; do
    if apply_patch "$here/ci/mutants/$name.patch" 2>"$root/$name.log"; then
        run_mutant "$name" || exit_code=1
        git apply -R "$here/ci/mutants/$name.patch"
    else
        say "$name" - - "THE PATCH NO LONGER APPLIES (see $root/$name.log)"
        exit_code=1
    fi
done
exit $exit_code
