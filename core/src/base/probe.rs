//! Probes: the rarely executed branches that tests and the simulator count.

use strum::{Display, IntoStaticStr, VariantArray};

/// A rarely executed branch. A sweep lists the probes that none of its runs reached.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Display, IntoStaticStr, VariantArray,
)]
pub enum Probe {
    // Storage.
    #[strum(to_string = "log: corrupt snapshot skipped")]
    CorruptSnapshotSkipped,
    #[strum(to_string = "log: corruption detected")]
    CorruptionDetected,
    #[strum(to_string = "log: a hole is covered by the snapshot")]
    HoleCoveredBySnapshot,
    #[strum(to_string = "log: restarted after the snapshot")]
    LogRestarted,
    #[strum(to_string = "log blocked by a full disk")]
    LogBlocked,
    #[strum(to_string = "log resumed after a full disk")]
    LogResumed,
    #[strum(to_string = "local snapshot failed")]
    SnapshotFailed,
    #[strum(to_string = "the leader's snapshot arrived during a local one")]
    SnapshotSuperseded,

    // Any role.
    #[strum(to_string = "bootstrapped an ensemble")]
    Bootstrapped,
    #[strum(to_string = "unused first configuration discarded")]
    FirstConfigurationDiscarded,
    #[strum(to_string = "election link timed out")]
    ElectionLinkTimedOut,
    #[strum(to_string = "closed a link after a message that cannot be decoded")]
    UndecodableMessage,
    #[strum(to_string = "the disk is full, and a quorum has space")]
    DiskFull,
    #[strum(to_string = "local disk stalled")]
    DiskStalled,
    #[strum(to_string = "displaced by another ensemble")]
    Displaced,

    // Leaders.
    #[strum(to_string = "candidate lost its quorum of votes")]
    VotesLost,
    #[strum(to_string = "learners abandoned synchronisation")]
    SyncAbandoned,
    #[strum(to_string = "a quorum follows another leader")]
    QuorumFollowsAnother,
    #[strum(to_string = "epoch not established within initLimit")]
    InitLimitExceeded,
    #[strum(to_string = "epoch not established, and another server can lead")]
    AnotherCanLead,
    #[strum(to_string = "a voter had already accepted the proposed epoch")]
    EpochAlreadyAccepted,
    #[strum(to_string = "a learner has promised a later epoch")]
    LearnerHasLaterEpoch,
    #[strum(to_string = "a learner has a more recent log")]
    LearnerHasLaterLog,
    #[strum(to_string = "leader lost its quorum")]
    LeaderLostQuorum,
    #[strum(to_string = "zxid counter exhausted")]
    CounterExhausted,
    #[strum(to_string = "local disk slower than a quorum")]
    DiskSlowerThanQuorum,
    #[strum(to_string = "leader is no longer a voter")]
    LeaderIsNoVoter,
    #[strum(to_string = "growth rejected on low disks")]
    GrowthRejected,
    #[strum(to_string = "unexpected message from a learner")]
    UnexpectedFromLearner,
    #[strum(to_string = "learner fell behind the in-memory log")]
    LearnerFellBehind,
    #[strum(to_string = "snapshot transfer interrupted")]
    SnapshotInterrupted,
    #[strum(to_string = "learner timed out")]
    LearnerTimedOut,
    #[strum(to_string = "leadership transfer began")]
    TransferBegan,
    #[strum(to_string = "leadership transfer abandoned")]
    TransferAbandoned,
    #[strum(to_string = "leadership transferred")]
    Transferred,
    #[strum(to_string = "proposed a higher feature level")]
    FeatureLevelProposed,

    // Learners.
    #[strum(to_string = "the chosen leader has withdrawn")]
    LeaderWithdrew,
    #[strum(to_string = "the leader has stepped down")]
    LeaderSteppedDown,
    #[strum(to_string = "the leader is stalled, and another quorum is available")]
    LeaderStalled,
    #[strum(to_string = "the leader was removed")]
    LeaderRemoved,
    #[strum(to_string = "the leader's name resolves to another process")]
    LeaderReplaced,
    #[strum(to_string = "leader timed out")]
    LeaderTimedOut,
    #[strum(to_string = "lost the leader")]
    LeaderLost,
    #[strum(to_string = "snapshot from the leader")]
    SnapshotReceived,
    #[strum(to_string = "the leader's snapshot replaced an uncommitted configuration")]
    SnapshotReplacedConfiguration,
    #[strum(to_string = "the leader's snapshot was corrupted in transit")]
    SnapshotCorruptedInTransit,
    #[strum(to_string = "the leader's snapshot could not be written")]
    SnapshotNotWritten,
    #[strum(to_string = "the leader's snapshot does not load")]
    SnapshotNotLoaded,
    #[strum(to_string = "a gap in the leader's proposals")]
    GapInProposals,
    #[strum(to_string = "the leader's history arrived with a gap")]
    GapInHistory,
    #[strum(to_string = "the leader proposed a configuration that this release cannot read")]
    UnreadableConfiguration,
    #[strum(to_string = "unexpected message from the leader")]
    UnexpectedFromLeader,
    #[strum(to_string = "the leader's epoch is implausibly high")]
    EpochImplausible,
    #[strum(to_string = "the leader's epoch is older than the accepted epoch")]
    EpochOutdated,
    #[strum(to_string = "another ensemble responds at the leader's address")]
    OtherEnsembleResponds,
    #[strum(to_string = "the leader contradicts the committed history")]
    HistoryContradicted,
    #[strum(to_string = "log truncated by the leader")]
    LogTruncated,

    // The service.
    #[strum(to_string = "read-only mode")]
    ReadOnlyMode,
    #[strum(to_string = "paced a session whose writes fire watches")]
    WriterPaced,
    #[strum(to_string = "evaluated a read of a connection that is behind on notifications")]
    ReadAheadOfEvents,
    #[strum(to_string = "held notifications back because a socket is full")]
    SocketHoldsEvents,
    #[strum(to_string = "a committed write confirmed an earlier sync")]
    SyncProvedByWrite,
    #[strum(to_string = "a saturated leader let a close or an expiry overtake requests")]
    LeaderSaturated,
    #[strum(to_string = "closed a link after a forwarded message that cannot be decoded")]
    UndecodableForwarded,
    #[strum(to_string = "rejected an invalid forwarded request")]
    InvalidForwarded,
}

impl Probe {
    pub const ALL: &[Probe] = Probe::VARIANTS;

    /// The description in logs and reports.
    pub fn text(self) -> &'static str {
        self.into()
    }
}
