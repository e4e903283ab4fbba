//! Probes: the rarely executed branches that tests and the simulator count.

use std::fmt;

macro_rules! probes {
    ($($probe:ident => $text:literal,)+) => {
        /// A rarely executed branch. A sweep lists the probes that none of its runs reached.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Probe {
            $($probe,)+
        }

        impl Probe {
            pub const ALL: &[Probe] = &[$(Probe::$probe,)+];

            /// The description in logs and reports.
            pub fn text(self) -> &'static str {
                match self {
                    $(Probe::$probe => $text,)+
                }
            }
        }
    };
}

probes! {
    // Storage.
    CorruptSnapshotSkipped => "log: corrupt snapshot skipped",
    CorruptionDetected => "log: corruption detected",
    HoleCoveredBySnapshot => "log: a hole is covered by the snapshot",
    LogRestarted => "log: restarted after the snapshot",
    LogBlocked => "log blocked by a full disk",
    LogResumed => "log resumed after a full disk",
    SnapshotFailed => "local snapshot failed",
    SnapshotSuperseded => "the leader's snapshot arrived during a local one",

    // Any role.
    Bootstrapped => "bootstrapped an ensemble",
    FirstConfigurationDiscarded => "unused first configuration discarded",
    ElectionLinkTimedOut => "election link timed out",
    UndecodableMessage => "closed a link after a message that cannot be decoded",
    DiskFull => "the disk is full, and a quorum has space",
    DiskStalled => "local disk stalled",
    Displaced => "displaced by another ensemble",

    // Leaders.
    VotesLost => "candidate lost its quorum of votes",
    SyncAbandoned => "learners abandoned synchronisation",
    QuorumFollowsAnother => "a quorum follows another leader",
    InitLimitExceeded => "epoch not established within initLimit",
    AnotherCanLead => "epoch not established, and another server can lead",
    EpochAlreadyAccepted => "a voter had already accepted the proposed epoch",
    LearnerHasLaterEpoch => "a learner has promised a later epoch",
    LearnerHasLaterLog => "a learner has a more recent log",
    LeaderLostQuorum => "leader lost its quorum",
    CounterExhausted => "zxid counter exhausted",
    DiskSlowerThanQuorum => "local disk slower than a quorum",
    LeaderIsNoVoter => "leader is no longer a voter",
    GrowthRejected => "growth rejected on low disks",
    UnexpectedFromLearner => "unexpected message from a learner",
    LearnerFellBehind => "learner fell behind the in-memory log",
    LearnerTimedOut => "learner timed out",
    TransferBegan => "leadership transfer began",
    TransferAbandoned => "leadership transfer abandoned",
    Transferred => "leadership transferred",
    FeatureLevelProposed => "proposed a higher feature level",

    // Learners.
    LeaderWithdrew => "the chosen leader has withdrawn",
    LeaderSteppedDown => "the leader has stepped down",
    LeaderStalled => "the leader is stalled, and another quorum is available",
    LeaderRemoved => "the leader was removed",
    LeaderTimedOut => "leader timed out",
    LeaderLost => "lost the leader",
    SnapshotReceived => "snapshot from the leader",
    SnapshotCorruptedInTransit => "the leader's snapshot was corrupted in transit",
    SnapshotNotWritten => "the leader's snapshot could not be written",
    SnapshotNotLoaded => "the leader's snapshot does not load",
    GapInProposals => "a gap in the leader's proposals",
    GapInHistory => "the leader's history arrived with a gap",
    UnreadableConfiguration => "the leader proposed a configuration that this release cannot read",
    UnexpectedFromLeader => "unexpected message from the leader",
    EpochImplausible => "the leader's epoch is implausibly high",
    EpochOutdated => "the leader's epoch is older than the accepted epoch",
    OtherEnsembleResponds => "another ensemble responds at the leader's address",
    HistoryContradicted => "the leader contradicts the committed history",
    LogTruncated => "log truncated by the leader",

    // The service.
    ReadOnlyMode => "read-only mode",
    WriterPaced => "paced a session whose writes fire watches",
    ReadAheadOfEvents => "evaluated a read of a connection that is behind on notifications",
    SocketHoldsEvents => "held notifications back because a socket is full",
    SyncProvedByWrite => "a committed write confirmed an earlier sync",
    LeaderSaturated => "a saturated leader let a close or an expiry overtake requests",
    UndecodableForwarded => "closed a link after a forwarded message that cannot be decoded",
    InvalidForwarded => "rejected an invalid forwarded request",
}

impl fmt::Display for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}
