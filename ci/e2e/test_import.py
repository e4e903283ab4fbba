"""Imports the files that a real Apache ZooKeeper wrote under a random workload, and compares the result
with the tree that ZooKeeper served. Also reads an export with ZooKeeper and with a third-party parser.

Needs kazoo, zookeeper-utils and Debian's packages zookeeper and libsnappy-java.
"""

import os
import random
import shutil
import subprocess

import pytest
from kazoo.client import KazooClient
from kazoo.security import make_acl

from .ensemble import ELECTION, GAMEKEEPER, QUORUM
from .znodes import connected, tree

pytestmark = pytest.mark.weekly

PATHS = [f"/{top}{below}" for top in "abc" for below in ["", "/x", "/y", "/x/z"]]
SETTINGS = ["reconfigEnabled=true", "standaloneEnabled=false", "initLimit=10", "syncLimit=5", "skipACL=yes"]
SMALL_FILES = ["-Dzookeeper.snapCount=100", "-Dzookeeper.preAllocSize=16"]


def connect(server):
    retry = {"max_tries": -1, "max_delay": 1}
    client = KazooClient([server.address] * 5, timeout=40, connection_retry=retry)
    client.start(timeout=120)
    connected(client)
    return client


def write_randomly(client, rng, count):
    """Pipelines requests, many of which fail, on few paths, so that paths are often reused."""
    pending = []
    for _ in range(count):
        path, other, data = rng.choice(PATHS), rng.choice(PATHS), rng.randbytes(rng.randrange(4))
        acl = [make_acl("world", "anyone", all=True), make_acl("ip", f"10.0.0.{rng.randrange(250)}", read=True)]
        kind = rng.randrange(6)
        if kind < 2:
            ephemeral = path.count("/") > 1 and rng.random() < 0.6
            pending.append(client.create_async(path, data, acl, ephemeral, include_data=kind == 1))
        elif kind == 2:
            pending.append(client.set_async(path, data))
        elif kind == 3:
            pending.append(client.set_acls_async(path, acl))
        elif kind == 4:
            pending.append(client.delete_async(path))
        else:
            transaction = client.transaction()
            transaction.delete(path)
            transaction.create(other, data)
            pending.append(transaction.commit_async())
    for result in pending:
        result.wait()


def gamekeeper(*arguments):
    done = subprocess.run([GAMEKEEPER, *arguments], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    # Every import that keeps sessions warns of their passwords.
    warnings = [line for line in done.stderr.splitlines() if "WARN" in line]
    assert all("imported sessions have passwords" in line for line in warnings), done.stderr
    return done.stdout


def imported(server, snapshot, name):
    """Imports one snapshot, renamed to `name`, together with all logs. Returns a dump of the result."""
    copy = server.directory / "copy"
    for directory in [server.data, copy]:
        shutil.rmtree(directory, ignore_errors=True)
    shutil.copytree(snapshot.parent, copy, ignore=shutil.ignore_patterns("snapshot.*"))
    shutil.copy(snapshot, copy / name)
    gamekeeper("import", server.config, "--from", copy, "--end-sessions=false")
    return gamekeeper("dump", next((server.data / "gamekeeper").glob("snap.*")))


@pytest.mark.parametrize("compression, lists_paths", [("gz", "true"), ("snappy", "false")])
def test_import_is_exact(ensemble, compression, lists_paths):
    # Only the weekly run installs this package, and every run imports this module.
    from zookeeper_utils.snapshot import read_zookeeper_snapshot
    from zookeeper_utils.txlog import get_transaction_ranges

    rng = random.Random(os.environ.get("SEED", "1"))
    # The servers run in turn, on the same port.
    apache, new, back = (ensemble.add(name=name).configure([], ["tickTime=2000"]) for name in ["apache", "new", "back"])
    member = f"server.1=127.0.0.1:{QUORUM + 1}:{ELECTION + 1};{apache.address}"
    apache.extend_config(*SETTINGS, member)
    apache.write_myid()
    flags = [f"-Dzookeeper.snapshot.compression.method={compression}"]
    flags += [f"-Dzookeeper.closeSessionTxn.enabled={lists_paths}"]
    with apache.start_apache(*SMALL_FILES, *flags):
        for _ in range(12):
            client = connect(apache)
            write_randomly(client, rng, 80)
            client.stop()
        client = connect(apache)
        client.reconfig(joining=None, leaving=None, new_members=member)
        write_randomly(client, rng, 80)
        expected = tree(client)
    files = (apache.data / "version-2").glob("snapshot.*")
    snapshots = sorted(files, key=lambda file: int(file.name.split(".")[1], 16))
    # The server may have been killed while it wrote the last snapshot.
    snapshots.pop()
    assert len(snapshots) > 5
    dump = imported(new, snapshots[0], snapshots[0].name)
    for earlier, snapshot in zip(snapshots, snapshots[1:]):
        assert imported(new, snapshot, snapshot.name) == dump
        # Renamed to an earlier zxid, the snapshot acts as a fuzzy one that already has the transactions in between.
        assert imported(new, snapshot, earlier.name) == dump
    with new.start():
        connected(client)
        assert tree(client) == expected
    gamekeeper("export", new.config, "--to", back.data)
    parsed = read_zookeeper_snapshot(next(back.data.glob("*/snapshot.*")), lambda _: True)
    assert {node["path"] or "/" for node in parsed["nodes"]} >= {path for path, *_ in expected}
    [(first, last, _)] = get_transaction_ranges(list(back.data.glob("*/log.*")))
    assert first == last and (back.data / f"version-2/snapshot.{last - 1:x}").exists()
    back.extend_config("4lw.commands.whitelist=mntr")
    with back.start_apache(*SMALL_FILES):
        connected(client)
        assert tree(client) == expected
        assert back.query("mntr", "zk_digest_mismatches_count") == "0"
        client.stop()
