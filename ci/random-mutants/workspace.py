"""The temporary copy of the repository, in which the tests and the simulator are built with all mutants."""

import collections
import json
import os
import subprocess
from pathlib import Path

import mutation

ROOT = Path(__file__).resolve().parents[2]
CRATE = Path("core/src/lib.rs")
SWITCH = Path("core/src/switch.rs")
PROFILE = ["--profile=quick", "--config=profile.quick.package.gamekeeper-core.debug-assertions=true"]


class Workspace:
    def __init__(self, directory, jobs):
        self.copy = directory / "copy"
        self.target = directory / "target"
        # Remembers the mutants that do not compile, until their function changes.
        self.rejected = directory / "rejected"
        self.rejected.mkdir(exist_ok=True)
        self.jobs = jobs
        names = subprocess.check_output(
            "git ls-files -z --cached --others --exclude-standard".split(), cwd=ROOT, text=True
        )
        self.sources = {
            Path(name): (ROOT / name).read_bytes() for name in sorted(names.split("\0")) if (ROOT / name).is_file()
        }

    def write(self, mutants, ids):
        files = dict(self.sources)
        for file in {mutant.file for mutant in mutants}:
            files[file] = mutation.apply(files[file], [it for it in mutants if it.file == file], ids)
        files[SWITCH] = mutation.render_switch_module(ids)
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
                if os.access(ROOT / name, os.X_OK):
                    path.chmod(0o755)

    def cargo(self, *arguments, may_fail=False):
        """Returns Cargo's JSON messages. Raises RuntimeError after a failure, unless the compiler's errors are expected."""
        command = ["cargo", *arguments, "--quiet", "--locked", "--message-format=json", f"--jobs={self.jobs}"]
        env = dict(os.environ, CARGO_TARGET_DIR=self.target)
        done = subprocess.run(command, cwd=self.copy, env=env, text=True, capture_output=True)
        messages = [json.loads(line) for line in done.stdout.splitlines()]
        errors = list_errors(messages)
        if done.returncode != 0 and not (errors and may_fail):
            raise RuntimeError(
                f"cargo {arguments[0]} failed:\n" + "".join(it["rendered"] for it in errors) + done.stderr
            )
        return messages

    def list_broken(self, groups, ids):
        """Compiles groups of mutants, each from another function. Returns the groups whose function has an error."""
        self.write([mutant for group in groups for mutant in group], ids)
        errors = list_errors(self.cargo("check", "--package=gamekeeper-core", may_fail=True))
        places = [
            place for error in errors for span in error["spans"] if span["is_primary"] for place in list_places(span)
        ]

        def has_error(mutant):
            lines = mutation.list_lines(mutant.function())
            return any(file == mutant.file and line in lines for file, line in places)

        broken = [group for group in groups if has_error(group[0])]
        if errors and not broken:
            raise RuntimeError("core does not compile:\n" + "".join(it["rendered"] for it in errors))
        return broken

    def rejection(self, mutant):
        return self.rejected / mutation.digest((mutant.id, mutant.function().text))

    def select(self, candidates, count):
        """Writes the copy with the first `count` mutants that compile (all for None), and returns those."""
        while True:
            mutants = [it for it in candidates if not self.rejection(it).exists()][:count]
            ids = [mutant.id for mutant in mutants]
            functions = collections.defaultdict(list)
            for mutant in mutants:
                functions[mutant.file, mutant.function().start_byte].append(mutant)
            broken = self.list_broken(list(functions.values()), ids)
            if not broken:
                return mutants
            # An error in the original must not be blamed on a mutant.
            self.list_broken([], ids)
            culprits = find_culprits(broken, lambda groups: self.list_broken(groups, ids))
            if not culprits:
                raise RuntimeError(
                    f"the mutants near {broken[0][0]} compile only separately; select fewer with --count"
                )
            for mutant in culprits:
                self.rejection(mutant).touch()

    def build_tests(self, packages):
        """Returns Cargo's artifact message for each test binary."""
        messages = self.cargo("test", "--no-run", *PROFILE, *(f"--package={name}" for name in packages))
        return [it for it in messages if it.get("executable") and it["profile"]["test"]]

    def build_simulator(self):
        messages = self.cargo("build", *PROFILE, "--bin=sim")
        return next(Path(message["executable"]) for message in messages if message.get("executable"))


def find_culprits(broken, list_broken):
    """Bisects all broken groups in the same compilations. Dropping every suspect instead would bias the score."""
    culprits = []
    stacks = [[group] for group in broken]
    while stacks:
        for stack in stacks:
            group = stack.pop()
            if group not in broken:
                continue
            if len(group) == 1:
                culprits += group
            else:
                stack += [group[0::2], group[1::2]]
        stacks = [stack for stack in stacks if stack]
        broken = stacks and list_broken([stack[-1] for stack in stacks])
    return culprits


def list_errors(messages):
    return [it["message"] for it in messages if it.get("message", {}).get("level") == "error"]


def list_places(span):
    """Yields the file and line of a span, and of the macro calls that have produced it."""
    yield Path(span["file_name"]), span["line_start"]
    if span["expansion"]:
        yield from list_places(span["expansion"]["span"])
