"""Runs heavy but legitimate workloads that Apache ZooKeeper serves, and checks that no limit rejects them.

Needs a JDK, the jars of ZooKeeper and Curator, OpenSSL, and 4 GB of memory.
LOAD_PERCENT (100) scales the numbers of znodes, changes and watchers.
"""

import contextlib
import hashlib
import os
import pathlib
import re
import resource
import selectors
import signal
import socket
import struct
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from . import wire
from .ensemble import wait_until
from .java import CURATOR_JARS, JAVA, classpath
from .slow_fsync import SlowFsync
from .tls import openssl
from .wire import (
    BATCH, CREATE, HANG_GUARD, PING, Session, batches, deletes, digest, error_of, multi_read, read, request, text,
)  # fmt: skip

pytestmark = pytest.mark.weekly

HERE = pathlib.Path(__file__).parent
PERCENT = int(os.environ.get("LOAD_PERCENT", 100))
CURATOR = [JAVA, "-cp", classpath(*CURATOR_JARS)]
DIGEST_MODULE = "org.apache.zookeeper.server.auth.DigestLoginModule required"
SASL, AUTH_FAILED = 102, -115
SYNC = request(wire.SYNC, text("/"))
ROOT = "/services/production/eu-west-1/payments/instances"
WATCH_ROOT = wire.watch_recursively(ROOT)
# The sizes of a ping's response, of getData's for an empty znode, and of a notification for a child of ROOT.
PONG_BYTES, DATA_BYTES, EVENT_BYTES = 20, 92, 32 + len(ROOT) + 37


