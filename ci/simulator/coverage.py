#!/usr/bin/env python3
"""Measure which lines of `core` a sweep of `sim` executes.

Prints the share for each module and the largest unexecuted regions. Writes all such regions to
OUT/unexecuted.txt, and the annotated source to OUT/html. Test code is not compiled, so it does not
count. A failing seed is reported in OUT/sweep.txt, and does not fail the measurement.
"""

import argparse
import itertools
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
REGIONS_SHOWN = 25


def run(*command, **options):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, **options).stdout


def find_tool(name):
    """Installs and returns the LLVM tool of rustc's version, because the format of profiles is not stable."""
    version = re.search(r"LLVM version: (\d+)", run("rustc", "-vV"))[1]
    tool = f"{name}-{version}"
    if not shutil.which(tool):
        run(ROOT / "ci/steps/install-packages.sh", f"llvm-{version}")
    return tool


def build():
    # Cargo does not rebuild when the wrapper changes, so this build needs its own directory.
    target = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "builds/coverage"
    # An incremental build does not inline small functions into other crates, which have no counters.
    env = dict(os.environ, RUSTC_WRAPPER=ROOT / "ci/simulator/coverage-rustc.sh", CARGO_INCREMENTAL="1")
    run(*"cargo build --quiet --locked --release --bin sim --target-dir".split(), target, cwd=ROOT, env=env)
    return target / "release/sim"


def parse(lcov):
    """Returns, for each file, its executable lines in order, each with whether it was executed."""
    files = {}
    for record in lcov.split("end_of_record"):
        if name := re.search(r"^SF:.*/(core/src/.*)", record, re.M):
            counts = re.findall(r"^DA:(\d+),(\d+)", record, re.M)
            files[name[1]] = {int(line): count != "0" for line, count in counts}
    return files


def format_share(files, prefix):
    lines = [ran for name in files if name.startswith(prefix) for ran in files[name].values()]
    return f"{100 * sum(lines) / len(lines):5.1f} % of {len(lines):5} lines in {prefix}"


def list_unexecuted(files):
    """Describes each sequence of unexecuted lines, the longest first."""
    regions = []
    for name, lines in files.items():
        source = (ROOT / name).read_text().splitlines()
        for ran, group in itertools.groupby(lines, lines.get):
            if not ran:
                group = list(group)
                regions.append((len(group), f"{name}:{group[0]}-{group[-1]}  {source[group[0] - 1].strip()}"))
    return [f"{size:4}  {text}\n" for size, text in sorted(regions, key=lambda region: -region[0])]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", default="0..1000", help="run these seeds (default: %(default)s)")
    parser.add_argument("--jobs", help="run this many seeds in parallel (default: one per core)")
    parser.add_argument("--out", type=Path, default="runs/coverage", help="write here (default: %(default)s)")
    parser.add_argument("--sim", type=Path, help="use this instrumented binary instead of building one")
    args = parser.parse_args()
    profdata, cov = find_tool("llvm-profdata"), find_tool("llvm-cov")
    sim = (args.sim or build()).resolve()
    args.out.mkdir(parents=True, exist_ok=True)
    profile = args.out / "sim.profdata"

    with tempfile.TemporaryDirectory() as work, open(args.out / "sweep.txt", "w") as summary:
        # Each run has its own process. With %m, they all add their counts to one file.
        raw = Path(work, "sim-%m.profraw")
        sweep = [sim, "sweep", "--seeds", args.seeds, "--out", args.out / "sweep"]
        sweep += ["--jobs", args.jobs] if args.jobs else []
        code = subprocess.call(sweep, stdout=summary, env=dict(os.environ, LLVM_PROFILE_FILE=raw))
        # Exit codes 1 and 3 are verdicts.
        if code not in (0, 1, 3):
            raise subprocess.CalledProcessError(code, "sim sweep")
        written = list(Path(work).glob("*.profraw"))
        if not written:
            sys.exit(f"coverage.py: {sim} is not instrumented; omit --sim to build a binary that is")
        run(profdata, "merge", "--sparse", *written, "-o", profile)

    inputs = [sim, f"--instr-profile={profile}", "--sources", ROOT / "core/src"]
    run(cov, "show", "--format=html", "--show-instantiations=false", f"--output-dir={args.out}/html", *inputs)
    files = parse(run(cov, "export", "--format=lcov", *inputs))
    regions = list_unexecuted(files)
    (args.out / "unexecuted.txt").write_text("".join(regions))
    print(f"{format_share(files, 'core/src')} were executed by seeds {args.seeds}")
    for module in sorted({"/".join(name.split("/")[:3]) for name in files}):
        print(format_share(files, module))
    print((args.out / "sweep.txt").read_text().splitlines()[0])
    print("The largest unexecuted regions, in lines:\n" + "".join(regions[:REGIONS_SHOWN]), end="")


if __name__ == "__main__":
    try:
        main()
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"coverage.py: {error}")
