"""Draw random mutants of `core`, and report which of them generated seeds find.

The same command resumes an interrupted draw, unless the code has changed. Exit code: 0 if the report
is complete, even with survivors, 1 after an error, and 2 for a usage error.
"""

import argparse
import collections
import dataclasses
import fcntl
import hashlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import mutation
from scoring import RESULTS, Run, score_all
from workspace import CRATE, ROOT, Workspace

# `sim` reports endless steps itself. These limits end a process in which it fails to.
CPU_SECONDS_MAX = 120
MEMORY_KIB_MAX = 12 << 20


class Simulator:
    """Runs the binary in a directory, and stores each result there."""

    def __init__(self, directory):
        self.binary = directory / "sim"
        self.runs = directory / "runs"
        self.runs.mkdir(exist_ok=True)

    def simulate(self, seed, ids):
        switches = ",".join(map(str, sorted(ids)))
        stored = self.runs / f"{seed}-{digest(switches)}.json"
        if not stored.exists():
            write_json(stored, dataclasses.asdict(self.execute(seed, switches)))
        return Run(**json.loads(stored.read_text()))

    def execute(self, seed, switches):
        limited = ["sh", "-c", f'ulimit -c 0 && ulimit -v {MEMORY_KIB_MAX} && ulimit -S -t {CPU_SECONDS_MAX} && exec "$@"', "sh"]
        command = [*limited, self.binary, f"--seed={seed}", "--json", "--verdict-only"]
        done = subprocess.run(command, env=dict(os.environ, MUTANTS=switches), capture_output=True, text=True)
        if -done.returncode in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGKILL):
            raise RuntimeError(f"seed {seed} with MUTANTS={switches} was killed; repeat the command to resume")
        reached, active = (
            sorted({int(id) for id in re.findall(rf"^mutant (\d+) {what}$", done.stderr, re.M)})
            for what in ("reached", "active")
        )
        if not done.stdout:
            if -done.returncode == signal.SIGXCPU:
                return Run("unknown", "sim ended with SIGXCPU", "", reached, active)
            return Run("invalid", f"sim ended with status {done.returncode} and no verdict", "", reached, active)
        outcome = json.loads(done.stdout)
        why = outcome.get("why") or next(iter(outcome.get("records", [])), "")
        description = " ".join(f"{outcome.get('property', outcome['verdict'])}: {why}".split())[:200]
        return Run(outcome["verdict"], description, outcome["fingerprint"], reached, active)


def digest(value):
    return hashlib.sha256(repr(value).encode()).hexdigest()[:12]


def write_json(path, value):
    """Writes a file atomically, so that an interruption leaves no partial result."""
    partial = path.with_suffix(".partial")
    partial.write_text(json.dumps(value))
    partial.replace(path)


def prepare(args):
    """Builds the simulator of a draw unless it exists. Returns it with its mutants, by id."""
    workspace = Workspace(args.dir, args.jobs)
    drawn = mutation.draw(ROOT, CRATE, args.draw)
    tool = [Path(__file__).with_name(name).read_bytes() for name in ("mutation.py", "switch.rs")]
    directory = args.dir / f"draw-{args.draw}-{digest((args.count, workspace.sources, tool))}"
    directory.mkdir(exist_ok=True)
    print(f"draw {args.draw}: {args.count} of {len(drawn)} places in core, in {directory}")
    simulator = Simulator(directory)
    selection = directory / "mutants.json"
    if not selection.exists():
        mutants = workspace.select(drawn, args.count)
        shutil.copy(workspace.build(mutants), simulator.binary)
        write_json(selection, [mutant.id for mutant in mutants])
    ids = json.loads(selection.read_text())
    for mutant in drawn[: ids[-1]]:
        if mutant.id not in ids:
            print(f"{'does not compile':16} {mutant.id:3}  {mutant}")
    return simulator, {id: drawn[id] for id in ids}


def report(simulator, mutants, seeds, always_after, pool):
    baselines = dict(zip(seeds, pool.map(lambda seed: simulator.simulate(seed, []), seeds)))
    invalid = [seed for seed in seeds if baselines[seed].verdict != "valid"]
    for seed in invalid:
        print(f"seed {seed} does not count, because it fails without a mutant: {baselines[seed].description}")
    totals = collections.Counter()
    for score in score_all(mutants, baselines, simulator.simulate, always_after, pool.map):
        totals[score.result()] += 1
        print(f"{score.result():16} {score.id:3}  {mutants[score.id]}\n{'':22}{score.detail()}".rstrip())
    print(f"replay: MUTANTS=NUMBER {simulator.binary} --seed SEED")
    counts = ", ".join(f"{result} {totals[result]}" for result in RESULTS)
    print(f"{len(mutants)} random mutants, {len(seeds) - len(invalid)} valid seeds from {seeds[0]}: {counts}")


def main():
    default_dir = Path(tempfile.gettempdir(), "gamekeeper-random-mutants")
    parser = argparse.ArgumentParser(prog="ci/random-mutants.sh", description=__doc__)
    parser.add_argument("--draw", type=int, required=True, help="draw the mutants from this seed")
    parser.add_argument("--count", type=int, default=60, help="draw this many mutants (default: %(default)s)")
    parser.add_argument("--seeds", type=int, default=80, help="give each this many seeds (default: %(default)s)")
    parser.add_argument("--first", type=int, help="start at this seed (default: that of the draw)")
    parser.add_argument("--always-after", type=int, metavar="N", help="assume that a mutant fails every seed if it fails the first N")
    parser.add_argument("--jobs", type=int, default=os.cpu_count(), help="use this many CPUs (default: all)")
    parser.add_argument("--dir", type=Path, default=default_dir, help="keep builds and results here (default: %(default)s)")
    args = parser.parse_args()
    first = args.draw if args.first is None else args.first
    if min(args.count, args.seeds, args.jobs) < 1 or first < 0:
        parser.error("--count, --seeds and --jobs must be positive, and no seed may be negative")
    args.dir = args.dir.resolve()
    args.dir.mkdir(parents=True, exist_ok=True)
    # All draws share one copy.
    with open(args.dir / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        simulator, mutants = prepare(args)
    with ThreadPoolExecutor(args.jobs) as pool:
        report(simulator, mutants, range(first, first + args.seeds), args.always_after or args.seeds, pool)


if __name__ == "__main__":
    try:
        main()
    except (OSError, RuntimeError, SyntaxError, subprocess.CalledProcessError) as error:
        sys.exit(f"random-mutants.sh: {error}")
    except KeyboardInterrupt:
        sys.exit("random-mutants.sh: interrupted; repeat the command to resume")
