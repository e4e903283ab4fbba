"""Takes over Apache ZooKeeper servers from Debian's package, as docs/operating/migrating.md describes.

TAKEOVER_NODES (100000) and TAKEOVER_TIMEOUT (the session timeout, 10 s) adapt the test to a slow machine.
"""

import contextlib
import itertools
import os
import pathlib
import re
import shutil
import subprocess
import threading
import time

import pytest
from kazoo.client import KazooClient, KazooState
from kazoo.exceptions import ConnectionLoss

from .ensemble import ELECTION, GAMEKEEPER, QUORUM, wait_until
from .java import JAVA, QUICK_JVM, classpath

pytestmark = pytest.mark.weekly

NODES = int(os.environ.get("TAKEOVER_NODES", 100_000))
TIMEOUT = int(os.environ.get("TAKEOVER_TIMEOUT", 10))
JVM = [JAVA, *QUICK_JVM, "-cp", classpath("zookeeper", "slf4j-simple", "commons-cli")]
NOTICE = "taken-over-by-gamekeeper-do-not-delete has invalid magic number"
IDS = [1, 2, 3]
SETTINGS = [
    "tickTime=2000", "initLimit=30", "syncLimit=5", "admin.enableServer=false", "maxSessionTimeout=120000",
    "gamekeeper.takeover=true",
]  # fmt: skip


def static_member(id):
    """Returns a server's line as in most existing deployments, without a role or a client port."""
    return f"server.{id}=127.0.0.1:{QUORUM + id}:{ELECTION + id}"


def add_server(ensemble, id, ids=(), has_log_dir=False, name=None):
    """Adds a server whose zoo.cfg suits both programs. Without `ids`, it is standalone."""
    server = ensemble.add(id, name).configure([static_member(n) for n in ids], SETTINGS)
    if has_log_dir:
        server.extend_config(f"dataLogDir={server.data / 'logs'}")
    return server


def assert_fenced(server):
    server.start_apache()
    assert server.process.wait(180) != 0
    assert NOTICE in server.log() or "Snapshot directory has log files" in server.log()


@pytest.fixture
def stack():
    with contextlib.ExitStack() as stack:
        yield stack


def start_apache(servers, *flags):
    for server in servers:
        server.start_apache(*flags)
    wait_until(lambda: all(server.mode() for server in servers), "Apache ZooKeeper to serve")


@contextlib.contextmanager
def connect(servers):
    hosts = [server.address for server in servers]
    # By default, kazoo doubles its delay after every round of failed connections.
    client = KazooClient(hosts, timeout=TIMEOUT, connection_retry={"max_tries": -1, "max_delay": 1})
    client.start(timeout=60)
    try:
        yield client
    finally:
        client.stop()


