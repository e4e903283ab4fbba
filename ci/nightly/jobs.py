"""The jobs of a nightly run. Each writes its log, its status and its runs to its own directory."""

import json
import math
import os
import re
import shlex
import shutil
import subprocess
import time
from dataclasses import asdict, dataclass, field
from functools import partial
from pathlib import Path

OUT = Path("runs/nightly")
PLAN = OUT / "build/plan.json"
SIM = OUT / "build/sim"
# The exit codes of `sim` for verdicts, as opposed to errors and crashes.
VERDICT_CODES = (0, 1, 3)
# The distance between the first seeds of two sweeps.
SEEDS_PER_SWEEP = 1_000_000
# A scenario's sweep grows until it reaches the probes. If a tenth of all seeds do, 128 seeds miss
# them in one of 700,000 runs.
STORY_SEEDS = (4, 16, 128)
NEGATIVE_SEEDS = 8
STORE_LIVES = 1_000_000
STORE_TEST = "the_store_keeps_its_promises"
# Each mutant needs a build, so a night checks only one of this many shards.
MUTANT_SHARDS = 7
BUILD_TRAINED = "ci/simulator/build-trained.sh"
# That build costs about nine more CPU minutes, and sweeps 1.5 times as fast.
TRAINED_BUDGET_MINUTES_MIN = 20
SECONDS_PER_DAY = 86400
LOG_LINES_SHOWN = 20


@dataclass
class Sweep:
    directory: str
    budget_percent: int
    flags: list


SWEEPS = [
    Sweep("generated/default", 45, []),
    Sweep("generated/intensity-3", 25, ["--intensity", "3"]),
    Sweep("generated/intensity-8", 5, ["--intensity", "8"]),
    Sweep("generated/gentle", 5, ["--intensity", "0.3"]),
    Sweep("scenarios", 12, ["--scenario", "scenarios"]),
    Sweep("regressions", 8, ["--scenario", "scenarios/regressions"]),
]


def clear(directory):
    if directory.exists():
        shutil.rmtree(directory)
    directory.mkdir(parents=True)


def write_atomically(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    new = path.with_name(f".{path.name}.new")
    with new.open("w") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
    new.replace(path)


def find_results(directories):
    return [path for directory in directories for path in sorted(directory.rglob("results*.jsonl"))]


def read_commit(results):
    """Returns the commit of the simulator that has written a results file, or None if the header is unreadable."""
    try:
        with results.open() as file:
            # `-modified` and a hash of the binary can follow the commit.
            return json.loads(file.readline())["revision"].split("-")[0]
    except (OSError, ValueError, KeyError, TypeError, AttributeError):
        return None


def read_children_cpu_seconds():
    times = os.times()
    return times.children_user + times.children_system


@dataclass
class Plan:
    """The settings of a run. The job `build` fixes them, so that all machines agree."""

    started: float
    commit: str
    has_changes: bool
    previous: str
    budget_minutes: int
    shards: int
    first: int

    @staticmethod
    def load():
        try:
            return Plan(**json.loads(PLAN.read_text()))
        except (OSError, ValueError, TypeError):
            return None


def format_date(seconds):
    return time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(seconds))


def describe_commit(origin):
    """Names the code of a plan, or of a failure in the history."""
    return f"commit {origin.commit}" + (" with uncommitted changes" if origin.has_changes else "")


@dataclass
class Violation:
    """A seed that has violated a check."""

    # What all seeds with this failure have in common, even at another commit.
    signature: str
    # The line of a panic.
    position: str | None
    # The check, and the symptom of this seed.
    heading: str
    seed: int
    command: str
    # The name of the invariant, if the seed has only missed a service level.
    service_level: str | None = field(default=None, kw_only=True)
    # The number of runs in the same results file that have failed in this way.
    runs: int = field(default=1, kw_only=True)

    @staticmethod
    def of(failure):
        """Converts a failure of `sim merge --json`."""
        return Violation(
            failure["signature"],
            failure.get("position"),
            failure["heading"],
            failure["seeds"][0],
            failure["replay"],
            service_level=failure.get("service_level"),
            runs=failure["count"],
        )

    @property
    def identity(self):
        return self.signature, self.position

    @property
    def is_simulated(self):
        """Whether the command runs one seed of `sim`."""
        return " --seed " in self.command

    def split_command(self):
        """Returns the part of the command that starts `sim`, and the flags."""
        simulator, flags = self.command.split(" --seed ", 1)
        return simulator, f"--seed {flags}"


@dataclass
class Status:
    # The fields of the `Plan`, so that the directory of a job can be read alone.
    plan: dict
    has_finished: bool = False
    cpu_seconds: float = 0
    # The reasons to fail the run.
    problems: list = field(default_factory=list)
    # The fields of each `Violation` that is in no results file.
    violations: list = field(default_factory=list)
    # The text that the page shows for the job.
    output: str = ""


class JobError(Exception):
    pass


