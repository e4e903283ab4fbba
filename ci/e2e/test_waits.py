"""Measures client latency while another client sends the most expensive requests possible.

Each kind of request is sent to a standalone server and to the leader of three servers. The test prints
the maximum latency of two other clients, a reader and a writer, and the peak memory of a server. It fails
if a latency exceeded 100 ms, or 300 ms for requests that must be processed in one step. Time in which the
machine itself stalled does not count: see `Control`.

The requests in PRODUCTS multiply sizes that a client chooses. For those, a latency is measured as the CPU
time that the server spends during it, which other load on the machine hardly changes. It must be under
200 ms, and there must be no election.

These limits are for the CPU of REFERENCE_MS. On a slower one, all of them grow by one factor: see `slowdown`.

WAITS_SECONDS (10) is the duration of each case.
"""

import collections
import contextlib
import functools
import multiprocessing
import os
import pathlib
import queue
import random
import selectors
import statistics
import struct
import tempfile
import threading
import time

import pytest

from .ensemble import Ensemble
from .wire import (
    ADD_WATCH, AUTH, CLOSE, COUNT, DELETE, EXISTS, GET_CHILDREN, GET_DATA, SET_WATCHES, SET_WATCHES2, SYNC,
    Connection, acl_of, create_body, creates, reads, request, set_data, set_watches, sets, text, texts,
)  # fmt: skip

pytestmark = pytest.mark.weekly

SECONDS = int(os.environ.get("WAITS_SECONDS", 10))
WAIT_MS_MAX = 100
# These requests are atomic, so the server cannot spread them over several steps.
ONE_STEP_MS_MAX = 300
ONE_STEP = {"multi of creates", "creates below 1 MB", "ephemerals and closes", "multiRead of children"}
CPU_MS_MAX = 200
# The result of `time_fixed_workload` with CPython 3.11 on a 2.45 GHz AMD EPYC (Zen 3), on which the limits hold.
REFERENCE_MS = 230
# A control that takes this long has met a stall of the machine or its disk.
STALL_SECONDS_MIN = 0.03


def many(name, count=70000):
    return [f"/{name}{i:05x}" for i in range(count)]


def pipelined(make_frames):
    """Sends the frames in a loop, and discards the responses."""

    def run(port):
        def read():
            while connection.socket.recv(1 << 20):
                pass

        connection = Connection(port)
        threading.Thread(target=read, daemon=True).start()
        frames = make_frames()
        while True:
            for data in frames:
                connection.socket.sendall(data)

    return run


def watches_and_leaves(port):
    lists = [set_watches(exist=many(f"n{i}")) for i in range(3)]
    while True:
        connection = Connection(port)
        for data in lists:
            connection.ask(data)
        connection.socket.close()


def ephemerals_and_closes(port):
    while True:
        connection = Connection(port)
        for i in range(5):
            connection.ask(creates(many(f"e{i}", 5000), ephemeral=True))
        connection.ask(request(CLOSE))


KINDS = {
    "setWatches, registered": pipelined(lambda: [set_watches(exist=many(f"n{i}")) for i in range(3)]),
    "setWatches, missed": pipelined(lambda: [set_watches(data=many("n"))]),
    "watches and leaves": watches_and_leaves,
    "multi of creates": pipelined(lambda: [creates(many(f"m{i}", 18000)) for i in range(20)]),
    "creates below 1 MB": pipelined(
        lambda: [set_data("/big", bytes(1_000_000)), *(creates(many(f"big/m{i}", 15000)) for i in range(20))]
    ),
    "ephemerals and closes": ephemerals_and_closes,
    "multiRead of data": pipelined(lambda: [reads(4, "/", 60000)]),
    "multiRead of children": pipelined(lambda: [reads(8, "/big", 20)]),
    "getChildren": pipelined(lambda: [request(GET_CHILDREN, text("/big") + b"\0") * 50]),
    "getAllChildrenNumber": pipelined(lambda: [(set_data("/big") + request(COUNT, text("/big"))) * 50]),
    "small reads": pipelined(lambda: [request(EXISTS, text("/") + b"\0") * 10000]),
    "small writes": pipelined(lambda: [set_data("/big", bytes(10)) * 10000]),
    "large writes": pipelined(lambda: [set_data("/big", bytes(1_000_000))]),
    "sync": pipelined(lambda: [request(SYNC, text("/")) * 10000]),
    "auth": pipelined(lambda: [request(AUTH, struct.pack(">i", 0) + text("digest") + text("u:" + "x" * 4000), -4)]),
}


