"""Tests the switches on a small program, and the scoring on a model of the simulator."""

import subprocess
import tempfile
import unittest
from pathlib import Path

import mutation
from scoring import ALWAYS, FOUND, NOT_REACHED, SURVIVED, TIMED_OUT, Run, score_all

PROGRAM = b"""
const LIMIT: i32 = 1 + 2;
fn main() {
    let mut sum = 0;
    for n in 0..6 {
        if !(n == 1) && n < LIMIT {
            sum += n * 3;
        }
    }
    assert!(sum < 1000);
    print!("{sum}");
}
#[cfg(test)]
// This file does not exist.
mod tests;
"""


class Switches(unittest.TestCase):
    def test_nested_mutants_change_the_program_only_when_enabled(self):
        root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (root / "lib.rs").write_bytes(PROGRAM)
        mutants = mutation.draw(root, Path("lib.rs"), 1)
        self.assertEqual(len(mutants), 9)
        mutated = mutation.apply(PROGRAM, mutants)
        self.assertEqual(mutated.count(b"\n"), PROGRAM.count(b"\n"))
        (root / "main.rs").write_bytes(mutated + b"mod switch;")
        switch = Path(__file__).with_name("switch.rs").read_text()
        (root / "switch.rs").write_text(switch + "const COUNT: usize = 9;")
        subprocess.run(["rustc", "--edition=2024", "main.rs"], cwd=root, check=True)

        def run(switches):
            return subprocess.run(root / "main", env={"MUTANTS": switches}, capture_output=True, text=True)

        baseline = run("")
        self.assertEqual(baseline.stdout, "6")
        for mutant in mutants:
            self.assertIn(f"mutant {mutant.id} active", baseline.stderr)
            self.assertNotEqual(run(str(mutant.id)).stdout, "6", str(mutant))


class Scoring(unittest.TestCase):
    def score(self, ids, behave, always_after=20):
        """`behave(seed, ids)` returns a verdict and a fingerprint. Only mutants below 10 are reached."""
        self.runs = 0

        def simulate(seed, enabled):
            self.runs += bool(enabled)
            verdict, fingerprint = behave(seed, enabled)
            return Run(verdict, fingerprint, fingerprint, range(10), range(10))

        baselines = {seed: simulate(seed, []) for seed in range(20)}
        return {score.id: score.result() for score in score_all(ids, baselines, simulate, always_after)}

    def test_only_invalid_runs_of_valid_seeds_count(self):
        def behave(seed, ids):
            if seed == 3 or 0 in ids or (1 in ids and seed == 9):
                return "invalid", ""
            return "unknown" if 3 in ids else "valid", ""

        expected = {0: ALWAYS, 1: FOUND, 2: SURVIVED, 3: SURVIVED, 10: NOT_REACHED}
        self.assertEqual(self.score(expected, behave), expected)

    def test_mutant_that_changes_the_run_does_not_hide_another(self):
        def behave(seed, ids):
            if seed == 9 and ids:
                return "valid" if 0 in ids else "invalid", "changed"
            return "valid", ""

        self.assertEqual(self.score([0, 1], behave), {0: SURVIVED, 1: FOUND})

    def test_always_after_can_only_lower_the_score(self):
        def behave(seed, ids):
            return "invalid" if (0 in ids and seed < 9) or (1 in ids and seed == 9) else "valid", ""

        self.assertEqual(self.score([0, 1], behave), {0: FOUND, 1: FOUND})
        self.assertEqual(self.score([0, 1], behave, always_after=5), {0: ALWAYS, 1: FOUND})

    def test_mutant_that_exceeds_the_cpu_limit_gets_no_further_seeds(self):
        results = self.score([0], lambda seed, ids: ("unknown", "SIGXCPU") if ids else ("valid", ""))
        self.assertEqual((results, self.runs), ({0: TIMED_OUT}, 2))

    def test_quiet_mutants_share_their_runs(self):
        self.score(range(10), lambda seed, ids: ("valid", ""))
        self.assertEqual(self.runs, 10 + 19)
