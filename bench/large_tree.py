"""Measures one system with a large tree: latency at a fixed rate, memory, failover and restart."""

import contextlib
import json
import re
import subprocess
import sys
import time
from pathlib import Path

import first_write
from ensemble import BenchError, start_ensemble

RATE = 3000
CLIENTS = 60
READ_PERCENT = 50
HEAP_GB = 2
# In ticks. A new ZooKeeper leader writes a snapshot, and may also send one, within this limit.
INIT_LIMIT = 30
DEFAULT_SNAP_COUNT = 100_000
# ZooKeeper's `snapshot.ZXID` and Gamekeeper's `snap.GENERATION.ZXID`.
SNAPSHOT_NAME = re.compile(r"(snapshot|snap\.[0-9a-f]+)\.(?P<zxid>[0-9a-f]+)")
ZOOKEEPER_SNAPSHOT_END = b"\0\0\0\1/"


def describe(args):
    """Returns the conditions of the measurement, for the report."""
    text = (
        f"With {args.tree_znodes:,} znodes, {CLIENTS} sessions send {RATE:,} requests/s, {READ_PERCENT}% of them "
        f"reads, for {args.tree_seconds:g} s. `initLimit` is {INIT_LIMIT}."
    )
    if not args.baseline:
        text += f"\nZooKeeper has a {HEAP_GB} GB heap, and is warmed up for {args.tree_warm_up:g} s."
    return text


def measure(args, system, size):
    """Returns the figures of an ensemble of `size` servers."""
    snap_count = choose_snap_count(system, args.tree_seconds)
    settings = {"initLimit": INIT_LIMIT, "snapCount": snap_count}
    directory = args.out / f"{system.name.lower()}-{size}-large-tree"

    def log(step):
        print(f"{step} system={system.name} servers={size} znodes={args.tree_znodes}", file=sys.stderr)

    with contextlib.ExitStack() as cleanup:
        log("warming up")
        servers = start_ensemble(cleanup, system.build_command(HEAP_GB), directory, size, args.port, settings=settings)
        warm_up(args, system, servers)
        log("measuring latency")
        figures = measure_fixed_rate(args, servers)
        figures["resident_mib"] = [read_resident_mib(server) for server in servers]
        if size > 1:
            log("killing the leader")
            figures["failover_seconds"] = measure_failover(servers)
        log("restarting")
        figures["restart_seconds"] = measure_restart(servers, args.tree_znodes)
    return {"system": system.name, "servers": size, "snap_count": snap_count, **figures}


def choose_snap_count(system, seconds):
    """Returns a `snapCount` with which both systems take snapshots about equally often.

    ZooKeeper keeps its default, unless that might leave less than a sixth of the measurement for a snapshot.
    """
    writes = seconds * RATE * (100 - READ_PERCENT) / 100
    zookeeper = min(DEFAULT_SNAP_COUNT, round(writes * 5 / 6))
    # On average, ZooKeeper waits for 0.75 times `snapCount` transactions. With a large tree, Gamekeeper
    # waits for ten times `snapCount`.
    return zookeeper if system.is_jvm else round(zookeeper * 0.75 / 10)


def run_load(args, servers, seconds, pacing, observe=lambda: None):
    """Runs zkbench and returns its figures. Calls `observe` every second, and at the end."""
    addresses = ",".join(server.address for server in servers)
    options = [f"--znodes={args.tree_znodes}", f"--clients={CLIENTS}", f"--read-percent={READ_PERCENT}"]
    command = [args.zkbench, addresses, *options, f"--seconds={seconds}", pacing]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as zkbench:
        try:
            while zkbench.returncode is None:
                with contextlib.suppress(subprocess.TimeoutExpired):
                    zkbench.wait(timeout=1)
                observe()
        finally:
            zkbench.kill()
        if zkbench.returncode:
            raise BenchError(f"zkbench failed; see its error above, and {servers[0].home.parent}/*/log")
        return json.load(zkbench.stdout)


def warm_up(args, system, servers):
    """Creates the znodes, and loads the servers."""
    seconds = args.tree_warm_up if system.is_jvm else args.tree_warm_up / 10
    # Saturation makes a JVM's methods hot. The fixed rate then leaves CPU time to compile them.
    run_load(args, servers, seconds / 2, "--in-flight=4")
    run_load(args, servers, max(1, seconds / 2), f"--rate={RATE}")


def measure_fixed_rate(args, servers):
    """Returns zkbench's figures, and the number of snapshots that each server both began and completed."""
    first_zxid = find_leader(servers).require_status().zxid
    snapshots = {server: set() for server in servers}

    # One listing at the end would miss the snapshots that Gamekeeper has already deleted.
    def record_snapshots():
        for server in servers:
            snapshots[server].update(zxid for zxid in list_snapshots(server) if zxid > first_zxid)

    figures = run_load(args, servers, args.tree_seconds, f"--rate={RATE}", record_snapshots)
    for server, zxids in snapshots.items():
        if not zxids:
            raise BenchError(
                f"the server in {server.home} wrote no complete snapshot during the measurement, "
                "so its tail latency is not comparable; repeat the measurement, or raise --tree-seconds"
            )
    return figures | {"snapshots": [len(zxids) for zxids in snapshots.values()]}


def list_snapshots(server):
    """Yields the zxids of a server's complete snapshots."""
    for path in server.home.glob("data/*/snap*"):
        name = SNAPSHOT_NAME.fullmatch(path.name)
        # Gamekeeper renames a snapshot when it is complete, whereas ZooKeeper writes it in place.
        if name and (path.name.startswith("snap.") or has_suffix(path, ZOOKEEPER_SNAPSHOT_END)):
            yield int(name["zxid"], 16)


def has_suffix(path, suffix):
    with path.open("rb") as file:
        file.seek(max(0, path.stat().st_size - len(suffix)))
        return file.read() == suffix


def read_resident_mib(server):
    server.check_running()
    status = Path(f"/proc/{server.process.pid}/status").read_text()
    return int(re.search(r"VmRSS:\s+(\d+) kB", status)[1]) / 1024


def find_leader(servers):
    for server in servers:
        if server.require_status().mode != "follower":
            return server
    raise BenchError(f"the ensemble has lost its leader; see {servers[0].home.parent}/*/log")


def measure_failover(servers):
    leader = find_leader(servers)
    killed_at = time.monotonic()
    leader.kill()
    return first_write.measure([server for server in servers if server is not leader], killed_at)


def measure_restart(servers, znodes):
    for server in servers:
        server.kill()
    started_at = time.monotonic()
    for server in servers:
        server.start()
    seconds = first_write.measure(servers, started_at)
    statuses = [server.query_status() for server in servers]
    if not any(status and status.znodes >= znodes for status in statuses):
        raise BenchError(f"no server reports {znodes:,} znodes after the restart; see {servers[0].home.parent}/*/log")
    return seconds
