"""ZooKeeper's wire protocol, for tests that control exactly what a client sends and when it reads."""

import pathlib
import socket
import struct

# Seconds after which a wait counts as a hang.
HANG_GUARD = 600
# The number of operations in the multis of a bulk change.
BATCH = 1000
CREATE, DELETE, ADD_WATCH, SET_WATCHES2 = 1, 2, 106, 105
EXISTS, GET_DATA, SET_DATA, GET_CHILDREN, SYNC = 3, 4, 5, 8, 9
MULTI, MULTI_READ, AUTH, SET_WATCHES, COUNT, CLOSE = 14, 22, 100, 101, 104, -11
OPEN_ACL = struct.pack(">iii5si6s", 1, 31, 5, b"world", 6, b"anyone")
LAST_OP = struct.pack(">i?i", -1, True, -1)


def frame(body):
    return struct.pack(">i", len(body)) + body


def text(value):
    return frame(value.encode())


def texts(values):
    return struct.pack(">i", len(values)) + b"".join(map(text, values))


def request(op, body=b"", xid=1):
    return frame(struct.pack(">ii", xid, op) + body)


PING = request(11, xid=-2)


def acl_of(entries):
    return struct.pack(">i", len(entries)) + b"".join(
        struct.pack(">i", perms) + text(scheme) + text(name) for perms, scheme, name in entries
    )


def create_body(path, ephemeral=False, acl=OPEN_ACL):
    return text(path) + struct.pack(">i", 0) + acl + struct.pack(">i", ephemeral)


def set_data(path, data=b""):
    return request(SET_DATA, text(path) + struct.pack(">i", len(data)) + data + struct.pack(">i", -1))


def multi(ops):
    return request(MULTI, b"".join(struct.pack(">i?i", op, False, -1) + body for op, body in ops) + LAST_OP)


def creates(paths, ephemeral=False):
    op = struct.pack(">i?i", 1, False, -1)
    return request(MULTI, b"".join(op + create_body(path, ephemeral) for path in paths) + LAST_OP)


def sets(paths):
    return multi((SET_DATA, text(path) + struct.pack(">ii", 0, -1)) for path in paths)


def reads(kind, path, count):
    op = struct.pack(">i?i", kind, False, -1) + text(path) + b"\0"
    return request(MULTI_READ, op * count + LAST_OP)


def set_watches(data=(), exist=()):
    return request(SET_WATCHES, struct.pack(">q", 0) + texts(data) + texts(exist) + texts([]), -8)


def watch_recursively(path):
    return request(ADD_WATCH, text(path) + struct.pack(">i", 1))


def read(op, path):
    return request(op, text(path) + b"\0")


def multi_read(op, paths):
    ops = b"".join(struct.pack(">i?i", op, False, -1) + text(path) + b"\0" for path in paths)
    return request(MULTI_READ, ops + LAST_OP)


def deletes(paths):
    return multi((DELETE, text(path) + struct.pack(">i", -1)) for path in paths)


def digest(credential):
    return request(AUTH, bytes(4) + text("digest") + text(credential), -4)


def error_of(response):
    return struct.unpack_from(">i", response, 12)[0]


def batches(items, size=BATCH):
    return [items[at : at + size] for at in range(0, len(items), size)]


class Connection:
    def __init__(self, port, source="127.0.0.1"):
        self.socket = socket.create_connection(("127.0.0.1", port), source_address=(source, 0))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.ask(frame(struct.pack(">iqiqi", 0, 0, 30000, 0, 16) + bytes(16)))

    def read(self, count):
        data = bytearray()
        while len(data) < count:
            more = self.socket.recv(count - len(data))
            if not more:
                raise EOFError
            data += more
        return data

    def response(self):
        return self.read(struct.unpack(">i", self.read(4))[0])

    def ask(self, frames):
        self.socket.sendall(frames)
        return self.response()


class Session(Connection):
    def __init__(self, server, host=0, timeout_ms=40_000, resume=None):
        """`host` selects the source address. `resume` is the `key` of an existing session."""
        source = f"127.0.{host // 200}.{1 + host % 200}"
        self.socket = socket.create_connection(("127.0.0.1", server.port), HANG_GUARD, (source, 0))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connect = struct.pack(">iqi", 0, 0, timeout_ms) + (resume or bytes(8) + frame(bytes(16)))
        self.key = bytes(self.ask(frame(connect))[8:36])

    def call(self, *requests):
        """Pipelines requests that must succeed, and returns the body of the last response."""
        self.socket.sendall(b"".join(requests))
        for _ in requests:
            response = self.response()
            assert error_of(response) == 0
            assert response[16:20] != struct.pack(">i", -1), "a multi has failed"
        return response[16:]

    def populate(self, paths):
        """Creates siblings and their ancestors."""
        self.call(creates(str(parent) for parent in pathlib.PurePosixPath(paths[0]).parents[-2::-1]))
        for batch in batches(paths):
            self.call(creates(batch))

    def call_each(self, requests, window=1):
        for batch in batches(requests, window):
            self.call(*batch)
