"""Tests the certificates, stores and TLS settings of a single server against OpenSSL's client."""

import os
import shlex
import socket
import ssl
import subprocess
import time

import pytest
from kazoo.client import KazooClient

from .ensemble import ADMIN, CLIENT, ELECTION, METRICS, QUORUM, SECURE

PLAIN_PORT, SECURE_PORT, ADMIN_PORT, METRICS_PORT = CLIENT + 1, SECURE + 1, ADMIN + 1, METRICS + 1
pytestmark = pytest.mark.skipif(os.environ["ZOOKEEPER_CLUSTER_SIZE"] != "1", reason="runs in only one suite")
TLS_1_2, TLS_1_3 = ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3
LEAF = "basicConstraints=CA:FALSE"


def ec(bits):
    return f"ec -pkeyopt ec_paramgen_curve:P-{bits}"


class Site:
    """A server whose directory has the CA `ca` and the certificate `server`."""

    def __init__(self, server):
        self.server, self.path = server, server.directory
        self.ca("ca")
        self.issue("server", extensions="subjectAltName=IP:127.0.0.1")

    def openssl(self, command):
        subprocess.run(["openssl", *shlex.split(command)], cwd=self.path, check=True, capture_output=True)

    def read(self, name):
        return (self.path / name).read_text()

    def ca(self, name, key=ec(256)):
        """Creates a CA and adds it to trust.pem."""
        self.openssl(f"req -x509 -newkey {key} -nodes -subj /CN={name} -keyout {name}.key -out {name}.pem")
        with open(self.path / "trust.pem", "a") as trust:
            trust.write(self.read(f"{name}.pem"))
        return name

    def issue(self, name, ca="ca", key=ec(256), extensions=LEAF, options=""):
        """Writes NAME.pem with a certificate, its chain and its key."""
        self.openssl(f"req -new -newkey {key} -nodes -subj /CN={name} -keyout {name}.key -out request")
        (self.path / "extensions").write_text(extensions)
        options += " -extfile extensions" if extensions else ""
        self.openssl(f"x509 -req -in request -CA {ca}.pem -CAkey {ca}.key {options} -out {name}.pem")
        with open(self.path / f"{name}.pem", "a") as own:
            own.write(self.read(f"{ca}.pem").split("-----BEGIN PRIVATE")[0] + self.read(f"{name}.key"))
        return name

    def start(self, *settings, keys="server.pem"):
        lines = [
            "dataDir=data",
            f"clientPort={PLAIN_PORT}",
            f"secureClientPort={SECURE_PORT}",
            "4lw.commands.whitelist=ruok",
            f"ssl.keyStore.location={keys}",
            "ssl.trustStore.location=trust.pem",
        ]
        self.server.write_config([*lines, *settings])
        self.server.start().wait_until_logged("ready for connections")

    def connect(self, keys="server", port=SECURE_PORT, version=None, suites=None):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.load_verify_locations(self.path / "trust.pem")
        context.set_ciphers(suites or "DEFAULT:@SECLEVEL=0")
        if version:
            context.minimum_version = context.maximum_version = version
        if keys:
            context.load_cert_chain(self.path / f"{keys}.pem")
        return context.wrap_socket(socket.create_connection(("127.0.0.1", port), 30))

    def accepts(self, *arguments, **options):
        return exchange(lambda: self.connect(*arguments, **options), b"ruok") == b"imok"


def exchange(connect, request):
    """Returns the beginning of the response, which is empty if the server rejects the connection."""
    try:
        with connect() as connection:
            connection.sendall(request)
            return connection.recv(12)
    except (ssl.SSLError, ConnectionError):
        return b""


@pytest.fixture
def site(ensemble):
    return Site(ensemble.add())


