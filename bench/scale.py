#!/usr/bin/env python3
"""Measure every feature at its usual size and at ten times that, through the interface that users call.

Prints the CPU time and the memory per unit, and for the server the ratio to Apache ZooKeeper in the same run.
Exits with 1 if a feature scales badly or costs more than in ZooKeeper. See docs/server/performance.md.
"""

import argparse
import contextlib
import json
import re
import resource
import signal
import subprocess
import sys
import time
from dataclasses import asdict
from pathlib import Path

import compare
from ensemble import BenchError
from features import checkers, data, sessions, simulator, tree, watches
from features.results import Cost, Row, format_tables
from features.trial import Feature, Lab, Trial

FEATURES = [feature for module in [watches, tree, sessions, data, simulator, checkers] for feature in module.FEATURES]
# A round ends early if it has taken this many times --seconds, because some features mostly wait.
WAIT_FACTOR = 4


def main() -> int:
    args = parse_arguments()
    # Raises an exception, so that the servers are stopped.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("scale.py: terminated"))
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    features = [feature for feature in FEATURES if re.search(args.only, feature.name)]
    if not features:
        raise BenchError(f"no feature matches `{args.only}`")
    args.out.mkdir(parents=True, exist_ok=True)
    binaries = args.binaries or build_binaries()
    rival = None if args.alone else compare.find_rival(args)
    options = "build options unknown" if args.binaries else "Cargo profile `release`"
    conditions = f"Measured with {compare.describe_build(binaries / 'gamekeeper', options)}\n"
    if rival:
        conditions += f"and {rival.description},\n"
    conditions += f"on {compare.describe_machine()}, in {args.rounds} rounds of {args.seconds:g} s of CPU time.\n"
    rows = []
    errors = []
    with Lab(binaries, rival, args.out, args.port) as lab:
        for feature in features:
            print(f"{time.strftime('%T')} measuring {feature.name}", file=sys.stderr)
            try:
                rows.append(measure(args, lab, feature))
            except (BenchError, OSError, EOFError, AssertionError) as error:
                errors.append(f"{feature.name}: could not be measured: {error!r}")
                print(errors[-1], file=sys.stderr)
                lab.stop_rival()
            (args.out / "results.json").write_text(json.dumps(list(map(asdict, rows)), indent=1) + "\n")
    tables = conditions + "\n" + format_tables(rows)
    (args.out / "features.md").write_text(tables, "utf-8")
    print(tables)
    if args.publish and not errors:
        compare.replace_section(compare.ROOT / "docs/server/performance.md", "features", tables)
    problems = errors + [problem for row in rows for problem in row.find_problems()]
    for problem in problems:
        print(f"FAIL {problem}")
    return 1 if problems else 0


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--binaries", type=Path, help="use the binaries in this directory instead of a release build")
    add("--only", default="", metavar="REGEX", help="measure only the features whose name matches")
    add("--alone", action="store_true", help="do not measure ZooKeeper")
    add("--classpath", default=compare.DEBIAN_CLASSPATH, help="load ZooKeeper from these jars (default: Debian's)")
    add("--warm-up", type=float, default=3, help="load the JVM with each feature for this many seconds (default: 3)")
    add("--rounds", type=int, default=5, help="measure each feature of the server this many times (default: 5)")
    add("--seconds", type=float, default=1, help="repeat a feature until it has used this CPU time (default: 1)")
    add("--port", type=int, default=27200, help="use the 200 ports after this one (default: 27200)")
    add("--out", type=Path, default=compare.ROOT / "runs/features", help="write here (default: runs/features)")
    add("--publish", action="store_true", help="update docs/server/performance.md")
    parser.set_defaults(baseline=None)
    args = parser.parse_args()
    if args.rounds < 1 or args.seconds <= 0 or args.warm_up < 0:
        parser.error("--rounds and --seconds must be positive, and --warm-up must not be negative")
    if args.publish and (args.only or args.alone):
        parser.error("--publish needs all features and ZooKeeper: omit --only and --alone")
    args.out = args.out.resolve()
    args.binaries = args.binaries and args.binaries.resolve()
    return args


def build_binaries() -> Path:
    return Path(compare.run("env", "PROFILE=release", compare.ROOT / "ci/steps/build.sh"))


def measure(args: argparse.Namespace, lab: Lab, feature: Feature) -> Row:
    """Measures both sizes. The systems take turns in each round, so that both meet the same load on the machine."""
    row = Row(feature.name, feature.unit, feature.size, feature.size_unit, feature.growth, is_server=feature.is_server)
    for size in [feature.size, 10 * feature.size]:
        with contextlib.ExitStack() as cleanup:
            ours = lab.begin(cleanup, feature, size, is_rival=False)
            trials = [ours]
            if lab.rival and feature.has_rival:
                trials.append(lab.begin(cleanup, feature, size, is_rival=True))
                # The smaller size has run the same code.
                run_round(trials[-1], args.warm_up if size == feature.size else 0)
            rounds = args.rounds if feature.is_server else 1
            costs = [[run_round(trial, args.seconds) for trial in trials] for _ in range(rounds)]
            row.ours.append([ours_cost for ours_cost, *_ in costs])
            row.theirs.append([cost for _, *rest in costs for cost in rest])
            row.memory_bytes.append(ours.peak_bytes())
    return row


def run_round(trial: Trial, seconds: float) -> Cost:
    trial.cost = Cost()
    deadline = time.monotonic() + WAIT_FACTOR * seconds
    trial.run_pass()
    while trial.cost.seconds < seconds and time.monotonic() < deadline:
        trial.run_pass()
    return trial.cost


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (BenchError, OSError, subprocess.CalledProcessError) as error:
        print(f"scale.py: {error}", file=sys.stderr)
        sys.exit(2)
    except KeyboardInterrupt:
        sys.exit(130)
