//! `NothingLeft`: no table of a server has an entry whose owner is gone.
//!
//! The entries for connections, sessions and client addresses are checked at the end of a run, when the
//! workloads have finished. Those for links, peers, snapshot transfers and disk operations must end in
//! the same step as their owner. They are also checked whenever a link ends, because a later restart
//! would hide a leak. Which owners exist follows from the server's inputs and outputs.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::connections::Connection;
use crate::model::internals::{Internals, Tables};
use crate::model::links::Links;
use crate::model::messages::MessageKind;
use crate::model::observation::{Fact, FactKind, Observation, Step};
use crate::scenario::TIMEOUT_TICKS_MAX;
use crate::setup::exemption::Exemption;
use gamekeeper_core::base::limits::SESSIONLESS_CONN_MS_MAX;
use gamekeeper_core::base::{DiskToken, Event, LinkId, Owner};
use gamekeeper_core::server::{Input, Output};
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::rundir::Evidence;
use std::collections::BTreeSet;

#[derive(Default)]
struct NothingLeft {
    /// The last time at which the server had no leader.
    leaderless_ns: u64,
    /// The links on which the server has sent `SnapBegin`, but not `SnapEnd`.
    outgoing: BTreeSet<LinkId>,
    incoming: Option<Incoming>,
    disk_ops: BTreeSet<DiskToken>,
}

/// The stage of the leader's snapshot on a learner.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Incoming {
    Receiving(LinkId),
    /// The snapshot is complete, so it no longer depends on the link.
    Installing,
}

inventory::submit!(Registration::new::<NothingLeft>(
    &[Invariant::NothingLeft],
    Lifetime::Process,
    &[FactKind::StepEnded]
));

impl Check for NothingLeft {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let Fact::StepEnded(step) = seen.fact else {
            return;
        };
        if !step.server.role().serves() {
            self.leaderless_ns = seen.at_ns;
        }
        let process = model.process(seen);
        self.track(step, &process.links);
        let is_end = model.are_clients_gone() && step.input.is_some();
        if is_end {
            self.check_clients(seen, step.server, model, findings);
        }
        // A process that is stopping frees its state by exiting.
        if (is_end || process.links.has_closed_any()) && !process.is_stopping {
            let kept = self.find_in_replication(seen, step.server, &process.links);
            findings.forbid(Invariant::NothingLeft, kept);
        }
    }
}

impl NothingLeft {
    /// Follows the snapshot transfers and the disk operations through one step.
    fn track(&mut self, step: &Step<'_>, links: &Links) {
        match step.input {
            Some(Input::Disk(done)) => _ = self.disk_ops.remove(&done.token),
            // A message may still arrive on a link that the server has closed in an earlier step.
            Some(Input::LinkMessage { link, message }) if links.recent_peer(*link).is_some() => {
                match MessageKind::of(message) {
                    Some(MessageKind::SnapBegin) => {
                        self.incoming = Some(Incoming::Receiving(*link));
                    }
                    Some(MessageKind::SnapEnd)
                        if self.incoming == Some(Incoming::Receiving(*link)) =>
                    {
                        self.incoming = Some(Incoming::Installing);
                    }
                    _ => {}
                }
            }
            _ => {}
        }
        for output in step.outputs {
            match output {
                Output::Disk(request) => _ = self.disk_ops.insert(request.token),
                Output::LinkSend { link, message } => match MessageKind::of(message) {
                    Some(MessageKind::SnapBegin) => _ = self.outgoing.insert(*link),
                    Some(MessageKind::SnapEnd) => _ = self.outgoing.remove(link),
                    _ => {}
                },
                // A failed installation ends the role.
                Output::Event(Event::SnapshotInstalled { .. } | Event::Role(_)) => {
                    self.incoming = None;
                }
                _ => {}
            }
        }
    }

