"""Checks what clients of the followers observe when the leader is killed, terminated or paused. The only
visible effect should be a delayed response.

Sixteen sessions on the two healthy servers write continuously. Then a replicated ClickHouse table
receives inserts while the leader is killed. Needs kazoo and Debian's clickhouse-server. The tests pass if
no session lost its connection, every write was applied exactly once, and no wait exceeded PAUSES_MAX.

FAILOVERS (8) is the number of leaders that fail in each test.
"""

import os
import signal
import subprocess
import threading
import time
import urllib.error
import urllib.parse
import urllib.request

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import KazooException

from .ensemble import SPARE

pytestmark = pytest.mark.weekly

FAILOVERS = int(os.environ.get("FAILOVERS", 8))
# The longest acceptable wait, in seconds. Followers detect a paused leader only after half a tick,
# which is 1.5 s with the default tickTime.
PAUSES_MAX = {signal.SIGKILL: 1.0, signal.SIGTERM: 1.0, signal.SIGSTOP: 3.0}
TABLE = """create table t (d Date, k UInt64) engine = ReplicatedMergeTree('/clickhouse/t', '1')
           partition by toYYYYMM(d) order by k"""


class Session:
    """A client that repeatedly sets one node and counts errors."""

    def __init__(self, server, path):
        self.client = KazooClient(server.address, timeout=20)
        self.lost, self.written, self.unknown, self.pause, self.ended = 0, 0, 0, 0.0, False
        self.client.start(timeout=60)
        self.client.add_listener(lambda _: setattr(self, "lost", self.lost + 1))
        self.client.create(path)
        self.path = path
        self.thread = threading.Thread(target=self.write)
        self.thread.start()

    def write(self):
        last = time.monotonic()
        while not self.ended:
            try:
                self.client.set(self.path, b"")
                self.written += 1
            except KazooException:
                self.unknown += 1
                time.sleep(0.01)
            now = time.monotonic()
            self.pause, last = max(self.pause, now - last), now

    def end(self):
        self.ended = True
        self.thread.join()
        lost = self.lost
        self.client.sync(self.path)
        repeated = self.client.get(self.path)[1].version - self.written
        self.client.stop()
        return lost, self.unknown, repeated, self.pause


def lose_the_leader(ensemble, how, path):
    """Sends the signal `how` to the leader. Returns True if no client was affected."""
    *others, leader = ensemble.leader_last()
    sessions = [Session(others[number % 2], f"{path}-{number}") for number in range(16)]
    time.sleep(1)
    leader.process.send_signal(how)
    time.sleep(5)
    results = [session.end() for session in sessions]
    leader.kill()
    leader.start().wait_until_ready()
    lost, unknown, repeated, pauses = zip(*results)
    print(
        f"{how.name:8} {sum(map(bool, lost))} sessions lost their connection, {sum(unknown)} writes "
        f"have an unknown outcome, {sum(repeated)} were repeated, longest wait {max(pauses) * 1000:.0f} ms"
    )
    return not any([*lost, *unknown, *repeated]) and max(pauses) <= PAUSES_MAX[how]


def ask_clickhouse(query, data=b""):
    url = f"http://127.0.0.1:{SPARE + 1}/?" + urllib.parse.urlencode({"query": query})
    with urllib.request.urlopen(url, data=data, timeout=60) as response:
        return response.read().decode().strip()


def start_clickhouse(directory, ensemble):
    """Starts ClickHouse with the ensemble as its ZooKeeper, and the user accounts of its Debian package."""
    nodes = "".join(f"<node><host>{server.host}</host><port>{server.port}</port></node>" for server in ensemble.servers)
    users = "/etc/clickhouse-server/users.xml"
    config = directory / "config.xml"
    config.write_text(
        f"""<yandex><http_port>{SPARE + 1}</http_port><tcp_port>{SPARE + 2}</tcp_port>
        <interserver_http_port>{SPARE + 3}</interserver_http_port><listen_host>127.0.0.1</listen_host>
        <path>{directory}/data/</path><tmp_path>{directory}/tmp/</tmp_path><users_config>{users}</users_config>
        <user_files_path>{directory}/files/</user_files_path><format_schema_path>{directory}/schemas/</format_schema_path>
        <interserver_http_host>127.0.0.1</interserver_http_host><logger><level>warning</level></logger>
        <mark_cache_size>100000000</mark_cache_size><default_profile>default</default_profile>
        <default_database>default</default_database><zookeeper>{nodes}</zookeeper></yandex>"""
    )
    with open(directory / "log", "w") as log:
        command = ["clickhouse-server", f"--config-file={config}"]
        return subprocess.Popen(command, stdout=log, stderr=log, cwd=directory)


def insert_while_leaders_die(ensemble, rounds):
    """Returns True if no insert was lost and inserts never paused for longer than a second."""
    directory = ensemble.directory / "clickhouse"
    directory.mkdir()
    process = start_clickhouse(directory, ensemble)
    try:
        deadline = time.monotonic() + 60
        while True:
            try:
                ask_clickhouse(TABLE)
                break
            except (urllib.error.URLError, ConnectionError):
                assert time.monotonic() < deadline, "ClickHouse did not start"
                time.sleep(0.1)
        pause, written, last = 0.0, 0, time.monotonic()
        for number in range(rounds):
            *_, leader = ensemble.leader_last()
            killed_at, killed = time.monotonic() + 1, False
            while time.monotonic() < killed_at + 4:
                if not killed and time.monotonic() > killed_at:
                    leader.process.kill()
                    killed = True
                try:
                    ask_clickhouse("insert into t format CSV", f"2020-01-01,{written}\n".encode())
                    written += 1
                    now = time.monotonic()
                    pause, last = max(pause, now - last), now
                except urllib.error.HTTPError:
                    pass  # The loop retries the same insert, which ClickHouse deduplicates.
                time.sleep(0.2)
            leader.process.wait()
            leader.start().wait_until_ready()
            last = time.monotonic()
        kept = int(ask_clickhouse("select uniqExact(k) from t"))
        print(f"ClickHouse {kept} of {written} inserts, {rounds} leaders killed, longest pause {pause:.2f} s")
        return kept == written and pause <= 1.0
    finally:
        process.kill()
        process.wait()


@pytest.mark.parametrize("how", PAUSES_MAX, ids=lambda how: how.name)
def test_failover_only_delays_responses(ensemble, how):
    ensemble.bootstrap(3)
    assert all([lose_the_leader(ensemble, how, f"/{how.name}-{number}") for number in range(FAILOVERS)])


def test_clickhouse_inserts_survive_failovers(ensemble):
    ensemble.bootstrap(3)
    assert insert_while_leaders_die(ensemble, FAILOVERS)
