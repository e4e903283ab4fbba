//! The inputs and outputs of Zab.

use super::messages::message::Message;
use crate::base::event::HaltKind;
use crate::base::{Event, FeatureLevel, LinkId, LinkKind, Output, ServerId};
use crate::committed_log::Update;
use crate::members::Members;
use crate::replication::log::{LogCommand, LogEvent, StoreCommand};
use bytes::Bytes;
use std::net::SocketAddr;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ZabInput {
    Timer,
    /// A link is up: a dial has succeeded, or the peer on an accepted link has identified itself.
    LinkUp {
        link: LinkId,
        peer: ServerId,
        kind: LinkKind,
        /// The address of the other end.
        remote: SocketAddr,
    },
    /// See [`Input::Resolved`](crate::base::Input::Resolved).
    Resolved {
        link: LinkId,
        peer: ServerId,
        addresses: Vec<SocketAddr>,
    },
    /// See [`Input::GuessRejected`](crate::base::Input::GuessRejected).
    GuessRejected {
        peer: ServerId,
        has_other_voters: bool,
    },
    /// A part of a message has arrived.
    LinkActive {
        link: LinkId,
    },
    /// A link has ended, or could not be dialled.
    LinkDown {
        link: LinkId,
    },
    /// The messages of one lane of a link arrive in order. Control messages may overtake data, but data
    /// never overtakes a control message.
    Message {
        link: LinkId,
        message: Message,
    },
    Log(LogEvent),
    /// The free disk space has fallen below the reserve (true), or has recovered (false).
    DiskLow(bool),
    /// See [`Input::TransferLeadership`](crate::base::Input::TransferLeadership).
    Transfer(ServerId),
    /// See [`Input::FileRewritten`](crate::base::Input::FileRewritten).
    FileRewritten(Members),
    /// See [`Input::RaiseLevel`](crate::base::Input::RaiseLevel).
    RaiseLevel(FeatureLevel),
    /// The chunk requested by [`Update::SnapshotNext`].
    SnapshotChunk {
        link: LinkId,
        chunk: Bytes,
        last: bool,
    },
}

/// An output of Zab. Outputs must be executed in order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ZabOutput {
    Send {
        link: LinkId,
        message: Message,
    },
    Log(LogCommand),
    Store(StoreCommand),
    Service(Update),
    /// A request to dial or close a link, or an event.
    Out(Output),
    /// The server must stop after a fatal error, such as a protocol violation by a peer.
    Halt {
        kind: HaltKind,
        reason: String,
    },
}

// A write passes through about eight outputs, so rare and large contents belong in a box.
const _: () = assert!(size_of::<ZabOutput>() <= 128);

impl From<LogCommand> for ZabOutput {
    fn from(command: LogCommand) -> ZabOutput {
        ZabOutput::Log(command)
    }
}

impl From<StoreCommand> for ZabOutput {
    fn from(command: StoreCommand) -> ZabOutput {
        ZabOutput::Store(command)
    }
}

impl From<Update> for ZabOutput {
    fn from(update: Update) -> ZabOutput {
        ZabOutput::Service(update)
    }
}

impl From<Output> for ZabOutput {
    fn from(output: Output) -> ZabOutput {
        ZabOutput::Out(output)
    }
}

impl From<Event> for ZabOutput {
    fn from(event: Event) -> ZabOutput {
        ZabOutput::Out(Output::Event(event))
    }
}
