//! The little that the simulator reads from inside a server. Everything else it derives from inputs
//! and outputs, so that a confused server cannot excuse itself.

use crate::scenario::HealthProbe;
use gamekeeper_core::base::event::Role;
use gamekeeper_core::base::{FeatureLevel, Inventory, Mono, Now, SessionId, Zxid};
use gamekeeper_core::members::Configuration;
use gamekeeper_core::proto::{Acl, Id, OpCode};
use gamekeeper_core::replication::zab::Zab;
use gamekeeper_core::server::Server;
use gamekeeper_core::service::clients::conn::Conn;
use gamekeeper_core::service::clients::request_queue::Waiting;
use gamekeeper_core::service::database::Database;
use gamekeeper_core::service::proposer::Proposer;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::rundir::seconds;
use std::collections::BTreeMap;

/// The state of a server between two steps. Tests implement it without a server.
pub trait Internals {
    fn role(&self) -> Role;
    /// The last applied zxid.
    fn applied(&self) -> Zxid;
    fn applied_configuration(&self) -> Option<&Configuration>;
    /// The last configuration in the log.
    fn logged_configuration(&self) -> Option<&Configuration>;
    /// The feature level of the applied data.
    fn level(&self) -> FeatureLevel;
    fn service_state(&self) -> ServiceState;
    fn store_state(&self) -> StoreState;
    /// The bound on the work of the next step. There is none without a leader.
    fn work_max(&self) -> usize;
    fn passes(&self, probe: HealthProbe, now: Now) -> bool;
    fn inventory(&self, tables: Tables) -> Inventory;
    fn copy_database(&self) -> Database;
    fn has_session(&self, session: SessionId) -> bool;
    fn acl(&self, path: &str) -> Option<Vec<Acl>>;
    /// The identities of all connections of a session.
    fn identities(&self, session: SessionId) -> Vec<Id>;
    /// Each state in which a server delays requests, and whether this server is in it.
    fn stall_reasons(&self) -> [(&'static str, bool); STALL_REASONS];
    /// Describes what the oldest request of each session is waiting for.
    fn waiting(&self, now: Mono) -> BTreeMap<SessionId, String>;
    /// The failure of [`Server::check_invariants`], which costs about as much as a step.
    fn find_inconsistency(&self) -> Option<String>;
}

pub const STALL_REASONS: usize = 11;

#[derive(Clone, Copy, Debug, Default)]
pub struct ServiceState {
    /// The server accepts clients, with a leader or in read-only mode.
    pub is_serving: bool,
    pub is_read_only: bool,
    pub rejects_growth: bool,
    /// The server still has watches of closed connections, because it frees them in batches.
    pub is_freeing_watches: bool,
    /// The work of the last step, as `core` counts it.
    pub work: usize,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct StoreState {
    /// The end of the durable log.
    pub durable: Zxid,
    /// The last delivered zxid; `None` during recovery.
    pub delivered: Option<Zxid>,
    pub is_low: bool,
    pub is_snapshot_busy: bool,
    pub has_snapshot_space: bool,
}

/// A group of the tables that have entries for clients or for other servers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Tables {
    Connections,
    Leader,
    QueuedForLeader,
    Replication,
}

impl Internals for Server {
    fn role(&self) -> Role {
        Server::role(self)
    }

    fn applied(&self) -> Zxid {
        self.database().last_zxid()
    }

    fn applied_configuration(&self) -> Option<&Configuration> {
        self.database().configuration()
    }

    fn logged_configuration(&self) -> Option<&Configuration> {
        self.zab()?.configuration()
    }

    fn level(&self) -> FeatureLevel {
        self.database().lineage().level()
    }

    fn service_state(&self) -> ServiceState {
        ServiceState {
            is_serving: self.is_serving(),
            is_read_only: self.clients().is_read_only(),
            rejects_growth: self.service().rejects_growth(),
            is_freeing_watches: self.clients().watches().needs_clean_up(),
            work: self.service().meter().spent(),
        }
    }

    fn store_state(&self) -> StoreState {
        let store = self.replication().store();
        StoreState {
            durable: store.durable(),
            delivered: self.zab().map(Zab::delivered),
            is_low: store.is_low(),
            is_snapshot_busy: store.snapshot_busy(),
            has_snapshot_space: store.has_snapshot_space(),
        }
    }

    fn work_max(&self) -> usize {
        self.step_work_max()
    }

    fn passes(&self, probe: HealthProbe, now: Now) -> bool {
        match probe {
            HealthProbe::Port => self.zab().is_some_and(Zab::is_client_port_open),
            HealthProbe::Srvr => self.passes(HealthProbe::Port, now) && self.mode().is_some(),
            HealthProbe::Readyz => self.readiness(now).is_ok(),
        }
    }

    fn inventory(&self, tables: Tables) -> Inventory {
        match tables {
            Tables::Connections => self.clients().inventory(),
            Tables::Leader => self.proposer().map(Proposer::inventory).unwrap_or_default(),
            Tables::QueuedForLeader => self.clients().queued_for_leader(),
            Tables::Replication => self.replication_inventory(),
        }
    }

    fn copy_database(&self) -> Database {
        self.database().clone()
    }

    fn has_session(&self, session: SessionId) -> bool {
        self.database().sessions().contains(session)
    }

    fn acl(&self, path: &str) -> Option<Vec<Acl>> {
        Some(self.database().tree().get(path)?.acl().to_vec())
    }

    fn identities(&self, session: SessionId) -> Vec<Id> {
        self.clients()
            .conns()
            .filter(|connection| connection.session_id() == session)
            .flat_map(|connection| connection.identities.iter().cloned())
            .collect()
    }

    fn stall_reasons(&self) -> [(&'static str, bool); STALL_REASONS] {
        let clients = self.clients();
        let serves = self.role().serves();
        let leader = |holds: fn(&Proposer) -> bool| self.proposer().is_some_and(holds);
        let is_paused = leader(|proposer| proposer.is_paused);
        let waits_for_quota = leader(Proposer::waits_for_quota);
        let is_blocked = self
            .proposer()
            .is_some_and(|proposer| !proposer.may_propose(self.database()));
        [
            ("without a leader", !serves),
            (
                "making its clients wait until it has caught up with the leader",
                serves && clients.awaits_leader(),
            ),
            ("in read-only mode", clients.is_read_only()),
            ("shutting down", clients.is_stopping()),
            (
                "without credit to forward requests",
                serves && !clients.has_credit(),
            ),
            ("low on disk space", self.replication().store().is_low()),
            ("rejecting growth", self.service().rejects_growth()),
            ("paused for a leadership transfer", is_paused),
            ("waiting for a quota change to be applied", waits_for_quota),
            (
                "postponing a reconfig until servers have caught up",
                leader(|proposer| proposer.reconfigs.deadline().is_some()),
            ),
            (
                "at its limit of proposals",
                is_blocked && !is_paused && !waits_for_quota,
            ),
        ]
    }

    fn waiting(&self, now: Mono) -> BTreeMap<SessionId, String> {
        let describe = |conn: &Conn| Some((conn.session_id(), describe_wait(self, conn, now)?));
        self.clients().conns().filter_map(describe).collect()
    }

    fn find_inconsistency(&self) -> Option<String> {
        self.check_invariants().err().map(|error| error.to_string())
    }
}

/// Describes what the oldest request of a connection is waiting for, if there is a request.
fn describe_wait(server: &Server, c: &Conn, now: Mono) -> Option<String> {
    let request = c.queue.front()?;
    let place = match request.waiting {
        _ if c.queue.needs_capacity() => "for the client to read earlier responses",
        Waiting::Write(_) | Waiting::Sync { .. } if !server.role().serves() => "for a leader",
        Waiting::Write(_) | Waiting::Sync { .. } if c.in_fair_queue => {
            "for flow-control credit before it can be forwarded to the leader"
        }
        Waiting::Write(_) if !c.queue.has_write_in_flight() => "to be forwarded to the leader",
        Waiting::Write(_) => "to be committed and applied; it was forwarded to the leader",
        Waiting::Sync { upto: None, .. } => "for the leader's confirmation",
        Waiting::Sync { .. } => "for this server to apply the leader's last committed zxid",
        Waiting::Reconfigured => "for the final configuration",
        _ if c.queue.awaits_notifications() => "for earlier notifications to be sent",
        _ => "although nothing blocks it",
    };
    let op = OpCode::from_wire(request.op).map_or(request.op.to_string(), |op| format!("{op:?}"));
    Some(format!(
        "{op} (xid {}), first in a queue of {}, has waited {} {place}",
        request.xid,
        c.queue.len(),
        seconds(now.ms_since(request.received_at) * NS_PER_MS)
    ))
}
