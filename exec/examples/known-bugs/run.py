#!/usr/bin/env python3
"""Search for the published bugs in panel.toml, and print the number of seeds to each first finding.

Each finding is replayed, and its control runs at least as many seeds. Needs Debian 12 and
micromamba, and root if a Debian package is missing. Exit code: 1 if a bug that is not marked as rare
is missed, a replay differs, or a control shows its bug or never passes; 2 if the panel cannot run.
"""

import argparse
import collections
import functools
import json
import os
import re
import shutil
import subprocess
import sys
import tomllib
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
CONTROL_SEEDS_MIN = 10


def log(message):
    print(message, file=sys.stderr)


def abort(message):
    log(f"run.py: {message}")
    sys.exit(2)


@functools.cache
def prepare(command):
    if subprocess.run(command, shell=True, cwd=ROOT, stdout=sys.stderr).returncode:
        abort(f"`{command}` failed")


def install(system):
    """Installs and builds what the comments of a system file name."""
    comments = dict(re.findall(r"^# ([\w ]+): (.*)", system, re.MULTILINE))
    if packages := comments.get("Debian packages"):
        prepare(f"ci/steps/install-packages.sh {packages}")
    if systems := comments.get("Systems"):
        prepare(f"exec/ci/install-systems.sh {systems}")
    if command := comments.get("Build"):
        prepare(command)
    # The system files name their binaries by paths in target/, even if Cargo builds elsewhere.
    for binary in re.findall(r"target/(?:debug|release)/[\w-]+", system):
        prepare(f"ci/steps/cargo-output.sh link {binary}")


def read_system(path, versions, out):
    """Returns a system file with the edits of the versions, for a directory two levels below `out`."""
    text = path.read_text()
    for version in versions:
        for old, new in version.get("edit", {}).items():
            if old not in text:
                abort(f"{path} does not contain `{old}`; update the edit in panel.toml")
            text = text.replace(old, new)
    copy = [os.path.normpath(path.parent / file) for file in tomllib.loads(text).get("copy", [])]
    text = re.sub(r"^copy = \[[^]]*]", lambda _: f"copy = {json.dumps(copy)}", text, flags=re.MULTILINE)
    # An absolute path would make the runs depend on where the checkout is.
    return text.replace("{dir}", f"{{dir}}/../../{os.path.relpath(ROOT, out)}/{path.parent.relative_to(ROOT)}")


@dataclass
class Run:
    outcome: dict
    # Only failing runs have a directory.
    directory: Path

    @property
    def verdict(self):
        return self.outcome.get("property", self.outcome["verdict"])

    def shows(self, bug):
        text = " ".join([self.verdict, *self.outcome.get("records", [])])
        return bool(
            re.search(bug["verdict"], text)
            and re.search(bug.get("trace", ""), (self.directory / "trace.log").read_text(errors="replace"))
        )


class System:
    """A system file in a directory of its own. Bugs with the same system share its runs."""

    def __init__(self, sim, text, directory):
        self.sim, self.directory = sim, directory
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)
        (directory / "system.toml").write_text(text)

    def execute(self, *arguments):
        done = subprocess.run([self.sim, *arguments], cwd=self.directory, capture_output=True, text=True)
        if done.returncode not in (0, 1, 3):
            abort(f"`sim-exec {' '.join(arguments)}` failed in {self.directory}: {done.stderr}")
        return done.stdout

    @functools.cache
    def run(self, seed):
        outcome = json.loads(self.execute("--system", "system.toml", "--seed", str(seed), "--json"))
        return Run(outcome, self.directory / f"runs/seed-{seed}")

    def replays(self, run):
        return "the fingerprint matches" in self.execute("replay", str(run.directory))

    def search(self, bug, seeds):
        """Returns the runs up to the first that shows the bug."""
        runs = []
        for run in map(self.run, seeds):
            runs.append(run)
            if run.shows(bug):
                break
        verdicts = collections.Counter(run.verdict for run in runs)
        log(f"{self.directory}: " + ", ".join(f"{verdict} {count}" for verdict, count in verdicts.most_common()))
        return runs


