#!/usr/bin/env python3
"""Check that two builds of sim-exec produce the same runs, as they must after a refactoring.

Equal fingerprints do not show that, because they omit the arguments of system calls and most of the
bytes that the calls return. This script also compares the verdicts, timelines, histories and the
output of `replay --strace` for every machine.

The first invocation copies the inputs to the work directory, so that later edits to the checkout
change no run. The results of OLD are cached there. Concurrent invocations may share the directory.

A case is skipped if its programs are missing. exec/ci/examples.sh installs those of the examples.
The Compose cases need docker-compose, and SIM_EXEC_IMAGES=DIR from containers/build-images.sh.

Exit code: 0 if the runs are equal, 1 if one differs, and 2 if a case cannot run or none has run.
"""

import argparse
import fcntl
import filecmp
import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from contextlib import contextmanager
from dataclasses import dataclass, field
from fnmatch import fnmatch
from itertools import zip_longest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TESTS = ROOT / "exec/executables/tests"
# This many consecutive seeds have every theme.
ROTATION = 13
LIGHT_EXAMPLES = ["counter/no-sync", "counter/sync", "redis/rewrite"]
HEAVY_EXAMPLES = [
    "etcd/cluster",
    "gamekeeper/restore",
    "gamekeeper/standalone",
    "mariadb/register",
    "openraft/wait-for-recovery",
    "postgres/register",
    "redb/redb-5",
    "sqlite/wal-posix",
    "zookeeper/ensemble",
]
QUICK_CASES = [
    "conformance/*",
    "counter/no-sync/*",
    "redis/rewrite/1",
    "compose/container",
    "compose/counter",
    "explore/*",
    "run/*",
]
# These fields of a result describe the build or the real time.
VOLATILE_FIELDS = ["binary", "checker_ns", "command", "cpu_ns", "machine_cpu_ns", "origin", "replay", "revision"]
CALL_LINE = re.compile(rb" *\d+\.\d+ ")
USAGE_ERROR = 2


@dataclass
class Case:
    name: str
    arguments: str
    environment: dict = field(default_factory=dict)
    # The prerequisites that this machine lacks.
    missing: list = field(default_factory=list)


