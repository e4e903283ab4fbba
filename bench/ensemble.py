"""Runs an ensemble of Gamekeeper or ZooKeeper servers on the loopback interface."""

import contextlib
import re
import shutil
import socket
import struct
import subprocess
import sys
import threading
import time
from collections import namedtuple

HOST = "127.0.0.1"
SETTINGS = {
    "tickTime": 2000,
    "initLimit": 10,
    "syncLimit": 5,
    "clientPortAddress": HOST,
    "maxClientCnxns": 0,
    "admin.enableServer": "false",
}
# Length, protocol version, last zxid, timeout in ms, session id, password and read-only flag.
CONNECT_REQUEST = struct.pack(">iiqiqi16s?", 45, 0, 0, 30_000, 0, 16, b"", False)
# Length, xid and operation.
PING_REQUEST = struct.pack(">iii", 8, -2, 11)
PING_SECONDS = 0.1
Status = namedtuple("Status", "mode zxid znodes")


class BenchError(Exception):
    pass


class Server:
    """A server whose configuration, data and log are in the directory `home`."""

    def __init__(self, command, home, port, slow_disk):
        self.home = home
        self.port = port
        self.address = f"{HOST}:{port}"
        self.delay_file = home / "data/fsync-delay"
        prefix = [slow_disk, self.delay_file] if slow_disk else []
        self.command = [*prefix, *command, home / "zoo.cfg"]
        self.process = None

    def create_home(self, server_id, settings):
        shutil.rmtree(self.home, ignore_errors=True)
        (self.home / "data").mkdir(parents=True)
        (self.home / "data/myid").write_text(f"{server_id}\n")
        settings = settings | {"dataDir": self.home / "data", "clientPort": self.port}
        (self.home / "zoo.cfg").write_text("".join(f"{key}={value}\n" for key, value in settings.items()))

    def start(self):
        with open(self.home / "log", "a") as log:
            self.process = subprocess.Popen(self.command, stdout=log, stderr=log)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def check_running(self):
        if self.process.poll() is not None:
            raise BenchError(f"a server exited with code {self.process.returncode}; see {self.home}/log")

    def query_status(self, timeout=10):
        """Returns the response to `srvr`, or None if the server does not serve clients."""
        try:
            with socket.create_connection((HOST, self.port), timeout) as connection:
                connection.sendall(b"srvr")
                fields = dict(re.findall("(.+?): (.+)", connection.makefile().read()))
        except OSError:
            return None
        if fields.get("Mode") not in ("leader", "follower", "observer", "standalone"):
            return None
        return Status(fields["Mode"], int(fields["Zxid"], 16), int(fields["Node count"]))

    def require_status(self):
        if status := self.query_status():
            return status
        raise BenchError(f"a server has stopped serving clients; see {self.home}/log")


def start_ensemble(cleanup, command, directory, size, base_port, slow_disk=None, settings=None, observers=0):
    """Starts servers, which `cleanup` stops. Returns them, the leader first and the observers last.

    `size` includes the observers. `settings` overrides `SETTINGS`.
    """
    ports = {server_id: base_port + server_id for server_id in range(1, size + 1)}
    settings = SETTINGS | (settings or {})
    if size > 1:
        for server_id, port in ports.items():
            role = ":observer" if server_id > size - observers else ""
            settings[f"server.{server_id}"] = f"{HOST}:{port + 10}:{port + 20}{role}"
    servers = []
    for server_id, port in ports.items():
        server = Server(command, directory / str(server_id), port, slow_disk)
        if server.query_status():
            raise BenchError(f"another server listens on port {port}; stop it, or pass --port")
        server.create_home(server_id, settings)
        cleanup.callback(shutil.rmtree, server.home / "data")
        server.start()
        cleanup.callback(server.kill)
        servers.append(server)

    deadline = time.monotonic() + 60
    sessions = {}
    while time.monotonic() < deadline:
        for server in servers:
            server.check_running()
        statuses = {server: server.query_status(timeout=2) for server in servers}
        if all(statuses.values()):
            sessions = {port: sessions.get(port) or open_session(cleanup, port) for port in ports.values()}
            if all(sessions.values()):
                start_pings(cleanup, sessions.values())
                return sorted(servers, key=lambda server: statuses[server].mode != "leader")
        time.sleep(0.2)
    raise BenchError(f"the servers did not start; see {directory}/*/log")


def open_session(cleanup, port):
    """Returns the connection of a new session, or None if the server does not reply."""
    with contextlib.suppress(OSError):
        connection = cleanup.enter_context(socket.create_connection((HOST, port), timeout=2))
        connection.sendall(CONNECT_REQUEST)
        if connection.recv(4096):
            connection.setblocking(False)
            return connection
    print(f"retrying the first session port={port}", file=sys.stderr)
    return None


def start_pings(cleanup, connections):
    """Pings on each connection until `cleanup` ends.

    ZooKeeper 3.8.0 can miss a wake-up, and then holds a request until the next one arrives
    (ZOOKEEPER-4537). A lone zkbench session would never send that next request.
    """
    stopped = threading.Event()

    def ping():
        while not stopped.wait(PING_SECONDS):
            for connection in connections:
                # Does not wait for the reply, which can be held too. zkbench reports a failed server.
                with contextlib.suppress(OSError):
                    connection.sendall(PING_REQUEST)
                    connection.recv(4096)

    thread = threading.Thread(target=ping, daemon=True)
    thread.start()
    cleanup.callback(thread.join)
    cleanup.callback(stopped.set)
