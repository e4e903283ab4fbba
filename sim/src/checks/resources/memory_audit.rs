//! Compares a server's memory pool with the simulator's own count of the bytes that the server holds.
//!
//! * `MemoryCharged`: a closed socket without pending requests has no charge. The server checks its other
//!   charges itself, but cannot see one that it has lost.
//! * `BoundedMemory`: the count is within the pool, except for one request, one response and a small
//!   allowance per connection and address.
//!
//! The *audit* runs while the event loop is idle, because only then has it taken all frames from the
//! readers and served all the clients that it can.

use super::pool::{Allowances, Pool, forbid_while_running, is_reading};
use super::request_sizes::RequestSizes;
use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::checks::memory_probe::MemoryProbe;
use crate::model::client_sockets::{ClientSocket, ClientSockets};
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::model::process::Process;
use gamekeeper_core::base::ConnId;
use gamekeeper_core::base::memory::Use;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The number of separately rounded charges for a connection's input.
const INPUT_CHARGES: usize = 4;

#[derive(Default)]
struct MemoryAudit {
    requests: BTreeMap<ConnId, RequestSizes>,
}

/// The sums over all client sockets.
#[derive(Default)]
struct Totals {
    charged: usize,
    held: usize,
    /// The buffers for incomplete frames.
    reserved: usize,
    overdrafts: usize,
    addresses: BTreeSet<IpAddr>,
}

inventory::submit!(Registration::new::<MemoryAudit>(
    &[Invariant::MemoryCharged, Invariant::BoundedMemory],
    Lifetime::Process,
    &[
        FactKind::SocketRead,
        FactKind::Request,
        FactKind::Response,
        FactKind::Idle
    ]
));

impl Check for MemoryAudit {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let process = model.process(seen);
        match seen.fact {
            Fact::SocketRead { socket, .. } => {
                if let Some(probe) = classify_read(&process.client_sockets.all[&socket]) {
                    findings.reach(probe);
                }
            }
            Fact::Request { conn, frame, .. } => {
                if let Some(connection) = process.connections.get(conn)
                    && let Some(request) = connection.pending.back()
                    && request.number == connection.frames_received
                {
                    self.requests
                        .entry(conn)
                        .or_default()
                        .add(request.number, frame);
                }
            }
            Fact::Response { conn, .. } => {
                if let Some(request) = process.connections.answered(conn) {
                    self.requests
                        .entry(conn)
                        .or_default()
                        .remove(request.number);
                }
            }
            Fact::Idle => self.audit(seen, model, findings),
            _ => {}
        }
    }
}

impl MemoryAudit {
    fn audit(&self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let process = model.process(seen);
        let pool = Pool::of(process);
        let mut totals = Totals::default();
        for socket in process.client_sockets.all.values() {
            self.add_socket(socket, process, &pool.allowances, &mut totals);
        }
        forbid_while_running(
            Invariant::MemoryCharged,
            find_leak(process),
            seen,
            process,
            findings,
        );
        if totals.charged + totals.held + totals.reserved > 0 {
            let excess = find_excess(&totals, &pool, &process.client_sockets);
            forbid_while_running(Invariant::BoundedMemory, excess, seen, process, findings);
        }
    }

    fn add_socket(
        &self,
        socket: &ClientSocket,
        process: &Process,
        sizes: &Allowances,
        totals: &mut Totals,
    ) {
        let usage = socket.usage();
        let is_kept = is_reading(socket, process);
        let pending = socket
            .conn()
            .and_then(|conn| self.requests.get(&conn))
            .map_or(0, RequestSizes::total);
        let input = if is_kept {
            socket.input.unhandled_bytes + pending
        } else {
            0
        };
        let charges = INPUT_CHARGES
            + socket
                .input
                .unhandled_frames
                .len()
                .min(input / sizes.buffer_bytes_min);
        let input = input.saturating_sub(sizes.buffer_bytes_min + charges * sizes.rounding_bytes);
        let output = if socket.output.is_closed {
            0
        } else {
            socket.output.unsent_bytes
        };
        let output = output.saturating_sub(sizes.rounding_bytes);
        totals.charged += usage.total();
        totals.held += input + output.saturating_sub(sizes.unasked_output_bytes);
        if usage.total() > 0 {
            totals.addresses.insert(socket.addr.ip());
        }
        totals.overdrafts += usize::from(usage[Use::Overdraft] > 0);
        if socket.input.is_reserved && socket.input.is_drained && is_kept {
            totals.held += socket.input.frame.missing_bytes();
            totals.reserved += socket.input.frame.bytes();
        }
    }
}