def fill(client):
    for parent in range(NODES // 1000):
        transaction = client.transaction()
        transaction.create(f"/n{parent}")
        for child in range(999):
            transaction.create(f"/n{parent}/{child}", os.urandom(100))
        assert all(isinstance(result, str) for result in transaction.commit())


class Writer(threading.Thread):
    """A kazoo session with an ephemeral node, which creates sequential nodes."""

    def __init__(self, client):
        super().__init__(daemon=True)
        self.client, self.states, self.acknowledged, self.done = client, [], [], threading.Event()
        client.add_listener(self.states.append)
        client.create("/kazoo", ephemeral=True)
        self.start()

    def run(self):
        while not self.done.wait(0.02):
            with contextlib.suppress(ConnectionLoss):
                self.acknowledged.append(self.client.create("/log/k", sequence=True).removeprefix("/log/"))

    def wait_for_writes(self):
        wanted = len(self.acknowledged) + 20
        wait_until(lambda: len(self.acknowledged) >= wanted or not self.is_alive(), "successful writes")
        assert KazooState.LOST not in self.states and self.is_alive()


# A server with recent data is killed and restarted when it logs this line.
STEPS = {
    "fence": "fenced Apache",
    "import": "took over Apache",
    "recovery": "recovery complete",
    "election": "synchronizing",
    "service": "serving clients",
}


@pytest.mark.parametrize("step", ["together", "rolling", *STEPS])
def test_sessions_and_writes_survive(ensemble, tmp_path, stack, step):
    servers = [add_server(ensemble, id, IDS, has_log_dir=id == 2) for id in IDS]
    start_apache(servers)
    with connect(servers) as client:
        fill(client)
        client.create("/log")
    # The follower with the highest id is made to lag, because it would win if ids decided the bootstrap.
    lagging = [server for server in servers if server.mode() == "follower"][-1]
    recent = sorted(
        (server for server in servers if server is not lagging), key=lambda server: server.mode() != "leader"
    )
    hosts = ensemble.connect_string()
    source = pathlib.Path(__file__).with_name("Writer.java")
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": open(tmp_path / "java", "w")}
    java = subprocess.Popen([*JVM, source, hosts, str(TIMEOUT * 1000)], text=True, **pipes)
    stack.callback(java.kill)
    assert java.stdout.readline() == "ready\n"
    writer = Writer(stack.enter_context(connect(servers)))
    stack.callback(writer.done.set)
    writer.wait_for_writes()
    lagging.kill()
    writer.wait_for_writes()

    if step == "rolling":
        # The two remaining ZooKeeper servers are a quorum, and accept writes that this server's import lacks.
        lagging.start()
        lagging.wait_until_logged("recovery complete")
        writer.wait_for_writes()
    replaced = recent if step == "rolling" else [*recent, lagging]
    stopped = time.monotonic()
    for server in replaced:
        server.kill()
    for server in replaced:
        server.start()
    if step in STEPS:

        def has_reached():
            return [server for server in recent if STEPS[step] in server.log()]

        wait_until(has_reached, f"the {step}", interval=0.01)
        victim = has_reached()[0]
        victim.kill()
        victim.start()
    wait_until(lambda: all(server.mode() for server in servers), "Gamekeeper to serve")
    print(f"{step}: all servers serve after {time.monotonic() - stopped:.1f} s")

    # Wait long enough for any session that was not resumed to expire.
    time.sleep(TIMEOUT + 3)
    writer.wait_for_writes()
    writer.done.set()
    writer.join()
    print("Java:", java.communicate("\n", timeout=60)[0].strip())
    assert java.returncode == 0, (tmp_path / "java").read_text()[-2000:]
    assert len(set(writer.acknowledged)) == len(writer.acknowledged)
    for server in servers:
        with connect([server]) as client:
            client.sync("/")
            assert set(writer.acknowledged) <= set(client.get_children("/log"))
            assert client.exists("/kazoo").ephemeralOwner == writer.client.client_id[0]
            assert all(client.exists(f"/n{parent}").numChildren == 999 for parent in range(NODES // 1000))
    if step == "together":
        for server in servers:
            server.kill()
            assert_fenced(server)


def test_a_voter_that_lost_a_session_does_not_release_its_lock(ensemble, stack):
    servers = [add_server(ensemble, id, IDS) for id in IDS]
    victim = servers[-1]

    def logs():
        return sorted((victim.data / "version-2").glob("log.?????????"))

    def kill_all():
        for server in reversed(servers):
            server.kill()

    def start_with_victim_as_follower():
        start_apache(servers[:-1])
        start_apache([victim])

    def wait_until_logged(text):
        wait_until(lambda: any(text in log.read_bytes() for log in logs()), "the write to be logged")

    start_with_victim_as_follower()
    with connect(servers) as client:
        client.create("/first")
    holder = stack.enter_context(connect(servers))
    session = holder.client_id[0].to_bytes(8, "big")
    wait_until_logged(session)
    kill_all()
    start_with_victim_as_follower()
    wait_until(lambda: holder.connected, "the client to reconnect")
    holder.create("/lock", ephemeral=True)
    wait_until_logged(b"/lock")
    kill_all()
    # Remove the epoch's last record, which created the session. A checksum and a length precede the session id.
    os.truncate(logs()[0], logs()[0].read_bytes().rindex(session) - 12)

    for server in servers:
        server.start()
    wait_until(lambda: victim.mode() or "If the imports differ" in victim.log(), "the comparison")
    assert not any(server.mode() for server in servers)
    kill_all()
    subprocess.run([GAMEKEEPER, "undo-takeover", victim.config], check=True)
    for log in logs():
        log.unlink()
    for server in servers:
        server.start()
    wait_until(lambda: holder.connected, "the client to reconnect")
    assert holder.exists("/lock").ephemeralOwner == holder.client_id[0]


@pytest.mark.parametrize("charset", ["US-ASCII", "ISO-8859-1"])
def test_digests_match_after_the_charset_changed(ensemble, charset):
    servers = [add_server(ensemble, id, IDS) for id in IDS]
    for name in ["UTF-8", charset]:
        start_apache(servers, f"-Dfile.encoding={name}")
        with connect(servers) as client:
            client.create(f"/café-€-{name}")
        for server in servers:
            server.kill()
    for server in servers:
        check = subprocess.run([GAMEKEEPER, "check", server.config], capture_output=True, text=True)
        assert check.returncode == 0 and "ZooKeeper's digest" not in check.stdout + check.stderr, check


def test_voters_may_list_different_observers(ensemble):
    servers = [add_server(ensemble, id, IDS) for id in [*IDS, 4]]
    observer = servers[-1]
    # Server 3 does not list the observer, and writes the first configuration unless it lags.
    for server in [*servers[:2], observer]:
        server.extend_config(f"{static_member(4)}:observer")
    start_apache(servers[:3])
    with connect(servers[:3]) as client:
        client.create("/kept")
    for server in servers:
        server.kill()
    for server in servers:
        server.start()
    assert_serves_the_data(observer)


def start_gamekeeper_alone(ensemble):
    server = add_server(ensemble, 1)
    server.config.write_text(server.config.read_text().replace("takeover=true", "sessionPasswords=computed"))
    server.start()
    server.wait_until_serving()
    return server


def create_ephemerals(client):
    """Creates more ephemeral nodes than fit into one transaction of either server."""
    client.create("/e")
    for number in range(30):
        client.create(f"/e/{number}{'x' * 100_000}", ephemeral=True)


def export(server, *arguments):
    server.kill()
    command = [GAMEKEEPER, "export", server.config, "--to", server.data, *arguments]
    return subprocess.check_output(command, stderr=subprocess.STDOUT, text=True)


def test_rollback_does_not_revive_a_partly_closed_session(ensemble):
    server = start_gamekeeper_alone(ensemble)
    with connect([server]) as client:
        create_ephemerals(client)
        last = client.last_zxid
    # The first transaction marks the session as closing, and the second deletes some of its nodes.
    assert f"5 nodes and 0 sessions up to zxid {last + 2:#x}" in export(server, "--until", hex(last + 2))
    start_apache([server])
    with connect([server]) as client:
        assert client.exists("/e").numChildren == 0


def test_rollback_works_with_the_flags_that_the_export_names(ensemble):
    server = start_gamekeeper_alone(ensemble)
    shell = [*JVM, "org.apache.zookeeper.ZooKeeperMain"]
    subprocess.run([*shell, "-server", server.address, "create", "-t", "86400000", "/kept"], check=True)
    with connect([server]) as client:
        create_ephemerals(client)
        flags = re.findall(r"-D[\w.]+=\w+", export(server))
        start_apache([server], *flags)
        wait_until(lambda: client.connected, "the client to reconnect")
    # The restart reads the transaction that closed the session.
    server.kill()
    server.start_apache(*flags)
    assert_serves_the_data(server)


def test_apache_can_truncate_its_log_to_the_export(ensemble, tmp_path):
    server = start_gamekeeper_alone(ensemble)
    with connect([server]) as client:
        client.create("/kept")
    zxid = re.search(r"up to zxid (\w+)", export(server))[1]
    start_apache([server])
    with connect([server]) as client:
        client.delete("/kept")
    server.kill()
    source = tmp_path / "Truncate.java"
    source.write_text(f"""class Truncate {{ public static void main(String[] args) throws Exception {{
        var log = new org.apache.zookeeper.server.persistence.FileTxnLog(new java.io.File(args[0]));
        log.truncate({zxid}L);
        System.exit(log.getLastLoggedZxid() == {zxid}L ? 0 : 1);
    }} }}""")
    subprocess.run([*JVM, source, server.data / "version-2"], check=True)


def test_apache_does_not_overwrite_the_exported_snapshot(ensemble):
    server = start_gamekeeper_alone(ensemble)
    export(server)
    [snapshot] = server.data.glob("version-2/snapshot.*")
    written = snapshot.stat().st_mtime_ns
    start_apache([server])
    assert snapshot.stat().st_mtime_ns == written


def test_export_warns_of_data_that_apache_cannot_load(ensemble):
    server = start_gamekeeper_alone(ensemble)
    with connect([server]) as client:
        client.create("/zookeeper/quota/zookeeper_limits")
        for depth in range(1, 1002):
            client.create("/a" * depth)
    assert export(server).count("may be unable to start") == 2


def run_standalone(server):
    """Leaves the node /kept in the files of a stopped Apache ZooKeeper server."""
    start_apache([server])
    with connect([server]) as client:
        client.create("/kept")
    server.kill()


def assert_serves_the_data(server):
    server.wait_until_serving()
    with connect([server]) as client:
        assert client.exists("/kept")
    server.kill()


@pytest.mark.parametrize("has_log_dir", [False, True])
def test_standalone_apache_is_fenced_until_the_undo(ensemble, has_log_dir):
    server = add_server(ensemble, 1, has_log_dir=has_log_dir)
    run_standalone(server)
    # List a second voter that never starts, so that the server imports the data but joins no epoch.
    waiting = add_server(ensemble, 1, [1, 2], has_log_dir, name="waiting")
    waiting.config.write_text(waiting.config.read_text().replace(str(waiting.data), str(server.data)))
    server.write_myid()
    waiting.start()
    waiting.wait_until_logged("recovery complete")
    waiting.kill()
    assert_fenced(server)
    subprocess.run([GAMEKEEPER, "undo-takeover", server.config], check=True)
    server.start_apache()
    assert_serves_the_data(server)
    server.start()
    assert_serves_the_data(server)
    assert_fenced(server)


def test_takeover_makes_the_files_of_apache_durable(ensemble, tmp_path):
    server, trace = add_server(ensemble, 1, has_log_dir=True), tmp_path / "trace"
    run_standalone(server)
    files = list(server.data.glob("**/version-2/*"))
    server.start(["strace", "-D", "-f", "-y", "-o", trace, "-e", "trace=fsync"])
    assert_serves_the_data(server)
    assert files and all(f"<{file}>" in trace.read_text() for file in files)


def test_apache_with_other_ports_is_detected(ensemble):
    server, other = add_server(ensemble, 1), add_server(ensemble, 2)
    other.config.write_text(other.config.read_text().replace(str(other.data), str(server.data)) + "syncLimit=1\n")
    start_apache([server])
    with connect([server]):
        other.start()
        assert other.process.wait(60) == 2
    assert f"process {server.process.pid} writes" in other.log()


def killed_at(call, number):
    """The prefix of a command that is killed when one of its threads makes this call for the `number`th time."""
    inject = f"inject={call}:signal=KILL:when={number}"
    return ["strace", "-D", "-f", "-o", "/dev/null", "-e", f"trace={call}", "-e", inject]


@pytest.mark.parametrize("call", ["rename", "unlink"])
def test_takeover_and_undo_survive_a_kill_at_every_rename_and_unlink(ensemble, tmp_path, call):
    server = add_server(ensemble, 1, has_log_dir=True)
    run_standalone(server)
    server.write_myid()
    alone = server.config.read_text()
    waiting = alone + "".join(f"{static_member(n)}\n" for n in [1, 2])

    def files():
        return {path: path.read_bytes()[:4096] for path in server.data.glob("**/version-2/*") if path.suffix != ".tmp"}

    for log in server.data.glob("logs/version-2/log.*"):
        os.truncate(log, 1 << 16)  # The rest is preallocated.
    original = files()
    shutil.copytree(server.data, tmp_path / "original")

    def restore(name):
        shutil.rmtree(server.data)
        shutil.copytree(tmp_path / name, server.data)

    def run_until_recovered(prefix=()):
        server.config.write_text(waiting)
        server.start(prefix)

        def has_recovered():
            return "recovery complete" in server.log()

        wait_until(lambda: has_recovered() or not server.is_running(), "the import")
        server.kill()
        server.config.write_text(alone)
        return has_recovered()

    def assert_can_undo_and_finish():
        shutil.copytree(server.data, tmp_path / "killed")
        subprocess.run([GAMEKEEPER, "undo-takeover", server.config], check=True, stdout=subprocess.DEVNULL)
        assert files() == original
        restore("killed")
        shutil.rmtree(tmp_path / "killed")
        server.start()
        assert_serves_the_data(server)
        restore("original")

    for kills in itertools.count():
        if run_until_recovered(killed_at(call, kills + 1)):
            break
        assert_can_undo_and_finish()
    for undo_kills in itertools.count():
        assert run_until_recovered()
        undo = [*killed_at(call, undo_kills + 1), GAMEKEEPER, "undo-takeover", server.config]
        if subprocess.run(undo, stdout=subprocess.DEVNULL).returncode == 0:
            break
        assert_can_undo_and_finish()
    print(f"{call}: {kills} kills during the takeover, {undo_kills} during the undo")
    assert kills > 0 and undo_kills > 0
