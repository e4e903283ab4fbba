//! The commands that change a running server, and those that show which clients cause load.

use crate::binary::Site;
use crate::data::create;
use crate::free_addr::free_addr;
use crate::operator::{SUPER_DIGEST, admin_site, command, connect, get_as, series};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

/// The status and the text of the response to a POST request with the super user's name.
fn post(addr: SocketAddr, command: &str, password: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(addr).expect("connects");
    let credential = format!("Authorization: digest super:{password}");
    write!(
        stream,
        "POST /commands/{command} HTTP/1.0\r\n{credential}\r\n\r\n"
    )
    .expect("sends");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("text");
    (response[9..12].parse().expect("a status"), response)
}

#[tokio::test]
async fn the_leadership_is_transferred_to_a_voter_only() {
    let lines: String = [(1, ""), (2, ""), (3, ":observer")]
        .map(|(id, role)| format!("server.{id}={}:1{role}\n", free_addr()))
        .concat();
    let sites = [1, 2, 3].map(|id| {
        let http = free_addr();
        let lines = format!("{lines}{SUPER_DIGEST}\nadmin.serverPort={}", http.port());
        (
            Site::member(id, &format!("{lines}\nsyncLimit=20\ntickTime=4000")),
            http,
        )
    });
    let servers = sites.each_ref().map(|(site, _)| site.spawn());
    servers.iter().for_each(|server| server.wait());
    let leader = command(sites[0].1, "leader")["leader_id"]
        .as_u64()
        .expect("an id") as usize;
    let follower = 3 - leader;
    let http = sites[leader - 1].1;
    let transfer = |to: &str| format!("transfer_leadership?server={to}");
    let to_follower = transfer(&follower.to_string());
    assert_eq!(post(http, &to_follower, "guess").0, 403);
    assert_eq!(
        get_as(
            "digest super:admin",
            http,
            &format!("/commands/{to_follower}")
        )
        .0,
        405
    );
    for (at, to, status, text) in [
        (http, "3", 409, "server 3 is an observer"),
        (http, "4", 409, "server 4 is not a member"),
        (http, "one", 400, "?server=N"),
        (sites[2].1, "1", 409, "send the command to server"),
    ] {
        let response = post(at, &transfer(to), "admin");
        assert!(
            response.0 == status && response.1.contains(text),
            "{response:?}"
        );
    }
    let client = connect(&servers[leader - 1]).await;
    let response = post(http, &to_follower, "admin");
    assert_eq!(response.0, 200, "{response:?}");
    assert_eq!(command(http, "leader")["leader_id"], follower);
    create(&client, "/after").await;
}

#[test]
fn the_super_user_changes_the_log_level() {
    let (site, http) = admin_site(&format!("{SUPER_DIGEST}\naudit.enable=true"));
    let _server = site.start();
    for (level, password, status, then) in [
        ("debug", "guess", 403, "info"),
        ("loud", "admin", 400, "info"),
        ("warn", "admin", 400, "info"),
        ("DEBUG", "admin", 200, "debug"),
    ] {
        let response = post(http, &format!("set_log_level?level={level}"), password);
        assert_eq!(response.0, status, "{response:?}");
        assert_eq!(command(http, "log_level")["level"], then);
    }
}

#[tokio::test]
async fn reads_and_writes_are_counted_by_namespace() {
    let (site, http) = admin_site("admin.enableServer=true");
    let server = site.start();
    let client = connect(&server).await;
    create(&client, "/app").await;
    create(&client, "/app/x").await;
    client.get("/app/x", false).await.expect("reads");
    client
        .get("/missing", false)
        .await
        .expect_err("does not exist");
    let mut all = series(http);
    all.retain(|name, _| name.contains("per_namespace"));
    let expected = [
        ("read_per_namespace_count", 1.0),
        ("read_per_namespace_sum", 78.0),
        ("write_per_namespace_count", 2.0),
        ("write_per_namespace_sum", 18.0),
    ];
    assert_eq!(
        all,
        expected
            .map(|(name, value)| (format!("{name}{{key=\"app\"}}"), value))
            .into()
    );
    assert!(
        server
            .ask("mntr")
            .contains("\nzk_max_app_write_per_namespace\t10\n")
    );
}
