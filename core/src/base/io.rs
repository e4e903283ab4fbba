//! Inputs and outputs of a server: its whole interface to the crate `server`.
//!
//! `server` carries out every output in order. It adds and removes framing and checksums and
//! numbers accepted connections, but does not know what the bytes mean.

use super::disk::{DiskDone, DiskRequest};
use super::event::Event;
use super::ids::{ConnId, LinkId, ServerId};
use super::time::Mono;
use crate::members::{Member, Members};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// The quorum addresses of servers as `host:port`, in the order in which they are tried.
pub type Addresses = BTreeMap<ServerId, Vec<Arc<str>>>;

/// What a link between two servers carries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LinkKind {
    /// Carries the status of both servers. Every server dials one to each peer.
    Election,
    /// Between a learner and its leader. The learner dials it; it is closed when either role ends.
    Learner,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Input {
    /// The server's deadline has passed.
    Timer,
    ClientOpened {
        conn: ConnId,
        addr: SocketAddr,
    },
    /// A client has connected with a certificate of this subject, in the form of RFC 2253. Comes
    /// before its first frame.
    ClientCertified {
        conn: ConnId,
        subject: String,
    },
    /// A whole frame from a client, without its length.
    ClientFrame {
        conn: ConnId,
        frame: Bytes,
        /// When it came. It may have waited for its turn since.
        received: Mono,
    },
    /// A client has read some of what it was sent, although its requests wait meanwhile. With
    /// `has_room` there is memory for the long answer that [`Output::ClientNeedsRoom`] was about.
    ClientReads {
        conn: ConnId,
        has_room: bool,
    },
    /// A client's connection has ended. No input for it follows.
    ClientClosed {
        conn: ConnId,
    },
    /// A link is up: a dialled one was answered, or an accepted one has introduced itself.
    LinkUp {
        link: LinkId,
        peer: ServerId,
        kind: LinkKind,
        /// Where an accepted link comes from.
        source: Option<IpAddr>,
    },
    /// A whole message from a link; its checksum has been verified.
    LinkMessage {
        link: LinkId,
        message: Bytes,
    },
    /// Bytes have arrived on a link, but not a whole message.
    LinkActive {
        link: LinkId,
    },
    /// A link has ended, or could not be dialled. No input for it follows.
    LinkDown {
        link: LinkId,
    },
    Disk(DiskDone),
    /// The files now list the members of an [`Event::RewriteFile`].
    FileRewritten(Members),
    /// The operator lets the server's counts of requests begin anew.
    ResetServerStats,
    /// The same for the counts of each connection.
    ResetConnectionStats,
    /// The operator stops this server. It answers the requests it has, commits what it has
    /// proposed, and then emits [`Output::Halt`] without a reason.
    Stop,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Output {
    /// Send a frame (without its length) to a client.
    ClientSend {
        conn: ConnId,
        frame: Bytes,
    },
    /// Close a client's connection once everything sent before has left. `ClientClosed` may still
    /// follow.
    ClientClose {
        conn: ConnId,
    },
    /// Stop reading from a client, or continue.
    ClientPause {
        conn: ConnId,
        pause: bool,
    },
    /// The next answer for a client is long, or others come first. It is made with
    /// [`Input::ClientReads`].
    ClientNeedsRoom {
        conn: ConnId,
    },
    /// Connect to a server; answer with `LinkUp` or `LinkDown`.
    Dial {
        link: LinkId,
        to: ServerId,
        kind: LinkKind,
        /// `host:port`.
        address: Arc<str>,
    },
    /// The addresses at which the peers are expected from now on, for checking their certificates.
    PeerAddresses(Addresses),
    /// A reconfiguration has changed this server's line: move the listeners to its ports.
    Listen(Member),
    /// Send a message on a link.
    LinkSend {
        link: LinkId,
        message: Bytes,
    },
    /// Close a link. `LinkDown` need not follow.
    LinkClose {
        link: LinkId,
    },
    Disk(DiskRequest),
    Event(Event),
    Halt {
        /// Why the server stopped itself. `None` after [`Input::Stop`].
        reason: Option<String>,
    },
}

/// The outputs of one step, in the order in which they must be carried out.
pub type Outbox = Vec<Output>;
