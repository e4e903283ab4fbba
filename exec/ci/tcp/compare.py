"""Compares TCP in sim-exec with Linux. Exits with 1 if a sequence differs, unless --report is given."""

import argparse
import json
import re
import sys
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import NamedTuple

import native
import rounds
import simulated

# A native round mostly waits.
CONCURRENT_ROUNDS = 32
# Load can delay a native round, so a difference counts only if it appears this many times.
NATIVE_ATTEMPTS = 3
# Timers race on Linux, so a sequence agrees if one of this many simulated runs reproduces it.
TIMINGS = 20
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
    return results


def first_difference(round_, number, linux, model):
    assert linux and model, "every sequence has observations"
    for point in sorted(linux.keys() | model.keys()):
        if linux.get(point) != model.get(point):
            return Difference(round_, number, point, linux.get(point, "missing"), model.get(point, "missing"))
    return None


def transcribe(round_, sequence, results):
    """Returns a line for the unit test, with `;` between the steps.

    A step has a call (`c:send`, `s:send=EPIPE`) or a fault with the ends on its machine (`kill@s`),
    and then the events that have changed (`c=IN|RDHUP`).
    """
    is_accepted = bool(sequence.steps[rounds.SETUP_STEPS - 1])
    steps = [] if is_accepted else ["unaccepted"]
    events = dict.fromkeys(OTHER_END if is_accepted else ["client"], "none")
    for step in range(rounds.SETUP_STEPS, len(sequence.steps)):
        words = []
        if fault := round_.faults.get(step):
            words.append(
                fault.kind + "@" + "".join(end[0] for end, at in sequence.machines.items() if at == fault.machine)
            )
        for end, call in sequence.steps[step].items():
            if result := results.get(Point(step, "call", end)):
                words.append(f"{end[0]}:{call}={result}".removesuffix("=ok"))
        for end, before in events.items():
            events[end] = results.get(Point(step, "poll", end), before)
            if events[end] != before:
                words.append(f"{end[0]}={events[end]}")
        steps.append(" ".join(words))
    return ";".join(steps)


def record(seeds, out):
    """Yields the first native result of each sequence as a line."""
    for seed in seeds:
        round_ = rounds.generate(seed)
        results = parse(round_, (out / str(seed) / "linux-0.txt").read_text())
        for number, sequence in enumerate(round_.sequences):
            yield transcribe(round_, sequence, results[number]) + "\n"


def compare(seed, arguments, simulator):
    """Runs a round, and returns its differences. `simulator` is the executor for simulated runs."""
    round_ = rounds.generate(seed)
    program = arguments.out.resolve() / str(seed) / "round.json"
    program.parent.mkdir(parents=True, exist_ok=True)
    program.write_text(json.dumps(asdict(round_)))
    numbers = range(len(round_.sequences))
    for attempt in range(1 if arguments.reuse else NATIVE_ATTEMPTS):
        saved = program.with_name(f"linux-{attempt}.txt")
        if not (arguments.reuse and saved.exists()):
            saved.write_text(native.run(round_, program))
        linux = parse(round_, saved.read_text())
        differences = {}
        for timing in range(TIMINGS):
            trace = simulator.submit(simulated.run, round_, numbers, timing, program.parent, arguments.sim.resolve())
            model = parse(round_, trace.result())
            found = {it: first_difference(round_, it, linux[it], model[it]) for it in numbers}
            differences = found | differences
            numbers = [number for number in numbers if found[number]]
            if not numbers:
                return []
    return [differences[number] for number in numbers]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--sim", type=Path, required=True, help="use this sim-exec")
    parser.add_argument("--out", type=Path, required=True, help="write the observations and runs here")
    parser.add_argument("--rounds", type=int, default=16, help="run this many rounds")
    parser.add_argument("--first", type=int, default=0, help="start at this seed")
    parser.add_argument("--reuse", action="store_true", help="use the first native results in --out again")
    parser.add_argument("--report", action="store_true", help="list the differences without failing")
    parser.add_argument("--record", type=Path, help="write the native results here, for the unit test")
    arguments = parser.parse_args()
    seeds = range(arguments.first, arguments.first + arguments.rounds)
    with ThreadPoolExecutor(1) as simulator, ThreadPoolExecutor(CONCURRENT_ROUNDS) as pool:
        differences = [
            it for found in pool.map(lambda seed: compare(seed, arguments, simulator), seeds) for it in found
        ]
    if arguments.record:
        arguments.record.write_text("".join(record(seeds, arguments.out)))
    print(
        f"{len(seeds) * rounds.SEQUENCES} sequences from seed {arguments.first}: {len(differences)} differ from Linux"
    )
    for difference in differences:
        print(difference)
    return 1 if differences and not arguments.report else 0


if __name__ == "__main__":
    sys.exit(main())
