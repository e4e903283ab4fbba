"""Reads all znodes with kazoo, to compare them before and after a server is replaced."""

import time

from kazoo.exceptions import ConnectionLoss, SessionExpiredError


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
