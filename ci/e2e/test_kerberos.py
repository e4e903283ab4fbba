"""Tests SASL GSSAPI with MIT's KDC and the Java, Python and C clients, against Gamekeeper and Apache ZooKeeper.

ci/server/install-kerberos.sh installs what these tests need.
"""

import base64
import contextlib
import json
import os
import pathlib
import secrets
import shutil
import socket
import struct
import subprocess
import time

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError
from kazoo.security import CREATOR_ALL_ACL, make_acl

from .ensemble import CLIENT, SPARE, find_cargo_output, wait_until
from .java import JAVA, QUICK_JVM, classpath

pytestmark = pytest.mark.weekly

KDC_PORT, PORT = SPARE + 1, CLIENT + 1
ADDRESS = f"localhost:{PORT}"
JARS = classpath("zookeeper")
ENCRYPTION_TYPES = [
    "aes128-cts-hmac-sha1-96",
    "aes256-cts-hmac-sha1-96",
    "aes128-cts-hmac-sha256-128",
    "aes256-cts-hmac-sha384-192",
]

HOME, FOREIGN = "HOME.TEST", "FOREIGN.TEST"
SERVICE = f"zookeeper/localhost@{HOME}"
USERS = {
    "alice": f"alice@{HOME}",
    "hbase": f"hbase/node1@{HOME}",
    "foreign": f"hbase/node1@{FOREIGN}",
    "super": f"super@{HOME}",
}
REMOVE_HOST = "kerberos.removeHostFromPrincipal=true"
REMOVE_REALM = "kerberos.removeRealmFromPrincipal=true"
NO_AUTH, AUTH_FAILED = -102, -115


