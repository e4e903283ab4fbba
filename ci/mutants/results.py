"""Reads the results of sweeps for ci/mutants.sh, and prints rows with tab-separated columns.

results.py invalid DIRECTORY
    list the invalid runs of a sweep
results.py regression DIRECTORY TESTED COUNT INVARIANT
    compare the sweeps DIRECTORY/mutated and DIRECTORY/unmutated
"""

import json
import sys
from collections import Counter
from pathlib import Path

# A scenario is fragile if all seeds of CI miss the bug with a higher probability than this
# once an edit has shifted their schedules. Scenarios aim at 1%. The gap keeps the sampling error of a
# short sweep from failing the check.
MISS_PROBABILITY_MAX = 0.25


def read_runs(directory):
    """Returns the runs with a result in the order in which they ended, or none if the sweep did not start."""
    path = directory / "results.jsonl"
    lines = path.read_text().splitlines() if path.exists() else []
    return [run for run in map(json.loads, lines) if "verdict" in run and not run.get("has_no_result")]


def describe(run):
    """Returns the violated property and the symptom of an invalid run, on one line."""
    symptom = run.get("symptom", {})
    text = symptom.get("text") or symptom.get("location", "")
    return " ".join([run["property"] + ":", *text.split()])


def list_invalid(directory):
    """Prints the seed, the scenario and the failure of each invalid run."""
    for run in read_runs(directory):
        if run["verdict"] == "invalid":
            print(run["seed"], run.get("scenario", "-"), describe(run), sep="\t")


def check_regression(directory, tested, count, invariant):
    """Prints how many seeds catch the mutant, and returns whether the scenario is a reliable test.

    Both sweeps ran the first `count` seeds, and CI runs the first `tested` of them.
    Only a violation of `invariant` catches the mutant, so that another check cannot hide a dead one.
    """
    mutated = read_runs(directory / "mutated")
    unmutated = read_runs(directory / "unmutated")
    valid = {run["seed"] for run in unmutated if run["verdict"] == "valid"}
    broken = set(range(tested)) - valid
    broken |= {run["seed"] for run in unmutated if run["verdict"] == "invalid"}
    failed = [run for run in mutated if run["verdict"] == "invalid" and run["seed"] in valid]
    caught = [run for run in failed if run["property"] == invariant]
    reported_by_test = sorted({run["property"] for run in failed if run["seed"] < tested})
    caught_by_test = sum(run["seed"] < tested for run in caught)
    miss_probability = (1 - len(caught) / count) ** tested

    problem = None
    if len(mutated) != count or len(unmutated) != count:
        problem = "INCOMPLETE: a sweep did not finish"
    elif broken:
        problem = f"BROKEN: seed {min(broken)} is not valid without the mutant"
    elif reported_by_test and not caught_by_test:
        others = ", ".join(reported_by_test)
        problem = f"OTHER INVARIANT: {others} instead of {invariant}; fix the check or the header"
    elif not caught_by_test:
        problem = "STALE: CI passes with the mutant; renew the scenario"
    elif miss_probability > MISS_PROBABILITY_MAX:
        problem = f"FRAGILE: {miss_probability:.0%} of the schedules hide the bug from CI; renew the scenario"
    verdict = problem or Counter(map(describe, caught)).most_common(1)[0][0]
    print(f"{caught_by_test}/{tested}", f"{len(caught)}/{count}", verdict, sep="\t")
    return problem is None


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["invalid", directory]:
            list_invalid(Path(directory))
        case ["regression", directory, tested, count, invariant]:
            sys.exit(0 if check_regression(Path(directory), int(tested), int(count), invariant) else 1)
        case _:
            sys.exit(__doc__)
