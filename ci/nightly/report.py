"""Records and shrinks the failures of a nightly run, decides whether it has passed, and writes its page."""

import os
import shlex
import shutil
import tempfile
import textwrap
from pathlib import Path

import misses
from history import DIRECTORY, FIXED, KNOWN, History
from jobs import (
    OUT,
    SIM,
    Job,
    JobError,
    count_verdicts,
    describe_commit,
    find_results,
    format_date,
    list_jobs,
    read_commit,
    write_atomically,
)

PAGE = OUT / "report/report.md"
# The report's copy of the history, to which the page links.
HISTORY_COPY = PAGE.with_name("history")
UNDECIDED_PERCENT_MAX = 1
# How the checker begins the reason for `unknown` if it has neither explained nor confirmed a mismatch.
POSSIBLE_VIOLATION = "possible violation of"
# The CPU time for shrinking one failure, and for all failures of a run.
SHRINK_SECONDS = 120
SHRINK_SECONDS_TOTAL = 1200
# A simulator that hangs must not prevent the page.
HANG_SECONDS = 600


def format_block(text):
    return textwrap.indent(text.rstrip(), "    ")


def shrink(job, entry, seconds):
    """Adds a shrunk scenario and its page to an entry, as far as that is possible."""
    _, flags = entry.first.split_command()
    with tempfile.TemporaryDirectory() as directory:
        scenario = Path(directory, "shrunk.toml")
        run = Path(directory, "run")
        page = Path(directory, "shrunk.html")
        try:
            job.run(
                SIM, "shrink", *shlex.split(flags), "--budget", f"{seconds}s", "--out", scenario, timeout=HANG_SECONDS
            )
        except JobError as error:
            # The file has the smallest scenario up to then.
            job.show(f"Shrinking did not finish: {error}.")
        try:
            job.run(SIM, "--scenario", scenario, "--out", run, "--json", codes=(1,), timeout=HANG_SECONDS)
            write_atomically(entry.shrunk_scenario, scenario.read_text())
            job.run(SIM, "report", run, "--out", page, "--json", timeout=HANG_SECONDS)
            write_atomically(entry.shrunk_page, page.read_text())
        except (JobError, OSError) as error:
            job.show(f"Seed {entry.first.seed} has no shrunk page: {error}.")


def format_command(command, origin):
    """Adds the commit of a sighting or a plan, because a command reproduces nothing at another one."""
    return f"{command}   # at {describe_commit(origin)}"


def describe(entry, history):
    """Yields the paragraphs about an entry of the history."""
    is_known = history.is_known(entry)
    first = entry.first
    copy = HISTORY_COPY / entry.directory.name
    yield f"### `` {first.heading} ``"
    if entry.shrunk_page.exists():
        yield f"[The page of the shrunk run]({os.path.relpath(copy / entry.shrunk_page.name, PAGE.parent)})"
    place = f", in `{first.position}`" if first.position else ""
    yield f"Found on {first.date} at {describe_commit(first)}{place}:"
    commands = [first.command]
    if entry.shrunk_scenario.exists():
        simulator, _ = first.split_command()
        commands.append(f"{simulator} --scenario {copy / entry.shrunk_scenario.name}")
    yield format_block("\n".join(format_command(command, first) for command in commands))
    if entry.last.run_started != first.run_started:
        yield f"Last seen on {entry.last.date}:"
        yield format_block(format_command(entry.last.command, entry.last))
    if first.service_level:
        yield f"Runs that have missed `{first.service_level}` in this way: {misses.count_runs(history, entry)}."
        night = history.nights.get(entry.last.run_started)
        others = [command for command, miss in night.misses.items() if miss.entry == entry.id] if night else []
        yield format_block(
            "\n".join(format_command(other, entry.last) for other in others if other != entry.last.command)
        )
    removal = f"remove its line from `{KNOWN}`, and " if is_known else ""
    yield f"With the {'diagnosis' if first.service_level else 'fix'}, {removal}add this line to `{FIXED}`:"
    yield format_block(f"{entry.id} {first.signature}")
    if not is_known:
        yield f"If the fix can wait, add this line to `{KNOWN}`:"
        yield format_block(first.signature)


