"""Compares TCP in sim-exec with Linux. Exits with 1 if they differ in a way that expected.py does not list."""

import argparse
import json
import re
import sys
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import NamedTuple

import expected
import native
import rounds
import simulated

# A native round mostly waits.
CONCURRENT_ROUNDS = 32
# Load can delay a native round, so a difference counts only if it appears this many times.
NATIVE_ATTEMPTS = 3
OTHER_END = {"client": "server", "server": "client"}


class Point(NamedTuple):
    """Where in a sequence something is observed. `kind` is `call` or `poll`."""

    step: int
    kind: str
    end: str


@dataclass
class Difference:
    """The first observation in which two executions of a sequence differ."""

    round: rounds.Round
    number: int
    point: Point
    linux: str
    model: str

    @property
    def sequence(self):
        return self.round.sequences[self.number]

    def history(self):
        """Returns the events so far, as seen by the end that differs: `we:send`, `they:kill`, `cut`."""
        events = ["local"] if len(set(self.sequence.machines.values())) == 1 else []
        for step, calls in enumerate(self.sequence.steps[: self.point.step + 1]):
            events += [f"{'we' if end == self.point.end else 'they'}:{call}" for end, call in calls.items()]
            if fault := self.round.faults.get(step):
                actor = "we" if fault.machine == self.sequence.machines[self.point.end] else "they"
                events.append(fault.kind if fault.kind in ("cut", "heal") else f"{actor}:{fault.kind}")
        return " ".join(events)

    def __str__(self):
        place = f"round {self.round.seed}, sequence {self.number}"
        return f"{place}: {self.history()} => {self.point.kind}: Linux {self.linux}, model {self.model}"


def parse(round_, output):
    """Returns the results by sequence and point.

    Byte counts depend on buffer sizes, so a drain only states whether all data has arrived so far.
    """
    lines = re.findall(r"observed (\d+) (\d+) (\w+) (\w+) (\S+) (\d+) (\d+)", output)
    results = defaultdict(dict)
    totals = Counter()
    for number, step, end, kind, result, sent, received in sorted(lines, key=lambda line: int(line[1])):
        totals[number, end] = int(sent)
        if kind == "call" and round_.sequences[int(number)].steps[int(step)][end] == "drain":
            result += "+all" if int(received) == totals[number, OTHER_END[end]] else "+part"
        results[int(number)][Point(int(step), kind, end)] = result
    assert len(results) == len(round_.sequences), "every sequence has observations"
    return results


def first_difference(round_, number, linux, model):
    for point in sorted(linux.keys() | model.keys()):
        if linux.get(point) != model.get(point):
            return Difference(round_, number, point, linux.get(point, "missing"), model.get(point, "missing"))
    return None


def compare(seed, arguments, simulator):
    """Runs a round, and returns its differences. `simulator` is the executor for simulated runs."""
    round_ = rounds.generate(seed)
    program = arguments.out.resolve() / str(seed) / "round.json"
    program.parent.mkdir(parents=True, exist_ok=True)
    program.write_text(json.dumps(asdict(round_)))
    trace = simulator.submit(simulated.run, round_, program, arguments.sim.resolve())
    explained = []
    numbers = range(len(round_.sequences))
    for attempt in range(1 if arguments.reuse else NATIVE_ATTEMPTS):
        saved = program.with_name(f"linux-{attempt}.txt")
        if not (arguments.reuse and saved.exists()):
            saved.write_text(native.run(round_, program))
        linux = parse(round_, saved.read_text())
        model = parse(round_, trace.result())
        found = [it for number in numbers if (it := first_difference(round_, number, linux[number], model[number]))]
        explained += filter(expected.explain, found)
        unexplained = [it for it in found if not expected.explain(it)]
        numbers = [it.number for it in unexplained]
        if not numbers:
            break
    return explained + unexplained


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--sim", type=Path, required=True, help="use this sim-exec")
    parser.add_argument("--out", type=Path, required=True, help="write the observations and runs here")
    parser.add_argument("--rounds", type=int, default=16, help="run this many rounds")
    parser.add_argument("--first", type=int, default=0, help="start at this seed")
    parser.add_argument("--reuse", action="store_true", help="use the first native results in --out again")
    arguments = parser.parse_args()
    seeds = range(arguments.first, arguments.first + arguments.rounds)
    with ThreadPoolExecutor(1) as simulator, ThreadPoolExecutor(CONCURRENT_ROUNDS) as pool:
        differences = [it for found in pool.map(lambda seed: compare(seed, arguments, simulator), seeds) for it in found]
    reasons = Counter(map(expected.explain, differences))
    unexpected = reasons.pop(None, 0)
    print(f"{len(seeds) * rounds.SEQUENCES} sequences: {reasons.total()} expected differences, {unexpected} unexpected")
    for reason, count in reasons.most_common():
        print(f"{count:6} {reason}")
    for difference in differences:
        if not expected.explain(difference):
            print(difference)
    return 1 if unexpected else 0


if __name__ == "__main__":
    sys.exit(main())
