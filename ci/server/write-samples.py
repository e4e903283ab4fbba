#!/usr/bin/env python3
"""Writes sample data directories with a server binary, for the tests of later releases.

    ci/server/write-samples.py BINARY samples/data-directory/format-N-COMMIT [CASE...]

Needs kazoo and the ports 21811 to 21833. Each case becomes CASE.tar.gz, with one directory for each
server. Its file `content` lists the sessions and znodes that the clients wrote, with the stats that
the binary reported to them. The case `export` belongs in samples/export.
"""

import contextlib
import logging
import os
import signal
import socket
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from kazoo.client import KazooClient
from kazoo.protocol.serialization import Create2, long_struct
from kazoo.security import OPEN_ACL_UNSAFE, make_acl, make_digest_acl

SESSION_TIMEOUT_MS = 3_600_000
TTL_MS = 2**40 - 1
# ZooKeeper's values of ephemeralOwner for these kinds of znode.
CONTAINER_OWNER = 0x80 << 56
TTL_OWNER = 0xFF << 56 | TTL_MS
UNSIGNED = 2**64 - 1


class CreateContainer(Create2):
    type = 19


class CreateTtl(Create2):
    type = 21

    def serialize(self) -> bytearray:
        return super().serialize() + long_struct.pack(TTL_MS)


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.05)


class Server:
    """One server. Its paths are relative, so that the sample holds no path of this machine."""

    def __init__(self, binary: Path, root: Path, server_id: int, settings: str = "") -> None:
        self.binary = binary
        self.dir = root / str(server_id)
        self.port = 21810 + server_id
        (self.dir / "data").mkdir(parents=True)
        (self.dir / "data/myid").write_text(str(server_id))
        (self.dir / "zoo.cfg").write_text(
            f"dataDir=data\nclientPort={self.port}\nclientPortAddress=127.0.0.1\ntickTime=200\ninitLimit=50\n"
            f"syncLimit=25\nmaxSessionTimeout={SESSION_TIMEOUT_MS}\nsnapCount=16\nadmin.enableServer=false\n"
            f"4lw.commands.whitelist=*\n{settings}\n"
        )

    def run(self, command: str, *options: str) -> None:
        subprocess.run([self.binary, command, "zoo.cfg", *options], cwd=self.dir, check=True)

    def start(self) -> None:
        self.process = subprocess.Popen([self.binary, "zoo.cfg"], cwd=self.dir, stderr=subprocess.DEVNULL)
        RUNNING.callback(self.process.kill)

    def stop(self, signal_number: int) -> None:
        self.process.send_signal(signal_number)
        self.process.wait()

    def read_mode(self) -> str:
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.port)) as stream:
            stream.sendall(b"srvr")
            return stream.makefile().read().partition("Mode: ")[2].partition("\n")[0]
        return ""


@dataclass
class Node:
    data: bytes | None
    acl: list[Any]
    owner: int = 0


