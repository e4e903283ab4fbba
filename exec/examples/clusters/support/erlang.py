"""The client of support/erlang/frontend.erl, for the adapters of Erlang libraries."""

import json
import socket


class Frontend:
    def __init__(self, host):
        self.socket = socket.create_connection((host, 7000), timeout=3)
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
        # A second attempt must not overlap the first.
        self.socket.settimeout(None)
        self.call("setup")

    def append(self, value, text):
        return self.call("append", value, text)

    def remove(self, position, value):
        self.call("remove", value)

    def scan(self):
        return self.call("scan")

    def close(self):
        self.input.close()
        self.socket.close()
