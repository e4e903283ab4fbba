#!/usr/bin/env bash
# Runs the tests of the workspace optimised and at their full sizes, including those that a plain
# `cargo test` ignores as slow. Fails if a test in the sources has not run. One of those tests,
# ci_has_full_sizes_and_all_checks, fails without the full sizes, debug assertions or overflow checks.
# Needs Linux.
set -euo pipefail
cd "$(dirname "$0")/../.."
source ci/steps/test-profile.sh
# These variables could make single tests smaller.
unset {AGREE,APPEND,DENSE,LINEAR,LOG,ZAB}_SEEDS LOG_STEPS PROPTEST_CASES RUNS SIMULATED TRIES ZAB_SEED

# The attribute `ignore` of each of these tests says what runs it. All other ignored tests run here.
skipped=(
    a_follower_is_removed_and_one_crashes
    a_server_with_a_new_disk_returns_and_one_crashes
    a_sole_voter_is_replaced_by_two_others_and_one_crashes
    a_takeover_and_one_crash
    bootstrap_and_one_crash
    commands_run_as_root_preserve_data_ownership
    new_observations_are_within_their_model
    the_leader_removes_itself_and_one_crashes
    work_for_one_transaction_does_not_grow_with_the_tree
    write_fixtures
)

# The tests in the excluded files are programs for sim-exec to run.
sources=('*.rs' ':!ci' ':!examples' ':!harness/executables/tests/schedules/counter.rs')
[ "$(uname -sm)" = "Linux x86_64" ] || sources+=(':!harness/'{executables,linux,tracee})

log=$(mktemp)
trap 'rm "$log"' EXIT

list_declared() {
    git grep -hE '^ *(#\[(tokio::)?test[](]|(async )?fn )' -- "${sources[@]}" |
        sed -nE '/^ *#/{n;s/^ *(async )?fn ([a-z0-9_]+).*/\2/p;}'
}

list_run_or_skipped() {
    sed -nE '/\.\.\. ignored/d;s/.*test ([a-z0-9_]+::)*([a-z0-9_]+)( - should panic)? \.\.\. .*/\2/p' "$log"
    printf '%s\n' "${skipped[@]}"
}

cargo test --workspace --locked -- --include-ignored --format=pretty "${skipped[@]/#/--skip=}" | tee "$log"

declared=$(list_declared | sort)
missing=$(comm -23 - <(list_run_or_skipped | sort) <<<"$declared")
if [ -n "$missing" ]; then
    echo "tests.sh: these tests have not run; check their modules, cfg attributes and Cargo targets:" >&2
    echo "$missing" >&2
    exit 1
fi