class Clients:
    """The clients of one ensemble, and the znodes that they have written."""

    def __init__(self) -> None:
        self.nodes: dict[str, Node] = {}
        self.sessions: list[int] = []

    def connect(self, server: Server) -> None:
        """Opens a session for the following requests. The earlier sessions stay alive."""
        wait_until(server.read_mode)
        self.client = KazooClient(f"127.0.0.1:{server.port}", timeout=SESSION_TIMEOUT_MS / 1000)
        self.client.start()
        # A client that outlived its case would open a session in the next one.
        RUNNING.callback(self.client.stop)
        self.client.add_auth("digest", "user:password")
        self.sessions.append(self.client.client_id[0] & UNSIGNED)

    def close(self) -> None:
        self.client.stop()
        session = self.sessions.pop()
        self.nodes = {path: node for path, node in self.nodes.items() if node.owner != session}

    def create(self, path: str, data: bytes | None, acl: list[Any] = OPEN_ACL_UNSAFE, **flags: bool) -> None:
        path = self.client.create(path, data, acl, **flags)
        self.nodes[path] = Node(data, acl, self.sessions[-1] if flags.get("ephemeral") else 0)

    def create_expiring(self, request: Create2, owner: int) -> None:
        result = self.client.handler.async_result()
        self.client._call(request, result)
        result.get()
        self.nodes[request.path] = Node(request.data, request.acl, owner)

    def write(self, root: str) -> None:
        """Writes every kind of transaction and znode below `root`."""
        private = [make_digest_acl("user", "password", all=True), make_acl("ip", "10.0.0.0/8", read=True)]
        self.create(root, root.encode())
        self.create(f"/zookeeper/quota{root}", b"")
        self.create(f"/zookeeper/quota{root}/zookeeper_limits", b"count=100,bytes=-1")
        self.create(f"/zookeeper/quota{root}/zookeeper_stats", b"count=0,bytes=0")
        for name in ["set", "acl", "deleted", "replaced"]:
            self.create(f"{root}/{name}", name.encode())
        self.create(f"{root}/null", None)
        self.create(f"{root}/grüße 世界", bytes(range(0, 256, 15)))
        self.create(f"{root}/private", b"secret", private)
        self.create(f"{root}/sequential-", b"", sequence=True)
        self.create(f"{root}/ephemeral", b"lock", ephemeral=True)
        self.create_expiring(CreateContainer(f"{root}/container", b"c", OPEN_ACL_UNSAFE, 4), CONTAINER_OWNER)
        self.create(f"{root}/container/child", b"")
        self.create_expiring(CreateTtl(f"{root}/ttl", b"t", OPEN_ACL_UNSAFE, 5), TTL_OWNER)
        self.client.set(f"{root}/set", b"changed")
        self.nodes[f"{root}/set"].data = b"changed"
        self.client.set_acls(f"{root}/acl", private)
        self.nodes[f"{root}/acl"].acl = private
        self.client.delete(f"{root}/deleted")
        del self.nodes[f"{root}/deleted"]

        failing = self.client.transaction()
        failing.create(f"{root}/rolled-back")
        failing.check(root, 99)
        assert all(isinstance(result, Exception) for result in failing.commit())
        multi = self.client.transaction()
        multi.check(f"{root}/set", 1)
        multi.delete(f"{root}/replaced")
        multi.create(f"{root}/multi", b"created")
        multi.set_data(f"{root}/multi", b"and set")
        assert not any(isinstance(result, Exception) for result in multi.commit())
        del self.nodes[f"{root}/replaced"]
        self.nodes[f"{root}/multi"] = Node(b"and set", OPEN_ACL_UNSAFE)

    def write_in_two_sessions(self, server: Server, root: str) -> None:
        """Closes the first session, and leaves the second alive."""
        self.connect(server)
        self.write(f"{root}-closed")
        self.close()
        self.connect(server)
        self.write(root)

    def save_content(self, *dirs: Path) -> None:
        """Lists the tree, after checking that the server reports exactly what the clients wrote."""
        lines = [f"session {session:x} {SESSION_TIMEOUT_MS}\n" for session in self.sessions]
        found = set()
        pending = ["/"]
        while pending:
            path = pending.pop()
            data, stat = self.client.get(path)
            acl = self.client.get_acls(path)[0]
            pending += [f"{path.rstrip('/')}/{name}" for name in self.client.get_children(path)]
            if path == "/zookeeper/config":
                continue
            found.add(path)
            node = self.nodes.get(path, Node(data, acl))
            assert acl == node.acl and (data == node.data or path.endswith("/zookeeper_stats")), path
            entries = ",".join(f"{entry.perms}:{entry.id.scheme}:{entry.id.id}" for entry in acl)
            lines.append(
                f"node {path} data={'null' if data is None else data.hex()} acl={entries} "
                f"zxids={stat.czxid:x},{stat.mzxid:x},{stat.pzxid:x} times={stat.ctime},{stat.mtime} "
                f"versions={stat.version},{stat.cversion},{stat.aversion} owner={node.owner:x}\n"
            )
        assert found == {"/", "/zookeeper", "/zookeeper/quota", *self.nodes}
        for directory in dirs:
            (directory / "content").write_text("".join(sorted(lines)))


def run_twice(server: Server, clients: Clients, signal_number: int) -> None:
    for root in ["/first", "/second"]:
        server.start()
        clients.write_in_two_sessions(server, root)
        clients.save_content(server.dir)
        server.stop(signal_number)


