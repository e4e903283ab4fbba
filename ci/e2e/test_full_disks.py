"""Clients fill the real file systems of three servers, which then restart. Deletes must free the space.

Needs root, ip, unshare and kazoo. The test runs this file in namespaces of its own, where it mounts tmpfs.
"""

import contextlib
import pathlib
import shutil
import subprocess
import sys
import time

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import QuotaExceededError

from .ensemble import GAMEKEEPER, Ensemble, member, wait_until
from .namespaces import run_in_namespaces

pytestmark = pytest.mark.weekly

IDS = (1, 2, 3)
VALUE = b"x" * 1_000_000
WRITERS = 6


def connect(server):
    client = KazooClient(server.address, timeout=40)
    client.start(timeout=60)
    return client


def flood(servers, requests):
    """Pipelines requests on several connections. Returns the number that succeeded."""
    clients = [connect(servers[number % 3]) for number in range(WRITERS)]
    results = [request(clients[number % WRITERS]) for number, request in enumerate(requests)]
    succeeded = 0
    for result in results:
        with contextlib.suppress(QuotaExceededError):
            result.get(timeout=120)
            succeeded += 1
    for client in clients:
        client.stop()
    return succeeded


def escape(ensemble, volumes):
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    servers = [ensemble.add(server_id) for server_id in IDS]
    for server in servers:
        directories = {"dataDir": server.data, "dataLogDir": server.directory / "datalog"}
        for volume in volumes:
            directories[volume].mkdir(exist_ok=True)
            subprocess.run(["mount", "-t", "tmpfs", "-o", "size=256m", "x", directories[volume]], check=True)
        server.configure([member(server_id) for server_id in IDS], ["tickTime=4000", "initLimit=10", "syncLimit=5"])
        if "dataLogDir" in volumes:
            server.extend_config(f"dataLogDir={directories['dataLogDir']}")

    def create(client):
        return client.create_async("/n", VALUE, sequence=True)

    ensemble.start()
    connect(servers[0]).create("/hot", VALUE)
    stored = 0
    while added := flood(servers, [create] * 60):
        stored += added
    assert 50 < stored < 128, stored
    # Overwrite one znode until more than the free space has been logged. Write in batches, because kazoo disconnects if
    # its ping waits behind many writes.
    for _ in range(6):
        assert flood(servers, [lambda client: client.set_async("/hot", VALUE)] * 30) == 30
    for directory, is_exported in [(servers[0].data, False), (ensemble.directory, True)]:
        export = subprocess.run([GAMEKEEPER, "export", servers[0].config, "--to", directory], capture_output=True)
        assert (export.returncode == 0) == is_exported, export.stderr
    ensemble.kill()
    ensemble.start()

    client = connect(servers[1])
    for name in client.get_children("/"):
        if name.startswith("n"):
            client.delete(f"/{name}")
    wait_until(
        lambda: all(shutil.disk_usage(server.data).free >= 128 << 20 for server in servers),
        "the deletes to free space",
        hang_guard=60,
    )
    time.sleep(2)
    assert flood(servers, [create] * 10) == 10
    assert not any("the disk is full" in server.log_file.read_text() for server in servers)
    print(f"{stored} MB fit on 256 MiB")


@pytest.mark.parametrize("volumes", [["dataDir"], ["dataDir", "dataLogDir"]], ids=["shared", "separate"])
def test_deleting_nodes_recovers_from_full_disks(tmp_path, volumes):
    assert run_in_namespaces(__name__, tmp_path, *volumes) == 0


if __name__ == "__main__":
    escape(Ensemble(pathlib.Path.cwd()), sys.argv[1:])
