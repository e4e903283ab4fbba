"""Rolling restarts, and a client that measures their effect, for the tests of an operator's procedures."""

import base64
import hashlib
import itertools
import threading
import time

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException

from .ensemble import CLIENT

SUPER = "super:owner"
SUPER_DIGEST = "super:" + base64.b64encode(hashlib.sha1(SUPER.encode()).digest()).decode()
# The settings that let SUPER administer an ensemble.
SETTINGS = ["reconfigEnabled=true", f"DigestAuthenticationProvider.superDigest={SUPER_DIGEST}"]
# The simulated startup time of a server with a large data set.
RESTART_SECONDS = 2.0


def restart(servers, change):
    """Performs a rolling restart, and calls `change` for each server while it is down."""
    for server in servers:
        server.stop()
        change(server)
        time.sleep(RESTART_SECONDS)
        server.start().wait_until_ready()


def install(binary, servers):
    restart(servers, lambda server: setattr(server, "binary", binary))


class Writer:
    """A client that creates nodes sequentially, at most until the end of its `with` block."""

    def __init__(self):
        hosts = ",".join(f"127.0.0.1:{CLIENT + number}" for number in range(1, 5))
        again = {"max_tries": -1, "delay": 0.02, "backoff": 1, "max_delay": 0.02}
        self.client = KazooClient(hosts, timeout=20, connection_retry=again)
        self.written, self.pause, self.ended = [], 0.0, False
        self.client.start(timeout=60)
        self.client.create("/changes")
        self.thread = threading.Thread(target=self.write, daemon=True)
        self.thread.start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.ended = True
        self.client.stop()

    def write(self):
        last = time.monotonic()
        for number in itertools.count():
            if self.ended:
                return
            try:
                self.client.create(f"/changes/{number}")
            except KazooException:
                time.sleep(0.001)
                continue
            now = time.monotonic()
            self.pause, last = max(self.pause, now - last), now
            self.written.append(str(number))

    def end(self):
        """Returns the longest pause and the number of lost writes."""
        time.sleep(1)
        self.ended = True
        self.thread.join()
        self.client.sync("/changes")
        lost = set(self.written) - set(self.client.get_children("/changes"))
        return self.pause, len(lost)