def write_stopped(binary: Path, root: Path) -> None:
    run_twice(Server(binary, root, 1), Clients(), signal.SIGTERM)


def write_killed(binary: Path, root: Path) -> None:
    run_twice(Server(binary, root, 1, "dataLogDir=logs"), Clients(), signal.SIGKILL)


def write_export(binary: Path, root: Path) -> None:
    with tempfile.TemporaryDirectory() as other:
        source = Server(binary, Path(other), 1)
        run_twice(source, Clients(), signal.SIGTERM)
        source.run("export", "--to", str(root))
        (root / "content").write_text((source.dir / "content").read_text())


def export_earlier_data(binary: Path, to: Path) -> Clients:
    clients = Clients()
    with tempfile.TemporaryDirectory() as other:
        source = Server(binary, Path(other), 2)
        source.start()
        clients.connect(source)
        clients.write("/earlier")
        clients.close()
        source.stop(signal.SIGTERM)
        source.run("export", "--to", str(to))
    return clients


def write_restored(binary: Path, root: Path) -> None:
    server = Server(binary, root, 1, "dataLogDir=logs")
    with tempfile.TemporaryDirectory() as backup:
        clients = export_earlier_data(binary, Path(backup))
        server.run("import", "--from", backup)
    run_twice(server, clients, signal.SIGTERM)


def write_takeover(binary: Path, root: Path) -> None:
    """An export stands in for ZooKeeper's files."""
    server = Server(binary, root, 1, "gamekeeper.takeover=true")
    (server.dir / "data/myid").unlink()
    run_twice(server, export_earlier_data(binary, server.dir / "data"), signal.SIGTERM)


def write_ensemble(binary: Path, root: Path) -> None:
    """The first leader loses an uncommitted write, catches up, and then misses the last writes."""
    lines = "".join(f"server.{n}=127.0.0.1:{21820 + n}:{21830 + n}\n" for n in (1, 2, 3))
    servers = [Server(binary, root, n, lines) for n in (1, 2, 3)]
    for server in servers:
        server.start()
    wait_until(lambda: all(server.read_mode() for server in servers))
    lagging = next(server for server in servers if server.read_mode() == "leader")
    others = [server for server in servers if server is not lagging]
    clients = Clients()
    clients.write_in_two_sessions(lagging, "/first")
    time.sleep(1)
    for server in others:
        server.process.send_signal(signal.SIGSTOP)
    clients.client.create_async("/uncommitted")
    time.sleep(1)
    for server in [lagging, *others]:
        server.stop(signal.SIGKILL)
    for server in others:
        server.start()
    clients.write_in_two_sessions(others[0], "/second")
    lagging.start()
    wait_until(lagging.read_mode)
    clients.write("/third")
    clients.save_content(lagging.dir)
    time.sleep(2)
    lagging.stop(signal.SIGKILL)
    clients.write("/missed")
    clients.save_content(*(server.dir for server in others))
    others[0].stop(signal.SIGTERM)
    others[1].stop(signal.SIGKILL)


def anonymize(member: tarfile.TarInfo) -> tarfile.TarInfo:
    member.uid = member.gid = 0
    member.uname = member.gname = ""
    return member


CASES = {
    "stopped": write_stopped,
    "killed": write_killed,
    "restored": write_restored,
    "takeover": write_takeover,
    "ensemble": write_ensemble,
    "export": write_export,
}
RUNNING = contextlib.ExitStack()


def main() -> None:
    binary, out, *cases = sys.argv[1:]
    # The clients of stopped servers keep trying to reconnect.
    logging.disable(logging.WARNING)
    os.makedirs(out, exist_ok=True)
    for case in cases or [case for case in CASES if case != "export"]:
        with tempfile.TemporaryDirectory() as root, RUNNING:
            CASES[case](Path(binary).resolve(), Path(root))
            with tarfile.open(f"{out}/{case}.tar.gz", "x:gz", format=tarfile.GNU_FORMAT) as archive:
                for path in sorted(Path(root).iterdir()):
                    archive.add(path, path.name, filter=anonymize)


if __name__ == "__main__":
    main()
