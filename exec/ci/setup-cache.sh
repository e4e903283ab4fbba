#!/usr/bin/env bash
# Checks that neither shards nor the cache of set-ups change a run. Each PostgreSQL seed runs alone
# with a cold cache, and then in one of two concurrent shards with a warm cache.
#
#   exec/ci/setup-cache.sh [COUNT [FIRST]]     default: 20 seeds, starting at 0
#
#   SIM=PATH    use this binary instead of a release build of `sim-exec`
#
# Exit code: 0 if all fingerprints are equal, 1 otherwise, and 2 for a usage error.
set -euo pipefail
cd "$(dirname "$0")/../.."

count=${1:-20}
first=${2:-0}
[[ $count =~ ^[1-9][0-9]*$ && $first =~ ^(0|[1-9][0-9]*)$ ]] ||
    { echo "usage: exec/ci/setup-cache.sh [COUNT [FIRST]], where COUNT is at least 1" >&2; exit 2; }
fail() { echo "exec/ci/setup-cache.sh: $*" >&2; exit 1; }

system=exec/examples/postgres/register.toml
sed -n 's/^# Systems://p' $system | xargs exec/ci/install-systems.sh
sed -n 's/^# Debian packages://p' $system | xargs ci/steps/install-packages.sh
sim=${SIM:-$(PROFILE=release ci/steps/build.sh)/sim-exec}
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
export SIM_EXEC_CACHE=$scratch/cache

# An invalid run has a fingerprint too, and a missing run shows in the comparison.
simulate() { "$sim" --system $system "$@" --json || true; }

# FILE…: prints the seed, the verdict and the fingerprint of each run.
fingerprints() {
    sed -nE 's/.*"seed":([0-9]+),"verdict":"([a-z]+)".*"fingerprint":"([0-9a-f]+)".*/\1 \2 \3/p' "$@" | sort -n
}

for ((seed = first; seed < first + count; seed++)); do
    rm -rf "$SIM_EXEC_CACHE"
    simulate --seed $seed --out "$scratch/run" >>"$scratch/alone"
done
entries=$(ls -i "$SIM_EXEC_CACHE"/*.sim-setup) || fail "the set-up was not cached"
for shard in 0 1; do
    simulate sweep --seeds "$first..$((first + count))" --shard $shard/2 --jobs 1 --out "$scratch/shards" >/dev/null &
done
wait
[ "$(ls -i "$SIM_EXEC_CACHE"/*.sim-setup)" = "$entries" ] || fail "the shards did not use the cache"

fingerprints "$scratch/alone" | tee "$scratch/expected"
[ "$(wc -l <"$scratch/expected")" -eq "$count" ] || fail "some seeds have no fingerprint"
fingerprints "$scratch"/shards/results*.jsonl | diff "$scratch/expected" - || fail "the shards' runs (>) differ"
echo "$count seeds have equal fingerprints alone with a cold cache, and in two shards with a warm one"
