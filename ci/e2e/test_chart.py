"""Runs the pods of the rendered Helm chart, and of the Compose file, in the model in kubelet.py.

The procedures are those of docs/KUBERNETES.md. Needs root, Helm, bubblewrap, iproute2, OpenSSL 3,
PyYAML, ZooKeeper's jars, and `zkcli` beside the server binary.
"""

import contextlib
import ctypes
import logging
import re
import shutil
import socket
import ssl
import subprocess
import threading
import time

import pytest
import yaml
from kazoo.client import KazooClient, KazooState
from kazoo.exceptions import KazooException
from kazoo.handlers.threading import KazooTimeoutError

from .kubelet import CHART, HANG_GUARD, NAMESPACE, SERVICE_ADDRESS, Cluster, Pod, Rejected

pytestmark = pytest.mark.nightly

logging.getLogger("kazoo").setLevel(logging.ERROR)

CLONE_NEWNET = 0x40000000
ZOO_CFG = "/etc/gamekeeper/zoo.cfg"
DOMAIN = f"zk-gamekeeper-headless.{NAMESPACE}.svc.cluster.local"
QUORUM_TLS = {"tls": {"quorum": {"secretName": "quorum"}}}


@pytest.fixture
def cluster(binary, tmp_path):
    """A cluster in a new network namespace, which this thread and the threads that it starts are in."""
    libc = ctypes.CDLL(None)
    with open("/proc/thread-self/ns/net") as original:
        assert libc.unshare(CLONE_NEWNET) == 0, "cannot create a network namespace: run as root"
        try:
            binaries = [binary, binary.with_name("zkcli"), CHART.parents[1] / "entrypoint.sh"]
            with contextlib.closing(Cluster(tmp_path, binaries)) as created:
                yield created
        finally:
            libc.setns(original.fileno(), CLONE_NEWNET)


@contextlib.contextmanager
def session(pod=None, port=2181):
    """A session with one pod, or by default through the client Service."""
    retry = {"max_tries": -1, "max_delay": 0.2}
    client = KazooClient(f"{pod.address if pod else SERVICE_ADDRESS}:{port}", timeout=10, connection_retry=retry)
    client.start(HANG_GUARD)
    try:
        yield client
    finally:
        client.stop()
        client.close()


class Writer:
    """One session that keeps creating znodes through the client Service."""

    def __init__(self, cluster, client):
        self.cluster, self.client = cluster, client
        self.acknowledged, self.states, self.longest_pause, self.is_stopped = [], [], 0, False
        client.add_listener(self.states.append)
        client.create("/writes")
        client.create("/owner", ephemeral=True)
        threading.Thread(target=self.write, daemon=True).start()

    def write(self):
        last = time.monotonic()
        while not self.is_stopped:
            with contextlib.suppress(KazooException, KazooTimeoutError):
                self.acknowledged.append(self.client.create("/writes/", sequence=True).removeprefix("/writes/"))
                self.longest_pause, last = max(self.longest_pause, time.monotonic() - last), time.monotonic()
            time.sleep(0.05)

    def check(self, step, voters, observers=0):
        """Wait for the rollout. Then every server must have the membership, every acknowledged write and the session."""
        cluster = self.cluster
        cluster.wait()
        cluster.wait(lambda: cluster.pods[0].execute("gamekeeper", "status", ZOO_CFG)[0] == 0)
        goal = len(self.acknowledged) + 2
        cluster.wait(lambda: len(self.acknowledged) >= goal)
        for pod in cluster.pods.values():
            acknowledged = set(self.acknowledged)
            with session(pod) as client:
                client.sync("/")
                assert acknowledged <= set(client.get_children("/writes")), f"{step}: {pod.name} lacks writes"
                assert client.exists("/owner"), f"{step}: the session has expired"
                roles = re.findall("participant|observer", client.get("/zookeeper/config")[0].decode())
                assert roles == ["participant"] * voters + ["observer"] * observers, step
        assert KazooState.LOST not in self.states, step
        print(f"\n{step}: {len(self.acknowledged)} writes so far, longest pause {self.longest_pause:.1f} s", end="")
        self.longest_pause = 0


