//! Voters that return with an empty disk.

use crate::deployment::{assert_nodes, bootstrap, hosts, lines, start_all, wait_until};
use crate::free_addr::free_addr;
use crate::operator::get;
use std::io::ErrorKind;
use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

#[test]
fn a_rollout_that_waits_only_for_ruok_keeps_the_data() {
    let all = hosts::<3>();
    bootstrap(&all, "");
    for host in &all {
        host.kill();
        host.wipe();
        host.start();
        wait_until("imok", || host.ask("ruok") == "imok");
        assert!(host.read("log").contains("role=follower"));
    }
    assert_nodes(&all, &["data"]);
}

#[test]
fn a_replacement_passes_no_probe_until_it_is_admitted() {
    assert_passes_no_probe_for(Duration::from_millis(10));
}

/// A server without a leader otherwise notifies systemd after 3 s.
#[test]
#[ignore = "slow: cargo test --workspace -- --ignored systemd_waits_for_the_admission_of_a_replacement"]
fn systemd_waits_for_the_admission_of_a_replacement() {
    assert_passes_no_probe_for(Duration::from_secs(4));
}

/// Replaces a disk while the ensemble has no quorum, and restores the quorum after `wait`.
fn assert_passes_no_probe_for(wait: Duration) {
    let all = hosts::<3>();
    bootstrap(&all, "");
    let [empty, stopped, _] = &all;
    empty.kill();
    stopped.kill();
    empty.wipe();
    let secure = free_addr();
    empty.configure(&lines(&all), &empty.secure_port_settings(secure));
    let socket = empty.path("notify");
    let systemd = UnixDatagram::bind(&socket).expect("a new socket");
    empty.start_with(|command| command.env("NOTIFY_SOCKET", socket));

    empty.wait_log("keeps its client port closed");
    systemd.set_read_timeout(Some(wait)).expect("is not zero");
    let mut message = [0; 100];
    let early = systemd.recv(&mut message).map_err(|error| error.kind());
    assert_eq!(early, Err(ErrorKind::WouldBlock));
    for port in [empty.clients, secure] {
        assert!(TcpStream::connect(port).is_err(), "{port}");
    }
    for (path, status) in [("/commands/ruok", 503), ("/readyz", 503), ("/healthz", 200)] {
        assert_eq!(get(empty.admin, path).0, status, "{path}");
    }

    start_all(&all[1..2]);
    wait_until("imok", || empty.ask("ruok") == "imok");
    assert!(TcpStream::connect(secure).is_ok());
    assert_nodes(&all, &["data"]);
    let length = systemd.recv(&mut message).expect("a message");
    assert_eq!(message[..length].trim_ascii_end(), b"READY=1");
}
