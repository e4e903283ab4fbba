"""A bare git repository with one file per key. The variant is the format of its references."""

import os
import subprocess

PREFIX = os.path.abspath(f"{__file__}/../../deps/git")
GIT = [f"{PREFIX}/bin/git", f"--exec-path={PREFIX}/libexec/git-core", "--git-dir=db"]


def git(arguments, stdin=""):
    command = [*GIT, "-c", "core.fsync=all", "-c", "core.fsyncMethod=fsync", *arguments.split()]
    return subprocess.check_output(command, input=stdin, text=True)


class Store:
    def __init__(self, variant, create):
        self.parent = "" if create else "from refs/heads/main^0\n"
        if create:
            git(f"init --bare --template= --initial-branch=main --ref-format={variant}")
        # After a crash, git asks its user to remove the lock files.
        for directory, _, names in os.walk("db"):
            for name in names:
                if name.endswith(".lock") or name == "gc.pid":
                    os.remove(os.path.join(directory, name))

    def commit(self, changes):
        script = f"commit refs/heads/main\ncommitter test <test> 0 +0000\ndata 0\n{self.parent}"
        for key, value in changes.items():
            script += f"D {key}\n" if value is None else f"M 644 inline {key}\ndata {len(value)}\n{value}\n"
        git("fast-import --quiet --done", script + "done\n")

    def scan(self):
        git("fsck --no-dangling")
        matches = [line.split(":", 2) for line in git("grep --threads=1 . main").splitlines()]
        return [(int(key), value) for _branch, key, value in matches]

    def maintain(self):
        git("gc --quiet")

    def close(self):
        """Does nothing, because no process outlives its command."""
