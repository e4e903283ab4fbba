"""Migrates data from Apache ZooKeeper to `gamekeeper` and back. Every node and ACL must survive, and so
must every session whose password Apache ZooKeeper can compute."""

import os
import subprocess

import pytest
from kazoo.client import KazooClient
from kazoo.security import make_digest_acl

from .ensemble import GAMEKEEPER
from .znodes import connected, tree

APACHE_FLAGS = ["-Dzookeeper.snapCount=100", "-Dzookeeper.extendedTypesEnabled=true"]


@pytest.mark.skipif(os.environ["ZOOKEEPER_CLUSTER_SIZE"] != "1", reason="runs in only one suite")
def test_migration_round_trip_preserves_everything(ensemble):
    # The servers run in turn, on the same port.
    apache, new, back = (ensemble.add(name=name).configure([], ["tickTime=2000"]) for name in ["apache", "new", "back"])
    forever = {"max_tries": -1, "max_delay": 1}
    identity = [("digest", "ann:owl")]
    # A starting Apache server may accept a connection and never respond. kazoo waits for the session
    # timeout divided by the number of hosts, so with one host the session would expire first.
    hosts = [apache.address] * 5
    client, guarded, movable = (
        KazooClient(hosts, timeout=30, connection_retry=forever, auth_data=identity) for _ in range(3)
    )
    with apache.start_apache(*APACHE_FLAGS):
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
    took = [GAMEKEEPER, "import", new.config, "--from", apache.data, "--end-sessions=false"]
    print(subprocess.run(took, check=True, stdout=subprocess.PIPE, text=True).stdout)
    with new.start():
        connected(client)
        assert client.client_id == session
        assert tree(client) == before
        guarded.start(timeout=60)
        secret = guarded.client_id
    new.extend_config("gamekeeper.sessionPasswords=computed")
    with new.start():
        movable.start(timeout=60)
        moved = movable.client_id
        # Wait for all sessions to reconnect before the export, because each reconnection logs a
        # transaction. A client that had seen a zxid from after the export would be rejected by
        # Apache ZooKeeper.
        for each in [client, guarded]:
            connected(each)
        assert guarded.client_id == secret
        gave = [GAMEKEEPER, "export", new.config, "--to", back.data]
        print(subprocess.run(gave, check=True, stdout=subprocess.PIPE, text=True).stdout)
    with back.start_apache(*APACHE_FLAGS):
        for each in [client, guarded, movable]:
            connected(each)
        assert (client.client_id, movable.client_id) == (session, moved)
        assert guarded.client_id != secret
        assert tree(client) == before
    for each in [client, guarded, movable]:
        each.stop()
