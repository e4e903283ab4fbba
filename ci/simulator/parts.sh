# shellcheck shell=bash disable=SC2154 # ci/weekly.sh sets the variables
# The parts of the weekly run that test `sim` and its checkers. ci/weekly.sh sources this file.

# OFFSET COUNT MINIMUM: prints a range of SCALE percent of COUNT seeds, at this offset among today's seeds.
seed_range() { echo "$((first + $1))..$((first + $1 + $(scaled "$2" "$3")))"; }

part logless "Check runs from the client history alone, as for a real cluster"
run_logless() {
    export KEEP=$reports/logless
    step logless ci/simulator/logless.sh "$(scaled 1000 4)" $((first + 80000))
    step logless-3 ci/simulator/logless.sh "$(scaled 500 4)" $((first + 85000)) 3
    publish logless 'runs checked'
    publish logless-3 'runs checked'
}

part determinism "Compare fingerprints across build profiles and numbers of jobs"
run_determinism() { step determinism ci/simulator/determinism.sh "$(scaled 200 2)" $((first + 90000)); }

part zab "Run the randomised Zab test with new seeds, and the long exhaustive searches"
run_zab() {
    export FULL_TESTS=1
    local test=(cargo test --profile checked --quiet --locked -p gamekeeper-core --lib --) names searches
    ZAB_SEEDS=$(seed_range 0 10000 1) step zab "${test[@]}" random_runs
    # ci/check.sh runs the searches that are not ignored.
    names=$("${test[@]}" --ignored --list zab::tests::every_ | grep -o '^[^ ]*[^: ]')
    mapfile -t searches <<<"$names"
    step searches "${test[@]}" --ignored --show-output --exact "${searches[@]:0:$(scaled ${#searches[@]} 1)}"
}

part speed "Compare the speed of sim with last week's commit, and check how core scales"
run_speed() {
    install_packages python3
    PREVIOUS=${PREVIOUS:-$(ci/steps/commit-before.sh "1 week ago")}
    export PREVIOUS
    step speed ci/simulator/speed.py --first $((first + 95000)) --count "$(scaled 400 10)"
    publish speed
    step scaling cargo test --release --quiet --locked -p gamekeeper-core --test integration -- \
        --ignored --nocapture scaling
}

part published "Check published Jepsen histories against their known verdicts"
run_published() { step published ci/simulator/published.sh; }

part page "Test the HTML pages of runs and sweeps in a browser"
run_page() { step page ci/simulator/browser.sh; }

part nightly "Test the verdict and the page of the nightly run"
run_nightly() {
    install_packages python3
    build_release
    SIM=$release/sim step nightly python3 -B ci/nightly/test_nightly.py
}

part mutants "Check that sweeps find each classic bug in ci/mutants"
# SCALE reduces the number of mutants and not of seeds, because a mutant may survive a short sweep.
run_mutants() {
    local patches=(ci/mutants/*.patch)
    MUTANT_DIR=${MUTANT_DIR:-$target/builds/mutants} step mutants \
        ci/mutants.sh --first "$first" --seeds 1000 --limit "$(scaled ${#patches[@]} 2)"
    publish mutants
}

part score "Score the tests and the simulator on a fresh draw of random mutants"
# Survivors are reported, and do not fail the part.
run_score() {
    step score-tool ci/random-mutants.sh --test
    step score ci/random-mutants.sh --draw "$first" --count "$(scaled 60 3)" --seeds "$(scaled 80 2)"
    publish score '^(survived|not reached|[0-9]+ random mutants)'
}
