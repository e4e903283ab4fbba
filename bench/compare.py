#!/usr/bin/env python3
"""Compare the throughput, latency and CPU time of Gamekeeper and Apache ZooKeeper on this machine.

Starts both systems on the loopback interface, warms them up, measures them in interleaved rounds,
and writes results.json, comparison.md and comparison.svg. See docs/server/performance.md.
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
import socket
import struct
import subprocess
import sys
import threading
import time
from collections import namedtuple
from pathlib import Path

import cpu
import report

ROOT = Path(__file__).resolve().parent.parent
TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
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
DEBIAN_CLASSPATH = "/usr/share/java/zookeeper.jar:/usr/share/java/slf4j-simple.jar"
ZOO_CFG = """\
tickTime=2000
initLimit=10
syncLimit=5
dataDir={directory}/data
clientPort={port}
clientPortAddress=127.0.0.1
maxClientCnxns=0
admin.enableServer=false
"""
# Length, protocol version, last zxid, timeout in ms, session id, password and read-only flag.
CONNECT_REQUEST = struct.pack(">iiqiqi16s?", 45, 0, 0, 30_000, 0, 16, b"", False)
# Length, xid and operation.
PING_REQUEST = struct.pack(">iii", 8, -2, 11)
PING_SECONDS = 0.1
Server = namedtuple("Server", "address process delay_file")


def main():
    args = parse_arguments()
    # Raises an exception, so that the servers are stopped.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("compare.py: terminated"))
    results = json.loads(args.results.read_text()) if args.results else compare(args)
    args.out.mkdir(parents=True, exist_ok=True)
    (args.out / "results.json").write_text(json.dumps(results, indent=1) + "\n")
    (args.out / "comparison.md").write_text(report.format_tables(results), "utf-8")
    (args.out / "comparison.svg").write_text(report.format_chart(results), "utf-8")
    print(report.format_tables(results))
    print(f"written: {args.out}", file=sys.stderr)
    if args.publish:
        shutil.copy(args.out / "comparison.svg", ROOT / "docs/server")
        replace_section(ROOT / "docs/server/performance.md", report.format_tables(results))


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--server", help="use this gamekeeper binary instead of building that of a release")
    add("--baseline", help="compare with this gamekeeper binary instead of ZooKeeper")
    add("--servers", type=int, choices=ENSEMBLE_SIZES, help="measure only this ensemble size")
    add("--zkbench", help="use this zkbench binary instead of building one")
    add("--classpath", default=DEBIAN_CLASSPATH, help="load ZooKeeper from these jars (default: Debian's)")
    add("--warm-up", type=float, default=60, help="load the JVMs for this many seconds first (default: 60)")
    add("--rounds", type=int, default=3, help="measure each workload this many times (default: 3)")
    add("--seconds", type=float, default=2.5, help="run each measurement for this long (default: 2.5)")
    add("--port", type=int, default=27100, help="use the 60 ports after this one (default: 27100)")
    add(
        "--out",
        type=Path,
        default=ROOT / "runs/comparison",
        help="write data and results here (default: runs/comparison)",
    )
    add("--results", type=Path, help="report this results.json instead of measuring")
    add("--publish", action="store_true", help="update docs/server/performance.md and docs/server/comparison.svg")
    args = parser.parse_args()
    if args.rounds < 1 or args.seconds <= 0 or args.warm_up < 0:
        parser.error("--rounds and --seconds must be positive, and --warm-up must not be negative")
    if args.publish and (args.baseline or args.servers):
        parser.error("--publish needs the full comparison with ZooKeeper: omit --baseline and --servers")
    if not args.results and platform.system() != "Linux":
        parser.error("measuring needs Linux; on other systems, run zkbench against your own servers")
    return args


def find_rival(args):
    """Returns the name, command and description of the system to compare with."""
    if args.baseline:
        return "Baseline", [args.baseline], describe_build(args.baseline)
    java = ["java", "-Xms1g", "-Xmx1g", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", args.classpath]
    # The CPU time of a compiler thread that has exited could not be subtracted.
    java.append("-XX:-UseDynamicNumberOfCompilerThreads")
    try:
        version = run(*java, "org.apache.zookeeper.version.VersionInfoMain")
    except (OSError, subprocess.CalledProcessError):
        sys.exit("compare.py: cannot run ZooKeeper; install Java and libzookeeper-java, or pass --classpath")
    zookeeper = re.search(r"\d+\.\d+\.\d+", version)[0]
    jvm = " ".join(run("java", "--version").split()[:2])
    description = f"ZooKeeper {zookeeper} ({jvm}, warmed up for {args.warm_up:g} s)"
    return "ZooKeeper", [*java, "org.apache.zookeeper.server.quorum.QuorumPeerMain"], description


def compare(args):
    rival, command, description = find_rival(args)
    args.server = args.server or build_server()
    args.zkbench = args.zkbench or build_zkbench()
    commands = {"Gamekeeper": [args.server], rival: command}
    conditions = (
        f"Measured with {describe_build(args.server)}\nand {description},\n"
        f"on {platform.system()} {platform.machine()} with {len(os.sched_getaffinity(0))} shared cores, "
        f"in {args.rounds} rounds of {args.seconds:g} s."
    )
    sizes = [args.servers] if args.servers else ENSEMBLE_SIZES
    return {"conditions": conditions, "rows": [row for size in sizes for row in measure(args, commands, size)]}


def measure(args, commands, size):
    """Returns a row per workload, with each system's measurements in the order of the rounds."""
    with contextlib.ExitStack() as cleanup:
        ensembles = {}
        slow_disk = args.out.resolve() / "slow_disk"
        args.out.mkdir(parents=True, exist_ok=True)
        run("cc", "-O2", "-o", slow_disk, ROOT / "bench/slow_disk.c")

        def load(system, workload, seconds):
            servers = ensembles[system]
            is_slow = workload == SLOW_DISK
            addresses = ",".join(server.address for server in (servers[-1:] if is_slow else servers))
            servers[-1].delay_file.write_bytes(bytes(SLOW_DISK_MS if is_slow else 0))
            pids = [server.process.pid for server in servers]
            before = cpu.sample(pids)
            result = json.loads(run(args.zkbench, addresses, f"--seconds={seconds}", *WORKLOADS[workload].split()))
            return result | cpu.divide(before, cpu.sample(pids), result["requests"])

        for index, (system, command) in enumerate(commands.items()):
            print(f"warming up system={system} servers={size}", file=sys.stderr)
            directory = args.out.resolve() / f"{system.lower()}-{size}"
            ensembles[system] = start_ensemble(cleanup, command, directory, size, args.port + 30 * index, slow_disk)
            seconds = args.warm_up if system == "ZooKeeper" else args.warm_up / 10
            # Several passes, because a JVM discards compiled code when a workload takes new branches.
            # The first pass also creates the znodes, whose CPU time must not count in a round.
            schedule = list(WORKLOADS) * 3
            for workload in schedule:
                load(system, workload, seconds / len(schedule))

        rows = [
            {"servers": size, "workload": workload, **{system: [] for system in commands}} for workload in WORKLOADS
        ]
        for number in range(args.rounds):
            print(f"measuring round={number + 1} servers={size}", file=sys.stderr)
            for row in rows:
                for system in sorted(commands, reverse=number % 2 == 1):
                    row[system].append(load(system, row["workload"], args.seconds))
        return rows


