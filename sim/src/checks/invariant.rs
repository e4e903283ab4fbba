//! The list of invariants. Many are named after the property in Zab's TLA+ specification.

/// Where an invariant applies. In any scope, its check can name further exemptions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    /// Even outside the fault model.
    Always,
    /// Until a disk is rolled back or cloned.
    FaultModel,
    /// Within the fault model, and only to servers of the ensemble that clients use.
    ClientsEnsemble,
}

impl Invariant {
    /// True for a *service level*: an invariant whose check predicts a deadline or the health of servers,
    /// so that a rare miss may be the check's mistake. Every other invariant is a *rule*.
    pub fn is_service_level(self) -> bool {
        use Invariant::*;
        matches!(
            self,
            ClientReleased
                | ConnectionKept
                | NoDisconnect
                | QuorumCommits
                | StableRoles
                | Succession
                | TimelyExpiry
                | TimelyFailover
                | TimelyResponse
        )
    }
}

macro_rules! invariants {
    ($($(#[$attribute:meta])* $name:ident($scope:ident, $requires:literal, $cause:literal),)+) => {
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        #[derive(strum::EnumString, strum::IntoStaticStr)]
        pub enum Invariant {
            $(#[doc = $requires] $(#[$attribute])* $name,)+
        }

        impl Invariant {
            pub const ALL: &[Invariant] = &[$(Invariant::$name),+];

            /// The name in verdicts.
            pub fn name(self) -> &'static str {
                self.into()
            }

            pub fn scope(self) -> Scope {
                match self {
                    $(Invariant::$name => Scope::$scope,)+
                }
            }

            pub fn requirement(self) -> &'static str {
                match self {
                    $(Invariant::$name => $requires,)+
                }
            }

            pub fn usual_cause(self) -> &'static str {
                match self {
                    $(Invariant::$name => $cause,)+
                }
            }
        }
    };
}