def test_certificates_that_java_accepts(site):
    p384, p521 = site.ca("p384", ec(384)), site.ca("p521", ec(521))
    issuer = site.issue("issuer", extensions="basicConstraints=CA:TRUE")
    names = [
        site.issue("version-1", extensions=""),
        site.issue("version-1-below-issuer", issuer, extensions=""),
        site.issue("p521-key", key=ec(521)),
        site.issue("rsa-key", key="rsa:2048"),
        site.issue("ed25519-key", key="ed25519"),
    ]
    for ca in ("ca", p384, p521):
        names += [site.issue(f"{ca}-sha{bits}", ca, options=f"-sha{bits}") for bits in (256, 384, 512)]
    site.start(keys=site.issue("own", p521, ec(521), extensions="") + ".pem")
    for name in names:
        assert site.accepts(name, version=TLS_1_2) and site.accepts(name, version=TLS_1_3), name


def forged(site, key, **options):
    """A certificate from an untrusted CA that has the name of a trusted one."""
    site.ca("twin", key)
    trusted = site.read("trust.pem")
    name = site.issue("client", site.ca("twin", key), **options)
    (site.path / "trust.pem").write_text(trusted)
    return name


def signed_by_version_1(site, is_listed):
    holder = site.issue("holder", extensions="")
    if is_listed:
        (site.path / "trust.pem").write_text(site.read("trust.pem") + site.read("holder.pem"))
    return site.issue("client", holder, extensions="")


REJECTED = {
    "forged version 1": (lambda site: forged(site, ec(256), extensions=""), "not signed by the trusted CA"),
    "forged P-521": (lambda site: forged(site, ec(521)), "not signed by the trusted CA"),
    "forged SHA-512": (lambda site: forged(site, ec(384), options="-sha512"), "not signed by the trusted CA"),
    "expired version 1": (lambda site: site.issue("client", extensions="", options="-days 0"), "expired"),
    "version 1 issuer": (lambda site: signed_by_version_1(site, False), "CA:TRUE"),
    "listed version 1 issuer": (lambda site: signed_by_version_1(site, True), "CA:TRUE"),
    "SHA-1": (lambda site: site.issue("client", options="-sha1"), "such as one with SHA-1"),
    "short RSA key": (lambda site: site.issue("client", key="rsa:1536"), "use RSA with 2048"),
    "CA": (lambda site: site.issue("client", extensions="basicConstraints=CA:TRUE"), "it is a CA certificate"),
}


@pytest.mark.parametrize("case", REJECTED)
def test_rejected_certificate_is_explained(site, case):
    create, reason = REJECTED[case]
    name = create(site)
    if reason == "expired":
        time.sleep(1)
    site.start()
    assert not site.accepts(name)
    site.server.wait_until_logged(reason)


def test_only_enabled_protocols_are_negotiated(site):
    site.start("ssl.enabledProtocols=TLSv1.3")
    assert site.accepts(version=TLS_1_3) and not site.accepts(version=TLS_1_2)
    site.server.wait_until_logged("enabledProtocols")


def test_only_enabled_suites_are_negotiated_in_the_configured_order(site):
    prefix = "TLS_ECDHE_ECDSA_WITH"
    site.start(f"ssl.ciphersuites={prefix}_CHACHA20_POLY1305_SHA256,{prefix}_AES_256_GCM_SHA384")
    with site.connect() as connection:
        assert connection.cipher()[:2] == ("ECDHE-ECDSA-CHACHA20-POLY1305", "TLSv1.2")
    assert site.accepts(suites="ECDHE-ECDSA-AES256-GCM-SHA384")
    assert not site.accepts(suites="ECDHE-ECDSA-AES128-GCM-SHA256")


@pytest.mark.parametrize("resolves", [False, True])
def test_client_certificate_must_name_the_client(site, resolves):
    named = site.issue("named", extensions="subjectAltName=DNS:localhost")
    other = site.issue("other", extensions="subjectAltName=IP:127.0.0.2")
    site.start("ssl.clientHostnameVerification=true", f"ssl.allowReverseDnsLookup={resolves}")
    assert not site.accepts(other)
    site.server.wait_until_logged("names 127.0.0.2")
    assert site.accepts("server") and site.accepts(named) == resolves


