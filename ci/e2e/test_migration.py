"""Migrates data from Apache ZooKeeper to `gamekeeper` and back. Every node and ACL must survive, and so
must every session whose password Apache ZooKeeper can compute."""

import os
import subprocess
import time

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionLoss, SessionExpiredError
from kazoo.security import make_digest_acl

JARS = "/usr/share/java/zookeeper.jar:/usr/share/java/slf4j-nop.jar"
# The path is absolute because ci/server/clients.sh shadows `java` with a wrapper that starts Gamekeeper.
APACHE = [
    "/usr/bin/java", "-Dzookeeper.snapCount=100", "-Dzookeeper.extendedTypesEnabled=true",
    "-cp", JARS, "org.apache.zookeeper.server.quorum.QuorumPeerMain",
]  # fmt: skip
GAMEKEEPER = [os.environ["GAMEKEEPER"]]
PORT = int(os.environ["ZOOKEEPER_PORT_OFFSET"]) + 90


class Server:
    def __init__(self, command, config):
        self.process = subprocess.Popen([*command, str(config)], stderr=subprocess.DEVNULL)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()


def config(directory, name, more=""):
    file = directory / f"{name}.cfg"
    file.write_text(
        f"dataDir={directory / name}\nclientPort={PORT}\nclientPortAddress=127.0.0.1\n"
        f"admin.enableServer=false\ntickTime=2000\n{more}"
    )
    return file


def connected(client):
    """Waits until the client has a session again."""
    deadline = time.monotonic() + 60
    while True:
        try:
            return client.exists("/")
        except (ConnectionLoss, SessionExpiredError):
            assert time.monotonic() < deadline
            time.sleep(0.1)


def tree(client, path="/"):
    """Returns the path, data, Stat and ACL of every node, except the membership configuration."""
    if path == "/zookeeper/config":
        return []
    nodes = [(path, client.get(path), client.get_acls(path)[0])]
    for child in sorted(client.get_children(path)):
        nodes += tree(client, f"{path.rstrip('/')}/{child}")
    return nodes


@pytest.mark.skipif(os.environ["ZOOKEEPER_CLUSTER_SIZE"] != "1", reason="runs in only one suite")
def test_migration_round_trip_preserves_everything(tmp_path):
    apache, new, back = (config(tmp_path, name) for name in ["apache", "new", "back"])
    forever = {"max_tries": -1}
    identity = [("digest", "ann:owl")]
    # A starting Apache server may accept a connection and never respond. kazoo waits for the session
    # timeout divided by the number of hosts, so with one host the session would expire first.
    hosts = [f"127.0.0.1:{PORT}"] * 5
    client, guarded, movable = (
        KazooClient(hosts, timeout=30, connection_retry=forever, auth_data=identity)
        for _ in range(3)
    )
    with Server(APACHE, apache):
        client.start(timeout=60)
        session = client.client_id
        for number in range(300):
            client.create(f"/many/n{number}", b"x" * number, makepath=True)
        for number in range(0, 300, 3):
            client.set(f"/many/n{number}", b"\xff\x00")
        for number in range(0, 300, 7):
            client.delete(f"/many/n{number}")
        client.create("/many/s-", sequence=True)
        client.create("/mine", b"secret", acl=[make_digest_acl("ann", "owl", all=True)])
        client.create("/here", b"as long as I am", ephemeral=True)
        client.ensure_path("/zookeeper/quota/many")
        client.create("/zookeeper/quota/many/zookeeper_limits", b"count=1000,bytes=-1")
        client.create("/zookeeper/quota/many/zookeeper_stats", b"")
        client.create("/many/one-more", b"counted")
        with client.transaction() as transaction:
            transaction.create("/both", b"1")
            transaction.delete("/many/n1")
        before = tree(client)
    took = [*GAMEKEEPER, "import", new, "--from", tmp_path / "apache"]
    print(subprocess.run(took, check=True, stdout=subprocess.PIPE, text=True).stdout)
    with Server(GAMEKEEPER, new):
        connected(client)
        assert client.client_id == session
        assert tree(client) == before
        guarded.start(timeout=60)
        secret = guarded.client_id
    with Server(GAMEKEEPER, config(tmp_path, "new", "gamekeeper.sessionPasswords=computed\n")):
        movable.start(timeout=60)
        moved = movable.client_id
        # Wait for all sessions to reconnect before the export, because each reconnection logs a
        # transaction. A client that had seen a zxid from after the export would be rejected by
        # Apache ZooKeeper.
        for each in [client, guarded]:
            connected(each)
        assert guarded.client_id == secret
        gave = [*GAMEKEEPER, "export", new, "--to", tmp_path / "back"]
        print(subprocess.run(gave, check=True, stdout=subprocess.PIPE, text=True).stdout)
    with Server(APACHE, back):
        for each in [client, guarded, movable]:
            connected(each)
        assert (client.client_id, movable.client_id) == (session, moved)
        assert guarded.client_id != secret
        assert tree(client) == before
    for each in [client, guarded, movable]:
        each.stop()