class Job:
    def __init__(self, name, plan):
        self.name = name
        self.plan = plan
        self.directory = OUT / name
        self.results = self.directory / "results"
        # The results of another build, which cannot be merged with the others.
        self.controls = self.directory / "controls"
        self.log = self.directory / "log.txt"
        self.status_file = self.directory / "status.json"
        self.status = Status(asdict(plan))

    def read_status(self):
        try:
            return Status(**json.loads(self.status_file.read_text()))
        except (OSError, ValueError, TypeError):
            return None

    def load(self):
        """Reads the status, and returns whether the job has started in this run, rather than an earlier one."""
        status = self.read_status()
        if status is None or status.plan["started"] != self.plan.started:
            return False
        self.status = status
        return True

    def save(self):
        write_atomically(self.status_file, json.dumps(asdict(self.status)))

    def perform(self, work):
        print(f"{self.name}: started, see {self.log}", flush=True)
        # A job reads the working tree, which may have been edited since the build.
        self.status.plan["has_changes"] |= subprocess.call(["git", "diff", "--quiet", self.plan.commit, "--"]) != 0
        clear(self.directory)
        self.log.touch()
        self.save()
        before = read_children_cpu_seconds()
        try:
            work(self)
            self.status.has_finished = True
        except (JobError, OSError, ValueError) as error:
            lines = self.log.read_text(errors="replace").splitlines()
            self.show("\n".join([*lines[-LOG_LINES_SHOWN:], str(error)]))
            print(f"{self.name}: {error}", flush=True)
        self.status.cpu_seconds = read_children_cpu_seconds() - before
        self.save()

    def show(self, text):
        self.status.output += text.rstrip() + "\n\n"

    def run(self, *command, codes=(0,), timeout=None, **variables):
        """Runs and logs a command. Raises JobError unless its exit code is among `codes`."""
        line = shlex.join(map(str, command))
        with self.log.open("a") as log:
            print("$", line, file=log, flush=True)
            environment = os.environ | variables
            try:
                done = subprocess.run(
                    command, stdout=subprocess.PIPE, stderr=log, text=True, env=environment, timeout=timeout
                )
            except subprocess.TimeoutExpired:
                raise JobError(f"`{line}` timed out") from None
            if "--json" not in command:
                log.write(done.stdout)
        if done.returncode not in codes:
            raise JobError(f"`{line}` ended with exit code {done.returncode}")
        return done

    def find_cargo_output(self, *arguments):
        return Path(self.run("ci/steps/cargo-output.sh", *arguments).stdout.removesuffix("\n"))

    def summarise(self, *arguments):
        """Runs `sim sweep` or `sim merge`, and returns the summary whatever the verdicts are."""
        # With huge pages, a sweep takes 6% less CPU time. Our build of mimalloc disables them by default.
        return json.loads(self.run(SIM, *arguments, "--json", codes=VERDICT_CODES, MIMALLOC_ALLOW_THP="1").stdout)

    def sweep(self, directory, first, count, *flags):
        """Sweeps `count` seeds, or an open range if that is None."""
        seeds = f"{first}.." if count is None else f"{first}..{first + count}"
        return self.summarise("sweep", "--seeds", seeds, "--out", self.results / directory, *flags)


def list_jobs(plan):
    """Returns the function of each job that precedes the report, by name."""
    return {
        "build": build,
        **{f"sweep-{shard}": partial(sweep_shard, shard) for shard in range(plan.shards)},
        "scenarios": check_scenarios,
        "regressions": check_regressions,
        "store": search_store,
        "benchmark": benchmark,
    }


def count_verdicts(summary):
    return sum(summary["verdicts"].get(verdict, 0) for verdict in ("valid", "invalid"))


def find_reason_not_to_train(job):
    if job.plan.budget_minutes < TRAINED_BUDGET_MINUTES_MIN:
        return f"a budget below {TRAINED_BUDGET_MINUTES_MIN} minutes does not repay that build"
    check = subprocess.run([BUILD_TRAINED, "--check"], capture_output=True, text=True)
    return check.stderr.strip() if check.returncode else None


def build(job):
    write_atomically(PLAN, json.dumps(asdict(job.plan)))
    if reason := find_reason_not_to_train(job):
        built = job.find_cargo_output("executable", "build", "--locked", "--profile", "checked", "--bin", "sim")
        job.show(f"The simulator has the Cargo profile `checked`, and is not profile-guided:\n{reason}")
    else:
        # The first sweep repeats these seeds, and so reports any that fails in the training.
        built = job.run(BUILD_TRAINED, str(job.plan.first)).stdout.removesuffix("\n")
        job.show("The simulator has the Cargo profile `checked`, and is link-time optimised and profile-guided.")
    shutil.copy(built, SIM)


def sweep_shard(shard, job):
    plan = job.plan
    for index, sweep in enumerate(SWEEPS):
        first = plan.first + index * SEEDS_PER_SWEEP
        seconds = math.ceil(plan.budget_minutes * 60 * sweep.budget_percent / 100 / plan.shards)
        summary = job.sweep(
            sweep.directory, first, None, "--budget", f"{seconds}s", "--shard", f"{shard}/{plan.shards}", *sweep.flags
        )
        if summary["not_run"]:
            reason = summary["save_error"] or "it was interrupted"
            raise JobError(f"the sweep {sweep.directory} has not spent its budget: {reason}")


