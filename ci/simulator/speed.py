#!/usr/bin/env python3
"""Compare the speed of `sim` in the working tree with that of the revision $PREVIOUS (default: HEAD^).

Both builds run each seed in turn, so that other load affects them alike. The measure is CPU time per
event, because after a change the same seed can generate a longer or a shorter run. The spread among
the seeds gives the margin of error. Exit code: 1 if the working tree is more than 10% slower even at
the lower end of that margin, 2 after an error, and 0 otherwise.
"""

import argparse
import json
import math
import resource
import statistics
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

RATIO_MAX = 1.1
STANDARD_ERRORS = 3
# Fewer seeds would give an unreliable estimate of the spread.
SEEDS_MIN = 10


@dataclass
class Run:
    cpu_seconds: float
    events: int

    def seconds_per_event(self):
        return self.cpu_seconds / self.events


def read_children_cpu_seconds():
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def measure(sim, seed):
    """Runs a seed. Raises CalledProcessError if it gets no verdict; the sweeps judge the verdicts."""
    before = read_children_cpu_seconds()
    # An old revision must know these flags too. A failing run is saved beside the temporary binary.
    done = subprocess.run([sim, f"--seed={seed}", "--json"], cwd=sim.parent, stdout=subprocess.PIPE)
    if done.returncode not in (1, 3):
        done.check_returncode()
    return Run(read_children_cpu_seconds() - before, json.loads(done.stdout)["events"])


def estimate_ratio(previous, current):
    """Returns the geometric mean of the seeds' ratios, and the factor by which it may be wrong."""
    logs = [
        math.log(new.seconds_per_event() / old.seconds_per_event())
        for old, new in zip(previous, current)
        if old.events and new.events
    ]
    standard_error = statistics.stdev(logs) / math.sqrt(len(logs))
    return math.exp(statistics.mean(logs)), math.exp(STANDARD_ERRORS * standard_error)


def compare(directory, seeds):
    """Prints a comparison of the two builds in a directory, and returns whether it is acceptable."""
    runs = {"previous": [], "current": []}
    for seed in seeds:
        for name in sorted(runs, reverse=seed % 2 == 0):
            runs[name].append(measure(directory / name, seed))
    for name, measured in runs.items():
        minutes = sum(run.cpu_seconds for run in measured) / 60
        events = sum(run.events for run in measured)
        print(f"{name:8} {len(seeds) / minutes:.0f} seeds and {events / minutes:.0f} events per CPU minute")
    ratio, margin = estimate_ratio(runs["previous"], runs["current"])
    print(f"ratio    {ratio:.2f} times the CPU time per event (between {ratio / margin:.2f} and {ratio * margin:.2f})")
    return ratio / margin <= RATIO_MAX


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--first", type=int, default=0, help="start at this seed (default: %(default)s)")
    parser.add_argument("--count", type=int, default=100, help="run this many seeds (default: %(default)s)")
    args = parser.parse_args()
    if args.count < SEEDS_MIN or args.first < 0:
        parser.error(f"--count must be at least {SEEDS_MIN}, and --first must not be negative")
    seeds = range(args.first, args.first + args.count)
    with tempfile.TemporaryDirectory() as directory:
        build = [Path(__file__).with_name("build-pair.sh"), directory, "build", "--release", "--bin=sim"]
        commit = subprocess.check_output(build, text=True).strip()
        print(f"speed of sim with seeds {seeds.start}..{seeds.stop}, compared with {commit}")
        if not compare(Path(directory), seeds):
            sys.exit(f"speed.py: sim needs more than {RATIO_MAX} times the CPU time per event of {commit}")


if __name__ == "__main__":
    try:
        main()
    except (OSError, statistics.StatisticsError, subprocess.CalledProcessError) as error:
        print(f"speed.py: {error}", file=sys.stderr)
        sys.exit(2)
