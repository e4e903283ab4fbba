#!/usr/bin/env python3
"""Usage: dqlite_killed_truncation.py [control]     Needs libdqlite.so.0, strace, and ../support/dqlite*.py.

In dqlite 1.18.7, uvTruncateWorkCb writes a shortened copy of a segment, and then removes the original. A node
that is killed in between, and has no snapshot yet, cannot start again. The control kills it later, and exits with 0.
"""

import contextlib
import os
import signal
import subprocess
import sys
import tempfile
import time

SUPPORT = os.path.join(sys.path[0], "..", "support")
sys.path.append(SUPPORT)
from dqlite import ADD, ASSIGN, PORT, VOTER, Connection

KILL_AT_UNLINK = ["strace", "-fqq", "-P", f"./{2:016}-{7:016}", "-e", "trace=unlink", "-e", "inject=unlink:signal=KILL"]


def start(member, wrapper=()):
    os.makedirs(f"{directory}/{member}", exist_ok=True)
    command = ["python3", f"{SUPPORT}/dqlite_server.py", "dqlite", str(member), f"127.0.0.{member}:{PORT}", "1024"]
    node = subprocess.Popen([*wrapper, *command], cwd=f"{directory}/{member}", start_new_session=True)
    cleanup.callback(stop, node)
    time.sleep(4)
    return node


def stop(node):
    if node.poll() is None:
        os.killpg(node.pid, signal.SIGKILL)
        node.wait()


with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as cleanup:
    nodes = {member: start(member) for member in (1, 2, 3)}
    leader = Connection("127.0.0.1", timeout=5)
    for member in (2, 3):
        leader.call(ADD, member, f"127.0.0.{member}:{PORT}")
        leader.call(ASSIGN, member, VOTER)
    leader.execute("create table t (data)")

    # Only node 1 stores entry 7, and the others then elect a leader that overwrites it.
    stop(nodes[2])
    stop(nodes[3])
    with contextlib.suppress(OSError):
        leader.execute("insert into t values (1)")
    stop(nodes[1])
    start(2)
    start(3)

    truncating = start(1, [] if "control" in sys.argv else KILL_AT_UNLINK)
    time.sleep(5)
    stop(truncating)
    print(sorted(os.listdir(f"{directory}/1")), flush=True)
    sys.exit(start(1).poll())
