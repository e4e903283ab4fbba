"""Sweep new seeds, check the scenarios and the regressions, search the store, and benchmark the commit path.

Tests the working tree, replaces runs/nightly, and writes runs/nightly/report/report.md.
A failure stays in runs/nightly-history, and fails every run until it is listed as known or fixed.
A missed service level stays there too, but fails the run only if it is frequent.

A scheduler runs the jobs separately, and passes their directories in runs/nightly on:
  1. build, which takes the options
  2. sweep-0, sweep-1 and so on, scenarios, regressions, store and benchmark, in any order
  3. report

Exit code: 1 if the report or the build has failed, 2 for a usage error, and 0 otherwise.
"""

import argparse
import subprocess
import sys
import time

import jobs
import report
from history import History
from jobs import Plan

BUDGET_DEFAULT = 120
# A larger budget could exhaust the seeds of a day.
BUDGET_MAX = 10_000
SHARDS_MAX = 100
SEEDS_PER_DAY = 10 * jobs.SEEDS_PER_SWEEP


def integer_between(low, high):
    def parse(text):
        if not (text.isdecimal() and low <= int(text) <= high):
            raise argparse.ArgumentTypeError(f"`{text}` is not a whole number from {low} to {high}")
        return int(text)

    return parse


def read_output(*command):
    return subprocess.check_output(command, text=True).strip()


def resolve_commit(revision):
    try:
        return read_output("git", "rev-parse", "--quiet", "--verify", "--short=12", f"{revision}^{{commit}}")
    except subprocess.CalledProcessError:
        raise argparse.ArgumentTypeError(f"cannot find `{revision}`; check its name, or fetch it") from None


def make_plan(budget=BUDGET_DEFAULT, shards=1, first=None, previous=None):
    return Plan(
        started=time.time(),
        commit=resolve_commit("HEAD"),
        has_changes=bool(read_output("git", "status", "--porcelain")),
        previous=previous or resolve_commit(read_output("ci/steps/commit-before.sh", "1 day ago")),
        budget_minutes=budget,
        shards=shards,
        first=int(time.time()) // jobs.SECONDS_PER_DAY * SEEDS_PER_DAY if first is None else first,
    )


def make_parser():
    parser = argparse.ArgumentParser(
        "ci/nightly.sh", description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    add = parser.add_argument
    add("jobs", nargs="*", metavar="JOB", help="run only these jobs (default: all)")
    add(
        "--budget",
        type=integer_between(1, BUDGET_MAX),
        metavar="MINUTES",
        help=f"sweep for this CPU time, over all cores and shards (default: {BUDGET_DEFAULT})",
    )
    add("--shards", type=integer_between(1, SHARDS_MAX), metavar="N", help="split the sweeps into N jobs (default: 1)")
    add("--first", type=integer_between(0, 10**15), metavar="SEED", help="start at this seed (default: new each day)")
    add("--previous", type=resolve_commit, metavar="REV", help="benchmark against REV (default: yesterday's commit)")
    return parser


def main():
    parser = make_parser()
    options = {name: value for name, value in vars(parser.parse_args()).items() if value is not None}
    selected = options.pop("jobs")
    starts_run = not selected or "build" in selected
    if options and not starts_run:
        parser.error(f"--{min(options)} applies to the whole run, so pass it to the job `build`")
    plan = make_plan(**options) if starts_run else Plan.load()
    if plan is None:
        if selected != ["report"]:
            parser.error(f"{jobs.PLAN} is missing or unreadable; run the job `build` first")
        plan = make_plan()
    names = [*jobs.list_jobs(plan), "report"]
    for name in selected:
        if name not in names:
            parser.error(f"unknown job `{name}`; this run has {', '.join(names)}")
    selected = selected or names
    # The benchmark runs last, and would notice this only after the sweeps.
    if "benchmark" in selected and not jobs.install_valgrind():
        parser.error("the job `benchmark` needs Valgrind; install it, or name the other jobs")

    if selected != ["report"]:
        # The jobs replace their directories, which may have failures that no report has read.
        try:
            History().record_jobs(Plan.load() or plan)
        except OSError as error:
            parser.error(f"cannot add the earlier results in {jobs.OUT} to the history: {error}; correct that first")
    if starts_run:
        jobs.clear(jobs.OUT)
    for name, work in jobs.list_jobs(plan).items():
        if name in selected and (name == "build" or jobs.SIM.exists()):
            jobs.Job(name, plan).perform(work)
    has_passed = report.write(plan) if "report" in selected else jobs.SIM.exists()
    return 0 if has_passed else 1


if __name__ == "__main__":
    sys.exit(main())
