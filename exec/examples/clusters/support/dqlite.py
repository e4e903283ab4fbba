"""A minimal client for the wire protocol of dqlite and its fork cowsql. Every failure is an OSError."""

import contextlib
import socket
import struct

PORT = 9001
LEADER, OPEN, EXEC_SQL, ADD, ASSIGN, REMOVE, DUMP, CLUSTER, TRANSFER = 0, 3, 8, 12, 13, 14, 15, 16, 17
VOTER, STANDBY, SPARE = range(3)
FAILURE = 0
HEADER = struct.Struct("<IB3x")


def encode(field):
    """Encodes an integer or a string as words of eight bytes."""
    if isinstance(field, int):
        return struct.pack("<Q", field)
    data = field.encode()
    return data + bytes(8 - len(data) % 8)


class Reply:
    """A cursor over the fields of a response."""

    def __init__(self, body):
        self.body = body
        self.offset = 0

    def take(self, size):
        self.offset += size
        return self.body[self.offset - size : self.offset]

    def integer(self):
        return int.from_bytes(self.take(8), "little")

    def text(self):
        size = self.body.index(0, self.offset) - self.offset
        return self.take(size + 8 - size % 8)[:size].decode()


class Connection:
    def __init__(self, host, timeout=2):
        self.socket = socket.create_connection((host, PORT), timeout)
        self.reader = self.socket.makefile("rb")
        self.socket.sendall(encode(1))  # The protocol version
        self.is_open = False

    def read(self, size):
        data = self.reader.read(size)
        if len(data) < size:
            raise ConnectionError("the server closed the connection")
        return data

    def call(self, request, *fields):
        body = b"".join(map(encode, fields))
        self.socket.sendall(HEADER.pack(len(body) // 8, request) + body)
        words, response = HEADER.unpack(self.read(HEADER.size))
        reply = Reply(self.read(8 * words))
        if response == FAILURE:
            raise OSError(f"error {reply.integer()}: {reply.text()}")
        return reply

    def leader(self):
        """Returns the IP address of the leader, according to this server."""
        reply = self.call(LEADER, 0)
        if reply.integer() == 0:
            raise OSError("no leader")
        return reply.text().split(":")[0]

    def roles(self):
        """Returns the role of each member, by its id."""
        reply = self.call(CLUSTER, 1)
        members = [(reply.integer(), reply.text(), reply.integer()) for _ in range(reply.integer())]
        return {member: role for member, _, role in members}

    def execute(self, sql):
        """Executes a statement, which only the leader accepts. Returns the id of the last inserted row."""
        if not self.is_open:
            self.call(OPEN, "db", 0, "")
            self.is_open = True
        return self.call(EXEC_SQL, 0, sql).integer()

    def query_replica(self, sql):
        """Returns the rows of a query on a dump of this server's database, which followers also provide."""
        # Imported here, because most clients never need these slow modules.
        import sqlite3
        import tempfile

        reply = self.call(DUMP, "db")
        with tempfile.TemporaryDirectory() as directory:
            for _ in range(reply.integer()):
                with open(f"{directory}/{reply.text()}", "wb") as file:
                    file.write(reply.take(reply.integer()))
            try:
                with contextlib.closing(sqlite3.connect(f"{directory}/db")) as database:
                    return database.execute(sql).fetchall()
            except sqlite3.Error as error:
                raise OSError(f"cannot read the dump: {error}") from error

    def close(self):
        self.reader.close()
        self.socket.close()
