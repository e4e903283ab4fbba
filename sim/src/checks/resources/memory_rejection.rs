//! `MemoryRejection`: no client waits for memory, or is disconnected for it, while the pool has room.

use super::pool::{Need, Pool, forbid_while_running, need_of};
use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::checks::memory_probe::MemoryProbe;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation, SocketId};
use crate::model::process::Process;
use gamekeeper_core::base::event::Notice;
use gamekeeper_core::base::memory::{Usage, Use};
use gamekeeper_core::base::{Event, Limit, Offender};
use gamekeeper_core::server::{Input, Output};
use std::collections::BTreeMap;
use std::mem::take;
use std::net::SocketAddr;

/// A reader runs only after the audit that follows its grant, and its process may be paused in between.
const NEEDLESS_WAITS_MAX: u32 = 2;
/// A longer response may have to wait although no other response exceeds the pool.
const OVERDRAFT_BYTES: usize = 1_000_000;

#[derive(Default)]
struct MemoryRejection {
    /// The number of audits in a row at which each client has waited without a reason.
    needless_waits: BTreeMap<SocketId, u32>,
    /// Memory was short at the last audit.
    was_short: bool,
}

inventory::submit!(
    Registration::new::<MemoryRejection>(
        &[Invariant::MemoryRejection],
        Lifetime::Process,
        &[
            FactKind::SocketRead,
            FactKind::Request,
            FactKind::Input,
            FactKind::Output,
            FactKind::Event,
            FactKind::Idle
        ]
    )
    .with_topics(&[])
);

impl Check for MemoryRejection {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let process = model.process(seen);
        match seen.fact {
            Fact::SocketRead { socket, .. } => _ = self.needless_waits.remove(&socket),
            Fact::Request { conn, .. } | Fact::Input(&Input::ClientScheduled { conn, .. }) => {
                if let Some(socket) = process.client_sockets.id_of(conn) {
                    self.needless_waits.remove(&socket);
                }
            }
            Fact::Idle => self.check_waits(seen, process, findings),
            // The event loop evicts clients outside of any step.
            Fact::Event(&Event::Notice(Notice::LimitExceeded(limit, Offender::Address(addr)))) => {
                self.check_eviction(seen, limit, addr, process, findings)
            }
            Fact::Output(
                _,
                Output::Event(Event::Notice(Notice::LimitExceeded(Limit::NotificationMemory, _))),
            ) => check_event_limit(seen, process, findings),
            _ => {}
        }
    }
}

impl MemoryRejection {
    fn check_waits(&mut self, seen: &Observation<'_>, process: &Process, findings: &mut Findings) {
        let pool = Pool::of(process);
        // No request exceeds a pool that has room for the longest ordinary frame.
        let is_within_pool = pool.charges[Use::Requests] == 0
            || pool.has_room(Need::Frame(pool.allowances.pool_bytes / 32));
        let earlier = take(&mut self.needless_waits);
        for (id, socket) in &process.client_sockets.all {
            let Some(need) = need_of(socket, process) else {
                continue;
            };
            let (probe, may_overdraw) = match need {
                Need::Decoding | Need::Frame(_) => (MemoryProbe::FrameWaits, is_within_pool),
                Need::Response(bytes) => (
                    MemoryProbe::ResponseWaits,
                    pool.charges[Use::Overdraft] == 0 && bytes <= OVERDRAFT_BYTES,
                ),
            };
            let objection = if pool.has_room(need) {
                Some("the pool has room")
            } else {
                may_overdraw.then_some("no other client exceeds the pool")
            };
            let waits = earlier.get(id).copied().unwrap_or(0);
            if objection.is_some() {
                self.needless_waits.insert(*id, waits + 1);
            } else if self.was_short {
                findings.reach(probe);
            }
            let found = if waits >= NEEDLESS_WAITS_MAX
                && let Some(objection) = objection
            {
                Some(format!(
                    "lets {} wait for the memory of {need}, although {objection}; {}",
                    socket.name(),
                    pool.describe_free()
                ))
            } else {
                None
            };
            forbid_while_running(Invariant::MemoryRejection, found, seen, process, findings);
        }
        self.was_short = pool.is_short();
    }

    /// Checks a disconnection for memory: the client must be at fault, and memory must be short.
    fn check_eviction(
        &self,
        seen: &Observation<'_>,
        limit: Limit,
        addr: SocketAddr,
        process: &Process,
        findings: &mut Findings,
    ) {
        let Some(socket) = process
            .client_sockets
            .all
            .values()
            .rfind(|socket| socket.addr == addr)
        else {
            return;
        };
        // The state machine itself closes a connection only at that connection's own caps.
        if socket
            .conn()
            .is_some_and(|conn| process.connections[conn].is_closed)
        {
            return;
        }
        let pool = Pool::of(process);
        let is_short = self.was_short || pool.is_short();
        let unsent = socket.output.unsent_bytes;
        let received = socket.input.frame.received_bytes;
        let is_justified = match limit {
            Limit::RequestDeadline => {
                findings.reach(MemoryProbe::SenderEvicted);
                is_short && received > 0
            }
            Limit::ResponseMemory => {
                findings.reach(MemoryProbe::ReaderEvicted);
                let lacks_memory =
                    is_short || pool.is_nearly_full() || !pool.has_room(Need::Response(unsent));
                unsent > pool.allowances.backlog_bytes || unsent > 0 && lacks_memory
            }
            _ => return,
        };
        let found = (!is_justified).then(|| {
            format!(
                "closes {} ({}), which has {unsent} bytes of unread output and has sent \
                 {received} of a frame; {}",
                socket.name(),
                limit.name(),
                pool.describe_free()
            )
        });
        forbid_while_running(Invariant::MemoryRejection, found, seen, process, findings);
    }
}