// Each entry has the scope, the requirement, and the usual cause of a violation.
//
// Only the first broken rule is reported, or else the first missed service level, and the checks of one
// observation run in this order. Clearer evidence therefore comes first: two transactions at one zxid
// (`Agreement`) before the gap that follows from them, and the primary orders before `PrefixConsistency`,
// which cannot say which server is right.
invariants! {
    // Ensembles and Zab.
    NoFalseDuplicate(Always, "a server is rejected as a duplicate only if a second process of its deployment has its id", "a server of another deployment that was trusted because it responded at a member's old address"),
    DivergenceIsReported(Always, "a server whose data differs from its leader's reports that within 10 s", "digests that are never compared at an equal zxid, or that omit a part of the data"),
    NoFalseMismatch(Always, "a server reports a digest mismatch only if its data differs from its leader's", "digests of different zxids, or of a state that a snapshot has replaced"),
    SingleEnsemble(FaultModel, "a server never bootstraps a second ensemble while a reachable ensemble lists it as a member, and waits for one if its file may be stale", "an empty server that trusts a stale zoo.cfg"),
    EnsembleIsolation(FaultModel, "a replica accepts no epoch and no data from another ensemble", "a handshake that does not compare ensemble ids"),
    Protocol(Always, "no server or client receives a message or response that the protocol does not allow in its current state", "a message sent twice, too early, or to the wrong role; a response sent without validation"),
    ConfigurationInLog(FaultModel, "a server uses the last configuration in its own log", "a configuration that survived a truncation, or one taken from zoo.cfg"),
    JointConsensus(FaultModel, "a leader changes the voters only once the previous change is committed, and keeps the last incoming voters as the only or the outgoing ones", "a change that skips the joint configuration, or a final configuration that does not wait for the joint one's commit"),
    EstablishedQuorum(FaultModel, "a quorum of the replicas in a new leader's configuration has promised its epoch before it changes any log, and has that epoch on disk when it is established", "a promise that is old, not durable or from a more recent log, NEWLEADER acknowledged before the epoch is durable, or a server with a corrupt disk that counts itself toward the quorum"),
    CommittedLogIsDurable(FaultModel, "when a transaction is first delivered, a quorum of the replicas in the leader's configuration has it on disk", "a commit with too few acknowledgements, or with those of another incarnation"),
    CommittedIsKept(Always, "a committed entry is never truncated or replaced by an older snapshot", "a leader that was elected without the committed history"),
    Agreement(FaultModel, "all servers deliver the same transaction at a zxid", "an epoch that was used twice, or a log that was not truncated"),
    Integrity(Always, "every delivered transaction was proposed by a leader", "data corruption on disk or in transit"),
    TotalOrder(FaultModel, "every process delivers each transaction once, in zxid order", "a transaction that was delivered twice or late"),
    LocalPrimaryOrder(FaultModel, "only one process proposes in an epoch, with counters from 1 without a gap", "a leader that keeps proposing after it has been deposed"),
    GlobalPrimaryOrder(FaultModel, "a transaction of an old epoch is delivered only if the next leader has it", "a deposed leader that still commits, or the election of a server with an older history"),
    PrimaryIntegrity(FaultModel, "a new leader has every previously delivered transaction", "an election that ignores the log, or a server that reports a longer history than it has on disk"),
    PrefixConsistency(FaultModel, "for any two servers, the transactions delivered by one are a prefix of those delivered by the other", "a DIFF that omits a record, or a log that was not truncated"),
    Leadership1(FaultModel, "an epoch has at most one established leader", "an accepted epoch that was not persisted, or two quorums that do not overlap"),

    // What a server stores.
    DurableAck(FaultModel, "every transaction that a server acknowledged is on its disk after every restart", "an acknowledgement sent before the fsync"),
    ExplainedCorruption(FaultModel, "a server reports corruption only after a fault has corrupted its disk", "a failed fsync that was ignored, or a directory entry that was not synced"),
    TreeDigest(FaultModel, "all trees and session tables are equal after the same zxid", "a transaction whose result depends on the server, or an incomplete snapshot"),
    MonotonicEpochs(FaultModel, "the epochs on a disk never decrease", "an epoch that was not written"),
    EpochIsDurable(Always, "both copies of the epoch record are durable before a server acts on it", "a missing fsync"),
    LastCopyIsKept(Always, "no server destroys the last intact copy of a committed transaction, however many disks are corrupt or unreadable", "a repair that deletes files before a leader has replaced their content"),
    AckedLogIsDurable(Always, "every transaction that a server acknowledges, and the log with which it ends an election, would survive a power failure at that moment", "an acknowledgement sent before the fsync, or for an entry that was never written"),
    EpochHasHistory(FaultModel, "a replica stores a current epoch only when it holds that epoch's history durably", "NEWLEADER sent to a non-voter that has only the committed entries"),
    LogIsFirst(Always, "a server completes a snapshot or applies a configuration only when its log is durable up to there", "a snapshot of transactions that the server applied before its own fsync"),
    FailedSyncHalts(Always, "a server halts as soon as a sync of its directory fails, whatever the error", "an error that an earlier one hides, or that is retried because the disk is only full"),
    ExplainedHalt(FaultModel, "a server halts only for a reason that a disk fault, a release or the operator can cause", "a transaction that the leader has validated against another state, or a snapshot that the server cannot read back"),
    GaplessSegment(FaultModel, "a new log segment omits no committed transaction before a committed record", "a recovery that copies the records around a corrupt one"),
    FilesComplete(Always, "no crash or disk fault removes a file that a server needs in order to start", "a file that is deleted before its replacement is durable"),
    RepairNeedsQuorum(Always, "a server repairs missing or corrupt files only once a quorum without it has responded to a leader since its start", "a repair that trusts a leader whose quorum is gone"),
    BoundedDisk(Always, "a server's disk usage is bounded, and its log reaches back to the oldest snapshot that it must retain", "old logs or snapshots that are not deleted, or that are deleted too early"),

    // CPU time.
    Termination(Always, "every step ends, and every task eventually waits", "a loop or a recursion that makes no progress"),
    BoundedWork(Always, "a server handles a bounded number of inputs per second", "a timer that is always due"),
    BoundedDelay(Always, "no client waits long while the server processes the requests of other clients", "an unbounded time slice"),
    BoundedStep(Always, "the work of one step is bounded, whatever clients send", "a loop whose cost is the product of two sizes that a client chooses"),

    // Serving clients.
    SessionLease(ClientsEnsemble, "no server serves a session after its expiry is committed, on a connection that it has left, or with a longer timeout than the log has", "a lease that was renewed without a quorum, or a reconnect that changes the timeout on one side only"),
    FinalExpiry(ClientsEnsemble, "a session is reported as expired only once its end is committed", "a leader that trusts its own session tracker, whose decisions a failover can undo"),
    LateResponse(ClientsEnsemble, "a learner responds only if a leader has heard of the session within a third of its timeout and the margin, and notifies later only a client that has stopped pinging", "a lease that was extended without a report, or an exception to the gate"),
    SessionPassword(ClientsEnsemble, "a session is attached only for a client that has its password", "a path through the handshake that skips the password check"),
    ExpiryDuringStall(ClientsEnsemble, "a sole voter expires no session while a disk write has taken more than a tick, and no leader does while its quorum is unresponsive", "a timeout that runs while no client can reattach"),
    BoundedLeaderWait(ClientsEnsemble, "a server without a leader disconnects its clients in time for them to move their sessions", "a server that responds to pings while it cannot report them to a leader"),
    ReadOnlyIsRecent(FaultModel, "a read-only client sees every transaction that its server has ever applied", "a restarted server that serves its snapshot without its log"),
    ReadOnlyEnds(ClientsEnsemble, "read-only connections are closed once there is a leader", "a connection that outlives read-only mode without a session lease"),
    PingBehindWatches(ClientsEnsemble, "the response to a ping reveals no zxid whose notification is still to be sent", "a ping that is answered with the last applied zxid"),
    RestoredWatchAccess(ClientsEnsemble, "setWatches reports only changes of znodes that the client may read", "a missing ACL check"),
    BoundedStaleness(ClientsEnsemble, "a server that serves clients is at most syncLimit behind", "a server that keeps serving without a leader, or with a hung disk"),
    CurrentSync(ClientsEnsemble, "a sync completes only after everything that was committed before it arrived", "a sync that a deposed leader, an old ping or an earlier write confirms"),
    DiskReserve(ClientsEnsemble, "a server reports low disk space only while its disk reports little free space", "a stale free-space measurement, or a low-space state that is never cleared"),
    SnapshotContent(FaultModel, "a finished snapshot restores the state at its zxid", "a write that leaks into a snapshot, or an index that loading omits"),
    BoundedLog(ClientsEnsemble, "a snapshot begins after at most ten times snapCount transactions", "a snapshot that is never due"),
    FreesSpace(ClientsEnsemble, "a server whose log waits for disk space attempts a snapshot, which would let it delete that log", "an estimate of the snapshot's size that prevents the attempt"),
    StuckDiskServes(ClientsEnsemble, "a server whose disk hangs stops serving after syncLimit (a sole voter: maxSessionTimeout), and joins no election", "a disk timeout that is reset by an unrelated event"),

    // Messages between servers.
    BoundedWindow(ClientsEnsemble, "a leader sends a learner no entries while that learner's window is full", "a synchronisation that bypasses flow control"),
    BoundedPings(Always, "apart from its periodic pings, a leader leaves only a few pings to a learner unanswered", "a ping for every `sync`, without flow control"),
    ReportedEpoch(Always, "the current epoch that a server reports to its peers is the one on its disk", "the accepted epoch used in place of the current epoch"),
    AcceptableEpoch(Always, "a leader never offers its epoch to a learner that has accepted a later one", "a leader that does not step down for a learner with a later accepted epoch"),
    ConnectedCandidate(Always, "a server votes for itself only while it has links to a quorum", "a vote that is not reconsidered when a link closes"),
    PromisedOnce(Always, "a server promises each epoch to at most one leader", "a comparison that accepts an equal epoch as new"),
    SyncQuorum(Always, "a leader replies to a sync only after a quorum has acknowledged a ping sent after the sync arrived", "an acknowledgement of an earlier ping counted as a confirmation"),
    RenewalQuorum(Always, "a leader renews a learner's leases only if a quorum of replicas has followed it since the learner's report was sent", "a quorum that is counted by server id, or a report that confirms those of other servers"),
    LeaderIsVoter(Always, "a leader proposes nothing once it is no longer a voter", "a leader that does not step down after it has become an observer"),
    PromptDelivery(Always, "a server begins to deliver as soon as it learns that a durable entry is committed", "an acknowledgement or a commit that was ignored during synchronisation"),
    PromptHeartbeat(Always, "a heartbeat or a lease renewal waits behind a bounded amount of data on its link", "a message in the wrong lane, or data that is buffered before the socket has drained"),
    RetainedHistory(ClientsEnsemble, "a leader retains the entries that a connected learner needs, up to the backlog limit", "a history that is trimmed during a snapshot transfer"),

    // Operations.
    ReadableByRelease(Always, "no server receives or stores data that its release cannot read, or that would prevent a rollback before the operator has confirmed the upgrade", "a format that does not depend on the feature level, or a learner whose release is not checked"),
    FeatureLevel(Always, "the feature level starts as high as the initial members allow, rises only once every member has been upgraded, and never falls", "a member that bootstrap or the leader does not check, or a configuration that does not inherit the level"),
    ReconfigReason(FaultModel, "the state justifies the reply to a reconfig, and a rejected reconfig changes nothing", "a request that is validated against outdated state, or again after its first effect"),
    ReconfigReply(Always, "every reconfig request gets its own reply, which says whether it took effect", "a request that was resent, or a reply matched to another write"),
    RemovedServer(FaultModel, "a member that has applied the removal of a server sends it no later data, until the server is asked to return", "a configuration that forgets an earlier removal, or a learner that is dismissed too late"),
    RewriteIsRecorded(Always, "a server stores the hash of a zoo.cfg before it writes that file", "a rewrite that does not wait for the epoch record"),
    RejoinsBeforeListening(Always, "a server that has lost data opens its client port only once it has caught up and, if it is a voter, has been readmitted", "a port that opens at the start, after the repair, or after a restart during the repair"),
    ProbeImpliesVote(ClientsEnsemble, "a participant that has lost its data passes neither `srvr` nor `/readyz` until its readmission is committed", "a probe that only asks whether the server serves clients"),
    RolloutKeepsQuorum(FaultModel, "a rollout that replaces the next disk as soon as the previous server passes its probe keeps a quorum", "a probe that passes before its server votes"),
    Succession(FaultModel, "with a healthy leader, successor and quorum, the server to which the leadership is transferred becomes the next leader", "a leader that steps down before the successor has its log, or a voter that does not wait for the successor"),
    CopyIsolation(Always, "an ensemble restored from a backup with its own zoo.cfg never dials the original ensemble or vice versa, and a server that inherits an address of another deployment does not join it", "addresses from the log that override those of zoo.cfg"),

    // Limits, deletions and memory.
    WatchRejection(Always, "a server rejects a watch only at a memory limit", "memory that stays charged after a watch has fired or its connection has closed"),
    BoundedBatch(Always, "a leader expires sessions and deletes their ephemeral nodes in batches of limited size", "a loop that ignores its limit"),
    QuotaRate(FaultModel, "the nodes that a leader counts for new quotas stay within its rate limit", "a token bucket that is not charged, or that refills too quickly"),
    EarlyTtl(Always, "a TTL node lives for its TTL after each write", "a deletion that ignores a recent or outstanding write"),
    CompleteClose(Always, "the transaction that closes a session lists all of its ephemeral nodes, and a session whose close has begun is neither attached nor written to", "a closeSession that ignores ephemeral nodes whose creation is not yet committed, or a request that arrives during the close"),
    MemoryCharged(Always, "a closed client socket without pending requests has no charge in the memory pool", "a charge that is not released"),
    BoundedMemory(Always, "what a server holds for its clients fits its memory pool, except for one request and one response", "an allocation that does not ask the pool for room"),
    MemoryRejection(Always, "no client waits for memory, or is disconnected for it, while the pool has room", "a fixed share of the pool, or a waiting client that is forgotten"),
    NothingLeft(Always, "a server keeps no state for sessions, links and snapshot transfers that have ended", "a table entry that is not removed when its client leaves or its link ends"),

    // Liveness.
    TimelyFailover(FaultModel, "a healthy, synchronised quorum replaces a failed leader and commits within a few leader timeouts", "an election that waits for the most patient follower"),
    QuorumCommits(Always, "a connected majority of healthy voters elects a leader and commits within a deadline, even on a slow network, and a healthy member catches up with it while clients write", "a message that was dropped, a timer that was not set, or a synchronisation that times out and begins again"),
    StableRoles(Always, "no server stops serving without a recent fault, a reconfiguration or a leadership transfer, unless its link carries less than the writes, and a slow network causes at most one election", "a heartbeat that was delayed, or a timeout that is too short"),
    RemovedLeaderReplies(Always, "a healthy leader applies its own removal before any other server does, so that it can reply to the reconfig", "a commit that does not wait for the leader's own disk"),
    NoDisconnect(Always, "a server with a healthy leader and quorum keeps its client connections", "a lease that was not renewed, or a timer that was not cancelled"),
    SlowClientKept(Always, "a server with a healthy leader and quorum keeps a client that pings, however slowly it reads", "pings that are not read during backpressure"),
    TimelyResponse(Always, "a server with a healthy leader and quorum responds to every request within a deadline", "a request that was dropped, or a queue that is never woken"),
    LiveSessionKept(FaultModel, "a session lasts for its timeout after each heartbeat that the leader must have learned of", "activity that was not reported, or a timeout that runs while the leader is paused"),
    TimelyExpiry(FaultModel, "a leader expires the session of an unresponsive client within a deadline, which its pauses and the time without a quorum suspend", "activity that is reported late or repeatedly, an outage that is credited too generously, or an expiry that was dropped"),
    TwinIsReplaced(Always, "once every host resolves the names alike, the processes at those names serve after few elections, a process that has lost its name does not, and no acknowledged write is missing", "trust in a process that outlives the answer of DNS"),
    CopyElects(Always, "an ensemble restored from a backup elects a leader of its own", "a server that waits for the addresses of the original ensemble"),
    Convergence(Always, "once the faults have ended, a write commits and all trees become equal", "a server that waits for an event that never occurs"),

    // The final history.
    ConnectedAfterExpiry(Always, "no frame lets a client consider itself connected after its session's expiry is committed", "a response or notification that was sent on an old lease, or a session that expired early"),
    ConnectionKept(Always, "a client keeps its connection in a settled ensemble, during short faults, and during a failover", "a deadline that is too early, or a lease that was not renewed"),
    ClientReleased(Always, "a server with a hung disk or without peers disconnects its clients, so that they can move", "a server that still expects to recover"),
    SessionKept(Always, "a fault of one server expires no session whose client is alive and can reconnect", "a timeout that runs while the leader cannot hear the client, or a server that lets its clients wait too long for a leader"),
    RequestOrder(Always, "the writes of a connection take effect in order and only while it owns the session, and none is skipped", "a request that was dropped when its client disconnected or the leader changed, or that was delayed beyond a reconnect or a snapshot"),
    Expiry(Always, "state owned by a session ends with the session, and a TTL node is deleted after its TTL expires", "a session that is kept alive by something other than its client, or an expiry scan that stopped"),
    #[strum(serialize = "certificate")]
    Certificate(Always, "an independent verifier confirms the order of writes that the checker found", "a bug in the checker or in the verifier"),
    #[strum(serialize = "recorder")]
    Recorder(Always, "the recorded history is well-formed", "a bug in the recorder, not in the servers"),

    // The server's own checks come last, because independent evidence is clearer.
    ServerConsistent(Always, "a server's sums, indexes and memory charges match its state, and nothing waits in it without a reason", "a code path that changes a connection or a queue, but not what is derived from it"),
    DriverConsistent(Always, "a server's event loop charges the input that it holds, and has queued or woken every client that can proceed", "a change to a client connection that was not settled"),
}
