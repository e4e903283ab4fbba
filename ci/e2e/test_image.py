"""The container image keeps the contract of the `zookeeper` image.

Needs root, Debian's ZooKeeper, and the output of ci/packages/image.sh. Containers run in namespaces, with the image's own
entrypoint, command, variables and working directory.
"""

import contextlib
import json
import os
import pathlib
import re
import subprocess
import tempfile
import time

import pytest
import yaml

from .ensemble import GAMEKEEPER, find_cargo_output, wait_until

pytestmark = pytest.mark.weekly

IMAGE = find_cargo_output("target") / "image"
BOTH = ["/data", "/datalog"]
HOST_DATA = "/var/lib/gamekeeper"
JAAS = 'Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_kafka="k"; };'
SASL = "-Djava.security.auth.login.config={}/jaas -Dzookeeper.sessionRequireClientSASLAuth=true"


def sh(script):
    subprocess.run(["sh", "-ec", script], check=True)


class Host:
    """A container engine with one bridge network. A volume is named after its mount point and the host name."""

    def __init__(self, directory, cleanup):
        self.directory, self.cleanup = directory, cleanup
        self.config = json.loads((IMAGE / "config.json").read_text())["Docker"]["config"]
        self.networks = {name: f"image-{os.getpid()}-{name}" for name in ("bridge", "zk1", "zk2", "zk3", "client")}
        self.hosts = "127.0.0.1 localhost\n"
        bridge = self.networks["bridge"]
        for number, (name, network) in enumerate(self.networks.items()):
            sh(f"ip netns add {network}; ip -n {network} link set lo up")
            cleanup.callback(sh, f"ip netns delete {network}")
            if network == bridge:
                sh(f"ip -n {bridge} link add br0 up type bridge")
                continue
            sh(f"ip -n {bridge} link add {name} up master br0 type veth peer eth0 netns {network}")
            sh(f"ip -n {network} addr add 10.9.0.{number}/24 dev eth0; ip -n {network} link set eth0 up")
            self.hosts += f"10.9.0.{number} {name}\n"

    def volume(self, path, name="zk1"):
        directory = self.directory / name / path.lstrip("/")
        directory.mkdir(parents=True, exist_ok=True)
        return directory

    def spawn(self, name, command, **options):
        process = subprocess.Popen(["ip", "netns", "exec", self.networks[name], *command], **options)
        self.cleanup.enter_context(process)
        self.cleanup.callback(process.kill)
        return process


class Container:
    def __init__(self, host, volumes=(), name="zk1", user="0:0", command=None, entrypoint=None, **variables):
        config, home = host.config, pathlib.Path(tempfile.mkdtemp(dir=host.directory))
        self.log = home / "log"
        (home / "hosts").write_text(host.hosts)
        variables = [*config["Env"], *(f"{key}={value}" for key, value in variables.items())]
        self.user, self.enter = user, [home / "root", "env", "-iC", config["WorkingDir"], *variables]
        script = f"""cd {home}; hostname {name}; mkdir layer root; mount -t tmpfs none layer; mkdir layer/upper layer/work
            mount -t overlay -o lowerdir={IMAGE}/root,upperdir=layer/upper,workdir=layer/work none root
            mount --rbind /dev root/dev; mount --rbind /proc root/proc; cp hosts root/etc\n"""
        script += "".join(f"mount --mkdir --bind {host.volume(path, name)} root{path}\n" for path in volumes)
        if entrypoint:
            (home / "entrypoint").write_text(entrypoint)
            script += "cp entrypoint root/docker-entrypoint.sh\n"
        script += f'exec chroot --userspec {user} "$@"'
        start = ["unshare", "-mu", "sh", "-ec", script, "sh", *self.enter, *config["Entrypoint"]]
        with open(self.log, "w") as log:
            self.process = host.spawn(name, start + (command or config["Cmd"]), stdout=log, stderr=log)

    def exec(self, script, user=None):
        """Returns the output of a command that has succeeded, or None."""
        enter = ["chroot", "--userspec", user or self.user, *self.enter]
        command = ["nsenter", "-t", str(self.process.pid), "-m", "-n", "-u", *enter, "sh", "-c", script]
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        print(script, "->", done.stdout)
        return None if done.returncode else done.stdout or "ok"

    def has_started(self):
        while "ready for connections" not in self.log.read_text():
            if self.process.poll() is not None:
                return False
            time.sleep(0.05)
        return True

    def ready(self):
        assert self.has_started(), self.log.read_text()
        return self

    def error(self):
        assert not self.has_started() and self.process.returncode
        return self.log.read_text()

    def output(self):
        assert self.process.wait() == 0, self.log.read_text()
        return self.log.read_text()

    def write_and_stop(self):
        assert self.ready().exec("zkCli.sh create /kept")
        self.process.terminate()
        self.output()

    def has_write(self):
        return "kept" in self.ready().exec("zkCli.sh ls /")


