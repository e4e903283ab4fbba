"""Decides whether a nightly run has passed, and writes its page."""

import json
import shlex
import textwrap
from pathlib import Path

from jobs import SIM, Job, JobError, count_verdicts, list_jobs, write_atomically

HISTORY = Path("runs/nightly-history/nights.jsonl")
# The violations whose seeds have not been valid since they were found.
UNRESOLVED = HISTORY.with_name("unresolved.json")
KNOWN = "ci/known-failures.txt"
UNDECIDED_PERCENT_MAX = 1
# A replay that hangs must not prevent the page.
REPLAY_SECONDS_MAX = 600

# The classes of failures, in the order of the page.
CLASSES = {
    "New failures": "",
    "Open failures": "An earlier run has found these too.",
    "Known failures": f"These are listed in `{KNOWN}`, and do not fail the run.",
    "Fixed failures": "The seed is valid now, and no other seed failed in this way. "
    "An unrelated edit can have that effect too, because it changes what a seed does.",
    "Failures not seen": "No seed failed in this way, but no replay has confirmed a fix in this run.",
    "Runs without a verdict": "",
}


def format_block(text):
    return textwrap.indent(text.rstrip(), "    ")


def describe(failure):
    """Formats a failure of `sim merge --json` so that it can be pasted into a shell."""
    comments = [f"{failure['count']} x {failure['signature']}"]
    if "position" in failure:
        comments.append(f"at {failure['position']}")
    if failure["seen"]:
        comments.append(f"already seen on {failure['seen']['since']}")
    return textwrap.indent("\n".join(comments), "# ") + "\n" + failure["replay"]


def classify(failure):
    if failure["verdict"] != "invalid":
        return "Runs without a verdict"
    if failure["known"]:
        return "Known failures"
    return "Open failures" if failure["seen"] else "New failures"


def list_replay_flags(failure):
    """Returns the flags of a replay command that follow the seed."""
    words = shlex.split(failure["replay"])
    return words[words.index("--seed") + 2 :]


def has_lost_scenario(failure):
    flags = list_replay_flags(failure)
    return "--scenario" in flags and not Path(flags[flags.index("--scenario") + 1]).exists()


def replay(job, directory, failure):
    """Adds a run of the failure's seed to the job's results, and returns whether it is valid."""
    try:
        summary = job.sweep(directory, failure["seeds"][0], 1, *list_replay_flags(failure), timeout=REPLAY_SECONDS_MAX)
    except JobError as error:
        job.show(f"An earlier failure could not be replayed: {error}")
        # With exit code 2, `sim` has rejected the command, as after the removal of a scenario.
        if error.exit_code != 2:
            job.status.problems.append(f"An earlier failure now crashes or hangs the simulator: `{failure['replay']}`.")
        return False
    return "valid" in summary["verdicts"]


def find_results(directories):
    return [path for directory in directories for path in directory.rglob("results*.jsonl")]


