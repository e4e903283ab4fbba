//! Certificate verification between peers.

use crate::common::{Server, TempDir, config, loopback};
use crate::free_addr::free_addr;
use gamekeeper_core::base::ServerId;
use gamekeeper_core::replication::zab::LinkKind;
use gamekeeper_runtime::{Accepted, Listener, Runtime};
use gamekeeper_server::peers::hello::{HELLO_BYTES, Hello, Versions};
use gamekeeper_tokio::TokioRuntime;
use gamekeeper_tokio::tls::{ClientNames, Store, Tls, TlsFiles};
use gamekeeper_tokio::{Encrypted, Encryption};
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::KeyUsagePurpose::{DigitalSignature, KeyAgreement, KeyCertSign};
use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DnType, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, Issuer, KeyPair, NameConstraints, SanType,
};
use std::fs;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

fn certificate(
    owner: &str,
    hosts: &[&str],
    usages: &[ExtendedKeyUsagePurpose],
) -> CertificateParams {
    let hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
    let mut certificate = CertificateParams::new(hosts).expect("valid host names");
    certificate
        .distinguished_name
        .push(DnType::CommonName, owner);
    certificate.extended_key_usages = usages.to_vec();
    certificate
}

fn as_ca(mut certificate: CertificateParams) -> CertificateParams {
    certificate.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    certificate
}

/// A trust store with a certificate authority (CA).
struct CertificateAuthority {
    dir: TempDir,
    issuer: Issuer<'static, KeyPair>,
}

impl CertificateAuthority {
    fn new() -> CertificateAuthority {
        let dir = TempDir::new();
        fs::create_dir_all(dir.dir()).expect("makes a directory");
        let ca = as_ca(certificate("ca", &[], &[]));
        let key = key();
        let trusted = ca.self_signed(&key).expect("signs").pem();
        fs::write(format!("{}/trust.pem", dir.dir()), trusted).expect("writes");
        let issuer = Issuer::new(ca, key);
        CertificateAuthority { dir, issuer }
    }

    /// Creates a key store with a certificate signed by the CA.
    fn sign(&self, certificate: CertificateParams) -> String {
        self.sign_with(&self.issuer, certificate)
    }

    fn sign_with(&self, issuer: &Issuer<'_, KeyPair>, certificate: CertificateParams) -> String {
        let key = key();
        let signed = certificate.signed_by(&key, issuer).expect("signs");
        self.store(&(key.serialize_pem() + &signed.pem()))
    }

    /// Creates a key store with a certificate signed by an intermediate CA.
    fn sign_through(&self, ca: CertificateParams, certificate: CertificateParams) -> String {
        let key = key();
        let intermediate = ca.signed_by(&key, &self.issuer).expect("signs").pem();
        let path = self.sign_with(&Issuer::new(ca, key), certificate);
        self.store(&(fs::read_to_string(path).expect("was written") + &intermediate))
    }

    /// Returns test cases for X.509 extensions that restrict a certificate or its issuer. Each case is
    /// a description, the path of a key store, and whether the certificate must be accepted.
    fn restricted(&self) -> Vec<(&'static str, String, bool)> {
        let two = || certificate("x", &["server.2"], &[]);
        let only_cn = || certificate("server.2", &[], &[]);
        let issuer = |name| as_ca(certificate(name, &[], &[]));
        let using = |usage, mut certificate: CertificateParams| {
            certificate.key_usages = vec![usage];
            // rcgen omits all extensions if only the key usage is set, so enable another one.
            certificate.use_authority_key_identifier_extension = true;
            certificate
        };
        let leaf = |usage| self.sign(using(usage, two()));
        let through = |usage| self.sign_through(using(usage, issuer("intermediate")), two());
        let netscape = |types| {
            let mut certificate = two();
            let oid = [2, 16, 840, 1, 113_730, 1, 1];
            let extension = CustomExtension::from_oid_content(&oid, vec![3, 2, 6, types]);
            certificate.custom_extensions.push(extension);
            self.sign(certificate)
        };
        let constrained = |name| {
            let mut issuer = issuer(name);
            issuer.name_constraints = Some(NameConstraints {
                permitted_subtrees: vec![GeneralSubtree::DnsName("tenant.example".into())],
                excluded_subtrees: Vec::new(),
            });
            issuer
        };
        let below_intermediate = self.sign_through(constrained("intermediate"), only_cn());
        let below_root = self.sign_with(&self.trust(constrained("root")).1, only_cn());
        let mut numeric = two();
        numeric.subject_alt_names = vec![SanType::DnsName("127.0.0.1".try_into().expect("ASCII"))];
        vec![
            ("digitalSignature", leaf(DigitalSignature), true),
            ("no digitalSignature", leaf(KeyAgreement), false),
            ("keyCertSign", through(KeyCertSign), true),
            ("no keyCertSign", through(DigitalSignature), false),
            ("nsCertType for both", netscape(0xc0), true),
            ("nsCertType for servers", netscape(0x40), false),
            ("nsCertType for clients", netscape(0x80), false),
            (
                "CN below a constrained intermediate",
                below_intermediate,
                false,
            ),
            ("CN below a constrained root", below_root, false),
            ("its address as a DNS name", self.sign(numeric), false),
        ]
    }

