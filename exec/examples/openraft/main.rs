//! A replicated register on `openraft`, built as its documentation describes, and its client.
//!
//! openraft allows `read_committed` to return nothing, as it does here. A leader that has
//! restarted can then serve a read before it has reapplied all entries that it had applied
//! before. With `--wait-for-recovery`, no read is stale.

mod network;
mod store;

use network::{Network, PORT, Peer, Request, Response, address, receive, send};
use openraft::type_config::async_runtime::watch::WatchReceiver;
use openraft::{BasicNode, Raft, ReadPolicy, SnapshotPolicy};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use std::{env, fmt, io};
use store::{LogStore, Value};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;

const USAGE: &str =
    "usage: openraft-register server ID [--wait-for-recovery] | client ID | health ID";
const SERVERS: u64 = 3;
const RECOVERY_TIMEOUT: Duration = Duration::from_millis(500);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const PAUSE_AFTER_SUCCESS: Duration = Duration::from_millis(100);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(10);

/// The command that replaces the value of the register.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct Set(u32);

impl fmt::Display for Set {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Reply;

openraft::declare_raft_types!(pub Config: D = Set, R = Reply);

#[derive(Clone)]
struct Server {
    raft: Raft<Config, Value>,
    value: Value,
    waits_for_recovery: bool,
}

impl Server {
    async fn accept(self, listener: TcpListener) {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(self.clone().serve(stream));
        }
    }

    async fn serve(self, mut stream: TcpStream) -> io::Result<()> {
        loop {
            let response = match receive(&mut stream).await? {
                Request::Append(rpc) => {
                    let result = self.raft.append_entries(rpc).await;
                    json!(result.map_err(|error| error.to_string()))
                }
                Request::Vote(rpc) => {
                    json!(self.raft.vote(rpc).await.map_err(|error| error.to_string()))
                }
                Request::Write(set) => json!(self.write(set).await),
                Request::Read => json!(self.read().await),
                Request::Leader => json!(self.raft.current_leader().await),
            };
            send(&mut stream, &response).await?;
        }
    }

    async fn write(&self, Set(value): Set) -> Response {
        match self.raft.client_write(Set(value)).await {
            Ok(_) => Response::Done(value),
            Err(error) if error.forward_to_leader().is_some() => Response::Rejected,
            Err(_) => Response::Unknown,
        }
    }

    async fn read(&self) -> Response {
        let raft = &self.raft;
        if self.waits_for_recovery
            && raft
                .wait_for_recovery(Some(RECOVERY_TIMEOUT))
                .await
                .is_err()
        {
            return Response::Rejected;
        }
        match raft.ensure_linearizable(ReadPolicy::ReadIndex).await {
            Ok(_) => Response::Done(self.value.get()),
            Err(_) => Response::Rejected,
        }
    }
}

/// Runs until openraft stops because of a disk error.
async fn run_server(id: u64, waits_for_recovery: bool) -> Result<(), Box<dyn Error>> {
    let config = openraft::Config {
        snapshot_policy: SnapshotPolicy::Never,
        ..openraft::Config::default()
    };
    let log = LogStore::open()?;
    let value = Value::default();
    let raft = Raft::new(
        id,
        Arc::new(config.validate()?),
        Network,
        log,
        value.clone(),
    )
    .await?;
    let node = |id| (id, BasicNode::new(address(id)));
    let nodes: BTreeMap<u64, BasicNode> = (1..=SERVERS).map(node).collect();
    // This fails if the cluster has already been bootstrapped.
    let _ = raft.initialize(nodes).await;
    let mut metrics = raft.metrics();
    let server = Server {
        raft,
        value,
        waits_for_recovery,
    };
    tokio::spawn(server.accept(TcpListener::bind(("0.0.0.0", PORT)).await?));
    let mut announced = None;
    loop {
        let now = metrics.borrow_and_update().clone();
        now.running_state?;
        if now.state.is_leader() && announced.replace(now.current_term) != Some(now.current_term) {
            println!("role=leader term={}", now.current_term);
        }
        metrics.changed().await?;
    }
}

/// Alternates between reads and writes of unique values, and prints the history.
async fn run_client(id: u32) -> Result<(), Box<dyn Error>> {
    let mut peers: Vec<Peer> = (1..=SERVERS).map(Peer::new).collect();
    let mut next = id * 1_000_000;
    let mut writes = true;
    loop {
        next += 1;
        let (f, request, argument) = if writes {
            ("write", Request::Write(Set(next)), Some(next))
        } else {
            ("read", Request::Read, None)
        };
        let record =
            |kind: &str, value| println!("{}", json!({"type": kind, "f": f, "value": value}));
        record("invoke", argument);
        match peers[0].call(&request, REQUEST_TIMEOUT).await {
            Ok(Response::Done(value)) => {
                record("ok", Some(value));
                writes = !writes;
                sleep(PAUSE_AFTER_SUCCESS).await;
                continue;
            }
            Ok(Response::Unknown) | Err(_) if writes => record("info", argument),
            Ok(Response::Rejected | Response::Unknown) | Err(_) => record("fail", argument),
        }
        // The client looks for the leader with reads, because every write with an unknown outcome
        // makes the history harder to check.
        writes = false;
        peers.rotate_left(1);
        sleep(PAUSE_AFTER_FAILURE).await;
    }
}

/// Succeeds if the server responds and knows a leader.
async fn check_health(id: u64) -> Result<(), Box<dyn Error>> {
    let leader: Option<u64> = Peer::new(id)
        .call(&Request::Leader, REQUEST_TIMEOUT)
        .await?;
    leader.ok_or("the server knows no leader")?;
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["server", id] => run_server(id.parse()?, false).await,
        ["server", id, "--wait-for-recovery"] => run_server(id.parse()?, true).await,
        ["client", id] => run_client(id.parse()?).await,
        ["health", id] => check_health(id.parse()?).await,
        _ => Err(USAGE.into()),
    }
}
