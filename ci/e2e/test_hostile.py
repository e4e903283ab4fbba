"""Sends malformed input to every port, and checks that a well-behaved client is unaffected.

Set HOSTILE_SECONDS=3600 to run it for an hour. SEED selects the input.
"""

import os
import random
import socket
import struct
import threading
import time

import pytest
from kazoo.client import KazooClient

from .ensemble import ADMIN, CLIENT, QUORUM, SECURE
from .tls import create_ca, start_with_tls

SECONDS = float(os.environ.get("HOSTILE_SECONDS", "10"))
SEED = os.environ.get("SEED", "1")
CONNECT = struct.pack(">iiqiqi", 44, 0, 0, 30000, 0, 16) + bytes(16)
HELLO = b"GKPW"
TLS = b"\x16\x03\x01"
OPERATIONS = [*range(-1, 23), *range(100, 108), -10, -11]
# Maximum memory growth of a server over the test.
GROWTH_BYTES = 100_000_000


def request(rng):
    header = struct.pack(">ii", rng.choice([1, 2, -1, -2, -4, -8]), rng.choice(OPERATIONS))
    length = struct.pack(">i", rng.choice([-1, 0, 2, 1_000_000, 2**31 - 1]))
    body = header + rng.choice([length + b"/a", b""]) + rng.randbytes(rng.randrange(60))
    return struct.pack(">i", len(body)) + body


def for_clients(rng, noise):
    requests = b"".join(request(rng) for _ in range(rng.randrange(1, 40)))
    return rng.choice([noise, CONNECT + noise, CONNECT + requests, CONNECT + requests])


def for_servers(rng, noise):
    return rng.choice([noise, HELLO + noise, for_tls(rng, noise)])


def for_operators(rng, noise):
    get = b"GET /commands/" + noise[:30] + b" HTTP/1.1\r\n\r\n"
    post = b"POST / HTTP/1.1\r\nContent-Length: 99999999999\r\n\r\n"
    return rng.choice([noise, get, b"GET /metrics HTTP/1.1\r\n\r\n" * 50, post + noise])


def for_tls(rng, noise):
    return rng.choice([noise, TLS + noise, TLS + b"\2\0\1\0\1\xfc\3\3" + noise])


def attack(port, bytes_for, end):
    rng = random.Random(f"{SEED}:{port}")
    held = []
    while time.monotonic() < end:
        noise = rng.randbytes(rng.choice([1, 4, 40, 200, 3000, 70000]))
        try:
            connection = socket.create_connection(("127.0.0.1", port), 2)
            connection.settimeout(0.05)
            connection.sendall(bytes_for(rng, noise))
            if rng.random() < 0.5:
                connection.recv(100_000)
        except OSError:
            pass
        # Some connections stay open and idle.
        held.append(connection)
        if rng.random() < 0.9 or len(held) > 200:
            held.pop(0).close()


@pytest.mark.filterwarnings("ignore")
def test_a_well_behaved_client_is_unaffected(ensemble):
    create_ca(ensemble.directory, "good")
    servers = ensemble.create(3)
    for server in servers:
        # Without port unification, TLS would reject every hello before the server decodes it.
        start_with_tls(ensemble, server, "good", ["portUnification=true"])
    client = KazooClient(servers[1].address, timeout=10)
    client.start(timeout=60)
    client.create("/good")
    before = [server.resident_bytes() for server in servers]
    end = time.monotonic() + SECONDS
    ports = {QUORUM: for_servers, CLIENT: for_clients, SECURE: for_tls, ADMIN: for_operators}
    targets = [(base + 1, bytes_for, end) for base, bytes_for in ports.items()]
    attackers = [threading.Thread(target=attack, args=target) for target in targets]
    for attacker in attackers:
        attacker.start()
    while time.monotonic() < end:
        # Raises if the connection is lost.
        client.set("/good", b"still")
        assert client.get("/good")[0] == b"still"
        time.sleep(0.01)
    for attacker in attackers:
        attacker.join()
    client.stop()
    assert all(server.is_running() for server in servers)
    assert max(server.resident_bytes() for server in servers) < max(before) + GROWTH_BYTES
