"""The failures of all nightly runs, and the lists with which a person closes them.

No run removes or closes an entry. Any edit can change what a seed does, so a passing seed proves no fix.
Each entry has a directory of its own, so that an unreadable one does not prevent recording the next failure.
"""

import json
import re
import subprocess
import zlib
from dataclasses import asdict, dataclass, fields, replace
from pathlib import Path

from jobs import OUT, SIM, Job, Plan, Violation, find_results, format_date, read_commit, write_atomically
from nights import Miss, Night

DIRECTORY = Path("runs/nightly-history")
# This file distinguishes a history without failures from a lost one.
BEGINNING = DIRECTORY / "beginning.json"
NIGHTS = DIRECTORY / "nights"
KNOWN = Path("ci/known-failures.txt")
FIXED = Path("ci/fixed-failures.txt")
ENTRY_FILE = "entry.json"
LIST_BYTES_MAX = 1 << 20


@dataclass
class Sighting(Violation):
    """A violation, and the nightly run that has found it."""

    commit: str
    has_changes: bool
    date: str
    run_started: float

    def __post_init__(self):
        for field in fields(self):
            if not isinstance(getattr(self, field.name), field.type):
                raise TypeError(f"`{field.name}` has the wrong type")

    @staticmethod
    def of(violation, plan):
        date = format_date(plan.started)
        return Sighting(
            **asdict(violation), commit=plan.commit, has_changes=plan.has_changes, date=date, run_started=plan.started
        )


@dataclass
class Entry:
    """One distinct failure."""

    first: Sighting
    last: Sighting

    @property
    def id(self):
        """The commit, the seed, and a checksum, because several jobs or runs can share the first two."""
        first = self.first
        checksum = zlib.crc32(f"{first.run_started} {first.signature} {first.position}".encode())
        return f"{first.commit} {first.seed} {checksum:08x}"

    @property
    def directory(self):
        return DIRECTORY / self.id.replace(" ", "-")

    @property
    def shrunk_scenario(self):
        return self.directory / "shrunk.toml"

    @property
    def shrunk_page(self):
        return self.directory / "shrunk.html"

    def save(self):
        write_atomically(self.directory / ENTRY_FILE, json.dumps(asdict(self), indent=2))


def read_list(path):
    """Returns the lines of a list that are not comments. A missing list is empty."""
    if not path.exists():
        return []
    with path.open("rb") as file:
        content = file.read(LIST_BYTES_MAX + 1)
    if len(content) > LIST_BYTES_MAX:
        raise OSError(f"{path} is larger than the limit of {LIST_BYTES_MAX >> 20} MiB")
    try:
        if b"\0" in content:
            raise ValueError("it has a NUL character, as in UTF-16")
        lines = content.decode("utf-8-sig").splitlines()
    except ValueError as error:
        raise OSError(f"{path} must be in UTF-8: {error}") from error
    return [line for line in map(str.strip, lines) if line and not line.startswith("#")]


