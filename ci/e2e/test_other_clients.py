"""Tests popular Go, Node and Rust clients, and that their sessions survive a restart of every server."""

import os
import pathlib
import subprocess
import sys

from kazoo.client import KazooClient
from kazoo.testing import KazooTestCase

HERE = pathlib.Path(__file__).parent
BUILT = pathlib.Path(sys.prefix)
COMMANDS = {
    "go": [BUILT / "session-go"],
    "node": ["node", HERE / "session.js"],
    "rust": [BUILT / "rust/debug/session"],
}


class OtherClients(KazooTestCase):
    def test_sessions_survive_restarts(self):
        pipes = dict(stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        environment = dict(os.environ, NODE_PATH=BUILT / "node_modules")
        running = {}
        for name, prefix in COMMANDS.items():
            self.client.create(f"/{name}")
            path = f"{self.client.chroot}/{name}"
            command = [*prefix, self.servers, path]
            running[name] = subprocess.Popen(command, env=environment, **pipes)
        try:
            for name, process in running.items():
                assert process.stdout.readline() == "ready\n", name
            for server in self.cluster:
                server.stop()
                server.run()
                probe = KazooClient(server.address)
                probe.start(timeout=30)
                probe.stop()
            for name, process in running.items():
                process.communicate("\n", timeout=30)
                assert process.returncode == 0, name
        finally:
            for process in running.values():
                process.kill()
                process.wait()
