"""Starts three servers from configurations in the form that deployment tools generate.

Each function below renders the settings, JAAS file, JVM flags and stores of one tool, with only the
hosts, ports and directories changed. ZooKeeper's Java shell then connects to every server with that
deployment's credentials. Needs a JDK, OpenSSL 3, ZooKeeper's jars and MIT Kerberos.
"""

import os
import shlex
import subprocess
from dataclasses import dataclass, field

import pytest

from .ensemble import ADMIN, CLIENT, ELECTION, METRICS, QUORUM, SECURE, SPARE
from .java import JAVA, QUICK_JVM, classpath

pytestmark = pytest.mark.weekly

IDS = (1, 2, 3)
KDC = SPARE + 1
PASSWORD = "store-secret"
REALM = "EXAMPLE.TEST"
ZOOKEEPER = "org.apache.zookeeper"
NETTY = f"serverCnxnFactory={ZOOKEEPER}.server.NettyServerCnxnFactory"
SASL = f"{ZOOKEEPER}.server.auth.SASLAuthenticationProvider"
X509 = f"authProvider.x509={ZOOKEEPER}.server.auth.X509AuthenticationProvider"
PROMETHEUS = f"metricsProvider.className={ZOOKEEPER}.metrics.prometheus.PrometheusMetricsProvider"
DIGEST = f"{ZOOKEEPER}.server.auth.DigestLoginModule"
KERBEROS = "com.sun.security.auth.module.Krb5LoginModule"
SHORT_NAMES = ["kerberos.removeHostFromPrincipal=true", "kerberos.removeRealmFromPrincipal=true"]
QUORUM_SASL = [
    "quorum.auth.enableSasl=true",
    "quorum.auth.learnerRequireSasl=true",
    "quorum.auth.serverRequireSasl=true",
    "quorum.auth.learner.saslLoginContext=QuorumLearner",
    "quorum.auth.server.saslLoginContext=QuorumServer",
]


def run(directory, command, **options):
    done = subprocess.run(shlex.split(command), cwd=directory, capture_output=True, text=True, **options)
    assert done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"


@pytest.fixture(scope="module")
def stores(tmp_path_factory):
    """A directory with the stores of all deployments. The servers share the certificate `own`."""
    path = tmp_path_factory.mktemp("stores")

    def keytool(store, options):
        flags = " ".join(f"-J{flag}" for flag in QUICK_JVM)
        run(path, f"keytool {flags} -noprompt -keystore {store} -storepass {PASSWORD} {options}")

    def export(store, options):
        run(path, f"openssl pkcs12 -export -out {store} {options}")

    run(path, "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=ca -keyout ca.key -out ca.crt")
    (path / "extensions").write_text("subjectAltName=DNS:localhost,IP:127.0.0.1")
    sign = "openssl x509 -req -in request -CA ca.crt -CAkey ca.key -extfile extensions -out"
    keytool("trust.jks", "-storetype JKS -importcert -alias ca -file ca.crt")
    keytool("trust.p12", "-storetype PKCS12 -importcert -alias ca -file ca.crt")
    # A key that keytool generates, with a certificate that the CA signs.
    keytool("keys.jks", f"-storetype JKS -genkeypair -keyalg RSA -dname CN=own -keypass {PASSWORD}")
    keytool("keys.jks", "-certreq -file request")
    run(path, f"{sign} reply.crt")
    (path / "chain.crt").write_text((path / "reply.crt").read_text() + (path / "ca.crt").read_text())
    keytool("keys.jks", "-importcert -file chain.crt")
    keytool("pkcs12.keystore.jks", f"-importkeystore -srckeystore keys.jks -srcstorepass {PASSWORD}")
    (path / "pkcs12.truststore.jks").write_bytes((path / "trust.p12").read_bytes())
    # A key that OpenSSL generates.
    run(path, "openssl req -new -newkey rsa:2048 -nodes -subj /CN=own -keyout own.key -out request")
    run(path, f"{sign} own.crt")
    own = "-in own.crt -inkey own.key -chain -CAfile ca.crt"
    export("aes128.p12", f"{own} -passout pass:{PASSWORD} -certpbe aes-128-cbc -keypbe aes-128-cbc")
    export("open.keystore.p12", f"{own} -passout pass:")
    export("open.truststore.p12", "-nokeys -in ca.crt -legacy -passout pass:")
    return path


