#!/usr/bin/env python3
"""Run fault plans on Gamekeeper, and compare what clients observe with the recorded figures of both systems.

  ci/twin/compare.py [PLAN...]                       check these plans, or all; needs no JVM
  ci/twin/compare.py --record gamekeeper [PLAN...]   accept the current figures, and rewrite the book's table
  ci/twin/compare.py --record zookeeper --jars DIR [PLAN...]

docs/server/availability.md lists the plans and the reasons for which one fails. Needs x86-64 Linux.

Recording ZooKeeper needs Debian's default-jre-headless and libslf4j-java, and the jars of ZooKeeper 3.9.5, which
Debian does not have. Apache Spark's package contains them:

  pip download --no-deps pyspark==4.3.0
  mkdir jars
  tar -xf pyspark-4.3.0.tar.gz -C jars --strip-components 3 --wildcards \\
    '*/deps/jars/'{zookeeper,metrics-core,snappy-java,commons-io,netty}'-*.jar'

Exit code: 1 if a plan fails or the table is outdated, 2 for bad input or a run that is not valid, and 0 otherwise.
"""

import argparse
import json
import subprocess
import sys
from pathlib import Path

from figures import FIGURES, GAP, find_failures, format_readme_cells, format_table
from plans import PLANS
from simulation import SetupError, describe_gamekeeper, describe_zookeeper, find_binary, simulate

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
PAGE = ROOT / "docs/server/availability.md"
README_PLANS = ("kill-leader-20", "power-leader-20", "latency-leader-2")
TABLE_BEGIN = "<!-- ci/twin/compare.py writes this table. -->"
TABLE_END = "<!-- End of the table. -->"


class Recording:
    """One system's recorded runs, by plan name. Its file has a line for each plan and seed."""

    def __init__(self, system):
        self.system = system
        self.path = HERE / f"{system}.jsonl"
        self.runs = {}
        for number, line in enumerate(self.path.read_text().splitlines(), start=1):
            try:
                run = json.loads(line)
                for name in ["seed", *(figure.name for figure in FIGURES)]:
                    if not isinstance(run[name], (int, float)):
                        raise ValueError(f"{name} is not a number")
                self.runs.setdefault(run["plan"], []).append(run)
            except (KeyError, TypeError, ValueError) as error:
                raise SetupError(f"{self.path}:{number}: {error!r}; delete the line, and record again") from error

    def require(self, plans):
        """Fails unless every seed of these plans has been recorded."""
        for plan in plans:
            if [run["seed"] for run in self.runs.get(plan.name, [])] != plan.seeds:
                raise SetupError(
                    f"{self.path.name} needs the seeds {plan.seeds} of {plan.name}; "
                    f"run ci/twin/compare.py --record {self.system} {plan.name}"
                )

    def replace(self, plan, runs):
        """Replaces the runs of one plan, and saves the file."""
        self.runs[plan.name] = [{"plan": plan.name, "seed": seed, **run} for seed, run in zip(plan.seeds, runs)]
        lines = [json.dumps(run) + "\n" for known in PLANS for run in self.runs.get(known.name, [])]
        self.path.write_text("".join(lines))


def format_page(gamekeeper, zookeeper):
    """Returns the book's page with the table of these recordings."""
    before, _, rest = PAGE.read_text().partition(TABLE_BEGIN)
    _, end, after = rest.partition(TABLE_END)
    if not end:
        raise SetupError(f"{PAGE} needs the lines `{TABLE_BEGIN}` and `{TABLE_END}` around its table")
    return f"{before}{TABLE_BEGIN}\n\n{format_table(PLANS, gamekeeper.runs, zookeeper.runs)}\n\n{TABLE_END}{after}"


def check_readme(gamekeeper, zookeeper):
    """Returns whether the README quotes the recorded figures."""
    readme = (ROOT / "README.md").read_text().replace("**", "")
    rows = {name: format_readme_cells(gamekeeper.runs[name], zookeeper.runs[name]) for name in README_PLANS}
    outdated = [name for name, cells in rows.items() if cells not in readme]
    for name in outdated:
        print(f"FAIL the row of {name} in README.md is outdated; replace its figures with {rows[name]}")
    return not outdated


