//! Clients that attack the operator's interfaces: by inflating or forging the output of listing
//! commands, by taking all connections, and by guessing passwords.

use crate::binary::Site;
use crate::operator::{EPHEMERAL, SUPER_DIGEST, admin_site, command, connect, get_as, series};
use gamekeeper_core::proto::Acl;
use serde_json::json;
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use tokio::net::TcpSocket;

#[tokio::test]
async fn listings_are_complete_and_escape_paths() {
    let (site, http) = admin_site("");
    let server = site.start();
    let forged = "/x\n\t0xbad\u{1b}[2K\u{9b}\u{2028}\"\\";
    let escaped = r#"/x\u000a\u00090xbad\u001b[2K\u009b\u2028"\"#;
    let mut paths: BTreeSet<String> = (0..600).map(|n| format!("/{n}")).collect();
    paths.extend([format!("/{}", "ä".repeat(50_000)), forged.to_string()]);
    let clients = [connect(&server).await, connect(&server).await];
    for client in &clients {
        client.children("/", true).await.expect("reads");
        for path in &paths {
            client.exists(path, true).await.expect("reads");
        }
    }
    let lines = |text: &str, prefix: &str| -> Vec<String> {
        text.lines()
            .filter(|line| line.starts_with(prefix))
            .map(|line| line.trim_start().replace(escaped, forged))
            .collect()
    };
    let wchc = server.ask("wchc");
    let wchp = server.ask("wchp");
    assert_eq!(
        (lines(&wchc, "0x").len(), wchc.lines().count()),
        (2, 2 * 603 + 1)
    );
    assert_eq!(BTreeSet::from_iter(lines(&wchc, "\t/")), paths);
    assert_eq!(
        (lines(&wchp, "\t0x").len(), wchp.lines().count()),
        (2 * 602, 3 * 602 + 1)
    );
    assert_eq!(BTreeSet::from_iter(lines(&wchp, "/")), paths);
    let wchs = "2 connections watching 602 paths\nTotal watches:1204\n";
    assert_eq!(server.ask("wchs"), wchs);

    let by_path = command(http, "wchp")["path_to_session_ids"].take();
    assert_eq!(
        by_path
            .as_object()
            .expect("an object")
            .keys()
            .cloned()
            .collect::<BTreeSet<_>>(),
        paths
    );
    let session = by_path[forged][1].to_string();
    let watched = command(http, "wchc")["session_id_to_watched_paths"][&session].take();
    assert_eq!(
        serde_json::from_value::<BTreeSet<String>>(watched).expect("paths"),
        paths
    );
    assert_eq!(command(http, "wchs")["num_total_watches"], 1204);

    for path in ["/e", "/e\u{202e}"] {
        let created = clients[1].create(path, "", EPHEMERAL, Acl::open()).await;
        created.expect("creates");
    }
    let dump = server.ask("dump");
    assert!(
        dump.contains(":\n\t/e\n\t/e\\u202e\nConnections dump:\n"),
        "{dump}"
    );
    assert!(lines(&dump, "\t0x").len() >= 2, "{dump}");
    let ephemerals = &command(http, "dump")["session_id_to_ephemeral_paths"];
    assert_eq!(*ephemerals, json!({session: ["/e", "/e\u{202e}"]}));
}

#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
#[tokio::test]
async fn unread_listings_take_little_memory() {
    let (site, http) = admin_site("");
    let server = site.start();
    let client = connect(&server).await;
    for n in 0..16 {
        let path = format!("/{n}{}", "w".repeat(990_000));
        client.exists(&path, true).await.expect("reads");
    }
    let before = server.peak_kib();
    let requests = [
        (site.clients, "wchc"),
        (site.clients, "wchp"),
        (http, "GET /commands/wchc HTTP/1.1\r\n\r\n"),
        (http, "GET /commands/wchp HTTP/1.1\r\n\r\n"),
    ];
    let begin = |(addr, request): &(_, &str)| {
        let mut stream = TcpStream::connect(addr).expect("connects");
        stream.write_all(request.as_bytes()).expect("sends");
        stream.read_exact(&mut [0]).expect("the response begins");
        stream
    };
    let _unread: Vec<TcpStream> = requests.iter().cycle().take(16).map(begin).collect();
    assert_eq!(server.ask("ruok"), "imok");
    let growth = server.peak_kib() - before;
    assert!(growth < 16 << 10, "{growth} KiB for 16 listings of 16 MB");
}

#[cfg_attr(not(target_os = "linux"), ignore = "needs 127.0.0.2")]
#[tokio::test]
async fn monitoring_gets_a_response_when_all_connections_are_taken() {
    let site = Site::new("maxCnxns=8");
    let server = site.start();
    let client = connect(&server).await;
    let mut idle = Vec::new();
    for host in 2..50 {
        let socket = TcpSocket::new_v4().expect("opens");
        socket
            .bind(([127, 0, 0, host], 0).into())
            .expect("has the address");
        idle.push(socket.connect(site.clients).await.expect("connects"));
    }
    assert_eq!(server.ask("ruok\n"), "imok");
    assert!(server.ask("srvr").contains("\nConnections: 9\n"));
    assert_eq!(server.ask("wchc"), "", "a long response needs a slot");
    client.exists("/", false).await.expect("is still connected");
}

#[test]
fn wrong_admin_server_passwords_are_throttled_logged_and_counted() {
    let (site, http) = admin_site(SUPER_DIGEST);
    let mut server = site.start();
    let guess = |n| get_as(&format!("digest super:{n}"), http, "/commands/snapshot").0;
    let wrong = (0..1000).take_while(|n| guess(*n) == 403).count();
    let series = series(http);
    assert_eq!(series["auth_failed_count"], wrong as f64);
    assert_eq!(series["auth_throttled_count"], 1.0);
    server.logs("wrong password for the admin server");
}
