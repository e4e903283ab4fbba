#!/usr/bin/env python3
"""NATS JetStream 2.15.1: a replica with a corrupt block is not repaired, and can become the leader.

This script truncates a block after a clean stop. The server does not fetch the lost messages from its peers.
Jepsen has reported this class of defects as issue 7549. The control leaves the block intact.

    ./nats_truncated_block.py PATH_OF_NATS_SERVER [--control]

Exit code: 1 if the defect occurs, 0 if it does not, and 2 if the set-up fails.
"""

import argparse
import contextlib
import json
import os
import pathlib
import signal
import socket
import subprocess
import sys
import tempfile
import time

DIRECTORIES = {1: "s1", 2: "s2", 3: "s3"}
BLOCK = pathlib.Path("s1/jetstream/$G/streams/log/msgs/1.blk")
NO_MESSAGE_FOUND = 10037
servers = {}


def reproduce():
    with running(2), running(3):
        with running(1):
            request("$JS.API.STREAM.CREATE.log", name="log", num_replicas=3)
            make_leader(1)
            acknowledged = publish(10)
            stop(1, signal.SIGTERM)
        if not options.control:
            os.truncate(BLOCK, BLOCK.stat().st_size // 2)
        with running(1):
            time.sleep(10)  # Server 1 catches up.
            make_leader(2)
            acknowledged += publish(10)
            missing = {f"s{member}": find_missing(member, acknowledged) for member in DIRECTORIES}
    print(f"of {len(acknowledged)} acknowledged messages, these are missing: {missing}")
    return any(missing.values())


def publish(count):
    """Publishes messages, lets the followers store them, and returns their sequence numbers."""
    sequences = [request("log", number=number)["seq"] for number in range(count)]
    time.sleep(2)
    return sequences


def find_missing(member, sequences):
    """Returns the sequence numbers that a member cannot find while it is the leader."""
    make_leader(member)
    return [sequence for sequence in sequences if "error" in request("$JS.API.STREAM.MSG.GET.log", seq=sequence)]


def make_leader(member):
    for _ in range(30):
        if request("$JS.API.STREAM.INFO.log")["cluster"].get("leader") == f"s{member}":
            return
        request("$JS.API.STREAM.LEADER.STEPDOWN.log", placement={"preferred": f"s{member}"})
        time.sleep(2)
    raise TimeoutError(f"s{member} did not become the leader")


def request(subject, **body):
    """Returns JetStream's response. Retries for at least 30 s."""
    text = json.dumps(body)
    for _ in range(30):
        require_running()
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", 14222), 2) as server:
            server.sendall(f"CONNECT {{}}\r\nSUB reply 1\r\nPUB {subject} reply {len(text)}\r\n{text}\r\n".encode())
            response = json.loads(next(line for line in server.makefile() if line.startswith("{")))
            if "error" not in response or response["error"]["err_code"] == NO_MESSAGE_FOUND:
                return response
        time.sleep(1)
    raise TimeoutError(subject)


def start(member):
    pathlib.Path(f"s{member}.conf").write_text(f"""
        server_name: s{member}
        listen: 127.0.0.1:1422{member}
        jetstream {{ store_dir: "{DIRECTORIES[member]}", sync_interval: always }}
        cluster {{
            name: test
            listen: 127.0.0.1:1622{member}
            routes: ["nats://127.0.0.1:16221", "nats://127.0.0.1:16222"]
        }}
    """)
    with open(f"s{member}.log", "w") as log:
        servers[member] = subprocess.Popen([options.binary, "-c", f"s{member}.conf"], stderr=log)


def stop(member, signal_number=signal.SIGKILL):
    server = servers.pop(member)
    server.send_signal(signal_number)
    server.wait()


@contextlib.contextmanager
def running(member):
    start(member)
    try:
        yield
    finally:
        if member in servers:
            stop(member)


def read_log(member):
    return pathlib.Path(f"s{member}.log").read_text()


def require_running():
    for member, server in servers.items():
        require(server.poll() is None, f"s{member} has exited:\n{read_log(member)[-1000:]}")


def require(condition, failure):
    if not condition:
        raise RuntimeError(failure)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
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
