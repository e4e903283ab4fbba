//! What reports need to know about the system under test: how to read its client history and its
//! events, and what its properties mean.

use crate::rundir::{Error, File, RunDir, ServerEvent};
use crate::timeline::Actor;
use std::collections::BTreeMap;

/// Interprets the parts of a run directory whose format the system under test defines.
pub trait Interpreter {
    /// Parses `history.jsonl`. The records are in the order of observation.
    fn history(&self, file: &File) -> Result<Vec<ClientRecord>, Error>;

    /// Describes a property that a verdict names. Returns `None` for an unknown name, such as one
    /// from another version.
    fn meaning(&self, property: &str) -> Option<Meaning>;

    /// Reads `events.jsonl`, with one event for each line.
    fn events(&self, dir: &RunDir) -> Result<Vec<ServerEvent>, Error> {
        dir.events()
    }

    /// Describes the state of each server at a time in nanoseconds, as lines of text.
    fn states(&self, _: &RunDir, _time: u64) -> Result<BTreeMap<u16, Vec<String>>, Error> {
        Ok(BTreeMap::new())
    }

    /// Describes the timeouts of the scenario in one line.
    fn timing(&self, _: &RunDir) -> Result<Option<String>, Error> {
        Ok(None)
    }

    fn vocabulary(&self) -> Vocabulary {
        Vocabulary {
            epoch: "term",
            identifiers: |_| Vec::new(),
            subjects: |_| Vec::new(),
            changes: |_| Vec::new(),
            requests: |_| Vec::new(),
            message_label: |text| text.trim_start_matches("sends ").into(),
            sync_method: |_| None,
            client_properties: &[],
            liveness_properties: &[],
            storage_properties: &[],
        }
    }
}

/// The terms of the system under test.
#[derive(Clone, Copy, Debug)]
pub struct Vocabulary {
    /// The word for the period of one leader.
    pub epoch: &'static str,
    /// Finds the identifiers in a text, such as keys and log positions. A timeline includes the
    /// events that share an identifier with the verdict.
    pub identifiers: fn(&str) -> Vec<&str>,
    /// Finds the state that a sentence of a verdict is about, the most relevant first. A timeline
    /// includes the last changes of that state.
    pub subjects: fn(&str) -> Vec<Subject<'_>>,
    /// Finds the state that the server event with this text changes.
    pub changes: fn(&str) -> Vec<Subject<'_>>,
    /// Finds the sessions and requests that a text names. A timeline includes every request that the
    /// verdict names.
    pub requests: fn(&str) -> Vec<RequestName>,
    /// Shortens the text of a message to the label of its arrow.
    pub message_label: fn(&str) -> String,
    /// If the message with this text begins the synchronisation of a learner, names the method.
    pub sync_method: fn(&str) -> Option<&'static str>,
    /// The properties to whose violations the election of the current leader is irrelevant.
    pub client_properties: &'static [&'static str],
    /// The properties whose violations concern a stuck server, although they cite no stall.
    pub liveness_properties: &'static [&'static str],
    /// The properties whose violations concern the files of a server.
    pub storage_properties: &'static [&'static str],
}

/// A part of the system's state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Subject<'a> {
    /// State of which each server has its own, such as its epoch. A message changes the receiver's.
    Local(&'a str),
    /// A file of a server, which faults change.
    File(&'a str),
    /// Replicated state, such as a key.
    Shared(&'a str),
}

/// A request, as verdicts, client records and messages name it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RequestName {
    pub session: i64,
    /// The request's id within the session, or `None` if the text names only the session.
    pub id: Option<i32>,
}

/// The interpreter for a system that records no history and has no properties of its own.
pub struct Generic;

impl Interpreter for Generic {
    fn history(&self, _: &File) -> Result<Vec<ClientRecord>, Error> {
        Ok(Vec::new())
    }

    fn meaning(&self, property: &str) -> Option<Meaning> {
        let (requires, usual_cause) = match property {
            "panic" => ("no process panics", "a failed assertion"),
            "determinism" => (
                "a scenario always produces the same run",
                "a source of randomness or time outside of the simulated world",
            ),
            _ => return None,
        };
        Some(Meaning {
            requires,
            usual_cause: Some(usual_cause),
        })
    }
}

/// What a property requires and, if known, the usual cause of a violation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Meaning {
    pub requires: &'static str,
    pub usual_cause: Option<&'static str>,
}

/// Something that a client sent or received.
#[derive(Clone, PartialEq, Eq, Debug)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub struct ClientRecord {
    /// The number of the client.
    pub process: u32,
    /// What identifies the client when its process number changes: its machine, or its first process.
    #[cfg_attr(test, serde(skip))]
    pub owner: Option<Actor>,
    /// Nanoseconds since the start of the run.
    pub time: u64,
    /// The server of the client's connection, if known.
    pub server: Option<u32>,
    pub kind: RecordKind,
    /// A one-line description.
    pub text: String,
}

#[derive(Clone, PartialEq, Eq, Debug)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub enum RecordKind {
    /// The client sent a request.
    Invoke {
        /// Unique among the client's pending requests.
        id: i32,
        /// The kind of request, such as `create`.
        name: String,
        /// The class of the request, such as `writes`.
        class: String,
    },
    /// The client received the response to a request, or abandoned the request.
    Complete {
        id: i32,
        completion: Completion,
    },
    /// The client attached to a new or existing session.
    Connected {
        session: i64,
        /// The client's position among those of all the scenario's workloads, if it is known.
        client: Option<u32>,
    },
    Disconnected,
    /// The client learned that its session has expired.
    Expired,
    /// The client abandoned its session without closing it.
    Abandoned,
    /// A notification arrived.
    Notified,
    /// The faults have ended, and the final reads begin.
    Final,
    Other,
}

/// The result of an operation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, strum::IntoStaticStr)]
#[cfg_attr(test, derive(serde::Deserialize))]
#[strum(serialize_all = "kebab-case")]
pub enum Completion {
    Ok,
    Failed,
    Unknown,
}

impl Completion {
    /// Returns the display name, which is also the name of the result's colour in the stylesheet.
    pub fn name(self) -> &'static str {
        self.into()
    }
}