/// Checks the disconnection of a slow watcher. The charges are visible only between steps, so half
/// of the cap is left for the events of this step.
fn check_event_limit(seen: &Observation<'_>, process: &Process, findings: &mut Findings) {
    let pool = Pool::of(process);
    let charge = |usage: Usage| usage[Use::Watches] + usage[Use::Events];
    let bytes = charge(process.last_step.charges).max(charge(pool.charges));
    let cap = pool.allowances.event_bytes;
    let found = (bytes < cap / 2).then(|| {
        format!(
            "disconnects a watcher, although watches and events take only {bytes} of {cap} bytes"
        )
    });
    forbid_while_running(Invariant::MemoryRejection, found, seen, process, findings);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::resources::testing::*;
    use crate::checks::testing::*;
    use crate::setup::config::client_ip;
    use gamekeeper_core::base::ConnId;
    use gamekeeper_core::proto::Request;

    fn keep_waiting(script: &mut Script) {
        (0..=NEEDLESS_WAITS_MAX).for_each(|_| audit(script));
    }

    fn evict(script: &mut Script, conn: ConnId, limit: Limit) {
        let addr = SocketAddr::new(client_ip(0), conn.0 as u16);
        script.emit(1, &[limit.exceeded_by(Offender::Address(addr))]);
    }

    #[test]
    fn a_frame_waits_only_while_the_pool_has_no_room() {
        let mut script = small_pool(Invariant::MemoryRejection);
        let conn = add_client(&mut script);
        let others = charge_pool(&script, Use::Requests, 384 * KIB);
        begin_frame(&mut script, conn, 10 * KIB);
        keep_waiting(&mut script);
        script.assert_holds(Invariant::MemoryRejection);
        drop(others);
        keep_waiting(&mut script);
        assert_reports(&script, Invariant::MemoryRejection, "the pool has room");
    }

    #[test]
    fn a_complete_frame_waits_for_at_most_two_audits() {
        let mut script = small_pool(Invariant::MemoryRejection);
        let conn = add_client(&mut script);
        script.read(1, conn, Request::Ping.frame(1));
        audit(&mut script);
        audit(&mut script);
        script.assert_holds(Invariant::MemoryRejection);
        audit(&mut script);
        assert_reports(&script, Invariant::MemoryRejection, "a decoded request");
    }

    #[test]
    fn a_response_without_room_waits_only_for_another_overdraft() {
        let mut script = small_pool(Invariant::MemoryRejection);
        let conn = add_client(&mut script);
        let other = charge_pool(&script, Use::Overdraft, KIB);
        let bytes = 800 * KIB;
        script.emit(1, &[Output::ClientNeedsCapacity { conn, bytes }]);
        keep_waiting(&mut script);
        script.assert_holds(Invariant::MemoryRejection);
        drop(other);
        keep_waiting(&mut script);
        assert_reports(&script, Invariant::MemoryRejection, "no other client");
    }

    #[test]
    fn a_client_is_evicted_only_if_it_is_slow_and_memory_is_short() {
        for limit in [Limit::RequestDeadline, Limit::ResponseMemory] {
            let evict_with = |is_slow, used_bytes| {
                let mut script = small_pool(Invariant::MemoryRejection);
                let conn = add_client(&mut script);
                let _others = charge_pool(&script, Use::Responses, used_bytes);
                if is_slow {
                    begin_frame(&mut script, conn, KIB);
                    script.emit(1, &[response(conn, KIB)]);
                }
                evict(&mut script, conn, limit);
                script
            };
            evict_with(true, 768 * KIB).assert_holds(Invariant::MemoryRejection);
            evict_with(true, 0).assert_violates(Invariant::MemoryRejection);
            evict_with(false, 768 * KIB).assert_violates(Invariant::MemoryRejection);
        }
    }

    #[test]
    fn a_reader_with_little_output_is_evicted_only_under_backpressure() {
        let evict_with = |used_bytes| {
            let mut script = small_pool(Invariant::MemoryRejection);
            let conn = add_client(&mut script);
            let _others = charge_pool(&script, Use::Responses, used_bytes);
            script.emit(1, &[response(conn, KIB)]);
            evict(&mut script, conn, Limit::ResponseMemory);
            script
        };
        evict_with(540 * KIB).assert_holds(Invariant::MemoryRejection);
        evict_with(520 * KIB).assert_violates(Invariant::MemoryRejection);
    }

    #[test]
    fn a_watcher_is_disconnected_only_from_half_of_the_cap_on_events() {
        let evict_with = |event_bytes| {
            let mut script = small_pool(Invariant::MemoryRejection);
            let conn = add_client(&mut script);
            let _events = charge_pool(&script, Use::Events, event_bytes);
            evict(&mut script, conn, Limit::NotificationMemory);
            script
        };
        evict_with(32 * KIB).assert_holds(Invariant::MemoryRejection);
        evict_with(31 * KIB).assert_violates(Invariant::MemoryRejection);
    }
}
