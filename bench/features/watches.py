"""Setting, firing and listing watches."""

import struct
from functools import partial

import wire
from ensemble import BenchError

from .client import ask_command, close_sessions, open_sessions, watch
from .trial import SESSION_TIMEOUT_MS, Feature, Passes, Trial

CHANGES = 10_000
PERSISTENT, RECURSIVE = 0, 1
LATEST_ZXID = 2**62


def set_watches(data: list[str], exist: list[str], zxid: int = LATEST_ZXID) -> list[bytes]:
    """Returns requests of a size that the Java client might send."""
    lists = [(batch, []) for batch in wire.batches(data, 5000)] + [([], batch) for batch in wire.batches(exist, 5000)]
    bodies = [struct.pack(">q", zxid) + wire.texts(data) + wire.texts(exist) + wire.texts([]) for data, exist in lists]
    return [wire.request(wire.SET_WATCHES, body, -8) for body in bodies]


def own_watches(own: int, is_multi: bool, trial: Trial) -> Passes:
    """Each worker watches paths that no other watches. A writer changes one of each worker in turn, or in one multi."""
    writer = trial.connect()
    workers = trial.connect_many(trial.size)
    changes = min(own, CHANGES // trial.size)
    paths = [[f"{trial.root}/{worker:04}-{path:03}" for path in range(own)] for worker in range(trial.size)]
    changed = [of_worker[path] for path in range(changes) for of_worker in paths]
    writer.create(changed)
    for worker, of_worker in zip(workers, paths):
        worker.call_each(set_watches([], of_worker[changes:]))
    renewals = [set_watches(of_worker[:changes], []) for of_worker in paths]
    writes = list(map(wire.sets, wire.batches(changed, trial.size)) if is_multi else map(wire.set_data, changed))
    while True:
        for worker, renewal in zip(workers, renewals):
            worker.call(*renewal)
        with trial.timed(len(changed)):
            writer.call_each(writes, 1 if is_multi else 250)
            for worker in workers:
                worker.receive_notifications(changes, changed[0])
        yield


def shared_watch(mode: int, writes: int, trial: Trial) -> Passes:
    path = f"{trial.root}/a"
    writer = trial.connect()
    writer.create([path])
    watchers = trial.connect_many(trial.size)
    watched = trial.root if mode == RECURSIVE else path
    for watcher in watchers:
        watcher.call(wire.request(wire.ADD_WATCH, wire.text(watched) + struct.pack(">i", mode)))
    while True:
        with trial.timed(writes * trial.size):
            writer.call_each([wire.set_data(path)] * writes, 1 if mode == PERSISTENT else writes)
            for watcher in watchers:
                watcher.receive_notifications(writes, path)
        yield


def one_shot_watch(trial: Trial) -> Passes:
    writer = trial.connect()
    watchers = trial.connect_many(trial.size)
    read = watch(wire.GET_DATA, trial.root)
    while True:
        with trial.timed(trial.size):
            for watcher in watchers:
                watcher.socket.sendall(read)
            for watcher in watchers:
                watcher.response()
            writer.call(wire.set_data(trial.root))
            for watcher in watchers:
                watcher.receive_notifications(1, trial.root)
        yield


def create_paths(trial: Trial) -> list[str]:
    paths = [f"{trial.root}/{number:06}" for number in range(trial.size)]
    trial.connect().create(paths)
    return paths


def reconnect_watches(trial: Trial) -> Passes:
    """Includes the removal of the watches, when the connection closes."""
    requests = set_watches(create_paths(trial), [])
    while True:
        with trial.timed(trial.size):
            clients = open_sessions(trial.servers[0], 1, SESSION_TIMEOUT_MS)
            clients[0].call_each(requests)
            close_sessions(clients)
            while b"Total watches:0" not in ask_command(trial.servers[0], "wchs"):
                pass
        yield


def reconnect_changed_watches(trial: Trial) -> Passes:
    paths = create_paths(trial)
    client = trial.connect()
    requests = set_watches(paths, [], zxid=0)
    while True:
        with trial.timed(trial.size):
            for request in requests:
                client.socket.sendall(request)
                client.receive_notifications(5000, paths[0])
                client.response()
        yield


def repeat_command(trial: Trial, command: str, lines_min: int) -> Passes:
    while True:
        with trial.timed(5 * trial.size):
            responses = [ask_command(trial.servers[0], command) for _ in range(5)]
        if responses[-1].count(b"\n") < lines_min:
            raise BenchError(f"the response to `{command}` is incomplete")
        yield


def list_watches(command: str, trial: Trial) -> Passes:
    client = trial.connect()
    client.call_each(set_watches(create_paths(trial), []))
    yield from repeat_command(trial, command, 2 if command == "wchs" else trial.size)


FEATURES = [
    Feature("1,000 watches each, multis", partial(own_watches, 1000, True), 100, "workers", "notification"),
    Feature("200 watches each, single writes", partial(own_watches, 200, False), 100, "workers", "notification"),
    Feature("Persistent watch", partial(shared_watch, PERSISTENT, 10), 500, "watchers", "notification"),
    Feature("Recursive watch", partial(shared_watch, RECURSIVE, 200), 100, "watchers", "notification"),
    Feature("One-shot watch, set and fired", one_shot_watch, 500, "watchers", "watch"),
    Feature("setWatches", reconnect_watches, 10_000, "paths", "path"),
    Feature("setWatches, all changed", reconnect_changed_watches, 10_000, "paths", "path"),
    *(
        Feature(f"`{name}`", partial(list_watches, name), 10_000, "watches", "watch")
        for name in ["wchp", "wchc", "wchs"]
    ),
]
