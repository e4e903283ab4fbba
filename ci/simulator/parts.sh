# shellcheck shell=bash disable=SC2154
# The parts of the nightly run that test `sim` and its checkers. ci/nightly.sh sources this file.

# Builds the simulator with overflow checks, and keeps it beside the failures that it finds.
build_sim() {
    cargo build --profile checked --quiet --locked --bin sim
    cp "${CARGO_TARGET_DIR:-target}/checked/sim" "$sim"
}

# NAME FLAG…: runs a sweep in its own directory. The verdicts of all sweeps are evaluated at the
# end.
sweep() {
    local name=$1
    shift
    build_sim
    step "$name" swept "$sim" sweep --out "$reports/sweeps/$name" "$@"
}
# COMMAND…: runs a sweep. Exit codes 1 and 3 are verdicts, which `summary` evaluates, not errors.
swept() { "$@" || case $? in 1 | 3) ;; *) return 1 ;; esac; }

# NAME COUNT OFFSET [FLAG…]: sweeps COUNT seeds, from this offset in the range of the nightly run.
seeds() {
    local name=$1 count=$(($2 * scale / 100 + 1)) from=$((first + $3))
    shift 3
    sweep "$name" --seeds "$from..$((from + count))" "$@"
}

part sweeps ""
run_sweeps() {
    if [ "${DEFAULT_SWEEP:-}" != no ]; then seeds default 6000 0; fi
    seeds intensity-3 3000 20000 --intensity 3
    seeds intensity-8 500 40000 --intensity 8
    seeds gentle 500 60000 --intensity 0.3
}

part logless "Checks runs from the client history alone, as for a real cluster"
# Checks runs from the client history alone, as for a real cluster.
run_logless() {
    KEEP=$reports/logless step logless ci/simulator/logless.sh $((1000 * scale / 100 + 1)) $((first + 80000))
    KEEP=$reports/logless step logless-3 ci/simulator/logless.sh $((500 * scale / 100 + 1)) $((first + 85000)) 3
}

part scenarios ""
run_scenarios() {
    local directory
    for directory in scenarios scenarios/regressions; do
        compgen -G "$directory/*.toml" >/dev/null || continue
        sweep "$(basename "$directory")" --seeds "$first..$((first + 100 * scale / 100 + 1))" --scenario "$directory"
    done
    KEEP=$reports/negative step negative ci/simulator/negative.sh 20 "$first"
}

part zab "Runs the randomised Zab tests with far more seeds than ci/check.sh, and all exhaustive searches"
# Runs the randomised Zab tests with far more seeds than ci/check.sh, and all exhaustive searches.
run_zab() {
    ZAB_SEEDS=$first..$((first + 10000 * scale / 100 + 1)) \
        step zab cargo test --profile checked --quiet --locked -p gamekeeper-core --lib -- \
        --include-ignored random_runs every_order_test
}

part coverage "Lists the lines of core that generated seeds do not execute"
# Lists the lines of `core` that generated seeds do not execute.
run_coverage() {
    install_packages llvm-22 python3
    step coverage ci/simulator/coverage.py --seeds "$first..$((first + $(scaled 1000 10)))" --out "$reports/coverage"
}

part determinism ""
run_determinism() { step determinism ci/simulator/determinism.sh $((200 * scale / 100 + 1)) $((first + 90000)); }

part speed "Requires at least 60 seeds per minute of CPU time"
# Requires at least 60 seeds per minute of CPU time.
fast_enough() {
    swept "${CARGO_TARGET_DIR:-target}/release/sim" sweep --seeds "$((first + 95000))..$((first + 95001 + scale))" --out "$reports/speed" |
        grep ^speed | tee "$reports/speed-figures"
    awk '{ exit !($2 >= 60) }' "$reports/speed-figures"
}
run_speed() {
    step speed fast_enough
    step scaling cargo test --release --quiet --locked -p gamekeeper-core --test integration -- \
        --ignored --nocapture scaling
}

part criterion "Benchmarks the commit path at this commit and at the previous one, and reports the ratio"
# Benchmarks the commit path at this commit and at the previous one, and reports the ratio.
run_criterion() { step criterion ci/simulator/criterion.sh; }

part page "Tests the HTML report of a failing run in a browser"
# Tests the HTML report of a failing run in a browser.
run_page() { step page ci/simulator/page.sh; }

part published "Published Jepsen histories must get their known verdicts"
# Published Jepsen histories must get their known verdicts.
run_published() { step published ci/simulator/published.sh; }

part porcupine "histcheck and Porcupine must agree"
# histcheck and Porcupine must agree. The histories are short, so that Porcupine needs little memory.
run_porcupine() {
    install_packages golang-go
    step porcupine ci/simulator/porcupine.sh 5 10000 "$(scaled 3 1)"
}

part mutants "Check that sweeps find each bug in ci/mutants (sharded)"
# SCALE reduces the number of mutants and not of seeds, because a mutant may survive a short sweep.
run_mutants() {
    local patches=(ci/mutants/*.patch)
    step mutants mutate --first "$first" --seeds 1000 --shard "$shard" --limit "$(scaled ${#patches[@]} 2)"
    publish mutants
}
mutate() { MUTANT_DIR=${MUTANT_DIR:-$target/builds/mutants} ci/mutants.sh "$@"; }

part regressions "Check that each regression scenario fails once its bug is reintroduced"
run_regressions() {
    local files=(scenarios/regressions/*.toml)
    step regression-mutants mutate --regressions --limit "$(scaled ${#files[@]} 1)"
    publish regression-mutants
}

part score "Scores the simulator on a fresh draw of random mutants"
# Scores the simulator on a fresh draw of random mutants. Survivors are reported, and do not fail the part.
random_mutants() {
    ci/random-mutants.sh --draw "$first" --count "$(scaled 60 3)" && ci/random-mutants.sh --test
}
run_score() {
    install_packages python3-venv
    step score random_mutants
    grep -E '^(survived|not reached|[0-9]+ random mutants)' "$reports/score.txt" >"$reports/score-figures" || true
}