@pytest.fixture(scope="module")
def realm(tmp_path_factory):
    """A directory with krb5.conf and the keytabs of a running KDC."""
    path = tmp_path_factory.mktemp("realm")
    (path / "krb5.conf").write_text(f"""
[libdefaults]
default_realm = {REALM}
udp_preference_limit = 1
[realms]
{REALM} = {{
  kdc = 127.0.0.1:{KDC}
  kdc_listen = 127.0.0.1:{KDC}
  kdc_tcp_listen = 127.0.0.1:{KDC}
  database_name = {path}/principals
  key_stash_file = {path}/stash
}}
""")
    env = {**os.environ, "KRB5_CONFIG": f"{path}/krb5.conf", "KRB5_KDC_PROFILE": f"{path}/krb5.conf"}
    run(path, "/usr/sbin/kdb5_util create -s -P master", env=env)
    for name in ("zookeeper", "app"):
        run(path, f"/usr/sbin/kadmin.local addprinc -randkey {name}/localhost", env=env)
        run(path, f"/usr/sbin/kadmin.local ktadd -k {name}.keytab {name}/localhost", env=env)
    with subprocess.Popen(["/usr/sbin/krb5kdc", "-n"], env=env) as kdc:
        yield path
        kdc.kill()


@dataclass
class Deployment:
    """What a tool generates for one server, and how a client reaches that server."""

    settings: list
    port: int
    # The identities that the client must get.
    identities: list
    # The client's key store and trust store, if the port requires TLS.
    tls: tuple = ()
    jaas: str = ""
    # The environment, and the other files beside zoo.cfg.
    env: dict = field(default_factory=dict)
    files: dict = field(default_factory=dict)


def section(name, module, *options):
    return "\n    ".join([f"{name} {{", f"{module} required", *options]) + ";\n};\n"


def keytab(realm, name):
    principal = f'principal="{name}/localhost@{REALM}"'
    return ["useKeyTab=true", "storeKey=true", "useTicketCache=false", f'keyTab="{realm}/{name}.keytab"', principal]


def kerberos_jaas(realm, *options):
    server = section("Server", KERBEROS, *options, *keytab(realm, "zookeeper"))
    return server + section("Client", KERBEROS, *keytab(realm, "app"))


DIGEST_JAAS = section("Client", DIGEST, 'username="app"', 'password="a"') + section(
    "Server", DIGEST, 'user_app="a"', 'user_other="b"'
)
QUORUM_JAAS = section("QuorumServer", DIGEST, 'user_peer="c"') + section(
    "QuorumLearner", DIGEST, 'username="peer"', 'password="c"'
)


def members(suffix=lambda n: "", host=lambda n: "localhost"):
    return [f"server.{n}={host(n)}:{QUORUM + n}:{ELECTION + n}{suffix(n)}" for n in IDS]


def store_settings(keys, trust, **more):
    """The settings of both stores, for clients and for the quorum."""
    return [
        f"{prefix}.{store}.{key}={value}"
        for prefix in ("ssl", "ssl.quorum")
        for store, path in [("keyStore", keys), ("trustStore", trust)]
        for key, value in {"location": path, **more}.items()
    ]


def ambari(me, conf, stores, realm):
    settings = [
        "tickTime=3000",
        "initLimit=10",
        "syncLimit=5",
        f"clientPort={CLIENT + me}",
        f"admin.serverPort={ADMIN + me}",
        "autopurge.snapRetainCount=30",
        "autopurge.purgeInterval=24",
        "4lw.commands.whitelist=ruok",
        *members(),
        f"authProvider.1={SASL}",
        "jaasLoginRenew=3600000",
        *SHORT_NAMES,
    ]
    script = f"""
export JAVA_HOME=/usr/lib/jvm/default-java
export ZOO_LOG_DIR=/var/log/zookeeper
export SERVER_JVMFLAGS=-Xmx1024m
export CLASSPATH=$CLASSPATH:/usr/share/zookeeper/*

export SERVER_JVMFLAGS="$SERVER_JVMFLAGS -Djava.security.auth.login.config={conf}/jaas.conf"
export CLIENT_JVMFLAGS="$CLIENT_JVMFLAGS -Djava.security.auth.login.config={conf}/client_jaas.conf"
"""
    jaas = kerberos_jaas(realm(), "doNotPrompt=true", "refreshKrb5Config=true")
    return Deployment(settings, CLIENT + me, ["sasl: app"], jaas=jaas, files={"zookeeper-env.sh": script})


