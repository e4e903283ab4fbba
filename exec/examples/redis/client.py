"""Reads and writes three keys in Redis, and prints each operation as JSON lines.

It speaks the protocol itself, because importing a client library would take half of a run.
"""

import itertools
import json
import os
import random
import select
import socket
import sys
import time


def record(type, operation, **more):
    sys.stdout.write(json.dumps({"type": type, **operation, **more}) + "\n")


def call(server, command):
    """Sends an inline command, and returns the value in its response, if there is one."""
    server.write(f"{command}\r\n".encode())
    server.flush()
    header = read_line(server)
    if header.startswith("-"):
        raise OSError(header[1:])
    return None if header in ("+OK", "$-1") else read_line(server)


def read_line(server):
    line = server.readline().decode()
    if not line.endswith("\r\n"):
        raise ConnectionError("the server has closed the connection")
    return line.removesuffix("\r\n")


connection = server = None
for number in itertools.count():
    key = random.choice("xyz")
    # Unique values show which write a read has observed.
    value = f"{os.environ['SIM_HOST']}-{number}"
    read = {"f": "read", "key": key}
    write = {"f": "write", "key": key, "value": value}
    operation = random.choice([read, write])
    record("invoke", operation)
    try:
        # An idle connection is readable only if the server has closed it.
        if not server or select.select([connection], [], [], 0)[0]:
            connection = socket.create_connection((b"s1", 6379), timeout=1)
            server = connection.makefile("rwb")
        if operation is read:
            record("ok", read, value=call(server, f"GET {key}"))
        else:
            call(server, f"SET {key} {value}")
            record("ok", write)
    except OSError as error:
        # `info` means that the outcome is unknown: the write may have taken effect.
        record("info", operation, error=str(error))
        connection = server = None
    time.sleep(0.1)