    fn find_in_replication(
        &self,
        seen: &Observation<'_>,
        server: &dyn Internals,
        links: &Links,
    ) -> Option<Evidence> {
        let exists = |link| links.get(link).is_some_and(|link| !link.is_closed);
        let is_incoming = self.incoming.is_some_and(|stage| match stage {
            Incoming::Receiving(link) => exists(link),
            Incoming::Installing => true,
        });
        let describe_if_gone = |(table, owner): (&str, Owner)| {
            let owner = match owner {
                Owner::Link(link) => (!exists(link)).then(|| "a link that has ended".into()),
                Owner::Peer(peer) => {
                    (!links.iter().any(|link| link.peer == peer && link.is_open()))
                        .then(|| format!("server {peer}, with which it has no link"))
                }
                Owner::OutgoingSnapshot(link) => (!exists(link) || !self.outgoing.contains(&link))
                    .then(|| "a snapshot that it no longer sends".into()),
                Owner::IncomingSnapshot => {
                    (!is_incoming).then(|| "a snapshot that it no longer receives".into())
                }
                Owner::DiskOp(token) => (!self.disk_ops.contains(&token))
                    .then(|| "a disk operation that is not in flight".into()),
                Owner::Conn(_) | Owner::Session(_) | Owner::Address(_) | Owner::None => {
                    Some("no peer, link or transfer".to_string())
                }
            }?;
            Some(seen.cite(format!("keeps an entry in `{table}` for {owner}")))
        };
        let entries = server.inventory(Tables::Replication).0;
        entries.into_iter().find_map(describe_if_gone)
    }

