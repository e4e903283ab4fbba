//! `BoundedDelay`: while a client's next request waits, the server spends at most 100 ms on other
//! clients, or one fair-queueing round if there are many clients. A request starts waiting once it
//! has been received, its predecessor has been handled, and the server no longer applies
//! backpressure to the client. Time in which the process is paused does not count, because it uses
//! no CPU time.

use super::pool::Pool;
use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::model::process::Process;
use crate::setup::cpu_cost::request_cpu_ns;
use crate::setup::exemption::Exemption;
use gamekeeper_core::base::{ConnId, Mono};
use gamekeeper_core::server::{Input, Output};
use gamekeeper_reports::rundir::{Evidence, seconds};
use std::collections::{BTreeMap, VecDeque};

const DELAY_NS_MAX: u64 = 100_000_000;
/// Maximum CPU time for one client in a round: 64 KiB of requests, the last of which may be long.
const TIME_SLICE_NS_MAX: u64 = 20_000_000;
/// Backpressure begins when a client's unread responses exceed its backlog limit divided by this.
const BACKPRESSURE_DIVISOR: u64 = 16;
/// How long the pool's backpressure may outlast its cause, unless the client reads.
const POOL_RECHECK_MS: u64 = 250;

#[derive(Default)]
struct BoundedDelay {
    /// The CPU time of all requests so far, whether completed or not.
    work_ns: u64,
    /// The start times of recent work, each with the CPU time completed before it. The oldest
    /// entries are dropped.
    begun: VecDeque<(Mono, u64)>,
    clients: BTreeMap<ConnId, ClientWork>,
    /// The clients that the pool has stopped and that have not read since, each with the time by
    /// which the server must have looked at the pool again.
    stopped: BTreeMap<ConnId, Mono>,
}

#[derive(Default)]
struct ClientWork {
    /// The value of `work_ns` when the client became ready for its next request. That request waits
    /// from then on, or from its arrival if that is later.
    ready_ns: u64,
    sent_bytes: u64,
    is_socket_full: bool,
}

impl ClientWork {
    /// True while the socket is full, if the client has been sent enough to explain backpressure.
    fn has_backpressure(&self, process: &Process) -> bool {
        let backlog_bytes = process.setup().host.client_backlog_bytes_max as u64;
        self.is_socket_full && self.sent_bytes > backlog_bytes / BACKPRESSURE_DIVISOR
    }
}

inventory::submit!(
    Registration::new::<BoundedDelay>(
        &[Invariant::BoundedDelay],
        Lifetime::Process,
        &[
            FactKind::Request,
            FactKind::Input,
            FactKind::Response,
            FactKind::Output,
            FactKind::StepEnded,
            FactKind::SocketWritten
        ]
    )
    .with_topics(&[])
);

impl Check for BoundedDelay {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::Request {
                step,
                conn,
                frame,
                received,
            } => {
                let delay_ns = self.request(step.now.mono, conn, frame.bytes.len(), received);
                if delay_ns > 0 {
                    let exemptions = Exemption::UnreadResponses
                        .when(self.clients[&conn].has_backpressure(model.process(seen)));
                    let is_bounded = delay_ns <= self.delay_ns_max();
                    findings.require_unless(
                        Invariant::BoundedDelay,
                        exemptions,
                        is_bounded,
                        || {
                            let what = format!(
                                "spent {} of CPU time on other clients while the next request of \
                                 {conn:?} waited",
                                seconds(delay_ns)
                            );
                            vec![seen.cite(what), self.explain_bound()]
                        },
                    );
                }
            }
            Fact::Input(Input::ClientSocketFull { conn, is_full }) => {
                if let Some(client) = self.clients.get_mut(conn) {
                    if client.has_backpressure(model.process(seen)) {
                        client.ready_ns = self.work_ns;
                    }
                    client.is_socket_full = *is_full;
                }
            }
            Fact::Response { conn, frame, .. } => {
                if let Some(client) = self.clients.get_mut(&conn) {
                    client.sent_bytes += (size_of::<i32>() + frame.bytes.len()) as u64;
                }
            }
            Fact::Output(_, Output::ClientPause { conn, .. }) => self.record_backpressure(*conn),
            Fact::Input(Input::ClientClosed { conn })
            | Fact::Output(_, Output::ClientClose { conn, .. }) => _ = self.clients.remove(conn),
            Fact::StepEnded(step) if matches!(step.input, Some(Input::ClientFrame { .. })) => {
                let pool = Pool::of(model.process(seen));
                self.record_pool_backpressure(step.now.mono, pool.under_backpressure());
            }
            Fact::SocketWritten { socket, accepted } if !accepted.is_empty() => {
                let sockets = &model.process(seen).client_sockets;
                self.stopped
                    .retain(|conn, _| sockets.id_of(*conn) != Some(socket));
            }
            _ => {}
        }
    }
}

impl BoundedDelay {
    /// Records a request, and returns the CPU time for which it has waited.
    fn request(&mut self, now: Mono, conn: ConnId, bytes: usize, received: Mono) -> u64 {
        let work_ns = self.work_ns;
        let received_ns = self.done_ns(received, work_ns);
        let takes_ns = request_cpu_ns(bytes);
        self.work_ns += takes_ns;
        self.begin(now, work_ns);
        let client = self.clients.entry(conn).or_default();
        let delay_ns = work_ns - client.ready_ns.max(received_ns);
        client.ready_ns = work_ns + takes_ns;
        delay_ns
    }

    fn delay_ns_max(&self) -> u64 {
        DELAY_NS_MAX.max(self.clients.len() as u64 * TIME_SLICE_NS_MAX)
    }