@contextlib.contextmanager
def installed(cluster, values, offline=False):
    """Install the chart, and write to the ensemble."""
    cluster.helm(values, offline)
    cluster.wait()
    with session() as client:
        writer = Writer(cluster, client)
        try:
            yield writer
        finally:
            writer.is_stopped = True


def wait_until_unready(cluster, reason):
    """Wait until the readiness probe of every pod fails with this reason."""
    cluster.wait(lambda: all(reason in pod.probe("readinessProbe")[1] for pod in cluster.pods.values()))


def restart_all(cluster, values):
    cluster.helm(values)
    cluster.delete_pods(*cluster.pods)
    cluster.wait()


def issue(cluster, secret):
    """Create or renew a TLS Secret, whose CA is created once. Return the certificate."""
    path = cluster.directory / f"ca-{secret}"
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    commands = [] if path.exists() else [f"{new} -subj /CN={secret} -keyout ca.key -out ca.crt"]
    commands.append(
        f"{new} -subj /CN=server -keyout tls.key -out tls.crt -CA ca.crt -CAkey ca.key"
        f" -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:*.{DOMAIN}"
    )
    path.mkdir(exist_ok=True)
    for command in commands:
        subprocess.run(command.split(), cwd=path, check=True, capture_output=True)
    cluster.project(secret, {name: (path / name).read_text() for name in ("tls.crt", "tls.key", "ca.crt")})
    return ssl.PEM_cert_to_DER_cert((path / "tls.crt").read_text())


def test_rolling_update_new_addresses_and_deleted_volume(cluster):
    values = {"persistence": {"log": {"enabled": True}}, "firstServerId": 0}
    with installed(cluster, values) as writer:
        writer.check("first start", 3)
        old = {pod.address for pod in cluster.pods.values()}
        cluster.helm({**values, "config": {"jute.maxbuffer": 4_000_000}})
        writer.check("rolling update", 3)
        assert old.isdisjoint(pod.address for pod in cluster.pods.values())
        cluster.delete_pods(0, 1, 2)
        writer.check("all pods killed", 3)
        for ordinal in range(3):
            cluster.delete_pods(ordinal, volumes=True)
            writer.check(f"volume {ordinal} deleted", 3)


@pytest.mark.parametrize("ignores_own_name", [False, True])
def test_a_rolling_update_waits_while_dns_returns_old_addresses(cluster, ignores_own_name):
    with installed(cluster, {}) as writer:
        writer.check("first start", 3)
        old = dict(cluster.pods)
        cluster.is_dns_stale = True
        cluster.helm({"config": {"quorumListenOnAllIPs": ignores_own_name}})
        cluster.wait(lambda: old[1].is_terminating or "DNS cache" in cluster.pods[2].probe("readinessProbe")[1])
        assert not old[1].is_terminating, "the second pod was stopped while its peers could not reach the first"
        cluster.is_dns_stale = False
        writer.check("rolling update", 3)


@pytest.mark.parametrize("tls", [{}, QUORUM_TLS], ids=["plain", "tls"])
@pytest.mark.parametrize("volumes", ["retained", "deleted"])
def test_scaling(cluster, volumes, tls):
    issue(cluster, "quorum")
    # The runs without TLS also render without Helm's lookups. The chart then always allows a bootstrap, so the servers
    # themselves must avoid creating a second ensemble.
    offline = not tls
    with installed(cluster, {"replicas": 1, **tls}, offline) as writer:
        size = 1
        for replicas, voters in [(3, 3), (5, 5), (3, 3), (5, 5), (5, 3), (3, 3), (3, 1), (1, 1), (3, 3)]:
            cluster.helm({"replicas": replicas, "voters": voters % replicas, **tls}, offline)
            writer.check(f"{size} to {replicas} pods, {voters} voters", voters, replicas - voters)
            if volumes == "deleted":
                cluster.delete_volumes(*range(replicas, size))
            size = replicas


def test_scaling_that_loses_the_quorum_is_rejected_or_reversible(cluster):
    with installed(cluster, {}) as writer:
        with pytest.raises(Rejected, match="First upgrade with voters=1"):
            cluster.helm({"replicas": 1})
        # The chart must still reject the scale-down while voters=1 has not been rolled out.
        cluster.helm({"voters": 1})
        with pytest.raises(Rejected, match="First upgrade with voters=1"):
            cluster.helm({"replicas": 1})
        cluster.helm({"replicas": 1}, offline=True)
        wait_until_unready(cluster, "removes half of the voters")
        cluster.helm({}, offline=True)
        writer.check("back to three", 3)


