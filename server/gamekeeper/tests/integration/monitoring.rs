//! The monitoring commands in each state of a server. The expected values are the responses of
//! Apache ZooKeeper 3.8.

use crate::binary::{Site, gamekeeper, run};
use crate::deployment::{assert_nodes, bootstrap, hosts, kill_all, start_all, wait_until};
use crate::free_addr::free_addr;
use crate::operator::{command, get};
use serde_json::json;

const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests";

#[test]
fn commands_agree_with_zookeeper_with_and_without_a_quorum() {
    let line = |id| format!("server.{id}={}:388{id}\n", free_addr());
    let servers = line(1) + &line(2);
    let [(first, http), (second, _)] = [1, 2].map(|id| {
        let http = free_addr();
        let port = http.port();
        let lines = format!("readonlymode.enabled=true\nadmin.serverPort={port}\n{servers}");
        (Site::member(id, &lines), http)
    });
    let server = first.spawn();
    while server.ask("ruok") != "imok" {
        std::thread::yield_now();
    }
    while get(http, "/healthz").0 != 200 {}
    let expected = json!({"command": "srvr", "error": NOT_SERVING});
    assert_eq!(command(http, "srvr"), expected);
    assert_eq!(command(http, "gtmk")["tracemask"], 306);
    assert_eq!(command(http, "zabstate")["zabstate"], "");

    let other = second.start();
    server.wait();
    let (_, text) = get(http, "/commands/srvr");
    assert!(text.contains("\n    \"server_state\" : \""), "{text}");
    let conf = server.ask("conf");
    assert!(conf.contains("\nelectionPort=3881\n") && conf.contains("\nversion="));
    let state = command(http, "zabstate");
    assert_eq!(state["zabstate"], "broadcast");
    assert_eq!(state["election_address"]["one"], "127.0.0.1:3881");
    let voter = &command(http, "voting_view")["current_config"]["2"];
    assert_eq!(voter["election_addresses"], json!(["127.0.0.1:3882"]));

    drop(other);
    while server.ask("isro") != "ro" {
        std::thread::yield_now();
    }
    for (name, pointer, expected) in [
        ("isro", "/read_only", json!(true)),
        ("ruok", "/error", json!(null)),
        ("srvr", "/server_stats/server_state", json!("read-only")),
        ("stat", "/secure_connections", json!([])),
        ("wchs", "/num_paths", json!(0)),
        ("lead", "/error", json!("server is not initialized")),
        ("voting_view", "/current_config", json!({})),
        ("zabstate", "/zabstate", json!("")),
    ] {
        let response = command(http, name);
        assert_eq!(response.pointer(pointer), Some(&expected), "{response}");
    }
    assert!(server.ask("conf").ends_with("peerType=0\n"));
    assert_eq!(run(&["status", &first.cfg()]).0, Some(1));
}

#[test]
fn without_a_quorum_a_restarted_voter_has_no_mode_and_an_empty_one_reports_why() {
    let all = hosts::<3>();
    bootstrap(&all, "readonlymode.enabled=true");
    kill_all(&all);
    let [intact, empty, _] = &all;
    empty.wipe();
    for host in [intact, empty] {
        host.start();
        wait_until("an open port", || host.ask("ruok") == "imok");
        assert_eq!(host.ask("isro"), "null");
        for word in ["srvr", "stat"] {
            assert!(host.ask(word).starts_with(NOT_SERVING), "{word}");
            assert_eq!(command(host.admin, word)["error"], NOT_SERVING);
        }
    }
    for (host, value) in [(intact, 0), (empty, 1)] {
        let (_, metrics) = get(host.admin, "/metrics");
        let line = format!("awaits_admission {value}");
        assert!(metrics.contains(&line), "{metrics}");
    }
    assert_eq!(command(empty.admin, "ruok")["error"], json!(null));
    let (code, text) = intact.run("status", &[]);
    assert!(
        code == Some(1) && text.contains("server 2: this server is empty"),
        "{text}"
    );

    start_all(&all[2..]);
    wait_until("a mode", || empty.ask("srvr").contains("Mode: "));
    assert_nodes(&all, &["data"]);
}

#[test]
fn only_member_is_a_leader_unless_standalone_mode_is_enabled() {
    for (is_enabled, mode) in [(true, "standalone"), (false, "leader")] {
        let line = format!("server.1={}:1", free_addr());
        let site = Site::member(1, &format!("standaloneEnabled={is_enabled}\n{line}"));
        let srvr = site.start().ask("srvr");
        assert!(srvr.contains(&format!("Mode: {mode}\n")), "{srvr}");
    }
}

#[cfg_attr(not(target_os = "linux"), ignore = "needs /dev/full")]
#[test]
fn failed_write_of_the_output_is_an_error() {
    let site = Site::new("");
    let cfg = site.cfg();
    for arguments in [&["--version"][..], &["check", &cfg], &["status", &cfg]] {
        let full = std::fs::File::create("/dev/full").expect("opens");
        let output = gamekeeper(arguments).stdout(full).output().expect("runs");
        let text = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{arguments:?}: {text}");
        assert!(text.contains("standard output: No space"), "{text}");
    }
}