def scaled(count):
    return max(1, count * PERCENT // 100)


def instances(count):
    return [f"{ROOT}/{i:036}" for i in range(count)]


@pytest.fixture
def start(ensemble):
    """`Ensemble.bootstrap` with the tickTime of ZooKeeper's sample configuration."""

    def start(size, settings=(), prefix=()):
        return ensemble.bootstrap(size, settings=["tickTime=2000", *settings], prefix=prefix)

    return start


# Pipelines and sizes


@pytest.mark.parametrize(
    "between",
    [read(wire.GET_DATA, "/a"), read(wire.GET_CHILDREN, "/a"), multi_read(wire.GET_DATA, ["/a"]), SYNC],
    ids=["getData", "getChildren", "multiRead", "sync"],
)
def test_writes_between_reads_share_fsyncs(start, tmp_path, between):
    fsync = SlowFsync(tmp_path)
    follower, _, _ = start(3, prefix=fsync.prefix)
    client = Session(follower)
    client.populate(["/a/b"])
    fsync.delay(0.02)
    before = follower.metric("fsynctime_count")
    client.call(*[between, wire.set_data("/a/b")] * 300)
    assert follower.metric("fsynctime_count") - before < 150


def test_long_lists_are_served(start):
    client, count = Session(*start(1)), scaled(700_000)
    client.populate([f"/blocks/202612_{i:020}_{i:020}" for i in range(count)])
    names = client.call(read(wire.GET_CHILDREN, "/blocks"))
    assert len(names) == 4 + 52 * count
    assert client.call(multi_read(wire.GET_CHILDREN, ["/blocks"]))[9:-9] == names


@pytest.mark.parametrize(("count", "size"), [(10_000, 0), (5000, 1000), (100, 50_000)])
def test_large_multi_reads_are_served(start, count, size):
    client, paths = Session(*start(1)), [f"/wide/{i}" for i in range(count)]
    client.populate(paths)
    client.call_each([wire.set_data(path, bytes(size)) for path in paths], window=500)
    assert len(client.call(multi_read(wire.GET_DATA, paths))) == count * (81 + size) + 9


def test_large_multis_on_deep_paths_succeed(start):
    client, parent = Session(*start(1)), "/clickhouse/tables/01/default/events/replicas/replica-1/parts"
    parts = [f"{parent}/202612_{i}_{i}_0" for i in range(10_000)]
    client.populate(parts[7000:])
    client.call(wire.creates(parts[:7000]), deletes(parts))


def test_a_follower_forwards_a_long_acl_and_many_identities(start):
    client = Session(start(3)[0])
    client.call(*(digest(f"tenant{i}:secret") for i in range(16)))
    acl = wire.acl_of([(31, "auth", ""), *((31, "ip", f"10.0.0.{i}") for i in range(250))])
    client.call(request(CREATE, wire.create_body("/acl", acl=acl)), wire.set_data("/acl"))


def test_exceeded_limits_are_logged_and_counted(start):
    (server,) = start(1, ["maxClientCnxns=1"])
    client = Session(server)
    with pytest.raises((EOFError, ConnectionError)):
        Session(server)
    client.call(wire.set_data("/", bytes(1_000_000)))
    assert error_of(client.ask(multi_read(wire.GET_DATA, ["/"] * 700)))
    acl = wire.acl_of([(31, "sasl", str(i)) for i in range(1001)])
    assert error_of(client.ask(request(CREATE, wire.create_body("/acl", acl=acl))))
    with pytest.raises((EOFError, ConnectionError)):
        client.ask(wire.set_data("/", bytes(2_000_000)))
    for limit, setting in [
        ("address_connections", "maxClientCnxns"),
        ("response_size", "jute.maxbuffer"),
        ("acl_entries", "none"),
        ("request_size", "jute.maxbuffer"),
    ]:
        server.wait_until_logged(limit)
        assert re.search(f"{limit}.*{setting}", server.log())
        assert server.metric(f'limit_exceeded_total{{limit="{limit}"}}') == 1


# Watches


class Watcher:
    """Watches ROOT and discards what it receives. It counts bytes, because parsing would make it a slow reader."""

    def __init__(self, session, events):
        session.call(SYNC, WATCH_ROOT)
        self.socket, self.unsent = session.socket, b""
        self.received, self.expected = 0, events * EVENT_BYTES
        self.socket.setblocking(False)

    def send(self, requests=b"", response_bytes=0):
        self.unsent += requests
        self.expected += response_bytes
        with contextlib.suppress(BlockingIOError):
            self.unsent = self.unsent and self.unsent[self.socket.send(self.unsent) :]


def receive_all(watchers, fetch=()):
    """Reads at full speed and pings every second. Each watcher reads the paths in `fetch` after as many events."""
    selector, buffer = selectors.DefaultSelector(), bytearray(4 << 20)
    fetches = b"".join(read(wire.GET_DATA, path) for path in fetch)
    for watcher in watchers:
        selector.register(watcher.socket, selectors.EVENT_READ, watcher)
    begun = pinged = time.monotonic()
    while any(watcher.received < watcher.expected for watcher in watchers):
        assert time.monotonic() < begun + HANG_GUARD, "notifications or responses are missing"
        if time.monotonic() > pinged + 1:
            pinged = time.monotonic()
            for watcher in watchers:
                watcher.send(PING, PONG_BYTES)
        for key, _ in selector.select(0.01):
            watcher, count = key.data, key.fileobj.recv_into(buffer, 0, socket.MSG_TRUNC)
            assert count, "a watcher was disconnected"
            if watcher.received < len(fetch) * EVENT_BYTES <= watcher.received + count:
                watcher.send(fetches, len(fetch) * DATA_BYTES)
            watcher.received += count
        for watcher in watchers:
            watcher.send()


def test_a_paused_watcher_keeps_its_events_and_its_latch(start):
    one, other, _ = start(3)
    writer, paths, multis = Session(one), instances(BATCH), scaled(300)
    writer.populate(paths)
    command = [*CURATOR, HERE / "LatchHolder.java", other.address, ROOT, str(multis * BATCH)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as holder:
        try:
            assert holder.stdout.readline() == b"ready\n"
            holder.send_signal(signal.SIGSTOP)
            threading.Timer(5, holder.send_signal, [signal.SIGCONT]).start()
            Session(one).call_each([wire.sets(paths)] * multis)
            assert holder.wait(HANG_GUARD) == 0
        finally:
            holder.kill()


def test_unread_events_are_kept(start):
    (server,) = start(1)
    writer, watcher, paths, multis = Session(server), Session(server), instances(BATCH), scaled(200)
    writer.populate(paths)
    watcher.call(WATCH_ROOT)
    for _ in range(multis):
        writer.call(wire.sets(paths))
        watcher.socket.sendall(PING)
    events = (response for response in iter(watcher.response, None) if response[:4] == struct.pack(">i", -1))
    for path in paths * multis:
        assert next(events).endswith(text(path))


def test_a_bulk_delete_reaches_every_watcher(start):
    one, other, _ = start(3)
    writer, paths = Session(one), instances(scaled(200) * BATCH)
    writer.populate(paths)
    watchers = [Watcher(Session(other, host), len(paths)) for host in range(scaled(200))]
    reader = Session(other)
    reader.call(WATCH_ROOT)

    def read_between_events():
        events = 0
        while events < len(paths):
            reader.socket.sendall(read(wire.GET_DATA, ROOT))
            while reader.response()[:4] == struct.pack(">i", -1):
                events += 1
            assert not (writes.done() and writes.exception())
            time.sleep(0.1)

    with ThreadPoolExecutor() as pool:
        writes = pool.submit(writer.call_each, [deletes(batch) for batch in batches(paths)], window=10)
        reads = pool.submit(read_between_events)
        receive_all(watchers)
        writes.result()
        reads.result()


def test_caches_with_short_sessions_survive_a_bulk_change(start):
    one, other, _ = start(3)
    writer, paths, multis = Session(one), instances(BATCH), max(2, scaled(100))
    writer.populate(paths)

    def open_cache(host):
        session = Session(other, host, timeout_ms=6000)
        session.call(wire.creates([f"/live{host}"], ephemeral=True))
        return Watcher(session, multis * BATCH)

    with ThreadPoolExecutor(100) as pool:
        caches = list(pool.map(open_cache, range(scaled(400))))
        writes = pool.submit(writer.call_each, [wire.sets(paths)] * multis)
        receive_all(caches, fetch=paths * 2)
        writes.result()


def test_a_session_restores_many_watches(start):
    (server,) = start(1)
    paths = [f"/managed-ledgers/public/default/persistent/topic-{i:011}" for i in range(scaled(500_000))]
    client = Session(server, resume=Session(server).key)
    # The Java client sends packets of 128 KB.
    client.call_each([wire.set_watches(exist=batch) for batch in batches(paths, 2000)])
    assert server.metric("watch_count") == len(paths)


# Connections and authentication


@pytest.mark.parametrize(("max_cnxns", "count"), [(0, 3000), (1000, 1000)])
def test_one_address_can_have_most_connections(start, max_cnxns, count):
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    settings = ["maxClientCnxns=0", f"maxCnxns={max_cnxns}", f"maxSessionTimeout={HANG_GUARD * 1000}"]
    (server,) = start(1, settings, ["prlimit", "--nofile=4096"])
    with ThreadPoolExecutor(50) as pool:
        sessions = list(pool.map(lambda _: Session(server, timeout_ms=HANG_GUARD * 1000), range(count)))
    assert server.metric("num_alive_connections") == len(sessions)


def start_with_users(start, directory, passwords):
    """Returns a server, and the JVM flags for a JAAS file with a client section for each user."""
    sections = {user: f'username="{user}" password="{password}"' for user, password in passwords.items()}
    sections["Server"] = " ".join(f'user_{user}="{password}"' for user, password in passwords.items())
    jaas = directory / "jaas.conf"
    jaas.write_text("".join(f"{name} {{ {DIGEST_MODULE} {keys}; }};\n" for name, keys in sections.items()), "utf-8")
    flags = [f"-Djava.security.auth.login.config={jaas}", "-Dzookeeper.fips-mode=false"]
    provider = "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider"
    (server,) = start(1, [provider], ["env", f"JVMFLAGS={' '.join(flags)}"])
    return server, flags


def begin_login(session, user, password):
    """Sends a DIGEST-MD5 response, without waiting for the result."""
    nonce, uri = re.search(b'nonce="(.*?)"', session.call(request(SASL, text(""))))[1].decode(), "zookeeper/zk-sasl-md5"
    a1 = hashlib.md5(hashlib.md5(f"{user}::{password}".encode()).digest() + f":{nonce}:c".encode()).hexdigest()
    a2 = hashlib.md5(f"AUTHENTICATE:{uri}".encode()).hexdigest()
    proof = hashlib.md5(f"{a1}:{nonce}:00000001:c:auth:{a2}".encode()).hexdigest()
    token = f'username="{user}",nonce="{nonce}",nc=00000001,cnonce="c",digest-uri="{uri}",response={proof}'
    session.socket.sendall(request(SASL, text(token)))


def test_an_outdated_password_does_not_lock_out_other_users(start, tmp_path):
    server, _ = start_with_users(start, tmp_path, {"old": "rotated", "app": "right"})
    outdated, neighbours = [Session(server) for _ in range(50)], [Session(server) for _ in range(4)]
    while not server.metric("auth_throttled_count"):
        session = Session(server)
        begin_login(session, "old", "outdated")
        assert error_of(session.response()) == AUTH_FAILED
    before = server.metric("auth_failed_count")
    for session in outdated:
        begin_login(session, "old", "outdated")
    for session in neighbours:
        begin_login(session, "app", "right")
    assert [error_of(session.response()) for session in neighbours] == [0] * 4
    assert server.metric("auth_failed_count") - before < len(outdated), "the neighbours were served last"


def test_the_java_client_logs_in_with_any_letters_in_its_password(start, tmp_path):
    passwords = {"plain": "secret", "latin": "gehäim£", "other": "secret€"}
    server, flags = start_with_users(start, tmp_path, passwords)
    command = [*CURATOR, *flags, HERE / "kerberos/Identity.java", f"localhost:{server.port}", *passwords]
    assert re.findall(r"sasl:(\w+)", subprocess.check_output(command, text=True)) == list(passwords)


def test_a_trusted_client_certificate_cannot_join_the_ensemble(start, tmp_path):
    certificates = ""
    for name, host in ("member", "IP:127.0.0.1"), ("app", "DNS:app.invalid"):
        openssl(tmp_path, name, "key", "crt", "-addext", f"subjectAltName={host}")
        certificate = (tmp_path / "crt").read_text()
        (tmp_path / f"{name}.pem").write_text((tmp_path / "key").read_text() + certificate)
        certificates += certificate
    (tmp_path / "trusted.pem").write_text(certificates)
    stores = {"keyStore": "member", "trustStore": "trusted"}
    settings = [f"ssl.quorum.{store}.location={tmp_path}/{name}.pem" for store, name in stores.items()]
    intruder, _, leader = start(3, ["sslQuorum=true", *settings])
    intruder.stop()
    config, logged = intruder.config, len(leader.log())
    config.write_text(config.read_text().replace("member.pem", "app.pem"))
    intruder.start()
    wait_until(
        lambda: re.search("rejected a peer.*certificate", leader.log()[logged:]) or intruder.get("/readyz"),
        "the leader to reject or admit the intruder",
    )
    assert leader.metric("learners") == 1


def budget(mebibytes):
    return [f"gamekeeper.memoryBudgetBytes={mebibytes << 20}"]


def stall(server, megabytes, host=0):
    """Returns a session that leaves a large response unread."""
    session = Session(server, host)
    session.ask(wire.creates(["/large"]))
    session.call(wire.set_data("/large", bytes(1_000_000)))
    session.socket.sendall(multi_read(wire.GET_DATA, ["/large"] * megabytes))
    session.read(4)
    return session


def test_a_watcher_beside_a_stalled_client_gets_its_events_and_pongs(start):
    (server,) = start(1, budget(512))
    _stalled, watcher, writer = stall(server, 60), Session(server), Session(server, host=1)
    path = f"{ROOT}/{'x' * 600}"
    writer.populate([path])
    watcher.call(WATCH_ROOT)
    writer.call_each([wire.sets([path] * BATCH)] * 40)
    watcher.socket.sendall(PING)
    xids = [bytes(watcher.response()[:4]) for _ in range(40 * BATCH + 1)]
    assert xids.index(struct.pack(">i", -2)) < 30 * BATCH


def test_reads_that_grow_after_a_write_has_overtaken_them_stay_within_the_memory(start):
    (server,) = start(1, budget(96))
    writer, readers = Session(server, host=1), [Session(server) for _ in range(50)]
    writer.call(wire.creates(["/grows", "/other"]))
    for reader in readers:
        writer.call(wire.set_data("/grows"))
        writer.socket.sendall(wire.set_data("/grows", bytes(1_000_000)))
        time.sleep(0.001)
        reader.socket.sendall(
            wire.set_data("/other") + multi_read(wire.GET_DATA, ["/grows"] * 11) + wire.set_data("/other")
        )
        writer.response()
    assert server.peak_resident_bytes() < 200 << 20