def test_pod_that_kubectl_scale_adds_does_not_start(cluster):
    cluster.helm({})
    cluster.statefulset["spec"]["replicas"] = 4
    with pytest.raises(AssertionError, match="zoo.cfg does not list server 4"):
        cluster.wait()


def test_empty_servers_bootstrap_only_until_the_first_upgrade_of_a_running_ensemble(cluster):
    # The pods of this installation never start, so an upgrade must be able to repair it.
    cluster.helm({"nodeSelector": {"disk": "misspelt"}})
    cluster.helm({})
    cluster.wait()
    cluster.helm({})
    cluster.wait()
    cluster.delete_pods(0, 1, 2, volumes=True)
    wait_until_unready(cluster, "gamekeeper.bootstrap=false")
    cluster.helm({"logLevel": "debug"})
    cluster.delete_pods(0, 1, 2)
    wait_until_unready(cluster, "gamekeeper.bootstrap=false")
    cluster.helm({"bootstrap": True})
    cluster.wait()


def test_recovery_from_two_deleted_volumes(cluster):
    cluster.helm({})
    cluster.wait()
    with session(cluster.pods[0]) as client:
        client.create("/kept")
    cluster.delete_pods(1, 2, volumes=True)
    wait_until_unready(cluster, "gamekeeper recover")
    restart_all(cluster, {"maintenance": True})
    code, output = cluster.pods[0].execute("gamekeeper", "recover", ZOO_CFG, "--accept-loss")
    assert code == 0, output
    restart_all(cluster, {})
    cluster.wait(lambda: cluster.pods[0].execute("gamekeeper", "status", ZOO_CFG)[0] == 0)
    with session(cluster.pods[2]) as client:
        assert client.exists("/kept")


def test_backup_and_restore(cluster):
    values = {"backup": {"enabled": True, "claimName": "backups", "keep": 2}, "persistence": {"log": {"enabled": True}}}
    with installed(cluster, values) as writer:
        for _ in range(3):
            goal = len(writer.acknowledged) + 25
            cluster.wait(lambda: len(writer.acknowledged) >= goal)
            with session(cluster.pods[0]) as client:
                acknowledged = set(writer.acknowledged)
                client.sync("/")
            code, output = cluster.run_cron_job()
            assert code == 0, output
    backups = sorted(cluster.claim("backups").iterdir())
    assert len(backups) == 2
    cluster.delete_pods(1, 2, volumes=True)
    wait_until_unready(cluster, "gamekeeper recover")
    code, output = cluster.run_cron_job()
    assert code != 0 and "is not ready: no leader" in output
    assert sorted(cluster.claim("backups").iterdir()) == backups

    restart_all(cluster, {**values, "maintenance": True})
    move_aside = re.search("sh -c '(.*?)'", (CHART.parents[2] / "docs/KUBERNETES.md").read_text(), re.DOTALL)[1]
    for pod in cluster.pods.values():
        assert pod.execute("sh", "-c", move_aside) == (0, "")
        subprocess.run(["cp", "-a", backups[-1], pod.volume("data") / "restore"], check=True)
        code, output = pod.execute("gamekeeper", "import", ZOO_CFG, "--from", "/var/lib/gamekeeper/restore", "--end-sessions")
        assert code == 0, output
    restart_all(cluster, {**values, "bootstrap": True})
    with session(cluster.pods[1]) as client:
        assert acknowledged <= set(client.get_children("/writes"))


def test_tls_between_servers_can_be_enabled_in_three_upgrades(cluster):
    issue(cluster, "quorum")
    with installed(cluster, {}) as writer:
        for config in [{"portUnification": True, "sslQuorum": False}, {"portUnification": True}, {}]:
            cluster.helm({**QUORUM_TLS, "config": config})
            writer.check(f"TLS with {config}", 3)


