"""Tests ci/nightly.sh in a small repository, with fake builds, sweeps and benchmarks.

SIM=target/debug/sim python3 -B ci/nightly/test_nightly.py
"""

import json
import os
import re
import runpy
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

ROOT = Path(__file__).resolve().parents[2]
SIM = Path(os.environ["SIM"]).resolve()
INVALID = {"verdict": "invalid", "property": "P5", "records": [], "symptom": {"kind": "message", "text": "went back"}}
UNKNOWN = {"verdict": "unknown", "why": "out of time"}
VACUOUS = {"verdict": "vacuous", "why": "no commit"}
ONE_FAILURE = "neither as known nor as fixed: 1."
OTHER_SEEDS = "--budget 1 --first 5000"
FAKES = {
    "bin/cargo": """
        case $1 in
        metadata) printf '{"target_directory":"%s"}\\n' "$PWD/target" ;;
        build) printf '{"executable":null}\\n{"executable":"%s"}\\n' "$PWD/${BUILT:-target/checked/sim}" ;;
        esac
        [ -n "$STORE_SEARCH_FIRST" ] || exit ${BUILD:-0}; echo "$STORE_OUTPUT"; exit ${STORE:-0}""",
    "bin/rustc": 'echo "$PWD/toolchain/$2"',
    "bin/valgrind": "exit ${VALGRIND:-0}",
    "bench/counts.py": 'echo "counted ${1:-alone}"; [ $# = 0 ] || exit ${COMPARISON:-0}; exit ${COUNTS:-0}',
    "ci/mutants.sh": '[ -z "$BROKEN" ] || target/checked/sim sweep --seeds 900..901 --out "$5" >/dev/null; exit ${MUTANTS:-0}',
    "ci/simulator/criterion.sh": 'echo "timed against $PREVIOUS"',
    "ci/simulator/negative.sh": "exit ${NEGATIVE:-0}",
    "ci/steps/install-packages.sh": "exit 2",
    "target/checked/sim": f'[ "$1" != merge ] || exec "$SIM" "$@"; exec "{sys.executable}" -S ci/nightly/fake_sim.py "$@"',
}


def miss(name="TimelyExpiry", text="is late"):
    return INVALID | {"property": name, "is_service_level": True, "symptom": {"kind": "message", "text": text}}


class NightlyTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        with tempfile.TemporaryDirectory() as out:
            subprocess.check_output(
                [SIM, "sweep", "--seeds=0..1", "--scenario=scenarios/calm.toml", "--out", out], cwd=ROOT
            )
            header, run = map(json.loads, Path(out, "results.jsonl").read_text().splitlines())
        header["properties"] = ["Busy", "Idle"]
        run |= {"evaluations": {"Busy": {"evaluated": 1}}, "probes": {}, "unchecked": []}
        cls.template = json.dumps([header, run])

    def setUp(self):
        self.root = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, self.root)
        shutil.copytree(ROOT / "ci/nightly", self.root / "ci/nightly")
        steps = (f"ci/steps/{name}.sh" for name in ("cargo-output", "commit-before", "train"))
        for name in ("ci/nightly.sh", "ci/simulator/build-trained.sh", *steps):
            self.write(name, (ROOT / name).read_text())
        for name, script in FAKES.items():
            self.write(name, f"#!/bin/sh\n{script}\n")
        (self.root / "bin/python3").symlink_to(sys.executable)
        self.write("scenarios/story.toml", "")
        self.write("scenarios/regressions/bug.toml", "")
        self.write(".gitignore", "runs")
        self.git("init", "--quiet")
        self.commit("first")

    def write(self, name, text):
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(0o755)

    def git(self, *arguments, **variables):
        command = ["git", "-c", "user.name=Test", "-c", "user.email=test@example.com", *arguments]
        return subprocess.check_output(command, cwd=self.root, env={"PATH": os.environ["PATH"], **variables}, text=True)

    def commit(self, source, **variables):
        self.write("source", source)
        self.git("add", ".")
        self.git("commit", "--message", source, **variables)
        return self.git("rev-parse", "--short=12", "HEAD").strip()

    def start(self, arguments, outcomes=None, **variables):
        variables |= {"PATH": f"{self.root}/bin:{os.environ['PATH']}", "SIM": SIM, "TEMPLATE": self.template}
        variables["OUTCOMES"] = json.dumps(outcomes or {})
        command = [self.root / "ci/nightly.sh", *arguments.split()]
        return subprocess.run(command, env=variables, capture_output=True, text=True)

    def expect(self, problems, arguments="--budget 1 --first 0", **settings):
        """Requires a run to fail for exactly these reasons, and returns its page."""
        done = self.start(arguments, **settings)
        self.assertEqual(done.stderr, "")
        page = (self.root / "runs/nightly/report/report.md").read_text()
        self.assertEqual(done.returncode, 1 if problems else 0, page)
        self.assertIn("run: FAILED" if problems else "run: passed", page)
        listed = [line for line in page.splitlines() if line.startswith("- ")]
        self.assertEqual(len(listed), len(problems), page)
        for problem, line in zip(problems, listed):
            self.assertIn(problem, line)
        return page

    def follow_advice(self, page, name):
        """Replaces the list of known or of fixed failures with the first line that the page prints for it."""
        path = f"ci/{name}-failures.txt"
        self.write(path, re.search(rf"add this line to `{path}`:\n\n(.*)", page)[1])

    def test_first_run_of_a_single_commit_passes_despite_an_unevaluated_invariant(self):
        page = self.expect([])
        for text in ("never evaluated\n\n`Idle`\n", "counted alone", "timed against none", "Fixed costs"):
            self.assertIn(text, page)
        self.assertIn("history was missing", page)
        self.assertNotIn("history was missing", self.expect([]))

    def test_missing_valgrind_stops_the_run_before_the_build(self):
        done = self.start("--budget 1", VALGRIND="127")
        self.assertEqual(done.returncode, 2)
        self.assertIn("needs Valgrind", done.stderr)
        self.assertFalse((self.root / "runs").exists())

    def test_failure_survives_an_edit_until_it_is_listed(self):
        failing = self.commit("bug")
        command = f"sim --seed 1000001 --intensity 3   # at commit {failing}\n"
        self.assertIn("## New failures", self.expect([ONE_FAILURE], outcomes={"1000001 --intensity 3": INVALID}))
        self.commit("the same seed passes now")
        self.assertIn(command, self.start(OTHER_SEEDS, BUILD="101").stdout)
        page = self.expect([ONE_FAILURE])
        self.assertRegex(page, f"(?s)## Open failures.*{command}")
        self.follow_advice(page, "known")
        self.assertRegex(
            self.expect([], outcomes={7: INVALID}), f"(?s)## Known failures.*{command}.*Last seen.*--seed 7 "
        )
        known = self.root / "ci/known-failures.txt"
        saved = f"\ufeff{known.read_text()} \t\r\n"
        known.write_text(saved, "utf-16-le")
        self.assertIn("UTF-16", self.start("report").stderr)
        known.write_text(saved, "utf-8")
        self.expect([], "report")
        self.write("ci/known-failures.txt", "")
        self.expect([ONE_FAILURE], "report")
        self.follow_advice(page, "fixed")
        self.assertNotIn("P5", self.expect([], "report"))
        self.write("ci/fixed-failures.txt", "P5: went back")
        self.expect([ONE_FAILURE, "has the line"], "report")

    def test_fixed_failure_can_return_even_with_the_same_commit_and_seed(self):
        self.follow_advice(self.expect([ONE_FAILURE], outcomes={7: INVALID}), "fixed")
        page = self.expect([ONE_FAILURE], outcomes={7: INVALID})
        self.assertRegex(page, r"(?s)## New failures.*--seed 7   # at commit \w+ with uncommitted changes")
        self.expect([ONE_FAILURE])

    def test_missed_service_level_is_listed_first_and_warned_of_until_it_is_closed(self):
        commit = self.commit("late")
        self.expect([], outcomes={7: miss(), 8: miss(), "1000001 --intensity 3": miss()})
        self.assertNotIn("::warning", self.start("report").stdout)
        self.commit("the same seeds pass now")
        page = self.expect([])
        self.assertTrue(page.startswith("# Nightly run: passed, with 3 open misses of service levels\n"), page)
        first_section = page.split("\n## ")[1]
        self.assertTrue(first_section.startswith("Missed service levels"), page)
        for text in ("shrunk.html", "shrunk.toml", f"sim --seed 7   # at commit {commit}", "--seed 1000001 "):
            self.assertIn(text, first_section)
        self.assertRegex(self.start("report", GITHUB_ACTIONS="true").stdout, "(?m)^::warning .*::.*3 open misses")
        self.follow_advice(page, "fixed")
        output = self.start("report", GITHUB_ACTIONS="true").stdout
        self.assertIn("# Nightly run: passed\n", output)
        self.assertNotRegex(output, "TimelyExpiry|::warning")

    def test_service_level_fails_with_five_misses_over_all_shards_sweeps_and_symptoms(self):
        four = {0: miss(), 2: miss(), 1: miss(text="is early"), "1000001 --intensity 3": miss()}
        four |= {seed: miss("TimelyFailover") for seed in range(4, 8)}
        self.assertIn("8 open misses", self.expect([], "--budget 1 --first 0 --shards 2", outcomes=four))
        self.expect([], "sweep-0 report", outcomes=four)
        five = four | {"0 --scenario scenarios/story.toml": miss()}
        page = self.expect(["`TimelyExpiry` was missed by 5 runs"], "scenarios report", outcomes=five)
        self.follow_advice(page, "known")
        self.expect([], "report")
        self.write("ci/known-failures.txt", "")
        self.assertIn("9 open misses", self.expect([]))

    def test_service_level_fails_when_it_is_missed_in_three_nights_in_a_row(self):
        self.expect([], outcomes={7: miss(), 8: miss("TimelyFailover")})
        self.expect([], outcomes={7: miss(text="is early")})
        self.expect([], "report")
        # A night without results neither extends the series nor ends it.
        self.start("--budget 1", BUILD="101")
        in_a_row = ["`TimelyExpiry` was missed in 3 nightly runs in a row"]
        page = self.expect(in_a_row, outcomes={9: miss(), 10: miss("TimelyFailover")})
        self.follow_advice(page, "fixed")
        self.expect([], "report")
        self.write("ci/fixed-failures.txt", "")
        self.expect([])
        self.expect([], outcomes={7: miss()})

    def test_missed_service_level_hides_no_broken_rule_with_the_same_symptom(self):
        self.expect([], outcomes={7: miss("P5", "went back")})
        page = self.expect([ONE_FAILURE], outcomes={7: INVALID})
        self.assertIn("FAILED, with 1 open miss of a service level", page)

    def test_control_that_misses_a_service_level_is_a_failure(self):
        self.expect([ONE_FAILURE, "its mutant"], outcomes={900: miss()}, MUTANTS="1", BROKEN="1")

    def test_unreadable_record_of_a_night_fails_and_is_kept(self):
        self.expect([], outcomes={7: miss()})
        [night] = self.root.glob("runs/nightly-history/nights/*")
        night.write_text("[]")
        self.expect(["unreadable"], "report")
        self.assertEqual(night.read_text(), "[]")

    def test_history_of_release_0_2_stays_open_until_it_is_listed(self):
        shutil.copytree(ROOT / "ci/nightly/history-0.2", self.root / "runs/nightly-history")
        page = self.expect([ONE_FAILURE], outcomes={8: miss()})
        self.assertRegex(page, "(?s)## Open failures.*--seed 7 .*## Missed service levels.*--seed 8 ")
        [entry] = (ROOT / "ci/nightly/history-0.2").glob("*-7-*")
        self.write("ci/fixed-failures.txt", entry.name.replace("-", " "))
        self.expect([], "report")

    def test_history_of_c0a5cd42_keeps_its_failures(self):
        stored = ROOT / "samples/c0a5cd42/nightly-history"
        shutil.copytree(stored, self.root / "runs/nightly-history")
        page = self.expect(["neither as known nor as fixed: 2."])
        for text in ("P5: went back", "--seed 7 ", "panicked at a.rs: no leader", "--seed 9 ", "abc145e22710"):
            self.assertIn(text, page)
        fixed = (entry.name.replace("-", " ") for entry in stored.glob("*-*"))
        self.write("ci/fixed-failures.txt", "\n".join(fixed))
        self.expect([], "report")

    def test_panics_in_two_lines_stay_two_failures_when_an_edit_moves_one(self):
        def panic_at(line):
            return INVALID | {"symptom": {"kind": "panic", "location": f"a.rs:{line}", "error": None, "wording": ""}}

        self.expect(["fixed: 2."], outcomes={1: panic_at(10), 2: panic_at(20)})
        self.commit("edit")
        self.expect(["fixed: 2."], outcomes={1: panic_at(25), 2: panic_at(10)})

    def test_new_failure_is_shrunk_once_and_later_reports_link_its_page_first(self):
        self.expect([ONE_FAILURE], outcomes={"story.toml": INVALID}, SHRINK="interrupt")
        (self.root / "scenarios/story.toml").unlink()
        page = self.expect([ONE_FAILURE], outcomes={7: INVALID})
        linked = self.root / "runs/nightly/report" / re.search(r"\]\((.*)\)", page)[1]
        self.assertTrue(linked.read_text().startswith("report "))
        scenario = self.root / re.search(r"sim --scenario (\S+)", page)[1]
        self.assertIn("shrink --seed 0 --scenario scenarios/story.toml --budget 120s", scenario.read_text())

    def test_failed_shrink_loses_nothing(self):
        self.assertIn("no shrunk page", self.expect([ONE_FAILURE], outcomes={7: INVALID}, SHRINK="crash"))
        self.assertIn("sim --seed 7 ", self.expect([ONE_FAILURE]))

    def test_unreadable_history_fails_and_is_kept_while_new_failures_are_recorded(self):
        self.expect([ONE_FAILURE], outcomes={7: INVALID})
        [entry] = self.root.glob("runs/nightly-history/*/entry.json")
        intact = entry.read_text()
        for damaged in ("", "[]", intact.replace('"P5: went back"', "null")):
            entry.write_text(damaged)
            self.expect([ONE_FAILURE, "unreadable"], "report")
            self.assertEqual(entry.read_text(), damaged)
        self.expect([ONE_FAILURE, "unreadable"], outcomes={8: INVALID | {"property": "P6"}})
        entry.write_text(intact)
        self.expect(["fixed: 2."])

    def test_failure_is_kept_if_its_job_or_its_run_is_repeated_before_a_report(self):
        self.start("--budget 1 --first 0 build sweep-0", outcomes={7: INVALID})
        self.start("sweep-0", outcomes={8: INVALID | {"property": "P6"}})
        self.write("runs/nightly/sweep-0/status.json", "")
        self.expect(["fixed: 2."], OTHER_SEEDS)

    def test_malformed_results_are_a_failure_and_hide_no_other(self):
        self.start("--budget 1 --first 0 build sweep-0", outcomes={7: INVALID})
        self.write("runs/nightly/sweep-0/results/scenarios/results.jsonl", "garbage\n")
        self.assertRegex(self.expect(["fixed: 2."], OTHER_SEEDS), "--first 0 .* build sweep-0")

    def test_history_is_restored_from_the_latest_artifact_that_has_one(self):
        self.expect([ONE_FAILURE], outcomes={7: INVALID})
        shutil.move(self.root / "runs/nightly/report", self.root / "artifact-20")
        shutil.rmtree(self.root / "runs")
        self.write("artifact-30/log.txt", "")
        restore = [
            "env",
            f"PATH={self.root}/bin:{os.environ['PATH']}",
            "GITHUB_REPOSITORY=a/b",
            "ci/nightly/restore-history.sh",
        ]
        self.write("bin/gh", "#!/bin/sh\nexit 1")
        self.assertEqual(subprocess.call(restore, cwd=self.root), 1)
        self.write(
            "bin/gh", '#!/bin/sh\n[ "$1" = api ] || exec cp -R "artifact-$3" "$7"; printf "1 10\\n3 30\\n2 20\\n"'
        )
        subprocess.check_call(restore, cwd=self.root)
        self.assertNotIn("history was missing", self.expect([ONE_FAILURE]))

    def test_scenario_fails_only_if_no_seed_tests_its_story(self):
        missed = {"story.toml": {"required_probes": ["rare"]}}
        self.expect(["none of 128 runs reached `rare`"], outcomes=missed)
        lucky = {"99 --scenario scenarios/story.toml": {"required_probes": ["rare"], "probes": {"rare": 1}}}
        self.expect([], "scenarios report", outcomes=missed | lucky)
        self.expect(["none of 128 runs had a verdict"], "scenarios report", outcomes={"story.toml": VACUOUS})
        self.expect(["scenarios/negative"], "scenarios report", NEGATIVE="1")

    def test_regression_fails_if_it_misses_its_mutant_but_not_if_it_is_fragile(self):
        self.expect(["its mutant"], MUTANTS="1")
        self.expect([], "regressions report", MUTANTS="3")

    def test_regression_that_fails_without_its_mutant_is_kept(self):
        self.expect([ONE_FAILURE, "its mutant"], outcomes={900: INVALID}, MUTANTS="1", BROKEN="1")
        self.expect([ONE_FAILURE])

    def test_failed_or_crashed_search_of_the_store_is_kept(self):
        self.expect(
            [ONE_FAILURE],
            STORE="101",
            STORE_OUTPUT="broken promise: no loss\nreplay: STORE_SEARCH_REPLAY=3,9 cargo test",
        )
        self.expect(["fixed: 2."], OTHER_SEEDS, STORE="101")
        page = self.expect(["fixed: 2."])
        self.assertRegex(page, "(?s)no loss.*STORE_SEARCH_REPLAY=3,9 cargo test .*STORE_SEARCH_FIRST=5000 ")

    def test_missing_shard_fails_even_if_an_earlier_run_has_left_its_results(self):
        self.start("--budget 1 --first 0 --shards 2 build sweep-1")
        shard = self.root / "runs/nightly/sweep-1"
        shutil.copytree(shard, self.root / "stale")
        self.expect(["`sweep-1`"], "--budget 1 --shards 2 build sweep-0 scenarios regressions store benchmark report")
        shutil.copytree(self.root / "stale", shard)
        self.expect(["`sweep-1`"], "report")

    def test_unfinished_shard_fails_and_its_runs_are_reported(self):
        for end in ("crash", "interrupt"):
            self.expect([ONE_FAILURE, "`sweep-0`"], outcomes={1: INVALID, 2: end})

    def test_missing_or_failed_build_yields_a_page(self):
        everything = ["build", "sweep-0", "scenarios", "regressions", "store", "benchmark", "report"]
        self.expect(everything, "report")
        self.assertIn("exit code 101", self.expect(everything, BUILD="101"))

    def test_build_uses_the_binary_that_cargo_names(self):
        self.write("elsewhere/triple/checked/sim", "new")
        self.assertEqual(self.start("build", BUILT="elsewhere/triple/checked/sim").returncode, 0)
        self.assertEqual((self.root / "runs/nightly/build/sim").read_text(), "new")

    def prepare_training(self):
        """Installs llvm-tools, and a Cargo whose executables contain their options and their profile."""
        (self.root / "toolchain/target-libdir").mkdir(parents=True)
        self.write("toolchain/bin/llvm-profdata", '#!/bin/sh\ncat "$4" >"$3"')
        self.write(
            "instrumented",
            '#!/bin/sh\nmkdir -p "${LLVM_PROFILE_FILE%/*}"; echo "trained: $*" >>"$LLVM_PROFILE_FILE"; exit $TRAINING',
        )
        cargo = """#!/bin/sh
            case $* in
            *profile-generate*) echo "$*" >instrumented.options; export BUILT=instrumented ;;
            *profile-use*) echo "$*" | cat - target/builds/instrumented/merged.profdata >trained; export BUILT=trained ;;
            esac"""
        self.write("bin/cargo", cargo + FAKES["bin/cargo"])

    def test_long_run_builds_with_a_fresh_profile_even_if_a_training_seed_fails(self):
        self.prepare_training()
        self.start("--budget 20 --first 0 build")
        output = self.start("--budget 20 --first 100 build report", TRAINING="1").stdout
        self.assertIn("is link-time optimised and profile-guided", output)
        options, *profile = (self.root / "runs/nightly/build/sim").read_text().splitlines()
        for text in (options, (self.root / "instrumented.options").read_text()):
            self.assertIn('--profile checked --config profile.checked.lto="fat"', text)
        self.assertEqual([line.split(" --out")[0] for line in profile], ["trained: sweep --seeds 100..160"])
        self.assertIn("exit code 134", self.start("--budget 20 build report", TRAINING="134").stdout)
        self.assertFalse((self.root / "runs/nightly/build/sim").exists())

    def test_page_says_why_the_build_is_not_profile_guided(self):
        def expect_plain(reason, budget, **variables):
            output = self.start(f"--budget {budget} build report", **variables).stdout
            self.assertRegex(output, f"not profile-guided:\n.*{reason}")
            self.assertIn("fake_sim.py", (self.root / "runs/nightly/build/sim").read_text())

        expect_plain("llvm-tools", 20)
        self.prepare_training()
        expect_plain("does not repay", 19)
        expect_plain("unset RUSTFLAGS", 20, RUSTFLAGS="--cfg madsim")

    def test_results_of_another_commit_are_rejected_but_their_failures_are_kept(self):
        old = self.commit("old")
        new = self.commit("new")
        rejected = f"are rejected, because they are of commit {old} instead of {new}"
        self.expect([f"`sweep-0` {rejected}", f"`scenarios` {rejected}", "`report`"], COMMIT=old)
        self.start("scenarios")
        page = self.expect([ONE_FAILURE, f"`sweep-0` {rejected}"], "sweep-0 report", outcomes={7: INVALID}, COMMIT=old)
        self.assertIn("Of 4 runs", page)
        self.assertIn(f"sim --seed 7   # at commit {old}", page)

    def test_more_instructions_than_yesterday_fail(self):
        yesterday = self.commit("old", GIT_COMMITTER_DATE="2020-01-01T00:00:00Z")
        self.commit("morning")
        self.commit("evening")
        page = self.expect(["2% more instructions"], COMPARISON="1")
        self.assertIn(f"counted {yesterday}", page)
        self.assertIn(f"timed against {yesterday}", page)
        self.expect([], "benchmark report", COMPARISON="3")

    def test_broken_benchmark_fails_only_in_the_working_tree(self):
        self.write("source", "edited")
        self.assertRegex(self.expect([], COMPARISON="2"), "(?s)uncommitted changes.*Not compared.*exit code 2")
        self.expect(["`benchmark`"], "benchmark report", COMPARISON="2", COUNTS="2")

    def test_over_one_percent_of_generated_seeds_without_a_verdict_fail(self):
        outcomes = {seed: UNKNOWN for seed in range(12)} | {"regressions": UNKNOWN}
        self.assertIn("12 of 1200", self.expect([], "--budget 25 --first 0", outcomes=outcomes))
        self.expect(["Over 1%"], "sweep-0 report", outcomes=outcomes | {12: VACUOUS})

    def test_one_possible_violation_fails(self):
        why = "possible violation of P12 watch-not-spurious at record 7 (no watch): the search reached its limit"
        outcomes = {3: UNKNOWN | {"why": why}}
        page = self.expect(["could not decide: 1."], "--budget 25 --first 0", outcomes=outcomes)
        self.assertIn("sim --seed 3", page)

    def test_shards_share_the_budget(self):
        for shards in (1, 3):
            # Four runs check the story.
            self.assertIn("Of 304 runs", self.expect([], f"--budget 5 --shards {shards}"))
            self.assertNotIn("Missing runs", (self.root / "runs/nightly/report/sweeps/index.html").read_text())
            headers = (
                json.loads(path.read_text().split("\n")[0])
                for path in self.root.glob("runs/*/sweep-*/*/*/default/*.jsonl")
            )
            self.assertEqual(
                sorted(header["shard"] for header in headers), [[shard, shards] for shard in range(shards)]
            )

    def test_bad_arguments_are_rejected_before_the_last_run_is_removed(self):
        self.start("build")
        for arguments in (
            "--budget 0",
            "--budget 2h",
            "--shards 0",
            "--previous x",
            "--budget 5 sweep-0",
            "build sweep-1",
        ):
            self.assertEqual(self.start(arguments).returncode, 2, arguments)
        self.assertTrue((self.root / "runs/nightly/build/sim").exists())


