"""A session that pipelines prepared requests, so that the client takes little CPU time from the servers."""

import socket
import struct
from collections.abc import Iterable, Sequence

import wire
from ensemble import HOST, BenchError, Server

WINDOW = 250
# The sessions that are opened or closed concurrently. More would overflow the listen backlog of a JVM.
SESSIONS_BATCH = 40
# The flags of a create.
SEQUENTIAL, CONTAINER, TTL = 2, 4, 5
NOTIFICATION_XID = struct.pack(">i", -1)


def create_body(path: str, flags: int = 0, data: bytes = b"", acl: bytes = wire.OPEN_ACL) -> bytes:
    return wire.text(path) + wire.frame(data) + acl + struct.pack(">i", flags)


def watch(op: int, path: str) -> bytes:
    return wire.request(op, wire.text(path) + b"\1")


def ask_command(server: Server, command: str) -> bytes:
    with socket.create_connection((HOST, server.port), wire.HANG_GUARD) as connection:
        connection.sendall(command.encode())
        return connection.makefile("rb").read()


class Client(wire.Session):
    def __init__(self, server: Server, timeout_ms: int) -> None:
        """Requests a session. The caller reads the response."""
        # The base class binds a source address, which takes time in proportion to the open sockets.
        self.socket = socket.create_connection((HOST, server.port), wire.HANG_GUARD)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.reader = self.socket.makefile("rb")
        self.socket.sendall(wire.frame(struct.pack(">iqiq", 0, 0, timeout_ms, 0) + wire.frame(bytes(16))))

    def drop(self) -> None:
        """Closes the connection, but not the session."""
        self.reader.close()
        self.socket.close()

    def read(self, count: int) -> bytes:
        data = self.reader.read(count)
        if len(data) < count:
            raise EOFError("the server has closed a connection")
        return data

    def create(self, paths: Iterable[str], flags: int = 0, data: bytes = b"") -> None:
        for batch in wire.batches(list(paths)):
            self.call(wire.multi((wire.CREATE, create_body(path, flags, data)) for path in batch))

    def delete(self, paths: Sequence[str]) -> None:
        self.call_each([wire.deletes(batch) for batch in wire.batches(paths)])

    def pipeline(self, requests: Sequence[bytes]) -> None:
        self.call_each(requests, WINDOW)

    def receive_notifications(self, count: int, path: str) -> None:
        """Reads notifications whose paths are as long as `path`."""
        length = 32 + len(path)
        if self.read(count * length)[-length:][4:8] != NOTIFICATION_XID:
            raise BenchError("a watcher has received something other than its notifications")

    def count_children(self, path: str) -> int:
        return struct.unpack_from(">i", self.call(wire.read(wire.EXISTS, path)), 56)[0]


def open_sessions(server: Server, count: int, timeout_ms: int) -> list[Client]:
    clients = []
    for numbers in wire.batches(range(count), SESSIONS_BATCH):
        batch = [Client(server, timeout_ms) for _ in numbers]
        for client in batch:
            client.response()
        clients += batch
    return clients


def close_sessions(clients: list[Client]) -> None:
    for batch in wire.batches(clients, SESSIONS_BATCH):
        for client in batch:
            client.socket.sendall(wire.request(wire.CLOSE))
        for client in batch:
            client.response()
            client.drop()


def call_all(clients: list[Client], requests: list[bytes]) -> None:
    """Sends one request on each connection."""
    for batch in wire.batches(list(zip(clients, requests)), SESSIONS_BATCH):
        for client, request in batch:
            client.socket.sendall(request)
        for client, _ in batch:
            if wire.error_of(client.response()):
                raise BenchError("a request has failed")