def cp_ansible(me, conf, stores, jaas, *more):
    tls = (stores / "pkcs12.keystore.jks", stores / "pkcs12.truststore.jks")
    settings = [
        "maxClientCnxns=0",
        "initLimit=5",
        "syncLimit=2",
        "autopurge.snapRetainCount=10",
        "autopurge.purgeInterval=1",
        "admin.enableServer=false",
        f"secureClientPort={SECURE + me}",
        NETTY,
        X509,
        *store_settings(*tls, password=PASSWORD),
        f"authProvider.sasl={SASL}",
        *members(),
        *more,
    ]
    flags = f"-Djdk.tls.ephemeralDHKeySize=2048 -Djava.security.auth.login.config={conf}/jaas.conf"
    env = {"KAFKA_HEAP_OPTS": "-Xmx1g", "KAFKA_OPTS": flags}
    return Deployment(settings, SECURE + me, ["sasl: app"], tls, jaas, env)


def cp_ansible_kerberos(me, conf, stores, realm):
    more = ["ssl.clientAuth=none", "sslQuorum=true", *SHORT_NAMES]
    return cp_ansible(me, conf, stores, kerberos_jaas(realm()), *more)


def cp_ansible_digest(me, conf, stores, realm):
    more = ["ssl.clientAuth=none", "sslQuorum=true", *QUORUM_SASL]
    return cp_ansible(me, conf, stores, DIGEST_JAAS + QUORUM_JAAS, *more)


def cp_ansible_mtls(me, conf, stores, realm):
    """Clients have only certificates, so the JAAS file has no section for them."""
    deployment = cp_ansible(me, conf, stores, QUORUM_JAAS, "ssl.clientAuth=need", *QUORUM_SASL)
    deployment.identities = ["x509: CN=own"]
    return deployment


def bitnami(me, conf, stores, realm):
    tls = (stores / "keys.jks", stores / "trust.jks")
    settings = [
        "tickTime=2000",
        "initLimit=10",
        "syncLimit=5",
        f"clientPort={CLIENT + me}",
        "maxClientCnxns=60",
        "autopurge.snapRetainCount=3",
        "autopurge.purgeInterval=0",
        PROMETHEUS,
        f"metricsProvider.httpPort={METRICS + me}",
        "metricsProvider.exportJvmInfo=true",
        "preAllocSize=65536",
        "snapCount=100000",
        "maxCnxns=0",
        "reconfigEnabled=false",
        "quorumListenOnAllIPs=false",
        "4lw.commands.whitelist=srvr, mntr, ruok",
        "maxSessionTimeout=40000",
        f"admin.serverPort={ADMIN + me}",
        "admin.enableServer=true",
        *members(lambda n: f";{CLIENT + n}"),
        "client.secure=true",
        "ssl.clientAuth=none",
        f"secureClientPort={SECURE + me}",
        NETTY,
        "sslQuorum=true",
        "ssl.quorum.clientAuth=none",
        *store_settings(*tls, password=PASSWORD),
        f"authProvider.1={SASL}",
        "requireClientAuthScheme=sasl",
        *QUORUM_SASL,
    ]
    flags = f"-Xmx1024m -Djava.security.auth.login.config={conf}/jaas.conf -Dzookeeper.electionPortBindRetry=0"
    files = {"java.env": f'export JVMFLAGS=" {flags}"\n'}
    return Deployment(settings, SECURE + me, ["sasl: app"], tls, DIGEST_JAAS + QUORUM_JAAS, files=files)


def strimzi(me, conf, stores, realm):
    tls = (stores / "aes128.p12", stores / "trust.p12")
    settings = [
        "4lw.commands.whitelist=*",
        "standaloneEnabled=false",
        "reconfigEnabled=true",
        NETTY,
        "ssl.clientAuth=need",
        "ssl.quorum.clientAuth=need",
        f"secureClientPort={SECURE + me}",
        "sslQuorum=true",
        *store_settings(*tls, password=PASSWORD, type="PKCS12"),
        "tickTime=2000",
        "initLimit=5",
        "syncLimit=2",
        "autopurge.purgeInterval=1",
        "admin.enableServer=false",
        *members(lambda n: f":participant;127.0.0.1:{CLIENT + n}", lambda n: "0.0.0.0" if n == me else "localhost"),
    ]
    env = {"KAFKA_OPTS": " -Dzookeeper.skipACL=yes -Dzookeeper.electionPortBindRetry=0"}
    return Deployment(settings, SECURE + me, ["x509: CN=own"], tls, env=env)


