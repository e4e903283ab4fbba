#!/usr/bin/env bash
# Runs `sim-exec zookeeper` with its default settings on the examples of docs/exec/zookeeper.md. Each mistake must be
# found within 20 seeds, and each fix must pass 100.
#
#   SCALE=N     sweep this percentage of the seeds of each fix (default: 100)
#   SIM=PATH    use this `sim-exec`, with `gamekeeper` beside it, instead of a release build
#   KEEP=DIR    keep the results and the failing runs in this directory
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
runs=$(realpath -m "${KEEP:-$work/runs}") sim=${SIM:+$(realpath "$SIM")}
cd "$(dirname "$0")/../.."
source ci/packages/expect.sh
seeds=${SCALE:-100}

ci/steps/install-packages.sh python3-kazoo default-jdk-headless libcurator-recipes-java libslf4j-java
[ -n "$sim" ] || sim=$(PROFILE=release ci/steps/build.sh)/sim-exec
mkdir "$work/project"
cp exec/examples/kazoo/*.py exec/examples/curator/*.java "$work/project"
cd "$work/project"
export PATH=/usr/bin:/bin
CLASSPATH=.$(printf ':/usr/share/java/%s.jar' curator-{client,framework,recipes} guava zookeeper slf4j-nop)
export CLASSPATH
javac -nowarn Leader.java

# VERDICT MISTAKE FIX COMMAND…: the command takes the name of the mistake or of the fix as its last argument.
check() {
    local out=$runs/${*: -1}
    echo "== ${*:4}"
    rm -rf "$out"
    expect 1 "invalid: $1" "$sim" zookeeper --stop-at-first --out "$out/$2" -- "${@:4}" "$2"
    expect 0 "valid $seeds" "$sim" zookeeper --seeds "0..$seeds" --out "$out/$3" -- "${@:4}" "$3"
}

check linearizability recipe no-retry python3 client.py
check linearizability unfenced fenced python3 lock.py
check recovery retry search python3 election.py
check linearizability unfenced fenced java -Xint -XX:+UseSerialGC Leader