def connections(port, count):
    """Opens connections from several addresses, because each address may have only 60."""
    return [Connection(port, f"127.0.0.{2 + i // 50}") for i in range(count)]


def long_acl(padding):
    entries = [(31, "ip", f"198.18.{i // 256}.{i % 256}/{'0' * padding}32") for i in range(999)]
    return acl_of([*entries, (31, "ip", "127.0.0.0/8")])


def repeat(senders, frames, readers=()):
    """Sends the frames on each sender in a loop, and discards everything that any connection receives."""

    selector = selectors.DefaultSelector()
    for connection in (*senders, *readers):
        connection.socket.setblocking(False)
        events = selectors.EVENT_READ | (selectors.EVENT_WRITE if connection in senders else 0)
        selector.register(connection.socket, events)
    sent = collections.Counter()
    while selector.get_map():
        for key, events in selector.select():
            try:
                if events & selectors.EVENT_READ and not key.fileobj.recv(1 << 20):
                    raise ConnectionError
                if events & selectors.EVENT_WRITE:
                    sent[key.fd] += key.fileobj.send(frames[sent[key.fd] % len(frames) :])
            except BlockingIOError:
                pass
            except ConnectionError:
                selector.unregister(key.fileobj)


def watchers_of_a_multi(port):
    writer, watchers = Connection(port), connections(port, 200)
    writer.ask(request(1, create_body("/p", acl=long_acl(0))))
    for watcher in watchers:
        watcher.ask(request(ADD_WATCH, text("/p") + struct.pack(">i", 1)))
    repeat([writer], sets(["/p"] * 8000), watchers)


def one_shot_watches_of_a_multi(port):
    writer, watchers, paths = Connection(port), connections(port, 50), many("big/0", 5000)
    watches = request(SET_WATCHES, struct.pack(">q", 2**62) + texts(paths) + texts([]) * 2, -8)
    while True:
        for watcher in watchers:
            watcher.ask(watches)
        writer.ask(sets(paths))
        for watcher in watchers:
            watcher.read(len(paths) * (32 + len(paths[0])))


def recursive_watches_on_every_level(port):
    writer, watchers = Connection(port), connections(port, 50)
    paths = ["/d" * depth for depth in range(1, 301)]
    writer.ask(creates(paths))
    for watcher in watchers:
        watcher.ask(request(SET_WATCHES2, struct.pack(">q", 0) + texts([]) * 4 + texts(paths), -8))
    repeat([writer], sets(paths[-1:] * 200), watchers)


def checks_of_a_long_acl(port):
    writer = Connection(port)
    writer.ask(request(1, create_body("/p", acl=long_acl(1000))))
    repeat([writer], sets(["/p"] * 1000))


def identities_in_acls(port):
    writer = Connection(port)
    for i in range(15):
        writer.ask(request(AUTH, struct.pack(">i", 0) + text("digest") + text(f"{'u' * 4000}{i}:p"), -4))
    acl = acl_of([(perms, "auth", "") for perms in range(13)])
    repeat([writer], request(1, create_body("/missing/node", acl=acl)) * 1000)


def children_of_a_long_path(port):
    reader, parent = Connection(port), "p" * 20_000
    reader.ask(creates([f"/{parent}"]))
    for i in range(40):
        reader.ask(creates(many(f"{parent}/{i}-", 50)))
    repeat([reader], reads(GET_CHILDREN, f"/{parent}", 50))


def children_with_long_names(port):
    reader, prefix = Connection(port), "".join(random.Random(1).choices("aé€", k=500_000))
    reader.ask(creates(["/p"]))
    for i in range(80):
        reader.ask(creates([f"/p/{prefix}{i * 37 % 80}"]))
    repeat([reader], request(GET_CHILDREN, text("/p") + b"\0") + reads(GET_CHILDREN, "/p", 1))


