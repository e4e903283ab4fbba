//! `clientPortListenBacklog`, as the kernel applies it.

use crate::deployment::{RECONFIG, hosts, wait_until};
use crate::free_addr::free_addr;
use rcgen::generate_simple_self_signed;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;
use std::{fs, iter};

/// Connects to a paused server until the kernel drops a request. Linux queues one connection more than
/// the backlog.
fn measure_backlog(addr: SocketAddr) -> usize {
    let connect = || TcpStream::connect_timeout(&addr, Duration::from_millis(500)).ok();
    let queued = Vec::from_iter(iter::from_fn(connect).take(500));
    queued.len() - 1
}

#[test]
fn the_backlog_applies_to_both_client_ports_and_survives_a_reconfiguration() {
    let [mut host] = hosts();
    let own = generate_simple_self_signed([]).expect("signs");
    let keys = host.path("keys.pem");
    fs::write(&keys, own.signing_key.serialize_pem() + &own.cert.pem()).expect("writes");
    let secure = free_addr();
    let settings = format!(
        "{RECONFIG}\nclientPortListenBacklog=20\nsecureClientPort={}\nssl.clientAuth=none\n\
         ssl.keyStore.location={}",
        secure.port(),
        keys.display()
    );
    host.configure(&host.line(), &settings);
    host.start();
    host.wait_ready();
    assert!(host.ask("conf").contains("clientPortListenBacklog=20\n"));
    let moved = free_addr();
    let line = host.line();
    host.reconfig(
        &line.replace(&host.clients.to_string(), &moved.to_string()),
        "",
    );
    host.clients = moved;
    wait_until("the port to move", || host.serves());
    host.pause();
    assert_eq!([moved, secure].map(measure_backlog), [20, 20]);
}

#[test]
fn a_backlog_above_the_limit_of_the_kernel_is_reported() {
    let [host] = hosts();
    host.configure("", "clientPortListenBacklog=2147483647");
    let (code, text) = host.run("check", &[]);
    assert!(
        code == Some(0) && text.contains("raise net.core.somaxconn"),
        "{text}"
    );
}
