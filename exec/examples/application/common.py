"""A minimal Redis client, and the loop of a worker that prints its history.

Use your usual client library instead. Importing one would take half of the CPU time of these runs.
"""

import json
import random
import select
import socket
import sys
import time


class NotApplied(OSError):
    """The operation has certainly had no effect."""


class Redis:
    def __init__(self):
        self.socket = None
        self.replies = None

    def call(self, *words):
        """Sends a command once, and returns its result as a string, or None."""
        # An idle connection is readable only if the server has closed it.
        if not self.socket or select.select([self.socket], [], [], 0)[0]:
            self.connect()
        command = f"*{len(words)}\r\n" + "".join(f"${len(str(it))}\r\n{it}\r\n" for it in words)
        try:
            self.socket.sendall(command.encode())
            header = self.read_line()
            if header.startswith("-"):
                raise OSError(header[1:])
            if header == "$-1":
                return None
            return self.read_line() if header.startswith("$") else header[1:]
        except OSError:
            self.disconnect()
            raise

    def connect(self):
        self.disconnect()
        try:
            self.socket = socket.create_connection((b"redis", 6379), timeout=5)
        except OSError as error:
            raise NotApplied(error) from error
        self.replies = self.socket.makefile("rb")

    def disconnect(self):
        if self.socket:
            self.replies.close()
            self.socket.close()
        self.socket = None

    def read_line(self):
        line = self.replies.readline().decode()
        if not line.endswith("\r\n"):
            raise ConnectionError("the server has closed the connection")
        return line.removesuffix("\r\n")


def record(type, f, **more):
    sys.stdout.write(json.dumps({"type": type, "f": f, **more}) + "\n")
    sys.stdout.flush()


def work(redis, job):
    """Checks the health of Redis four times per second, and calls `job` about every two seconds."""
    while True:
        time.sleep(0.25)
        try:
            redis.call("PING")
        except OSError:
            continue
        if random.random() < 1 / 8:
            job()
