#!/usr/bin/env bash
# Runs the tests of the workspace optimised and at their full sizes, including those that a plain
# `cargo test` ignores as slow. Fails if a test in the sources has not run. One of those tests,
# ci_has_full_sizes_and_all_checks, fails without the full sizes, debug assertions or overflow checks.
# Needs Linux.
#
#   ci/steps/tests.sh         as in ci/check.sh: without the tests in the list `weekly` below
#   ci/steps/tests.sh --all   as in ci/weekly.sh: with those tests
set -euo pipefail
cd "$(dirname "$0")/../.."
source ci/steps/test-profile.sh
# These variables could make single tests smaller.
unset {AGREE,APPEND,DENSE,LINEAR,LOG,ZAB}_SEEDS LOG_STEPS PROPTEST_CASES RUNS SIMULATED TRIES ZAB_SEED
# Many tests wait for a process or a timeout.
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$(($(nproc) + 1))}

# The attribute `ignore` of each of these tests says what runs it.
skipped=(
    a_follower_is_removed_and_one_crashes
    a_server_with_a_new_disk_returns_and_one_crashes
    a_sole_voter_is_replaced_by_two_others_and_one_crashes
    a_takeover_and_one_crash
    bootstrap_and_one_crash
    commands_run_as_root_preserve_data_ownership
    five_voters_elect_a_leader
    new_observations_are_within_their_model
    the_leader_removes_itself_and_one_crashes
    work_for_one_transaction_does_not_grow_with_the_tree
    write_fixtures
)

# The most expensive tests. Most of them search through many seeds.
weekly=(
    a_leader_is_saturated
    a_learner_has_a_more_recent_log
    a_snapshot_arrives_during_a_local_one
    a_watcher_with_a_full_socket_stays_connected
    a_writer_is_paced
    bit_rot_finds_a_missing_checksum
    c_bugs_are_found_and_stay_replayable_and_their_twins_pass
    correct_store_passes_and_every_trial_reaches_its_site
    each_bug_is_found_and_replays_without_the_search
    fifty_servers_run_under_every_theme
    kill_in_a_rare_sequence_finds_a_replacement_that_is_not_atomic
    lost_update_in_a_rust_test_is_found_and_its_twin_passes
    missing_sync_is_found_and_shrunk_and_runs_repeat
    polling_loops_yield_after_the_same_iterations_in_every_run
    printed_line_declares_a_polling_loop_until_the_code_changes
    shards_and_a_killed_and_resumed_sweep_equal_a_whole_one
    topics_hide_nothing_from_the_checks
)
case $* in
'') skipped+=("${weekly[@]}") ;;
--all) ;;
*) echo "tests.sh: unknown argument \`$*\`; the only option is --all" >&2; exit 2 ;;
esac

# The tests in the excluded files are programs for sim-exec to run.
sources=('*.rs' ':!ci' ':!exec/ci' ':!exec/examples' ':!exec/executables/tests/schedules/counter.rs')
[ "$(uname -sm)" = "Linux x86_64" ] || sources+=(':!exec')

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
