#!/usr/bin/env bash
# Tests sim as its users get it. With the archive and with the Debian package, it runs, replays and sweeps
# from an empty directory, and runs the commands that sim prints.
#
#   ci/packages/sim.sh [DIR]     DIR contains both artifacts (default: pack the release build)
set -euo pipefail
artifacts=${1:+$(realpath "$1")}
cd "$(dirname "$0")/../.."
source ci/packages/expect.sh
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

if [ -z "$artifacts" ]; then
    artifacts=$work/artifacts
    binaries=$(ci/steps/build.sh)
    BINARIES=$binaries OUT=$artifacts packaging/release.sh sim-archive sim-deb
fi
mkdir "$work/archive"
tar -C "$work/archive" --strip-components=1 -xzf "$artifacts"/gamekeeper-sim-[0-9]*.tar.gz
dpkg-deb --extract "$artifacts"/gamekeeper-sim_*.deb "$work/deb"
expect 0 madsim cat "$work/archive/LICENSES"
expect 0 madsim cat "$work/deb/usr/share/doc/gamekeeper-sim/copyright"

# FILE: prints the first command that replays a run.
find_replay() { sed -n 's/^replay  *//p' "$1" | head -n 1; }

# BINARY_DIRECTORY SCENARIO_DIRECTORY
check_installation() (
    export PATH=$1:/usr/bin:/bin
    cd "$(mktemp -d "$work/empty.XXXXXX")"
    printf '%s\n' 'plan = []' 'profile = []' 'phases.faults_ms = 1000' 'workloads = [{ clients = 1 }]' \
        'cluster = { voters = 1, observers = 0 }' >short.toml
    expect 0 'runs       2: valid 2' sim sweep --scenario short.toml --seeds 0..2
    expect 1 invalid sim --seed 2 --scenario "$2/negative/rollback.toml" --out lost
    sim replay lost >replay.txt || [ $? = 1 ]
    sim sweep --scenario "$2/negative/rollback.toml" --seeds 2..3 --out failures >sweep.txt || [ $? = 1 ]
    expect 1 '' grep cargo replay.txt sweep.txt
    for output in replay.txt sweep.txt; do
        expect 1 'invalid: P' sh -c "$(find_replay $output)"
    done
)

echo "== archive"
check_installation "$work/archive/bin" "$work/archive/scenarios"
echo "== Debian package"
check_installation "$work/deb/usr/bin" "$work/deb/usr/share/gamekeeper-sim/scenarios"
