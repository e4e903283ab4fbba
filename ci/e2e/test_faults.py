"""Test real servers under partitions, network delay, slow disks and DNS outages.

Each server has its own network namespace and the timing of ZooKeeper's sample configuration. Faults affect
only the traffic between servers. The cases wait for events instead of measuring time, so that a slow machine
does not fail them. The only time limit is HANG_GUARD.
SEED selects the workload and the fault order of the case `history`. KEEP names a directory for the files of failed cases.

Needs root, /dev/net/tun, ip, unshare, a C compiler and kazoo. zkcli and zkcheck must be beside the server binary.
A missing prerequisite fails the tests, so that a weekly run cannot pass without running them.
"""

import contextlib
import itertools
import logging
import os
import pathlib
import random
import re
import select
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time

import pytest
from kazoo.client import KazooClient, KazooState
from kazoo.exceptions import KazooException

from .ensemble import GAMEKEEPER
from .namespaces import run_in_namespaces
from .routed import HANG_GUARD, TEST_ADDRESS, RoutedEnsemble, run, wait_for

pytestmark = pytest.mark.weekly

HUNG_DISK = 3600


class Client(KazooClient):
    """A session on one server that records when it is disconnected."""

    def __init__(self, server, timeout=10):
        super().__init__(server.address, timeout=timeout)
        self.server, self.disconnects, self.responses = server, [], []
        self.add_listener(self.record_state)
        self.start(HANG_GUARD)

    def record_state(self, state):
        if state != KazooState.CONNECTED:
            self.disconnects.append(time.monotonic())

    def repeat(self, request, interval):
        """Call `request(self)` in the background until the first disconnect, and record the response times."""

        def loop():
            while not self.disconnects:
                with contextlib.suppress(KazooException):
                    request(self)
                    self.responses.append(time.monotonic())
                time.sleep(interval)

        threading.Thread(target=loop, daemon=True).start()
        return self


class Balancer:
    """A TCP load balancer that forwards its connections to the given servers in rotation."""

    def __init__(self, servers):
        self.listener = socket.create_server((TEST_ADDRESS, 0))
        self.host = f"{TEST_ADDRESS}:{self.listener.getsockname()[1]}"
        threading.Thread(target=self.accept, args=(servers,), daemon=True).start()

    def accept(self, servers):
        for server in itertools.cycle(servers):
            client, _ = self.listener.accept()
            threading.Thread(target=self.forward, args=(client, server), daemon=True).start()

    @staticmethod
    def forward(client, server):
        with contextlib.suppress(OSError), client, socket.create_connection((server.host, server.port)) as backend:
            targets = {client: backend, backend: client}
            while True:
                for source in select.select(list(targets), [], [])[0]:
                    if not (data := source.recv(65536)):
                        return
                    targets[source].sendall(data)


def start_writers(servers):
    return [Client(server).repeat(lambda client: client.set("/", b"x"), 0.02) for server in servers]


def assert_progress(clients, responses=10):
    """Wait until each client has `responses` more responses. Fail if any client has ever been disconnected."""
    for client, goal in [(client, len(client.responses) + responses) for client in clients]:
        wait_for(lambda: client.disconnects or len(client.responses) >= goal, f"responses from {client.server.name}")
    disconnected = [client.server.name for client in clients if client.disconnects]
    assert not disconnected, f"{len(disconnected)} of {len(clients)} clients were disconnected, from {disconnected}"


