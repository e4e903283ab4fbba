#!/usr/bin/env python3
"""Count the instructions and allocations per request inside `Server::step`, on three servers together.

With a revision, compare the working tree with it. Exit code: 1 if the instructions have risen by 2% or
more, 3 if only the allocations have, 2 after an error, and 0 otherwise.
"""

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections import Counter, defaultdict
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
BUILD = ["build", "--release", "--package=gamekeeper-counts"]
WORKLOADS = [("write", 128), ("write", 4096), ("read", 128), ("read", 4096)]
RISE_LIMIT = 0.02
ALLOCATOR = re.compile(r"__rust_(alloc|alloc_zeroed|realloc)$")
# Callgrind counts `rep movsb` and `rep stosb` once per byte, which overstates large copies.
TUNABLES = ":".join(f"glibc.cpu.x86_rep_{name}_threshold={1 << 30}" for name in ("movsb", "stosb"))


class CountError(Exception):
    pass


@dataclass
class Counts:
    """The costs of one request."""

    instructions: float
    leader_instructions: float
    allocations: float


def read_profile(profile, requests):
    """Reads an uncompressed Callgrind profile, whose cost lines are `ADDRESS COUNT`."""
    inclusive = Counter()
    executions = defaultdict(Counter)
    function = None
    is_call = False
    for line in profile.read_text().splitlines():
        if line.startswith("fn="):
            function = line
        elif line.startswith("0x"):
            address, count = line.split()
            inclusive[function] += int(count)
            if not is_call:
                executions[function][int(address, 16)] += int(count)
        is_call = line.startswith("calls=")
    leader = sum(count for name, count in inclusive.items() if name.endswith("counted_leader_step"))
    followers = sum(count for name, count in inclusive.items() if name.endswith("counted_follower_step"))
    # Callgrind's call counts include calls outside the steps, so this counts first instructions.
    allocations = sum(counts[min(counts)] for name, counts in executions.items() if ALLOCATOR.search(name))
    if not (leader and followers and allocations):
        raise CountError("the profile names no steps or no allocator; build without stripping and without LTO")
    return Counts((leader + followers) / requests, leader / requests, allocations / requests)


def measure(binary, operation, value_bytes, profiles):
    profile = profiles / f"{binary.name}-{operation}-{value_bytes}.callgrind"
    command = ["valgrind", "--quiet", "--tool=callgrind", f"--callgrind-out-file={profile}"]
    command += ["--toggle-collect=*::counted_*_step", "--dump-instr=yes", "--dump-line=no"]
    command += ["--compress-strings=no", "--compress-pos=no", binary, operation, str(value_bytes)]
    done = subprocess.run(command, stdout=subprocess.PIPE, env=os.environ | {"GLIBC_TUNABLES": TUNABLES})
    if done.returncode:
        raise CountError(f"the workload `{operation} {value_bytes}` failed in the {binary.name} build; see above")
    return read_profile(profile, int(done.stdout))


def report(title, binary, profiles):
    """Prints and returns the counts of every workload."""
    print(f"{title:16}{'instructions':>14}{'on the leader':>15}{'allocations':>13}{'leader share':>14}")
    results = {}
    for operation, value_bytes in WORKLOADS:
        name = f"{operation} {value_bytes} B"
        counts = measure(binary, operation, value_bytes, profiles)
        share = counts.leader_instructions / counts.instructions
        print(
            f"{name:16}{counts.instructions:14,.0f}{counts.leader_instructions:15,.0f}"
            f"{counts.allocations:13.2f}{share:14.0%}"
        )
        results[name] = counts
    print(flush=True)
    return results


def compare(previous, current):
    """Prints the changes, and returns the kinds of counts that have risen too far."""
    print(f"{'change':16}{'instructions':>14}{'on the leader':>15}{'allocations':>13}")
    risen = set()
    for name, new in current.items():
        old = previous[name]
        total = new.instructions / old.instructions - 1
        leader = new.leader_instructions / old.leader_instructions - 1
        allocations = new.allocations / old.allocations - 1
        print(f"{name:16}{total:+14.2%}{leader:+15.2%}{allocations:+13.2%}", flush=True)
        if max(total, leader) >= RISE_LIMIT:
            risen.add("instructions")
        if allocations >= RISE_LIMIT:
            risen.add("allocations")
    return risen


def is_in_git(name):
    return subprocess.run(["git", "cat-file", "-e", name], cwd=ROOT, stderr=subprocess.DEVNULL).returncode == 0


def build_current(directory):
    command = ["cargo", *BUILD, "--quiet", "--locked", "--message-format=json-render-diagnostics"]
    for line in subprocess.check_output(command, cwd=ROOT).splitlines():
        if executable := json.loads(line).get("executable"):
            shutil.copy(executable, directory / "current")


def build_pair(directory, revision):
    """Builds the working tree and a revision, and returns that revision's commit."""
    if not is_in_git(f"{revision}^{{commit}}"):
        raise CountError(f"cannot find the revision {revision}; check its name, or fetch it")
    if not is_in_git(f"{revision}:bench/counts"):
        raise CountError(
            f"{revision} predates this benchmark; `git log -- bench/counts` ends with the oldest usable commit"
        )
    command = [ROOT / "ci/simulator/build-pair.sh", directory, *BUILD]
    return subprocess.check_output(command, text=True, env=os.environ | {"PREVIOUS": revision}).strip()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("revision", nargs="?", help="compare with this revision, such as HEAD^ or main")
    parser.add_argument("--profiles", type=Path, metavar="DIR", help="keep Callgrind's profiles in this directory")
    args = parser.parse_args()
    if not shutil.which("valgrind"):
        raise CountError("valgrind not found; run apt-get install valgrind")
    with tempfile.TemporaryDirectory() as temporary:
        directory = Path(temporary)
        profiles = args.profiles or directory
        profiles.mkdir(parents=True, exist_ok=True)
        if args.revision is None:
            build_current(directory)
            report("working tree", directory / "current", profiles)
            return
        commit = build_pair(directory, args.revision)
        previous = report(commit, directory / "previous", profiles)
        current = report("working tree", directory / "current", profiles)
    if risen := compare(previous, current):
        kinds = " and ".join(sorted(risen))
        print(
            f"counts.py: a rise of {RISE_LIMIT:.0%} or more in {kinds}; find its cause with --profiles", file=sys.stderr
        )
        sys.exit(1 if "instructions" in risen else 3)


if __name__ == "__main__":
    try:
        main()
    except (CountError, OSError, ValueError, subprocess.CalledProcessError) as error:
        print(f"counts.py: {error}", file=sys.stderr)
        sys.exit(2)
