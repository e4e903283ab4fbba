//! The interface between the nemesis and what it injects faults into: the simulated world, or a
//! recorder in tests.

use crate::plan::{CrashPoint, Death};

/// One end of a link. Servers are numbered from 1, as in the plan.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Endpoint {
    Server(u16),
    /// Number of a client host, from 0.
    Client(u32),
}

/// A fault with a beginning and an end. However many faults of a plan overlap in one condition, it
/// is switched on once and off once.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Condition {
    /// Nothing gets from the first to the second. Neither end is told.
    Cut(Endpoint, Endpoint),
    /// Everything between two servers is held, and delivered at the end.
    Clogged(u16, u16),
    /// The server refuses new connections.
    Refusing(u16),
    /// Some data from the first to the second server has a flipped bit.
    Corrupting(u16, u16),
    /// The server's process is stopped.
    Paused(u16),
    /// Its disk is full.
    DiskFull(u16),
    /// Its disk completes no operation.
    DiskStuck(u16),
    /// No host name resolves. If true, each attempt fails only after a timeout.
    NameOutage(bool),
    /// The server stops when it reaches this point; the nemesis then kills it.
    Armed(u16, CrashPoint),
}

/// A fault with an amount, which is 0 normally. Amounts of overlapping faults are added.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Adjustment {
    /// Largest delay added to everything from and to this server, us.
    Latency(u16),
    /// Largest delay added to each operation of its disk, us.
    DiskLatency(u16),
    /// Speed error added to its clocks, parts per million.
    Drift(u16),
}

impl Adjustment {
    pub fn server(self) -> u16 {
        let (Adjustment::Latency(server)
        | Adjustment::DiskLatency(server)
        | Adjustment::Drift(server)) = self;
        server
    }
}

/// Damage to durable bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Damage {
    /// A log record whose existence a later record proves (D10).
    RotLog,
    /// A snapshot that is not the only one (D11).
    RotSnapshot,
    /// One epoch copy (D12).
    RotEpoch,
    /// A log record is replaced by old data and overwrites another (D13).
    Misdirect,
    /// No damage yet: remembers the disk for a later [`Damage::Rollback`].
    Remember,
    /// The disk is as it was at [`Damage::Remember`] (D16).
    Rollback,
    /// The disk is empty (D15).
    Replace,
}

pub trait FaultInjector {
    /// What has just happened to a server, for whoever reads about the run.
    fn tell(&mut self, _server: u16, _what: &str) {}
    /// Begins or ends a condition.
    fn set(&mut self, condition: Condition, on: bool);
    fn adjust(&mut self, adjustment: Adjustment, to: i64);
    /// Breaks every connection of a server, some in the middle of a frame. Both ends notice.
    fn break_connections(&mut self, server: u16);
    /// `end` loses its connections to `other`, which is not told.
    fn half_open(&mut self, end: Endpoint, other: Endpoint);
    /// Kills a server's process; a power cut also loses unsynced writes.
    fn kill(&mut self, server: u16, death: Death, draw: u64);
    /// Asks a server to stop; false if the system has no such signal. Its end is reported like a halt.
    fn terminate(&mut self, _server: u16) -> bool {
        false
    }
    fn start(&mut self, server: u16);
    /// The next sync of its log fails (D5).
    fn fail_next_sync(&mut self, server: u16);
    /// The next write to its log fails, possibly after a part was written (D6).
    fn fail_next_write(&mut self, server: u16, draw: u64);
    /// Damages durable bytes; false if there was nothing to damage.
    fn damage(&mut self, server: u16, damage: Damage, draw: u64) -> bool;
    /// True if the other voters can do without this one's data; some others are damaged already.
    fn is_spared(&self, server: u16, is_damaged: &dyn Fn(u16) -> bool) -> bool;
    /// True while the disk of a server holds damaged bytes.
    fn has_damage(&self, server: u16) -> bool;
    fn jump_wall(&mut self, server: u16, by_ms: i64);
    /// Called after a fault outside the fault model: from now on the invariants may be violated.
    fn suspend_invariants(&mut self);
}
