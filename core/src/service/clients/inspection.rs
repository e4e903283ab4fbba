//! Lists and checks the state that a server keeps for its clients, for tests and the simulator.

use super::ClientConnections;
use super::conn::{Conn, ConnectionStage};
use super::request_queue::Waiting;
use crate::base::invariant::{Inconsistency, require, require_eq};
use crate::base::{ConnId, Inventory, Owner};
use crate::members::Configuration;
use crate::service::database::Database;

impl ClientConnections {
    /// All entries except those of [`ClientConnections::queued_for_leader`], and those of the
    /// password throttle, which must outlive the clients.
    pub fn inventory(&self) -> Inventory {
        #[rustfmt::skip]
        let ClientConnections {
            conns, watches, catch_up, pacer, deadlines, gate,
            settings: _, limits: _, meter: _, session_ids: _, role: _, leader_wait: _,
            deployment: _, descendant_counts: _, forwarder: _, step: _, heartbeats: _, traffic: _,
            audit: _, authenticator: _, memory: _, watches_charge: _, events_charge: _,
        } = self;
        let mut inventory = Inventory::default();
        conns.add_to(&mut inventory);
        inventory.add("catch_up", Owner::Conn, catch_up.waiting());
        inventory.add("gate", Owner::Conn, gate.gated.keys());
        pacer.add_to(&mut inventory);
        deadlines.add_to(&mut inventory);
        watches.add_to(&mut inventory);
        inventory
    }

    /// The entries that are removed only when this server hears from a leader.
    pub fn queued_for_leader(&self) -> Inventory {
        let mut inventory = Inventory::default();
        inventory.add("touched", Owner::Session, self.heartbeats.unreported());
        self.forwarder.add_to(&mut inventory);
        self.audit.add_to(&mut inventory);
        inventory
    }

    /// Checks that something will wake a connection's handshake or its oldest request. Each response
    /// then wakes the next request. A request that is marked as forwarded counts as in flight,
    /// because the state does not record which leader has received it.
    fn check_wake_up(
        &self,
        conn: ConnId,
        c: &Conn,
        database: &Database,
    ) -> Result<(), Inconsistency> {
        let will_forward =
            self.role.awaits_leader() || self.role.serves_writes() && c.in_fair_queue;
        if matches!(c.stage, ConnectionStage::Queued { .. }) {
            return require(
                "a queued handshake waits for a leader or for credit",
                will_forward,
            );
        }
        let queue = &c.queue;
        let is_behind = self.watches.next_event_zxid(conn).is_some();
        require(
            "only a connection that is behind awaits notifications",
            is_behind || !queue.awaits_notifications(),
        )?;
        let Some(oldest) = queue.front() else {
            return Ok(());
        };
        match oldest.waiting {
            Waiting::Write(_) => require(
                "a write is in flight or will be forwarded",
                queue.is_front_passed() || will_forward || queue.write_allowance() == Some(0),
            ),
            Waiting::Sync { upto: None, .. } => require(
                "a sync is in flight or will be forwarded",
                queue.is_front_passed() || will_forward,
            ),
            Waiting::Sync {
                upto: Some(upto), ..
            } if upto > database.last_zxid() => require(
                "a confirmed sync waits for its zxid",
                self.forwarder.is_syncing(conn, upto),
            ),
            Waiting::Reconfigured => require(
                "a reconfig waits only in a joint configuration",
                database
                    .configuration()
                    .is_some_and(Configuration::is_joint),
            ),
            Waiting::Sync { .. }
            | Waiting::Read(_)
            | Waiting::SetWatches { .. }
            | Waiting::Written(_)
            | Waiting::Evaluated(_)
            | Waiting::Code(_)
            | Waiting::Rejected => require(
                "a ready request waits for capacity or for notifications",
                queue.needs_capacity() || queue.awaits_notifications(),
            ),
        }
    }

