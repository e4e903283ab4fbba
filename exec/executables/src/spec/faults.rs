//! The kinds of faults that executables support, and the themes that combine them.

use gamekeeper_runner::plan::{FaultKind, KillMode};
use serde::{Deserialize, Serialize};

/// The kinds of faults that are generated unless the file skips them.
pub(super) const DEFAULT_FAULTS: [FaultKind; 34] = [
    FaultKind::PartitionHalves,
    FaultKind::PartitionRing,
    FaultKind::PartitionBridge,
    FaultKind::Isolate,
    FaultKind::Depose,
    FaultKind::PartitionLink,
    FaultKind::PartitionClients,
    FaultKind::LatencySpike,
    FaultKind::Clog,
    FaultKind::BreakConnections,
    FaultKind::LostReply,
    FaultKind::HalfOpen,
    FaultKind::RefuseConnects,
    FaultKind::DropDatagrams,
    FaultKind::DuplicateDatagrams,
    FaultKind::ReorderDatagrams,
    FaultKind::SplitWrites,
    FaultKind::Kill,
    FaultKind::Terminate,
    FaultKind::KillAll,
    FaultKind::CrashLoop,
    FaultKind::KillAt,
    FaultKind::JournalStall,
    FaultKind::ZeroedAppend,
    FaultKind::Pause,
    FaultKind::PauseThread,
    FaultKind::Stall,
    FaultKind::SlowCpu,
    FaultKind::WriteError,
    FaultKind::DiskFull,
    FaultKind::SlowDisk,
    FaultKind::StuckDisk,
    FaultKind::WallJump,
    FaultKind::Drift,
];
/// The kinds that few systems are designed to survive. They are generated only on request.
pub(super) const OPTIONAL_FAULTS: [FaultKind; 6] = [
    FaultKind::FsyncError,
    FaultKind::ReadError,
    FaultKind::BitRot,
    FaultKind::CorruptFiles,
    FaultKind::CorruptBytes,
    FaultKind::ReplaceDisk,
];
/// The kinds that affect UDP between machines.
pub const DATAGRAM_FAULTS: [FaultKind; 3] = [
    FaultKind::DropDatagrams,
    FaultKind::DuplicateDatagrams,
    FaultKind::ReorderDatagrams,
];
/// The kinds that need connections between machines, but no second server.
pub(super) const CONNECTION_FAULTS: [FaultKind; 5] = [
    FaultKind::LatencySpike,
    FaultKind::BreakConnections,
    FaultKind::LostReply,
    FaultKind::RefuseConnects,
    FaultKind::PauseThread,
];
/// The kinds that need two servers that are not exempt from faults.
pub(super) const PAIR_FAULTS: [FaultKind; 4] = [
    FaultKind::PartitionLink,
    FaultKind::Clog,
    FaultKind::HalfOpen,
    FaultKind::CorruptBytes,
];
/// The kinds that are either a crash or a power cut.
const KILL_FAULTS: [FaultKind; 4] = [
    FaultKind::Kill,
    FaultKind::KillAll,
    FaultKind::CrashLoop,
    FaultKind::KillAt,
];
pub const KILL_MODES: [KillMode; 2] = [KillMode::Crash, KillMode::PowerLoss];

/// An element of `skip_faults`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, strum::Display)]
pub(super) enum Skip {
    #[strum(to_string = "{0}")]
    Kind(FaultKind),
    /// Applies to all kinds that kill a server.
    #[strum(to_string = "{0}")]
    Mode(KillMode),
}

/// The default faults that are outside a system's fault model.
#[derive(Clone, Default, Debug)]
pub struct SkippedFaults(pub(super) Vec<Skip>);

impl SkippedFaults {
    pub(super) fn has_kind(&self, kind: FaultKind) -> bool {
        self.0.contains(&Skip::Kind(kind))
            || KILL_FAULTS.contains(&kind) && KILL_MODES.iter().all(|it| self.has_mode(*it))
            || kind == FaultKind::LostReply && self.has_kind(FaultKind::BreakConnections)
            || kind == FaultKind::PauseThread && self.has_kind(FaultKind::Pause)
            || kind.is_aimed_cut()
                && (self.has_mode(KillMode::PowerLoss) || self.has_kind(FaultKind::KillAt))
    }

    /// True if no scenario, whether generated or written, may kill a server in this way.
    pub fn has_mode(&self, mode: KillMode) -> bool {
        self.0.contains(&Skip::Mode(mode))
    }

