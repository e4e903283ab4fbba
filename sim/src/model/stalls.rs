//! Why a process delays requests. A liveness report shows this, but no verdict depends on it.

use super::internals::STALL_REASONS;
use super::links::Links;
use super::message_text::describe_message;
use super::messages::LinkMessage;
use super::observation::Step;
use gamekeeper_core::base::{Event, Probe, ServerId, SessionId};
use gamekeeper_core::server::Input;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::rundir::seconds;
use std::collections::BTreeMap;
use std::fmt;

/// How often a server's waiting requests are described for liveness reports.
const DESCRIBE_NS: u64 = 250 * NS_PER_MS;

#[derive(Default)]
pub struct Stalls {
    /// The stall reasons that apply, oldest first.
    pub reasons: Vec<(&'static str, Onset)>,
    applies: [bool; STALL_REASONS],
    /// Where the oldest request of each session was waiting at the last sample.
    pub waiting: BTreeMap<SessionId, String>,
    next_sample_ns: u64,
}

impl Stalls {
    pub(super) fn end_step(&mut self, now_ns: u64, step: &Step<'_>, links: &Links) {
        for (&(reason, applies), applied) in
            step.server.stall_reasons().iter().zip(&mut self.applies)
        {
            if std::mem::replace(applied, applies) != applies {
                self.reasons.retain(|(other, _)| *other != reason);
                if applies {
                    self.reasons.push((reason, Onset::new(now_ns, step, links)));
                }
            }
        }
        if now_ns >= self.next_sample_ns {
            self.next_sample_ns = now_ns + DESCRIBE_NS;
            self.waiting = step.server.waiting(step.now.mono);
        }
    }
}

/// The step in which a stall reason began to apply.
#[derive(Clone, Debug)]
pub struct Onset {
    at_ns: u64,
    /// `None` for the start of the process.
    input: Option<Input>,
    peer: Option<ServerId>,
    probes: Vec<Probe>,
}

impl Onset {
    fn new(at_ns: u64, step: &Step<'_>, links: &Links) -> Onset {
        let peer = match step.input {
            Some(Input::LinkMessage { link, .. } | Input::LinkDown { link }) => {
                links.recent_peer(*link)
            }
            _ => None,
        };
        let mut probes = Vec::new();
        for event in step.events() {
            // A step repeats some probes for each learner.
            if let Event::Probe(probe) = event
                && !probes.contains(probe)
            {
                probes.push(*probe);
            }
        }
        Onset {
            at_ns,
            input: step.input.cloned(),
            peer,
            probes,
        }
    }
}

impl fmt::Display for Onset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "since {}, when ", seconds(self.at_ns))?;
        let peer = self
            .peer
            .map_or("a peer".into(), |id| format!("server {id}"));
        match &self.input {
            None => write!(f, "it started"),
            Some(Input::Timer) => write!(f, "a timer fired"),
            Some(Input::LinkMessage { message, .. }) => {
                let message = describe_message(&LinkMessage::new(message));
                write!(
                    f,
                    "{peer} sent it {}",
                    message.as_deref().unwrap_or("a routine message")
                )
            }
            Some(Input::LinkDown { .. }) => write!(f, "its link to {peer} closed"),
            Some(Input::ClientFrame { conn, .. }) => {
                write!(f, "a request arrived on connection {}", conn.0)
            }
            Some(Input::Disk(done)) => match &done.result {
                Ok(_) => write!(f, "a disk operation completed"),
                Err(error) => write!(f, "a disk operation failed: {error}"),
            },
            Some(Input::TransferLeadership(to)) => {
                write!(f, "the operator named server {to} as its successor")
            }
            Some(input) => write!(f, "it handled {input:?}"),
        }?;
        self.probes
            .iter()
            .try_for_each(|probe| write!(f, " ({probe})"))
    }
}
