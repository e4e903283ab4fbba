#!/usr/bin/env python3
"""Measure for how long a partition silences a TCP connection on Linux. Needs root and Linux 6.15.

  exec/ci/tcp/backoff.py >harness/world/tests/backoff.txt

Two network namespaces have a connection for each length of a partition, with and without TCP_RTO_MAX_MS.
Each sends a byte every 200 ms. The tests of both simulators compare their connections with the output.
"""

import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from native import CAN_LIMIT_BACKOFF, Machine

PARTITIONS_MS = [500, 1000, 1300, 2000, 3000, 3800, 5000, 8000, 12000, 20000, 30000]
# A partition's length is also the port of its connections.
SERVER = "10.0.0.2"
TCP_RTO_MAX_MS = 44
PERIOD_S = 0.2


def serve():
    """Listens. The kernel acknowledges the few bytes without a reader."""
    with ExitStack() as stack:
        for port in PARTITIONS_MS:
            stack.enter_context(socket.create_server((SERVER, port)))
        print("ready", flush=True)
        sys.stdin.read()


def connect(port, is_capped):
    connection = socket.create_connection((SERVER, port))
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.setsockopt(socket.IPPROTO_TCP, TCP_RTO_MAX_MS, 1000 if is_capped else 120_000)
    return connection


def count_acknowledged(connection):
    """Returns `tcpi_bytes_acked`."""
    info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 128)
    return int.from_bytes(info[120:], sys.byteorder)


def measure_silence_ms(connection):
    before = count_acknowledged(connection)
    began = time.monotonic()
    sent = 0
    while count_acknowledged(connection) == before:
        if time.monotonic() >= began + sent * PERIOD_S:
            sent += connection.send(b"x")
        time.sleep(0.005)
    return round(1000 * (time.monotonic() - began))


def send():
    cases = [(port, is_capped) for is_capped in (False, True) for port in PARTITIONS_MS]
    connections = [connect(*case) for case in cases]
    print("ready", flush=True)
    sys.stdin.readline()
    with ThreadPoolExecutor(len(cases)) as pool:
        for (port, is_capped), silence_ms in zip(cases, pool.map(measure_silence_ms, connections)):
            print(port, "capped" if is_capped else "uncapped", silence_ms)


def main():
    if not CAN_LIMIT_BACKOFF:
        sys.exit("this kernel lacks TCP_RTO_MAX_MS; use Linux 6.15 or later")
    with ExitStack() as stack:
        client = Machine(1, stack)
        server = Machine(2, stack)
        client.shell(f"ip link add name wire type veth peer name wire netns {server.holder.pid}")
        for machine, role in [(server, "serve"), (client, "send")]:
            machine.bring_up()
            machine.peer = machine.spawn([*machine.enter, sys.executable, "-B", __file__, role])
            machine.peer.stdout.readline()
        ports = ", ".join(f"{ms} timeout {ms}ms" for ms in PARTITIONS_MS)
        rules = (
            "add set ip faults cut { type inet_service; flags timeout; }; "
            "add rule ip faults input tcp dport @cut drop; "
            f"add element ip faults cut {{ {ports} }}"
        )
        subprocess.run([*server.enter, "nft", rules], check=True)
        output, _ = client.peer.communicate("\n")
        print("# Written by exec/ci/tcp/backoff.py: the partition in ms, the back-off, and the silence in ms.")
        print(output, end="")
        sys.exit(client.peer.returncode)


if __name__ == "__main__":
    match sys.argv[1:]:
        case []:
            main()
        case ["serve"]:
            serve()
        case ["send"]:
            send()
        case _:
            sys.exit(__doc__)
