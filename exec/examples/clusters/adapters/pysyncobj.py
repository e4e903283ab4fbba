"""A dictionary that PySyncObj replicates, served by support/pysyncobj_server.py. A position is its key."""

import json
import socket

PROMISES = {"durable", "ordered", "committed-reads"}


class Client:
    def __init__(self, host):
        self.socket = socket.create_connection((host, 7000), timeout=1.5)
        self.input = self.socket.makefile()

    def call(self, *request):
        self.socket.sendall(f"{json.dumps(request)}\n".encode())
        line = self.input.readline()
        if not line.endswith("\n"):
            raise ConnectionError("the server has closed the connection")
        response = json.loads(line)
        if "error" in response:
            raise OSError(response["error"])
        return response["result"]

    def setup(self):
        # Succeeds once there is a leader.
        self.call("remove", 0)

    def append(self, value, text):
        return self.call("append", text)

    def remove(self, position, value):
        self.call("remove", position)

    def scan(self):
        return self.call("scan")

    def lead(self):
        self.call("transferLeadership")

    def compact(self):
        self.call("forceLogCompaction")

    def close(self):
        self.input.close()
        self.socket.close()