fn find_leak(process: &Process) -> Option<String> {
    let has_no_request = |conn| process.connections[conn].pending.is_empty();
    let socket = process.client_sockets.all.values().find(|socket| {
        socket.is_gone() && socket.usage().total() > 0 && socket.conn().is_some_and(has_no_request)
    })?;
    Some(format!(
        "charges {} bytes for {}, which is closed and has no pending request",
        socket.usage().total(),
        socket.name()
    ))
}

/// The rare situation that the latest read from a socket shows, if any.
fn classify_read(socket: &ClientSocket) -> Option<MemoryProbe> {
    let read = socket.input.last_read;
    if socket.usage()[Use::Spills] > 0 {
        Some(MemoryProbe::Spill)
    } else if read.is_reserved && !read.was_reserved {
        Some(MemoryProbe::Reservation)
    } else {
        (read.was_reserved && !read.is_reserved).then_some(MemoryProbe::Lapse)
    }
}

fn find_excess(totals: &Totals, pool: &Pool<'_>, sockets: &ClientSockets) -> Option<String> {
    let Totals {
        held,
        reserved,
        overdrafts,
        ..
    } = *totals;
    let size = pool.allowances.pool_bytes;
    // A few addresses get their first bytes of requests, spills and responses even in a full pool.
    let first_bytes = totals.addresses.len().min(4) * (size / 32);
    if overdrafts > 1 {
        Some(format!("lets {overdrafts} responses exceed its pool"))
    } else if reserved > pool.request_cap() + first_bytes + sockets.request_bytes_max {
        Some(format!(
            "has allocated {reserved} bytes for incomplete frames, with a pool of {size}"
        ))
    } else if held
        > size - size / 4
            + 2 * first_bytes
            + first_bytes.min(pool.charges[Use::Spills])
            + sockets.request_bytes_max
            + sockets.response_bytes_max
    {
        Some(format!(
            "holds {held} bytes for its clients, with a pool of {size}"
        ))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::resources::testing::*;
    use crate::checks::testing::*;
    use crate::model::observation::SocketId;
    use crate::setup::exemption::Exemption;
    use gamekeeper_core::proto::Request;
    use gamekeeper_core::server::Input;

    /// Closes the socket of a client that has a charge of `bytes`, after `before`.
    fn close_with(bytes: usize, before: impl FnOnce(&mut Script, ConnId)) -> Script {
        let mut script = small_pool(Invariant::MemoryCharged);
        let conn = add_client(&mut script);
        let _charge = charge_client(&script, conn, Use::Requests, bytes);
        before(&mut script, conn);
        script.report_of(1, Fact::ReaderClosed(SocketId(conn.0)));
        script.report_of(1, Fact::WriterClosed(SocketId(conn.0)));
        audit(&mut script);
        script
    }

    #[test]
    fn a_closed_socket_is_charged_only_while_a_request_is_pending() {
        close_with(0, |_, _| ()).assert_holds(Invariant::MemoryCharged);
        close_with(KIB, |_, _| ()).assert_violates(Invariant::MemoryCharged);
        let read = Request::get_data("/a", false);
        close_with(KIB, |script, conn| script.request(1, conn, 1, &read, &[]))
            .assert_holds(Invariant::MemoryCharged);
    }

    #[test]
    fn a_stopping_server_is_exempt() {
        close_with(KIB, |script, _| script.step(1, Input::Stop, &[]))
            .assert_exempt(Invariant::MemoryCharged, Exemption::Stopping);
    }

    /// Asserts that `count` clients may each take 200 KiB, and that one more may not.
    #[track_caller]
    fn assert_fits(count: usize, purpose: Use, words: &str) {
        let mut script = small_pool(Invariant::BoundedMemory);
        let mut charges = Vec::new();
        for clients in 1..=count + 1 {
            let conn = add_client(&mut script);
            charges.push(charge_client(&script, conn, purpose, 200 * KIB));
            if purpose == Use::Requests {
                reserve_frame(&mut script, conn, 200 * KIB);
            } else {
                script.emit(1, &[response(conn, 200 * KIB)]);
            }
            audit(&mut script);
            if clients == count {
                script.assert_holds(Invariant::BoundedMemory);
            }
        }
        assert_reports(&script, Invariant::BoundedMemory, words);
    }

    #[test]
    fn only_one_response_is_an_overdraft() {
        assert_fits(1, Use::Overdraft, "2 responses exceed");
    }

    #[test]
    fn incomplete_frames_fit_the_cap_on_requests() {
        assert_fits(3, Use::Requests, "incomplete frames");
    }

    #[test]
    fn unsent_output_fits_the_pool() {
        assert_fits(6, Use::Responses, "for its clients");
    }
}
