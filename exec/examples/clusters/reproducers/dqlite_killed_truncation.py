#!/usr/bin/env python3
"""dqlite: a node cannot start after `kill -9` while it truncates its log.

Versions  1.18.7.
Promise   A node recovers from a crash, and rejoins its cluster.
Observed  dqlite_node_start fails with "unexpected closed segment".
Cause     To discard uncommitted entries, uvTruncateWorkCb writes a shortened copy of a segment, and then removes the
          original. A kill in between leaves two segments with the same first index, which the next start rejects.
          According to the code, only a node without a snapshot is affected.
Remedy    If two closed segments have the same first index at a start, remove the shorter one, which may be incomplete.
          The node starts if we remove it by hand. We have not tested a patch.
Control   Kills the node after it has removed the original.

    ./dqlite_killed_truncation.py [--libraries DIRECTORY] [--control]

Needs strace, which sends the signal.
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

ORIGINAL = pathlib.Path("n1/0000000000000002-0000000000000007")
COPY = pathlib.Path("n1/0000000000000002-0000000000000006")
KILL_AT_UNLINK = f"strace -f -o /dev/null -P ./{ORIGINAL.name} -e inject=/^unlink:signal=KILL".split()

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


class StartError(Exception):
    """The output of a node that could not start."""


def reproduce():
    with cluster() as leader:
        # Only node 1 stores entry 7, and the others then elect a leader that overwrites it.
        kill(2)
        kill(3)
        with contextlib.suppress(OSError):
            call(leader, EXEC_SQL, 0, "insert into t values (1)")
        kill(1)
        start(2)
        start(3)
        time.sleep(8)

        if options.control:
            start(1)
            wait_until(lambda: COPY.exists() and not ORIGINAL.exists(), "node 1 to truncate its log")
            kill(1)
        else:
            start(1, KILL_AT_UNLINK)
            wait_until(lambda: nodes[1].poll() == -signal.SIGKILL, "the kill during the truncation")
        print("closed segments of node 1:", sorted(path.name for path in ORIGINAL.parent.glob("0*")))

        try:
            start(1)
        except StartError as error:
            if "unexpected closed segment" not in str(error):
                raise
            print(f"node 1 cannot start: {error}")
            return True
        return False


@contextlib.contextmanager
def cluster():
    """Starts three voters, creates the table `t`, and yields a connection to the leader, which is node 1."""
    try:
        for member in (1, 2, 3):
            start(member)
        time.sleep(2)  # Node 1 elects itself.
        leader = connect(1)
        for member in (2, 3):
            call(leader, ADD, member, f"127.0.0.{member}:{PORT}")
            call(leader, ASSIGN, member, VOTER)
        call(leader, OPEN, "db", 0, "")
        call(leader, EXEC_SQL, 0, "create table t (data)")
        yield leader
    finally:
        for member in nodes:
            kill(member)


def start(member, wrapper=()):
    command = [sys.executable, "-c", NODE, str(member), f"127.0.0.{member}:{PORT}"]
    if options.libraries:
        loader = pathlib.Path(options.libraries).glob("ld-linux*")
        command = ["env", f"LD_LIBRARY_PATH={options.libraries}", *loader, *command]
    os.makedirs(f"n{member}", exist_ok=True)
    with open(f"n{member}.log", "w") as log:
        nodes[member] = subprocess.Popen(
            [*wrapper, *command], cwd=f"n{member}", stdout=subprocess.PIPE, stderr=log, start_new_session=True
        )
    if nodes[member].stdout.readline() != b"started\n":
        raise StartError(pathlib.Path(f"n{member}.log").read_text().strip())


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


def wait_until(condition, description):
    deadline = time.monotonic() + 60
    while not (result := condition()):
        require(time.monotonic() < deadline, f"timed out waiting for {description}")
        time.sleep(0.05)
    return result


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
