#!/usr/bin/env python3
"""dqlite: a cluster stays without a leader, although all nodes run, after one has missed its promotion.

Versions  1.18.7.
Promise   A cluster elects a leader once a majority of its voters can communicate.
Observed  No node knows a leader 30 s after the restart, which is 40 election timeouts.
Cause     A node rejects a request for its vote unless it is a voter in its own configuration. If the candidates need
          that vote, no leader can ever send it the configuration that promotes it.
Remedy    Vote regardless of the local configuration, as section 4.1 of the Raft dissertation requires.
          We have not tested a patch.
Control   Kills the node after its promotion instead of before.

    ./dqlite_missed_promotion.py [--libraries DIRECTORY] [--control]

If libdqlite.so.0 is not installed, --libraries names its directory. If that directory also has a dynamic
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
STANDBY = 1
# Message types of the wire protocol
FAILURE = 0
LEADER = 0
ADD = 12
ASSIGN = 13

# The program of a node, which runs in its data directory. Node 1 bootstraps the cluster.
NODE = """
import ctypes, signal, sys

dqlite = ctypes.CDLL("libdqlite.so.0")
dqlite.dqlite_node_errmsg.restype = ctypes.c_char_p
node = ctypes.c_void_p()
address = sys.argv[2].encode()

def check(result):
    if result != 0:
        sys.exit(dqlite.dqlite_node_errmsg(node).decode())

signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
check(dqlite.dqlite_node_create(ctypes.c_uint64(int(sys.argv[1])), address, b".", ctypes.byref(node)))
check(dqlite.dqlite_node_set_bind_address(node, address))
check(dqlite.dqlite_node_set_network_latency_ms(node, 50))
check(dqlite.dqlite_node_start(node))
print("started", flush=True)
signal.sigwait([signal.SIGTERM])
check(dqlite.dqlite_node_stop(node))
"""
nodes = {}


def reproduce():
    with cluster() as leader:
        call(leader, ASSIGN, 2, STANDBY)
        time.sleep(1)
        if not options.control:
            kill(2)
        # Node 2 is caught up, so nodes 1 and 3 commit its promotion without it.
        call(leader, ASSIGN, 2, VOTER)
        time.sleep(1)
        kill(2)

        # The remaining voters are nodes 1 and 2, so node 1 steps down.
        with contextlib.suppress(OSError):
            call(leader, ASSIGN, 3, STANDBY)
        require(not knows_leader(1), "node 1 has not stepped down")

        # Otherwise node 1 would still deliver the last messages that it has queued for node 2.
        kill(1)
        start(1)
        start(2)
        time.sleep(30)
        with_leader = [member for member in nodes if knows_leader(member)]
        print("nodes that know a leader:", with_leader)
        return not with_leader


def knows_leader(member):
    with connect(member) as connection:
        return not call(connection, LEADER, 0).startswith(encode(0))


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