    fn explain_bound(&self) -> Evidence {
        format!(
            "the deadline was {} of CPU time after the request was ready: {} for each of {} clients, and at least {}",
            seconds(self.delay_ns_max()),
            seconds(TIME_SLICE_NS_MAX),
            self.clients.len(),
            seconds(DELAY_NS_MAX)
        )
        .into()
    }

    fn begin(&mut self, now: Mono, done_ns: u64) {
        if self.begun.back().is_none_or(|(begun, _)| *begun < now) {
            self.begun.push_back((now, done_ns));
        }
        let bound_ns = self.delay_ns_max();
        while self
            .begun
            .get(1)
            .is_some_and(|(_, old_ns)| old_ns + bound_ns < done_ns)
        {
            self.begun.pop_front();
        }
    }

    /// Returns the total CPU time that the process had used as of `at`, a time in the past.
    fn done_ns(&self, at: Mono, work_ns: u64) -> u64 {
        let next = self.begun.partition_point(|(begun, _)| *begun <= at);
        let next_ns = self
            .begun
            .get(next)
            .map_or(work_ns, |(_, done_ns)| *done_ns);
        match next.checked_sub(1).map(|last| self.begun[last]) {
            Some((begun, done_ns)) => next_ns.min(done_ns + (at.0 - begun.0)),
            None => next_ns,
        }
    }

    fn record_pool_backpressure(&mut self, now: Mono, conns: impl Iterator<Item = ConnId>) {
        self.stopped
            .extend(conns.map(|conn| (conn, now.plus_ms(POOL_RECHECK_MS))));
        self.stopped.retain(|_, recheck_at| now < *recheck_at);
        for conn in self.stopped.keys() {
            if let Some(client) = self.clients.get_mut(conn) {
                client.ready_ns = self.work_ns;
            }
        }
    }

    /// Records that a client was not ready for its next request until now.
    fn record_backpressure(&mut self, conn: ConnId) {
        if let Some(client) = self.clients.get_mut(&conn) {
            client.ready_ns = self.work_ns;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::resources::testing::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::SessionId;
    use gamekeeper_core::base::memory::Use;

    /// One client keeps the server busy for 150 ms. The server then handles a request of another
    /// client, which it received at `received_ms`.
    fn delayed(received_ms: u64, meanwhile: impl Fn(&mut Script, ConnId)) -> Script {
        let mut script = Script::checking(Invariant::BoundedDelay);
        script.restart(1, |config, host| {
            config.zab.limits.budget_bytes = 64 << 20;
            host.client_backlog_bytes_max = 16_000;
        });
        let other = script.connect(1, SESSION, 10_000);
        let greedy = script.connect(1, SessionId(8), 10_000);
        for _ in 0..15 {
            let input = script.read(1, greedy, vec![0; 100_000].into());
            script.step(1, input, &[]);
            script.advance_ms(10);
        }
        assert_eq!(script.violation(), None, "own requests are not a delay");
        meanwhile(&mut script, other);
        let mut input = script.read(1, other, vec![0; 10].into());
        if let Input::ClientFrame { received, .. } = &mut input {
            *received = Mono(0).plus_ms(received_ms);
        }
        script.step(1, input, &[]);
        script
    }

    #[test]
    fn only_cpu_time_for_other_clients_counts_as_delay() {
        delayed(40, |_, _| ()).assert_violates(Invariant::BoundedDelay);
        delayed(60, |_, _| ()).assert_holds(Invariant::BoundedDelay);
        let script = delayed(0, |script, conn| {
            script.emit(1, &[Output::ClientPause { conn, pause: false }])
        });
        script.assert_holds(Invariant::BoundedDelay);
    }

    #[test]
    fn the_pools_backpressure_lasts_until_the_client_reads_or_the_server_rechecks() {
        let busy_for = |busy_ms: u64, read_bytes: usize| {
            let mut script = small_pool(Invariant::BoundedDelay);
            let stopped = add_client(&mut script);
            let greedy = script.connect(1, SessionId(8), 10_000);
            script.emit(1, &[response(stopped, 8 * KIB)]);
            let waiting = script.read(1, stopped, vec![0; 10].into());
            let shortage = charge_pool(&script, Use::Responses, 700 * KIB);
            let input = script.read(1, greedy, vec![0; 10].into());
            script.step(1, input, &[]);
            drop(shortage);
            write_socket(&mut script, stopped, read_bytes);
            for _ in 0..busy_ms / 10 {
                let input = script.read(1, greedy, vec![0; 100_000].into());
                script.step(1, input, &[]);
                script.advance_ms(10);
            }
            script.step(1, waiting, &[]);
            script
        };
        busy_for(300, 0).assert_holds(Invariant::BoundedDelay);
        busy_for(400, 0).assert_violates(Invariant::BoundedDelay);
        busy_for(150, KIB).assert_violates(Invariant::BoundedDelay);
    }

    #[test]
    fn only_a_full_socket_with_enough_responses_excuses_a_delay() {
        let with_output = |bytes: usize, is_full| {
            delayed(0, |script, conn| {
                let frame = vec![0; bytes].into();
                script.emit(1, &[Output::ClientSend { conn, frame }]);
                script.step(1, Input::ClientSocketFull { conn, is_full }, &[]);
            })
        };
        with_output(1001, true).assert_exempt(Invariant::BoundedDelay, Exemption::UnreadResponses);
        with_output(900, true).assert_violates(Invariant::BoundedDelay);
        with_output(1 << 20, false).assert_violates(Invariant::BoundedDelay);
    }
}