    /// Creates a key store whose self-signed certificate is in the trust store. Also returns an
    /// issuer that signs with it.
    fn trust(&self, certificate: CertificateParams) -> (String, Issuer<'static, KeyPair>) {
        let key = key();
        let signed = certificate.self_signed(&key).expect("signs").pem();
        let trust = format!("{}/trust.pem", self.dir.dir());
        let others = fs::read_to_string(&trust).expect("was written");
        fs::write(trust, others + &signed).expect("writes");
        let keys = self.store(&(key.serialize_pem() + &signed));
        (keys, Issuer::new(certificate, key))
    }

    fn store(&self, keys: &str) -> String {
        let dir = self.dir.dir();
        let others = fs::read_dir(&dir).expect("was made").count();
        let path = format!("{dir}/{others}.pem");
        fs::write(&path, keys).expect("writes");
        path
    }

    fn load(&self, keys: String) -> Arc<Tls> {
        let tls = Tls::load(TlsFiles {
            keys: Some(Store::new(&keys, None, None)),
            trust: Some(Store::new(
                &format!("{}/trust.pem", self.dir.dir()),
                None,
                None,
            )),
            members: true,
            names: true,
            client_names: ClientNames::Claimed,
            ..TlsFiles::default()
        });
        Arc::new(tls.expect("loads"))
    }

    /// Certificates presented as those of server 2 at 127.0.0.1, and whether each must be accepted.
    fn certificates(&self) -> Vec<(&'static str, Arc<Tls>, bool)> {
        let two = &["server.2"];
        let both = &[ClientAuth, ServerAuth];
        let sign =
            |owner, hosts: &[&str], usages: &[_]| self.sign(certificate(owner, hosts, usages));
        let ca = || as_ca(certificate("x", two, both));
        let (trusted, signer) = self.trust(certificate("x", &["zk"], both));
        let trusted_for_clients = self.trust(certificate("x", two, &[ClientAuth])).0;
        let signed_by_trusted = self.sign_with(&signer, certificate("x", two, both));
        let cases = [
            ("its server id", sign("x", two, both), true),
            ("its host", sign("x", &["zk", "127.0.0.1"], both), true),
            ("all usages", sign("x", two, &[]), true),
            ("its server id as CN", sign("server.2", &[], both), true),
            ("a client", sign("client", &[], &[ClientAuth]), false),
            (
                "another member",
                sign("x", &["server.3", "127.0.0.3"], both),
                false,
            ),
            (
                "CN and another name",
                sign("server.2", &["zk"], both),
                false,
            ),
            ("only for clients", sign("x", two, &[ClientAuth]), false),
            ("only for servers", sign("x", two, &[ServerAuth]), false),
            ("a CA", self.sign(ca()), false),
            ("a trusted CA", self.trust(ca()).0, true),
            ("trusted", self.trust(certificate("x", two, both)).0, true),
            ("trusted, with another name", trusted, false),
            ("trusted, only for clients", trusted_for_clients, false),
            ("signed by a trusted leaf", signed_by_trusted, false),
        ];
        let load = |(what, keys, good)| (what, self.load(keys), good);
        cases
            .into_iter()
            .chain(self.restricted())
            .map(load)
            .collect()
    }
}

fn key() -> KeyPair {
    KeyPair::generate().expect("makes a key")
}

fn runtime(listen: SocketAddr, tls: &Arc<Tls>) -> TokioRuntime {
    let port = vec![(listen, Encryption::Tls(tls.clone()))];
    TokioRuntime::with_tls(Encrypted {
        listen: [(listen, port)].into(),
        connect: Some(tls.clone()),
        ..Encrypted::default()
    })
}

/// Server 1, which knows a server 2 at this address.
async fn server_1(ca: &CertificateAuthority, dir: &TempDir, two: SocketAddr) -> Server {
    let mut config = config(1, dir);
    let addr = free_addr();
    config.peer_addr = Some(addr);
    let tls = ca.load(ca.sign(certificate("x", &["server.1"], &[])));
    Server::start_on(runtime(addr, &tls), config, &[(2, two)], None).await
}

