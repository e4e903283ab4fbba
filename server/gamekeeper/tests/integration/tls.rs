//! Ensembles whose servers connect with TLS.

use crate::binary::{Site, run, temp_dir};
use crate::deployment::{Host, RECONFIG, hosts, kill_all, lines, start_all, wait_until};
use crate::free_addr::free_addr;
use crate::operator::get;
use rcgen::ExtendedKeyUsagePurpose::{self, ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use std::fs;
use tempfile::TempDir;

/// Creates two members whose self-signed certificates are in the trust store, each with one extra
/// configuration line. Also returns the certificate directory.
fn members(lines: [&str; 2]) -> (TempDir, [Site; 2]) {
    let dir = temp_dir();
    let path = dir.path().display();
    let members = [1, 2]
        .map(|id| format!("server.{id}={}:1\n", free_addr()))
        .concat();
    let mut trusted = String::new();
    let sites = [1, 2].map(|id: u16| {
        let mut certificate = CertificateParams::new([format!("server.{id}")]).expect("is a name");
        certificate.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("makes a key");
        let signed = certificate.self_signed(&key).expect("signs").pem();
        fs::write(
            dir.path().join(format!("{id}.pem")),
            key.serialize_pem() + &signed,
        )
        .expect("writes");
        trusted += &signed;
        Site::member(
            id,
            &format!(
                "{members}ssl.quorum.keyStore.location={path}/{id}.pem\n\
             ssl.quorum.trustStore.location={path}/trust.pem\n{}",
                lines[usize::from(id) - 1]
            ),
        )
    });
    fs::write(dir.path().join("trust.pem"), trusted).expect("writes");
    (dir, sites)
}

#[test]
fn members_elect_a_leader_if_their_own_certificates_are_in_the_trust_store() {
    let (_certificates, sites) = members(["sslQuorum=true"; 2]);
    let servers = sites.each_ref().map(Site::spawn);
    servers.iter().for_each(|server| server.wait());
}

#[test]
fn tls_mismatch_is_logged_by_both_servers() {
    let (_certificates, sites) = members(["sslQuorum=true", "sslQuorum=false"]);
    let [mut with, mut without] = sites.each_ref().map(Site::spawn);
    with.logs("the peer does not use TLS");
    without.logs("the peer uses TLS and this server does not");
}

type Authority = CertifiedIssuer<'static, KeyPair>;

fn create_ca(name: &str) -> Authority {
    let mut ca = CertificateParams::default();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    ca.distinguished_name.push(DnType::CommonName, name);
    CertifiedIssuer::self_signed(ca, KeyPair::generate().expect("makes a key")).expect("signs")
}

/// Returns a key store for 127.0.0.1.
fn issue(ca: &Authority, usages: &[ExtendedKeyUsagePurpose]) -> String {
    let key = KeyPair::generate().expect("makes a key");
    let mut certificate = CertificateParams::new(["127.0.0.1".to_string()]).expect("is an address");
    certificate.extended_key_usages = usages.to_vec();
    key.serialize_pem() + &certificate.signed_by(&key, ca).expect("signs").pem()
}

/// Writes each store to the file of its name, and returns the settings for them.
fn write_stores(host: &Host, prefix: &str, stores: &[(&str, String)]) -> String {
    let mut settings = String::new();
    for (name, content) in stores {
        fs::write(host.path(name), content).expect("writes");
        settings += &format!("{prefix}{name}.location={}\n", host.path(name).display());
    }
    settings
}

#[test]
fn members_use_and_reload_separate_stores_for_each_direction() {
    let [servers, clients] = ["servers", "clients"].map(create_ca);
    let all = hosts::<2>();
    // Both servers dial with a certificate that only the trust store for outgoing connections accepts.
    for host in &all {
        let stores = [
            ("keyStore", issue(&servers, &[ServerAuth])),
            ("trustStore", servers.pem()),
            ("client.keyStore", issue(&servers, &[])),
            ("server.trustStore", clients.pem()),
        ];
        let settings = write_stores(host, "ssl.quorum.", &stores) + "sslQuorum=true";
        host.configure(&lines(&all), &settings);
        host.start();
    }
    wait_until("a rejection", || {
        all.iter()
            .any(|host| host.read("log").contains("the trust store has neither"))
    });
    assert!(!all.iter().any(Host::serves));
    let renewed = create_ca("renewed");
    for host in &all {
        let stores = [
            ("client.keyStore", issue(&renewed, &[ClientAuth])),
            ("server.trustStore", renewed.pem()),
        ];
        write_stores(host, "", &stores);
    }
    all.iter().for_each(Host::wait_ready);
    let (_, metrics) = get(all[0].admin, "/metrics");
    for name in [
        "keyStore",
        "trustStore",
        "client.keyStore",
        "server.trustStore",
    ] {
        assert!(metrics.contains(&format!("/{name}\"}} ")), "{name}");
    }
}

#[test]
fn a_client_presents_its_separate_key_store() {
    let [servers, clients] = ["servers", "clients"].map(create_ca);
    let [host] = hosts();
    let shared = [
        ("keyStore", issue(&servers, &[])),
        ("trustStore", servers.pem()),
    ];
    let shared = write_stores(&host, "zookeeper.ssl.", &shared);
    let separate = write_stores(&host, "ssl.", &[("server.trustStore", clients.pem())]);
    let port = host.clients.port();
    let address = format!("secureClientPort={port}\nsecureClientPortAddress=127.0.0.1");
    host.configure(&host.line(), &format!("{shared}{separate}{address}"));
    host.start();
    host.wait_ready();
    let own = [("client.keyStore", issue(&clients, &[ClientAuth]))];
    let own = write_stores(&host, "zookeeper.ssl.", &own);
    for (own, code) in [("", 1), (own.as_str(), 0)] {
        let file = host.path("client.properties").display().to_string();
        fs::write(&file, format!("{shared}{own}zookeeper.client.secure=true")).expect("writes");
        let (actual, text) = host.run("status", &["--local", "--client-configuration", &file]);
        assert_eq!(actual, Some(code), "{text}");
    }
}

#[test]
fn a_certificate_for_its_host_lets_a_server_join_only_while_it_is_a_member() {
    let ca = create_ca("ca");
    let all = hosts::<4>();
    for host in &all {
        let stores = [("keyStore", issue(&ca, &[])), ("trustStore", ca.pem())];
        let stores = write_stores(host, "ssl.quorum.", &stores);
        let settings = format!("{RECONFIG}\nsslQuorum=true\n{stores}");
        host.configure(&lines(&all[..usize::from(host.id).max(3)]), &settings);
    }
    start_all(&all[..3]);
    all[3].start();
    all[0].reconfig(&all[3].line(), "");
    all[3].wait_ready();
    // Without server 1, a quorum (three of four voters) must include the new server.
    all[0].kill();
    all[3].create("/data");

    // Server 1 misses its removal, and the members restart with files that do not list it.
    all[3].reconfig("", "1");
    all[3].create("/after-the-removal");
    for host in &all[1..] {
        host.wait_rewritten(&lines(&all[1..]));
    }
    kill_all(&all[1..]);
    start_all(&all[1..]);
    all[0].start();
    all[0].wait_unready("was removed from the ensemble");
    assert!(!all[0].serves() && !all[0].stores("after-the-removal"));
    all[3].reconfig(&all[0].line(), "");
    all[0].wait_ready();
}

#[test]
fn status_uses_tls_when_it_is_given_credentials() {
    let dir = temp_dir();
    let write = |name: &str, text: String| {
        let path = format!("{}/{name}", dir.path().display());
        fs::write(&path, text).expect("writes");
        path
    };
    let [(own, client), (_, stranger)] = ["own", "other"].map(|name| {
        let key = KeyPair::generate().expect("makes a key");
        let names = CertificateParams::new(["127.0.0.1".to_string()]).expect("is an address");
        let signed = names.self_signed(&key).expect("signs").pem();
        let store = write(&format!("{name}.pem"), key.serialize_pem() + &signed);
        let stores = format!(
            "zookeeper.ssl.keyStore.location={store}\nzookeeper.ssl.trustStore.location={store}\n"
        );
        let client = write(name, format!("{stores}zookeeper.client.secure=true"));
        (stores, client)
    });
    let lines = [1, 2].map(|id| format!("server.{id}={}:1;;{}\n", free_addr(), free_addr()));
    let lines = format!("{}{own}clientPort=0\nclientPortAddress=", lines.concat());
    let sites = [1, 2].map(|id| Site::member(id, &lines));
    let mut servers = sites.each_ref().map(Site::spawn);
    for server in &mut servers {
        server.logs("ready for connections");
    }
    let status = |options: &[&str]| run(&[&["status", &sites[0].cfg()], options].concat());
    let option = "--client-configuration";
    assert!(status(&[]).1.contains(option));
    let (_, text) = status(&[option, &client]);
    assert!(
        text.contains(": leader") && text.contains(": follower"),
        "{text}"
    );
    assert_eq!(status(&[option, &client, "--local"]).0, Some(0));
    let (code, text) = status(&[option, &stranger]);
    assert!(code == Some(1) && !text.contains("not serving"), "{text}");
}
