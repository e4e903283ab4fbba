//! Clients can use the memory that is free, and idle clients hold little of it.

use crate::binary::Site;
use gamekeeper_core::proto::{ErrorCode, OpCode};
use std::io::{self, Read, Write};
use std::net::TcpStream;

/// A blocking client, which does not read while it writes. If it deadlocks, its session expires and
/// the write fails.
struct BlockingClient(TcpStream);

fn with_length(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

impl BlockingClient {
    fn connect(site: &Site) -> BlockingClient {
        let mut client = BlockingClient(TcpStream::connect(site.clients).expect("connects"));
        let timeout_ms = 60_000_i32.to_be_bytes();
        let request = [&[0; 12][..], &timeout_ms, &[0; 8], &with_length(&[0; 16])].concat();
        client.0.write_all(&with_length(&request)).expect("sends");
        client.frame();
        client
    }

    fn send(&mut self, op: OpCode, path: &str, rest: &[u8]) -> io::Result<()> {
        let header = [1, op.to_wire()].map(i32::to_be_bytes).concat();
        let request = [&header, &with_length(path.as_bytes()), rest].concat();
        self.0.write_all(&with_length(&request))
    }

    /// Sends a write of 900 KB to the root, which succeeds only at this version.
    fn set_root(&mut self, version: i32) {
        let rest = [&with_length(&vec![0; 900_000])[..], &version.to_be_bytes()].concat();
        self.send(OpCode::SetData, "/", &rest).expect("sends");
    }

    fn frame(&mut self) -> Vec<u8> {
        let mut length = [0; 4];
        self.0.read_exact(&mut length).expect("gets a response");
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        self.0.read_exact(&mut frame).expect("gets all of it");
        frame
    }

    /// Reads a response, and returns whether it has this code.
    fn receives(&mut self, code: ErrorCode) -> bool {
        self.frame()[12..16] == code.to_wire().to_be_bytes()
    }
}

fn site(budget_mib: usize) -> Site {
    let bytes = budget_mib << 20;
    Site::new(&format!(
        "gamekeeper.memoryBudgetBytes={bytes}\nmaxClientCnxns=0\nmaxSessionTimeout=60000"
    ))
}

#[test]
fn a_client_that_does_not_read_while_it_writes_gets_all_responses() {
    let site = site(256);
    let _server = site.start();
    let mut client = BlockingClient::connect(&site);
    client.set_root(0);
    // Both directions exceed the kernel's buffers.
    for _ in 0..60 {
        client.send(OpCode::GetData, "/", &[0]).expect("sends");
    }
    for version in 1..=60 {
        client.set_root(version);
    }
    assert!((0..121).all(|_| client.receives(ErrorCode::Ok)));
}

#[test]
fn the_watches_of_one_client_get_13_sixteenths_of_their_cap() {
    let site = site(32);
    let _server = site.start();
    let mut client = BlockingClient::connect(&site);
    let watches = (0..20).take_while(|n| {
        let path = format!("/{n}{}", "w".repeat(1_000_000));
        client.send(OpCode::Exists, &path, &[1]).expect("sends");
        client.receives(ErrorCode::NoNode)
    });
    assert_eq!(watches.count(), 13);
}

#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
#[test]
fn idle_clients_do_not_keep_the_buffers_of_their_requests() {
    let site = site(96);
    let server = site.start();
    let before = server.peak_kib();
    let mut clients = Vec::new();
    for _ in 0..100 {
        let mut client = BlockingClient::connect(&site);
        // The write fails, so that the log takes no memory.
        client.set_root(7);
        assert!(client.receives(ErrorCode::BadVersion));
        clients.push(client);
    }
    let growth = server.peak_kib() - before;
    assert!(growth < 45 << 10, "{growth} KiB after requests of 90 MB");
}
