#!/usr/bin/env bash
# The weekly checks: crash tests of real servers, mutants, fuzzing, and every other check that is in
# neither ci/check.sh nor ci/nightly.sh. Every part runs, even if an earlier part failed.
#
#   ci/weekly.sh                 everything, which takes many hours
#   ci/weekly.sh fuzz …          only these parts
#   ci/weekly.sh server …        all parts of a subject: simulator, server, exec or packages
#   ci/weekly.sh --list          describe the parts, by subject
#   ci/weekly.sh --summary DIR   combine each report.txt under DIR; a part without a report fails
#
#   FIRST=700000 ci/weekly.sh        start at this seed (default: a different range each day)
#   SCALE=10 ci/weekly.sh            run this percentage of the seeds, durations and mutants
#   REPORTS=runs/mine ci/weekly.sh   write failures and reports here (default: runs/week-DATE)
#
# ci/SUBJECT/parts.sh and exec/ci/parts.sh define the parts, and .github/workflows/weekly.yml schedules them.
# A part builds and installs what it needs, with rustup, apt-get and micromamba. Most parts therefore need root.
#
# Writes report.txt, which has the result and the duration of each step, and the measured figures.
# Exit code: 1 if a part failed, 2 for a usage error, and 0 otherwise.
# shellcheck disable=SC2034 # the parts use these variables
set -euo pipefail
cd "$(dirname "$0")/.."

subjects=(simulator server exec packages)
declare -A parts_of descriptions

# Each day has its own range of 100,000 seeds.
first=${FIRST:-$(($(date -u +%s) / 86400 % 100000 * 100000))}
scale=${SCALE:-100}
reports=${REPORTS:-runs/week-$(date -u +%F)}
target=$(ci/steps/cargo-output.sh target)
noted_code=

reject() {
    echo "ci/weekly.sh: $*" >&2
    exit 2
}

# NAME DESCRIPTION: declares a part, which the function run_NAME runs in a subshell. A failed command
# ends and fails the part, unless it is a `step`.
part() {
    parts_of[$subject]+=" $1"
    descriptions[$1]=$2
}

# COMMAND…: runs the command in a subshell that ends at the first error, and sets `code` to its exit
# code. `COMMAND || code=$?` would make Bash ignore the errors within a function.
attempt() {
    set +e
    (
        set -e
        "$@"
    )
    code=$?
    set -e
}

# NAME CODE TEXT: adds a result to the report.
record() {
    local result=passed
    [ "$2" = 0 ] || result=FAILED
    [ "$2" != "$noted_code" ] || result=noted
    printf '%-6s  %-18s %s\n' $result "$1" "$3" | tee -a "$reports/steps"
}

# NAME REASON: reports that a step cannot run on this machine, which does not fail the part.
skip() { printf 'skipped %-18s %s\n' "$1" "$2" | tee -a "$reports/steps"; }

# NAME COMMAND…: runs the command, saves its output as NAME.txt, and records the result. The part
# continues after a failure.
step() {
    local log=$reports/$1.txt code elapsed user system TIMEFORMAT='%0R %0U %0S'
    { time attempt "${@:2}" >"$log" 2>&1; } 2>"$reports/times"
    read -r elapsed user system <"$reports/times"
    rm "$reports/times"
    record "$1" "$code" "$(printf '%5d s, %5d CPU s, exit code %d' "$elapsed" $((user + system)) "$code")"
    [ "$code" = 0 ] || tail -n 20 "$log" | sed 's/^/        | /'
}

# NAME COMMAND…: a step that runs new seeds on third-party programs. A finding (exit code 1) may be their
# bug, so it is only noted in the report.
survey() {
    local noted_code=1
    step "$@"
    if grep -q "^noted  *$1 " "$reports/steps"; then tail -n 5 "$reports/$1.txt" >>"$reports/figures"; fi
}

# NAME [PATTERN]: copies the output of a step to the report, or only the lines that match.
publish() { grep -E "${2:-}" "$reports/$1.txt" >>"$reports/figures" || true; }

# AMOUNT MINIMUM: prints SCALE percent of the amount, but at least the minimum.
scaled() { echo $(($1 * scale / 100 > $2 ? $1 * scale / 100 : $2)); }

install_packages() { ci/steps/install-packages.sh "$@"; }

# Builds all binaries, and sets $release to their directory.
# shellcheck disable=SC2034 # The parts read the variable.
build_release() { release=$(PROFILE=release ci/steps/build.sh); }

# NAME [WRAPPER…]: runs the tests in ci/e2e/test_NAME.py against a release build.
e2e() {
    local venv=$target/clients
    build_release
    ci/steps/install-python.sh "$venv" kazoo==2.11.0 pytest==9.2.0 zookeeper-utils==0.0.3 pyyaml==6.0.5
    PYTHONDONTWRITEBYTECODE=1 "${@:2}" "$venv/bin/pytest" -q -s -p no:cacheprovider "ci/e2e/test_$1.py"
}

list_parts() {
    local subject name
    for subject in "${subjects[@]}"; do
        echo "$subject"
        for name in ${parts_of[$subject]}; do
            printf '  %-13s %s\n' "$name" "${descriptions[$name]}"
        done
    done
}

# DIRECTORY: prints the failures, findings and skipped steps of all reports, and then the reports.
summarise() {
    local all name
    [ -d "$1" ] || reject "--summary needs a directory, not \`$1\`"
    all=$(find "$1" -name report.txt -print0 | sort -z | xargs -0r cat)
    for name in "${!descriptions[@]}"; do
        grep -qE "^parts:.* $name( |$)" <<<"$all" || all+=$'\n'"FAILED  $name has no report"
    done
    grep -E '^(FAILED  |noted  |skipped )' <<<"$all" | sort || echo "every part passed"
    printf '\n%s\n' "$all"
    ! grep -q '^FAILED  ' <<<"$all"
}

for subject in "${subjects[@]}"; do
    definitions=ci/$subject/parts.sh
    [ "$subject" != exec ] || definitions=exec/ci/parts.sh
    # shellcheck source=/dev/null
    source "$definitions"
done

case $* in
--list) list_parts; exit ;;
'--summary '*) summarise "$2"; exit ;;
-h | --help) sed -n '2,/^# shellcheck/{/shellcheck/d;s/^# \?//p}' ci/weekly.sh; exit ;;
'') set -- "${subjects[@]}" ;;
esac
selected=
for name; do
    [ -n "${parts_of[$name]:-}${descriptions[$name]+part}" ] || reject "unknown part \`$name\`; --list prints the parts"
    selected+=" ${parts_of[$name]:-$name}"
done
[[ $first =~ ^(0|[1-9][0-9]*)$ ]] || reject "FIRST is \`$first\`, but must be a seed, such as 700000"
[[ $scale =~ ^[1-9][0-9]*$ ]] || reject "SCALE is \`$scale\`, but must be a percentage of at least 1"

echo "seeds from $first, reports in $reports"
mkdir -p "$reports"
rm -f "$reports/report.txt"
truncate -s 0 "$reports"/{steps,figures}
for name in $selected; do
    attempt "run_$name"
    [ $code = 0 ] || record "$name" $code "ended outside a step, with exit code $code"
done
{
    echo "$(basename "$reports"): seeds from $first, revision $(git rev-parse --short=12 HEAD), $SECONDS s"
    echo "parts:$selected"
    cat "$reports/steps"
    echo
    cat "$reports/figures"
} >"$reports/report.txt"
echo "written: $reports/report.txt"
if grep ^FAILED "$reports/steps"; then exit 1; fi
