"""Servers in memory cgroups of 256 MiB stay within that limit, and serve heavy clients beside slow ones.

No test limits a latency. A blocking client never resumes, and the other client must complete nevertheless.

Needs root and kazoo.
"""

import contextlib
import os
import pathlib
import re
import struct
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest
from kazoo.client import KazooClient

from . import wire
from .ensemble import ADMIN
from .maintenance import SETTINGS, SUPER
from .slow_fsync import SlowFsync
from .wire import BATCH, CREATE, PING, Session, error_of, read

pytestmark = pytest.mark.weekly

CGROUPS = pathlib.Path("/sys/fs/cgroup")
LIMIT_BYTES = 256 << 20
# Leaves space for socket buffers, which only cgroup v2 counts.
PEAK_BYTES_MAX = LIMIT_BYTES * 7 // 8
INVALID_ACL = -114
CLIENTS, WRITES, ZNODES = 32, 512, 8
ROOT = "/services/production/eu-west-1/payments/instances"
LARGE = bytes(900_000)
READ_LARGE = read(wire.GET_DATA, "/large")
WRITE_LARGE = wire.set_data("/large", LARGE)
# Longer than the hang guard of a `Session`, so that no test passes because a blocking client expires.
SESSION_MS = 3_600_000


def create_cgroup(cleanup, name, limit_bytes):
    """Returns the directory of a new cgroup with the memory limit."""
    if own := re.search(":memory:/(.*)", pathlib.Path("/proc/self/cgroup").read_text()):
        # A container sees its own cgroup at the root.
        parent = next(path for path in (CGROUPS / "memory" / own[1], CGROUPS / "memory") if path.exists())
        limit, swap = "memory.limit_in_bytes", "memory.swappiness"
    else:
        parent, limit, swap = CGROUPS, "memory.max", "memory.swap.max"
    group = parent / name
    group.mkdir()
    cleanup.callback(group.rmdir)
    assert (group / limit).exists(), (
        f"{parent} does not delegate the memory controller: run Docker with --cgroupns=host"
    )
    (group / limit).write_text(str(limit_bytes))
    if (group / swap).exists():
        (group / swap).write_text("0")
    return group


def start_confined(cleanup, server, prefix=(), limit_bytes=LIMIT_BYTES):
    """Starts a server in a new cgroup. `cleanup` kills the server, and then removes the cgroup."""
    group = create_cgroup(cleanup, f"gamekeeper-{os.getpid()}-{server.id}", limit_bytes)
    cleanup.enter_context(server.start(["sh", "-c", 'echo $$ > "$0" && exec "$@"', group / "cgroup.procs", *prefix]))


def connect(cleanup, server):
    # The timeout is long, because kazoo disconnects if its ping waits behind many writes.
    client = KazooClient(server.address, timeout=300)
    client.start(timeout=60)
    cleanup.callback(client.stop)
    return client


def check_memory(servers, bytes_max=PEAK_BYTES_MAX):
    assert all(server.is_running() for server in servers)
    peaks = [server.peak_resident_bytes() for server in servers]
    print("peak RSS, MiB:", [peak >> 20 for peak in peaks])
    assert max(peaks) < bytes_max


@pytest.mark.parametrize("targets", [3, 1], ids=["spread", "one_server"])
def test_pipelined_large_writes_stay_within_the_limit(ensemble, targets):
    settings = ["maxSessionTimeout=300000", "admin.enableServer=false", "4lw.commands.whitelist=mntr"]
    servers = ensemble.create(3, settings=settings)
    value = os.urandom(1_000_000)
    with contextlib.ExitStack() as cleanup:
        for server in servers:
            start_confined(cleanup, server)
        clients = [connect(cleanup, servers[number % targets]) for number in range(CLIENTS)]
        paths = [clients[0].create(f"/large{number}") for number in range(ZNODES)]
        results = [clients[number % CLIENTS].set_async(paths[number % ZNODES], value) for number in range(WRITES)]
        succeeded = sum(result.wait(300) and result.successful() for result in results)
        print(f"{succeeded} of {WRITES} writes succeeded")
        check_memory(servers)
        # Writes through other servers can leave a follower so far behind that it needs a snapshot, which disconnects
        # its clients.
        assert succeeded >= WRITES // targets
        assert f"zk_memory_budget_bytes\t{96 << 20}\n" in connect(cleanup, servers[0]).command(b"mntr")

    with contextlib.ExitStack() as cleanup:
        for server in servers:
            start_confined(cleanup, server)
        for server in servers:
            client = connect(cleanup, server)
            assert sum(client.exists(path).version for path in paths) >= succeeded
        check_memory(servers)