def check_scenarios(job):
    """Checks that each scenario covers its case. This is outside the budget, so that a small one cannot fail it."""
    for path in sorted(Path("scenarios").glob("*.toml")):
        for count in STORY_SEEDS:
            summary = job.sweep(path.stem, job.plan.first, count, "--scenario", path, "--resume")
            if summary["not_run"]:
                raise JobError(f"the sweep of {path} was interrupted")
            gap = describe_gap(summary)
            if gap is None:
                break
        else:
            job.status.problems.append(f"`{path}` no longer covers its case: none of {count} runs {gap}.")
    # These runs are expected to be invalid, so they stay outside the results.
    keep = job.directory / "negative"
    done = job.run("ci/simulator/negative.sh", str(NEGATIVE_SEEDS), codes=(0, 1), BINARY=SIM, KEEP=keep)
    job.show(done.stdout)
    if done.returncode:
        job.status.problems.append(
            "A file in `scenarios/negative` no longer covers its case: no run violates a property."
        )


def describe_gap(summary):
    """Returns what no run of a scenario has achieved, or None."""
    for probes in summary.get("required_probes", {}).values():
        if not probes["complete_runs"]:
            return "reached " + " and ".join(f"`{name}`" for name in probes["missed"])
    return None if count_verdicts(summary) else "had a verdict"


def check_regressions(job):
    directory = os.environ.get("MUTANT_DIR") or job.find_cargo_output("target") / "builds/mutants"
    shard = int(job.plan.started) // SECONDS_PER_DAY % MUTANT_SHARDS
    command = ["ci/mutants.sh", "--regressions", "--shard", f"{shard}/{MUTANT_SHARDS}"]
    # With exit code 3, a scenario is fragile, but still catches its mutant.
    done = job.run(*command, "--controls", job.controls, codes=(0, 1, 3), MUTANT_DIR=directory)
    if done.returncode == 1:
        job.status.problems.append(f"A regression scenario no longer tests its mutant; see `{shlex.join(command)}`.")
    job.show(job.log.read_text(errors="replace"))


def search_store(job):
    target = ["-p", "gamekeeper-directory", "--test", "integration"]
    test = ["cargo", "test", "--locked", "--profile", "quick", *target, STORE_TEST]
    # Cargo has the same exit code for a failed build and a failed test.
    job.run(*test, "--no-run")
    seeds = {"STORE_SEARCH_FIRST": str(job.plan.first), "STORE_SEARCH_LIVES": str(STORE_LIVES)}
    done = job.run(*test, "--", "--show-output", codes=(0, 101), RUST_BACKTRACE="0", **seeds)
    job.show("\n".join(done.stdout.splitlines()[-LOG_LINES_SHOWN:]))
    if done.returncode:
        job.status.violations.append(asdict(parse_store_violation(done.stdout, test, seeds)))


def parse_store_violation(output, test, seeds):
    """Reads the output of a failed search. After a crash, which names no seed, the command repeats the whole search."""
    promise = re.search(r"^broken promise: (.*)", output, re.MULTILINE)
    path = re.search(r"STORE_SEARCH_REPLAY=([\d,]+)", output)
    panic = re.search(r"panicked at (\S+):$", output, re.MULTILINE)
    signature = f"the store breaks a promise: {promise[1]}" if promise else "the search of the store crashes"
    variables = {"STORE_SEARCH_REPLAY": path[1]} if path else seeds
    seed = path[1].split(",")[-1] if path else seeds["STORE_SEARCH_FIRST"]
    command = " ".join([*(f"{name}={value}" for name, value in variables.items()), *test])
    return Violation(signature, position=panic and panic[1], heading=signature, seed=int(seed), command=command)


def install_valgrind():
    """Returns whether Valgrind is available afterwards."""
    return (
        subprocess.call("valgrind --version >/dev/null 2>&1 || ci/steps/install-packages.sh valgrind", shell=True) == 0
    )


def benchmark(job):
    previous = job.plan.previous
    job.show(job.run("git", "show", "--no-patch", "--format=Baseline: %h of %ci", previous).stdout)
    has_changed = job.run("git", "diff", "--quiet", previous, "--", codes=(0, 1)).returncode == 1
    if not has_changed:
        job.show("Not compared, because nothing has changed since the baseline.")

    def measure(compare, measure_alone):
        # The baseline may lack a benchmark or fail to build, which is no bug in the working tree.
        if has_changed:
            try:
                return compare()
            except JobError as error:
                job.show(f"Not compared, because {error}; see {job.log}.")
        return measure_alone()

    # With exit code 3, only the allocations have risen.
    counts = measure(lambda: job.run("bench/counts.py", previous, codes=(0, 1, 3)), lambda: job.run("bench/counts.py"))
    job.show(counts.stdout)
    if counts.returncode == 1:
        job.status.problems.append(f"A request needs at least 2% more instructions; see `bench/counts.py {previous}`.")
    criterion = partial(job.run, "ci/simulator/criterion.sh", SCALE="40")
    job.show(measure(lambda: criterion(PREVIOUS=previous), lambda: criterion(PREVIOUS="none")).stdout)
