"""Usage: compare.py SIM_EXEC ROOT [SUITE…]. See exec/ci/suites.sh, which installs ROOT.

Only tests that pass natively count. Exits with 1 if one has a result that differences.txt does not list.
"""

import json
import math
import os
import re
import shlex
import subprocess
import sys
import tempfile
from collections import Counter, defaultdict
from fnmatch import fnmatchcase
from functools import partial
from pathlib import Path
from typing import NamedTuple

PYTHON_MODULES = """epoll fcntl mmap os poll posix pty queue resource select selectors shutil signal socket tempfile
    threading time asyncio.test_streams""".split()
# Of these slow modules, only every Nth test runs.
PYTHON_SAMPLES = {"subprocess": 3, "asyncio.test_events": 3, "asyncio.test_subprocess": 4, "multiprocessing_fork": 6}
GO_PACKAGES = ["syscall", "os", "os/exec", "os/signal", "sync", "time", "net"]
# Stress tests, and tests that run the compiler.
GO_OMITTED = re.compile("TestStress|Inlining|TestCallbackInline|TestDetectNohup|TestLinuxDeathSignal")
SEARCH_PATH = "/usr/bin:/bin"
QUOTED_LINES = 10


class Result(NamedTuple):
    """The end of a test or of a whole command.

    `status` is `pass`, `skip`, `fail`, `unknown`, or `race` for a test that fails only with preemptions.
    """

    status: str
    output: list


class PythonSuite:
    def __init__(self, root, module):
        self.name = f"python/test_{module}"
        self.directory = root / "python/bin"
        self.stride = PYTHON_SAMPLES.get(module, 1)
        self.program = [f"{root}/python/bin/python3.11", f"{root}/driver.py", f"test_{module}"]

    def prepare(self):
        """Returns the names of the tests."""
        return list_tests(self, self.program)[:: self.stride]

    def command(self, tests):
        return self.program + tests


class GoSuite:
    def __init__(self, root, package):
        self.name = f"go/{package}"
        self.directory = root / "go/go/src" / package
        self.binary = f"{root}/gotests/{self.directory.name}.test"
        self.build = [root / "go/bin/go", "test", "-c", "-vet=off", "-o", self.binary, package]

    def prepare(self):
        """Builds the tests, and returns their names."""
        if not os.path.exists(self.binary):
            subprocess.run(self.build, env=os.environ | {"CGO_ENABLED": "0", "GOTOOLCHAIN": "local"}, check=True)
        return [test for test in list_tests(self, [self.binary, "-test.list=^Test"]) if not GO_OMITTED.search(test)]

    def command(self, tests):
        return [self.binary, "-test.short", "-test.v", "-test.parallel=1", f"-test.run=^({'|'.join(tests)})$"]


def list_tests(suite, command):
    result = run_natively(suite, command)
    if result.status != "pass":
        sys.exit("\n".join([f"cannot list the tests of {suite.name}:", *result.output]))
    return [line for line in result.output if re.fullmatch(r"[\w.]+", line)]


def run_natively(suite, command):
    """Runs a command as `nobody`, with a private network that has only a loopback interface."""
    with tempfile.TemporaryDirectory() as home:
        os.chown(home, 65534, 65534)
        script = f"""ip link set lo up && mount -t tmpfs tmpfs /dev/shm && ulimit -n 4096 &&
            timeout -s KILL 600 setpriv --reuid 65534 --regid 65534 --clear-groups \
            env -i --default-signal PATH={SEARCH_PATH} HOME={home} TMPDIR={home} "$@" 2>&1 </dev/null"""
        isolated = ["unshare", "--net", "--ipc", "--pid", "--fork", "--mount-proc", "sh", "-c", script, "sh"]
        process = subprocess.run(isolated + command, cwd=suite.directory, stdout=subprocess.PIPE, errors="replace")
    return Result("fail" if process.returncode else "pass", process.stdout.splitlines())


def simulate(sim, suite, command, intensity=1):
    """Runs a command as a `[test]`, with a budget that ends a busy loop early. Exits if sim-exec fails."""
    system = f"""syscall_limit = 1000000
        cpu_limit_s = 60
        [test]
        command = {json.dumps("exec " + shlex.join(command))}
        directory = {json.dumps(str(suite.directory))}
        env.PATH = "{SEARCH_PATH}"
        """
    with tempfile.TemporaryDirectory() as work:
        Path(work, "system.toml").write_text(system)
        arguments = [sim, "--system=system.toml", "--seed=1", f"--intensity={intensity}", "--out=run"]
        process = subprocess.run(arguments, cwd=work, capture_output=True, errors="replace")
        status = {0: "pass", 1: "fail", 3: "unknown"}.get(process.returncode)
        if status is None:
            sys.exit(f"sim-exec exited with {process.returncode} in {suite.name}:\n{process.stderr}")
        trace = Path(work, "run/trace.log").read_text(errors="replace")
    return Result(status, re.findall(r" output +\| (.*)", trace) + re.findall(r"(?m)^verdict.*", process.stdout))


