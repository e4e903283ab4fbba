"""Decides with as few runs as possible which mutants the tests kill, and which of the others the seeds kill."""

from dataclasses import dataclass, field

TESTS, SEEDS, SURVIVED, NOT_REACHED, NOT_RUN = RESULTS = (
    "killed by tests",
    "killed by seeds",
    "survived",
    "not reached",
    "not run",
)
# A mutant gets no further seeds after this many runs without a verdict, because each can take minutes.
INCONCLUSIVE_MAX = 2
# A test spreads its mutants over as many groups as it can run in this time, because mutants in a group can hide each other.
GROUPS_CPU_S = 0.3


@dataclass
class Run:
    # "valid", "invalid", or another verdict of `sim`.
    verdict: str
    description: str = ""
    fingerprint: str = ""
    # The mutants whose code ran, and those that could behave differently from the original there.
    reached: list = field(default_factory=list)
    active: list = field(default_factory=list)
    cpu_s: float = 0
    wall_s: float = 0


@dataclass
class Score:
    """What is known about one mutant."""

    id: str
    is_reached: bool = False
    has_passed_tests: bool = False
    # The number of tests in which the mutant is active.
    tests: int = 0
    failed_test: str = ""
    failed_seed: str = ""
    # The seeds that the mutant has passed, those among them in which it was active, and those whose run it changed.
    seeds: int = 0
    active_seeds: int = 0
    changed_seeds: int = 0
    inconclusive: list = field(default_factory=list)

    def add_seed(self, seed, run, baseline):
        if run.verdict == "invalid":
            self.failed_seed = f"seed {seed}: {run.description}"
        elif run.verdict == "valid":
            self.seeds += 1
            self.active_seeds += self.id in run.active
            self.changed_seeds += run.fingerprint != baseline.fingerprint
        else:
            self.inconclusive.append(f"seed {seed}: {run.description}")

    def needs_seeds(self):
        return self.result() in (SURVIVED, NOT_REACHED) and len(self.inconclusive) < INCONCLUSIVE_MAX

    def is_quiet(self):
        """Whether the next run will probably equal the baseline."""
        return self.active_seeds >= 4 * self.changed_seeds and not self.inconclusive

    def result(self):
        if self.failed_test:
            return TESTS
        if self.failed_seed:
            return SEEDS
        if not self.has_passed_tests:
            return NOT_RUN
        return SURVIVED if self.is_reached else NOT_REACHED

    def detail(self):
        if self.result() != SURVIVED:
            return self.failed_test or self.failed_seed
        text = f"active in {self.tests} tests and {self.active_seeds} of {self.seeds} seeds, changed {self.changed_seeds} runs"
        if self.inconclusive:
            text += f"; no verdict in {self.inconclusive[0]}"
        return text


def find_killed(execute, baseline, ids):
    """Returns those of the mutants that fail a test on their own. `execute(ids)` runs the test, and returns a Run."""
    count = max(1, int(GROUPS_CPU_S / max(baseline.cpu_s, 0.001)))
    # Neighbours in the source go to different groups, because they are the most likely to cancel each other.
    groups = [ids[first::count] for first in range(min(count, len(ids)))]
    killed = []
    while groups:
        group = groups.pop()
        run = execute(group)
        if run.verdict == "valid":
            # Another mutant may have kept the test from their code.
            hidden = [id for id in group if id not in run.active]
            if 0 < len(hidden) < len(group):
                groups.append(hidden)
        elif len(group) > 1:
            # A mutant that was not active cannot have caused the failure.
            active = [id for id in group if id in run.active] or group
            groups += filter(None, [[id for id in group if id not in active], active[0::2], active[1::2]])
        # The control and the repetition keep a flaky test from raising the score.
        elif group[0] in run.active and execute([]).verdict == "valid" and execute(group).verdict != "valid":
            killed += group
    return killed


def run_seed(simulate, seed, baseline, scores, parallel_map=map):
    """Gives one valid seed to each mutant that needs it. `simulate(seed, ids)` returns a Run.

    Mutants share a run only if it equals the baseline, because one that changes the run could hide another.
    """

    def run_group(group):
        """Returns the groups that remain to be run."""
        run = simulate(seed, [score.id for score in group])
        is_unchanged = run.verdict == "valid" and run.fingerprint == baseline.fingerprint
        if len(group) == 1:
            done = group
        else:
            done = [score for score in group if is_unchanged and score.id in run.active]
        for score in done:
            score.add_seed(seed, run, baseline)
        rest = sorted(
            (score for score in group if score not in done), key=lambda it: (-it.changed_seeds, it.active_seeds)
        )
        return [rest] if done else [rest[: len(rest) // 2], rest[len(rest) // 2 :]]

    due = []
    for score in filter(Score.needs_seeds, scores):
        score.is_reached |= score.id in baseline.reached
        if score.id in baseline.active:
            due.append(score)
        else:
            score.add_seed(seed, baseline, baseline)
    groups = [[score for score in due if score.is_quiet()]] + [[score] for score in due if not score.is_quiet()]
    while groups:
        groups = [group for rest in parallel_map(run_group, filter(None, groups)) for group in rest]