def history(ensemble):
    """zkcheck accepts a history in which the leader is killed and isolated, with and without slow links or disks."""
    seed, network = int(os.environ.get("SEED", "1")), ensemble.network
    hosts = ensemble.connect_string()
    flags = f"--hosts {hosts} --out history.jsonl --service gamekeeper --clients 2 --seconds 3600 --seed {seed}"
    with open("recorder.log", "w") as log:
        command = [GAMEKEEPER.with_name("zkcli"), "record", *flags.split()]
        recorder = subprocess.Popen(command, stdout=log, stderr=log)
    slowdowns = [(0, 0), (0.2, 0), (0, 0.2)]
    schedule = [(*slowdown, fault) for slowdown in slowdowns for fault in ("kill", "isolate")]
    random.Random(seed).shuffle(schedule)
    time.sleep(2)
    for network.rtt, fsync, fault in schedule:
        ensemble.delay_fsync(fsync)
        time.sleep(2)
        leader, followers = ensemble.wait_for_leader()
        if fault == "kill":
            leader.kill()
        else:
            network.partition(leader)
        ensemble.wait_for_leader(followers)
        # An isolated leader stays isolated for longer than the recorder's session timeout of 6 s.
        time.sleep(2 if fault == "kill" else 8)
        network.partition()
        if fault == "kill":
            leader.start()
        ensemble.wait_for_leader()
    network.rtt = 0
    ensemble.delay_fsync(0)
    assert recorder.poll() is None, "zkcli record ended before the fault schedule; see recorder.log"
    recorder.terminate()
    assert recorder.wait(HANG_GUARD) == 0, "zkcli record failed; see recorder.log"
    command = [GAMEKEEPER.with_name("zkcheck"), "history.jsonl"]
    verdict = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    assert verdict.returncode == 0, f"zkcheck did not accept the history of seed {seed}: {verdict.stdout}"
    return verdict.stdout.splitlines()[0]


def failover(ensemble, rtt=0.0, fsync=0.0):
    """The clients of the followers stay connected when the leader is killed."""
    ensemble.network.rtt, pauses = rtt, []
    ensemble.delay_fsync(fsync)
    for _ in range(3):
        leader, followers = ensemble.wait_for_leader()
        writers = start_writers(followers * 2)
        assert_progress(writers, 3)
        leader.kill()
        assert_progress(writers)
        pauses.append(max(b - a for writer in writers for a, b in zip(writer.responses, writer.responses[1:])))
        for writer in writers:
            writer.stop()
        leader.start()
    return "longest pause per failover: " + ", ".join(f"{pause:.2f} s" for pause in pauses)


def dns(ensemble, hangs):
    """Failover needs no name resolution as long as no address has changed."""
    leader, followers = ensemble.wait_for_leader()
    with socket.socket(type=socket.SOCK_DGRAM) as unresponsive_name_server:
        if hangs:
            unresponsive_name_server.bind((TEST_ADDRESS, 53))
            pathlib.Path("resolv.conf").write_text(f"nameserver {TEST_ADDRESS}\noptions timeout:30 attempts:5\n")
        pathlib.Path("hosts").write_text("")
        # getent exits with 2 if the lookup fails, and timeout exits with 124.
        code = subprocess.run(f"ip netns exec zk1 timeout 5 getent ahosts {leader.name}".split()).returncode
        assert code == (124 if hangs else 2), f"the DNS outage was not set up: getent exited with code {code}"
        leader.kill()
        ensemble.wait_for_leader(followers)
        assert_progress(start_writers(followers))


def replaced_pod_failover(ensemble):
    """A follower is replaced while it runs on, and DNS is late. The observer's machine runs the replacement."""
    *voters, new = ensemble.servers
    leader, (other, old) = ensemble.wait_for_leader(voters)
    new.kill()
    shutil.rmtree(new.data / "gamekeeper")
    shutil.copy(old.data / "myid", new.data)
    hosts = pathlib.Path("hosts")
    names = hosts.read_text()
    old_record = f"10.1.0.{old.id} {old.name}\n"
    moved = names.replace(old_record, f"10.1.0.{new.id} {old.name}\n")
    hosts.write_text(names.replace(old_record, ""))

    # As in a pod, the server's own name resolves to its machine before DNS has the record.
    (new.directory / "hosts").write_text(moved)
    new.start(["sh", "-c", 'mount --bind hosts /etc/hosts && exec "$@"', "sh"])
    for peer in (leader, other):
        peer.wait_until_logged(f"rejected a second process with server id {old.id}")
    hosts.write_text(moved)
    wait_for(lambda: new.mode() == "follower", "the admission of the replacement")
    wait_for(lambda: old.mode() is None, "the old process to stop serving")

    other.kill()
    other.start()
    leader, followers = ensemble.wait_for_leader([leader, other, new])
    leader.kill()
    ensemble.wait_for_leader(followers)
    assert_progress(start_writers(followers))


