"""Reading and changing the tree."""

import random
import struct
import time
import uuid
from functools import partial

import wire

from .client import CONTAINER, SEQUENTIAL, TTL, Client, create_body
from .results import PROPORTIONAL
from .trial import Feature, Passes, Trial

GET_CHILDREN2, CREATE_CONTAINER, CREATE_TTL = 12, 19, 21


def number_paths(trial: Trial) -> list[str]:
    return [f"{trial.root}/{number:06}" for number in range(trial.size)]


def repeat(trial: Trial, client: Client, requests: list[bytes], units: int, window: int = 1) -> Passes:
    while True:
        with trial.timed(units):
            client.call_each(requests, window)
        yield


def list_children(op: int, is_random: bool, trial: Trial) -> Passes:
    rng = random.Random(1)
    client = trial.connect()
    if is_random:
        client.create(f"{trial.root}/{uuid.UUID(int=rng.getrandbits(128))}" for _ in range(trial.size))
    else:
        client.create([f"{trial.root}/item-"] * trial.size, SEQUENTIAL)
    yield from repeat(trial, client, [wire.read(op, trial.root)] * 20, 20 * trial.size)


def queue(trial: Trial) -> Passes:
    """The recipe lists the whole queue for each item that it takes."""
    client = trial.connect()
    prefix = f"{trial.root}/item-"
    client.create([prefix] * trial.size, SEQUENTIAL)
    first = 0
    while True:
        with trial.timed(50):
            for head in range(first, first + 50):
                client.call(wire.request(wire.CREATE, create_body(prefix, SEQUENTIAL)))
                client.call(wire.read(wire.GET_CHILDREN, trial.root))
                client.call(wire.read(wire.GET_DATA, f"{prefix}{head:010}"))
                client.call(wire.request(wire.DELETE, wire.text(f"{prefix}{head:010}") + struct.pack(">i", -1)))
        first += 50
        yield


def create_chain(client: Client, root: str, depth: int) -> str:
    paths = [root + "/d" * level for level in range(1, depth + 1)]
    client.pipeline([wire.request(wire.CREATE, create_body(path)) for path in paths])
    return paths[-1]


def deep_path(trial: Trial) -> Passes:
    client = trial.connect()
    path = create_chain(client, trial.root, trial.size)
    requests = [wire.read(wire.GET_DATA, path), wire.set_data(path)] * 250
    yield from repeat(trial, client, requests, 250 * trial.size, window=50)


def multi(is_read: bool, trial: Trial) -> Passes:
    client = trial.connect()
    paths = number_paths(trial)
    client.create(paths)
    request = wire.multi_read(wire.GET_DATA, paths) if is_read else wire.sets(paths)
    yield from repeat(trial, client, [request] * 20, 20 * trial.size)


def await_empty(client: Client, path: str) -> None:
    while client.count_children(path):
        time.sleep(0.1)


def expiring_nodes(flags: int, trial: Trial) -> Passes:
    client = trial.connect()
    paths = number_paths(trial)
    if flags == TTL:
        ops = [(CREATE_TTL, create_body(path, TTL) + struct.pack(">q", 1)) for path in paths]
    else:
        ops = []
        for path in paths:
            ops.append((CREATE_CONTAINER, create_body(path, CONTAINER)))
            ops.append((wire.CREATE, create_body(f"{path}/c")))
            ops.append((wire.DELETE, wire.text(f"{path}/c") + struct.pack(">i", -1)))
    requests = [wire.multi(batch) for batch in wire.batches(ops, 900)]
    while True:
        with trial.timed(trial.size):
            client.call_each(requests)
            await_empty(client, trial.root)
        yield


def make_quotas(trial: Trial, client: Client) -> tuple[list[bytes], list[str]]:
    """Creates znodes. Returns the requests that set their quotas as `zkCli.sh` does, and the paths that they create."""
    client.create([*number_paths(trial), f"/zookeeper/quota{trial.root}"])
    trial.cleanup.callback(client.delete, [f"/zookeeper/quota{trial.root}"])
    children = {"": b"", "/zookeeper_limits": b"count=1000,bytes=-1", "/zookeeper_stats": b"count=0,bytes=0"}
    nodes = {f"/zookeeper/quota{path}{name}": data for path in number_paths(trial) for name, data in children.items()}
    return [wire.request(wire.CREATE, create_body(path, data=data)) for path, data in nodes.items()], list(nodes)


def set_quota(trial: Trial) -> Passes:
    client = trial.connect()
    requests, paths = make_quotas(trial, client)
    while True:
        with trial.timed(trial.size):
            client.pipeline(requests)
        client.delete(paths[::-1])
        yield


def write_under_quota(trial: Trial) -> Passes:
    client = trial.connect()
    requests, paths = make_quotas(trial, client)
    client.pipeline(requests)
    trial.cleanup.callback(client.delete, paths[::-1])
    writes = [wire.set_data(path, data) for data in [b"x", b""] for path in number_paths(trial)]
    yield from repeat(trial, client, writes, len(writes), window=250)


def distinct_acls(trial: Trial) -> Passes:
    client = trial.connect()
    paths = number_paths(trial)
    acls = [wire.acl_of([(31, "world", "anyone"), (31, "digest", f"user{path}:hash")]) for path in paths]
    ops = [(wire.CREATE, create_body(path, acl=acl)) for path, acl in zip(paths, acls)]
    requests = [wire.multi(batch) for batch in wire.batches(ops)]
    deletes = [wire.deletes(batch) for batch in wire.batches(paths)]
    while True:
        with trial.timed(trial.size):
            client.call_each(requests)
        client.call_each(deletes)
        yield


FEATURES = [
    Feature("getChildren, random names", partial(list_children, wire.GET_CHILDREN, True), 10_000, "children", "child"),
    Feature("getChildren2, random names", partial(list_children, GET_CHILDREN2, True), 2000, "children", "child"),
    Feature("getChildren2, sequential", partial(list_children, GET_CHILDREN2, False), 2000, "children", "child"),
    Feature("Queue recipe", queue, 2000, "items", "item", growth=PROPORTIONAL),
    Feature("Deep path, get and set", deep_path, 100, "levels", "level"),
    Feature("multi", partial(multi, False), 1000, "operations", "operation"),
    Feature("multiRead", partial(multi, True), 1000, "operations", "operation"),
    Feature("TTL znode, created and expired", partial(expiring_nodes, TTL), 10_000, "znodes", "znode"),
    Feature("Container, created and expired", partial(expiring_nodes, CONTAINER), 10_000, "znodes", "znode"),
    Feature("Set a quota", set_quota, 300, "quotas", "quota"),
    Feature("Write under a quota", write_under_quota, 300, "quotas", "write"),
    Feature("Create with a distinct ACL", distinct_acls, 10_000, "znodes", "znode"),
]
