#!/usr/bin/env python3
"""Compare the throughput, latency and CPU time of Gamekeeper and Apache ZooKeeper on this machine.

Starts both systems on the loopback interface, warms them up, and measures the workloads in interleaved rounds.
Then measures each system alone with a large tree: latency at a fixed rate, memory, failover and restart.
Writes results.json, comparison.md and comparison.svg. See docs/server/performance.md.
"""

import argparse
import contextlib
import hashlib
import json
import os
import platform
import re
import shutil
import signal
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import cpu
import large_tree
import report
from ensemble import BenchError, start_ensemble

ROOT = Path(__file__).resolve().parent.parent
ENSEMBLE_SIZES = [3, 1]
# In this workload all clients use the last server, whose fsyncs are delayed.
SLOW_DISK, SLOW_DISK_MS = "Writes, slow disk", 20
WORKLOADS = {
    "Writes, one at a time": "--clients=1 --in-flight=1",
    "Writes, 64 clients": "--clients=64 --in-flight=1",
    "Writes, pipelined": "--clients=32 --in-flight=16",
    "90% reads, pipelined": "--clients=32 --in-flight=16 --read-percent=90",
    "Reads, one at a time": "--clients=1 --in-flight=1 --read-percent=100",
    "Reads, pipelined": "--clients=32 --in-flight=16 --read-percent=100",
    "Writes of 4 KB": "--clients=32 --in-flight=16 --value-bytes=4096 --znodes=2000",
    "Writes between reads": "--clients=3 --in-flight=64 --pattern=interleaved",
    "Locks, shared sessions": "--clients=3 --in-flight=32 --pattern=locks",
    SLOW_DISK: "--clients=16 --in-flight=1",
}
DEBIAN_CLASSPATH = "/usr/share/java/zookeeper.jar"
LOGGER_CLASSPATH = "/usr/share/java/slf4j-api.jar:/usr/share/java/slf4j-simple.jar"
HEAP_GB = 1


@dataclass
class System:
    name: str
    description: str
    launcher: list[str]
    is_jvm: bool = False

    def build_command(self, heap_gb):
        """Returns the command of a server, without its zoo.cfg."""
        if not self.is_jvm:
            return self.launcher
        heap = [f"-Xms{heap_gb}g", f"-Xmx{heap_gb}g"]
        return [*self.launcher, *heap, "org.apache.zookeeper.server.quorum.QuorumPeerMain"]


def main():
    args = parse_arguments()
    # Raises an exception, so that the servers are stopped.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("compare.py: terminated"))
    args.out.mkdir(parents=True, exist_ok=True)
    results = read_results(args.results) if args.results else compare(args)
    save_results(args, results)
    (args.out / "comparison.md").write_text(report.format_tables(results), "utf-8")
    if results["rows"]:
        (args.out / "comparison.svg").write_text(report.format_chart(results), "utf-8")
    print(report.format_tables(results))
    print(f"written: {args.out}", file=sys.stderr)
    if args.publish:
        if not is_complete(results):
            raise BenchError("--publish needs the full comparison with ZooKeeper; measure the rest with --resume")
        shutil.copy(args.out / "comparison.svg", ROOT / "docs/server")
        replace_section(ROOT / "docs/server/performance.md", "comparison", report.format_tables(results))


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--server", help="use this gamekeeper binary instead of building that of a release")
    add("--baseline", help="compare with this gamekeeper binary instead of ZooKeeper")
    add("--servers", type=int, choices=ENSEMBLE_SIZES, help="measure only this ensemble size")
    add("--only", choices=["workloads", "large-tree"], help="measure only this part")
    add("--zkbench", help="use this zkbench binary instead of building one")
    add("--classpath", default=DEBIAN_CLASSPATH, help="load ZooKeeper from these jars (default: Debian's)")
    add("--warm-up", type=float, default=60, help="load the JVMs for this many seconds first (default: 60)")
    add("--rounds", type=int, default=3, help="measure each workload this many times (default: 3)")
    add("--seconds", type=float, default=2.5, help="run each workload for this long (default: 2.5)")
    add("--tree-znodes", type=int, default=1_000_000, help="put this many znodes in the large tree (default: 1000000)")
    add("--tree-warm-up", type=float, default=40, help="use this --warm-up for the large tree (default: 40)")
    add("--tree-seconds", type=float, default=80, help="measure the large tree's latency for this long (default: 80)")
    add("--port", type=int, default=27100, help="use the 60 ports after this one (default: 27100)")
    add(
        "--out",
        type=Path,
        default=ROOT / "runs/comparison",
        help="write data and results here (default: runs/comparison)",
    )
    add("--results", type=Path, help="report this results.json instead of measuring")
    add("--resume", action="store_true", help="measure only what the results.json in --out lacks")
    add("--publish", action="store_true", help="update docs/server/performance.md and docs/server/comparison.svg")
    args = parser.parse_args()
    if args.rounds < 1 or args.seconds <= 0 or args.warm_up < 0:
        parser.error("--rounds and --seconds must be positive, and --warm-up must not be negative")
    if args.tree_znodes < 1 or args.tree_seconds < 1 or args.tree_warm_up < 0:
        parser.error("--tree-znodes and --tree-seconds must be at least 1, and --tree-warm-up must not be negative")
    if args.resume and args.results:
        parser.error("--results measures nothing: omit it or --resume")
    if args.publish and (args.baseline or args.servers or args.only):
        parser.error("--publish needs the full comparison with ZooKeeper: omit --baseline, --servers and --only")
    if not args.results and platform.system() != "Linux":
        parser.error("measuring needs Linux; on other systems, run zkbench against your own servers")
    args.out = args.out.resolve()
    return args