def cloned_machine(ensemble):
    """A clone of server 1 starts only once the name is its own. The observer's machine runs the clone."""
    original, *others, clone = ensemble.servers
    hosts = pathlib.Path("hosts")
    names = hosts.read_text()
    original.kill()
    clone.kill()
    shutil.rmtree(clone.data / "gamekeeper")
    shutil.copytree(original.data / "gamekeeper", clone.data / "gamekeeper")
    shutil.copy(original.data / "myid", clone.data)

    def start_clone(expected):
        clone.start()
        wait_for(lambda: re.search("waiting to start|recovery complete", clone.log()), "the clone's decision")
        assert expected in clone.log(), f"the clone did not log `{expected}`"

    # While the name does not resolve, the original starts and the clone does not.
    hosts.write_text(names.replace("zk1", "unused"))
    original.start()
    ensemble.wait_for_leader([original, *others])
    start_clone("waiting to start")
    original.kill()
    clone.kill()

    hosts.write_text(names)
    start_clone("waiting to start")
    hosts.write_text(names.replace("10.1.0.1", f"10.1.0.{clone.id}"))
    wait_for(lambda: "recovery complete" in clone.log(), "the server to start at its new address")
    clone.kill()

    hosts.write_text(names)
    clone.extend_config("quorumListenOnAllIPs=true")
    start_clone("recovery complete")


def filtered_ipv6(ensemble):
    """No connection waits for an address that drops packets, not even a server's first connection."""
    for server in ensemble.servers:
        server.kill()
        # The resolver prefers this address, and the router drops IPv6.
        run(f"ip -n {server.name} address add 2001:db8::{server.id}/64 dev peers nodad")
        with open("hosts", "a") as hosts:
            hosts.write(f"2001:db8::{server.id} {server.name}\n")
        server.extend_config("cnxTimeout=3600000")
    for server in ensemble.servers:
        server.start()
    leader, followers = ensemble.wait_for_leader()
    leader.kill()
    ensemble.wait_for_leader(followers)


def stale_lease(ensemble):
    """A lock holder in a minority with the old leader is disconnected before another client gets the lock."""
    leader, (*majority, learner) = ensemble.wait_for_leader()
    holder, contender = Client(learner, timeout=4), Client(majority[0], timeout=30)
    holder.create("/lock", ephemeral=True)
    assert_progress([holder.repeat(lambda client: client.get("/lock"), 0.05)])
    ensemble.network.partition(leader, learner)
    contender.repeat(lambda client: client.create("/lock", ephemeral=True), 0.05)
    wait_for(lambda: contender.responses, "the contender to acquire the lock")
    wait_for(lambda: holder.disconnects, "the old lock holder to be disconnected")
    margin = contender.responses[0] - holder.disconnects[0]
    assert margin > 0, f"the old holder stayed connected for {-margin:.1f} s after another client acquired the lock"
    return f"the old holder was disconnected {margin:.1f} s before the lock changed hands"


def frozen_holder(ensemble):
    """A lock holder notices in time that its server has frozen after holding the connection for a long time."""
    leader, (follower, _) = ensemble.wait_for_leader()
    holder, contender = Client(follower, timeout=15), Client(leader, timeout=30)
    holder.create("/lock", ephemeral=True)
    assert_progress([holder.repeat(lambda client: client.get("/lock"), 0.05)])
    ensemble.network.partition(follower)
    contender.repeat(lambda client: client.create("/lock", ephemeral=True), 0.05)
    time.sleep(8.5)
    follower.process.send_signal(signal.SIGSTOP)
    wait_for(lambda: contender.responses, "the contender to acquire the lock")
    assert holder.disconnects, "the old holder was still connected when another client acquired the lock"
    return f"the holder noticed {contender.responses[0] - holder.disconnects[0]:.1f} s before the lock changed hands"