class History:
    def __init__(self):
        self.entries = []
        # By the time at which each has started.
        self.nights = {}
        # The start of the first run that the history covers, or None if that is not known.
        self.since = None
        # The reasons to fail the run.
        self.problems = []
        self.known = read_list(KNOWN)
        self.fixed = set()
        for line in read_list(FIXED):
            if found := re.match(r"([0-9a-f]+)\s+(\d+)\s+([0-9a-f]{8})\b", line):
                self.fixed.add(" ".join(found.groups()))
            else:
                self.problems.append(
                    f"`{FIXED}` has the line `{line}`; replace it with the line that this page prints."
                )
        self.read()

    def read(self):
        try:
            paths = sorted(DIRECTORY.iterdir()) if DIRECTORY.exists() else []
            paths += sorted(NIGHTS.iterdir()) if NIGHTS in paths else []
        except OSError as error:
            self.report_unreadable(DIRECTORY, error)
            return
        for path in paths:
            if path == NIGHTS or path.name.startswith("."):
                continue
            try:
                if path == BEGINNING:
                    self.since = float(json.loads(path.read_text())["run_started"])
                elif path.parent == NIGHTS:
                    night = Night.load(path)
                    self.nights[night.run_started] = night
                else:
                    stored = json.loads((path / ENTRY_FILE).read_text())
                    self.entries.append(Entry(Sighting(**stored["first"]), Sighting(**stored["last"])))
            except (OSError, ValueError, TypeError, KeyError) as error:
                self.report_unreadable(path, error)
        self.entries.sort(key=lambda entry: entry.first.run_started)

    def report_unreadable(self, path, error):
        self.problems.append(
            f"The history is unreadable at `{path}` ({error}), and may hide a failure. "
            "Restore that path from `history` in an earlier report, or remove it."
        )

    def is_fixed(self, entry):
        return entry.id in self.fixed

    def is_known(self, entry):
        return entry.first.signature.strip() in self.known

    def list_unfixed(self, is_known):
        return [entry for entry in self.entries if not self.is_fixed(entry) and self.is_known(entry) == is_known]

    def record_jobs(self, plan):
        """Adds the violations in the directories of all jobs, even of unfinished ones or of another run than `plan`.

        Call this before removing such a directory. Recording a job again changes nothing.
        """
        stored = {entry.id: entry.last for entry in self.entries}
        # Generated seeds come first, because their commands need no file.
        for directory in sorted(OUT.glob("*/"), key=lambda path: (not path.name.startswith("sweep-"), path)):
            job = Job(directory.name, plan)
            if find_results([job.results]):
                started = read_plan(job).started
                self.nights.setdefault(started, Night(started))
            # An edit can move a panic to another line. Those that have not moved take their entries first.
            places = {entry.last.identity for entry in self.entries}
            for sighting in sorted(read_sightings(job), key=lambda seen: seen.identity not in places):
                self.add(sighting)
        # Saving comes last, so that the page shows every entry even if the disk is full.
        for entry in self.entries:
            is_unreadable = entry.id not in stored and (entry.directory / ENTRY_FILE).exists()
            if entry.last != stored.get(entry.id) and not is_unreadable:
                entry.save()
        for night in self.nights.values():
            night.save(NIGHTS)

    def add(self, sighting):
        # A fixed entry must not absorb the same symptom from a later run.
        entries = [
            entry
            for entry in self.entries
            if not self.is_fixed(entry) or sighting.run_started <= entry.last.run_started
        ]
        entry = find_entry(sighting, entries)
        if entry is None:
            entry = Entry(sighting, sighting)
            self.entries.append(entry)
        elif sighting.run_started > entry.last.run_started:
            entry.last = sighting
        if sighting.service_level:
            self.nights[sighting.run_started].add(sighting.command, Miss(entry.id, sighting.runs))

    def begin_if_missing(self, plan):
        if not BEGINNING.exists():
            self.since = plan.started
            write_atomically(BEGINNING, json.dumps({"run_started": self.since}))


def read_plan(job):
    """Returns the plan of the run that has written a job's directory."""
    status = job.read_status()
    # Without a status, the code that has run is not certain.
    return Plan(**status.plan) if status else replace(job.plan, has_changes=True)


def read_sightings(job):
    """Returns the violations of a job. An unreadable file may hide one, and therefore counts as one."""
    status = job.read_status()
    plan = read_plan(job)
    sightings = [Sighting.of(Violation(**violation), plan) for violation in status.violations] if status else []
    for path in find_results([job.results, job.controls]):
        try:
            summary = json.loads(subprocess.run([SIM, "merge", path, "--json"], capture_output=True).stdout)
            violations = [Violation.of(failure) for failure in summary["failures"] if failure["verdict"] == "invalid"]
        except (OSError, ValueError, KeyError):
            text = f"the results in {path} were unreadable"
            command = f"ci/nightly.sh --first {plan.first} --budget {plan.budget_minutes} --shards {plan.shards} build {job.name} report"
            violations = [Violation(text, position=None, heading=text, seed=plan.first, command=command)]
        # A regression scenario must be valid without its mutant, so a control may not even miss a service level.
        if path.is_relative_to(job.controls):
            violations = [replace(violation, service_level=None) for violation in violations]
        # The report rejects results of another commit, but their violations are real at that commit.
        origin = replace(plan, commit=read_commit(path) or plan.commit)
        sightings += [Sighting.of(violation, origin) for violation in violations]
    return sightings


def find_entry(sighting, entries):
    """Returns the entry of the same failure, or None."""
    # An invariant can change its kind, and the entry of a miss must not absorb a broken rule.
    alike = [entry for entry in entries if entry.last.service_level == sighting.service_level]
    similar = [entry for entry in alike if entry.last.signature == sighting.signature]
    unmoved = [entry for entry in similar if entry.last.position == sighting.position]
    edited = [entry for entry in similar if entry.last.commit != sighting.commit]
    return next(iter(unmoved + edited), None)