    /// Returns `wanted`, or the other mode if that one is skipped. Dropping the kill instead would
    /// leave fewer recoveries to test. If both modes are skipped, so is every kind that has one.
    pub fn substitute(&self, wanted: KillMode) -> KillMode {
        match wanted {
            _ if !self.has_mode(wanted) => wanted,
            KillMode::Crash => KillMode::PowerLoss,
            KillMode::PowerLoss => KillMode::Crash,
        }
    }
}

/// The number of servers below which a fault of this kind has no effect.
pub(super) fn servers_min(kind: FaultKind) -> usize {
    match kind {
        FaultKind::PartitionRing => 4,
        FaultKind::PartitionBridge => 3,
        FaultKind::PartitionHalves | FaultKind::Isolate | FaultKind::Depose => 2,
        _ => 1,
    }
}

/// True if faults of this kind can be injected.
pub fn is_supported(kind: FaultKind) -> bool {
    DEFAULT_FAULTS.contains(&kind) || OPTIONAL_FAULTS.contains(&kind) || kind == FaultKind::Action
}

/// The class of bugs at which the faults of a run aim.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum Theme {
    /// A random subset of all faults.
    #[default]
    Mixed,
    /// Power cuts during syncs and after replies.
    Durability,
    /// Kills within rare sequences of disk operations.
    RarePaths,
    /// Faults during starts and shutdowns.
    Restarts,
    /// Failing writes, syncs and reads, and bit rot.
    DiskErrors,
    /// Stuck disks, pauses and isolation that last as long as the system's timeouts.
    Timeouts,
    /// Overlapping partitions and link faults.
    Network,
    /// Stalls of single threads, and slow CPUs.
    Races,
    /// Partitions and failures of servers that overlap, and each outlast an election.
    Outages,
    /// One pause or isolation at a time, which follows a reply and outlasts a lease.
    Leases,
    /// Many lost replies, after one early crash of each server.
    LostReplies,
}

impl Theme {
    /// Consecutive seeds take the themes in this order, so that a short sweep has all of them.
    pub const ROTATION: &[Theme] = &[
        Theme::Mixed,
        Theme::Durability,
        Theme::Races,
        Theme::Timeouts,
        Theme::Outages,
        Theme::RarePaths,
        Theme::Restarts,
        Theme::Outages,
        Theme::Races,
        Theme::Network,
        Theme::Outages,
        Theme::DiskErrors,
        Theme::Outages,
        Theme::Mixed,
        Theme::Races,
        Theme::Outages,
        Theme::Timeouts,
        Theme::RarePaths,
        Theme::Outages,
    ];

    /// False if the theme depends on faults that are not generated.
    pub(super) fn has_faults(self, is_generated: impl Fn(FaultKind) -> bool) -> bool {
        let has_any = |kinds: &[FaultKind]| kinds.iter().any(|kind| is_generated(*kind));
        match self {
            Theme::Mixed => true,
            Theme::Leases => has_any(&[FaultKind::PauseThread, FaultKind::Isolate]),
            Theme::LostReplies => has_any(&[FaultKind::LostReply]),
            Theme::Races => has_any(&[FaultKind::Stall, FaultKind::SlowCpu]),
            Theme::Durability | Theme::RarePaths => has_any(&[FaultKind::KillAt]),
            Theme::Restarts => has_any(&[FaultKind::Kill, FaultKind::Terminate]),
            Theme::DiskErrors => has_any(&[
                FaultKind::WriteError,
                FaultKind::DiskFull,
                FaultKind::FsyncError,
                FaultKind::ReadError,
                FaultKind::BitRot,
            ]),
            Theme::Timeouts => {
                has_any(&[FaultKind::StuckDisk, FaultKind::Pause, FaultKind::Isolate])
            }
            Theme::Outages => has_any(&[
                FaultKind::Isolate,
                FaultKind::PartitionHalves,
                FaultKind::Depose,
                FaultKind::PartitionBridge,
                FaultKind::PartitionRing,
                FaultKind::PartitionLink,
                FaultKind::Kill,
                FaultKind::Pause,
                FaultKind::StuckDisk,
            ]),
            Theme::Network => has_any(&[
                FaultKind::Isolate,
                FaultKind::PartitionHalves,
                FaultKind::PartitionLink,
            ]),
        }
    }
}
