//! The path of every observation: first the model, then the recorders, then the checks.

use super::check::Registration;
use super::dispatcher::Dispatcher;
use super::findings::Findings;
use crate::model::cluster::ClusterModel;
use crate::model::connections::Connection;
use crate::model::frames::{ClientFrame, ServerFrame};
use crate::model::messages::{LinkMessage, MessageKind};
use crate::model::observation::{Fact, FactKind, LogWrite, Observation, Step};
use crate::model::per_server::PerServer;
use crate::model::source::EventSource;
use crate::record::event_log::EventLog;
use crate::record::tally::Tally;
use bytes::Bytes;
use gamekeeper_core::base::{ConnId, Event, ServerId};
use gamekeeper_core::server::{Input, Output};
use std::collections::VecDeque;

/// The parameter of [`Pipeline::observe_as`] for the rare kinds of facts.
const ANY_KIND: usize = usize::MAX;

/// Consumes the stream of one deployment. A run and a unit test feed it through the same methods.
pub struct Pipeline {
    model: ClusterModel,
    tally: Tally,
    event_log: Option<EventLog>,
    dispatcher: Dispatcher,
    findings: Findings,
    /// The messages of the latest step that have not been transmitted, kept to decode each only once.
    produced: VecDeque<LinkMessage>,
    /// The latest status of each server, decoded. A server repeats it on every link once per tick.
    statuses: PerServer<Option<LinkMessage>>,
}

impl Pipeline {
    pub fn new(
        model: ClusterModel,
        tally: Tally,
        event_log: Option<EventLog>,
        checks: Vec<Registration>,
    ) -> Pipeline {
        Pipeline {
            model,
            tally,
            event_log,
            dispatcher: Dispatcher::new(checks),
            findings: Findings::default(),
            produced: VecDeque::new(),
            statuses: PerServer::default(),
        }
    }

    pub fn model(&self) -> &ClusterModel {
        &self.model
    }

    pub fn tally(&self) -> &Tally {
        &self.tally
    }

    pub fn findings(&self) -> &Findings {
        &self.findings
    }

    /// Ends `events.jsonl`, and returns its content if it is recorded.
    pub fn take_event_log(&mut self) -> Option<Vec<u8>> {
        Some(self.event_log.take()?.finish(&self.model))
    }

    #[inline(always)]
    pub fn observe(&mut self, seen: &Observation<'_>) {
        macro_rules! specialise {
            ($($kind:ident),*) => {
                match seen.fact {
                    $(Fact::$kind { .. } => self.observe_as::<{ FactKind::$kind as usize }>(seen),)*
                    _ => self.observe_as::<ANY_KIND>(seen),
                }
            };
        }
        specialise!(
            Polled,
            Idle,
            StepBegan,
            Received,
            Input,
            StepHandled,
            Sent,
            Output,
            StepEnded,
            Transmitted,
            Executing,
            Event,
            SocketRead,
            SocketWritten
        )
    }

    /// Compiled once for each frequent kind of fact. The model's `apply` methods are inlined into
    /// each copy, so a table that ignores the kind costs nothing.
    #[inline(never)]
    fn observe_as<const KIND: usize>(&mut self, seen: &Observation<'_>) {
        // The optimiser learns the kind from this assertion.
        assert!(KIND == ANY_KIND || KIND == FactKind::from(&seen.fact) as usize);
        // The sockets of a process may be dropped after its successor has started.
        if seen
            .source()
            .is_some_and(|by| by.process < self.model.process(seen).number)
        {
            return;
        }
        self.model.apply(seen);
        self.tally.observe(seen, &self.model);
        if let Some(event_log) = &mut self.event_log {
            event_log.observe(seen, &self.model);
        }
        self.dispatcher
            .dispatch(seen, &self.model, &mut self.findings);
    }

