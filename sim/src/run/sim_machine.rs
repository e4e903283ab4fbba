//! A server that reports each of its steps.

use super::commands::{Commands, Signal};
use super::cpu::WorkNs;
use super::stream::ProcessStream;
use super::trigger_events::TriggerEvents;
use crate::model::observation::{BeforeStep, Step};
use crate::model::rollout::Rollout;
use crate::setup::cpu_cost::request_cpu_ns;
use gamekeeper_core::base::{DiskError, Mono, Now};
use gamekeeper_core::replication::zab::message::Message;
use gamekeeper_core::replication::zab::wire;
use gamekeeper_core::server::{Input, Machine, Outbox, Server};
use gamekeeper_core::service::forwarding::{ForwardedRequest, RequestId};
use gamekeeper_workload::Recorder;
use std::sync::Arc;
use std::sync::atomic::Ordering;

pub struct SimMachine {
    pub server: Box<Server>,
    pub stream: ProcessStream,
    pub commands: Commands,
    pub triggers: TriggerEvents,
    pub work_ns: WorkNs,
    /// Reports the amount of work in each step to the `costly` workload, which searches for
    /// expensive requests.
    pub recorder: Recorder,
}

impl Machine for SimMachine {
    fn start(&mut self, now: Now, out: &mut Outbox) {
        let before = BeforeStep::of(&*self.server);
        self.server.start(now, out);
        let step = Step {
            now,
            input: None,
            before,
            server: &*self.server,
            outputs: out,
        };
        self.stream
            .feed(|pipeline, by| pipeline.end_step(by, &step));
    }

    fn step(&mut self, now: Now, input: Input, out: &mut Outbox) {
        if let Input::ClientFrame { frame, .. } = &input {
            self.work_ns
                .fetch_add(request_cpu_ns(frame.len()), Ordering::Relaxed);
        }
        let server = &mut *self.server;
        self.stream.feed(|pipeline, by| {
            if pipeline.model().must_lift_limits() {
                server.lift_artificial_limits();
            }
            let mut before = BeforeStep::of(server);
            let step = Step {
                now,
                input: Some(&input),
                before,
                server,
                outputs: &[],
            };
            pipeline.begin_step(by, &step, &input);
            self.triggers.observe_input(by, &input, pipeline.model());
            if let Input::Disk(done) = &input {
                let io = &pipeline.model().server(by.server).process.io;
                if done.result == Err(DiskError::Io) || io.has_failed_directory_sync() {
                    self.commands.signal(Signal::IoError(by.server));
                }
            }
            // The input is reported first, so that the timeline of an endless step shows it.
            gamekeeper_world::steps::begin_step();
            if let Some(forged) = forge_write(now, &input) {
                server.step(now, forged, out);
                before.work_max = server.step_work_max();
            }
            let rejected_growth = server.service().rejects_growth();
            server.step(now, input.clone(), out);
            if rejected_growth || server.service().rejects_growth() {
                self.recorder.report_low_disk();
            }
            self.recorder
                .report_step_work(server.service().meter().spent());
            let rollout = pipeline.model().server(by.server).process.rollout;
            let step = Step {
                now,
                input: Some(&input),
                before,
                server,
                outputs: out,
            };
            pipeline.end_step(by, &step);
            signal_rollout(
                rollout,
                pipeline.model().server(by.server).process.rollout,
                &self.commands,
            );
        });
    }

    fn deadline(&self) -> Option<Mono> {
        self.server.deadline()
    }

    fn server(&self) -> Option<&Server> {
        Some(&self.server)
    }
}

/// Wakes the operator as soon as the admission begins, and as soon as the awaited probe passes.
/// Polling would miss an admission that takes only three fast commits.
fn signal_rollout(before: Rollout, after: Rollout, commands: &Commands) {
    if after.is_being_admitted && !before.is_being_admitted {
        commands.signal(Signal::RolloutProgress);
    }
    if after.has_passed_probe && !before.has_passed_probe {
        commands.signal(Signal::RolloutProgress);
    }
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
