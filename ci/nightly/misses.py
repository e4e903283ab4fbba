"""Decides when missed service levels fail a nightly run.

A service level predicts a deadline or a server's health, so a rare miss is as likely a wrong prediction as a bug.
"""

from collections.abc import Iterator

from history import Entry, History

# A service level fails a nightly run if this many of its runs miss it,
RUNS_TO_FAIL = 5
# or if it has been missed in this many nightly runs in a row.
NIGHTS_TO_FAIL = 3


def list_open(history: History) -> list[Entry]:
    """Returns the entries of missed service levels that are listed neither as known nor as fixed."""
    return [entry for entry in history.list_unfixed(is_known=False) if entry.first.service_level]


def count_runs(history: History, entry: Entry) -> int:
    """Counts the misses of an entry in all nightly runs. The entry proves one, even if its night's file is lost."""
    return max(1, sum(night.count_runs({entry.id}) for night in history.nights.values()))


def summarise(history: History) -> str | None:
    count = sum(count_runs(history, entry) for entry in list_open(history))
    if not count:
        return None
    return "1 open miss of a service level" if count == 1 else f"{count} open misses of service levels"


def list_problems(history: History, run_started: float) -> Iterator[str]:
    """Yields the reasons to fail the nightly run that has started at this time."""
    if run_started not in history.nights:
        return
    nights = [night for started, night in sorted(history.nights.items()) if started <= run_started]
    entries = list_open(history)
    for name in sorted({str(entry.first.service_level) for entry in entries}):
        ids = {entry.id for entry in entries if entry.first.service_level == name}
        counts = [night.count_runs(ids) for night in nights[-NIGHTS_TO_FAIL:]]
        if counts[-1] >= RUNS_TO_FAIL:
            yield f"The service level `{name}` was missed by {counts[-1]} runs."
        elif len(counts) == NIGHTS_TO_FAIL and all(counts):
            yield f"The service level `{name}` was missed in {NIGHTS_TO_FAIL} nightly runs in a row."