@pytest.fixture
def host(tmp_path):
    with contextlib.ExitStack() as cleanup:
        yield Host(tmp_path, cleanup)


@pytest.mark.parametrize("volumes", [BOTH, ["/data"], [HOST_DATA]])
@pytest.mark.parametrize("user", ["0:0", "1000:1000", "4711:4711"])
def test_data_outlives_the_container(host, volumes, user):
    for path in volumes:
        sh(f"chown {user} {host.volume(path)}")
    Container(host, volumes, user=user).write_and_stop()
    server = Container(host, volumes, user=user)
    assert server.has_write() and server.exec("zkServer.sh status")
    assert (host.volume(volumes[0]) / "myid").stat().st_uid == (int(user.split(":")[0]) or 1000)


def test_data_that_would_be_ignored_stops_the_start(host):
    Container(host, BOTH).write_and_stop()
    assert "/datalog" in Container(host, ["/data"]).error()
    assert "/data contains data" in Container(host, BOTH, ZOO_CFG_EXTRA="dataDir=/logs").error()
    assert "/conf/zoo.cfg" in Container(host, BOTH, command=["gamekeeper", "--log-level=info"]).error()
    assert "mount the volume" in Container(host, [HOST_DATA], ZOO_CFG_EXTRA="dataDir=/data").error()
    Container(host, [HOST_DATA]).write_and_stop()
    assert HOST_DATA in Container(host, [*BOTH, HOST_DATA]).error()
    assert HOST_DATA in Container(host, [HOST_DATA], ZOO_CFG_EXTRA="dataDir=/logs").error()


@pytest.mark.parametrize("first", [{}, {"ZOO_DATA_LOG_DIR": "/data"}])
@pytest.mark.parametrize(
    "volumes, variables", [(["/data"], {}), (BOTH, {}), (["/data"], {"ZOO_DATA_LOG_DIR": "/data"})]
)
def test_a_log_in_the_data_volume_stays_there(host, first, volumes, variables):
    Container(host, ["/data"], **first).write_and_stop()
    server = Container(host, volumes, **variables)
    assert server.has_write() and server.exec("zkServer.sh status")
    assert not list(host.volume("/datalog").iterdir())
    assert ("WARN" in server.log.read_text()) == (volumes == BOTH)


@pytest.mark.parametrize("volumes", [["/data"], BOTH])
def test_commands_find_the_log_in_the_data_volume(host, volumes):
    def run(volumes, arguments):
        return Container(host, [*volumes, "/backup"], command=["gamekeeper", *arguments.split()], **member).output()

    member = {"ZOO_STANDALONE_ENABLED": "false"}  # `recover` needs it.
    Container(host, ["/data"], **member).write_and_stop()
    run(volumes, "recover /conf/zoo.cfg --accept-loss")
    run(volumes, "export /conf/zoo.cfg --to /backup")
    (host.volume("/data") / "gamekeeper").rename(host.volume("/data") / "before")
    run(["/data"], "import /conf/zoo.cfg --from /backup")
    assert Container(host, volumes, command=["sh", "-c", "exec zkServer.sh start-foreground"]).has_write()