def test_store_and_password_are_reloaded(site):
    def export(name):
        site.openssl(f"pkcs12 -export -in {name}.pem -passout pass:{name} -out keys.jks")

    def presented():
        with site.connect() as connection:
            return connection.getpeercert()["subject"][0][0][1]

    export("server")
    (site.path / "password").write_text("server\n")
    site.start("ssl.keyStore.passwordPath=password", keys="keys.jks")
    export(site.issue("renewed"))
    assert presented() == "server"
    site.server.wait_until_logged("the password is wrong")
    (site.path / "password").write_text("renewed\n")
    assert presented() == "renewed"


def test_secure_port_of_a_server_line_survives_a_reconfiguration(site):
    line = f"server.1=127.0.0.1:{QUORUM + 1}:{ELECTION + 1}:participant"
    only_line = ["clientPort=0", "secureClientPort=0", f"{line};;{SECURE_PORT}", "standaloneEnabled=false"]
    site.start(*only_line, "reconfigEnabled=true", "skipACL=yes", "tickTime=100")
    own = str(site.path / "server.pem")
    client = KazooClient(f"127.0.0.1:{SECURE_PORT}", use_ssl=True, certfile=own, keyfile=own, verify_certs=False)
    client.start(timeout=30)
    assert f"{line};;0.0.0.0:{SECURE_PORT}\n" in client.get("/zookeeper/config")[0].decode()
    client.reconfig(joining=f"{line};{PLAIN_PORT};{SECURE_PORT}", leaving=None, new_members=None)
    client.stop()
    site.server.wait_until_logged("rewrote the server lines")
    assert site.accepts()


def http_clients(site, port, keys="server"):
    """Whether the port serves plain HTTP, TLS without a certificate, and TLS with a certificate."""
    connects = [
        lambda: socket.create_connection(("127.0.0.1", port), 30),
        lambda: site.connect(None, port),
        lambda: site.connect(keys, port),
    ]
    request = b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n"
    return [exchange(connect, request) == b"HTTP/1.1 200" for connect in connects]


@pytest.mark.parametrize(
    "settings, served",
    [
        (["admin.portUnification=true"], [True, True, True]),
        (["admin.portUnification=true", "admin.forceHttps=true"], [False, True, True]),
        (["admin.forceHttps=true", "admin.needClientAuth=true"], [False, False, True]),
    ],
)
def test_admin_server(site, settings, served):
    stores = ["ssl.quorum.keyStore.location=server.pem", "ssl.quorum.trustStore.location=trust.pem"]
    site.start(f"admin.serverPort={ADMIN_PORT}", *stores, *settings)
    assert http_clients(site, ADMIN_PORT) == served


def test_server_trust_store_replaces_the_shared_one_for_clients_and_the_admin_server(site):
    client = site.issue("client", site.ca("clients"))
    site.openssl("pkcs12 -export -nokeys -in clients.pem -passout pass:secret -out clients.p12")
    (site.path / "password").write_text("secret\n")
    separate = ["location=clients.p12", "type=PKCS12", "passwordPath=password"]
    site.start(
        *(f"{prefix}.server.trustStore.{setting}" for prefix in ("ssl", "ssl.quorum") for setting in separate),
        *("ssl.quorum.keyStore.location=server.pem", "ssl.quorum.trustStore.location=trust.pem"),
        *(f"admin.serverPort={ADMIN_PORT}", "admin.forceHttps=true", "admin.needClientAuth=true"),
    )
    assert site.accepts(client) and not site.accepts("server")
    assert http_clients(site, ADMIN_PORT, client) == [False, False, True]
    assert http_clients(site, ADMIN_PORT) == [False, False, False]
    assert "configuration warning" not in site.server.log()


@pytest.mark.parametrize(
    "settings, served", [([], [False, False, True]), (["ssl.need.client.auth=false"], [False, True, True])]
)
def test_metrics_port(site, settings, served):
    settings = [
        "className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider",
        f"httpsPort={METRICS_PORT}",
        "ssl.keyStore.location=server.pem",
        "ssl.trustStore.location=trust.pem",
        *settings,
    ]
    site.start(*(f"metricsProvider.{setting}" for setting in settings))
    assert http_clients(site, METRICS_PORT) == served
    assert site.server.log().count("serving HTTP") == 1
