//! What follows from the transaction that attaches a session to a connection.
//!
//! * `SessionLease`: no client is granted a longer timeout than the log has, and that timeout never falls,
//!   because a lease may rest on it. A server that has applied a move serves no other connection of the session.
//! * `RequestOrder`: every write comes from the connection that owns the session at that zxid. A server that
//!   installs a snapshot keeps no connection, because it cannot know which of its writes to resend.
//! * `CompleteClose`: a session is not attached or written to once its close has begun.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::{Invariant, Scope};
use crate::model::cluster::ClusterModel;
use crate::model::connections::Grant;
use crate::model::observation::{Commit, Fact, FactKind, Observation};
use crate::model::per_server::PerServer;
use gamekeeper_core::base::{Event, SessionId, SessionOwner, Zxid};
use gamekeeper_core::txn::{Txn, TxnHeader};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
struct Attachments {
    sessions: BTreeMap<SessionId, Attachment>,
    /// Every attachment but the first of each session, in zxid order.
    moves: Vec<(Zxid, SessionId)>,
    processes: PerServer<Progress>,
}

/// The last committed `CreateSession` of a session.
struct Attachment {
    zxid: Zxid,
    /// Zero once a close in batches has begun.
    timeout_ms: u64,
    owner: Option<SessionOwner>,
    /// The xids of the owner's requests. A hostile client may repeat one.
    xids: BTreeSet<i32>,
}

/// What remains to be checked of one process. The model learns of a step's commits only when its
/// outputs are executed, so that waits for the next step.
#[derive(Default)]
struct Progress {
    checked_moves: usize,
    grants: Vec<Grant>,
}

inventory::submit!(
    Registration::new::<Attachments>(
        &[
            Invariant::SessionLease,
            Invariant::CompleteClose,
            Invariant::RequestOrder
        ],
        Lifetime::Run,
        &[
            FactKind::Started,
            FactKind::StepBegan,
            FactKind::Request,
            FactKind::Response,
            FactKind::Committed,
            FactKind::Event
        ]
    )
    .with_topics(&[])
);

impl Check for Attachments {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let server = seen.server();
        let connections = &model.process(seen).connections;
        match seen.fact {
            Fact::Started(_) => *self.processes.or_default(server) = Progress::default(),
            Fact::StepBegan(step) => {
                self.check_grants(seen, findings);
                self.check_moves(seen, step.before.applied, model, findings);
            }
            Fact::Request { conn, frame, .. } => {
                if let Some(header) = frame.header
                    && let Some(grant) = connections.get(conn).and_then(|known| known.grant)
                    && let Some(attachment) = self.sessions.get_mut(&grant.session)
                    && attachment.owner == Some(SessionOwner { server, conn })
                {
                    attachment.xids.insert(header.xid);
                }
            }
            Fact::Response { conn, frame, .. } if frame.connect.is_some() => {
                let grant = connections.grant(conn).filter(|grant| !grant.is_read_only);
                self.processes.or_default(server).grants.extend(grant);
            }
            Fact::Committed(Commit { header, txn, .. }) => match *txn {
                Txn::CreateSession {
                    timeout_ms, owner, ..
                } => self.attach(seen, header, timeout_ms as u64, owner, findings),
                Txn::CloseSession { .. } => _ = self.sessions.remove(&header.session),
                _ => self.check_write(seen, header, model, findings),
            },
            Fact::Event(Event::SnapshotInstalled { zxid, .. }) => {
                let found = connections.served().keys().next().map(|conn| {
                    seen.cite(format!(
                        "still serves {conn:?}, although it has installed a snapshot at zxid {zxid}"
                    ))
                });
                findings.forbid(Invariant::RequestOrder, found);
            }
            _ => {}
        }
    }
}

impl Attachments {
    fn attach(
        &mut self,
        seen: &Observation<'_>,
        &TxnHeader { session, zxid, .. }: &TxnHeader,
        timeout_ms: u64,
        owner: Option<SessionOwner>,
        findings: &mut Findings,
    ) {
        let next = Attachment {
            zxid,
            timeout_ms,
            owner,
            xids: BTreeSet::new(),
        };
        let previous = self.sessions.insert(session, next);
        let Some(previous_ms) = previous.map(|previous| previous.timeout_ms) else {
            return;
        };
        if timeout_ms == 0 {
            return;
        }
        self.moves.push((zxid, session));
        let what = || {
            format!(
                "commits an attachment of session {:#x} at zxid {zxid}",
                session.0
            )
        };
        let rollback = findings.outside(Scope::FaultModel);
        findings.require_unless(Invariant::CompleteClose, rollback, previous_ms > 0, || {
            seen.cite(what() + ", although its close has begun")
        });
        findings.require(Invariant::SessionLease, timeout_ms >= previous_ms, || {
            let change =
                format!(", which lowers its timeout from {previous_ms} to {timeout_ms} ms");
            seen.cite(what() + &change)
        });
    }

    fn check_write(
        &self,
        seen: &Observation<'_>,
        header: &TxnHeader,
        model: &ClusterModel,
        findings: &mut Findings,
    ) {
        let TxnHeader { session, zxid, .. } = *header;
        if session == SessionId::NONE {
            return;
        }
        let what = || format!("commits a write of session {:#x} at zxid {zxid}", session.0);
        let rollback = findings.outside(Scope::FaultModel);
        let attachment = self.sessions.get(&session);
        let has_ended = match attachment {
            Some(attachment) => attachment.timeout_ms == 0,
            None => model.sessions().ended_ns.contains_key(&session),
        };
        findings.require_unless(Invariant::CompleteClose, rollback, !has_ended, || {
            seen.cite(what() + ", although its close has begun")
        });
        if let Some(attachment) = attachment
            && let Some(SessionOwner { server, conn }) = attachment.owner
        {
            let is_owners = attachment.xids.contains(&header.cxid);
            findings.require_unless(Invariant::RequestOrder, rollback, is_owners, || {
                seen.cite(format!(
                    "{}, but its owner, {conn:?} of server {server}, has not sent xid {}",
                    what(),
                    header.cxid
                ))
            });
        }
    }

