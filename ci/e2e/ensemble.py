"""Configures, starts and stops the servers of a test, whether they run Gamekeeper or Apache ZooKeeper.

Tests get an `Ensemble` from the fixture `ensemble`:

    follower, _, leader = ensemble.bootstrap(3, settings=["tickTime=500"])

A test whose servers differ from each other calls `ensemble.add`, and then configures and starts each `Server`.
"""

import contextlib
import os
import pathlib
import re
import socket
import subprocess
import time
import urllib.error
import urllib.request

from .java import JAVA, QUICK_JVM, classpath


def find_cargo_output(*arguments):
    command = [pathlib.Path(__file__).parents[2] / "ci/steps/cargo-output.sh", *arguments]
    return pathlib.Path(subprocess.check_output(command, text=True).removesuffix("\n"))


GAMEKEEPER = pathlib.Path(
    os.environ.get("GAMEKEEPER") or find_cargo_output("profile", "release") / "gamekeeper"
).resolve()
SERVER_ID_MAX = 5
# Each worker of ci/server/clients.sh has 100 ports, and leaves the first half to kazoo's test harness.
FIRST_PORT = int(os.environ.get("ZOOKEEPER_PORT_OFFSET", 20000)) + 50
# Server N listens on CLIENT + N, and so on. The ports from SPARE + 1 are for other programs, such as a KDC.
CLIENT, SECURE, QUORUM, ELECTION, ADMIN, METRICS, SPARE = (FIRST_PORT + n * SERVER_ID_MAX for n in range(7))


def wait_until(condition, event, hang_guard=180, interval=0.02):
    """Polls the condition. After `hang_guard` seconds, the wait counts as a hang and fails the test."""
    deadline = time.monotonic() + hang_guard
    while not condition():
        assert time.monotonic() < deadline, f"timed out after {hang_guard} s waiting for {event}"
        time.sleep(interval)


def member(server_id, role="participant", host="127.0.0.1"):
    """Returns a server's line for zoo.cfg or `reconfig`."""
    return f"server.{server_id}={host}:{QUORUM + server_id}:{ELECTION + server_id}:{role};{CLIENT + server_id}"


def roles(voters, observers):
    """Returns the role of each server id. The observers have the highest ids."""
    return dict(enumerate(["participant"] * voters + ["observer"] * observers, 1))


