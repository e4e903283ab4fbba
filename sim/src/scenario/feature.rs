//! The features of which the profile of a scenario consists.

use serde::{Deserialize, Serialize};

/// A way in which a run differs from an ordinary one. The features that a file names are applied in
/// this order, in which those that replace all sizes come first.
#[derive(
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Debug,
    Serialize,
    Deserialize,
    strum::Display,
    strum::VariantArray,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum Feature {
    /// The default timing and limits of a production server.
    Production,
    /// Ticks of 20 to 100 ms.
    ShortTick,
    /// Ticks of 0.5 to 4 s.
    LongTick,
    /// Round trips of 10 to 400 ms, unequal between the pairs of servers.
    Wan,
    /// Fsyncs of 20 ms to 1 s.
    SlowFsync,
    /// Values of up to 1 MB, on links of a few Mbit/s.
    LargeValues,
    /// One client's writes occupy the links between servers for seconds, while others only read.
    BusyUplink,
    /// Few clients with long pauses.
    Idle,
    /// A read-only client that never pauses for long.
    Busy,
    /// Pipelines of hundreds of requests, whose responses a client reads slowly. In an episode, short
    /// pipelines of many clients.
    Bursts,
    /// One fault lasts for up to minutes.
    LongFault,
    /// Faults from time zero.
    EarlyFaults,
    /// Faults on servers only at the beginning. The clients may be partitioned at the end.
    Calm,
    /// The name servers fail for a long time.
    NameOutage,
    /// Rolling restarts with SIGTERM.
    Restarts,
    /// Until the faults end, the network or the disks of all servers violate the timing conditions.
    Overload,
    /// `leaderServes=no`.
    LeaderDoesNotServe,
    /// `readonlymode.enabled`, and a client that uses it.
    ReadOnlyMode,
    /// One server, with a client that abandons sessions, as in a developer's tests.
    SingleServer,
    /// Requests queue at a leader whose disk repeatedly stalls for most of `syncLimit`.
    Stalls,
    /// A client searches for the most expensive request. The limits on work are small, so that
    /// cheap requests reach them.
    Costly,
    /// A few watch events suffice for a server to pace the sessions that trigger them.
    Pacing,
    /// Bulk changes fill the sockets of watchers, and the event log is small.
    FanOut,
    /// Followers with slow or full disks write snapshots continually, and often need the leader's.
    Snapshots,
    /// A deposed leader's successor fails before its first commit.
    DoubleFailover,
    /// A voter is down while other voters are replaced, and is then needed for the quorum.
    Absence,
    /// An epoch has few zxids, so the leader changes between any two transactions.
    ShortEpochs,
    /// One follower at a time applies transactions long after their commit, but keeps serving.
    Lag,
    /// After the planned faults, any number of servers restart while their reads fail.
    ReadErrors,
    /// After the planned faults, any number of servers restart with corrupt files.
    WideCorruption,
    /// After the planned faults, too many servers for a quorum restart without their logs, which
    /// return later.
    UnmountedLogs,
}

impl Feature {
    /// True for the storage incidents, which follow the planned faults.
    pub(crate) fn is_incident(self) -> bool {
        use Feature::*;
        matches!(self, ReadErrors | WideCorruption | UnmountedLogs)
    }
}