def largest_responses(port):
    reader = Connection(port)
    reader.ask(set_data("/big", bytes(1_000_000)))
    repeat([reader], reads(GET_DATA, "/big", 67) + reads(GET_DATA, "/big", 700))


def rejected_deletes(port):
    repeat(connections(port, 120), request(DELETE, text("/missing") + struct.pack(">i", -1)) * 5000)


def reads_between_writes(port):
    repeat(connections(port, 120), set_data("/big") + request(EXISTS, text("/big") + b"\0") * 400)


def acl_checks_between_writes(port):
    clients, user = connections(port, 250), "u" * 4000
    acl = acl_of([(31, "digest", f"{user}{i:03}:{'x' * 28}") for i in range(199)])
    clients[0].ask(request(1, create_body("/p", acl=acl)))
    for i in range(15):
        for client in clients:
            client.ask(request(AUTH, struct.pack(">i", 0) + text("digest") + text(f"{user}{i:03}:p"), -4))
    repeat(clients, set_data("/big") + request(EXISTS, text("/p") + b"\0") * 300)


def lists_of_children(port):
    repeat(connections(port, 50), request(GET_CHILDREN, text("/big") + b"\0"))


def lists_behind_syncs(port):
    repeat([Connection(port)], (request(SYNC, text("/")) + reads(GET_CHILDREN, "/big", 4)) * 490)


def syncs_behind_notifications(port):
    # The watchers may not read the node, so their events cost an ACL check but fill no socket.
    writer, watchers = Connection(port), connections(port, 50)
    writer.ask(request(1, create_body("/p", acl=acl_of([(2, "world", "anyone")]))))
    for watcher in watchers:
        watcher.ask(request(ADD_WATCH, text("/p") + struct.pack(">i", 1)))
    for _ in range(3):
        writer.ask(sets(["/p"] * 30000))
    repeat(watchers, request(SYNC, text("/")) * 900)


def close_with_many_ephemerals(port):
    while True:
        connection = Connection(port)
        for i in range(50):
            connection.ask(creates(many(f"e{i}-", 2000), ephemeral=True))
        connection.ask(request(CLOSE))


PRODUCTS = [
    watchers_of_a_multi,
    one_shot_watches_of_a_multi,
    recursive_watches_on_every_level,
    checks_of_a_long_acl,
    identities_in_acls,
    children_of_a_long_path,
    children_with_long_names,
    largest_responses,
    rejected_deletes,
    reads_between_writes,
    acl_checks_between_writes,
    lists_of_children,
    lists_behind_syncs,
    syncs_behind_notifications,
    close_with_many_ephemerals,
]


def cpu_seconds(pid):
    """The CPU time of a server's main thread, which runs the state machine."""
    return int(pathlib.Path(f"/proc/{pid}/schedstat").read_text().split()[0]) / 1e9


class Control(threading.Thread):
    """Does what a client needs from the machine, without the server: it wakes up, and syncs a byte if it writes.

    A virtual machine or its disk can stall for longer than the limits, whatever the server does.
    """

    def __init__(self, end, writes):
        super().__init__(daemon=True)
        self.end = end
        self.writes = writes
        self.stalls = []

    def run(self):
        with tempfile.TemporaryFile() as file:
            while (begun := time.monotonic()) < self.end:
                time.sleep(0.005)
                if self.writes:
                    os.pwrite(file.fileno(), b"x", 0)
                    os.fdatasync(file)
                if (ended := time.monotonic()) - begun >= STALL_SECONDS_MIN:
                    self.stalls.append((begun, ended))

    def stalled_seconds(self, begun, ended):
        """The longest stall during a wait. Their sum would excuse any wait on a disk that is always slow."""
        return max([0, *(min(ended, end) - max(begun, start) for start, end in self.stalls)])


def time_requests(port, frames, end, clock):
    """Repeats a request, and returns the readings of the clock before and after each."""
    connection = Connection(port)
    # A client with a watch must not wait for the notifications of other clients either.
    connection.ask(request(EXISTS, text("/unchanged") + b"\1"))
    waits = []
    while time.monotonic() < end:
        begun = clock()
        connection.ask(frames)
        waits.append((begun, clock()))
        time.sleep(0.002)
    return waits