def start_ensemble(cleanup, command, directory, size, base_port, slow_disk=None):
    """Starts servers, which `cleanup` stops. Returns them, the leader first."""
    ports = {server_id: base_port + server_id for server_id in range(1, size + 1)}
    members = "".join(f"server.{server_id}=127.0.0.1:{port + 10}:{port + 20}\n" for server_id, port in ports.items())
    servers = {}
    for server_id, port in ports.items():
        if query_mode(port):
            sys.exit(f"compare.py: another server listens on port {port}; stop it, or pass --port")
        home = directory / str(server_id)
        shutil.rmtree(home / "data", ignore_errors=True)
        (home / "data").mkdir(parents=True)
        cleanup.callback(shutil.rmtree, home / "data")
        (home / "data/myid").write_text(f"{server_id}\n")
        (home / "zoo.cfg").write_text(ZOO_CFG.format(directory=home, port=port) + (members if size > 1 else ""))
        delay_file = home / "data/fsync-delay"
        prefix = [slow_disk, delay_file] if slow_disk else []
        with open(home / "log", "w") as log:
            process = subprocess.Popen([*prefix, *command, home / "zoo.cfg"], stdout=log, stderr=log)
        cleanup.enter_context(process)
        cleanup.callback(process.kill)
        servers[port] = Server(f"127.0.0.1:{port}", process, delay_file)

    deadline = time.monotonic() + 60
    sessions = {}
    while time.monotonic() < deadline and all(server.process.poll() is None for server in servers.values()):
        modes = {server: query_mode(port) for port, server in servers.items()}
        if all(modes.values()):
            sessions = {port: sessions.get(port) or open_session(cleanup, port) for port in servers}
            if all(sessions.values()):
                start_pings(cleanup, sessions.values())
                return sorted(modes, key=lambda server: modes[server] != "leader")
        time.sleep(0.2)
    sys.exit(f"compare.py: the servers did not start; see {directory}/*/log")