    fn check_clients(
        &self,
        seen: &Observation<'_>,
        server: &dyn Internals,
        model: &ClusterModel,
        findings: &mut Findings,
    ) {
        let process = model.process(seen);
        // An entry may stay until the longest timer of its connection has fired.
        let session_ms = (TIMEOUT_TICKS_MAX + 2) * process.config().zab.tick_ms;
        let linger_ns = (session_ms.max(SESSIONLESS_CONN_MS_MAX) + 1_000) * NS_PER_MS;
        let is_old = |ns: &u64| ns + linger_ns < seen.at_ns;
        let is_gone = |connection: &Connection| is_old(&connection.last_input_ns);
        let connections = &process.connections;
        let describe_if_gone = |(table, owner): (&str, Owner)| {
            let owner = match owner {
                Owner::Conn(conn) => connections
                    .get(conn)
                    .is_none_or(is_gone)
                    .then(|| format!("connection {}, whose client is gone", conn.0)),
                Owner::Address(addr) => connections
                    .iter()
                    .all(|connection| connection.addr.ip() != addr || is_gone(connection))
                    .then(|| format!("{addr}, which has no connection")),
                // A removed server never learns that a session has ended.
                Owner::Session(id) => (model.sessions().ended_ns.get(&id).is_some_and(is_old)
                    && !server.has_session(id))
                .then(|| format!("session {:#x}, which has ended", id.0)),
                Owner::Link(_)
                | Owner::Peer(_)
                | Owner::OutgoingSnapshot(_)
                | Owner::IncomingSnapshot
                | Owner::DiskOp(_)
                | Owner::None => Some("no client".into()),
            }?;
            Some(seen.cite(format!("keeps an entry in `{table}` for {owner}")))
        };
        let find = |tables| {
            server
                .inventory(tables)
                .0
                .into_iter()
                .find_map(describe_if_gone)
        };
        let kept = find(Tables::Connections).or_else(|| find(Tables::Leader));
        let queued = find(Tables::QueuedForLeader);
        let was_leaderless = !is_old(&self.leaderless_ns);
        let exemptions =
            Exemption::QueuedForLeader.when(was_leaderless && kept.is_none() && queued.is_some());
        findings.forbid_unless(Invariant::NothingLeft, exemptions, kept.or(queued));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use crate::setup::config::client_ip;
    use gamekeeper_core::base::event::Role;
    use gamekeeper_core::base::{ConnId, ServerId};
    use gamekeeper_core::replication::zab::message::Message;

    /// The only client has just lost its session, and server 1 still has this entry.
    fn keep(tables: Tables, owner: Owner) -> Script {
        let mut script = Script::checking(Invariant::NothingLeft);
        script.elect(1, 1, &[2, 3]);
        script.open_session(1, SESSION, 30_000);
        script.connect(1, SESSION, 30_000);
        script.expire_session(1, SESSION);
        script.server(1).entries.push((tables, owner));
        script.report(Fact::ClientsGone(true));
        script.emit(1, &[]);
        script
    }

    #[test]
    fn an_entry_may_outlast_its_owner_only_until_the_timers_have_fired() {
        for tables in [Tables::Connections, Tables::Leader, Tables::QueuedForLeader] {
            for owner in [
                Owner::Conn(ConnId(1)),
                Owner::Address(client_ip(0)),
                Owner::Session(SESSION),
            ] {
                let mut script = keep(tables, owner);
                script.assert_holds(Invariant::NothingLeft);
                script.advance_ms(300_000);
                script.emit(1, &[]);
                script.assert_violates(Invariant::NothingLeft);
            }
        }
    }

    #[test]
    fn an_entry_needs_an_owner() {
        keep(Tables::Leader, Owner::None).assert_violates(Invariant::NothingLeft);
    }

    #[test]
    fn the_lack_of_a_leader_excuses_only_what_is_queued_for_it() {
        let owner = Owner::Session(SESSION);
        let mut script = keep(Tables::QueuedForLeader, owner);
        script.advance_ms(300_000);
        script.event(1, Event::Role(Role::Looking));
        script.assert_exempt(Invariant::NothingLeft, Exemption::QueuedForLeader);
        script.server(1).entries.push((Tables::Connections, owner));
        script.emit(1, &[]);
        script.assert_violates(Invariant::NothingLeft);
    }

    /// Server 1 has links to servers 2 and 3, and an entry for `owner`.
    fn keep_for_peer(owner: Owner) -> Script {
        let mut script = Script::checking(Invariant::NothingLeft);
        script.link(1, 2);
        script.link(1, 3);
        script.server(1).entries.push((Tables::Replication, owner));
        script
    }

    fn end_link(script: &mut Script, peer: u16) {
        let link = link_to(peer);
        script.step(1, Input::LinkDown { link }, &[]);
    }

    fn begin() -> Message {
        Message::SnapBegin { zxid: z(1, 1) }
    }

    #[test]
    fn an_entry_ends_with_its_link() {
        for owner in [
            Owner::Link(link_to(2)),
            Owner::Peer(ServerId(2)),
            Owner::OutgoingSnapshot(link_to(2)),
            Owner::IncomingSnapshot,
        ] {
            let mut script = keep_for_peer(owner);
            script.send(1, 2, &begin());
            script.receive(1, 2, &begin());
            end_link(&mut script, 3);
            script.assert_holds(Invariant::NothingLeft);
            end_link(&mut script, 2);
            script.assert_violates(Invariant::NothingLeft);
        }
    }

    #[test]
    fn an_outgoing_snapshot_ends_with_its_last_chunk() {
        let mut script = keep_for_peer(Owner::OutgoingSnapshot(link_to(2)));
        script.send(1, 2, &begin());
        script.send(1, 2, &Message::SnapEnd { crc: 0 });
        script.report(Fact::ClientsGone(true));
        script.emit(1, &[]);
        script.assert_violates(Invariant::NothingLeft);
    }

    #[test]
    fn a_complete_snapshot_outlives_its_link_but_not_the_role() {
        let mut script = keep_for_peer(Owner::IncomingSnapshot);
        script.receive(1, 2, &begin());
        script.receive(1, 2, &Message::SnapEnd { crc: 0 });
        end_link(&mut script, 2);
        script.assert_holds(Invariant::NothingLeft);
        script.event(1, Event::Role(Role::Looking));
        end_link(&mut script, 3);
        script.assert_violates(Invariant::NothingLeft);
    }

    #[test]
    fn a_job_ends_with_its_disk_operation() {
        let mut script = keep_for_peer(Owner::DiskOp(DiskToken(1)));
        script.emit(1, &[begin_snapshot()]);
        end_link(&mut script, 2);
        script.assert_holds(Invariant::NothingLeft);
        script.step(1, completion(), &[]);
        end_link(&mut script, 3);
        script.assert_violates(Invariant::NothingLeft);
    }
}
