"""Mutate `core`, run the tests on each mutant, and give generated seeds to the survivors.

The same command resumes where it stopped, unless the code has changed. Exit code: 0 after a report,
even with survivors, 1 after an error, and 2 for a usage error.
"""

import argparse
import collections
import dataclasses
import fcntl
import json
import math
import os
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import mutation
import running
import scoring
import selection
from mutation import digest
from workspace import CRATE, ROOT, Workspace

# The packages whose tests run `core`, in the order in which they get the mutants. Those of the server use real sockets and time.
SUITES = {
    "core": ["gamekeeper-core", "gamekeeper-directory"],
    "server": ["gamekeeper", "gamekeeper-server", "gamekeeper-data"],
}
DRAW_COUNT = 60
# Each survivor of a suite also runs alone, in as many of its tests as take this long.
ALONE_S = 1


class Campaign:
    """Scores the mutants of one build, and stores each result in a directory."""

    def __init__(self, workspace, directory, ids, runner, pool):
        self.workspace = workspace
        self.directory = directory
        self.scores = {id: scoring.Score(id) for id in ids}
        self.runner = runner
        self.pool = pool

    def recall(self, key, compute):
        path = self.directory / f"{digest(key)}.json"
        if not path.exists():
            # The rename keeps an interruption from leaving a partial result.
            partial = path.with_suffix(".partial")
            partial.write_text(json.dumps(compute(), default=dataclasses.asdict))
            partial.replace(path)
        return json.loads(path.read_text())

    def list_living(self):
        return [id for id, score in self.scores.items() if not score.failed_test]

    def run_tests(self, suites, patterns):
        unmatched = set(patterns)
        for suite in suites:
            if not self.list_living():
                return
            self.runner.check_budget()
            log(f"building the tests of {suite} for {len(self.list_living())} mutants")
            tests = [
                test for artifact in self.workspace.build_tests(SUITES[suite]) for test in running.list_tests(artifact)
            ]
            tests = [test for test in tests if any(pattern in test.name for pattern in patterns)]
            unmatched -= {pattern for pattern in patterns for test in tests if pattern in test.name}
            log(f"running {len(tests)} tests without mutants")
            baselines = self.pool.map(self.measure_test, tests)
            cheapest_first = sorted(zip(tests, baselines), key=lambda pair: pair[1].cpu_s + pair[1].wall_s)
            for done, _ in enumerate(self.pool.map(lambda pair: self.run_test(*pair), cheapest_first)):
                if done % 20 == 0:
                    log(f"test {done + 1} of {len(tests)}: {len(self.list_living())} mutants live")
            list(self.pool.map(lambda id: self.run_alone(id, cheapest_first), self.list_living()))
        if unmatched:
            raise RuntimeError(f"no test of {' or '.join(suites)} has `{min(unmatched)}` in its name; correct --tests")
        for id in self.list_living():
            self.scores[id].has_passed_tests = True

    def measure_test(self, test):
        return scoring.Run(**self.recall(test, lambda: self.runner.run_test(test, [])))

    def run_test(self, test, baseline):
        if baseline.verdict != "valid":
            print(f"test {test} does not count, because it fails without a mutant")
            return
        for id in self.scores.keys() & baseline.reached:
            self.scores[id].is_reached = True
        for id in self.scores.keys() & baseline.active:
            self.scores[id].tests += 1

        def find_killed():
            due = [id for id in self.list_living() if id in baseline.active]
            return scoring.find_killed(lambda ids: self.runner.run_test(test, ids, baseline), baseline, due)

        for id in self.recall(("killed", test), find_killed):
            self.scores[id].failed_test = str(test)

    def run_alone(self, id, cheapest_first):
        """Repeats the cheapest tests of a survivor, because another mutant of its group may have cancelled it."""

        def find_failed_test():
            spent_s = 0
            for test, baseline in cheapest_first:
                if baseline.verdict != "valid" or id not in baseline.active:
                    continue
                if scoring.find_killed(lambda ids: self.runner.run_test(test, ids, baseline), baseline, [id]):
                    return str(test)
                spent_s += baseline.wall_s
                if spent_s >= ALONE_S:
                    break
            return ""

        self.scores[id].failed_test = self.recall((id, [test for test, _ in cheapest_first]), find_failed_test)

    def run_seeds(self, seeds):
        if not seeds or not self.list_living():
            return
        self.runner.check_budget()
        log("building the simulator")
        simulator = self.workspace.build_simulator()
        print(f"replay a seed: MUTANTS=ID {simulator} --seed SEED")

        def simulate(seed, ids):
            return scoring.Run(**self.recall((seed, sorted(ids)), lambda: self.runner.run_seed(simulator, seed, ids)))

        for seed in seeds:
            living = [score for score in self.scores.values() if score.needs_seeds()]
            if not living:
                return
            log(f"seed {seed}: {len(living)} mutants live")
            baseline = simulate(seed, [])
            if baseline.verdict == "valid":
                scoring.run_seed(simulate, seed, baseline, living, self.pool.map)
            else:
                print(f"seed {seed} does not count, because it fails without a mutant: {baseline.description}")


def log(message):
    print(f"[{running.spent_cpu_s():5.0f} CPU s] {message}", file=sys.stderr)