    /// Checks each connection, and every table that refers to connections.
    pub(crate) fn check_invariants(&self, database: &Database) -> Result<(), Inconsistency> {
        let conns = &self.conns;
        let select = |test: fn(&Conn) -> bool| -> Vec<ConnId> {
            conns
                .iter()
                .filter(|(_, c)| test(c))
                .map(|(conn, _)| *conn)
                .collect()
        };
        let exists = |conn: &ConnId| conns.contains_key(conn);
        conns.check_invariants()?;
        self.gate.check_invariants(conns)?;
        self.forwarder
            .check_invariants(conns, self.role.serves_writes())?;
        self.throttle()
            .check_invariants(&select(|c| c.throttled_frame.is_some()))?;
        self.watches.check_invariants(exists)?;
        self.memory.check_invariants()?;
        self.watches_charge
            .check("watches are charged", self.watches.bytes())?;
        self.events_charge
            .check("events are charged", self.watches.log_bytes() as usize)?;
        require_eq(
            "the pacer knows the paced connections",
            self.pacer.paced().collect(),
            select(|c| c.queue.write_allowance().is_some()),
        )?;
        require(
            "only connections catch up",
            self.catch_up.waiting().iter().all(exists),
        )?;
        let checks = self
            .deadlines
            .next_checks(conns.iter().map(|(conn, _)| *conn).collect());
        for (conn, c) in conns.iter() {
            let check = || {
                c.check_invariants(&self.limits, self.role.is_stopping())?;
                require(
                    "a connection is checked by its deadline",
                    checks
                        .get(conn)
                        .is_some_and(|at| *at <= self.deadline_of(c).0),
                )?;
                require(
                    "a connection's session exists",
                    self.role.is_read_only()
                        || c.session()
                            .is_none_or(|session| database.sessions().contains(session.id)),
                )?;
                self.check_wake_up(*conn, c, database)
            };
            check().map_err(|error| error.about(conn))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{Outbox, SessionId, Zxid};
    use crate::service::clients::gate::FrameKind;
    use crate::service::forwarding::RequestId;
    use crate::service::testing::{HANDSHAKING, IDLE, WRITER, assert_reported};
    use bytes::Bytes;

    #[track_caller]
    fn check(words: &str, corrupt: impl FnOnce(&mut ClientConnections)) {
        assert_reported(words, |service| corrupt(&mut service.clients));
    }

    #[track_caller]
    fn check_conn(words: &str, conn: ConnId, corrupt: impl FnOnce(&mut Conn)) {
        check(words, |clients| {
            corrupt(clients.conns.get_mut(&conn).unwrap())
        });
    }

    #[test]
    fn a_wrong_index_is_reported() {
        check("bound to its", |clients| {
            clients.conns.bind(clients.conns[&IDLE].session_id(), None);
        });
        check("only connected", |clients| {
            clients.conns.bind(SessionId(7), Some(IDLE));
        });
        check("gated", |clients| {
            clients.gate.gated.extend([(IDLE, FrameKind::Response)])
        });
        check("gated", |clients| {
            clients
                .gate
                .gated
                .extend([(ConnId(9), FrameKind::Response)])
        });
        check("catch up", |clients| clients.catch_up.insert(ConnId(9)));
        check("deadline", |clients| {
            clients.deadlines.reschedule([].into())
        });
        check("deadline", |clients| {
            clients.leader_wait.record_loss(clients.gate.now)
        });
        check_conn("disconnected", WRITER, |c| {
            c.stage = ConnectionStage::Disconnected(*c.session().unwrap())
        });
        check_conn("fair queue", WRITER, |c| c.in_fair_queue = true);
        check_conn("pacer", WRITER, |c| c.queue.set_write_allowance(Some(0)));
        check_conn("throttle", IDLE, |c| c.throttled_frame = Some(Bytes::new()));
    }

    #[test]
    fn a_wrong_charge_is_reported() {
        check("watches", |clients| clients.watches_charge.set(1 << 20));
        check("events", |clients| clients.events_charge.set(1 << 20));
        check_conn("requests are charged", WRITER, |c| drop(c.queue.pop()));
    }

    #[test]
    fn a_connection_in_the_wrong_state_is_reported() {
        check_conn("has a reason", IDLE, |c| {
            c.set_paused(IDLE, true, &mut Outbox::new())
        });
        check_conn("is paused", HANDSHAKING, |c| {
            c.set_paused(HANDSHAKING, false, &mut Outbox::new())
        });
        check_conn("awaits notifications", IDLE, |c| {
            c.queue.set_awaits_notifications(true)
        });
        check_conn("queued handshake", HANDSHAKING, |c| {
            c.stage = ConnectionStage::Queued {
                connect: Bytes::new(),
                requested: None,
            };
        });
        check_conn("last request", IDLE, Conn::begin_closing);
        check("is paused", |clients| {
            clients.remove(IDLE);
            clients.role.stop();
        });
    }

    #[test]
    fn a_request_that_nothing_will_wake_is_reported() {
        check_conn("a write is", WRITER, |c| c.queue.rewind());
        let sync = |upto| Waiting::Sync {
            id: RequestId::LEADER,
            path: "/".into(),
            upto,
        };
        for (words, waiting) in [
            ("a sync is", sync(None)),
            ("confirmed sync", sync(Some(Zxid::from_wire(i64::MAX)))),
            ("joint", Waiting::Reconfigured),
            ("ready", Waiting::Written(Bytes::new())),
        ] {
            check_conn(words, WRITER, |c| {
                c.queue.rewind();
                c.queue.front_mut().unwrap().waiting = waiting;
            });
        }
    }
}
