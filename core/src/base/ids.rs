//! Identifiers. Each has its own type, so that they cannot be mixed up.

use crate::jute::{JuteError, Reader};
use std::fmt;
use std::num::NonZeroU64;

/// A transaction's position in the total order: the epoch in the upper 32 bits, a counter in the
/// lower 32 bits. Counter 0 marks the start of an epoch and belongs to no transaction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Hash)]
pub struct Zxid(pub u64);

impl Zxid {
    pub const ZERO: Zxid = Zxid(0);

    pub const fn new(epoch: Epoch, counter: u32) -> Zxid {
        Zxid(((epoch.0 as u64) << 32) | counter as u64)
    }

    pub const fn epoch(self) -> Epoch {
        Epoch((self.0 >> 32) as u32)
    }

    pub const fn counter(self) -> u32 {
        self.0 as u32
    }

    /// True when `next` may directly follow `self` in a log: it is the next counter of the same
    /// epoch, or counter 1 of any later epoch.
    pub const fn precedes(self, next: Zxid) -> bool {
        if self.epoch().0 == next.epoch().0 {
            self.counter() != u32::MAX && next.counter() == self.counter() + 1
        } else {
            next.epoch().0 > self.epoch().0 && next.counter() == 1
        }
    }

    pub const fn to_wire(self) -> i64 {
        self.0 as i64
    }

    pub const fn from_wire(wire: i64) -> Zxid {
        Zxid(wire as u64)
    }
}

impl fmt::Debug for Zxid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.epoch().0, self.counter())
    }
}

impl fmt::Display for Zxid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#x}", self.0)
    }
}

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
    /// Identifies a data directory for as long as it has lost nothing. A server that finds its directory empty
    /// or corrupt takes a new incarnation.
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

/// The key of every vote, promise and acknowledgement.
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

/// A leader's term. Epoch 0 is before the first leader.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Hash)]
pub struct Epoch(pub u32);

impl Epoch {
    pub const ZERO: Epoch = Epoch(0);

    /// The epoch for data that is imported at `wall_ms` (Unix ms): the number of minutes since
    /// 2020. Later imports get later epochs, and imports within the same minute get the same epoch.
    pub fn of_import(wall_ms: i64) -> Epoch {
        const MINUTES_TO_2020: i64 = 26_297_280;
        let minutes = wall_ms / 60_000 - MINUTES_TO_2020;
        Epoch(u32::try_from(minutes).unwrap_or(0))
    }
}

impl fmt::Debug for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "e{}", self.0)
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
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

/// A session id. 0 means "none yet"; the high byte identifies the server that created the session.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Hash)]
pub struct SessionId(pub i64);

impl SessionId {
    pub const NONE: SessionId = SessionId(0);
}

impl fmt::Debug for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "0x{:x}", self.0)
    }
}

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "0x{:x}", self.0)
    }
}

/// The id of a request on its connection, chosen by the client.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Hash)]
pub struct Xid(pub i32);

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