class CountsTest(unittest.TestCase):
    def test_exit_code_distinguishes_instructions_from_allocations(self):
        script = runpy.run_path(str(ROOT / "bench/counts.py"))
        main = script["main"]
        cases = {(1019, 1019, 1019): 0, (1020, 1000, 1020): 1, (1000, 1020, 1000): 1, (1000, 1000, 1020): 3}
        for current, code in cases.items():
            fakes = {name: mock.Mock() for name in ("build_pair", "print", "report", "shutil")}
            fakes["report"].side_effect = [{"write": script["Counts"](*counts)} for counts in ((1000,) * 3, current)]
            with mock.patch.dict(main.__globals__, fakes), mock.patch("sys.argv", ["counts.py", "HEAD"]):
                with self.assertRaises(SystemExit) as ended:
                    sys.exit(main() or 0)
            self.assertEqual(ended.exception.code, code, current)

    def test_unreadable_output_is_an_error_and_not_a_rise(self):
        tools = mock.patch.multiple(subprocess, check_output=mock.Mock(return_value="abc"), run=mock.DEFAULT)
        streams = mock.patch.multiple(sys, argv=["counts.py", "HEAD"], stdout=mock.DEFAULT, stderr=mock.DEFAULT)
        with tools, streams, mock.patch("shutil.which"), self.assertRaises(SystemExit) as ended:
            subprocess.run.return_value = mock.Mock(returncode=0, stdout=b"100 requests")
            runpy.run_path(str(ROOT / "bench/counts.py"), run_name="__main__")
        self.assertEqual(ended.exception.code, 2)


if __name__ == "__main__":
    unittest.main()
