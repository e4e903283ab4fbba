//! State shared by the tasks of one server, and the events that they send to the driver.

use crate::clients::read_control::ReadControl;
use crate::clients::reader::Frames;
use crate::clients::slots::ClientSlot;
use crate::config::HostConfig;
use crate::log::LinkLog;
use crate::peers::auth::Failures;
use crate::peers::dial::KnownAddresses;
use crate::peers::records::RecordCipher;
use crate::wire::{FrameError, FrameSize};
use bytes::Bytes;
use gamekeeper_core::base::memory::MemoryPool;
use gamekeeper_core::base::{Addresses, ConnId, LinkId, Mono, ServerId};
use gamekeeper_core::members::Member;
use gamekeeper_core::replication::zab::LinkKind;
use gamekeeper_runtime::Runtime;
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use thiserror::Error;
use tokio::sync::mpsc;

/// Events from the tasks that accept and read connections.
pub(crate) enum IoEvent<W> {
    /// A client was accepted.
    ClientOpened {
        conn: ConnId,
        addr: SocketAddr,
        write: W,
        control: ReadControl,
        /// `None` for a monitoring command that is served beyond the connection limit.
        slot: Option<Arc<ClientSlot>>,
    },
    /// A client's next frame waits for memory.
    ClientNeedsMemory { conn: ConnId, size: FrameSize },
    ClientFrames {
        conn: ConnId,
        frames: Frames,
        received: Mono,
        /// False if no bytes have [arrived](crate::clients::arrivals), for example because the frames were spilled.
        has_arrival: bool,
    },
    /// Bytes have arrived that were spilled, or that complete no frame.
    ClientActive { conn: ConnId },
    /// Reading from a client has ended.
    ClientGone { conn: ConnId, end: ReadEnd },
    /// Hellos were exchanged. `control` is `None` for a dialled link, whose control the driver has
    /// already.
    LinkUp {
        link: LinkId,
        peer: ServerId,
        kind: LinkKind,
        /// The source address of an accepted link.
        source: Option<IpAddr>,
        write: W,
        control: Option<ReadControl>,
        /// Encrypts outgoing frames, if the link is authenticated by password.
        cipher: Option<RecordCipher>,
    },
    /// Complete frames, with their headers; the checksums were verified. Empty if only a part of a
    /// frame has arrived.
    LinkFrames { link: LinkId, frames: Bytes },
    /// Reading from a link has ended, or it could not be dialled.
    LinkGone { link: LinkId },
    /// After a reconfiguration, one of the ports now listens at the address in this `server.N`
    /// line.
    PortMoved { line: Member },
}

/// Why reading has ended.
#[derive(Debug, Error)]
pub(crate) enum ReadEnd {
    /// The driver has closed the connection, or the driver has exited.
    #[error("closed by this server")]
    ClosedLocally,
    #[error("closed by the other side")]
    Eof,
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The data is malformed.
    #[error("{0}")]
    Wire(#[from] FrameError),
}

/// State shared by all tasks of a server.
pub(crate) struct Shared<R: Runtime> {
    pub(crate) runtime: R,
    pub(crate) config: HostConfig,
    pub(crate) link_events: mpsc::Sender<IoEvent<R::Write>>,
    pub(crate) client_events: mpsc::Sender<IoEvent<R::Write>>,
    pub(crate) link_log: Mutex<LinkLog>,
    /// See [`Output::PeerAddresses`](gamekeeper_core::base::Output::PeerAddresses).
    pub(crate) peers: Mutex<Addresses>,
    /// True until the server has its first role. `peers` is empty until then.
    pub(crate) is_recovering: AtomicBool,
    pub(crate) known_addresses: KnownAddresses,
    pub(crate) auth_failures: Failures,
    pub(crate) memory: MemoryPool,
    /// Channels that send this server's `server.N` line to each listener after a reconfiguration
    /// has changed that line. (A `watch` channel wakes its receivers in a random order, which the
    /// simulator cannot replay.)
    pub(crate) ports: Mutex<Vec<mpsc::UnboundedSender<Member>>>,
    /// Dropped when the last task of the server has ended. `serve` waits for that before it
    /// returns.
    pub(crate) _alive: mpsc::Sender<Infallible>,
}

impl<R: Runtime> Shared<R> {
    pub(crate) fn peers(&self) -> MutexGuard<'_, Addresses> {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn ports(&self) -> MutexGuard<'_, Vec<mpsc::UnboundedSender<Member>>> {
        self.ports.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a channel to `ports`, and returns its receiver.
    pub(crate) fn watch_own_line(&self) -> mpsc::UnboundedReceiver<Member> {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.ports().push(sender);
        receiver
    }

    pub(crate) fn link_log(&self) -> MutexGuard<'_, LinkLog> {
        self.link_log.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
