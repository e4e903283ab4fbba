"""A session that pipelines prepared requests, so that the client takes little CPU time from the servers."""

import contextlib
import socket
import struct
from collections.abc import Iterable, Sequence
from typing import Self

import wire
from ensemble import HOST, BenchError, Server

WINDOW = 250
# The flags of a create.
EPHEMERAL, SEQUENTIAL, CONTAINER, TTL = 1, 2, 4, 5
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
        # The base class binds a source address, which takes time in proportion to the open sockets.
        self.socket = socket.create_connection((HOST, server.port), wire.HANG_GUARD)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.reader = self.socket.makefile("rb")
        self.ask(wire.frame(struct.pack(">iqiq", 0, 0, timeout_ms, 0) + wire.frame(bytes(16))))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Ends the session."""
        if self.socket.fileno() != -1:
            with contextlib.suppress(OSError, EOFError):
                self.ask(wire.request(wire.CLOSE))
            self.drop()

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
