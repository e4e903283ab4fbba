//! `WatchRejection`: a server rejects a watch only at a memory limit, and reports that limit.
//!
//! The check counts watches from the frames between the server and its clients, so it does not
//! depend on the server's accounting. The count is an upper bound, because it includes the requests
//! that have no response yet.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::connections::{Connection, PendingRequest};
use crate::model::frames::ServerFrame;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::model::process::Process;
use gamekeeper_core::base::event::Notice;
use gamekeeper_core::base::{ConnId, Event, Limit, Offender};
use gamekeeper_core::proto::{
    AddWatchMode, ErrorCode, EventType, OpCode, ReadRequest, Request, WatcherEvent, WatcherType,
};
use gamekeeper_core::server::{Input, Output};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most that a connection's watches on one path may cost in addition to the path, in bytes.
const OVERHEAD_BYTES: usize = 220;
/// The same if one of the watches is recursive.
const RECURSIVE_OVERHEAD_BYTES: usize = 290;
/// The kinds of watches, as bits.
const DATA: u8 = 1;
const CHILD: u8 = 2;
const PERSISTENT: u8 = 4;
const RECURSIVE: u8 = 8;

#[derive(Default)]
struct Watches {
    conns: BTreeMap<ConnId, Watcher>,
    /// The closed connections whose watches the server may not have freed yet.
    unfreed: Vec<ConnId>,
}

inventory::submit!(
    Registration::new::<Watches>(
        &[Invariant::WatchRejection],
        Lifetime::Process,
        &[
            FactKind::Input,
            FactKind::Request,
            FactKind::Response,
            FactKind::Output,
            FactKind::StepEnded
        ]
    )
    .with_topics(&[])
);

impl Check for Watches {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let process = model.process(seen);
        match seen.fact {
            Fact::Input(Input::ClientOpened { conn, .. }) => {
                _ = self.conns.insert(*conn, Watcher::default())
            }
            Fact::Input(Input::ClientClosed { conn })
            | Fact::Output(_, Output::ClientClose { conn, .. }) => self.unfreed.push(*conn),
            Fact::Request { conn, frame, .. } => {
                let watches = frame.request().map(watches_of).unwrap_or_default();
                if !watches.is_empty()
                    && let Some(watcher) = self.conns.get_mut(&conn)
                {
                    watcher
                        .requested
                        .insert(process.connections[conn].frames_received, watches);
                }
            }
            Fact::Response { conn, frame, .. } => {
                let Some(watcher) = self.conns.get_mut(&conn) else {
                    return;
                };
                if let Some(event) = frame.notification() {
                    watcher.fire(event);
                } else if !watcher.requested.is_empty()
                    && let Some(verdict) = watcher.respond(&process.connections[conn], frame)
                {
                    findings.forbid(
                        Invariant::WatchRejection,
                        verdict.err().map(|what| seen.cite(what)),
                    );
                }
            }
            Fact::Output(
                _,
                Output::Event(Event::Notice(Notice::LimitExceeded(Limit::WatchMemory, client))),
            ) => {
                let found = self.check_limit(*client, process);
                findings.forbid(Invariant::WatchRejection, found.map(|what| seen.cite(what)));
            }
            Fact::StepEnded(step) if step.input.is_some() => {
                while !process.last_step.service.is_freeing_watches
                    && let Some(conn) = self.unfreed.pop()
                {
                    self.conns.remove(&conn);
                }
            }
            _ => {}
        }
    }
}

impl Watches {
    /// An address must leave as much free as it holds, up to an eighth of the cap. A connection must
    /// leave up to another sixteenth.
    fn check_limit(&mut self, client: Offender, process: &Process) -> Option<String> {
        let mut by_address = BTreeMap::new();
        for (conn, watcher) in &self.conns {
            let connection = &process.connections[*conn];
            *by_address.entry(connection.addr.ip()).or_insert(0) += watcher.bytes();
        }
        let all: usize = by_address.values().sum();
        let limits = process.config().zab.limits.watches;
        let mut is_justified = false;
        for (conn, watcher) in &mut self.conns {
            let connection = &process.connections[*conn];
            let is_named = client == Offender::Address(connection.addr)
                || Some(client)
                    == connection
                        .grant
                        .map(|grant| Offender::Session(grant.session));
            let margin =
                by_address[&connection.addr.ip()].min(limits.bytes / 8) + limits.bytes / 16;
            if is_named && all + margin > limits.bytes {
                watcher.rejections += 1;
                is_justified = true;
            }
        }
        (!is_justified).then(|| {
            format!(
                "rejects a watch of {client:?}, whose connection and address are within their \
                 limits; all watches take at most {all} of {} bytes",
                limits.bytes
            )
        })
    }
}

/// The watches of one connection: each path with its kinds of watches.
#[derive(Default)]
struct Watcher {
    watches: BTreeMap<Arc<str>, u8>,
    /// Those that each pending request adds or removes, by the request's number.
    requested: BTreeMap<u64, Vec<(Arc<str>, u8)>>,
    /// The justified rejections whose responses have not been sent yet.
    rejections: usize,
}

