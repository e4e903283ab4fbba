//! State shared by the tasks that serve links, and the events that they send to the driver.

use super::addresses::KnownAddresses;
use super::auth::Failures;
use super::log::LinkLog;
use super::read_ahead::ReadControl;
use super::records::RecordCipher;
use crate::config::HostConfig;
use bytes::Bytes;
use gamekeeper_core::base::identity::OwnIdentity;
use gamekeeper_core::base::{Addresses, LinkId, ServerId};
use gamekeeper_core::members::Member;
use gamekeeper_core::replication::zab::LinkKind;
use gamekeeper_runtime::Runtime;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::mpsc;

pub(crate) enum LinkEvent<W> {
    /// Hellos were exchanged. `control` is `None` for a dialled link, whose control the driver has
    /// already.
    Up {
        link: LinkId,
        peer: ServerId,
        kind: LinkKind,
        remote: SocketAddr,
        write: W,
        control: Option<ReadControl>,
        /// Encrypts outgoing frames, if the link is authenticated by password.
        cipher: Option<RecordCipher>,
    },
    /// Complete frames, with their headers; the checksums were verified. Empty if only a part of a
    /// frame has arrived.
    Frames { link: LinkId, frames: Bytes },
    /// Reading from a link has ended, or it could not be dialled.
    Gone { link: LinkId },
    /// See [`Input::Resolved`](gamekeeper_core::base::Input::Resolved).
    Resolved {
        link: LinkId,
        peer: ServerId,
        addresses: Vec<SocketAddr>,
    },
    /// See [`Input::GuessRejected`](gamekeeper_core::base::Input::GuessRejected).
    GuessRejected {
        peer: ServerId,
        has_other_voters: bool,
    },
    /// After a reconfiguration, one of the ports now listens at the address in this `server.N`
    /// line. The client port also reports here, because no client can fill this channel.
    PortMoved { line: Member },
}

pub(crate) struct Shared<R: Runtime> {
    pub(crate) runtime: R,
    pub(crate) config: HostConfig,
    pub(crate) events: mpsc::Sender<LinkEvent<R::Write>>,
    pub(crate) link_log: Mutex<LinkLog>,
    /// See [`Output::PeerAddresses`](gamekeeper_core::base::Output::PeerAddresses).
    pub(crate) peers: Mutex<Addresses>,
    /// See [`Output::Identity`](gamekeeper_core::base::Output::Identity). `None` during recovery.
    pub(crate) identity: Mutex<Option<OwnIdentity>>,
    /// True until the server has its first role. `peers` is empty until then.
    pub(crate) is_recovering: AtomicBool,
    pub(crate) known_addresses: KnownAddresses,
    pub(crate) auth_failures: Failures,
    /// Dropped when the last of these tasks has ended. `serve` waits for that before it returns.
    pub(crate) _alive: mpsc::Sender<Infallible>,
}

impl<R: Runtime> Shared<R> {
    pub(crate) fn peers(&self) -> MutexGuard<'_, Addresses> {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn identity(&self) -> MutexGuard<'_, Option<OwnIdentity>> {
        self.identity.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn link_log(&self) -> MutexGuard<'_, LinkLog> {
        self.link_log.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