class Server:
    """The files and the current process of one server. `with server.start():` kills the process after the block."""

    def __init__(self, directory, server_id=1, host="127.0.0.1"):
        assert 1 <= server_id <= SERVER_ID_MAX
        self.id, self.host, self.port = server_id, host, CLIENT + server_id
        self.address = f"{host}:{self.port}"
        self.directory = directory
        self.data, self.config, self.log_file = directory / "data", directory / "zoo.cfg", directory / "log"
        self.binary, self.process, self.log_offset = GAMEKEEPER, None, 0
        self.data.mkdir(parents=True)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()

    def configure(self, members=(), settings=()):
        """Writes zoo.cfg with this server's directory and ports. Without members, it is standalone and needs no myid."""
        ports = [f"clientPort={self.port}", f"clientPortAddress={self.host}", f"admin.serverPort={ADMIN + self.id}"]
        self.write_config([f"dataDir={self.data}", *ports, *members, *settings])
        if members:
            self.write_myid()
        return self

    def write_config(self, lines):
        """Writes zoo.cfg with only these lines."""
        self.config.write_text("".join(f"{line}\n" for line in lines))

    def extend_config(self, *lines):
        self.write_config([*self.config.read_text().splitlines(), *lines])

    def write_myid(self):
        (self.data / "myid").write_text(str(self.id))

    def start(self, prefix=()):
        """Starts Gamekeeper without waiting for it. `prefix` is a command that executes its arguments, such as `env`."""
        return self._spawn([*prefix, self.binary])

    def start_apache(self, *flags):
        """Starts Debian's Apache ZooKeeper with these JVM flags, without waiting for it."""
        java = [JAVA, *QUICK_JVM, "-cp", classpath("zookeeper", "slf4j-simple", "snappy-java")]
        main = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
        return self._spawn([*java, "-Dzookeeper.admin.enableServer=false", *flags, main])

    def _spawn(self, command):
        assert not self.is_running(), f"server {self.id} is already running"
        with open(self.log_file, "ab") as log:
            self.log_offset = log.tell()
            self.process = subprocess.Popen([*command, self.config], cwd=self.directory, stdout=log, stderr=log)
        return self

    def stop(self):
        self.process.terminate()
        self.process.wait()

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()

    def is_running(self):
        return self.process is not None and self.process.poll() is None

    def assert_running(self):
        assert self.is_running(), f"server {self.id} exited with code {self.process.returncode}:\n{self.log()[-2000:]}"

    def wait_until_ready(self):
        """Waits for /readyz, which needs Gamekeeper's admin server."""
        self._wait_until(lambda: self.get("/readyz") is not None, "become ready")

    def wait_until_serving(self):
        self._wait_until(self.mode, "serve clients")

    def wait_until_logged(self, text):
        self._wait_until(lambda: text in self.log(), f"log `{text}`")

    def _wait_until(self, condition, action):
        wait_until(lambda: not self.is_running() or condition(), f"server {self.id} to {action}; see {self.log_file}")
        self.assert_running()

    def log(self):
        """Returns the output since the last start. `log_file` also has that of earlier processes."""
        return self.log_file.read_bytes()[self.log_offset :].decode(errors="replace")

    def query(self, word, field):
        """Returns a field of the response to a four-letter word, or None if the server does not report it."""
        with contextlib.suppress(OSError), socket.create_connection((self.host, self.port), 5) as connection:
            connection.sendall(word.encode())
            match = re.search(rf"^{field}\s+(\S+)", connection.makefile().read(), re.MULTILINE)
            return match and match[1]

    def mode(self):
        return self.query("srvr", "Mode:")

    def get(self, path):
        """Returns the body of the admin server's response, or None if the request fails."""
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{ADMIN + self.id}{path}") as response:
                return response.read().decode()
        except (urllib.error.URLError, ConnectionError):
            return None

    def is_leader(self):
        return '"leader"' in (self.get("/commands/srvr") or "")

    def metric(self, name):
        return float(re.search(rf"^{re.escape(name)} (.*)", self.get("/metrics"), re.MULTILINE)[1])

    def resident_bytes(self):
        return self._status_bytes("VmRSS")

    def peak_resident_bytes(self):
        return self._status_bytes("VmHWM")

    def _status_bytes(self, field):
        self.assert_running()
        status = pathlib.Path(f"/proc/{self.process.pid}/status").read_text()
        return int(re.search(rf"{field}:\s*(\d+) kB", status)[1]) << 10


class Ensemble:
    """The servers of one test, in the order of their creation. They are killed at the end of a `with` block."""

    def __init__(self, directory):
        self.directory, self.servers, self.initial_members = pathlib.Path(directory), [], []

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()

    def add(self, server_id=1, name=None):
        """Returns a new server without a configuration. Servers that share an id need names for their directories."""
        self.servers.append(Server(self.directory / (name or str(server_id)), server_id))
        return self.servers[-1]

    def create(self, voters, observers=0, settings=()):
        """Adds, configures and returns the initial members. A single server is standalone."""
        members = {server_id: member(server_id, role) for server_id, role in roles(voters, observers).items()}
        self.initial_members = list(members.values()) if len(members) > 1 else []
        return [self.add(server_id).configure(self.initial_members, settings) for server_id in members]

    def start(self, prefix=()):
        """Starts all servers, and waits until they are ready."""
        for server in self.servers:
            server.start(prefix)
        for server in self.servers:
            server.wait_until_ready()

    def bootstrap(self, voters, observers=0, settings=(), prefix=()):
        """Creates and starts the initial members, and returns them with the leader last."""
        self.create(voters, observers, settings)
        self.start(prefix)
        return self.leader_last()

    def leader_last(self, *without):
        return sorted((server for server in self.servers if server not in without), key=Server.is_leader)

    def connect_string(self):
        return ",".join(server.address for server in self.servers)

    def kill(self):
        for server in self.servers:
            server.kill()