class Panel:
    def __init__(self, options):
        self.options, self.systems, self.failures = options, {}, []

    def load(self, name, bug, *roles):
        out = self.options.out.resolve()
        text = read_system((HERE / bug["system"]).resolve(), [bug[role] for role in roles], out)
        if text not in self.systems:
            if not self.options.no_install:
                install(text)
            self.systems[text] = System(self.options.sim.resolve(), text, out / name / roles[-1])
        return self.systems[text]

    def measure(self, name, bug):
        """Returns the cells for the number of seeds and the control."""
        system = self.load(name, bug, "affected")
        count = self.options.rare_seeds if bug.get("is_rare") else self.options.seeds
        runs = system.search(bug, range(self.options.first, self.options.first + count))
        last = runs[-1]
        if not last.shows(bug):
            if not bug.get("is_rare"):
                self.failures.append(f"{name} was missed")
            return f"**missed** in {len(runs)}", ""
        log(f"{name}: sim-exec report {last.directory}")
        if not system.replays(last):
            self.failures.append(f"the replay of {last.directory} differs")
        control = self.check_control(name, bug, max(len(runs), CONTROL_SEEDS_MIN)) if "control" in bug else "none"
        return len(runs), control

    def check_control(self, name, bug, count):
        first = self.options.first
        runs = self.load(name, bug, "affected", "control").search(bug, range(first, first + count))
        findings = sum(run.shows(bug) for run in runs)
        if findings:
            self.failures.append(f"the control shows {name} in {runs[-1].directory}")
        elif all(run.verdict != "valid" for run in runs):
            self.failures.append(f"no run of the control of {name} is valid; see {runs[-1].directory}")
        return f"{bug['control']['name']}: {findings} of {len(runs)}"


def print_row(*cells):
    print("|", " | ".join(map(str, cells)), "|", flush=True)


def main():
    bugs = tomllib.loads((HERE / "panel.toml").read_text())
    parser = argparse.ArgumentParser(description=__doc__)
    option = parser.add_argument
    option("names", nargs="*", metavar="BUG", help=f"search only for these of {', '.join(bugs)}")
    option(
        "--seeds", type=int, default=200, metavar="COUNT", help="limit the seeds of each search (default: %(default)s)"
    )
    option(
        "--rare-seeds",
        type=int,
        metavar="COUNT",
        help="use this limit for the bugs that may be missed (default: --seeds)",
    )
    option("--first", type=int, default=0, metavar="SEED", help="start at this seed (default: 0)")
    option("--out", type=Path, default="runs/known-bugs", help="keep failing runs here (default: %(default)s)")
    option("--sim", type=Path, help="use this sim-exec instead of building it")
    option("--no-install", action="store_true", help="assume that the systems are installed and built")
    options = parser.parse_args()
    for name in options.names:
        if name not in bugs:
            parser.error(f"unknown bug `{name}`; expected one of {', '.join(bugs)}")
    if options.rare_seeds is None:
        options.rare_seeds = options.seeds
    if min(options.seeds, options.rare_seeds) < 1 or options.first < 0:
        parser.error("--seeds and --rare-seeds must be positive, and --first must not be negative")
    if not options.sim:
        prepare("cargo build --release --quiet --locked --bin sim-exec")
        prepare("ci/steps/cargo-output.sh link target/release/sim-exec")
        options.sim = ROOT / "target/release/sim-exec"

    panel = Panel(options)
    print_row("Bug", "Version", "Symptom", "Seeds", "Control")
    print_row("---", "---", "---", "--:", "---")
    for name in options.names or bugs:
        bug = bugs[name]
        print_row(f"[{name}]({bug['ticket']})", bug["affected"]["name"], bug["symptom"], *panel.measure(name, bug))
    for failure in panel.failures:
        log(f"run.py: {failure}")
    return 1 if panel.failures else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except OSError as error:
        abort(error)
