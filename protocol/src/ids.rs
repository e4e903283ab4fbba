//! The identifiers that clients see. Each has its own type, so that they cannot be mixed up.

use std::fmt;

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

/// A leader's term. Epoch 0 is before the first leader.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Hash)]
pub struct Epoch(pub u32);

impl Epoch {
    pub const ZERO: Epoch = Epoch(0);

    /// The epoch for data that is imported at `wall_ms` (Unix ms): the number of quarter hours since
    /// 2020. Later imports get later epochs, and imports within one quarter of an hour get the same.
    ///
    /// Zxids of these epochs stay below 2^53 until 2079. JavaScript clients hold zxids in doubles,
    /// which round larger ones, so that two lock holders would get the same fencing token.
    pub fn of_import(wall_ms: i64) -> Epoch {
        const ORIGIN_MS: i64 = 1_577_836_800_000;
        const QUARTER_HOUR_MS: i64 = 15 * 60_000;
        let quarters = wall_ms.saturating_sub(ORIGIN_MS) / QUARTER_HOUR_MS;
        Epoch(u32::try_from(quarters).unwrap_or(0))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zxids_of_an_import_fit_into_a_double_until_2079() {
        const YEAR_2020_MS: i64 = 1_577_836_800_000;
        const YEAR_2079_MS: i64 = 3_439_756_800_000;
        assert_eq!(Epoch::of_import(0), Epoch::ZERO);
        assert_eq!(Epoch::of_import(YEAR_2020_MS + 3_600_000), Epoch(4));
        assert!(Zxid::new(Epoch::of_import(YEAR_2079_MS), u32::MAX).0 < 1 << 53);
    }
}
