"""Runs one test or one seed with some mutants enabled, and contains what a mutant can break."""

import contextlib
import json
import math
import os
import signal
import subprocess
import tempfile
import threading
import time
from dataclasses import dataclass
from pathlib import Path

from scoring import Run

# `sim` reports endless steps itself. These limits end a process in which it fails to.
CPU_S_MAX = 120
WALL_S_MAX = 1200
MEMORY_KIB_MAX = 8 << 20
FILE_BLOCKS_MAX = 4 << 20
# A test hangs if a mutant makes it this many times slower. The allowance is for a busy machine.
SLOWDOWN_MAX = 5
WALL_S_ALLOWANCE = 10
# Every run of a property test gets the same cases, and neither shrinks nor saves a failure.
PROPTEST = {"PROPTEST_RNG_SEED": "1", "PROPTEST_MAX_SHRINK_ITERS": "0", "PROPTEST_DISABLE_FAILURE_PERSISTENCE": "1"}


class BudgetSpent(Exception):
    pass


@dataclass
class Test:
    binary: str
    # The directory of its package.
    directory: Path
    name: str

    def __str__(self):
        return f"{self.name} ({self.directory.name})"


def list_tests(artifact):
    """Returns the tests that `cargo test` runs in one binary."""

    def list_names(*flags):
        return subprocess.check_output(
            [artifact["executable"], "--list", "--format=terse", *flags], text=True
        ).splitlines()

    lines = sorted(set(list_names()) - set(list_names("--ignored")))
    return [
        Test(artifact["executable"], Path(artifact["manifest_path"]).parent, line.removesuffix(": test"))
        for line in lines
    ]


def spent_cpu_s():
    times = os.times()
    return times.user + times.system + times.children_user + times.children_system


def kill_group(process):
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)


class Runner:
    def __init__(self, budget_s):
        self.budget_s = budget_s

    def check_budget(self):
        if spent_cpu_s() >= self.budget_s:
            raise BudgetSpent

    def execute(self, command, ids, directory=None, cpu_s_max=CPU_S_MAX, wall_s_max=WALL_S_MAX):
        """Returns a Run that is valid if the command succeeds, its exit status and its output."""
        self.check_budget()
        limits = f"ulimit -c 0 && ulimit -d {MEMORY_KIB_MAX} && ulimit -f {FILE_BLOCKS_MAX} && ulimit -S -t {cpu_s_max}"
        with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as scratch, tempfile.TemporaryFile() as output:
            log = Path(scratch, "mutants.log")
            log.touch()
            started = time.monotonic()
            process = subprocess.Popen(
                ["sh", "-c", f'{limits} && exec "$@"', "sh", *command],
                cwd=directory or scratch,
                env=dict(
                    os.environ, MUTANTS=",".join(ids), MUTANTS_LOG=log, TMPDIR=scratch, RUST_BACKTRACE="0", **PROPTEST
                ),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.DEVNULL,
                start_new_session=True,
            )
            timer = threading.Timer(wall_s_max, kill_group, [process])
            timer.start()
            _, status, usage = os.wait4(process.pid, 0)
            timer.cancel()
            process.returncode = os.waitstatus_to_exitcode(status)
            # A failed test can leave its servers behind.
            kill_group(process)
            reports = set(log.read_text().splitlines())
            run = Run(
                verdict="invalid" if process.returncode else "valid",
                reached=[line.split()[1] for line in reports if line.startswith("reached ")],
                active=[line.split()[1] for line in reports if line.startswith("active ")],
                cpu_s=usage.ru_utime + usage.ru_stime,
                wall_s=time.monotonic() - started,
            )
            output.seek(0)
            return run, process.returncode, output.read()

    def run_test(self, test, ids, baseline=None):
        limits = {}
        if baseline:
            limits["cpu_s_max"] = math.ceil(SLOWDOWN_MAX * baseline.cpu_s + 0.5)
            limits["wall_s_max"] = SLOWDOWN_MAX * baseline.wall_s + WALL_S_ALLOWANCE
        run, _, _ = self.execute([test.binary, "--exact", test.name], ids, test.directory, **limits)
        return run

    def run_seed(self, simulator, seed, ids):
        run, status, output = self.execute([simulator, f"--seed={seed}", "--json", "--verdict-only"], ids)
        if not output:
            # A crash kills the mutant, but a limit or a signal from outside does not.
            run.verdict = "unknown" if -status in (signal.SIGXCPU, signal.SIGKILL, signal.SIGTERM) else "invalid"
            run.description = f"sim ended with status {status}"
            return run
        outcome = json.loads(output)
        why = outcome.get("why") or next(iter(outcome.get("records", [])), "")
        run.verdict = outcome["verdict"]
        run.description = " ".join(f"{outcome.get('property', run.verdict)}: {why}".split())[:200]
        run.fingerprint = outcome["fingerprint"]
        return run
