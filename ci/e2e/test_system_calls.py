"""Verifies from the server's system calls that every acknowledged write is durable."""

import os
import re

import pytest
from kazoo.client import KazooClient

CALLS = "pwrite64,fdatasync,fsync,rename,unlink,sendto"
# `12 fdatasync(14</d/log.1>) = 0`, possibly split in two by the calls of other threads.
LINE = re.compile(r"(?P<thread>\d+) +(<\.\.\. )?(?P<call>\w+)( resumed>.*|\((?P<arguments>.*))")


@pytest.mark.skipif(os.environ["ZOOKEEPER_CLUSTER_SIZE"] != "1", reason="runs in only one suite")
def test_responses_renames_and_deletions_wait_for_fsync(ensemble, tmp_path):
    (server,) = ensemble.create(1, settings=["snapCount=20"])
    trace = tmp_path / "trace"
    server.start(["strace", "-D", "-f", "-y", "-s", "0", "-e", f"trace={CALLS}", "-o", trace])
    client = KazooClient(server.address)
    client.start(timeout=60)
    # The interval between snapshots increases as the tree grows.
    for number in range(1000):
        client.create(f"/n{number}")
    client.stop()
    server.stop()

    directory = str(server.data / "gamekeeper")
    # Files with unsynced data, and kinds of files with unsynced directory entries.
    unsynced, syncing, responses, deleted = set(), {}, 0, 0

    def synced(file):
        unsynced.difference_update({"log", "snap"} if file == directory else {file})

    for line in trace.read_text().splitlines():
        found = LINE.match(line)
        if not found:
            continue
        thread, call, arguments = found["thread"], found["call"], found["arguments"] or ""
        file = re.search(r"<(/[^>]*)>", arguments)
        if call in ("fdatasync", "fsync"):
            if "unfinished" in line:
                syncing[thread] = file[1]
            elif line.endswith("= 0"):
                synced(file[1] if file else syncing.pop(thread))
        elif call == "pwrite64" and file:
            assert file[1] not in syncing.values(), "this test cannot determine what the sync covers"
            unsynced.add(file[1])
        elif call == "rename" and arguments:
            old, new = arguments.split('"')[1:4:2]
            assert old not in unsynced, line
            unsynced.add(os.path.basename(new).split(".")[0])
        elif call == "unlink" and "/snap." in arguments:
            deleted += 1
            assert "snap" not in unsynced, line
        elif call == "sendto" and "socket" in arguments:
            responses += 1
            assert not any(name == "log" or "/log." in name for name in unsynced), line
    assert responses > 1000 and deleted > 0
