"""Decides with as few runs as possible which mutants the seeds find."""

from dataclasses import dataclass, field

FOUND, ALWAYS, TIMED_OUT, SURVIVED, NOT_REACHED = RESULTS = ("found", "fails every seed", "timed out", "survived", "not reached")
# A mutant gets no further seeds once this many of its runs have exceeded the CPU limit, because it could take hours.
TIMEOUTS_MAX = 2


@dataclass
class Run:
    # A verdict of `sim`. A crash of `sim` itself is "invalid", and exceeding the CPU limit is "unknown".
    verdict: str
    description: str
    fingerprint: str
    # The mutants whose code ran, and those that could behave differently from the original there.
    reached: list
    active: list


@dataclass
class Score:
    """What is known about one mutant."""

    id: int
    is_reached: bool
    # The seeds in which the mutant is active. In all others, the run equals the baseline.
    seeds: list
    has_passed: bool
    # After this many runs without a valid one, a failing mutant is assumed to fail every seed.
    always_after: int
    first_failure: str = ""
    runs: int = 0
    # The runs that differed from the baseline.
    changed: int = 0
    # The runs that were neither valid nor invalid. They do not count as failures.
    inconclusive: list = field(default_factory=list)

    def add(self, seed, run, baseline):
        self.runs += 1
        self.changed += not is_unchanged(run, baseline)
        if run.verdict == "invalid":
            self.first_failure = self.first_failure or f"seed {seed}: {run.description}"
        elif run.verdict == "valid":
            self.has_passed = True
        else:
            self.inconclusive.append(f"seed {seed}: {run.description}")

    def is_quiet(self):
        """Whether the next run will probably equal the baseline."""
        return self.runs > 4 * self.changed

    def result(self):
        """Returns one of RESULTS, or None if that needs more runs."""
        if self.first_failure and self.has_passed:
            return FOUND
        if self.first_failure and self.runs >= min(self.always_after, len(self.seeds)):
            return ALWAYS
        if sum("SIGXCPU" in run for run in self.inconclusive) >= TIMEOUTS_MAX:
            return ALWAYS if self.first_failure else TIMED_OUT
        if self.runs < len(self.seeds):
            return None
        return SURVIVED if self.is_reached else NOT_REACHED

    def detail(self):
        if self.result() == ALWAYS:
            return f"{self.runs} seeds tried; {self.first_failure}"
        if self.first_failure or not self.is_reached:
            return self.first_failure
        text = f"active in {len(self.seeds)} seeds, changed the run in {self.changed}"
        if self.inconclusive:
            text += f"; {len(self.inconclusive)} inconclusive, first {self.inconclusive[0]}"
        return text


def is_unchanged(run, baseline):
    return run.verdict == "valid" and run.fingerprint == baseline.fingerprint


def run_group(simulate, seed, baseline, group):
    """Runs mutants together. That counts only if the run equals the baseline, because a mutant that
    changes the run could hide another one. Otherwise the group is split."""
    run = simulate(seed, [score.id for score in group])
    if len(group) == 1 or (is_unchanged(run, baseline) and all(score.id in run.active for score in group)):
        for score in group:
            score.add(seed, run, baseline)
        return
    group = sorted(group, key=lambda score: score.changed)
    for half in (group[: len(group) // 2], group[len(group) // 2 :]):
        run_group(simulate, seed, baseline, half)


def score_all(ids, baselines, simulate, always_after, parallel_map=map):
    """Yields the score of each mutant as soon as it is final.

    `baselines` has the run without mutants for each seed, and `simulate(seed, ids)` returns a Run.
    """
    valid = {seed: run for seed, run in baselines.items() if run.verdict == "valid"}
    if not valid:
        raise RuntimeError("no seed is valid without a mutant")
    pending = []
    for id in ids:
        seeds = [seed for seed, run in valid.items() if id in run.active]
        is_reached = any(id in run.reached for run in valid.values())
        pending.append(Score(id, is_reached, seeds, has_passed=len(seeds) < len(valid), always_after=always_after))
    for seed, baseline in valid.items():
        due = [score for score in pending if seed in score.seeds]
        groups = [[score for score in due if score.is_quiet()]] + [[score] for score in due if not score.is_quiet()]
        list(parallel_map(lambda group: run_group(simulate, seed, baseline, group), filter(None, groups)))
        yield from (score for score in pending if score.result())
        pending = [score for score in pending if not score.result()]