def stackable(me, conf, stores, realm):
    """The stores have no password, and colons in the values are escaped."""
    settings = [
        f"admin.serverPort={ADMIN + me}",
        X509,
        "client.portUnification=true",
        f"clientPort={SECURE + me}",
        "initLimit=5",
        PROMETHEUS,
        f"metricsProvider.httpPort={METRICS + me}",
        *(line.replace(":", "\\:") for line in members(lambda n: f";{SECURE + n}")),
        NETTY,
        "ssl.clientAuth=need",
        "ssl.hostnameVerification=true",
        "ssl.quorum.clientAuth=need",
        "ssl.quorum.hostnameVerification=true",
        *store_settings(stores / "open.keystore.p12", stores / "open.truststore.p12"),
        "sslQuorum=true",
        "syncLimit=2",
        "tickTime=3000",
    ]
    flags = (
        f"-Djava.security.properties={conf}/security.properties "
        "-javaagent:/stackable/jmx/agent.jar=9505:/stackable/jmx/server.yaml "
        f"-Dlogback.configurationFile={conf}/logback.xml"
    )
    tls = (stores / "keys.jks", stores / "trust.jks")
    return Deployment(settings, SECURE + me, ["x509: CN=own"], tls, env={"SERVER_JVMFLAGS": flags})


def shell(deployment, conf, krb5, commands):
    """Runs commands in ZooKeeper's shell, and returns its output."""
    properties = {"java.security.krb5.conf": krb5, "zookeeper.sasl.client.canonicalize.hostname": "false"}
    if "Client" in deployment.jaas:
        properties["java.security.auth.login.config"] = conf / "jaas.conf"
    if deployment.tls:
        properties["zookeeper.client.secure"] = "true"
        properties["zookeeper.clientCnxnSocket"] = f"{ZOOKEEPER}.ClientCnxnSocketNetty"
        for store, path in zip(("keyStore", "trustStore"), deployment.tls):
            properties[f"zookeeper.ssl.{store}.location"] = path
            properties[f"zookeeper.ssl.{store}.password"] = PASSWORD
    jars = classpath("zookeeper", "slf4j-nop", "netty-codec", "netty-resolver")
    flags = [*QUICK_JVM, "-cp", jars, *(f"-D{key}={value}" for key, value in properties.items())]
    command = [JAVA, *flags, f"{ZOOKEEPER}.ZooKeeperMain", "-server", f"localhost:{deployment.port}"]
    text = "\n".join([*commands, "quit", ""])
    done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=120)
    return done.stdout + done.stderr


@pytest.mark.parametrize(
    "tool", [ambari, cp_ansible_kerberos, cp_ansible_digest, cp_ansible_mtls, bitnami, strimzi, stackable]
)
def test_generated_configuration_starts_and_serves(tool, ensemble, stores, tmp_path, request):
    krb5 = tmp_path / "krb5.conf"
    krb5.touch()

    def realm():
        path = request.getfixturevalue("realm")
        krb5.write_text((path / "krb5.conf").read_text())
        return path

    deployments = {}
    for me in IDS:
        server = ensemble.add(me)
        deployment = deployments[server] = tool(me, server.directory, stores, realm)
        server.write_config([f"dataDir={server.data}", *deployment.settings])
        server.write_myid()
        for name, text in {"jaas.conf": deployment.jaas, **deployment.files}.items():
            (server.directory / name).write_text(text)
        server.start(["env", "-i", f"KRB5_CONFIG={krb5}", *(f"{key}={value}" for key, value in deployment.env.items())])

    for server in ensemble.servers:
        server.wait_until_logged("ready for connections")
    for server, deployment in deployments.items():
        commands = [f"create /n{server.id} written-{server.id} auth::cdrwa", "get /n1", "whoami"]
        output = shell(deployment, server.directory, krb5, commands)
        for expected in [f"Created /n{server.id}", "written-1", *deployment.identities]:
            assert expected in output.splitlines(), output + server.log()
    if tool is strimzi:
        assert "JVM flag: skipACL=yes" in ensemble.servers[0].log()