def query_mode(port):
    """Returns a server's role, or None if it does not serve clients."""
    try:
        with socket.create_connection(("127.0.0.1", port), timeout=2) as connection:
            connection.sendall(b"srvr")
            mode = re.search("Mode: (leader|follower|standalone)", connection.makefile().read())
            return mode and mode[1]
    except OSError:
        return None


def open_session(cleanup, port):
    """Returns the connection of a new session, or None if the server does not reply."""
    with contextlib.suppress(OSError):
        connection = cleanup.enter_context(socket.create_connection(("127.0.0.1", port), timeout=2))
        connection.sendall(CONNECT_REQUEST)
        if connection.recv(4096):
            connection.setblocking(False)
            return connection
    print(f"retrying the first session port={port}", file=sys.stderr)
    return None


def start_pings(cleanup, connections):
    """Pings on each connection until `cleanup` ends.

    ZooKeeper 3.8.0 can miss a wake-up, and then holds a request until the next one arrives
    (ZOOKEEPER-4537). A lone zkbench session would never send that next request.
    """
    stopped = threading.Event()

    def ping():
        while not stopped.wait(PING_SECONDS):
            for connection in connections:
                # Does not wait for the reply, which can be held too. zkbench reports a failed server.
                with contextlib.suppress(OSError):
                    connection.sendall(PING_REQUEST)
                    connection.recv(4096)

    thread = threading.Thread(target=ping, daemon=True)
    thread.start()
    cleanup.callback(thread.join)
    cleanup.callback(stopped.set)


def build_server():
    """Builds the server as the release workflow does."""
    command = [ROOT / "packaging/release.sh", "train", "build"]
    subprocess.run(command, env={**os.environ, "PROFILE": "dist"}, stdout=sys.stderr, check=True)
    return TARGET / f"{platform.machine()}-unknown-linux-gnu/dist/gamekeeper"


def build_zkbench():
    subprocess.run(["cargo", "build", "--release", "--locked", "-p", "gamekeeper-bench"], cwd=ROOT, check=True)
    return TARGET / "release/zkbench"


def describe_build(binary):
    """Returns a server's version, and its build options if release.sh has recorded them for this very file."""
    path = Path(shutil.which(binary) or binary).resolve()
    record = Path(f"{path}.build")
    checksum, _, options = (record.read_text() if record.exists() else "").strip().partition(" ")
    if checksum != hashlib.sha256(path.read_bytes()).hexdigest():
        options = "build options unknown"
    return f"`{run(binary, '--version')}` ({options})"


def run(*command):
    return subprocess.check_output(command, text=True).strip()


def replace_section(path, text):
    before, begin, rest = path.read_text("utf-8").partition("<!-- comparison:begin -->")
    _, end, after = rest.partition("<!-- comparison:end -->")
    if not end:
        sys.exit(f"compare.py: {path} lacks the markers comparison:begin and comparison:end")
    path.write_text(f"{before}{begin}\n\n{text}\n{end}{after}", "utf-8")


if __name__ == "__main__":
    try:
        main()
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"compare.py: {error}")
    except KeyboardInterrupt:
        sys.exit(130)
