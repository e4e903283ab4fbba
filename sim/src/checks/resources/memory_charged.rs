//! `MemoryCharged`, between audits: a read buffer is charged before its first use, whatever a server
//! sends from memory has been charged, and nothing stays charged for a connection that is gone.

use super::pool::{
    Allowances, Pool, find_mischarge, forbid_while_running, input_charge, is_reading,
};
use super::request_sizes::reserved_bytes_min;
use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::checks::memory_probe::MemoryProbe;
use crate::checks::topic::Topic;
use crate::model::client_sockets::ClientSocket;
use crate::model::cluster::ClusterModel;
use crate::model::connections::PendingRequest;
use crate::model::internals::Tables;
use crate::model::messages::MessageKind;
use crate::model::observation::{Fact, FactKind, Observation, SocketId, Step};
use crate::model::process::Process;
use gamekeeper_core::base::memory::Use;
use gamekeeper_core::base::{ConnId, Owner};
use gamekeeper_core::proto::OpCode;

#[derive(Default)]
struct MemoryCharged;

inventory::submit!(
    Registration::new::<MemoryCharged>(
        &[Invariant::MemoryCharged],
        Lifetime::Process,
        &[
            FactKind::SocketRead,
            FactKind::Response,
            FactKind::Sent,
            FactKind::StepEnded
        ]
    )
    .with_topics(&[Topic::Propose])
);

impl Check for MemoryCharged {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let process = model.process(seen);
        let before = &process.last_step.charges;
        let found = match seen.fact {
            Fact::SocketRead { socket, .. } => return check_read(seen, socket, process, findings),
            Fact::Response { step, conn, frame }
                if frame.is_notification() && was_queued(step, conn, process) =>
            {
                let least = frame
                    .bytes
                    .len()
                    .saturating_sub(Allowances::of(process).rounding_bytes);
                find_mischarge(before[Use::Events], least..=usize::MAX, || {
                    "the queued events".into()
                })
            }
            // A leader sends entries from memory, so it has held them before or after this step.
            Fact::Sent { message, .. } if message.is(MessageKind::Propose) => {
                let pool = Pool::of(process);
                let charges = [before, &pool.charges]
                    .map(|charges| charges[Use::Replication] + charges[Use::History]);
                let least = message
                    .bytes()
                    .len()
                    .saturating_sub(4 * pool.allowances.rounding_bytes);
                find_mischarge(charges.iter().sum(), least..=usize::MAX, || {
                    "the recent log".into()
                })
            }
            Fact::StepEnded(step)
                if model.are_clients_gone()
                    && step.input.is_some()
                    && has_no_clients(step, process) =>
            {
                let all = Pool::of(process).charges;
                let charge = all.total() - all[Use::Replication] - all[Use::History];
                find_mischarge(charge, 0..=0, || "clients that are gone".into())
            }
            _ => return,
        };
        forbid_while_running(Invariant::MemoryCharged, found, seen, process, findings);
    }
}

/// True if a notification must have waited since an earlier step, because neither a transaction nor
/// a `setWatches` can have triggered it now.
fn was_queued(step: &Step<'_>, conn: ConnId, process: &Process) -> bool {
    let sets_watches = |request: &PendingRequest| {
        matches!(request.op, Some(OpCode::SetWatches | OpCode::SetWatches2))
    };
    step.before.applied == step.server.applied()
        && process.client_sockets.of(conn).is_some()
        && !process.connections[conn].pending.iter().any(sets_watches)
}

/// True if the sockets are closed, and the tables that `NothingLeft` checks have no connection.
fn has_no_clients(step: &Step<'_>, process: &Process) -> bool {
    let entries = step.server.inventory(Tables::Connections).0;
    !entries
        .iter()
        .any(|(_, owner)| matches!(owner, Owner::Conn(_)))
        && process
            .client_sockets
            .all
            .values()
            .all(ClientSocket::is_gone)
}