def find_rival(args):
    """Returns the system to compare with."""
    if args.baseline:
        return System("Baseline", describe_build(args.baseline), [args.baseline])
    java = ["java", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", f"{args.classpath}:{LOGGER_CLASSPATH}"]
    # The CPU time of a compiler thread that has exited could not be subtracted.
    java.append("-XX:-UseDynamicNumberOfCompilerThreads")
    try:
        version = run(*java, "org.apache.zookeeper.version.VersionInfoMain")
    except (OSError, subprocess.CalledProcessError):
        sys.exit("compare.py: cannot run ZooKeeper; install Java and libzookeeper-java, or pass --classpath")
    zookeeper = re.search(r"\d+\.\d+\.\d+", version)[0]
    jvm = " ".join(run("java", "--version").split()[:2])
    description = f"ZooKeeper {zookeeper} ({jvm}, warmed up for {args.warm_up:g} s)"
    return System("ZooKeeper", description, java, is_jvm=True)


def compare(args):
    """Measures both systems. Saves the results after each ensemble, so that a failure loses only that one."""
    rival = find_rival(args)
    args.server = args.server or build_server()
    args.zkbench = args.zkbench or build_zkbench()
    gamekeeper = System("Gamekeeper", describe_build(args.server), [args.server])
    systems = [gamekeeper, rival]
    conditions = (
        f"Measured with {gamekeeper.description}\nand {rival.description},\n"
        f"on {describe_machine()}, in {args.rounds} rounds of {args.seconds:g} s."
    )
    sizes = [args.servers] if args.servers else ENSEMBLE_SIZES
    results = begin_results(args, conditions)
    try:
        for size in sizes:
            if args.only != "large-tree" and not report.select(results, size):
                results["rows"] += measure_workloads(args, systems, size)
                save_results(args, results)
            for system in systems:
                if args.only != "workloads" and not has_large_tree(results, system.name, size):
                    results["large_tree"]["rows"].append(large_tree.measure(args, system, size))
                    save_results(args, results)
    except (BenchError, OSError, subprocess.CalledProcessError) as error:
        if results["rows"] or results["large_tree"]["rows"]:
            raise BenchError(f"{error}\nThe earlier results are saved; add --resume to keep them.") from error
        raise
    return results


def begin_results(args, conditions):
    """Returns empty results, or with --resume those that were measured under the same conditions."""
    empty_tree = {"conditions": large_tree.describe(args), "rows": []}
    if not args.resume:
        return {"conditions": conditions, "rows": [], "large_tree": empty_tree}
    results = read_results(args.out / "results.json")
    if results["conditions"] != conditions:
        raise BenchError(f"--resume needs the binaries and options of the saved results:\n{results['conditions']}")
    if results["large_tree"]["conditions"] != empty_tree["conditions"]:
        print("discarding the results of the large tree, because its options have changed", file=sys.stderr)
        results["large_tree"] = empty_tree
    return results


def read_results(path):
    results = json.loads(path.read_text())
    if "large_tree" not in results:
        raise BenchError(f"{path} is from an older version of this script; measure again")
    return results


def save_results(args, results):
    # A full disk must not truncate the earlier results.
    temporary = args.out / "results.json.tmp"
    temporary.write_text(json.dumps(results, indent=1) + "\n")
    temporary.replace(args.out / "results.json")


def has_large_tree(results, name, size):
    return any(row["system"] == name for row in report.select(results["large_tree"], size))


def is_complete(results):
    return all(
        report.select(results, size) and has_large_tree(results, name, size)
        for size in ENSEMBLE_SIZES
        for name in ["Gamekeeper", "ZooKeeper"]
    )


def measure_workloads(args, systems, size):
    """Returns a row per workload, with each system's measurements in the order of the rounds."""
    with contextlib.ExitStack() as cleanup:
        ensembles = {}
        slow_disk = args.out / "slow_disk"
        run("cc", "-O2", "-o", slow_disk, ROOT / "bench/slow_disk.c")

        def load(name, workload, seconds):
            servers = ensembles[name]
            is_slow = workload == SLOW_DISK
            addresses = ",".join(server.address for server in (servers[-1:] if is_slow else servers))
            servers[-1].delay_file.write_bytes(bytes(SLOW_DISK_MS if is_slow else 0))
            pids = [server.process.pid for server in servers]
            before = cpu.sample(pids)
            result = json.loads(run(args.zkbench, addresses, f"--seconds={seconds}", *WORKLOADS[workload].split()))
            return result | cpu.divide(before, cpu.sample(pids), result["requests"])

        for index, system in enumerate(systems):
            print(f"warming up system={system.name} servers={size}", file=sys.stderr)
            directory = args.out / f"{system.name.lower()}-{size}"
            command, port = system.build_command(HEAP_GB), args.port + 30 * index
            ensembles[system.name] = start_ensemble(cleanup, command, directory, size, port, slow_disk)
            seconds = args.warm_up if system.is_jvm else args.warm_up / 10
            # Several passes, because a JVM discards compiled code when a workload takes new branches.
            # The first pass also creates the znodes, whose CPU time must not count in a round.
            schedule = list(WORKLOADS) * 3
            for workload in schedule:
                load(system.name, workload, seconds / len(schedule))

        rows = [{"servers": size, "workload": workload, **{name: [] for name in ensembles}} for workload in WORKLOADS]
        for number in range(args.rounds):
            print(f"measuring round={number + 1} servers={size}", file=sys.stderr)
            for row in rows:
                for name in sorted(ensembles, reverse=number % 2 == 1):
                    row[name].append(load(name, row["workload"], args.seconds))
        return rows


def find_cargo_output(*arguments):
    command = [ROOT / "ci/steps/cargo-output.sh", *arguments]
    return Path(subprocess.check_output(command, cwd=ROOT, text=True).removesuffix("\n"))


def build_server():
    """Builds the server as the release workflow does."""
    command = [ROOT / "packaging/release.sh", "train", "build"]
    subprocess.run(command, env={**os.environ, "PROFILE": "dist"}, stdout=sys.stderr, check=True)
    return find_cargo_output("target") / f"{platform.machine()}-unknown-linux-gnu/dist/gamekeeper"


def build_zkbench():
    subprocess.run(["cargo", "build", "--release", "--locked", "-p", "gamekeeper-bench"], cwd=ROOT, check=True)
    return find_cargo_output("profile", "release") / "zkbench"


def describe_build(binary, unrecorded="build options unknown"):
    """Returns a server's version, and its build options if release.sh has recorded them for this very file."""
    path = Path(shutil.which(binary) or binary).resolve()
    record = Path(f"{path}.build")
    checksum, _, options = (record.read_text() if record.exists() else "").strip().partition(" ")
    if checksum != hashlib.sha256(path.read_bytes()).hexdigest():
        options = unrecorded
    return f"`{run(binary, '--version')}` ({options})"


def describe_machine():
    models = re.findall(r"^model name\s*: (.+)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    model = models[0] if models else "an unknown CPU"
    return f"{platform.system()} {platform.machine()} with {len(os.sched_getaffinity(0))} shared cores of {model}"


def run(*command):
    return subprocess.check_output(command, text=True).strip()


def replace_section(path, name, text):
    before, begin, rest = path.read_text("utf-8").partition(f"<!-- {name}:begin -->")
    _, end, after = rest.partition(f"<!-- {name}:end -->")
    if not end:
        sys.exit(f"compare.py: {path} lacks the markers {name}:begin and {name}:end")
    path.write_text(f"{before}{begin}\n\n{text}\n{end}{after}", "utf-8")


if __name__ == "__main__":
    try:
        main()
    except (BenchError, OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"compare.py: {error}")
    except KeyboardInterrupt:
        sys.exit(130)
