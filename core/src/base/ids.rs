//! Identifiers. Each has its own type, so that they cannot be mixed up.

use gamekeeper_protocol::jute::{JuteError, Reader};
use std::fmt;
use std::num::NonZeroU64;

pub use gamekeeper_protocol::ids::{Epoch, SessionId, Xid, Zxid};

macro_rules! random_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(NonZeroU64);

        impl $name {
            /// Makes an id from random bits. Zero is reserved for "none" in encodings.
            pub const fn new(random: u64) -> $name {
                match NonZeroU64::new(random) {
                    Some(id) => $name(id),
                    None => $name(NonZeroU64::MAX),
                }
            }

            pub fn to_wire(self) -> i64 {
                self.0.get() as i64
            }

            pub fn from_wire(wire: i64) -> Option<$name> {
                NonZeroU64::new(wire as u64).map($name)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:x}", self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }
    };
}

random_id! {
    /// Identifies the contents of a data directory. A server that finds its directory empty or
    /// corrupt takes a new incarnation.
    Incarnation
}

random_id! {
    /// Identifies an ensemble and its history. It is chosen at bootstrap and by `gamekeeper recover`.
    EnsembleId
}

random_id! {
    /// Identifies one run of the server binary, so that peers can detect a duplicate of a server.
    ProcessId
}

/// A server id together with an incarnation. Votes, promises and acknowledgements are all counted
/// by replica id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplicaId {
    pub server: ServerId,
    pub incarnation: Incarnation,
}

impl fmt::Debug for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s{}/{}", self.server, self.incarnation)
    }
}

/// A server id (`myid`).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServerId(pub u16);

impl ServerId {
    /// The greatest server id that `zoo.cfg` and `reconfig` accept.
    pub const MAX: ServerId = ServerId(32_767);

    pub(crate) fn read(from: &mut Reader<'_>) -> Result<ServerId, JuteError> {
        let wire = from.int()?;
        let id = u16::try_from(wire).map_err(|_| JuteError::BadValue(wire.into(), "server id"));
        id.map(ServerId)
    }
}

impl fmt::Debug for ServerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s{}", self.0)
    }
}

impl fmt::Display for ServerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The id of a client connection. The `server` crate assigns it and never reuses it within a
/// process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub struct ConnId(pub u64);

/// The server and connection to which a session is attached.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SessionOwner {
    pub server: ServerId,
    pub conn: ConnId,
}

/// The id of a connection between two servers. The `server` crate assigns the ids of accepted
/// links. The state machine assigns those of dialled links and sets their top bit. No id is reused
/// within a process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u64);

impl LinkId {
    const DIALLED: u64 = 1 << 63;

    pub const fn dialled(n: u64) -> LinkId {
        LinkId(n | Self::DIALLED)
    }

    pub const fn is_dialled(self) -> bool {
        self.0 & Self::DIALLED != 0
    }
}

impl fmt::Debug for LinkId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let side = if self.is_dialled() { 'd' } else { 'a' };
        write!(f, "link-{side}{}", self.0 & !Self::DIALLED)
    }
}
