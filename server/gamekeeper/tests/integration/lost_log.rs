//! Members whose `dataLogDir` is lost or not mounted.

use crate::deployment::{Host, assert_nodes, hosts, kill_all, lines, start_all, wait_until};
use crate::free_addr::free_addr;
use crate::operator::get;
use std::fs;
use std::net::{TcpListener, TcpStream};

const WAITS: &str = "neither votes nor changes the files";

fn configure(host: &Host, lines: &str, log_dir: &str, settings: &str) {
    let log_dir = host.path(log_dir);
    host.configure(
        lines,
        &format!("dataLogDir={}\n{settings}", log_dir.display()),
    );
}

/// Starts servers that have their logs in `wal`, and creates the node `/data`.
fn start_with_logs(all: &[Host], lines: &str) {
    for host in all {
        configure(host, lines, "wal", "");
    }
    start_all(all);
    all[0].create("/data");
    assert_nodes(all, &["data"]);
}

fn ensemble() -> [Host; 3] {
    let all = hosts();
    start_with_logs(&all, &lines(&all));
    all
}

fn rename(host: &Host, from: &str, to: &str) {
    fs::rename(host.path(from), host.path(to)).expect("renames");
}

fn stop(host: &Host) {
    host.signal("-TERM");
    assert_eq!(host.wait_exit(), Some(0));
}

#[track_caller]
fn assert_start_fails(host: &Host, expected: &str) {
    host.start();
    assert_ne!(host.wait_exit(), Some(0));
    assert!(host.read("log").contains(expected));
}

#[test]
fn a_member_rejoins_without_its_log_and_then_rejects_the_old_one() {
    let all = ensemble();
    let host = &all[0];
    stop(host);
    rename(host, "wal", "old");
    start_all(&all[..1]);
    host.wait_log("the log is missing");
    host.kill();
    rename(host, "wal", "new");
    rename(host, "old", "wal");
    assert_start_fails(host, "outdated copy");
    rename(host, "wal", "old");
    rename(host, "new", "wal");
    start_all(&all[..1]);

    // Without server 3, the write needs the vote of server 1.
    all[2].kill();
    host.create("/later");
    assert_nodes(&all[..2], &["data", "later"]);
}

#[test]
fn a_rollout_that_waits_only_for_the_client_port_keeps_the_data() {
    let all = ensemble();
    for host in &all {
        stop(host);
        rename(host, "wal", "lost");
        host.start();
        wait_until("an open port", || TcpStream::connect(host.clients).is_ok());
        assert!(host.read("log").contains("role=follower"));
    }
    assert_nodes(&all, &["data"]);
}

#[test]
fn without_a_quorum_only_a_member_without_its_log_fails_probes() {
    let all = ensemble();
    let host = &all[0];
    kill_all(&all);
    let secure = free_addr();
    let tls = host.secure_port_settings(secure);
    configure(host, &lines(&all), "wal", &tls);
    rename(host, "wal", "lost");
    host.start();
    host.wait_log("keeps its client port closed");
    for port in [host.clients, secure] {
        assert!(TcpStream::connect(port).is_err(), "{port}");
    }
    for path in ["/commands", "/commands/ruok", "/commands/srvr", "/readyz"] {
        assert_eq!(get(host.admin, path).0, 503, "{path}");
    }
    for path in ["/healthz", "/metrics"] {
        assert_eq!(get(host.admin, path).0, 200, "{path}");
    }

    start_all(&all[1..]);
    host.wait_log("ready for connections");
    kill_all(&all);
    host.start();
    wait_until("imok", || host.ask("ruok") == "imok");
    assert!(TcpStream::connect(secure).is_ok());
    assert_eq!(get(host.admin, "/commands/ruok").0, 200);
}

#[test]
fn a_member_exits_if_its_client_port_is_taken_when_it_has_rejoined() {
    let all = ensemble();
    let host = &all[0];
    stop(host);
    rename(host, "wal", "lost");
    let taken = TcpListener::bind(host.clients).expect("binds");
    assert_start_fails(host, "cannot listen on");
    drop(taken);
    host.start();
    assert_nodes(&all, &["data"]);
}

#[test]
fn an_interrupted_replacement_of_the_log_is_repeated() {
    let all = ensemble();
    all[0].kill();
    let dir = all[0].path("wal/gamekeeper");
    let segment = "log.0000000000000001";
    fs::rename(dir.join(segment), dir.join(format!("{segment}.tmp"))).expect("renames");
    fs::write(dir.join("mark.tmp"), "").expect("writes");
    start_all(&all[..1]);
    assert_nodes(&all, &["data"]);
}

#[test]
fn a_majority_without_logs_changes_nothing_and_recovers_when_they_return() {
    let all = ensemble();
    all[2].kill();
    all[0].create("/later");
    stop(&all[0]);
    all[1].kill();
    let majority = [&all[0], &all[1]];
    let content = |host: &Host| (host.files(), host.read("data/gamekeeper/expected-log"));
    let before = majority.map(content);
    all[2].start();
    for host in majority {
        rename(host, "wal", "unmounted");
        host.start();
        host.wait_unready(WAITS);
        stop(host);
        host.start();
        host.wait_unready(WAITS);
    }
    kill_all(&all);
    assert!(majority.map(content) == before);
    for host in majority {
        assert!(!host.path("wal").exists());
        rename(host, "unmounted", "wal");
    }
    start_all(&all);
    assert_nodes(&all, &["data", "later"]);
}

#[test]
fn a_log_that_is_mounted_under_a_waiting_server_stays_valid() {
    let all = ensemble();
    let host = &all[0];
    kill_all(&all);
    rename(host, "wal", "unmounted");
    host.start();
    host.wait_unready(WAITS);
    rename(host, "unmounted", "wal");
    start_all(&all[1..]);
    assert_ne!(host.wait_exit(), Some(0));
    host.wait_log("a log has appeared");
    all[2].kill();
    host.start();
    assert_nodes(&all[..2], &["data"]);
}

#[test]
fn a_misconfigured_member_does_not_replace_its_log() {
    let all = ensemble();
    let host = &all[0];
    let lines = lines(&all);
    kill_all(&all);
    configure(host, &lines, "typo", "");
    assert_start_fails(host, "set dataLogDir accordingly");
    rename(host, "wal", "unmounted");
    configure(host, &lines, "wal", "datadir.autocreate=false");
    assert_start_fails(host, "are the right disks mounted?");
    configure(host, "", "wal", "");
    assert_start_fails(host, "are the right disks mounted?");
    configure(host, &lines, "wal", "");
    let (code, text) = host.run("recover", &["--accept-loss"]);
    assert_ne!(code, Some(0), "{text}");
    host.copy_disk_of(&all[1]);
    fs::remove_dir_all(all[1].path("wal")).expect("deletes");
    assert_start_fails(host, "belongs to server 2");
}

#[test]
fn an_observer_replaces_its_log_but_a_sole_voter_does_not() {
    let all = hosts::<2>();
    let observer = all[1].line().replace("participant", "observer");
    start_with_logs(&all, &format!("{}\n{observer}", all[0].line()));
    kill_all(&all);
    for host in &all {
        rename(host, "wal", "unmounted");
    }
    assert_start_fails(&all[0], "are the right disks mounted?");
    rename(&all[0], "unmounted", "wal");
    start_all(&all);
    assert_nodes(&all, &["data"]);
}
