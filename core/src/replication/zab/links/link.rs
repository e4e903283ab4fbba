//! The state of one link.

use crate::base::{LinkKind, Mono, ProcessId, ServerId};
use crate::replication::zab::messages::message::LearnerInfo;
use crate::replication::zab::messages::status::Status;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// Whether the process at the other end of an election link is the server that it claims to be.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Standing {
    Unverified,
    Trusted,
    /// Another process responded at the server's address, so the process on this link is dead or a
    /// duplicate.
    Superseded,
    /// The process sent a status after it was superseded, so it is alive and is a duplicate.
    Duplicate,
}

#[derive(Clone, Debug)]
pub(super) struct Link {
    pub peer: ServerId,
    pub kind: LinkKind,
    /// Orders the links by when they were dialled or accepted.
    pub serial: u64,
    /// The address of the other end, once the link is up.
    pub remote: Option<SocketAddr>,
    pub opened_at: Mono,
    pub last_contact: Mono,
    pub standing: Standing,
    pub status: Option<Arc<Status>>,
    /// The other end considers this process a duplicate.
    pub rejects: bool,
    /// The first message of a learner that no leader has accepted yet.
    pub waiting: Option<LearnerInfo>,
    /// The process at the other end of a learner link.
    pub learner_peer: Option<ProcessId>,
}

impl Link {
    pub fn new(peer: ServerId, kind: LinkKind, serial: u64, now: Mono) -> Link {
        Link {
            peer,
            kind,
            serial,
            remote: None,
            opened_at: now,
            last_contact: now,
            standing: Standing::Unverified,
            status: None,
            rejects: false,
            waiting: None,
            learner_peer: None,
        }
    }

    pub fn is_up(&self) -> bool {
        self.remote.is_some()
    }

    pub fn ip(&self) -> Option<IpAddr> {
        self.remote.as_ref().map(ip_of)
    }

    pub fn is_trusted(&self) -> bool {
        self.standing == Standing::Trusted
    }

    /// True if the other end gets rejections instead of statuses.
    pub fn is_rejected(&self) -> bool {
        matches!(self.standing, Standing::Superseded | Standing::Duplicate)
    }
}

/// An IPv4 address has one form, whichever socket it was read from.
pub(super) fn ip_of(address: &SocketAddr) -> IpAddr {
    address.ip().to_canonical()
}
