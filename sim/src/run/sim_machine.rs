//! A server whose inputs and outputs are monitored.

use super::cpu::Cpu;
use super::message_counts::MessageCounts;
use super::server_io::ServerIo;
use super::service_checks::ServiceChecks;
use gamekeeper_core::base::{Mono, Now};
use gamekeeper_core::server::{Input, Machine, Outbox, Server};
use gamekeeper_world::SimRuntime;

pub struct SimMachine {
    pub server: Box<Server>,
    /// Counts the messages that the server receives.
    pub message_counts: MessageCounts,
    /// Models the server's CPU time.
    pub cpu: Cpu,
    pub checks: ServiceChecks,
    /// Provides the true time, which the server does not know.
    pub runtime: SimRuntime,
    /// Records the server's inputs and outputs, if the run is recorded.
    pub server_io: Option<ServerIo>,
}

impl Machine for SimMachine {
    fn start(&mut self, now: Now, out: &mut Outbox) {
        self.server.start(now, out);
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
        let now_ns = self.runtime.true_ns();
        self.checks.input(now_ns, &input);
        self.server.step(now, input, out);
        self.checks.outputs(now_ns, now.mono, &self.server, out);
        self.cpu.check_left(&self.server);
        self.cpu.outputs(out);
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
