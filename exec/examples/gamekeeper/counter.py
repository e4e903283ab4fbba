"""Uses the children of /counter as a counter, on one random server after another.

An increment creates a sequential znode, and a read counts the znodes after a sync. The client speaks
the wire protocol, because a library's threads cost more system calls than the servers.
The optional argument is the pause between operations, in seconds.
"""

import json
import os
import random
import socket
import struct
import sys
import time

CREATE, GET_CHILDREN, SYNC = 1, 8, 9
SEQUENTIAL = 2
NO_NODE, NO_AUTH = -101, -102


class Rejected(Exception):
    """The request had no effect."""


def string(text):
    return struct.pack(">i", len(text)) + text.encode()


def exchange(stream, frame):
    stream.write(struct.pack(">i", len(frame)) + frame)
    stream.flush()
    (length,) = struct.unpack(">i", stream.read(4))
    return struct.unpack(f"{length}s", stream.read(length))[0]


def call(stream, opcode, body):
    reply = exchange(stream, struct.pack(">ii", 1, opcode) + body)
    _xid, _zxid, error = struct.unpack_from(">iqi", reply)
    if error in (NO_NODE, NO_AUTH):
        raise Rejected(error)
    if error:
        raise ConnectionError(error)
    return reply[16:]


def create(stream, path, flags):
    acl = struct.pack(">ii", 1, 31) + string("world") + string("anyone")
    return call(stream, CREATE, string(path) + string("") + acl + struct.pack(">i", flags))


def increment(stream):
    return int(create(stream, "/counter/n", SEQUENTIAL)[-10:]) + 1


def read(stream):
    call(stream, SYNC, string("/counter"))
    return struct.unpack_from(">i", call(stream, GET_CHILDREN, string("/counter") + b"\0"))[0]


def perform(stream, operation):
    def record(type, **more):
        os.write(1, json.dumps({"type": type, "f": operation.__name__, **more}).encode() + b"\n")

    record("invoke")
    try:
        record("ok", value=operation(stream))
    except Rejected as error:
        record("fail", error=repr(error))
        if error.args == (NO_NODE,):
            create(stream, "/counter", 0)
    except (OSError, struct.error) as error:
        record("info", error=repr(error))
        raise


pause = float(sys.argv[1]) if sys.argv[1:] else 0.15
addresses = [(socket.gethostbyname(host), 2181) for host in os.environ["SIM_SERVERS"].split(",")]
while True:
    try:
        with socket.create_connection(random.choice(addresses), 1) as server, server.makefile("rwb") as stream:
            exchange(stream, struct.pack(">iqiq", 0, 0, 4000, 0) + string("\0" * 16))
            for _ in range(8):
                perform(stream, random.choice([increment, increment, read]))
                time.sleep(pause)
    except (OSError, struct.error):
        time.sleep(pause)