fn check_read(
    seen: &Observation<'_>,
    socket: SocketId,
    process: &Process,
    findings: &mut Findings,
) {
    let socket = &process.client_sockets.all[&socket];
    let sizes = Allowances::of(process);
    let read = socket.input.last_read;
    if read.allocated_bytes <= sizes.buffer_bytes_min || !is_reading(socket, process) {
        return;
    }
    let usage = socket.usage();
    let has_spill = usage[Use::Spills] > 0;
    let needed = if read.is_reserved && !has_spill {
        reserved_bytes_min(read.frame, sizes.pool_bytes)
    } else {
        read.allocated_bytes
    };
    let least = needed.saturating_sub(sizes.buffer_bytes_min + sizes.rounding_bytes);
    let found = find_mischarge(input_charge(&usage), least..=usize::MAX, || {
        format!("the read buffer of {}", socket.name())
    });
    forbid_while_running(Invariant::MemoryCharged, found, seen, process, findings);
    if has_spill {
        findings.reach(MemoryProbe::Spill);
    } else if read.is_reserved && !read.was_reserved {
        findings.reach(MemoryProbe::Reservation);
    } else if read.was_reserved && !read.is_reserved {
        findings.reach(MemoryProbe::Lapse);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::resources::testing::*;
    use crate::checks::testing::*;
    use gamekeeper_core::committed_log::Entry;
    use gamekeeper_core::proto::{
        AddWatchMode, ErrorCode, EventType, ReadRequest, Request, WatcherEvent,
    };
    use gamekeeper_core::replication::zab::message::Message;
    use gamekeeper_core::server::Output;

    #[test]
    fn a_read_buffer_is_charged_before_its_first_use() {
        let reserve_with = |charged_bytes| {
            let mut script = small_pool(Invariant::MemoryCharged);
            let conn = add_client(&mut script);
            let _charge = charge_client(&script, conn, Use::Requests, charged_bytes);
            reserve_frame(&mut script, conn, 10 * KIB);
            script
        };
        reserve_with(9 * KIB).assert_holds(Invariant::MemoryCharged);
        reserve_with(8 * KIB).assert_violates(Invariant::MemoryCharged);
    }

    #[test]
    fn a_queued_notification_was_charged_before_the_step_that_sends_it() {
        let mut script = small_pool(Invariant::MemoryCharged);
        let charge = charge_pool(&script, Use::Events, KIB);
        let conn = add_client(&mut script);
        let event = WatcherEvent {
            kind: EventType::NodeCreated,
            path: "/a".repeat(500).into(),
        };
        let frame = event.frame(1);
        let outputs = [Output::ClientSend { conn, frame }];
        drop(charge);
        script.emit(1, &outputs);
        script.assert_holds(Invariant::MemoryCharged);
        script.emit(1, &outputs);
        assert_reports(&script, Invariant::MemoryCharged, "queued events");
    }

    #[test]
    fn entries_that_are_sent_from_memory_are_charged() {
        let mut script = small_pool(Invariant::MemoryCharged);
        let batch = Message::Propose(vec![Entry {
            zxid: z(1, 1),
            payload: vec![0; 10 * KIB].into(),
        }]);
        let charge = charge_pool(&script, Use::History, 10 * KIB);
        script.send(1, 2, &batch);
        script.assert_holds(Invariant::MemoryCharged);
        drop(charge);
        script.emit(1, &[]);
        script.send(1, 3, &batch);
        assert_reports(&script, Invariant::MemoryCharged, "recent log");
    }

    #[test]
    fn only_the_log_stays_charged_without_clients() {
        let mut script = small_pool(Invariant::MemoryCharged);
        script.report(Fact::ClientsGone(true));
        let _history = charge_pool(&script, Use::History, KIB);
        script.emit(1, &[]);
        script.assert_holds(Invariant::MemoryCharged);
        let _events = charge_pool(&script, Use::Events, KIB);
        script.emit(1, &[]);
        assert_reports(&script, Invariant::MemoryCharged, "clients that are gone");
    }

    #[test]
    fn a_watch_is_charged_for_about_the_length_of_its_path() {
        for wrong_bytes in [0, 2 * KIB] {
            let mut script = small_pool(Invariant::MemoryCharged);
            let conn = add_client(&mut script);
            let add = Request::Read(ReadRequest::AddWatch {
                path: "/a".repeat(450).into(),
                mode: AddWatchMode::Persistent,
            });
            script.request(1, conn, 1, &add, &[reply(conn, 1, z(1, 0), ErrorCode::Ok)]);
            let mut charge = charge_pool(&script, Use::Watches, KIB);
            (0..256).for_each(|_| script.emit(1, &[]));
            script.assert_holds(Invariant::MemoryCharged);
            charge.set(wrong_bytes);
            (0..256).for_each(|_| script.emit(1, &[]));
            assert_reports(&script, Invariant::MemoryCharged, "for watches");
        }
    }
}
