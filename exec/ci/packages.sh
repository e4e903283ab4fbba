#!/usr/bin/env bash
# Tests sim-exec as its users get it: the contents of the Debian package, and the tutorial and the
# GitHub Action's script with the archive.
#
#   exec/ci/packages.sh [DIR]     DIR contains both artifacts (default: pack the release build)
set -euo pipefail
artifacts=${1:+$(realpath "$1")}
cd "$(dirname "$0")/../.."
source ci/packages/expect.sh
tutorial=$PWD/exec/ci/tutorial.sh
action=$PWD/.github/actions/sweep/action.sh
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
release=$work/releases/v$version

echo "== packages"
if [ -n "$artifacts" ]; then
    install -D -m 644 -t "$release" "$artifacts"/gamekeeper-sim-exec*
else
    binaries=$(ci/steps/build.sh)
    BINARIES=$binaries OUT=$release packaging/release.sh sim-exec-archive sim-exec-deb
fi
OUT=$release packaging/release.sh checksums
cd "$work"
dpkg-deb --extract "$release"/*.deb deb
for binary in sim-exec histcheck sim-ci; do expect 0 Usage "deb/usr/bin/$binary" --help; done
expect 0 madsim cat deb/usr/share/doc/gamekeeper-sim-exec/copyright

echo "== tutorial"
tar -xzf "$release"/*.tar.gz
cd gamekeeper-sim-exec-*/
chmod a+rx "$work" # If this script runs as root, the tutorial switches to another user.
"$tutorial" bin .

echo "== action"
# RUNNER VARIABLE=VALUE…: runs the action with a temporary directory of this name.
run_action() {
    mkdir -p "$work/$1"
    env GITHUB_ACTIONS=true RUNNER_TEMP="$work/$1" GITHUB_OUTPUT="$work/$1/outputs" GITHUB_STEP_SUMMARY="$work/$1/summary" \
        RELEASES="file://$work/releases" SIM= NAME=sweep MODE=all SHARD=0/1 JOBS=1 FLAGS= SEEDS=0..8 \
        SYSTEM=exec/examples/counter/no-sync.toml "${@:2}" "$action"
}
expect 0 'valid 1' run_action valid SYSTEM=exec/examples/counter/sync.toml SEEDS=0..1
expect 0 'valid 1' run_action no-faults FLAGS=$'--intensity\n0' SEEDS=0..1
expect 2 missing.toml run_action missing MODE=shard SYSTEM=missing.toml
expect 2 'unknown mode' run_action typo MODE=shards
expect 2 'mode: shard' run_action typo SHARD=1/2
expect 2 results run_action merge MODE=merge
for shard in 0 1; do
    expect 0 'runs       4:' run_action shard-$shard MODE=shard SHARD=$shard/2
    expect 0 artifact=sweep-shard-$shard cat "$work/shard-$shard/outputs"
    mkdir -p "$work/merge/gamekeeper/sweep"
    cp -r "$work/shard-$shard/gamekeeper-upload/." "$work/merge/gamekeeper/sweep"
    rm -r "$work/shard-$shard"
done
expect 1 ::error run_action merge MODE=merge
expect 0 'runs       8:' cat "$work/merge/summary"
expect 0 '<failure' cat "$work/merge/gamekeeper/sweep/report/junit.xml"
expect 0 failure-1.html cat "$work/merge/gamekeeper/sweep/report/index.html"
truncate --size +1 "$release"/*.tar.gz
expect 2 checksum run_action corrupt