class Findings:
    """What this run and the earlier ones have found."""

    def __init__(self, plan, started):
        self.plan = plan
        self.started = started
        self.history = History()
        self.totals = []
        self.undecided = []
        self.never_evaluated = []

    def is_new(self, entry):
        return entry.first.run_started == self.plan.started

    def list_failures(self):
        """Returns the entries that fail every run."""
        return [entry for entry in self.history.list_unfixed(is_known=False) if not entry.first.service_level]

    def collect(self, job):
        # The history is saved first, so that no later step can lose a failure.
        self.history.record_jobs(self.plan)
        new = filter(self.is_new, self.history.list_unfixed(is_known=False))
        unshrunk = [entry for entry in new if entry.first.is_simulated and not entry.shrunk_page.exists()]
        for entry in unshrunk:
            shrink(job, entry, max(1, min(SHRINK_SECONDS, SHRINK_SECONDS_TOTAL // len(unshrunk))))
        self.history.begin_if_missing(self.plan)
        shutil.copytree(DIRECTORY, HISTORY_COPY, dirs_exist_ok=True)
        self.reject_other_commits(job)
        self.summarise(job)
        self.check_undecided(job)

    def reject_other_commits(self, job):
        """Fails the run for each job with results of another commit, and leaves that job out of the totals."""
        for started in list(self.started):
            # An unreadable file is a failure in the history already.
            commits = {read_commit(path) for path in find_results([started.results])} - {self.plan.commit, None}
            if commits:
                self.started.remove(started)
                job.status.problems.append(
                    f"The results of `{started.name}` are rejected, because they are of commit "
                    f"{', '.join(sorted(commits))} instead of {self.plan.commit}. Start again with the job `build`."
                )

    def summarise(self, job):
        files = find_results(started.results for started in self.started)
        if not SIM.exists() or not files:
            raise JobError("there are no runs to report")
        summary = job.summarise("merge", *files, "--known", KNOWN, "--out", job.directory / "sweeps")
        verdicts = ", ".join(f"{count} {verdict}" for verdict, count in summary["verdicts"].items())
        link = "[The page of the sweeps](sweeps/index.html)"
        self.totals.append(f"Of {summary['runs']} runs: {verdicts}. {link} has timelines and coverage.")
        if missed := sum(failure["count"] for failure in summary["failures"] if failure.get("service_level")):
            self.totals.append(f"Invalid runs that have only missed a service level: {missed}.")
        self.undecided = [failure for failure in summary["failures"] if failure["verdict"] != "invalid"]
        for name, counts in summary["properties"].items():
            if not counts["violated"] and not counts.get("evaluations", {}).get("evaluated"):
                self.never_evaluated.append(name)

    def check_undecided(self, job):
        files = find_results(started.results / "generated" for started in self.started)
        if not files:
            return
        summary = job.summarise("merge", *files)
        undecided = summary["runs"] - count_verdicts(summary)
        self.totals.append(f"Generated seeds without a verdict: {undecided} of {summary['runs']}.")
        if undecided * 100 > summary["runs"] * UNDECIDED_PERCENT_MAX:
            job.status.problems.append(f"Over {UNDECIDED_PERCENT_MAX}% of the generated seeds have no verdict.")

    def list_problems(self):
        if unlisted := self.list_failures():
            yield f"Failures that are listed neither as known nor as fixed: {len(unlisted)}."
        if count := sum(failure["count"] for failure in self.undecided if POSSIBLE_VIOLATION in failure["signature"]):
            yield f"Runs with a possible violation that the checker could not decide: {count}."
        yield from misses.list_problems(self.history, self.plan.started)
        yield from self.history.problems

    def describe_failures(self):
        history = self.history
        if history.since == self.plan.started:
            yield f"**The history was missing** from `{DIRECTORY}`. Unless this is the first run, earlier failures are lost."
        elif history.since:
            yield f"The history of failures begins on {format_date(history.since)}."
        known = history.list_unfixed(is_known=True)
        sections = {
            "New failures": [entry for entry in self.list_failures() if self.is_new(entry)],
            "Open failures": [entry for entry in self.list_failures() if not self.is_new(entry)],
            "Missed service levels": misses.list_open(history),
            "Known failures": known,
        }
        for title, entries in sections.items():
            if entries:
                yield f"## {title}"
            for entry in entries:
                yield from describe(entry, history)
        if unused := sorted(set(history.known) - {entry.first.signature.strip() for entry in known}):
            yield f"These lines of `{KNOWN}` match no open failure. Remove those that are fixed, or they hide a regression:"
            yield format_block("\n".join(unused))

    def describe_sweeps(self):
        if not self.totals:
            return
        yield "## Sweeps"
        yield from self.totals
        for failure in self.undecided:
            yield format_block(
                f"# {failure['count']} x {failure['heading']}\n{format_command(failure['replay'], self.plan)}"
            )
        yield "## Invariants that were never evaluated"
        yield ", ".join(f"`{name}`" for name in self.never_evaluated) or "None."


def format_costs(plan, jobs):
    minutes = {job.name: job.status.cpu_seconds / 60 for job in jobs}
    fixed = {name: cost for name, cost in minutes.items() if not name.startswith("sweep-")}
    sweeps = sum(cost for name, cost in minutes.items() if name not in fixed)
    rows = {
        f"**Sweeps**, with a budget of {plan.budget_minutes}": sweeps,
        "**Fixed costs**": sum(fixed.values()),
        **fixed,
    }
    return "\n".join(
        ["| Job | CPU minutes |", "|---|--:|", *(f"| {name} | {cost:.1f} |" for name, cost in rows.items())]
    )


def write(plan):
    """Writes and prints the page, and returns whether the run has passed."""
    jobs = [Job(name, plan) for name in list_jobs(plan)]
    # The runs that a shard has finished before a crash count too.
    findings = Findings(plan, [job for job in jobs if job.load()])
    report = Job("report", plan)
    report.perform(findings.collect)
    jobs.append(report)

    problems = list(findings.list_problems())
    problems += [problem for job in jobs for problem in job.status.problems]
    problems += [f"The job `{job.name}` is missing or did not finish." for job in jobs if not job.status.has_finished]
    missed = misses.summarise(findings.history)
    paragraphs = [
        f"# Nightly run: {'FAILED' if problems else 'passed'}" + (f", with {missed}" if missed else ""),
        "\n".join(f"- {problem}" for problem in problems),
        f"Started on {format_date(plan.started)} with seed {plan.first}, at {describe_commit(plan)}.",
        f"On GitHub, the linked files are in the artifact `report`; unpack it to `{PAGE.parent}`.",
        *findings.describe_failures(),
        *findings.describe_sweeps(),
    ]
    for job in reversed(jobs):
        if job.status.output:
            paragraphs += [f"## {job.name.capitalize()}", format_block(job.status.output)]
    paragraphs += ["## Costs", format_costs(plan, jobs)]
    page = "\n\n".join(filter(None, paragraphs)) + "\n"
    PAGE.write_text(page)
    print(f"\n{page}\nwritten: {PAGE}")
    if missed and os.environ.get("GITHUB_ACTIONS"):
        print(f"::warning title=Missed service levels::The nightly run has {missed}; see its summary.")
    return not problems