impl Watcher {
    fn bytes(&self) -> usize {
        let requested = self
            .requested
            .values()
            .flatten()
            .map(|(path, kinds)| (path, kinds));
        let overhead = |kinds: u8| {
            if kinds & RECURSIVE == 0 {
                OVERHEAD_BYTES
            } else {
                RECURSIVE_OVERHEAD_BYTES
            }
        };
        requested
            .chain(&self.watches)
            .map(|(path, kinds)| path.len() + overhead(*kinds))
            .sum()
    }

    fn remove(&mut self, path: &str, kinds: u8) {
        if let Some(left) = self.watches.get_mut(path) {
            *left &= !kinds;
            if *left == 0 {
                self.watches.remove(path);
            }
        }
    }

    fn fire(&mut self, event: &WatcherEvent) {
        let fired = match event.kind {
            EventType::NodeDeleted => DATA | CHILD,
            EventType::NodeChildrenChanged => CHILD,
            _ => DATA,
        };
        self.remove(&event.path, fired);
    }

    /// Records a frame for the client. Returns a verdict if it responds to a request for a watch.
    fn respond(
        &mut self,
        connection: &Connection,
        frame: &ServerFrame<'_>,
    ) -> Option<Result<(), String>> {
        let PendingRequest {
            number, xid, op, ..
        } = connection.answered?;
        let watches = self.requested.remove(&number)?;
        let op = op?;
        match (op, ErrorCode::from_wire(frame.header?.err)?) {
            (OpCode::RemoveWatches, ErrorCode::Ok) => {
                for (path, kinds) in watches {
                    self.remove(&path, kinds);
                }
            }
            (_, ErrorCode::Ok) | (OpCode::Exists, ErrorCode::NoNode) => {
                for (path, kinds) in watches {
                    *self.watches.entry(path).or_default() |= kinds;
                }
            }
            (_, ErrorCode::QuotaExceeded) if self.rejections == 0 => {
                let session = connection.grant?.session;
                return Some(Err(format!(
                    "rejects the watch of {op:?} (session {session}, xid {xid}) without reporting \
                     a limit"
                )));
            }
            (_, ErrorCode::QuotaExceeded) => self.rejections -= 1,
            _ => {}
        }
        (op != OpCode::RemoveWatches).then_some(Ok(()))
    }
}

fn watches_of(request: &Request) -> Vec<(Arc<str>, u8)> {
    match request {
        Request::Read(read) => {
            Vec::from_iter(watch_of(read).map(|(path, kinds)| (path.clone(), kinds)))
        }
        Request::SetWatches(lists) => [
            (&lists.data, DATA),
            (&lists.exist, DATA),
            (&lists.child, CHILD),
            (&lists.persistent, PERSISTENT),
            (&lists.recursive, RECURSIVE),
        ]
        .into_iter()
        .flat_map(|(paths, kind)| paths.iter().map(move |path| (path.clone(), kind)))
        .collect(),
        _ => Vec::new(),
    }
}

fn watch_of(read: &ReadRequest) -> Option<(&Arc<str>, u8)> {
    Some(match read {
        ReadRequest::Exists(read) | ReadRequest::GetData(read) if read.watch => (&read.path, DATA),
        ReadRequest::GetChildren(read) | ReadRequest::GetChildren2(read) if read.watch => {
            (&read.path, CHILD)
        }
        ReadRequest::AddWatch { path, mode } => match mode {
            AddWatchMode::Persistent => (path, PERSISTENT),
            AddWatchMode::PersistentRecursive => (path, RECURSIVE),
        },
        ReadRequest::RemoveWatches { path, kind } => match kind {
            WatcherType::Data => (path, DATA),
            WatcherType::Children => (path, CHILD),
            WatcherType::Persistent => (path, PERSISTENT),
            WatcherType::PersistentRecursive => (path, RECURSIVE),
            WatcherType::Any => (path, u8::MAX),
        },
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::Zxid;

    /// A client has the one watch for which the server has memory.
    fn watching() -> (Script, ConnId) {
        let mut script = Script::checking(Invariant::WatchRejection);
        script.restart(1, |config, _| config.zab.limits.watches.bytes = 300);
        let conn = script.connect(1, SESSION, 10_000);
        let granted = reply(conn, 1, Zxid::ZERO, ErrorCode::NoNode);
        script.request(1, conn, 1, &Request::exists("/a", true), &[granted]);
        (script, conn)
    }

    #[test]
    fn only_watches_that_have_not_fired_justify_a_rejection() {
        let (mut script, conn) = watching();
        let rejection = [
            Limit::WatchMemory.exceeded_by(Offender::Session(SESSION)),
            reply(conn, 2, Zxid::ZERO, ErrorCode::QuotaExceeded),
        ];
        script.request(1, conn, 2, &Request::exists("/b", true), &rejection);
        script.assert_holds(Invariant::WatchRejection);
        let created = WatcherEvent {
            kind: EventType::NodeCreated,
            path: "/a".into(),
        };
        let frame = created.frame(1);
        script.emit(1, &[Output::ClientSend { conn, frame }]);
        script.request(1, conn, 2, &Request::exists("/b", true), &rejection);
        script.assert_violates(Invariant::WatchRejection);
    }

    #[test]
    fn rejection_must_report_its_limit() {
        let (mut script, conn) = watching();
        let rejected = reply(conn, 2, Zxid::ZERO, ErrorCode::QuotaExceeded);
        script.request(1, conn, 2, &Request::exists("/b", true), &[rejected]);
        script.assert_violates(Invariant::WatchRejection);
    }
}