def short_partition(ensemble):
    """A partition that lasts until the server rejects handshakes disconnects no established client."""
    _, (follower, _) = ensemble.wait_for_leader()
    writer = Client(follower, timeout=30).repeat(lambda client: client.set("/", b"x"), 0.02)
    assert_progress([writer])
    with socket.create_connection((follower.host, follower.port), HANG_GUARD) as sessionless:
        ensemble.network.partition(follower)
        assert not sessionless.recv(1)
    ensemble.network.partition()
    assert_progress([writer])


def lasting_partition(ensemble, of_leader, is_balanced=False):
    """Idle sessions leave a partitioned server before they expire, wherever they are in their ping interval."""
    leader, (follower, healthy) = ensemble.wait_for_leader()
    isolated = leader if of_leader else follower
    sessions = {}
    for _ in range(14):
        for timeout in (6, 10, 30):
            client = Client(isolated, timeout)
            if is_balanced:
                # The isolated server passes TCP health checks, so a balancer may choose it repeatedly. A rotation
                # for each client makes that certain, and bounds it.
                client.set_hosts(Balancer([isolated] * 3 + [healthy]).host)
            else:
                client.set_hosts(ensemble.connect_string())
            sessions[client] = client.client_id
        time.sleep(0.7)
    ensemble.network.partition(isolated)
    wait_for(lambda: all(client.disconnects and client.connected for client in sessions), "all clients to move")
    expired = sum(client.client_id != session for client, session in sessions.items())
    assert not expired, f"{expired} of {len(sessions)} sessions expired"


def busy_client(ensemble):
    """A client that sends requests more often than once per round trip keeps its session lease."""
    ensemble.network.rtt = 0.02
    readers = [Client(server, timeout=4) for server in ensemble.servers]
    for reader in readers:
        reader.repeat(lambda client: client.exists("/"), 0.005)
    # These reads span more than two session timeouts.
    assert_progress(readers, 2000)


def large_write(ensemble):
    """A write that occupies the leader's link for longer than the failure detection timeout causes no election."""
    ensemble.network.bits_per_second = 10e6
    writers, client = start_writers(ensemble.servers), Client(ensemble.wait_for_leader()[0], timeout=30)
    before = [server.count_elections() for server in ensemble.servers]
    for number in range(5):
        write = client.create_async(f"/large-{number}", bytes(1_000_000))
        wait_for(write.ready, "the response to the large write")
        assert_progress(writers)
        after = [server.count_elections() for server in ensemble.servers]
        assert after == before, f"a large write started an election: zk_looking_count went from {before} to {after}"
        assert write.successful(), f"the large write failed with {write.exception!r}"


def busy_uplink(ensemble, of_leader):
    """Readers keep their connections while another client's writes occupy a link for longer than their timeout."""
    leader, followers = ensemble.wait_for_leader()
    writer = Client(leader if of_leader else followers[0], timeout=40)
    readers = [Client(server, timeout=6).repeat(lambda client: client.exists("/"), 0.1) for server in ensemble.servers]
    ensemble.network.bits_per_second = 8e6
    for write in [writer.set_async("/", bytes(900_000)) for _ in range(8)]:
        wait_for(write.ready, "the response to a large write")
        assert_progress(readers, 1)
        assert write.successful(), f"a large write failed with {write.exception!r}"


def hung_observer(ensemble):
    """An observer with a hung disk does not serve stale reads indefinitely."""
    leader, (*_, observer) = ensemble.wait_for_leader()
    reader, values = Client(observer, timeout=30), set()
    assert_progress([reader.repeat(lambda client: values.add(client.get("/")[0]), 0.05)])
    observer.fsync.delay(HUNG_DISK)
    Client(leader).set("/", b"new")
    wait_for(lambda: b"new" in values or reader.disconnects, "the observer to serve the new value or to disconnect")