@pytest.mark.parametrize("source", ["", "--from /data/version-2"])
def test_a_restore_beside_an_export_keeps_the_log_in_the_data_volume(host, source):
    Container(host, ["/data"]).write_and_stop()
    Container(host, ["/data"], command=["gamekeeper", "export", "/conf/zoo.cfg"]).output()
    (host.volume("/data") / "gamekeeper").rename(host.volume("/data") / "before")
    Container(host, ["/data"], command=["gamekeeper", "import", "/conf/zoo.cfg", *source.split()]).output()
    assert Container(host, ["/data"]).has_write()


@pytest.mark.parametrize("script", ["java.env", "zookeeper-env.sh"])
@pytest.mark.parametrize("user, expected", [("0:0", "1000:1000"), ("4711:4712", "4711:4712")])
def test_root_runs_a_script_of_the_server_user_as_that_user(host, script, user, expected):
    volumes = ["/conf", *BOTH]
    for path in volumes:
        sh(f"chown {expected} {host.volume(path)}")
    server = Container(host, volumes, user=user).ready()
    (host.volume("/conf") / script).write_text('echo "$(id -u):$(id -G)" >> /data/users\n')
    assert server.exec(
        "zkServer.sh status && zkCli.sh ls / && /docker-entrypoint.sh gamekeeper check /conf/zoo.cfg", "0:0"
    )
    assert (host.volume("/data") / "users").read_text().splitlines() == [expected] * 3


def test_zookeeper_data_is_taken_over_only_on_request(host):
    cfg = host.directory / "zoo.cfg"
    cfg.write_text(f"dataDir={host.volume('/data')}\ndataLogDir={host.volume('/datalog')}\nclientPort=2181\n")
    java = ["java", "-Dzookeeper.admin.enableServer=false", "-cp", "/usr/share/java/zookeeper.jar"]
    apache = host.spawn("zk1", [*java, "org.apache.zookeeper.server.quorum.QuorumPeerMain", cfg])
    Container(host, name="client", command="zkCli.sh -server zk1 -waitforconnection create /kept".split()).output()
    cfg.write_text(cfg.read_text() + "gamekeeper.takeover=true\n")
    check = subprocess.run([GAMEKEEPER, "check", cfg], capture_output=True, text=True)
    assert "set admin.enableServer in" in check.stderr
    assert host.spawn("zk1", [GAMEKEEPER, "status", cfg]).wait() == 1
    apache.kill()
    apache.wait()
    for volumes in (BOTH, ["/data"], ["/datalog"]):
        assert "ZOO_TAKEOVER" in Container(host, volumes).error()
    assert Container(host, BOTH, ZOO_TAKEOVER="true").has_write()


@pytest.mark.parametrize("conf", ["/conf", "/etc/gamekeeper"])
@pytest.mark.parametrize("file", ["zoo.cfg", "java.env"])
def test_mounted_settings_apply(host, conf, file):
    flags = SASL.format(conf)
    lines = "dataDir=/data\nclientPort=2181" + flags.replace("-D", "\n")
    (host.volume(conf) / "jaas").write_text(JAAS)
    (host.volume(conf) / file).write_text(lines if file == "zoo.cfg" else f"JVMFLAGS='{flags}'")
    server = Container(host, [conf], ZOO_CFG_EXTRA="snapCount=9").ready()
    assert server.exec("zkServer.sh status") and not server.exec("zkCli.sh create /anonymous")
    assert ("no effect: snapCount" in server.log.read_text()) == (file == "zoo.cfg")


def test_settings_that_would_be_ignored_stop_the_start(host):
    (host.volume("/conf") / "zookeeper-env.sh").write_text("ZOOCFG=secure.cfg")
    assert "ZOOCFG" in Container(host, ["/conf"]).error()
    assert "ZOO_CONF_DIR" in Container(host, ["/conf"], ZOO_CONF_DIR="/logs").error()
    assert "JVMFLAGS" in Container(host, JAVA_OPTS="-Dzookeeper.skipACL=yes").error()
    host.volume("/etc/gamekeeper").chmod(0o700)
    assert "cannot read" in Container(host, ["/etc/gamekeeper"], user="1000:1000").error()


