//! A server whose inputs and outputs are monitored.

use super::cpu::Cpu;
use super::health_probes::HealthProbes;
use super::heartbeat_check::HeartbeatCheck;
use super::hindrances::HindranceMonitor;
use super::leaks::LeakCheck;
use super::limit_checks::LimitChecks;
use super::memory::MemoryChecks;
use super::message_counts::MessageCounts;
use super::peer_checks::PeerChecks;
use super::reconfig_checks::ReconfigChecks;
use super::releases::ReleaseChecks;
use super::removed_servers::RemovalCheck;
use super::server_io::ServerIo;
use super::service_checks::ServiceChecks;
use super::session_timeouts::LeaderMonitor;
use super::sync_checks::SyncChecks;
use super::watch_checks::WatchChecks;
use gamekeeper_core::base::{Mono, Now};
use gamekeeper_core::replication::zab::{message::Message, wire};
use gamekeeper_core::server::{Input, Machine, Outbox, Server};
use gamekeeper_core::service::forwarding::{ForwardedRequest, RequestId};
use gamekeeper_workload::Recorder;
use gamekeeper_world::SimRuntime;
use std::sync::Arc;

pub struct SimMachine {
    pub server: Box<Server>,
    /// Counts the messages that the server receives.
    pub message_counts: MessageCounts,
    /// Models the server's CPU time.
    pub cpu: Cpu,
    pub checks: ServiceChecks,
    pub leaks: LeakCheck,
    pub memory: MemoryChecks,
    pub limit_checks: LimitChecks,
    pub hindrances: HindranceMonitor,
    pub leader: LeaderMonitor,
    pub peer_checks: PeerChecks,
    pub heartbeats: HeartbeatCheck,
    pub sync_checks: SyncChecks,
    pub reconfig_checks: ReconfigChecks,
    pub health_probes: HealthProbes,
    pub removal_check: RemovalCheck,
    pub watch_checks: WatchChecks,
    pub release_checks: ReleaseChecks,
    /// Provides the true time, which the server does not know.
    pub runtime: SimRuntime,
    /// Reports the amount of work in each step to the `costly` workload, which searches for
    /// expensive requests.
    pub recorder: Recorder,
    /// Records the server's inputs and outputs, if the run is recorded.
    pub server_io: Option<ServerIo>,
}

/// Occasionally copies a forwarded write, and gives the copy the request id that is reserved for
/// the leader, as a faulty peer might. The leader must reject the copy, or the write would take
/// effect twice.
fn forge_write(now: Now, input: &Input) -> Option<Input> {
    let Input::LinkMessage { link, message } = input else {
        return None;
    };
    if !(now.mono.0 / 1000).is_multiple_of(64) {
        return None;
    }
    let Ok(Message::App(request)) = wire::decode(message) else {
        return None;
    };
    let Ok(ForwardedRequest::Write(mut write)) = ForwardedRequest::decode(&request) else {
        return None;
    };
    Arc::make_mut(&mut write).id = RequestId::LEADER;
    let message = wire::encode(&Message::App(ForwardedRequest::Write(write).encode()));
    let link = *link;
    Some(Input::LinkMessage { link, message })
}

impl Machine for SimMachine {
    fn start(&mut self, now: Now, out: &mut Outbox) {
        self.server.start(now, out);
        self.hindrances
            .step(self.runtime.true_ns(), None, None, &self.server, out);
        self.checks
            .outputs(self.runtime.true_ns(), now.mono, &self.server, out);
        if let Some(io) = &mut self.server_io {
            io.outputs(out);
        }
    }

    fn step(&mut self, now: Now, input: Input, out: &mut Outbox) {
        if let Input::LinkMessage { message, .. } = &input {
            self.message_counts.deliver(message);
        }
        self.cpu.input(now.mono, &input);
        if let Some(io) = &mut self.server_io {
            io.input(&input);
        }
        // The input is recorded first, so that the timeline of an endless step shows it.
        gamekeeper_world::steps::begin_step();
        let now_ns = self.runtime.true_ns();
        self.checks.input(now_ns, &input);
        // Only the socket is believed, so a session that waiting data renews becomes overdue.
        if let Input::ClientActive { conn } = input
            && self.memory.lock().take_arrival(conn)
        {
            self.checks.record_arrival(now_ns, conn);
        }
        let peer = self.peer_checks.peer_of(&input);
        self.leader
            .input(now_ns, now.mono, &self.server, &input, peer);
        self.peer_checks.input(&input);
        self.release_checks.input(&input);
        self.health_probes.check(&self.server, now);
        if let Some(forged) = forge_write(now, &input) {
            self.server.step(now, forged, out);
        }
        let work_max = self.server.step_work_max();
        let rejected_growth = self.server.service().rejects_growth();
        self.server.step(now, input.clone(), out);
        if rejected_growth || self.server.service().rejects_growth() {
            self.recorder.report_low_disk();
        }
        self.cpu.check_step(&self.server, work_max);
        (self.recorder).report_step_work(self.server.service().meter().spent());
        self.checks.outputs(now_ns, now.mono, &self.server, out);
        self.peer_checks.outputs(now_ns, &self.server, out);
        self.heartbeats.step(&input, out);
        self.release_checks.outputs(&self.server, out);
        self.sync_checks.step(now_ns, &input, &self.server, out);
        self.reconfig_checks
            .step(now.mono, &input, &self.server, out);
        self.health_probes.notify_operator(&self.server, now);
        self.removal_check.step(&input, &self.server, out);
        self.watch_checks.step(&input, &self.server, out);
        self.limit_checks.step(now.mono, &self.server, out);
        self.memory.lock().step(&input, &self.server, out);
        self.leaks.step(now_ns, &input, &self.server);
        self.hindrances
            .step(now_ns, Some(&input), peer, &self.server, out);
        self.cpu.outputs(out);
        if matches!(input, Input::ClientFrame { .. }) {
            for conn in self.memory.lock().held_back() {
                self.cpu.record_backpressure(conn);
            }
        }
        if let Some(io) = &mut self.server_io {
            io.outputs(out);
        }
    }

    fn deadline(&self) -> Option<Mono> {
        self.server.deadline()
    }

    fn server(&self) -> Option<&Server> {
        Some(&self.server)
    }
}