def run(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def is_kdc_listening():
    with socket.socket() as connection:
        return connection.connect_ex(("127.0.0.1", KDC_PORT)) == 0


class Realms:
    """Two realms, of which the first trusts the second, and the files of their principals."""

    def __init__(self, ensemble, encryption_type, monkeypatch):
        directory = ensemble.directory
        self.ensemble, self.dir, self.monkeypatch = ensemble, directory, monkeypatch
        self.krb5_conf = directory / "krb5.conf"
        realms = "".join(f"{realm} = {{\n kdc = 127.0.0.1:{KDC_PORT}\n}}\n" for realm in (HOME, FOREIGN))
        self.krb5_conf.write_text(
            f'[libdefaults]\ndefault_realm = {HOME}\ndns_canonicalize_hostname = false\nqualify_shortname = ""\n'
            f"rdns = false\nudp_preference_limit = 1\npermitted_enctypes = {encryption_type}\n"
            f"[realms]\n{realms}[domain_realm]\nlocalhost = {HOME}\n"
        )
        databases = "".join(
            f"{realm} = {{\n database_name = {directory}/{realm}\n key_stash_file = {directory}/{realm}.stash\n"
            f" supported_enctypes = {encryption_type}:normal\n}}\n"
            for realm in (HOME, FOREIGN)
        )
        listen = f"kdc_listen = 127.0.0.1:{KDC_PORT}\nkdc_tcp_listen = 127.0.0.1:{KDC_PORT}"
        (directory / "kdc.conf").write_text(f"[kdcdefaults]\n{listen}\n[realms]\n{databases}")
        monkeypatch.setenv("PATH", f"{os.environ['PATH']}:/usr/sbin")
        monkeypatch.setenv("KRB5_CONFIG", str(self.krb5_conf))
        monkeypatch.setenv("KRB5_KDC_PROFILE", str(directory / "kdc.conf"))
        password = secrets.token_hex()
        for realm in HOME, FOREIGN:
            run("kdb5_util", "-r", realm, "-k", encryption_type, "-P", password, "create", "-s")
            self.admin(realm, "addprinc", "-pw", password, f"krbtgt/{HOME}@{FOREIGN}")
        sections = ""
        for name, principal in {"Server": SERVICE, **USERS}.items():
            realm = principal.split("@")[1]
            self.admin(realm, "addprinc", "-randkey", principal)
            self.admin(realm, "ktadd", "-k", self.keytab(name), principal)
            sections += (
                f"{name} {{\ncom.sun.security.auth.module.Krb5LoginModule required\nuseKeyTab=true\nstoreKey=true\n"
                f'useTicketCache=false\nkeyTab="{self.keytab(name)}"\nprincipal="{principal}";\n}};\n'
            )
        (directory / "jaas.conf").write_text(sections)

    def keytab(self, name):
        return self.dir / f"{name}.keytab"

    def admin(self, realm, *command):
        run("kadmin.local", "-r", realm, *command)

    def flags(self):
        return [
            f"-Djava.security.auth.login.config={self.dir}/jaas.conf",
            f"-Djava.security.krb5.conf={self.krb5_conf}",
        ]

    def kinit(self, user, *options):
        """Makes a new ticket cache with a ticket of this user the default."""
        self.monkeypatch.setenv("KRB5CCNAME", f"FILE:{self.dir}/{secrets.token_hex(4)}")
        run("kinit", *options, "-kt", self.keytab(user), USERS[user])

    def server(self, *lines, is_apache=False):
        """Starts an empty server. Gamekeeper and Apache ZooKeeper get the same files and JVM flags."""
        provider = "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider"
        server = self.ensemble.add(name=f"server-{len(self.ensemble.servers)}")
        server.configure([], ["jaasLoginRenew=3600000", provider, *lines])
        if is_apache:
            server.start_apache("-Xmx128m", *self.flags())
        else:
            server.start(["env", f"SERVER_JVMFLAGS={' '.join(self.flags())}"])
        server.wait_until_serving()
        return server


def rejections(server):
    """The reasons that Gamekeeper has logged."""
    events = map(json.loads, server.log().splitlines())
    return [event["reason"] for event in events if event["message"] == "rejected a Kerberos token"]


@pytest.fixture
def realms(request, ensemble, monkeypatch):
    realms = Realms(ensemble, getattr(request, "param", ENCRYPTION_TYPES[1]), monkeypatch)
    command, log = ["krb5kdc", "-n", "-r", HOME, "-r", FOREIGN], realms.dir / "kdc.log"
    with open(log, "w") as output, subprocess.Popen(command, stdout=output, stderr=output) as kdc:
        try:
            wait_until(lambda: kdc.poll() is not None or is_kdc_listening(), "the KDC to listen")
            assert kdc.poll() is None, log.read_text()
            yield realms
        finally:
            kdc.kill()


@pytest.fixture(scope="module")
def classes(tmp_path_factory):
    directory = tmp_path_factory.mktemp("classes")
    source = pathlib.Path(__file__).with_name("kerberos") / "Identity.java"
    run("javac", "-J-XX:TieredStopAtLevel=1", "-proc:none", "-nowarn", "-cp", JARS, "-d", directory, source)
    return directory


@contextlib.contextmanager
def kazoo(**options):
    client = KazooClient(ADDRESS, **options)
    try:
        client.start(60)
        yield client
    finally:
        client.stop()
        client.close()


def kazoo_identity():
    with kazoo(sasl_options={"mechanism": "GSSAPI", "service": "zookeeper"}) as client:
        [entry], _ = client.get_acls(client.create("/k", acl=CREATOR_ALL_ACL, sequence=True))
        code = 0
        try:
            client.get("/private")
        except NoAuthError:
            code = NO_AUTH
        return f"{entry.id.scheme}:{entry.id.id} {code}"


def identities(realms, classes, users):
    """For each client and user: the ACL id, and the result of reading a node that belongs to `sasl:hbase`."""
    realms.kinit("alice")
    with kazoo(sasl_options={"mechanism": "GSSAPI", "service": "zookeeper"}) as client:
        client.create("/private", acl=[make_acl("sasl", "hbase", all=True)])
    java = run(JAVA, *QUICK_JVM, "-Xmx128m", *realms.flags(), "-cp", f"{classes}:{JARS}", "Identity", ADDRESS, *users)
    found = {"java": java.splitlines(), "kazoo": [], "c": []}
    for user in users:
        realms.kinit(user)
        found["kazoo"].append(kazoo_identity())
        found["c"].append(run(find_cargo_output("target") / "clients/identity-c", ADDRESS).strip())
    return found


@pytest.mark.parametrize("realms", ENCRYPTION_TYPES, indirect=True)
def test_every_client_authenticates_with_every_encryption_type(realms, classes):
    with realms.server("sessionRequireClientSASLAuth=true"):
        found = identities(realms, classes, ["alice"])
    assert found == dict.fromkeys(found, [f"sasl:alice@{HOME} {NO_AUTH}"])


@pytest.mark.parametrize(
    "lines, ids, readers",
    [
        ([], list(USERS.values()), []),
        ([REMOVE_HOST], [f"alice@{HOME}", f"hbase@{HOME}", USERS["foreign"], f"super@{HOME}"], []),
        (
            [REMOVE_HOST, REMOVE_REALM, "superUser.1=alice"],
            ["alice", "hbase", USERS["foreign"], "super"],
            ["alice", "hbase", "super"],
        ),
        (
            [
                REMOVE_REALM,
                f"security.auth_to_local=RULE:[2:$1@$0](hbase@{FOREIGN})s/.*/store/ RULE:[1:$1](a.*)s/.*/x/g",
            ],
            ["xx", USERS["hbase"], "store/node1", USERS["super"]],
            [],
        ),
        (
            # The first rule maps alice to a name with `@`, so no later rule is tried and she keeps her full principal.
            # The second rule matches principals of any realm.
            [REMOVE_HOST, REMOVE_REALM, "security.auth_to_local=RULE:[1:$1@$0](alice@.*)RULE:[2:$1]DEFAULT"],
            [USERS["alice"], "hbase", "hbase", "super"],
            ["hbase", "foreign", "super"],
        ),
    ],
    ids=["default", "host", "host-and-realm", "substitutions", "separator"],
)
def test_identities_equal_those_from_apache(realms, classes, lines, ids, readers):
    expected = [f"sasl:{id} {0 if user in readers else NO_AUTH}" for user, id in zip(USERS, ids)]
    for is_apache in True, False:
        with realms.server(*lines, is_apache=is_apache):
            found = identities(realms, classes, list(USERS))
        assert found == dict.fromkeys(found, expected), "Apache ZooKeeper" if is_apache else "Gamekeeper"


class Initiator:
    """The tokens of one exchange without mutual authentication, as the Java client sends them."""

    def __init__(self):
        import kerberos  # Installed only for the weekly run.

        self.gss = kerberos
        flags = kerberos.GSS_C_INTEG_FLAG | kerberos.GSS_C_SEQUENCE_FLAG
        _, self.context = kerberos.authGSSClientInit("zookeeper@localhost", gssflags=flags)
        kerberos.authGSSClientStep(self.context, "")
        self.first = self.response()

    def response(self):
        return base64.b64decode(self.gss.authGSSClientResponse(self.context))

    def last(self, claimed=b""):
        self.gss.authGSSClientWrap(self.context, base64.b64encode(b"\1\0\0\0" + claimed).decode())
        return self.response()


class Session:
    """A session that sends raw requests."""

    def __init__(self):
        self.socket = socket.create_connection(("127.0.0.1", PORT), timeout=60)
        self.reader = self.socket.makefile("rb")
        self.ask(struct.pack(">iqiqi16s", 0, 0, 30000, 0, 16, b""))

    def ask(self, frame):
        self.socket.sendall(struct.pack(">i", len(frame)) + frame)
        length = self.reader.read(4)
        return self.reader.read(int.from_bytes(length, "big")) if length else None

    def sasl(self, token):
        """Returns the reply's error code, or None if the server closes the connection instead."""
        reply = self.ask(struct.pack(">iii", 1, 102, len(token)) + token)
        return reply and struct.unpack_from(">i", reply, 12)[0]

    def who_am_i(self):
        return self.ask(struct.pack(">ii", 2, 107))[16:]


def wait_until_fresh():
    """Waits until new authenticators are later than the server's start, because MIT's timestamps can lag.

    The library can adopt the KDC's time in whole seconds, and samples the microseconds only once a second.
    """
    time.sleep(2.1)


def test_the_identity_comes_from_the_ticket_and_needs_the_last_token(realms):
    with realms.server(REMOVE_HOST, REMOVE_REALM):
        realms.kinit("foreign")
        wait_until_fresh()
        initiator, session = Initiator(), Session()
        assert session.sasl(initiator.first) == 0
        assert b"sasl" not in session.who_am_i()
        assert session.sasl(initiator.last(b"super")) == 0
        assert session.who_am_i().endswith(USERS["foreign"].encode())
        assert b"super" not in session.who_am_i()


def test_a_recorded_exchange_is_rejected_even_after_a_restart(realms):
    realms.kinit("alice")
    with realms.server() as server:
        wait_until_fresh()
        initiator, session = Initiator(), Session()
        assert [session.sasl(initiator.first), session.sasl(initiator.last())] == [0, 0]
        assert Session().sasl(initiator.first) == AUTH_FAILED
        assert rejections(server) == ["replayed Kerberos authenticator"]
    with realms.server() as server:
        assert Session().sasl(initiator.first) is None
        assert rejections(server) == ["Kerberos authenticator older than the replay cache"]
        wait_until_fresh()
        assert Session().sasl(Initiator().first) == 0


def test_corrupt_tokens_are_rejected(realms):
    def flipped(token, at):
        return token[:at] + bytes([token[at] ^ 1]) + token[at + 1 :]

    realms.kinit("alice")
    with realms.server() as server:
        wait_until_fresh()
        initiator = Initiator()
        in_ticket, in_authenticator = flipped(initiator.first, 200), flipped(initiator.first, -20)
        for token in in_ticket, in_authenticator, initiator.first[:-1], b"", bytes(500_000):
            assert Session().sasl(token) == AUTH_FAILED
        session = Session()
        assert [session.sasl(initiator.first), session.sasl(flipped(initiator.last(), -2))] == [0, AUTH_FAILED]
        corrupt, malformed = ["Kerberos integrity check failed"], ["malformed Kerberos token"]
        assert rejections(server) == 2 * corrupt + 3 * malformed + corrupt


def test_expired_tickets_and_old_authenticators_are_rejected(realms):
    # Only the server reads this file.
    strict = realms.dir / "strict.conf"
    strict.write_text("[libdefaults]\nclockskew = 5\n")
    with realms.server(f"java.security.krb5.conf={strict}") as server:
        realms.kinit("alice", "-l", "5s")
        expired = Initiator().first
        realms.kinit("alice")
        old = Initiator().first
        time.sleep(11)
        assert [Session().sasl(token) for token in (expired, old, Initiator().first)] == [AUTH_FAILED, AUTH_FAILED, 0]
        assert rejections(server) == ["expired Kerberos ticket", "Kerberos clock skew too great"]


def test_the_keytab_is_rotated_without_a_restart(realms):
    keytab, staged = realms.keytab("Server"), realms.keytab("staged")

    def install(content, message):
        count = server.log().count(message)
        keytab.with_suffix(".new").write_bytes(content)
        keytab.with_suffix(".new").replace(keytab)
        wait_until(lambda: server.log().count(message) > count, f"the server to log `{message}`")

    with realms.server() as server:
        realms.kinit("alice")
        wait_until_fresh()
        old = [Initiator().first for _ in range(3)]
        shutil.copy(keytab, staged)
        realms.admin(HOME, "ktadd", "-k", staged, SERVICE)
        realms.kinit("alice")
        assert Session().sasl(Initiator().first) == AUTH_FAILED

        install(b"not a keytab", "cannot reload the keytab")
        assert Session().sasl(old[0]) == 0
        install(staged.read_bytes(), "reloaded the keytab")
        assert [Session().sasl(Initiator().first), Session().sasl(old[1])] == [0, 0]
        realms.admin(HOME, "ktremove", "-k", staged, SERVICE, "old")
        install(staged.read_bytes(), "reloaded the keytab")
        assert [Session().sasl(Initiator().first), Session().sasl(old[2])] == [0, AUTH_FAILED]
        assert rejections(server) == 2 * ["unknown Kerberos key version"]


def test_password_users_can_be_super_users(ensemble, tmp_path):
    module = "org.apache.zookeeper.server.auth.DigestLoginModule required"
    (tmp_path / "jaas.conf").write_text(f'Server {{ {module} user_super="old" user_admin="p" user_bob="p"; }};')
    lines = [f"java.security.auth.login.config={tmp_path}/jaas.conf"]
    lines += ["superUser=admin", "SASLAuthenticationProvider.superPassword=p"]
    ensemble.bootstrap(1, settings=lines)

    def user(name):
        return kazoo(sasl_options={"mechanism": "DIGEST-MD5", "username": name, "password": "p"})

    with user("bob") as bob, pytest.raises(NoAuthError):
        bob.get(bob.create("/private", b"v", acl=[make_acl("sasl", "kafka", all=True)]))
    for name in "super", "admin":
        with user(name) as client:
            assert client.get("/private")[0] == b"v"