def test_client_tls_with_renewal_and_jaas(cluster):
    first = issue(cluster, "clients")
    module = "org.apache.zookeeper.server.auth.DigestLoginModule required"
    jaas = f'QuorumServer {{ {module} user_peer="a"; }};\nQuorumLearner {{ {module} username="peer" password="a"; }};'
    cluster.project("passwords", {"jaas.conf": jaas})
    config = {f"quorum.auth.{key}": True for key in ("enableSasl", "learnerRequireSasl", "serverRequireSasl")}
    cluster.helm({"tls": {"client": {"secretName": "clients"}}, "jaas": {"secretName": "passwords"}, "config": config})
    cluster.wait()
    pod, files = cluster.pods[0], shutil.copytree(cluster.directory / "ca-clients", cluster.directory / "client")
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection((pod.address, 2181))
    assert "server.3=" in pod.execute("zkcli", "config")[1]
    context = ssl.create_default_context(cafile=files / "ca.crt")
    context.load_cert_chain(files / "tls.crt", files / "tls.key")

    def presented():
        connection = socket.create_connection((pod.address, 2281))
        with context.wrap_socket(connection, server_hostname=f"{pod.name}.{DOMAIN}") as secure:
            secure.sendall(b"ruok")
            assert secure.recv(4) == b"imok"
            return secure.getpeercert(binary_form=True)

    assert presented() == first
    renewed = issue(cluster, "clients")
    cluster.wait(lambda: presented() == renewed)


def test_takeover_of_apache_volumes(cluster, tmp_path):
    (tmp_path / "apache.cfg").write_text(f"dataDir={tmp_path}/apache\nclientPort=2191\nadmin.enableServer=false")
    java = ["java", "-XX:TieredStopAtLevel=1", "-cp", "/usr/share/java/zookeeper.jar:/usr/share/java/slf4j-nop.jar"]
    with subprocess.Popen([*java, "org.apache.zookeeper.server.ZooKeeperServerMain", tmp_path / "apache.cfg"]) as apache:
        try:
            with session(port=2191) as client:
                client.create("/old", b"from Apache")
        finally:
            apache.kill()
    for ordinal in range(3):
        data = shutil.copytree(tmp_path / "apache", cluster.claim(f"data-zk-zookeeper-{ordinal}") / "data")
        (data / "myid").write_text(f"{ordinal + 1}\n")
        # A takeover counts a voter only if it has this file, which a standalone server does not write.
        (data / "version-2/currentEpoch").write_text("0")
        subprocess.run(["chown", "-R", "1001:1001", data.parent], check=True)
    values = {
        "fullnameOverride": "zk-zookeeper",
        "persistence": {"name": "data", "directory": "data"},
        "podSecurityContext": {"runAsUser": 1001, "runAsGroup": 1001, "fsGroup": 1001},
    }
    cluster.helm({**values, "takeover": True, "persistence": {"directory": "wrong"}})
    wait_until_unready(cluster, "takeover")
    cluster.helm({**values, "takeover": True})
    cluster.delete_pods(0, 1, 2)
    cluster.wait()
    cluster.delete_pods(0, volumes=True)
    cluster.wait()
    cluster.helm(values)
    cluster.wait()
    for pod in cluster.pods.values():
        with session(pod) as client:
            assert client.get("/old")[0] == b"from Apache"


def test_compose_file(cluster):
    services = yaml.safe_load((CHART.parents[1] / "compose.yaml").read_text())["services"]
    for number, service in enumerate(services.values()):
        volumes = [volume.split(":") for volume in service["volumes"]]
        container = {
            "command": ["entrypoint.sh", "gamekeeper", ZOO_CFG],
            "env": [{"name": name, "value": value} for name, value in service["environment"].items()],
            "volumeMounts": [{"name": name, "mountPath": path} for name, path in volumes],
        }
        spec = {"containers": [container], "securityContext": {"runAsUser": 999, "fsGroup": 999}}
        cluster.pods[number] = Pod(cluster, service["hostname"], {"spec": spec})
    with open(cluster.directory / "hosts", "a") as hosts:
        hosts.writelines(f"{pod.address} {name}\n" for name, pod in zip(services, cluster.pods.values()))
    for pod in cluster.pods.values():
        pod.start()
    for pod in cluster.pods.values():
        with session(pod) as client:
            client.create(f"/{pod.name}")
            assert client.exists("/zk1")
