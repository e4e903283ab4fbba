"""Records which runs of each nightly run have missed a service level.

Each nightly run has a file of its own, so that the union of two copies of the history is complete.
"""

import json
from dataclasses import asdict, dataclass, field
from pathlib import Path

from jobs import write_atomically


@dataclass
class Miss:
    """The runs in one results file that have missed a service level with the same symptom."""

    # The id of the symptom's entry in the history.
    entry: str
    runs: int


@dataclass
class Night:
    """A nightly run that has results. One without misses ends a series of nights with misses."""

    run_started: float
    # By the command that replays the first of the runs.
    misses: dict[str, Miss] = field(default_factory=dict)

    @staticmethod
    def load(path: Path) -> "Night":
        stored = json.loads(path.read_text())
        misses = {command: Miss(miss["entry"], int(miss["runs"])) for command, miss in dict(stored["misses"]).items()}
        return Night(float(stored["run_started"]), misses)

    def add(self, command: str, miss: Miss) -> None:
        # A job that is repeated runs the same seeds, but may not get as far.
        earlier = self.misses.get(command, miss)
        self.misses[command] = Miss(miss.entry, max(miss.runs, earlier.runs))

    def count_runs(self, entries: set[str]) -> int:
        return sum(miss.runs for miss in self.misses.values() if miss.entry in entries)

    def save(self, directory: Path) -> None:
        """Writes the file if it is missing or outdated. An unreadable file is kept, for a person to restore."""
        path = directory / f"{self.run_started}.json"
        try:
            if path.exists() and Night.load(path) == self:
                return
        except (ValueError, TypeError, KeyError):
            return
        write_atomically(path, json.dumps(asdict(self), indent=2))
