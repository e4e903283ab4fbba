//! Time is an input: a monotonic clock for deadlines and a wall clock for timestamps.

use std::fmt;
use std::ops::Add;

pub const NS_PER_US: u64 = 1_000;
pub const NS_PER_MS: u64 = 1_000_000;
pub const NS_PER_S: u64 = 1_000_000_000;
pub const US_PER_S: u64 = 1_000_000;

/// Monotonic nanoseconds since an origin chosen by the host. Meaningless after a restart.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Hash)]
pub struct Mono(pub u64);

impl Mono {
    pub const fn plus_ms(self, ms: u64) -> Mono {
        Mono(self.0.saturating_add(ms.saturating_mul(NS_PER_MS)))
    }

    /// Whole milliseconds since `earlier`, 0 when `earlier` is later.
    pub const fn ms_since(self, earlier: Mono) -> u64 {
        self.0.saturating_sub(earlier.0) / NS_PER_MS
    }
}

/// The earlier of two deadlines; `None` means never.
pub fn earlier(a: Option<Mono>, b: Option<Mono>) -> Option<Mono> {
    match (a, b) {
        (Some(a), Some(b)) => Some(a.min(b)),
        (Some(at), None) | (None, Some(at)) => Some(at),
        (None, None) => None,
    }
}

impl Add<std::time::Duration> for Mono {
    type Output = Mono;

    fn add(self, d: std::time::Duration) -> Mono {
        Mono(
            self.0
                .saturating_add(u64::try_from(d.as_nanos()).unwrap_or(u64::MAX)),
        )
    }
}

impl fmt::Debug for Mono {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:06}ms", self.0 / NS_PER_MS, self.0 % NS_PER_MS)
    }
}

/// Both clocks at one step. The wall clock may jump in either direction, so deadlines use the
/// monotonic clock. The wall clock is used for timestamps, and for checks that need the date, such
/// as the validity of a Kerberos ticket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Now {
    pub mono: Mono,
    pub wall_ms: i64,
}
