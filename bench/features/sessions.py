"""Opening, authenticating, listing and ending sessions."""

import contextlib
import hashlib
import re
import socket
import ssl
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import wire
from ensemble import CONNECT_REQUEST, HOST, BenchError

from .client import SESSIONS_BATCH, Client, call_all, close_sessions, open_sessions
from .tree import await_empty
from .trial import EXTRA_PORT, SASL_PASSWORD, SASL_USER, SESSION_TIMEOUT_MS, Deployment, Feature, Passes, Trial
from .watches import repeat_command

SASL = 102
# At ten times this size, the sessions with both systems fit into a limit of 20,000 open files.
HELD_SESSIONS = 900
# Clients ping after a third of the session timeout, which is usually 30 s.
PING_SECONDS = 10


def log_in_by_digest(client: Client) -> None:
    client.call(wire.digest(f"{SASL_USER}:{SASL_PASSWORD}"))


def log_in_by_sasl(client: Client) -> None:
    """Speaks DIGEST-MD5 (RFC 2831)."""
    nonce = re.findall(b'nonce="(.*?)"', client.call(wire.request(SASL, wire.text(""))))[0].decode()
    realm = "zk-sasl-md5"
    secret = hashlib.md5(f"{SASL_USER}:{realm}:{SASL_PASSWORD}".encode()).digest()
    first = hashlib.md5(secret + f":{nonce}:c".encode()).hexdigest()
    second = hashlib.md5(f"AUTHENTICATE:zookeeper/{realm}".encode()).hexdigest()
    proof = hashlib.md5(f"{first}:{nonce}:00000001:c:auth:{second}".encode()).hexdigest()
    token = f'username="{SASL_USER}",realm="{realm}",nonce="{nonce}",nc=00000001,cnonce="c",qop=auth,charset=utf-8'
    client.call(wire.request(SASL, wire.text(f'{token},digest-uri="zookeeper/{realm}",response={proof}')))


def log_in_sessions(log_in: Callable[[Client], None], trial: Trial) -> Passes:
    while True:
        with trial.timed(trial.size):
            clients = open_sessions(trial.servers[0], trial.size, SESSION_TIMEOUT_MS)
            for client in clients:
                log_in(client)
        close_sessions(clients)
        yield


def expire_sessions(trial: Trial) -> Passes:
    observer = trial.connect()
    owned = [[f"{trial.root}/{number}-{node}" for node in range(10)] for number in range(trial.size)]
    creates = [wire.creates(paths, ephemeral=True) for paths in owned]
    while True:
        with trial.timed(trial.size):
            for batch in wire.batches(creates, SESSIONS_BATCH):
                clients = open_sessions(trial.servers[0], len(batch), timeout_ms=4000)
                call_all(clients, batch)
                for client in clients:
                    client.drop()
            await_empty(observer, trial.root)
        yield


def idle_sessions(trial: Trial) -> Passes:
    """In each second, the sessions whose turn it is send a ping."""
    clients = trial.connect_many(trial.size)
    while True:
        for second in range(PING_SECONDS):
            with trial.timed(trial.size):
                for batch in wire.batches(clients[second::PING_SECONDS], trial.size // HELD_SESSIONS):
                    for client in batch:
                        client.call(wire.PING)
                    time.sleep(0.01)
            yield


def list_sessions(command: str, trial: Trial) -> Passes:
    creates = [wire.creates([f"{trial.root}/{number}"], ephemeral=True) for number in range(trial.size)]
    call_all(trial.connect_many(trial.size), creates)
    yield from repeat_command(trial, command, trial.size)


def tls_storm(trial: Trial) -> Passes:
    """All clients connect concurrently, and retry until they have a session."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    address = (HOST, trial.servers[0].port + EXTRA_PORT)

    def open_session(_: int) -> None:
        for _attempt in range(20):
            with contextlib.suppress(OSError), context.wrap_socket(socket.create_connection(address, 60)) as stream:
                stream.sendall(CONNECT_REQUEST)
                if stream.recv(100):
                    stream.sendall(wire.request(wire.CLOSE))
                    stream.recv(100)
                    return
        raise BenchError("a client has got no session over TLS")

    with ThreadPoolExecutor(trial.size) as clients:
        while True:
            with trial.timed(trial.size):
                list(clients.map(open_session, range(trial.size)))
            yield


FEATURES = [
    Feature("Open a session", partial(log_in_sessions, lambda _: None), 1000, "sessions", "session"),
    Feature("Open and log in by digest", partial(log_in_sessions, log_in_by_digest), 300, "sessions", "session"),
    Feature("Open and log in by SASL", partial(log_in_sessions, log_in_by_sasl), 300, "sessions", "session"),
    Feature("Open, create 10 ephemerals, expire", expire_sessions, 1000, "sessions", "session"),
    Feature("Idle sessions", idle_sessions, HELD_SESSIONS, "sessions", "session and second"),
    *(
        Feature(f"`{name}`", partial(list_sessions, name), HELD_SESSIONS, "sessions", "session")
        for name in ["cons", "dump", "stat"]
    ),
    Feature("Concurrent TLS clients, RSA-4096", tls_storm, 50, "clients", "session", Deployment(has_tls=True)),
]
