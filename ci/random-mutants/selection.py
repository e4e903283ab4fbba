"""Selects mutants by their file, or by the lines of a diff."""

import re
import subprocess

import mutation


def select_paths(mutants, root, paths):
    """Returns the mutants in these files and directories, in the order of the paths."""
    selected = []
    for path in paths:
        within = [it for it in mutants if (root / it.file).is_relative_to(path.resolve())]
        if not within:
            raise RuntimeError(f"{path} has no code to mutate; name files or directories in core/src")
        selected += within
    return list(dict.fromkeys(selected))


def select_diff(mutants, root, revision):
    """Returns the mutants on lines of the working tree that are new or changed since a revision."""

    def git(*arguments):
        return subprocess.check_output(["git", *arguments], cwd=root, text=True)

    if subprocess.run(
        ["git", "rev-parse", "--verify", f"{revision}^{{commit}}"], cwd=root, capture_output=True
    ).returncode:
        raise RuntimeError(f"`{revision}` is not a commit; name one, such as HEAD or origin/main")
    untracked = git("ls-files", "--others", "--exclude-standard").splitlines()
    changed = {}
    for file in {mutant.file for mutant in mutants}:
        diff = git("diff", "--unified=0", "--inter-hunk-context=0", "--no-color", "--no-ext-diff", revision, "--", file)
        hunks = re.findall(r"^@@ \S+ \+(\d+)(?:,(\d+))? @@", diff, re.MULTILINE)
        changed[file] = {int(start) + offset for start, length in hunks for offset in range(int(length or 1))}
    return [
        it for it in mutants if str(it.file) in untracked or changed[it.file].intersection(mutation.list_lines(it.node))
    ]
