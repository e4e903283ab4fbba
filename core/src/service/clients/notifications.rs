//! Sends watch notifications within the budget of a step. See [`crate::service::watch::delivery`].

use super::ClientConnections;
use crate::base::limits::{PACED_INTERVALS, PACED_WRITE_MS};
use crate::base::{ConnId, Event, Limit, Outbox, Output, Probe, SessionId, Zxid, work};
use crate::proto::perms;
use crate::service::StepContext;
use crate::service::auth;
use crate::service::database::AppliedTxn;
use crate::service::forwarding::ForwardedRequest;
use std::mem::take;

/// The most consecutive steps in which one blocked reader is preferred. Without this limit, a client
/// that stays behind on purpose would block the other readers.
const CATCH_UP_STEPS_MAX: usize = 32;

impl ClientConnections {
    /// See [`Input::ClientSocketFull`](crate::base::Input::ClientSocketFull).
    pub fn set_socket_full(&mut self, conn: ConnId, is_full: bool) {
        if self.conns.contains_key(&conn) {
            self.watches.set_socket_full(conn, is_full);
        }
    }

    /// Publishes the events of the transaction that follows `previous`, and sends as many
    /// notifications as the budget of this step allows.
    pub(super) fn publish(
        &mut self,
        applied: &AppliedTxn,
        previous: Zxid,
        out: &mut StepContext<'_>,
    ) {
        let mut bytes = 0;
        for event in &applied.events {
            bytes += self.watches.publish(event, applied.header.zxid, previous);
        }
        if bytes == 0 && !self.watches.has_events() {
            return;
        }
        if self.watches.is_congested() {
            self.charge_writer(applied, bytes, out);
        }
        for conn in self.watches.too_far_behind(self.limits.request_work / 4) {
            self.disconnect(conn, Limit::NotificationMemory, out.outbox);
        }
        self.notify_round_robin(self.meter.left(), out);
    }

    /// Records that a transaction has added `bytes` to the log of watch events while that log is
    /// congested. Paces the transaction's session if it adds too much within a second. Sessions
    /// that add less must not be delayed, because any client can cause the congestion by setting
    /// watches.
    fn charge_writer(&mut self, applied: &AppliedTxn, bytes: usize, out: &mut StepContext<'_>) {
        if out.now.mono >= self.congesting_until {
            self.congesting.clear();
            self.congesting_until = out.now.mono.plus_ms(1000);
        }
        let session = applied.header.session;
        let published = bytes + self.congesting.remove(&session).unwrap_or(0);
        if published == 0 {
            return;
        }
        if published <= self.limits.watches.unpaced_bytes {
            self.congesting.insert(session, published);
        } else if self.by_session.contains_key(&session) {
            self.pace(session, out);
        } else {
            out.requests.push(ForwardedRequest::Pace { session });
        }
    }

    /// Limits a session's connection to one write per interval, for the next few intervals.
    pub(super) fn pace(&mut self, session: SessionId, out: &mut StepContext<'_>) {
        let Some(conn) = self.by_session.get(&session) else {
            return;
        };
        if self.paced.is_empty() {
            self.paced_write_at = out.now.mono.plus_ms(PACED_WRITE_MS);
        }
        if self.paced.insert(*conn, PACED_INTERVALS).is_none() {
            let c = self.conns.get_mut(conn);
            let c = c.expect("a session's connection exists");
            c.queue.set_write_allowance(Some(0));
            out.outbox
                .push(Output::Event(Event::Probe(Probe::WriterPaced)));
        }
    }

    /// Lets each paced connection forward its next write, if the interval has ended.
    pub(super) fn pace_writers(&mut self, out: &mut StepContext<'_>) {
        if self.paced.is_empty() || out.now.mono < self.paced_write_at {
            return;
        }
        self.paced_write_at = out.now.mono.plus_ms(PACED_WRITE_MS);
        for (conn, intervals) in take(&mut self.paced) {
            let Some(c) = self.conns.get_mut(&conn) else {
                continue;
            };
            let stays_paced = intervals > 1;
            c.queue.set_write_allowance(stays_paced.then_some(1));
            if stays_paced {
                self.paced.insert(conn, intervals - 1);
            }
            self.send_waiting(conn, out);
        }
    }

    /// Gives half of a step's budget to one blocked reader, that is, a connection whose next read
    /// waits for its notifications. Returns the amount given. The same connection is chosen until
    /// it has caught up, for at most [`CATCH_UP_STEPS_MAX`] steps. With only an equal share, it
    /// would stay behind for as long as the other watchers do.
    pub(super) fn catch_up_reader(&mut self, out: &mut StepContext<'_>) -> usize {
        let readers = &self.blocked_readers;
        let Some(&conn) = readers.range(self.next_reader..).next().or(readers.first()) else {
            return 0;
        };
        let share = self.limits.step_work / 2;
        self.respond_within(conn, self.immediate_capacity(conn), share, out);
        self.catch_up_steps += 1;
        if self.blocked_readers.contains(&conn) && self.catch_up_steps < CATCH_UP_STEPS_MAX {
            self.next_reader = conn;
        } else {
            (self.next_reader, self.catch_up_steps) = (ConnId(conn.0 + 1), 0);
        }
        share
    }

    /// Serves the connections that are behind, round-robin, until `budget` is spent.
    pub(super) fn notify_round_robin(&mut self, budget: usize, out: &mut StepContext<'_>) {
        if budget == 0 {
            return;
        }
        let end = self.meter.spent() + budget;
        while self.meter.spent() < end
            && let Some(conn) = self.watches.next_turn()
        {
            self.meter.charge(work::LOOKUP);
            let capacity = self.immediate_capacity(conn);
            self.respond_within(conn, capacity, work::QUANTUM.min(budget), out);
        }
        self.watches.trim_events();
        if !self.watches.is_congested() {
            self.congesting.clear();
        }
    }

    /// Sends a connection its notifications up to the transaction `upto`, or all of them. Returns
    /// false if the meter reaches `end` first.
    pub(super) fn notify(
        &mut self,
        conn: ConnId,
        upto: Option<Zxid>,
        end: usize,
        outbox: &mut Outbox,
    ) -> bool {
        while let Some(next) = self.watches.next_event_zxid(conn)
            && upto.is_none_or(|upto| next <= upto)
        {
            if self.meter.spent() >= end {
                return false;
            }
            let Some(notification) = self.watches.pass_event(conn) else {
                continue;
            };
            // If the client lacks READ permission, the watch is removed and no event is sent
            // (CVE-2024-23944).
            let c = &self.conns[&conn];
            if auth::check(&notification.acl, perms::READ, &c.identities, &self.meter).is_ok() {
                self.send(conn, notification.frame, outbox);
            } else {
                self.meter.charge(work::FRAME);
            }
        }
        true
    }
}