#[tokio::test]
async fn member_is_accepted_only_with_its_own_certificate() {
    let ca = CertificateAuthority::new();
    let dir = TempDir::new();
    let mut server = server_1(&ca, &dir, loopback(1)).await;
    let addr = server.peer_addr.expect("it has a peer");
    for (what, tls, good) in ca.certificates() {
        let two = runtime(loopback(1), &tls);
        let (mut read, mut write) = two.connect(addr).await.expect("connects");
        let hello = Hello {
            dialled: true,
            from: ServerId(2),
            to: ServerId(1),
            kind: LinkKind::Election,
            authenticates: false,
            versions: Versions::SUPPORTED,
            is_guess: false,
        };
        let _ = write.write_all(&hello.encode()).await;
        let replied = read.read_exact(&mut [0; HELLO_BYTES]).await.is_ok();
        assert_eq!(replied, good, "{what}");
        if good {
            server.expect_note("up s2 Election").await;
            drop((read, write));
            server.expect_note("down s2").await;
        }
    }
}

#[tokio::test]
async fn member_sends_its_hello_only_to_the_verified_peer() {
    let ca = CertificateAuthority::new();
    let dir = TempDir::new();
    let addr = free_addr();
    let mut server = server_1(&ca, &dir, addr).await;
    let mut client = server.client(1).await;
    for (what, tls, good) in ca.certificates() {
        let mut two = runtime(addr, &tls).listen(addr).await.expect("listens");
        client.send_text("dial 2").await;
        let Accepted {
            mut read,
            write: _write,
            ..
        } = two.accept().await.expect("is dialled");
        let introduced = read.read_exact(&mut [0; HELLO_BYTES]).await.is_ok();
        assert_eq!(introduced, good, "{what}");
        drop((read, _write));
        server.expect_note("down").await;
    }
}

#[tokio::test]
async fn dropping_the_write_half_ends_the_stream() {
    let ca = CertificateAuthority::new();
    let tls = ca.load(ca.sign(certificate("x", &["127.0.0.1"], &[])));
    let addr = free_addr();
    let runtime = runtime(addr, &tls);
    let mut server = runtime.listen(addr).await.expect("listens");
    tokio::spawn(async move {
        let Accepted {
            mut read, write, ..
        } = server.accept().await.expect("accepts");
        read.read_u8().await.expect("reads");
        drop(write);
        let _closed = read.read_u8().await;
    });
    let (mut read, mut write) = runtime.connect(addr).await.expect("connects");
    write.write_u8(1).await.expect("writes");
    write.flush().await.expect("flushes");
    assert_eq!(read.read(&mut [0]).await.expect("reads"), 0);
}

#[tokio::test]
async fn client_verifies_the_server_host_name() {
    let ca = CertificateAuthority::new();
    let tls = ca.load(ca.sign(certificate("x", &["zk1", "127.0.0.1"], &[])));
    let addr = free_addr();
    let mut server = runtime(addr, &tls).listen(addr).await.expect("listens");
    tokio::spawn(async move {
        while let Ok(Accepted { mut read, .. }) = server.accept().await {
            let _ = read.read_u8().await;
        }
    });
    for (host, good) in [("zk1", true), ("127.0.0.1", true), ("zk2", false)] {
        let client = TokioRuntime::with_tls(Encrypted {
            connect: Some(tls.clone()),
            hosts: [(addr, host.to_string())].into(),
            ..Encrypted::default()
        });
        assert_eq!(client.connect(addr).await.is_ok(), good, "{host}");
    }
}

#[tokio::test]
async fn trust_is_withdrawn_even_while_the_key_store_is_unusable() {
    let ca = CertificateAuthority::new();
    let keys = ca.sign(certificate("x", &["zk1"], &[]));
    let tls = ca.load(keys.clone());
    let addr = free_addr();
    let mut server = runtime(addr, &tls).listen(addr).await.expect("listens");
    tokio::spawn(async move {
        while let Ok(Accepted { mut read, .. }) = server.accept().await {
            let _ = read.read_u8().await;
        }
    });
    fs::write(keys, "broken").expect("writes");
    let path = format!("{}/trust.pem", ca.dir.dir());
    let trusted = fs::read_to_string(&path).expect("was written");
    let commented = |mark| {
        trusted
            .lines()
            .flat_map(|line| [mark, line, "\n"])
            .collect()
    };
    for withdrawn in [String::new(), commented("#"), commented("// ")] {
        for (text, good) in [
            (withdrawn.as_str(), false),
            (&trusted, true),
            ("broken", true),
        ] {
            fs::write(&path, text).expect("writes");
            let connected = runtime(addr, &tls).connect(addr).await;
            assert_eq!(connected.is_ok(), good, "{text}");
        }
    }
}
