#!/usr/bin/env bash
# Turns a bug of each example into a regression test with `sim-exec amplify`. After an unrelated edit,
# a fifth of the seeds must have the same failure, and after the fix none may fail.
#
#   exec/ci/amplify.sh [counter] [reload] [redis]     default: all of them
#
#   SEED=N       the first seed of the searches for a failure (default: 0)
#   SCALE=N      this percentage of the budget of 5 CPU minutes and of 100 seeds, at least 20 (default: 100)
#   SIM=PATH     use this binary instead of a release build of `sim-exec`
#   KEEP=DIR     keep the results here (default: runs/amplify)
set -euo pipefail
cd "$(dirname "$0")/../.."
read -ra examples <<<"${*:-counter reload redis}"
for example in "${examples[@]}"; do
    [[ $example =~ ^(counter|reload|redis)$ ]] || { echo "amplify.sh: unknown example \`$example\`" >&2; exit 2; }
done
ci/steps/install-packages.sh gcc libc6-dev jq python3 redis-server
sim=$(realpath "${SIM:-$(PROFILE=release ci/steps/build.sh)/sim-exec}")
keep=$(realpath -m "${KEEP:-runs/amplify}")
root=$PWD
first=${SEED:-0}
scale=$((${SCALE:-100} < 20 ? 20 : ${SCALE:-100}))
failures=()

# Each example has three steps, in a copy of its directory. `find` writes system.toml and the results
# of a search, `edit` changes the program but keeps its bug, and `fix` removes the bug.
search() { "$sim" --system system.toml "$@" --stop-at-first --json >found.json || [ $? = 1 ]; }
sweep_for_failure() { search sweep --seeds "$first..$((first + 200))"; }

find_counter() {
    cp no-sync.toml system.toml
    search explore --seed "$first"
}
edit_counter() { sed -i 's/^mode=.*/&\necho started >>starts/' counter.sh; }
fix_counter() { cp sync.toml system.toml; }

build_reload() { cc -pthread -o reload reload.c; }
find_reload() {
    printf '[test]\ncommand = "exec ./reload"\ndirectory = "%s"\n' "$PWD" >system.toml
    build_reload
    sweep_for_failure
}
edit_reload() {
    sed -i 's/^    config = load(1);/    printf("starting as process %d\\n", getpid());\n&/' reload.c
    build_reload
}
fix_reload() {
    sed -i '/^ *unload();/d; s/^struct config \*config;/struct config *_Atomic config;/' reload.c
    build_reload
}

find_redis() {
    cp no-fsync.toml system.toml
    sweep_for_failure
}
edit_redis() { sed -i 's/--appendonly/--hz 7 --loglevel verbose &/' system.toml; }
fix_redis() { cp always.toml system.toml; }

# NAME: sweeps the amplified scenario, and saves the summary as NAME.json.
sweep_kept() {
    "$sim" --system system.toml sweep --scenario kept.toml --seeds "$((first + 200))..$((first + 200 + scale))" \
        --out "$1" --json >"$1.json"
}

for example in "${examples[@]}"; do
    echo "== $example"
    rm -rf "${keep:?}/$example"
    mkdir -p "$keep"
    cp -r "$root/exec/examples/$example" "$keep"
    cd "$keep/$example"
    "find_$example"
    # Some of these bugs are frequent in a plain sweep too, which gives the exit code 3.
    "$sim" amplify "$(jq -r '.failures[0].kept[0]' found.json)" --budget $((3 * scale))s --out kept.toml || [ $? = 3 ]

    "edit_$example"
    sweep_kept edited || [ $? != 2 ]
    signature=$(jq -r '.failures[0].signature' found.json)
    count=$(jq --arg it "$signature" '[.failures[] | select(.signature == $it).count] | add // 0' edited.json)
    echo "$example: $count of $scale seeds fail after an unrelated edit"
    [ $((5 * count)) -ge $scale ] || failures+=("$example: too few seeds fail after the edit")

    "fix_$example"
    sweep_kept fixed || failures+=("$example: the fixed program does not pass")
done
[ ${#failures[@]} = 0 ] || { printf 'exec/ci/amplify.sh: %s\n' "${failures[@]}" >&2; exit 1; }
