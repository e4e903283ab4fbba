#!/usr/bin/env python3
"""dqlite 1.18.7: a follower that fails to store a snapshot stays stale, and then cannot start.

replicationInstallSnapshot resets the log and sets last_stored to 0 before it stores the snapshot, and nothing undoes
that if the write fails. The follower stays stale after its disk has recovered, and cannot start after a clean stop.
With --election, no entry follows the snapshot, and the follower aborts as a candidate.
A file size limit provides the error. The control sets no limit.

    ./dqlite_failed_snapshot.py [--libraries DIRECTORY] [--election] [--control]

If libdqlite.so.0 is not installed, --libraries names its directory. If that directory also has a dynamic
loader, as with unpacked packages of another distribution, the nodes use it.
Exit code: 1 if the defect occurs, 0 if it does not, and 2 if the set-up fails.
"""

import argparse
import contextlib
import os
import pathlib
import resource
import signal
import socket
import sqlite3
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
DUMP = 15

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
check(dqlite.dqlite_node_set_snapshot_params(node, 16, 16))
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
        # The log has six entries so far, so 74 rows end exactly at a snapshot.
        for row in range(74 if options.election else 80):
            if row == 30:
                kill(3)
            call(leader, EXEC_SQL, 0, "insert into t values (randomblob(2000))")

        start(3, [] if options.control else ["prlimit", "--fsize=100000:"])
        time.sleep(4)
        resource.prlimit(nodes[3].pid, resource.RLIMIT_FSIZE, resource.getrlimit(resource.RLIMIT_FSIZE))
        time.sleep(70)  # The leader resends a snapshot after 30 s.
        rows = [count_rows(member) for member in nodes]
        print("rows in each replica:", rows)

        if options.election:
            kill(1)
            kill(2)
            time.sleep(5)
        else:
            nodes[3].terminate()
            nodes[3].wait(timeout=60)
            with contextlib.suppress(StartError):
                start(3)
        output = pathlib.Path("n3.log").read_text()
        print("output of node 3:", output)
        return len(set(rows)) > 1 or "past last snapshot" in output or "logTermOf" in output


def count_rows(member):
    """Counts the rows in a dump of a node's database, which followers also provide."""
    files = call(connect(member), DUMP, "db")[8:]
    with tempfile.TemporaryDirectory() as directory:
        while files:
            # The names are `db` and `db-wal`, so each takes one word.
            name, size = struct.unpack_from("<8sQ", files)
            pathlib.Path(directory, name.rstrip(b"\0").decode()).write_bytes(files[16 : 16 + size])
            files = files[16 + size :]
        with contextlib.closing(sqlite3.connect(f"{directory}/db")) as database:
            return database.execute("select count(*) from t").fetchone()[0]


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


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--libraries", type=os.path.abspath, metavar="DIRECTORY")
    parser.add_argument("--election", action="store_true")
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
