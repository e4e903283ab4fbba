#!/usr/bin/env python3
"""cowsql: a leader rejects every membership change, because it takes a committed one to be in progress.

Versions  1.15.9 with libraft 0.22.1.
Promise   The leader accepts a membership change once the previous one is committed.
Observed  Writes succeed, but a promotion still fails with "a configuration change is already in progress" after 60 s.
Cause     A follower that receives several entries in one message records a configuration among them under the index
          of the first entry. replicationApplyConfigurationChange finds another index, and never marks the
          configuration as committed. This shows when the follower becomes the leader.
Remedy    In replicationAppend, pass `index + i` to membershipUncommittedChange. With that patch, this script passes.
Control   Swaps the write and the membership change that the follower misses, so that the configuration comes first.

    ./cowsql_stuck_membership.py [--libraries DIRECTORY] [--control]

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
TRANSFER = 17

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
        time.sleep(1)
        kill(2)
        time.sleep(1)
        missed = [(EXEC_SQL, 0, "insert into t values (1)"), (ADD, 4, f"127.0.0.4:{PORT}")]
        for request in reversed(missed) if options.control else missed:
            call(leader, *request)
        time.sleep(2)  # The leader drops its older queued messages, which have only the first entry.
        start(2)
        start(4)
        time.sleep(3)

        call(leader, TRANSFER, 2)
        leader = connect(2)
        call(leader, OPEN, "db", 0, "")
        for _ in range(12):
            time.sleep(5)
            # This write commits all earlier entries.
            call(leader, EXEC_SQL, 0, "insert into t values (2)")
            try:
                call(leader, ASSIGN, 4, VOTER)
                return False
            except OSError as error:
                require("already in progress" in str(error), error)
                print("a write has succeeded, but the promotion fails:", error)
        return True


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
    command = [sys.executable, "-c", NODE, str(member), f"127.0.0.{member}:{PORT}"]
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