    fn check_grants(&mut self, seen: &Observation<'_>, findings: &mut Findings) {
        while let Some(grant) = self.processes.or_default(seen.server()).grants.pop() {
            if let Some(&Attachment { timeout_ms, .. }) = self.sessions.get(&grant.session)
                && timeout_ms > 0
            {
                let is_covered = grant.timeout_ms <= timeout_ms;
                findings.require(Invariant::SessionLease, is_covered, || {
                    seen.cite(format!(
                        "has granted session {:#x} a timeout of {} ms, but the log has {timeout_ms} ms",
                        grant.session.0, grant.timeout_ms
                    ))
                });
            }
        }
    }

    fn check_moves(
        &mut self,
        seen: &Observation<'_>,
        applied: Zxid,
        model: &ClusterModel,
        findings: &mut Findings,
    ) {
        let server = seen.server();
        let checked = &mut self.processes.or_default(server).checked_moves;
        while let Some(&(zxid, session)) = self.moves.get(*checked)
            && zxid <= applied
        {
            *checked += 1;
            // A later move is checked in its turn, and may have made an open connection the owner.
            let latest = self.sessions.get(&session).filter(|last| last.zxid == zxid);
            let Some(owner) = latest.and_then(|latest| latest.owner) else {
                continue;
            };
            let served = model.process(seen).connections.served();
            let kept = served.iter().find(|&(&conn, grant)| {
                grant.session == session
                    && !grant.is_read_only
                    && owner != SessionOwner { server, conn }
            });
            let found = kept.map(|(conn, _)| {
                seen.cite(format!(
                    "still serves {conn:?}, although it has applied the move of its session {:#x} at zxid {zxid}",
                    session.0
                ))
            });
            findings.forbid(Invariant::SessionLease, found);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::sessions::testing::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::{ConnId, ServerId};
    use gamekeeper_core::proto::Request;
    use gamekeeper_core::server::Output;

    fn attach(script: &mut Script, server: u16, conn: ConnId) -> Zxid {
        let server = ServerId(server);
        let txn = Txn::CreateSession {
            timeout_ms: 30_000,
            password: None,
            owner: Some(SessionOwner { server, conn }),
        };
        script.commit(1, SESSION, &txn)
    }

    /// Commits a write with xid 0.
    fn write(script: &mut Script) {
        script.commit(1, SESSION, &Txn::Delete { path: "/a".into() });
    }

    #[test]
    fn timeout_in_the_log_never_falls() {
        let (mut script, _) = client_of_follower(Invariant::SessionLease);
        script.open_session(1, SESSION, 40_000);
        script.assert_holds(Invariant::SessionLease);
        script.open_session(1, SESSION, 39_999);
        script.assert_violates(Invariant::SessionLease);
    }

    #[test]
    fn granted_timeout_is_in_the_log() {
        let (mut script, _) = client_of_follower(Invariant::SessionLease);
        script.emit(2, &[]);
        script.assert_holds(Invariant::SessionLease);
        script.connect(3, SESSION, 30_001);
        script.emit(3, &[]);
        script.assert_violates(Invariant::SessionLease);
    }

    #[test]
    fn applying_a_move_closes_the_previous_connection() {
        let apply_move = |outputs: fn(ConnId) -> Vec<Output>| {
            let (mut script, conn) = client_of_follower(Invariant::SessionLease);
            let zxid = attach(&mut script, 3, conn);
            script.emit(2, &outputs(conn));
            script.event(2, delivered(zxid, 0));
            script.emit(2, &[]);
            script
        };
        apply_move(|conn| vec![client_close(conn)]).assert_holds(Invariant::SessionLease);
        apply_move(|_| Vec::new()).assert_violates(Invariant::SessionLease);
    }

    #[test]
    fn write_comes_from_the_owner() {
        let (mut script, conn) = client_of_follower(Invariant::RequestOrder);
        attach(&mut script, 2, conn);
        script.request(2, conn, 0, &Request::delete("/a", -1), &[]);
        write(&mut script);
        script.assert_holds(Invariant::RequestOrder);
        attach(&mut script, 3, conn);
        script.request(2, conn, 0, &Request::delete("/a", -1), &[]);
        write(&mut script);
        script.assert_violates(Invariant::RequestOrder);
    }

    #[test]
    fn installing_a_snapshot_closes_all_connections() {
        let (mut script, _) = client_of_follower(Invariant::RequestOrder);
        let installed = Event::SnapshotInstalled {
            zxid: z(1, 1),
            digest: 0,
        };
        script.event(3, installed.clone());
        script.assert_holds(Invariant::RequestOrder);
        script.event(2, installed);
        script.assert_violates(Invariant::RequestOrder);
    }

    #[test]
    fn session_gets_nothing_once_its_close_has_begun() {
        type Action = fn(&mut Script);
        let mark: Action = |script| script.open_session(1, SESSION, 0);
        let expire: Action = |script| script.expire_session(1, SESSION);
        let reattach: Action = |script| script.open_session(1, SESSION, 30_000);
        for (close, next) in [(mark, reattach), (mark, write), (expire, write)] {
            let (mut script, _) = client_of_follower(Invariant::CompleteClose);
            next(&mut script);
            close(&mut script);
            script.assert_holds(Invariant::CompleteClose);
            next(&mut script);
            script.assert_violates(Invariant::CompleteClose);
        }
    }
}
