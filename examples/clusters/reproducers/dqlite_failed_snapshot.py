#!/usr/bin/env python3
"""Usage: dqlite_failed_snapshot.py [election] [control]     Needs libdqlite.so.0, and ../support/dqlite*.py.

In dqlite 1.18.7, replicationInstallSnapshot resets the log and sets last_stored to 0 before it stores the
snapshot, and nothing undoes that if the write fails. The follower stays stale after its disk has recovered, and
cannot start after a clean stop. With `election`, no entry follows the snapshot, and it aborts as a candidate.
A file size limit provides the error. The control sets no limit, and exits with 0.
"""

import contextlib
import os
import resource
import subprocess
import sys
import tempfile
import time

SUPPORT = os.path.join(sys.path[0], "..", "support")
sys.path.append(SUPPORT)
from dqlite import ADD, ASSIGN, PORT, VOTER, Connection

UNLIMITED = resource.RLIM_INFINITY


def start(member, file_size_limit=UNLIMITED):
    os.makedirs(f"{directory}/{member}", exist_ok=True)
    command = ["python3", f"{SUPPORT}/dqlite_server.py", "dqlite", str(member), f"127.0.0.{member}:{PORT}", "16"]
    node = subprocess.Popen(command, cwd=f"{directory}/{member}")
    cleanup.callback(stop, node)
    resource.prlimit(node.pid, resource.RLIMIT_FSIZE, (file_size_limit, UNLIMITED))
    time.sleep(4)
    return node


def stop(node):
    node.kill()
    node.wait()


def count_rows(member):
    return len(Connection(f"127.0.0.{member}").query_replica("select 1 from t"))


with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as cleanup:
    nodes = {member: start(member) for member in (1, 2, 3)}
    leader = Connection("127.0.0.1", timeout=20)
    for member in (2, 3):
        leader.call(ADD, member, f"127.0.0.{member}:{PORT}")
        leader.call(ASSIGN, member, VOTER)
    leader.execute("create table t (data)")
    # The log has six entries so far, so 74 rows end exactly at a snapshot.
    for row in range(74 if "election" in sys.argv else 80):
        if row == 30:
            stop(nodes[3])
        leader.execute("insert into t values (randomblob(2000))")

    nodes[3] = start(3, UNLIMITED if "control" in sys.argv else 100_000)
    resource.prlimit(nodes[3].pid, resource.RLIMIT_FSIZE, (UNLIMITED, UNLIMITED))
    time.sleep(70)  # The leader resends a snapshot after 30 s.
    rows = [count_rows(member) for member in nodes]
    print("rows in each replica:", rows, flush=True)

    if "election" in sys.argv:
        stop(nodes[1])
        stop(nodes[2])
        time.sleep(5)
    else:
        nodes[3].terminate()
        nodes[3].wait()
        nodes[3] = start(3)
    print("exit status of node 3:", nodes[3].poll())
    sys.exit(len(set(rows)) > 1 or nodes[3].poll() is not None)
