//! The frequent subjects of facts, to which a check can narrow what it reads.

use crate::model::messages::MessageKind;
use crate::model::observation::Fact;
use gamekeeper_core::base::Event;
use gamekeeper_core::server::{Input, Output};

/// What a frequent input, output or message is about, whether it is produced, executed or received.
///
/// Add only a topic that occurs in almost every run. A check that fails to declare it then changes
/// its counts in `topics_hide_nothing_from_the_checks`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, strum::EnumCount, strum::VariantArray)]
pub enum Topic {
    // The events of these names.
    Proposed,
    Acked,
    Delivered,
    Applied,
    Probe,
    // The messages of these names.
    Status,
    Propose,
    Ack,
    Commit,
    Ping,
    Pong,
    App,
    /// A request to the disk, or its result. [`Fact::LogWritten`] has no topic.
    Disk,
    Timer,
}

impl Topic {
    #[inline(always)]
    pub fn of(fact: &Fact<'_>) -> Option<Topic> {
        match *fact {
            Fact::Event(event)
            | Fact::Output(_, Output::Event(event))
            | Fact::Executing(Output::Event(event)) => Topic::of_event(event),
            Fact::Received { message, .. }
            | Fact::Sent { message, .. }
            | Fact::Transmitted(message) => Topic::of_message(message.kind()?),
            Fact::Input(Input::Disk(_))
            | Fact::Output(_, Output::Disk(_))
            | Fact::Executing(Output::Disk(_)) => Some(Topic::Disk),
            Fact::Input(Input::Timer) => Some(Topic::Timer),
            _ => None,
        }
    }

    fn of_event(event: &Event) -> Option<Topic> {
        match event {
            Event::Proposed { .. } => Some(Topic::Proposed),
            Event::Acked { .. } => Some(Topic::Acked),
            Event::Delivered { .. } => Some(Topic::Delivered),
            Event::Applied { .. } => Some(Topic::Applied),
            Event::Probe(_) => Some(Topic::Probe),
            _ => None,
        }
    }

    fn of_message(kind: MessageKind) -> Option<Topic> {
        match kind {
            MessageKind::Status => Some(Topic::Status),
            MessageKind::Propose => Some(Topic::Propose),
            MessageKind::Ack => Some(Topic::Ack),
            MessageKind::Commit => Some(Topic::Commit),
            MessageKind::Ping => Some(Topic::Ping),
            MessageKind::Pong => Some(Topic::Pong),
            MessageKind::App => Some(Topic::App),
            _ => None,
        }
    }
}
