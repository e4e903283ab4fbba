//! What a plan can make a running client do, in addition to its workload.

use crate::spec::WorkloadKind;
use gamekeeper_protocol::OpCode;
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use tokio::sync::mpsc;

/// The actions that may wait for a client that is busy.
const QUEUED_MAX: usize = 2;

/// It is displayed as the `action` of a `client-action` in a scenario file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClientAction {
    /// Sends a few requests, of which the first and about half of the others have this type.
    Burst(OpCode),
    /// Closes the connection, and moves the session to the next server.
    Disconnect,
    CloseSession,
}

impl ClientAction {
    /// Returns a burst for each type of request that an application sends within its session.
    pub fn bursts() -> Vec<ClientAction> {
        use OpCode::*;
        // The library sends the first four by itself, and only the operator changes the membership.
        let others = [
            Ping,
            Sasl,
            SetWatches,
            SetWatches2,
            CreateSession,
            CloseSession,
            Reconfig,
        ];
        request_types()
            .filter(|op| !others.contains(op))
            .map(ClientAction::Burst)
            .collect()
    }

    pub fn all() -> Vec<ClientAction> {
        let mut all = vec![ClientAction::Disconnect, ClientAction::CloseSession];
        all.extend(ClientAction::bursts());
        all
    }

    pub fn from_name(name: &str) -> Option<ClientAction> {
        ClientAction::all()
            .into_iter()
            .find(|action| action.to_string() == name)
    }

    /// False for the workloads whose own checks or sizes assume that a client does nothing else.
    pub fn suits(self, kind: WorkloadKind) -> bool {
        use WorkloadKind::*;
        match kind {
            Mix | Register | Sessions | Watches | Multi | Acls | Swarm | Reader | SyncReader
            | Changes => true,
            Standby => !matches!(self, ClientAction::Burst(_)),
            Lock | Bursts | Caches | ReadOnly | Logins | Members | Private | Hostile | Costly
            | Slow => false,
        }
    }
}

impl fmt::Display for ClientAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClientAction::Burst(op) => write!(f, "send {op:?}"),
            ClientAction::Disconnect => write!(f, "disconnect"),
            ClientAction::CloseSession => write!(f, "close session"),
        }
    }
}

/// The types of the frames that clients send. `CreateSession` stands for the handshake.
pub fn request_types() -> impl Iterator<Item = OpCode> {
    use OpCode::*;
    OpCode::ALL
        .iter()
        .copied()
        .filter(|op| ![Notification, Check, DeleteContainer, Error].contains(op))
}

/// Carries actions to the clients of a run, by their addresses. Clones share the clients.
#[derive(Clone, Debug, Default)]
pub struct ActionSender(Arc<Mutex<BTreeMap<IpAddr, Subscriber>>>);

#[derive(Debug)]
struct Subscriber {
    kind: WorkloadKind,
    queue: mpsc::Sender<ClientAction>,
}

impl ActionSender {
    /// Returns false if no client at this address can take the action.
    pub fn send(&self, address: IpAddr, action: ClientAction) -> bool {
        let clients = self.0.lock().expect("no holder of the lock panics");
        clients.get(&address).is_some_and(|client| {
            action.suits(client.kind) && client.queue.try_send(action).is_ok()
        })
    }

    /// A client without an address of its own receives nothing.
    pub(crate) fn subscribe(&self, address: Option<IpAddr>, kind: WorkloadKind) -> ActionReceiver {
        let (queue, receiver) = mpsc::channel(QUEUED_MAX);
        if let Some(address) = address {
            let mut clients = self.0.lock().expect("no holder of the lock panics");
            clients.insert(address, Subscriber { kind, queue });
        }
        ActionReceiver(receiver)
    }
}

pub(crate) struct ActionReceiver(mpsc::Receiver<ClientAction>);

impl ActionReceiver {
    pub(crate) async fn next(&mut self) -> ClientAction {
        match self.0.recv().await {
            Some(action) => action,
            None => std::future::pending().await,
        }
    }
}
