#!/usr/bin/env bash
# Runs `sim-exec explore`. It must find nothing in the server, SQLite, LMDB, RocksDB and etcd, and must
# find a planted bug and the defects that docs/FOUND.md lists. Prints the CPU time until each finding.
#
#   ci/harness/explore.sh [server] [planted] [defects] [sound]     default: all of them
#
#   SEED=N       the seed of the searches (default: 0)
#   SCALE=N      this percentage of the budgets in which nothing may be found (default: 100)
#   SIM=PATH     use this binary instead of a release build of `sim-exec`
#   KEEP=DIR     keep the results here (default: runs/explore)
set -euo pipefail
cd "$(dirname "$0")/../.."
read -ra parts <<<"${*:-server planted defects sound}"
for part in "${parts[@]}"; do
    [[ $part =~ ^(server|planted|defects|sound)$ ]] || { echo "explore.sh: unknown part \`$part\`" >&2; exit 2; }
done
sim=${SIM:-$(PROFILE=release ci/steps/build.sh)/sim-exec}
runs=${KEEP:-runs/explore}
copy=$(realpath -m "${CARGO_TARGET_DIR:-target}/explore")
failures=()
ci/steps/install-packages.sh jq python3

# NAME FILE SECONDS [FLAG…]
explore() { "$sim" --system "$2" explore --seed "${SEED:-0}" --budget "$3s" --out "$runs/$1" "${@:4}"; }

# NAME FILE SECONDS
finds_nothing() {
    echo "== $1"
    explore "$1" "$2" $(($3 * ${SCALE:-100} / 100 + 1)) || failures+=("$1 has failed")
}

# NAME FILE FAULT TEXT: extends a search to up to ten CPU minutes, until a trial whose fault matches FAULT
# has a result that matches TEXT.
finds() {
    local budget seconds
    for ((budget = 30; budget <= 600; budget += 30)); do
        explore "$1" "$2" $budget --resume --json >/dev/null || [ $? != 2 ]
        seconds=$(jq --slurp --arg fault "$3" --arg text "$4" '
            .[1:] | sort_by(.trial.number)
            | (map(.verdict == "invalid" and (.trial.attempt.faults // "" | test($fault))
                and ([.property, .records] | tostring | test($text))) | index(true)) as $first
            | select($first) | .[:$first + 1] | map(.cpu_ns) | add / 1e9 | ceil' "$runs/$1/results.jsonl")
        [ -z "$seconds" ] || { echo "$1, $3, $4: found after $seconds CPU seconds"; return; }
    done
    failures+=("$1: \`$4\` was not found")
}

# [PATCH]: builds a copy of the server with segments of 1 KiB, because a short run never fills 16 MiB.
build_server() {
    mkdir -p "$copy"
    git ls-files -z | tar --null --files-from - --create | tar --extract --touch --directory "$copy"
    cat ci/harness/small-segments.patch "$@" | patch --quiet --strip 1 --directory "$copy"
    (cd "$copy" && cargo build --quiet --locked --release --bin gamekeeper --target-dir target)
}

server() {
    build_server
    for size in standalone ensemble; do
        finds_nothing $size "$copy/examples/gamekeeper/explore-$size.toml" 1200
    done
}

planted() {
    build_server ci/mutants/27a-segment-name-not-synced.patch
    for size in standalone ensemble; do
        rm -rf "$runs/planted-$size"
        finds planted-$size "$copy/examples/gamekeeper/explore-$size.toml" power-cut 'linearizability|is missing'
    done
}

install_stores() { [ -d examples/stores/deps ] || examples/stores/install.sh; }

defects() {
    install_stores
    rm -rf "${runs:?}"/{git,duckdb,zodb,tantivy}
    finds git examples/stores/git.toml power-cut SIGSEGV
    finds duckdb examples/stores/duckdb.toml 'kill|power-cut' 'Corrupt database'
    finds zodb examples/stores/zodb.toml data-lost 'is not empty'
    finds zodb examples/stores/zodb.toml '^kill$' 'is not empty'
    finds tantivy examples/stores/tantivy.toml power-cut linearizability
    finds tantivy examples/stores/tantivy.toml 'kill|power-cut' FileAlreadyExists
}

sound() {
    install_stores
    for store in sqlite lmdb rocksdb; do finds_nothing $store examples/stores/$store.toml 180; done
    ci/steps/install-packages.sh etcd-server
    finds_nothing etcd examples/etcd/cluster.toml 180
}

for part in "${parts[@]}"; do "$part"; done
[ ${#failures[@]} = 0 ] || { printf 'ci/harness/explore.sh: %s\n' "${failures[@]}" >&2; exit 1; }