def print_report(mutants, scores, seed_count):
    totals = collections.Counter(score.result() for score in scores.values())
    directories = collections.defaultdict(collections.Counter)
    for mutant in sorted(mutants, key=lambda it: scoring.RESULTS.index(scores[it.id].result())):
        score = scores[mutant.id]
        directories[str(mutant.file.parent)][score.result()] += 1
        print(f"{score.result():16} {mutant.id}  {mutant}\n{'':29}{score.detail()}".rstrip())
    print(f"\n{'directory':32}", *(f"{result:>16}" for result in scoring.RESULTS))
    for directory, counts in [*sorted(directories.items()), ("total", totals)]:
        print(f"{directory:32}", *(f"{counts[result]:16}" for result in scoring.RESULTS))
    unfinished = [
        it.seeds for it in scores.values() if it.has_passed_tests and not it.failed_seed and it.seeds < seed_count
    ]
    if unfinished:
        print(
            f"{len(unfinished)} survivors have passed only {min(unfinished)} to {max(unfinished)} of the {seed_count} seeds"
        )
    by_tests = totals[scoring.TESTS]
    by_both = by_tests + totals[scoring.SEEDS]
    print(
        f"{len(mutants)} random mutants: tests kill {by_tests} ({by_tests / len(mutants):.0%}), "
        f"tests and seeds kill {by_both} ({by_both / len(mutants):.0%}), {totals[scoring.NOT_RUN]} not run"
    )


def parse_arguments():
    default_dir = Path(tempfile.gettempdir(), "gamekeeper-random-mutants")
    parser = argparse.ArgumentParser(prog="ci/random-mutants.sh", description=__doc__)
    option = parser.add_argument
    option("paths", nargs="*", type=Path, metavar="PATH", help="mutate these files and directories of core/src")
    option("--diff", metavar="COMMIT", help="mutate the lines that have changed since this commit")
    option("--draw", type=int, default=0, help="choose the mutants with this seed (default: %(default)s)")
    option(
        "--count", type=int, help=f"draw this many mutants (default: all with PATH or --diff, otherwise {DRAW_COUNT})"
    )
    option("--only", nargs="+", metavar="ID", help="score only these of the selected mutants")
    option("--suite", choices=SUITES, help="run only these tests (default: both suites)")
    option(
        "--tests",
        nargs="+",
        default=[""],
        metavar="TEXT",
        help="run only the tests with one of these texts in their names",
    )
    option("--seeds", type=int, default=80, help="give each survivor this many seeds (default: %(default)s)")
    option("--first", type=int, help="start at this seed (default: that of the draw)")
    option(
        "--budget",
        type=float,
        default=math.inf,
        metavar="MINUTES",
        help="start no run after this CPU time, including builds",
    )
    option("--jobs", type=int, default=os.cpu_count(), help="run this many processes (default: one per CPU)")
    option("--dir", type=Path, default=default_dir, help="keep builds and results here (default: %(default)s)")
    args = parser.parse_args()
    if args.first is None:
        args.first = args.draw
    if args.count is None and not args.paths and args.diff is None:
        args.count = DRAW_COUNT
    for name in ("count", "budget", "jobs"):
        if getattr(args, name) is not None and not getattr(args, name) > 0:
            parser.error(f"--{name} must be positive")
    if min(args.seeds, args.first) < 0:
        parser.error("--seeds, --first and --draw must not be negative")
    args.dir = args.dir.resolve()
    return args


def list_candidates(args):
    mutants = mutation.list_mutants(ROOT, CRATE, args.draw)
    if args.paths:
        mutants = selection.select_paths(mutants, ROOT, args.paths)
    if args.diff is not None:
        mutants = selection.select_diff(mutants, ROOT, args.diff)
    if args.count:
        # The hash differs from the one that chose the variant, which would favour places with several variants.
        mutants.sort(key=lambda mutant: digest(("order", args.draw, mutant.id)))
    return mutants


def score(args):
    workspace = Workspace(args.dir, args.jobs)
    candidates = list_candidates(args)
    log(f"compiling mutants from {len(candidates)} places")
    mutants = candidates and workspace.select(candidates, args.count)
    ids = [mutant.id for mutant in mutants]
    if unknown := set(args.only or []) - set(ids):
        raise RuntimeError(
            f"no such mutants: {' '.join(unknown)}; repeat the selection that reported them, unless their code has changed"
        )
    if not mutants:
        print("the selected lines have no mutant that compiles")
        return
    mutants = [mutant for mutant in mutants if mutant.id in (args.only or ids)]
    code = {name: text for name, text in workspace.sources.items() if name.suffix != ".md"}
    directory = args.dir / f"results-{digest((code, ids, args.only, args.suite, args.tests, os.getenv('FULL_TESTS')))}"
    directory.mkdir(exist_ok=True)
    runner = running.Runner(args.budget * 60)
    with ThreadPoolExecutor(args.jobs) as pool:
        campaign = Campaign(workspace, directory, [mutant.id for mutant in mutants], runner, pool)
        try:
            campaign.run_tests([args.suite] if args.suite else SUITES, args.tests)
            campaign.run_seeds(range(args.first, args.first + args.seeds))
        except running.BudgetSpent:
            print("the budget is spent; repeat the command to continue")
        finally:
            # After an interruption, the other threads start no further run.
            runner.budget_s = 0
    log(f"results are in {directory}")
    print_report(mutants, campaign.scores, args.seeds)


def main():
    args = parse_arguments()
    args.dir.mkdir(parents=True, exist_ok=True)
    # All selections share one copy and its binaries.
    with open(args.dir / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        score(args)


if __name__ == "__main__":
    try:
        main()
    except (OSError, RuntimeError, SyntaxError, subprocess.CalledProcessError) as error:
        sys.exit(f"random-mutants.sh: {error}")
    except KeyboardInterrupt:
        sys.exit("random-mutants.sh: interrupted; repeat the command to resume")
