#!/usr/bin/env bash
# Tests the harness as its users get it: builds the archive and the Debian package, runs the
# tutorial's commands without root or Rust, and runs the GitHub Action's script.
#
#   ci/packages/harness.sh [DIR]     DIR contains sim-exec and histcheck (default: the release build)
set -euo pipefail
binaries=$(realpath "${1:-$("$(dirname "$0")/build.sh")}")
cd "$(dirname "$0")/../.."
action=$PWD/.github/actions/sweep/action.sh
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
release=$work/releases/v$version

# CODE TEXT COMMAND…: requires this exit code, and this text in the output.
expect() {
    local code=0
    "${@:3}" >"$work/output" 2>&1 </dev/null || code=$?
    if [ $code != "$1" ] || [[ $(<"$work/output") != *"$2"* ]]; then
        cat "$work/output" >&2
        echo "harness.sh: \`${*:3}\` exited with $code; expected $1 and \`$2\`" >&2
        exit 1
    fi
}

echo "== packages"
BINARIES=$binaries OUT=$release packaging/release.sh harness-archive harness-deb checksums
cd "$work"
dpkg-deb --extract "$release"/*.deb deb
for binary in sim-exec histcheck sim-ci; do expect 0 Usage "deb/usr/bin/$binary" --help; done
expect 0 madsim cat deb/usr/share/doc/gamekeeper-harness/copyright

echo "== tutorial"
tar -xzf "$release"/*.tar.gz
cd gamekeeper-harness-*/
grep -roP --include '*.md' '\]\(\K[^):#\s]+(?=[)#])' . | while IFS=: read -r page link; do
    expect 0 '' test -e "${page%/*}/$link"
done
user=(env -i "PATH=$PWD/bin:/usr/bin:/bin")
if [ "$(id -u)" = 0 ]; then
    chown -R nobody "$work"
    user+=(setpriv --reuid nobody --regid nogroup --clear-groups)
fi
# The section on gdb needs a compiler, and ci/harness/debugger/test.py covers it.
sed -n '/^## Finding the cause with gdb/,/^## /d; /^## A first failure/,/^## A server and its clients/p' docs/EXECUTABLES.md | grep '^sim-exec ' >"$work/commands"
while read -r command; do
    # Like the reader, use a seed that has failed on this machine.
    failures=(runs/seed-*)
    command=${command/runs\/seed-1/${failures[0]}}
    command=${command/runs\/shrunk-1/${failures[0]/seed/shrunk}}
    echo "$command"
    case $command in
    */sync.toml* | 'sim-exec report'* | 'sim-exec shrink'* | 'sim-exec export'* | 'sim-exec pack'* | 'sim-exec exec'*) code=0 ;;
    *) code=1 ;;
    esac
    case $command in
    'sim-exec export'*--at*) text=01-s1-snapshot ;;
    *'--out report'*) text='page       report' ;;
    */no-sync.toml*) text='fewest faults' ;;
    *) text= ;;
    esac
    expect $code "$text" "${user[@]}" sh -c "$command"
done <"$work/commands"
expect 0 counter.sh "${user[@]}" bug/01-*/open.sh ls
expect 0 failure-1.html cat report/index.html
expect 0 'shrunk to' "${user[@]}" sh -c "$(grep -o '^sim-exec .* shrink [^<]*' report/failure-1.html) --runs 2"

echo "== action"
# RUNNER VARIABLE=VALUE…: runs the action with a temporary directory of this name.
run_action() {
    mkdir -p "$work/$1"
    env GITHUB_ACTIONS=true RUNNER_TEMP="$work/$1" GITHUB_OUTPUT="$work/$1/outputs" GITHUB_STEP_SUMMARY="$work/$1/summary" \
        RELEASES="file://$work/releases" SIM= NAME=sweep MODE=all SHARD=0/1 JOBS=1 FLAGS= SEEDS=0..8 \
        SYSTEM=examples/counter/no-sync.toml "${@:2}" "$action"
}
expect 0 'valid 1' run_action valid SYSTEM=examples/counter/sync.toml SEEDS=0..1
expect 0 'valid 1' run_action no-faults FLAGS=$'--intensity\n0' SEEDS=0..1
expect 2 missing.toml run_action missing MODE=shard SYSTEM=missing.toml
expect 2 'unknown mode' run_action typo MODE=shards
expect 2 'mode: shard' run_action typo SHARD=1/2
expect 2 results run_action merge MODE=merge
for shard in 0 1; do
    expect 0 'runs       4:' run_action shard-$shard MODE=shard SHARD=$shard/2
    expect 0 artifact=sweep-shard-$shard cat "$work/shard-$shard/outputs"
    cp -r "$work/shard-$shard/gamekeeper" "$work/merge"
    rm -r "$work/shard-$shard"
done
expect 1 ::error run_action merge MODE=merge
expect 0 'runs       8:' cat "$work/merge/summary"
expect 0 '<failure' cat "$work/merge/gamekeeper/sweep/report/junit.xml"
expect 0 counter.sh "${user[@]}" bug/01-*/open.sh ls
expect 0 failure-1.html cat "$work/merge/gamekeeper/sweep/report/index.html"
truncate --size +1 "$release"/*.tar.gz
expect 2 checksum run_action corrupt
