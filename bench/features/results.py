"""The costs of the features, their limits, and their tables."""

from dataclasses import dataclass, field
from statistics import median

from report import format_number, format_table

# Ten times the size may cost this much more per unit.
GROWTH_MAX = 2
# The limit if the job of one unit grows with the size. docs/server/performance.md gives the reasons.
PROPORTIONAL = 10
# A ratio to ZooKeeper counts only if each system has used this CPU time in each round.
COMPARABLE_SECONDS_MIN = 1


@dataclass
class Cost:
    """The CPU time of one round, and the units of work that it did."""

    seconds: float = 0
    units: int = 0


@dataclass
class Row:
    """The lists have one entry per size. Those of `ours` and `theirs` have one per round."""

    name: str
    unit: str
    size: int
    size_unit: str
    growth_max: float
    is_server: bool
    ours: list[list[Cost]] = field(default_factory=list)
    theirs: list[list[Cost]] = field(default_factory=list)
    memory_bytes: list[int] = field(default_factory=list)

    def growth(self) -> float:
        usual, large = map(median_us, self.ours)
        return large / usual

    def find_problems(self) -> list[str]:
        problems = []
        if self.growth() > self.growth_max:
            problems.append(f"{self.name}: ten times the size costs {self.growth():.1f} times as much per {self.unit}")
        for ours, theirs in zip(self.ours, self.theirs):
            if theirs and is_comparable(ours + theirs) and (ratio := median_us(ours) / median_us(theirs)) > 1:
                problems.append(f"{self.name}: takes {ratio:.2f} times ZooKeeper's CPU time")
        return problems


def median_us(rounds: list[Cost]) -> float:
    return median(cost.seconds / cost.units for cost in rounds) * 1e6


def is_comparable(rounds: list[Cost]) -> bool:
    return all(cost.seconds >= COMPARABLE_SECONDS_MIN for cost in rounds)


def format_ratio(ours: list[Cost], theirs: list[Cost]) -> str:
    ratio = f"{median_us(ours) / median_us(theirs):.2f}"
    return ratio if is_comparable(ours + theirs) else f"({ratio})"


def format_row(row: Row) -> list[str]:
    sizes = [row.size, 10 * row.size]
    cells = [
        row.name + (" †" if row.growth_max > GROWTH_MAX else ""),
        f"{row.size:,} {row.size_unit}",
        row.unit,
        " / ".join(format_number(median_us(rounds), digits=2) for rounds in row.ours),
        " / ".join(format_number(peak / size / 1024, digits=2) for peak, size in zip(row.memory_bytes, sizes)),
    ]
    if row.is_server:
        cells.append(" / ".join(format_ratio(ours, theirs) for ours, theirs in zip(row.ours, row.theirs) if theirs))
    return cells


def format_tables(rows: list[Row]) -> str:
    columns = ["Usual size", "Unit", "CPU µs per unit, 1× / 10×", "KiB per size, 1× / 10×"]
    tables = []
    if server := [format_row(row) for row in rows if row.is_server]:
        tables.append(format_table(["Server", *columns, "Ratio to ZooKeeper, 1× / 10×"], server))
    if tools := [format_row(row) for row in rows if not row.is_server]:
        tables.append(format_table(["Tools", *columns], tools))
    return "\n".join(tables)