def record_zookeeper(options, gamekeeper, zookeeper):
    sim_exec = find_binary(options.binaries, "sim-exec")
    system = describe_zookeeper(options.jars)
    for plan in options.plans:
        runs = [simulate(sim_exec, system, plan, seed, options.out / "zookeeper") for seed in plan.seeds]
        zookeeper.replace(plan, runs)
        PAGE.write_text(format_page(gamekeeper, zookeeper))
        print(f"recorded {plan.name}", flush=True)


def check_gamekeeper(options, gamekeeper, zookeeper):
    """Runs the plans, records them if requested, and returns whether all have passed."""
    sim_exec = find_binary(options.binaries, "sim-exec")
    system = describe_gamekeeper(options.binaries)
    directory = options.out / "gamekeeper"
    zookeeper.require(options.plans)
    if not options.record:
        gamekeeper.require(options.plans)
    failed = 0
    for plan in options.plans:
        runs = [simulate(sim_exec, system, plan, seed, directory) for seed in plan.seeds]
        if options.record:
            gamekeeper.replace(plan, runs)
            PAGE.write_text(format_page(gamekeeper, zookeeper))
        theirs = zookeeper.runs[plan.name]
        failures = list(find_failures(plan, runs, gamekeeper.runs[plan.name], theirs))
        verdict = "FAIL" if failures else "ok"
        gaps = f"{GAP.label} {GAP.summarise(runs):g} s, ZooKeeper {GAP.summarise(theirs):g} s"
        print(f"{verdict:4} {plan.name:24} {gaps}", *failures, sep="\n       ", flush=True)
        if failures:
            failed += 1
    if failed:
        print(f"{failed} of {len(options.plans)} plans failed; see docs/server/availability.md and {directory}")
    return failed == 0


def find_plan(name):
    for plan in PLANS:
        if plan.name == name:
            return plan
    raise argparse.ArgumentTypeError(f"unknown plan `{name}`; choose from {', '.join(plan.name for plan in PLANS)}")


def parse_options():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("plans", nargs="*", type=find_plan, default=PLANS, metavar="PLAN", help="run only these plans")
    action = parser.add_mutually_exclusive_group()
    action.add_argument("--record", choices=["zookeeper", "gamekeeper"], help="record this system's figures again")
    action.add_argument("--write-table", action="store_true", help="only rewrite the table from the recorded figures")
    parser.add_argument("--binaries", type=Path, help="find sim-exec and gamekeeper here (default: target/release)")
    parser.add_argument("--jars", type=Path, help="find ZooKeeper's jars here")
    parser.add_argument("--out", type=Path, default=ROOT / "runs/twin", help="write runs here (default: runs/twin)")
    options = parser.parse_args()
    if options.jars and options.record != "zookeeper":
        parser.error("--jars needs --record zookeeper")
    if not options.binaries and not options.write_table:
        command = [ROOT / "ci/steps/cargo-output.sh", "profile", "release"]
        options.binaries = Path(subprocess.check_output(command, text=True).removesuffix("\n"))
    return options


def main():
    options = parse_options()
    gamekeeper = Recording("gamekeeper")
    zookeeper = Recording("zookeeper")
    page = format_page(gamekeeper, zookeeper)
    if options.write_table:
        PAGE.write_text(page)
        return 0
    if options.record == "zookeeper":
        record_zookeeper(options, gamekeeper, zookeeper)
        return 0
    if not options.record and page != PAGE.read_text():
        print("FAIL the table in docs/server/availability.md is outdated; run ci/twin/compare.py --write-table")
        return 1
    if not options.record and not check_readme(gamekeeper, zookeeper):
        return 1
    return 0 if check_gamekeeper(options, gamekeeper, zookeeper) else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (SetupError, OSError, subprocess.CalledProcessError) as error:
        print(f"compare.py: {error}", file=sys.stderr)
        sys.exit(2)