def hung_candidate(ensemble):
    """The healthy majority elects a leader although the preferred candidate has a hung disk."""
    *healthy, candidate = ensemble.servers
    if ensemble.wait_for_leader()[0] is candidate:
        candidate.kill()
        ensemble.wait_for_leader(healthy)
        candidate.start()
    leader, (follower, _) = ensemble.wait_for_leader()
    # With equal logs, the highest server id wins the election.
    Client(leader).stop()
    wait_for(lambda: len({server.query("srvr", "Zxid:") for server in ensemble.servers}) == 1, "equal logs")
    time.sleep(1)
    before = follower.count_elections()
    candidate.fsync.delay(HUNG_DISK)
    leader.kill()
    leader.start()
    ensemble.wait_for_leader(healthy)
    assert_progress(start_writers(healthy))
    # The candidate may win once, because its disk hangs only at the first write of the new epoch.
    elections = follower.count_elections() - before
    assert elections <= 2, f"the healthy servers needed {elections} elections; the hung candidate may win only one"
    return f"elections: {elections}"


# The test and the ensemble size of each case.
CASES = {
    "history": (history, {}),
    "failover-rtt": (lambda ensemble: failover(ensemble, rtt=0.2), {}),
    "failover-fsync": (lambda ensemble: failover(ensemble, fsync=0.2), {}),
    "dns:fails": (lambda ensemble: dns(ensemble, hangs=False), {}),
    "dns:hangs": (lambda ensemble: dns(ensemble, hangs=True), {}),
    "replaced-pod-failover": (replaced_pod_failover, {"observers": 1}),
    "clone:voter": (cloned_machine, {"observers": 1}),
    "clone:sole-voter": (cloned_machine, {"voters": 1, "observers": 1}),
    "filtered-ipv6": (filtered_ipv6, {}),
    "stale-lease:follower": (stale_lease, {"voters": 5}),
    "stale-lease:observer": (stale_lease, {"observers": 1}),
    "frozen-holder": (frozen_holder, {}),
    "short-partition": (short_partition, {}),
    "partition:leader": (lambda ensemble: lasting_partition(ensemble, of_leader=True), {}),
    "partition:follower": (lambda ensemble: lasting_partition(ensemble, of_leader=False), {}),
    "partition:balancer": (lambda ensemble: lasting_partition(ensemble, of_leader=False, is_balanced=True), {}),
    "busy-client": (busy_client, {}),
    "large-write": (large_write, {}),
    "busy-uplink:leader": (lambda ensemble: busy_uplink(ensemble, of_leader=True), {}),
    "busy-uplink:follower": (lambda ensemble: busy_uplink(ensemble, of_leader=False), {}),
    "hung-observer": (hung_observer, {"observers": 1}),
    "hung-candidate": (hung_candidate, {}),
}


def run_case(name):
    """Run one case as the init process of a PID namespace, whose other processes end when this one exits."""
    logging.getLogger("kazoo").setLevel(logging.CRITICAL)
    test, size = CASES[name]
    try:
        ensemble = RoutedEnsemble(**size)
        note = test(ensemble)
        for server in ensemble.servers:
            if server.process:
                server.assert_running()
    except Exception as error:
        print(f"{name:22}FAILED  {error if isinstance(error, AssertionError) else repr(error)}", flush=True)
        os._exit(1)
    print(f"{name:22}ok      {note or ''}".rstrip(), flush=True)
    os._exit(0)


@pytest.mark.parametrize("name", CASES)
def test_case(name):
    missing = [tool for tool in (str(GAMEKEEPER), "ip", "unshare", "cc") if not shutil.which(tool)]
    if not os.access("/dev/net/tun", os.W_OK):
        missing.append("access to /dev/net/tun")
    assert not missing, f"the case was not run; missing: {', '.join(missing)}"
    with tempfile.TemporaryDirectory(prefix="faults.") as directory:
        code = run_in_namespaces(__name__, directory, name)
        if code != 0 and (keep := os.environ.get("KEEP")):
            shutil.copytree(directory, pathlib.Path(keep, name.replace(":", "-")), dirs_exist_ok=True)
    assert code == 0, f"{name} failed; its output has the reason"


# `test_case` runs this module inside the new namespaces.
if __name__ == "__main__":
    run_case(*sys.argv[1:])
