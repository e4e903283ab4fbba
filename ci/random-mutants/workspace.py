"""The temporary copy of the repository, in which one simulator with all mutants is built."""

import json
import os
import subprocess
from pathlib import Path

import mutation

ROOT = Path(__file__).resolve().parents[2]
CRATE = Path("core/src/lib.rs")
SWITCH = Path("core/src/switch.rs")


class Workspace:
    def __init__(self, directory, jobs):
        self.copy = directory / "copy"
        self.target = directory / "target"
        self.jobs = jobs
        listing = "git ls-files -z --cached --others --exclude-standard -- :!ci :!docs :(exclude,glob)*.md".split()
        names = subprocess.check_output(listing, cwd=ROOT, text=True).split("\0")
        self.sources = {Path(name): (ROOT / name).read_bytes() for name in sorted(names) if (ROOT / name).is_file()}

    def write(self, mutants):
        files = dict(self.sources)
        for file in {mutant.file for mutant in mutants}:
            files[file] = mutation.apply(files[file], [it for it in mutants if it.file == file])
        count = max((mutant.id for mutant in mutants), default=0) + 1
        files[SWITCH] = Path(__file__).with_name("switch.rs").read_bytes() + b"const COUNT: usize = %d;\n" % count
        files[CRATE] += b"mod switch;\n"
        for path in list(self.copy.rglob("*")):
            if path.is_file() and path.relative_to(self.copy) not in files:
                path.unlink()
        # Unchanged files keep their mtime, so that Cargo does not rebuild them.
        for name, content in files.items():
            path = self.copy / name
            if not path.exists() or path.read_bytes() != content:
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_bytes(content)

    def cargo(self, command, **options):
        command = ["cargo", *command.split(), "--quiet", "--locked", f"--jobs={self.jobs}"]
        env = dict(os.environ, CARGO_TARGET_DIR=self.target)
        return subprocess.run(command, cwd=self.copy, env=env, text=True, **options)

    def check(self, mutants):
        """Returns the compiler's errors for `core` with these mutants."""
        self.write(mutants)
        done = self.cargo("check -p gamekeeper-core --message-format=json", capture_output=True)
        messages = [json.loads(line).get("message") for line in done.stdout.splitlines()]
        errors = [it for it in messages if it and it["level"] == "error"]
        if done.returncode != 0 and not (errors and mutants):
            raise RuntimeError("core does not compile:\n" + "".join(it["rendered"] for it in errors) + done.stderr)
        return errors

    def find_culprits(self, mutants, errors):
        """Returns at least one mutant that does not compile."""
        culprits = []
        for error in errors:
            lines = [line for span in error["spans"] if span["is_primary"] for line in list_lines(span)]
            near = [it for it in mutants if any(it.file == file and line in it.function_lines() for file, line in lines)]
            if len(near) == 1:
                culprits += near
        if culprits:
            return culprits
        # Bisect if the errors are ambiguous, because dropping all suspects would bias the draw.
        good, bad = 0, len(mutants)
        while bad - good > 1:
            middle = (good + bad) // 2
            if self.check(mutants[:middle]):
                bad = middle
            else:
                good = middle
        return [mutants[good]]

    def select(self, drawn, count):
        """Returns the first `count` mutants that compile."""
        self.check([])
        while errors := self.check(drawn[:count]):
            dropped = {mutant.id for mutant in self.find_culprits(drawn[:count], errors)}
            drawn = [mutant for mutant in drawn if mutant.id not in dropped]
        return drawn[:count]

    def build(self, mutants):
        """Returns the path of the simulator."""
        self.write(mutants)
        self.cargo("build --profile checked -p gamekeeper-sim --bin sim", check=True)
        return self.target / "checked/sim"


def list_lines(span):
    """Yields the file and line of a span, and of the macro calls that have produced it."""
    yield Path(span["file_name"]), span["line_start"]
    if span["expansion"]:
        yield from list_lines(span["expansion"]["span"])
