"""The figures that client.py measures, and the rules that compare them. A lower value is always better.

A run maps each figure's name to its value. `ours`, `recorded` and `zookeeper` are lists with one run per seed.
"""

import statistics
from dataclasses import dataclass


@dataclass(frozen=True)
class Figure:
    """A measurement, which docs/server/availability.md defines under its label."""

    name: str
    label: str
    # One system is worse than the other if it exceeds the other's value by both the margin and the factor.
    margin: float
    # The increase over our own recorded value that a different schedule may cause, without and with jitter.
    tolerance: float
    jitter_tolerance: float
    factor: float = 1.5

    def summarise(self, runs):
        """Returns the median of the seeds, but the largest overlap, because no run may have one."""
        values = [run[self.name] for run in runs]
        return max(values) if self is OVERLAP else statistics.median(values)

    def subtract(self, runs, others):
        return round(self.summarise(runs) - self.summarise(others), 2)

    def is_worse(self, runs, others):
        has_factor = self.summarise(runs) >= self.factor * self.summarise(others)
        return has_factor and self.subtract(runs, others) >= self.margin


GAP = Figure("gap", "write gap", margin=2, tolerance=0.6, jitter_tolerance=2, factor=1)
READ_STALL = Figure("read_stall", "read stall", margin=3, tolerance=2, jitter_tolerance=10)
DROPS = Figure("drops", "disconnections", margin=3, tolerance=2, jitter_tolerance=4)
EXPIRED = Figure("expired", "expired sessions", margin=1, tolerance=0, jitter_tolerance=0)
OVERLAP = Figure("overlap", "lock overlap", margin=0.5, tolerance=0, jitter_tolerance=0)
FIGURES = [
    GAP,
    Figure("write_stall", "write stall", margin=3, tolerance=2, jitter_tolerance=6),
    READ_STALL,
    # This figure varies the most, because only one client opens sessions.
    Figure("open_stall", "session stall", margin=5, tolerance=10, jitter_tolerance=15),
    DROPS,
    EXPIRED,
    Figure("dead10", "dead 10 s lock", margin=5, tolerance=3, jitter_tolerance=12, factor=1),
    Figure("dead30", "dead 30 s lock", margin=10, tolerance=3, jitter_tolerance=12, factor=1),
    Figure("stale", "staleness", margin=3, tolerance=2, jitter_tolerance=4),
    OVERLAP,
]


def find_failures(plan, ours, recorded, zookeeper):
    """Yields a message for each figure that fails the plan."""
    for figure in FIGURES:
        tolerance = figure.jitter_tolerance if plan.has_jitter else figure.tolerance
        increase = figure.subtract(ours, recorded)
        is_worse = figure.is_worse(ours, zookeeper)
        if figure is OVERLAP and figure.summarise(ours) > 0:
            reason = "a holder was connected after its lock had gone"
        elif figure is GAP and is_worse:
            reason = f"writes stopped for at least {GAP.margin} s longer than with ZooKeeper"
        # Half of the tolerance remains, because a recorded value may lie just below the margin.
        elif is_worse and not figure.is_worse(recorded, zookeeper) and increase > tolerance / 2:
            reason = "newly worse than ZooKeeper"
        elif increase > tolerance:
            reason = "worse than recorded"
        else:
            continue
        yield (
            f"{reason}: {figure.label} {figure.summarise(ours):g} "
            f"(recorded {figure.summarise(recorded):g}, ZooKeeper {figure.summarise(zookeeper):g})"
        )


def format_table(plans, our_runs, zookeeper_runs):
    """Returns the book's table of the plans that both systems have recorded. The runs are keyed by plan name."""
    lines = [
        "| Plan | Fault | Write gap | Disconnections | Gamekeeper is worse in | Gamekeeper is better in |",
        "|---|---|--:|--:|---|---|",
    ]
    for plan in plans:
        if plan.name in our_runs and plan.name in zookeeper_runs:
            lines.append(format_row(plan, our_runs[plan.name], zookeeper_runs[plan.name]))
    return "\n".join(lines)


def format_pair(figure, ours, zookeeper):
    return f"{figure.summarise(ours):g} / {figure.summarise(zookeeper):g}"


def format_readme_cells(ours, zookeeper):
    """Returns the figures of a plan as the README's table has them, without emphasis."""
    gap, stall, drops = (format_pair(figure, ours, zookeeper) for figure in (GAP, READ_STALL, DROPS))
    return f"| {gap} s | {stall} s | {drops} |"


def format_row(plan, ours, zookeeper):
    def format_entry(figure):
        return figure.label if figure in (GAP, DROPS) else f"{figure.label} ({format_pair(figure, ours, zookeeper)})"

    worse = ", ".join(format_entry(figure) for figure in FIGURES if figure.is_worse(ours, zookeeper))
    better = ", ".join(format_entry(figure) for figure in FIGURES if figure.is_worse(zookeeper, ours))
    gap, drops = (format_pair(figure, ours, zookeeper) for figure in (GAP, DROPS))
    return f"| `{plan.name}` | {plan.description} | {gap} | {drops} | {worse} | {better} |"
