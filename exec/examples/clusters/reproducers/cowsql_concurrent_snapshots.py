#!/usr/bin/env python3
"""cowsql: a follower crashes if it receives the leader's snapshot while it takes its own.

Versions  1.15.9 with libraft 0.22.1.
Promise   A follower that has fallen behind catches up from the leader's snapshot.
Observed  After a pause, the follower dies with SIGSEGV.
Cause     The follower defers the installation until its own snapshot is complete. takeSnapshotCb then sets
          `snapshot_pending` to NULL before it reads that field, and passes NULL to legacyPersistSnapshotStart.
Remedy    Swap the two assignments. With that patch and NDEBUG, as in Debian's build, this script passes.
          It is not a complete fix: without NDEBUG, the follower fails an assertion, with or without the patch.
Control   Raises the follower's snapshot threshold, so that it only installs the leader's snapshots.

    ./cowsql_concurrent_snapshots.py [--libraries DIRECTORY] [--control]

If libcowsql.so.0 is not installed, --libraries names its directory. If that directory also has a dynamic
loader, as with unpacked packages of another distribution, the nodes use it.
Exit code: 1 if the defect occurs, 0 if it does not, and 2 if the set-up fails.
"""

import argparse
import contextlib
import os
import pathlib
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import time

PORT = 9001
HEADER = struct.Struct("<IB3x")
VOTER = 0
# Message types of the wire protocol
FAILURE = 0
OPEN = 3
EXEC_SQL = 8
ADD = 12
ASSIGN = 13

# The program of a node, which runs in its data directory. Node 1 bootstraps the cluster.
NODE = """
import ctypes, signal, sys

cowsql = ctypes.CDLL("libcowsql.so.0")
cowsql.cowsql_node_errmsg.restype = ctypes.c_char_p
node = ctypes.c_void_p()
address = sys.argv[2].encode()

def check(result):
    if result != 0:
        sys.exit(cowsql.cowsql_node_errmsg(node).decode())

signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
check(cowsql.cowsql_node_create(ctypes.c_uint64(int(sys.argv[1])), address, b".", ctypes.byref(node)))
check(cowsql.cowsql_node_set_bind_address(node, address))
check(cowsql.cowsql_node_set_network_latency_ms(node, 50))
check(cowsql.cowsql_node_set_snapshot_params(node, int(sys.argv[3]), int(sys.argv[3])))
check(cowsql.cowsql_node_start(node))
print("started", flush=True)
signal.sigwait([signal.SIGTERM])
check(cowsql.cowsql_node_stop(node))
"""
nodes = {}


def reproduce():
    with cluster() as leader:
        call(leader, OPEN, "db", 0, "")
        call(leader, EXEC_SQL, 0, "create table t (n)")
        follower = nodes[3]
        # After each pause, the entries in the follower's socket trigger its own snapshot, and the leader no longer
        # has the entries that follow. Whether the two snapshots overlap depends on timing.
        for pause in range(1, 21):
            follower.send_signal(signal.SIGSTOP)
            for _ in range(100):
                call(leader, EXEC_SQL, 0, "insert into t values (1)")
            follower.send_signal(signal.SIGCONT)
            time.sleep(2)
            if follower.poll() is not None:
                require(follower.returncode == -signal.SIGSEGV, pathlib.Path("n3.log").read_text())
                print(f"the follower has died with SIGSEGV after pause {pause}")
                return True
        require(any(pathlib.Path("n3").glob("snapshot-*")), "the follower has no snapshot")
        return False


@contextlib.contextmanager
def cluster():
    """Starts three voters, and yields a connection to the leader, which is node 1."""
    try:
        for member in (1, 2, 3):
            start(member)
        time.sleep(2)  # Node 1 elects itself.
        leader = connect(1)
        for member in (2, 3):
            call(leader, ADD, member, f"127.0.0.{member}:{PORT}")
            call(leader, ASSIGN, member, VOTER)
        yield leader
    finally:
        for member in nodes:
            kill(member)


def start(member):
    snapshot_entries = 8192 if options.control and member == 3 else 16
    command = [sys.executable, "-c", NODE, str(member), f"127.0.0.{member}:{PORT}", str(snapshot_entries)]
    if options.libraries:
        loader = pathlib.Path(options.libraries).glob("ld-linux*")
        command = ["env", f"LD_LIBRARY_PATH={options.libraries}", *loader, *command]
    os.makedirs(f"n{member}", exist_ok=True)
    with open(f"n{member}.log", "w") as log:
        nodes[member] = subprocess.Popen(
            command, cwd=f"n{member}", stdout=subprocess.PIPE, stderr=log, start_new_session=True
        )
    if nodes[member].stdout.readline() != b"started\n":
        raise RuntimeError(pathlib.Path(f"n{member}.log").read_text().strip())


def kill(member):
    if nodes[member].poll() is None:
        os.killpg(nodes[member].pid, signal.SIGKILL)
        nodes[member].wait()


def connect(member):
    connection = socket.create_connection((f"127.0.0.{member}", PORT), timeout=20).makefile("rwb")
    connection.write(encode(1))  # The protocol version
    return connection


def call(connection, request, *fields):
    """Sends a request, and returns the body of the response."""
    body = b"".join(map(encode, fields))
    connection.write(HEADER.pack(len(body) // 8, request) + body)
    connection.flush()
    words, response = HEADER.unpack(connection.read(HEADER.size))
    body = connection.read(8 * words)
    if response == FAILURE:
        raise OSError(body[8:].rstrip(b"\0").decode())
    return body


def encode(field):
    """Encodes an integer or a string as words of eight bytes."""
    if isinstance(field, int):
        return struct.pack("<Q", field)
    return field.encode() + bytes(8 - len(field) % 8)


def require(condition, failure):
    if not condition:
        raise RuntimeError(failure)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--libraries", type=os.path.abspath, metavar="DIRECTORY")
    parser.add_argument("--control", action="store_true")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        with tempfile.TemporaryDirectory() as work:
            os.chdir(work)
            has_defect = reproduce()
    except Exception as error:
        print(f"SET-UP FAILED: {type(error).__name__}: {error}", file=sys.stderr)
        sys.exit(2)
    print("DEFECT" if has_defect else "NO DEFECT")
    sys.exit(1 if has_defect else 0)