def wait_longest(port, writes, server_pid, result):
    """Reports a client's longest wait in ms: in the CPU time of `server_pid`, or in real time if that is None."""
    frames = set_data("/zookeeper", bytes(60_000)) if writes else request(EXISTS, text("/") + b"\0")
    end = time.monotonic() + SECONDS
    if server_pid:
        waits = time_requests(port, frames, end, functools.partial(cpu_seconds, server_pid))
        longest = max(ended - begun for begun, ended in waits)
    else:
        control = Control(end, writes)
        control.start()
        waits = time_requests(port, frames, end, time.monotonic)
        control.join()
        longest = max(ended - begun - control.stalled_seconds(begun, ended) for begun, ended in waits)
    result.put(longest * 1000)


def measure(size, kind, attack, is_cpu_time=False):
    # The cases write too much data for `tmp_path`, which pytest keeps.
    with tempfile.TemporaryDirectory() as directory, Ensemble(directory) as ensemble:
        *_, leader = ensemble.bootstrap(size, settings=["tickTime=2000"])
        port = leader.port
        prepared = Connection(port)
        prepared.ask(request(1, create_body("/big")))
        for i in range(10):
            prepared.ask(creates(many(f"big/{i}", 5000)))
        epoch = prepared.ask(set_data("/"))[4:8]
        server_pid = leader.process.pid if is_cpu_time else None
        result, processes = multiprocessing.Queue(), []
        for writes in (False, True):
            wait = (port, writes, server_pid, result)
            processes.append(multiprocessing.Process(target=wait_longest, args=wait))
        processes.append(multiprocessing.Process(target=attack, args=(port,), daemon=True))
        for process in processes:
            process.start()
        waits, memory = [], 0
        try:
            while len(waits) < 2:
                assert not any(process.exitcode for process in processes[:2]), "a client lost its connection"
                memory = max(memory, *(server.resident_bytes() // 1_000_000 for server in ensemble.servers))
                with contextlib.suppress(queue.Empty):
                    waits.append(result.get(timeout=0.05))
            assert processes[2].is_alive() or not is_cpu_time, "the attack has failed"
            assert Connection(port).ask(set_data("/"))[4:8] == epoch, "there was an election"
        finally:
            for process in processes:
                process.kill()
        print(f"servers: {size}  {kind:32} max latency: {max(waits):5.0f} ms, memory: {memory} MB", flush=True)
        return max(waits)


def time_fixed_workload():
    """Returns the CPU time in ms to allocate, hash, sort and free paths, as a server does, but without its code."""
    begun = time.process_time()
    paths = [b"/node/%05x" % (i * 7919 % 200_000) for i in range(200_000)]
    nodes = {path: bytes(100) + path for path in paths}
    for path in sorted(nodes):
        del nodes[path]
    return (time.process_time() - begun) * 1000


@pytest.fixture(scope="module")
def slowdown():
    """The factor of all limits. It is measured while no server runs, so that a server cannot raise it.

    A faster CPU does not lower it below 1, because a wait also includes fsyncs and the scheduler's time slices.
    """
    workload_ms = statistics.median(time_fixed_workload() for _ in range(9))
    factor = max(1, workload_ms / REFERENCE_MS)
    print(f"fixed workload: {workload_ms:.0f} ms, factor of the limits: {factor:.2f}", flush=True)
    return factor


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("size", [1, 3])
def test_latency_is_bounded(size, kind, slowdown):
    assert measure(size, kind, KINDS[kind]) <= slowdown * (ONE_STEP_MS_MAX if kind in ONE_STEP else WAIT_MS_MAX)


@pytest.mark.parametrize("attack", PRODUCTS)
@pytest.mark.parametrize("size", [1, 3])
def test_requests_with_multiplicative_cost_do_not_stall_a_server(size, attack, slowdown):
    assert measure(size, attack.__name__, attack, is_cpu_time=True) < slowdown * CPU_MS_MAX