    /// Observes the part of a step before the server receives `input`.
    pub fn begin_step(&mut self, by: EventSource, step: &Step<'_>, input: &Input) {
        self.emit(by, Fact::StepBegan(step));
        match *input {
            Input::ClientFrame {
                conn,
                ref frame,
                received,
            } => {
                let is_first = self
                    .connection(by, conn)
                    .is_some_and(|connection| connection.frames_received == 0);
                let frame = &ClientFrame::new(frame, is_first);
                self.emit(
                    by,
                    Fact::Request {
                        step,
                        conn,
                        frame,
                        received,
                    },
                );
            }
            Input::LinkMessage { link, ref message } => {
                let message = &LinkMessage::new(message);
                self.emit(
                    by,
                    Fact::Received {
                        step,
                        link,
                        message,
                    },
                );
            }
            _ => self.emit(by, Fact::Input(input)),
        }
    }

    /// Observes the rest of a step, with the outputs that it has produced.
    pub fn end_step(&mut self, by: EventSource, step: &Step<'_>) {
        self.produced.clear();
        self.emit(by, Fact::StepHandled(step));
        let last_status = step.outputs.iter().rposition(is_status);
        for (index, output) in step.outputs.iter().enumerate() {
            match *output {
                Output::ClientSend { conn, ref frame } => {
                    let is_first = self
                        .connection(by, conn)
                        .is_some_and(|connection| connection.frames_sent == 0);
                    let frame = &ServerFrame::new(frame, is_first);
                    self.emit(by, Fact::Response { step, conn, frame });
                }
                Output::LinkSend { link, ref message } => {
                    let message = self.outgoing(by.server, message);
                    let sent = Fact::Sent {
                        step,
                        link,
                        message: &message,
                        is_last_status: Some(index) == last_status,
                    };
                    self.emit(by, sent);
                    self.produced.push_back(message);
                }
                _ => self.emit(by, Fact::Output(step, output)),
            }
        }
        self.emit(by, Fact::StepEnded(step));
    }

    /// Observes the next output of the latest step, just before it is executed.
    pub fn execute(&mut self, by: EventSource, output: &Output) {
        if let Output::LinkSend { .. } = output {
            let message = self
                .produced
                .pop_front()
                .expect("the latest step has produced the message");
            self.emit(by, Fact::Transmitted(&message));
        } else if let Some(write) = LogWrite::of(output) {
            self.emit(by, Fact::LogWritten(&write));
        } else {
            self.emit(by, Fact::Executing(output));
        }
    }

    /// Observes an executed event, after the facts that it implies.
    pub fn event(&mut self, by: EventSource, event: &Event) {
        match event {
            Event::Delivered { zxid, payload } => {
                if let Some(commit) = self.model.first_commit(by.server, *zxid, payload.hash()) {
                    self.emit(by, Fact::Committed(&commit));
                }
            }
            Event::Configuration(first) => {
                let earlier = self.model.ensembles().unattributed(by.server).to_vec();
                for (then, event) in earlier {
                    self.emit(then, Fact::Adopted(first.ensemble, &event));
                }
            }
            _ => {}
        }
        self.emit(by, Fact::Event(event));
    }

    fn outgoing(&mut self, sender: ServerId, bytes: &Bytes) -> LinkMessage {
        let message = LinkMessage::new(bytes);
        if !message.is(MessageKind::Status) {
            return message;
        }
        let latest = self.statuses.or_default(sender);
        latest.take_if(|status| status.bytes() != bytes);
        let status = latest.get_or_insert(message);
        // A copy would decode only for itself.
        status.decoded();
        status.clone()
    }

    #[inline(always)]
    fn emit(&mut self, by: EventSource, fact: Fact<'_>) {
        self.observe(&Observation::of(by, fact));
    }

    fn connection(&self, by: EventSource, conn: ConnId) -> Option<&Connection> {
        self.model.server(by.server).process.connections.get(conn)
    }
}

fn is_status(output: &Output) -> bool {
    match output {
        Output::LinkSend { message, .. } => MessageKind::of(message) == Some(MessageKind::Status),
        _ => false,
    }
}