def split_by_test(whole, tests):
    """Returns the results that a command has reported. A test that has ended the command gets its status."""
    statuses = {}
    outputs = defaultdict(list)
    running = None
    for line in filter(str.strip, whole.output):
        marker = re.match(r"(?:=== (?:RUN|CONT|NAME)|--- (PASS|SKIP|FAIL):) +([^\s/]+)", line)
        if not marker or marker[2] not in tests:
            outputs[running].append(line)
        elif marker[1]:
            statuses[marker[2]] = marker[1].lower()
        else:
            running = marker[2]
    if running is None:
        # The fixture of their class or module has skipped all tests, or has ended the command.
        status = "skip" if whole.status == "pass" else whole.status
        return dict.fromkeys(tests, Result(status, whole.output[-QUOTED_LINES:]))
    statuses.setdefault(running, whole.status)
    return {test: Result(status, outputs[test][-QUOTED_LINES:]) for test, status in statuses.items()}


def run_tests(run, suite, tests):
    """Returns the result of each test. After one has ended the command, a new command runs the others."""
    results = {}
    while tests:
        results |= split_by_test(run(suite, suite.command(tests)), tests)
        tests = [test for test in tests if test not in results]
    return results


def with_status(status, results):
    return [test for test, (actual, _) in results.items() if actual == status]


def save(path, results):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(json.dumps(results, indent=1))


def find_native_passes(root, suite):
    path = root / f"native/{suite.name}.json"
    if not path.exists():
        save(path, run_tests(run_natively, suite, suite.prepare()))
    passes = with_status("pass", json.loads(path.read_text()))
    if not passes:
        sys.exit(f"no test of {suite.name} passes natively; read {path}, and delete it to try again")
    return passes


def simulate_suite(sim, root, suite):
    results = run_tests(partial(simulate, sim), suite, find_native_passes(root, suite))
    unpreempted = run_tests(partial(simulate, sim, intensity=0), suite, with_status("fail", results))
    for test in with_status("pass", unpreempted):
        results[test] = Result("race", results[test].output)
    save(root / f"simulated/{suite.name}.json", results)
    return results


def report_differences(suite, results):
    """Prints the differences that are not listed, and returns their number. Also prints unused entries."""
    lines = Path(__file__).with_name("differences.txt").read_text().splitlines()
    patterns = [line for line in lines if line.startswith(f"{suite.name} ")]
    unused = set(patterns)
    unexpected = 0
    for test, result in results.items():
        line = f"{suite.name} {test} {result.status}"
        matching = {pattern for pattern in patterns if fnmatchcase(line, pattern)}
        unused -= matching
        # Any change to the simulator changes which races the seed finds, so a list of them would not last.
        if result.status == "race":
            print(line)
        elif result.status != "pass" and not matching:
            print(f"UNEXPECTED: {line}", *result.output, sep="\n    ")
            unexpected += 1
    for pattern in sorted(unused):
        print(f"listed, but not seen: {pattern}")
    return unexpected


def scale_down(suites):
    """Returns the first SCALE percent of the suites, and at least one."""
    return suites[: max(1, math.ceil(len(suites) * int(os.environ.get("SCALE", 100)) / 100))]


def select_suites(root, names):
    python = [PythonSuite(root, module) for module in [*PYTHON_MODULES, *PYTHON_SAMPLES]]
    go = [GoSuite(root, package) for package in GO_PACKAGES]
    by_name = {suite.name: suite for suite in python + go}
    for name in names:
        if name not in by_name:
            sys.exit(f"unknown suite `{name}`; expected one of {', '.join(by_name)}")
    return [by_name[name] for name in names] or scale_down(python) + scale_down(go)


def format_counts(counts):
    return ", ".join(f"{count} {status}" for status, count in counts.most_common())


def main(sim, root, names):
    totals = Counter()
    unexpected = 0
    for suite in select_suites(root, names):
        results = simulate_suite(sim, root, suite)
        unexpected += report_differences(suite, results)
        counts = Counter(result.status for result in results.values())
        print(f"{suite.name}: {format_counts(counts)}", flush=True)
        totals += counts
    print(f"{totals.total()} tests pass natively: {format_counts(totals)}; {unexpected} unexpected")
    return 1 if unexpected else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], Path(sys.argv[2]), sys.argv[3:]))