def download_snapshot(server):
    url = f"http://127.0.0.1:{ADMIN + server.id}/commands/snapshot"
    with urllib.request.urlopen(urllib.request.Request(url, headers={"Authorization": f"digest {SUPER}"})) as response:
        assert len(response.read()) == int(response.headers["snapshot_size"])


@pytest.mark.parametrize(("znodes", "value_bytes"), [(1_000_000, 0), (2_000, 100_000)], ids=["small", "large"])
def test_the_sizing_rule_covers_a_received_snapshot_and_backups(ensemble, znodes, value_bytes):
    leader, observer = ensemble.create(1, 1, [*SETTINGS, "tickTime=2000", "standaloneEnabled=false"])
    ensemble.start()
    session = Session(observer)
    paths = [f"/tree/item-{number:010}" for number in range(znodes)]
    session.populate(paths)
    if value_bytes:
        session.call_each([wire.set_data(path, bytes(value_bytes)) for path in paths], window=10)
    # The rule of docs/operating/sizing.md.
    limit_bytes = int(LIMIT_BYTES + 600 * leader.metric("znode_count") + 6 * leader.metric("approximate_data_size"))
    print("limit, MiB:", limit_bytes >> 20)
    observer.stop()
    # These writes exceed the leader's history.
    Session(leader).call_each([wire.set_data(paths[0], LARGE)] * 100)
    snapshots = leader.metric("snap_count")
    with contextlib.ExitStack() as cleanup:
        start_confined(cleanup, observer, limit_bytes=limit_bytes)
        observer.wait_until_ready()
        assert leader.metric("snap_count") > snapshots
        for _ in range(3):
            download_snapshot(observer)
        check_memory([observer], limit_bytes * 7 // 8)


@pytest.fixture
def settings():
    """Further lines for the configuration of `standalone`. A test overrides them with a parameter."""
    return []


@pytest.fixture
def fsync(tmp_path):
    """The fsync delay of `standalone`."""
    return SlowFsync(tmp_path)


@pytest.fixture
def standalone(ensemble, fsync, settings):
    """Yields a standalone server that has the znode /large, and checks its peak memory after the test."""
    common = ["tickTime=2000", "maxClientCnxns=0", f"maxSessionTimeout={SESSION_MS}"]
    (server,) = ensemble.create(1, settings=[*common, *settings])
    with contextlib.ExitStack() as cleanup:
        start_confined(cleanup, server, fsync.prefix)
        server.wait_until_ready()
        Session(server).call(wire.creates(["/large"]), WRITE_LARGE)
        yield server
        check_memory([server])


def open_session(server, host=0):
    return Session(server, host, SESSION_MS)


def pause_readers(server, count, hosts=1):
    """Returns sessions that each leave eight large responses unread."""
    readers = [open_session(server, number % hosts) for number in range(count)]
    for reader in readers:
        reader.socket.sendall(READ_LARGE * 8)
    # Let the responses fill the sockets.
    time.sleep(2)
    return readers


def test_a_few_paused_readers_block_no_reader_and_stay_connected(standalone):
    paused = pause_readers(standalone, 6)
    assert open_session(standalone).call(READ_LARGE).startswith(wire.frame(LARGE))
    for reader in paused:
        for _ in range(8):
            assert error_of(reader.response()) == 0


@pytest.mark.parametrize("hosts", [1, 100], ids=["one_address", "many_addresses"])
def test_paused_readers_that_fill_the_pool_block_no_reader(standalone, hosts):
    _paused = pause_readers(standalone, 100, hosts)
    assert open_session(standalone).call(READ_LARGE).startswith(wire.frame(LARGE))


def test_a_list_of_250_000_children_is_served(standalone):
    names = [f"{number:060}" for number in range(250_000)]
    session = open_session(standalone)
    session.populate([f"/list/{name}" for name in names])
    response = session.call(read(wire.GET_CHILDREN, "/list"))
    assert struct.unpack_from(">i", response)[0] == len(names)
    assert len(response) == len(wire.texts(names))


def test_a_watcher_60_000_events_behind_receives_them_all(standalone):
    paths = [f"{ROOT}/{number:0150}" for number in range(BATCH)]
    multis = 60_000 // BATCH
    writer = open_session(standalone)
    writer.populate(paths)
    watcher = open_session(standalone)
    watcher.call(wire.watch_recursively(ROOT))
    writer.call_each([wire.sets(paths)] * multis)
    for path in paths * multis:
        assert watcher.response().endswith(wire.text(path))


def test_300_concurrent_large_writes_succeed(standalone):
    writers = [open_session(standalone) for _ in range(300)]
    with ThreadPoolExecutor(len(writers)) as executor:
        for write in [executor.submit(writer.call, WRITE_LARGE) for writer in writers]:
            write.result()


@pytest.mark.parametrize("settings", [["jute.maxbuffer=50000000"]], ids=["50MB"])
@pytest.mark.parametrize("op", [wire.SET_DATA, wire.MULTI], ids=["setData", "multi"])
def test_huge_incomplete_requests_delay_no_other_host(standalone, op):
    # The first takes all the room of its address, and the second exceeds the pool.
    requests = [wire.request(wire.SET_DATA, bytes(18_000_000)), wire.request(op, bytes(49_900_000))]
    blockers = [open_session(standalone) for _ in requests]
    for blocker, request in zip(blockers, requests):
        # A reservation that is filled this far does not lapse.
        blocker.socket.sendall(request[:17_900_000])
    writer = open_session(standalone, host=1)
    writer.call_each([wire.set_data("/large", bytes(5000)), wire.multi([(wire.SET_DATA, WRITE_LARGE[12:])])])
    # A writer that had to wait would have caused an eviction.
    assert standalone.metric("memory_requests_bytes") > 67_000_000


def test_dripped_lists_evict_no_reader(standalone):
    reader = open_session(standalone)
    reader.socket.sendall(READ_LARGE * 20 + read(wire.EXISTS, "/") * 10_000)
    senders = [open_session(standalone, host) for host in range(2, 14)]
    multi = wire.request(wire.MULTI, bytes(1_000_000))

    def drip(sender):
        # Outlast the reader's deadline, and stay ahead of those for a request.
        with sender.socket, contextlib.suppress(ConnectionError):
            for offset in range(0, 900_000, 9000):
                sender.socket.sendall(multi[offset : offset + 9000])
                time.sleep(0.06)

    with ThreadPoolExecutor(len(senders)) as executor:
        drips = executor.map(drip, senders)
        time.sleep(0.5)
        open_session(standalone, host=1).call(WRITE_LARGE)
        list(drips)
    for _ in range(20):
        assert error_of(reader.response()) == 0


@pytest.mark.parametrize("hosts", [1, 4], ids=["one_address", "four_addresses"])
def test_unread_responses_and_watches_stop_no_pipeline_of_another_host(standalone, fsync, hosts):
    squatters = [open_session(standalone, host) for host in range(hosts)]
    for squatter in squatters:
        squatter.socket.settimeout(2)
        with contextlib.suppress(TimeoutError):
            squatter.socket.sendall(READ_LARGE * 10 + read(wire.EXISTS, "/" + "x" * 100_000) * 700)
    watcher = open_session(standalone)
    for number in range(10_000):
        watcher.ask(wire.request(wire.EXISTS, wire.text(f"/{number:03000}") + b"\1"))
    assert standalone.metric("watch_bytes") > 30_000_000
    fsync.delay(0.02)
    before = standalone.metric("fsynctime_count")
    open_session(standalone, hosts).call(*[wire.set_data("/large", bytes(5000))] * 400)
    assert standalone.metric("fsynctime_count") - before < 100


@pytest.mark.parametrize(("entries", "requests"), [(70_000, 2), (1000, 50)], ids=["too_long", "longest"])
def test_pending_acls_stay_within_the_budget(standalone, fsync, entries, requests):
    id_bytes = wire.text("x") + wire.text("y")
    acl = struct.pack(">i", entries) + b"".join(struct.pack(">i", perms) + id_bytes for perms in range(entries))
    create = wire.request(CREATE, wire.create_body("/a", acl=acl))
    writers = [open_session(standalone, number % 25) for number in range(50)]
    # The requests stay pending during the first fsync.
    fsync.delay(8)

    def flood(writer):
        writer.socket.sendall(create * requests)
        return {error_of(writer.response()) for _ in range(requests)}

    with ThreadPoolExecutor(len(writers)) as executor:
        errors = executor.map(flood, writers)
        time.sleep(4)
        fsync.delay(0)
        assert set().union(*errors) == {INVALID_ACL}
    check_memory([standalone], LIMIT_BYTES // 2)


@pytest.mark.parametrize("sent_bytes", [4, 10_000, 800_000], ids=["header", "short_part", "long_part"])
def test_incomplete_requests_block_no_writer(standalone, sent_bytes):
    blockers = [open_session(standalone) for _ in range(300)]
    for blocker in blockers:
        # The server may close the connection to reclaim its memory.
        with contextlib.suppress(ConnectionError):
            blocker.socket.sendall(WRITE_LARGE[:sent_bytes])
    open_session(standalone).call(WRITE_LARGE)


def test_slow_lists_do_not_keep_a_neighbour_waiting(standalone):
    senders = [open_session(standalone) for _ in range(4)]
    multi = wire.multi([(wire.SET_DATA, WRITE_LARGE[12:])])
    with ThreadPoolExecutor(1) as executor:
        for sender in senders:
            sender.socket.sendall(multi[:20_000])
        write = executor.submit(open_session(standalone).call, multi)
        # The senders meet every deadline, and the write must succeed before any of them is complete.
        for offset in range(20_000, 880_000, 20_000):
            for sender in senders:
                sender.socket.sendall(multi[offset : offset + 20_000])
            time.sleep(0.1)
        assert write.done()
        write.result()


@pytest.mark.parametrize(
    ("small_reads", "neighbours"),
    [(0, 0), (12_000, 0), (12_000, 12)],
    ids=["queued_pings", "spilled_pings", "full_pool"],
)
def test_a_slow_reader_of_a_pipeline_keeps_its_session(standalone, small_reads, neighbours):
    open_session(standalone).call(wire.creates(["/medium"]), wire.set_data("/medium", bytes(50_000)))
    squatters = [open_session(standalone) for _ in range(neighbours)]
    for squatter in squatters:
        squatter.socket.settimeout(2 if squatter is squatters[0] else 0.3)
        with contextlib.suppress(TimeoutError, ConnectionError):
            squatter.socket.sendall(read(wire.GET_DATA, "/medium") * 200 + read(wire.EXISTS, "/" + "x" * 1000) * 60_000)
    reader = Session(standalone, timeout_ms=6_000)
    # Fast reads make the kernel grow the receive buffer, which then hides slow progress from the server.
    reader.call(*[READ_LARGE] * 40)
    reader.call(wire.creates(["/lock"], ephemeral=True))
    response_bytes = len(wire.frame(reader.ask(READ_LARGE)))
    reader.socket.sendall(READ_LARGE * 60 + read(wire.EXISTS, "/lock") * small_reads)
    unread_bytes = response_bytes * 60
    # Read 30 KB per second for three session timeouts.
    for _ in range(180):
        unread_bytes -= len(reader.read(3_000))
        reader.socket.sendall(PING)
        time.sleep(0.1)
    reader.read(unread_bytes)
    open_session(standalone).call(read(wire.EXISTS, "/lock"))