def test_data_in_a_subdirectory_stops_the_start(host):
    Container(host, [HOST_DATA], ZOO_DATA_DIR=f"{HOST_DATA}/data", ZOO_DATA_LOG_DIR="").write_and_stop()
    assert "ZOO_DATA_DIR" in Container(host, [HOST_DATA]).error()


def test_a_custom_command_stays_root(host):
    Container(host, ["/datalog"], command=["sh", "-c", "exec zkServer.sh start-foreground"]).write_and_stop()


@pytest.mark.parametrize("user", ["0:0", "1000:1000"])
def test_a_derived_image_may_replace_the_entrypoint(host, user):
    entrypoint = """#!/bin/sh -e
        printf '%s\\n' dataDir=/data dataLogDir=/datalog clientPort=2181 > /conf/zoo.cfg
        exec "$@"
    """
    server = Container(host, user=user, entrypoint=entrypoint).ready()
    assert server.exec("zkServer.sh status") == "Mode: standalone\n"
    server.write_and_stop()


def test_defaults_and_published_health_checks(host):
    server = Container(host, ZOO_4LW_COMMANDS_WHITELIST="mntr,conf,ruok").ready()
    assert "WARN" not in server.log.read_text()
    assert "tickTime=2000\ninitLimit=5\nsyncLimit=2\n" in server.exec("cat /conf/zoo.cfg")
    for check in [
        "./bin/zkServer.sh status | grep 'Mode: standalone'",
        "/apache-zookeeper-3.9.3-bin/bin/zkCli.sh -server localhost:2181 ls /",
        "echo ruok | nc -w 2 localhost 2181 | grep imok",
        "echo srvr | nc localhost 2181 | grep Mode",
        "nc -z localhost 2181",
        "curl -f localhost:8080/commands/ruok",
        "wget -q --spider http://localhost:8080/commands/stat",
    ]:
        assert server.exec(check)
    assert '"error" : null' in Container(host, name="client", command=["curl", "zk1:8080/commands/srvr"]).output()


def test_a_server_with_only_tls_has_no_plaintext_port(host):
    certificates = host.volume("/certs")
    sh(f"openssl req -x509 -nodes -subj /CN=zk1 -addext subjectAltName=DNS:zk1 -keyout - > {certificates}/zk.pem")
    stores = "-Dzookeeper.ssl.keyStore.location=/certs/zk.pem -Dzookeeper.ssl.trustStore.location=/certs/zk.pem"
    variables = dict(ZOO_SERVERS="server.1=0.0.0.0:2888:3888", ZOO_CFG_EXTRA="secureClientPort=2281", JVMFLAGS=stores)
    server = Container(host, ["/certs"], CLIENT_JVMFLAGS="-Dzookeeper.client.secure=true", **variables).ready()
    assert server.exec("CLIENT_JVMFLAGS= zkServer.sh status") and server.exec("zkCli.sh -server zk1:2281 ls /")
    assert not server.exec("nc -z localhost 2181")


def test_compose_file(host):
    services = yaml.safe_load((pathlib.Path(__file__).parents[2] / "packaging/compose.yaml").read_text())["services"]
    servers = []
    for service in services.values():
        volumes = [volume.split(":")[1] for volume in service["volumes"]]
        servers.append(Container(host, volumes, service["hostname"], **service["environment"]))
    check = " ".join(service["healthcheck"]["test"][1:])
    assert sorted(server.ready().exec(check) for server in servers) == ["Mode: follower\n"] * 2 + ["Mode: leader\n"]

    book = (pathlib.Path(__file__).parents[2] / "docs/operating/containers.md").read_text()
    export = re.search(r"docker compose exec zk1 (.*gamekeeper export .*) &&", book)[1]
    assert "WARN" not in servers[0].exec(f"backup=/tmp/current; {export}")
    for server in servers[1:]:
        server.process.kill()
    wait_until(lambda: not servers[0].exec(check), "the loss of the quorum")
    assert "no quorum" in servers[0].exec(f"backup=/tmp/outdated; ! {export}")