@contextmanager
def locked(path):
    path.parent.mkdir(parents=True, exist_ok=True)
    with open(f"{path}.lock", "w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


def has_files(path):
    """Return whether a path is a file or contains one. A cache may keep directories and links, but no files."""
    return path.is_file() or any(entry.is_file() and not entry.is_symlink() for entry in path.rglob("*"))


def create_inputs(inputs):
    def compile_c(source, target, *flags):
        (inputs / target).parent.mkdir(exist_ok=True)
        subprocess.check_call(["cc", "-std=gnu11", "-w", "-pthread", source, *flags, "-o", inputs / target])

    def write_conformance(name, server, client):
        (inputs / f"conformance/{name}.toml").write_text(
            "phases = { warmup_ms = 1, faults_ms = 1, recovery_ms = 1, finish_ms = 9000000 }\n"
            f"[[server]]\ncommand = 'exec {server}'\n[[client]]\ncommand = 'exec {client}'\nwait = true\n"
        )

    # The examples keep their depth, because they name target/ by a relative path.
    shutil.copytree(ROOT / "exec/examples", inputs / "exec/examples", ignore=shutil.ignore_patterns("deps"))
    for name in ["compose", "containers"]:
        shutil.copytree(ROOT / "exec/ci" / name, inputs / name)
    (inputs / "target").symlink_to(ROOT / "target")
    for source in TESTS.glob("conformance/*.c"):
        compile_c(source, f"conformance/{source.stem}", "-lrt")
        program = f'"{{dir}}/{source.stem}"'
        write_conformance(source.stem, "sleep 86400", program)
        if source.stem in ("tcp", "udp"):
            write_conformance(f"{source.stem}-between-machines", f"{program} serve", f"{program} connect s1")
    compile_c(TESTS / "schedules/bugs.c", "bugs", "-O2")
    compile_c(TESTS / "explore/journal.c", "explore/journal")
    (inputs / "explore/journal.toml").write_text(
        "model = 'counter'\nextra_faults = ['read-error']\n"
        "phases = { warmup_ms = 100, faults_ms = 1500, recovery_ms = 100 }\n"
        "[[server]]\nsetup = 'echo 1 > prepared'\ncommand = 'exec {dir}/journal unsynced-snapshot'\n"
    )


def find_missing(inputs, system_file):
    """Return the Debian packages and the paths in target/ that an example names, and that are missing."""
    text = (inputs / system_file).read_text()
    paths = set(re.findall(r"target/(?:debug|release|systems)/[\w.-]*\w", text))
    built = [path for path in sorted(paths) if not path.startswith("target/systems/")]
    if built:
        subprocess.run([ROOT / "ci/steps/cargo-output.sh", "link", *built], check=True)
    missing = [path for path in sorted(paths) if not has_files(inputs / path)]
    for package in " ".join(re.findall(r"# Debian packages: (.*)", text)).split():
        if not any(Path("/var/lib/dpkg/info", package + it).exists() for it in (".list", ":amd64.list")):
            missing.append(package)
    return missing


def list_cases(inputs):
    for file in sorted(inputs.glob("conformance/*.toml")):
        yield Case(f"conformance/{file.stem}", f"--system conformance/{file.name} --seed 1 --intensity 0")
    for example in LIGHT_EXAMPLES + HEAVY_EXAMPLES:
        file = f"exec/examples/{example}.toml"
        missing = find_missing(inputs, file)
        for seed in range(ROTATION) if example in LIGHT_EXAMPLES else [1]:
            yield Case(f"{example}/{seed}", f"--system {file} --seed {seed}", missing=missing)

    needs = {"docker-compose": shutil.which("docker-compose"), "SIM_EXEC_IMAGES": os.getenv("SIM_EXEC_IMAGES")}
    missing = [name for name, value in needs.items() if not value]
    for name, flags, environment in [
        ("container", "--intensity 0", {"PASSWORD": "pa$$word"}),
        ("counter", "--all-faults", {}),
        ("etcd", "--scenario compose/power-cut.toml", {}),
        ("postgres", "--scenario compose/power-cut.toml", {"COMMIT": "off"}),
        # The simulator replaces the stub, so any file will do.
        ("stub", "--intensity 0", {"STUB": str(inputs / "bugs")}),
    ]:
        yield Case(f"compose/{name}", f"--system compose/{name}.yaml --seed 1 {flags}", environment, missing)

    yield Case("explore/journal", "explore --system explore/journal.toml --trials 40 --jobs 1")
    for bug in ["increment", "lock-order"]:
        yield Case(f"run/{bug}", f"run --seeds 0..10 --jobs 1 --start-time 1800000000 -- ./bugs {bug}")


class Build:
    """A private copy of sim-exec, with its own cache of set-ups and images."""

    def __init__(self, binary, inputs, directory):
        directory.mkdir()
        self.binary = Path(shutil.copy(binary, directory / "sim-exec"))
        self.inputs = inputs
        self.environment = {
            # `run` passes PATH to its command, so it must not depend on the caller.
            "PATH": f"/usr/bin:/bin:{Path(shutil.which('docker-compose') or '/bin/sh').parent}",
            "SIM_EXEC_CACHE": directory / "cache",
            "SIM_EXEC_IMAGES": os.path.abspath(os.getenv("SIM_EXEC_IMAGES", directory)),
        }

    def execute(self, case, arguments):
        """Return the standard output. Raise ChildProcessError unless sim-exec exits with a verdict."""
        result = subprocess.run(
            [self.binary, *arguments], cwd=self.inputs, env=self.environment | case.environment, capture_output=True
        )
        if result.returncode not in (0, 1, 3):
            raise ChildProcessError(f"exit code {result.returncode}: {result.stderr.decode(errors='replace')}")
        return result.stdout

    def record(self, case, out):
        """Run a case, and leave in `out` only files that must be equal for both builds."""
        options, separator, command = case.arguments.partition(" -- ")
        self.execute(case, [*options.split(), "--out", out, *(separator + command).split()])
        for outcome in sorted(out.rglob("outcome.json")):
            run = outcome.parent
            printed = self.execute(case, ["replay", run, "--strace", "*"])
            calls = b"".join(filter(CALL_LINE.match, printed.splitlines(keepends=True)))
            if b" [crc " not in calls:
                raise ChildProcessError(f"the replay has printed no system calls: {printed.decode()}")
            (run / "calls").write_bytes(calls)
            (run / "revision").unlink()
        for file in [*out.rglob("outcome.json"), *out.glob("results.jsonl")]:
            normalise_results(file)


def normalise_results(file):
    """Rewrite results with one field per line, and extract their verdicts into a file of their own."""
    results = [json.loads(line) for line in file.read_text().splitlines()]
    results = [{key: value for key, value in it.items() if key not in VOLATILE_FIELDS} for it in results]
    file.write_text(json.dumps(results, indent=1))
    verdicts = [f"{it['verdict']} {it.get('property', '')}\n" for it in results if "verdict" in it]
    (file.parent / "verdicts").write_text("".join(verdicts))


def find_differences(old, new):
    """Return the first difference of each file in two directories, by its relative path."""
    differences = {}
    for name in sorted({it.relative_to(top) for top in (old, new) for it in top.rglob("*") if it.is_file()}):
        files = [old / name, new / name]
        if not all(it.exists() for it in files):
            differences[name] = "only one build has written this file"
        elif not filecmp.cmp(*files, shallow=False):
            lines = [it.read_text(errors="backslashreplace").split("\n") for it in files]
            pairs = enumerate(zip_longest(*lines, fillvalue="(end of file)"), 1)
            number, (before, after) = next((number, pair) for number, pair in pairs if pair[0] != pair[1])
            differences[name] = f"line {number}\n    - {before[:240]}\n    + {after[:240]}"
    return differences


def compare(case, old, new, cached, out):
    # Both builds write to the same directory, because results contain its path.
    staging = Path(f"{cached}.staging")

    def record(build, target):
        for directory in (staging, target):
            shutil.rmtree(directory, ignore_errors=True)
        build.record(case, staging)
        target.parent.mkdir(parents=True, exist_ok=True)
        staging.rename(target)

    with locked(cached):
        record(new, out)
        if has_files(cached):
            differences = find_differences(cached, out)
            # Otherwise a file of the host, such as a library, may have changed since OLD ran.
            if not any(it.name == "inputs.sha256" for it in differences):
                return differences
        record(old, cached)
        return find_differences(cached, out)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("old", type=Path, metavar="OLD", help="sim-exec before the change")
    parser.add_argument("new", type=Path, metavar="NEW", help="sim-exec after the change")
    parser.add_argument(
        "patterns",
        nargs="*",
        default=QUICK_CASES,
        metavar="CASE",
        help="run these cases, such as 'redis/*', or '*' for all (default: a quick subset)",
    )
    parser.add_argument(
        "--work",
        type=Path,
        default=ROOT / "target/same-runs",
        metavar="DIR",
        help="use this work directory (default: target/same-runs)",
    )
    args = parser.parse_args()
    for binary in (args.old, args.new):
        if not binary.is_file():
            parser.error(f"{binary} is not a file")
    work = args.work.resolve()
    inputs = work / "inputs"
    cache = work / f"old-{hashlib.sha256(args.old.read_bytes()).hexdigest()[:12]}"
    with locked(inputs), tempfile.TemporaryDirectory(dir=work) as scratch:
        if not has_files(inputs / "conformance"):
            shutil.rmtree(inputs, ignore_errors=True)
            create_inputs(Path(scratch, "inputs"))
            Path(scratch, "inputs").rename(inputs)

    results = Path(tempfile.mkdtemp(prefix="new-", dir=work))
    counts = Counter()
    with tempfile.TemporaryDirectory(dir=work) as scratch:
        old = Build(args.old, inputs, Path(scratch, "old"))
        new = Build(args.new, inputs, Path(scratch, "new"))
        for case in list_cases(inputs):
            if not any(fnmatch(case.name, it) for it in args.patterns):
                continue
            if case.missing:
                counts["skipped"] += 1
                print(f"skipped    {case.name}: needs {', '.join(case.missing)}")
                continue
            try:
                differences = compare(case, old, new, cache / case.name, results / case.name)
            except ChildProcessError as error:
                counts["failed"] += 1
                print(f"failed     {case.name}: {error}")
                continue
            status = "different" if differences else "equal"
            counts[status] += 1
            print(f"{status:10} {case.name}", flush=True)
            for name, text in differences.items():
                print(f"  {name}: {text}")

    print(", ".join(f"{counts[it]} {it}" for it in ("equal", "different", "failed", "skipped")))
    if counts["different"]:
        print(f"the runs are in {cache} and {results}")
        return 1
    shutil.rmtree(results)
    return USAGE_ERROR if counts["failed"] or not counts["equal"] else 0


if __name__ == "__main__":
    sys.exit(main())