class Findings:
    """What the runs in some directories of results show."""

    def __init__(self, directories):
        self.directories = directories
        self.totals = []
        self.failures = {name: [] for name in CLASSES}
        self.never_evaluated = []

    def collect(self, job):
        if not SIM.exists() or not find_results(self.directories):
            raise JobError("there are no runs to report")
        # New seeds seldom find a rare bug twice, so its absence alone would not show a fix.
        earlier = json.loads(UNRESOLVED.read_text()) if UNRESOLVED.exists() else []
        now_valid = [failure for index, failure in enumerate(earlier) if replay(job, str(index), failure)]
        files = find_results([*self.directories, job.results])
        history = ["--history", HISTORY, "--nightly-run", job.plan.name()]
        summary = job.summarise("merge", *files, *history, "--known", KNOWN, "--out", job.directory / "sweeps")

        verdicts = ", ".join(f"{count} {verdict}" for verdict, count in summary["verdicts"].items())
        self.totals.append(f"Of {summary['runs']} runs: {verdicts}. `sweeps/index.html` has timelines and coverage.")
        for failure in summary["failures"]:
            self.failures[classify(failure)].append(describe(failure))
        violations = [failure for failure in summary["failures"] if failure["verdict"] == "invalid"]
        if unexpected := sum(failure["count"] for failure in violations if not failure["known"]):
            job.status.problems.append(f"Unexpected invalid runs: {unexpected}.")
        unconfirmed = self.add_absent(summary, earlier, now_valid)
        write_atomically(UNRESOLVED, json.dumps(violations + unconfirmed))
        for name, counts in summary["properties"].items():
            if not counts["violated"] and not counts.get("evaluations", {}).get("evaluated"):
                self.never_evaluated.append(name)
        self.check_undecided(job)

    def add_absent(self, summary, earlier, now_valid):
        """Adds the earlier and the known failures that no run had. Returns those to replay in the next run."""
        present = {failure["signature"] for failure in summary["failures"]}
        absent = [failure for failure in earlier if failure["signature"] not in present]
        for failure in absent:
            self.failures["Fixed failures" if failure in now_valid else "Failures not seen"].append(describe(failure))
        fixed = {failure["signature"] for failure in now_valid}
        for signature in (failure["signature"] for failure in summary["absent"] if failure["known"]):
            advice = f"# Remove from {KNOWN} with its fix: {signature}"
            self.failures["Fixed failures" if signature in fixed else "Failures not seen"].append(advice)
        return [failure for failure in absent if failure not in now_valid and not has_lost_scenario(failure)]

    def check_undecided(self, job):
        files = find_results(directory / "generated" for directory in self.directories)
        if not files:
            return
        summary = job.summarise("merge", *files)
        undecided = summary["runs"] - count_verdicts(summary)
        self.totals.append(f"Generated seeds without a verdict: {undecided} of {summary['runs']}.")
        if undecided * 100 > summary["runs"] * UNDECIDED_PERCENT_MAX:
            job.status.problems.append(f"Over {UNDECIDED_PERCENT_MAX}% of the generated seeds have no verdict.")

    def list_paragraphs(self):
        yield from self.totals
        for name, failures in self.failures.items():
            if failures:
                yield from [f"## {name}", CLASSES[name], *map(format_block, failures)]
        if self.totals:
            yield "## Invariants that were never evaluated"
            yield ", ".join(f"`{name}`" for name in self.never_evaluated) or "None."


def format_costs(plan, jobs):
    minutes = {job.name: job.status.cpu_seconds / 60 for job in jobs}
    fixed = {name: cost for name, cost in minutes.items() if not name.startswith("sweep-")}
    sweeps = sum(cost for name, cost in minutes.items() if name not in fixed)
    rows = {f"**Sweeps**, with a budget of {plan.budget_minutes}": sweeps, "**Fixed costs**": sum(fixed.values()), **fixed}
    return "\n".join(["| Job | CPU minutes |", "|---|--:|", *(f"| {name} | {cost:.1f} |" for name, cost in rows.items())])


def write(plan):
    """Writes and prints the page, and returns whether the run has passed."""
    jobs = [Job(name, plan) for name in list_jobs(plan)]
    # The runs that a shard has finished before a crash count too.
    findings = Findings([job.results for job in jobs if job.load()])
    report = Job("report", plan)
    report.perform(findings.collect)
    jobs.append(report)

    problems = [problem for job in jobs for problem in job.status.problems]
    problems += [f"The job `{job.name}` is missing or did not finish." for job in jobs if not job.status.has_finished]
    changes = " with uncommitted changes" if plan.has_changes else ""
    paragraphs = [
        f"# Nightly run: {'FAILED' if problems else 'passed'}",
        "\n".join(f"- {problem}" for problem in problems),
        f"Started on {plan.name()} at seed {plan.first}. The commands below need commit `{plan.commit}`{changes}.",
        *findings.list_paragraphs(),
    ]
    for job in reversed(jobs):
        if job.status.output:
            paragraphs += [f"## {job.name.capitalize()}", format_block(job.status.output)]
    paragraphs += ["## Costs", format_costs(plan, jobs)]
    page = "\n\n".join(filter(None, paragraphs)) + "\n"
    path = report.directory / "report.md"
    path.write_text(page)
    print(f"\n{page}\nwritten: {path}")
    return not problems
