//! The cases in which a check does not apply. A sweep counts the runs that used each, because an
//! exemption that becomes common can hide a bug.

use crate::scenario::{Scenario, needs_large_limits};
use gamekeeper_checker::history::{Body, ErrorCode, History, Op, Reply};
use gamekeeper_workload::WorkloadKind;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Exemption {
    // A client may lose its connection, or wait.
    /// The scenario's latencies violate the documented timing conditions.
    TimingConditions,
    /// The session timeout is too short to renew a lease at the scenario's latencies.
    ShortSession,
    /// The server, its links to clients, its leader or their quorum is unhealthy, or has only just
    /// recovered. Episodes check what clients may observe meanwhile.
    Unavailable,
    /// The client gave up before the server's deadline.
    ImpatientClient,
    /// A leadership transfer pauses writes.
    Transfer,
    /// An old connect request was forwarded late, and moved the session.
    LateConnect,

    // A server may stop serving.
    /// A server or a link between servers has had a fault recently.
    RecentFault,
    /// The operator has acted recently.
    OperatorAction,
    /// A reconfiguration, a transfer or an exhausted zxid counter changes roles.
    PlannedRoleChange,
    /// A leader that is unhealthy, or whose disk lags, need not apply its own removal first.
    SlowRemovedLeader,

    // A session may outlive its timeout.
    /// A server that was unavailable reports activity that may be old.
    LateActivityReport,
    /// The leader's process was paused for more than a tick.
    LeaderPaused,

    // The ensemble need not commit or recover.
    /// No connected majority of the voters is healthy.
    NoHealthyQuorum,
    /// A fault hit the server that the voters were electing.
    CandidateHit,
    /// Bootstrap needs every listed voter.
    Bootstrap,
    /// A sole voter whose file lists other voters needs a majority of those.
    GrowingSoleVoter,
    /// The server's import is still running.
    Importing,
    /// The server's new host name is missing from some files, or its own file is wrong.
    Misconfigured,
    /// During a DNS outage, a server cannot dial a peer that it has never reached.
    NameOutage,
    /// The server's release does not support the feature level.
    ReleaseTooOld,
    /// The server has halted, and has not exited yet.
    Exiting,
    /// The operator has destroyed a majority.
    MajorityLost,
    /// Read errors or corruption exceed the fault model.
    StorageIncident,
    /// The writes that a learner lacked exceeded the leader's backlog limit, so it synchronises again.
    LearnerOverloaded,
    /// The final reads omit a leader with `leaderServes=no`.
    LeaderDoesNotServe,

    // Documented limitations: a second ensemble is allowed, or the operator avoids it.
    /// An empty server without `server.N` lines may bootstrap.
    EmptyStandalone,
    /// An empty server that lists only itself may bootstrap if no member can reach it.
    UnclaimedServer,
    /// The operator updates the file of an empty server that lists no current voter.
    StaleFileUpdated,
    /// The operator starts no empty standalone server while another member is empty.
    OtherMemberEmpty,
    /// The operator wipes a server that has joined a second ensemble.
    OtherEnsembleWiped,

    // Safety invariants.
    /// A `reconfig` that fails after it has waited for removed servers leaves them as observers.
    ObserversStay,
    /// A disk was rolled back or cloned, which suspends the invariants.
    DiskRollback,
    /// The server belongs to an ensemble that clients do not use.
    OtherEnsemble,
    /// An ensemble that lost all disks before its first write may be bootstrapped again.
    UnusedBootstrap,
    /// A server whose disk was corrupted may have lost what it acknowledged.
    CorruptDisk,
    /// A server whose disk was replaced is not bound by its earlier promises.
    ReplacedDisk,
    /// Session leases and bounded staleness do not apply in read-only mode.
    ReadOnlyMode,

    // Resource bounds.
    /// The work of a step is unbounded while a server has no leader.
    LeaderlessStep,
    /// A server drains its queues for the leader only once it has a leader.
    QueuedForLeader,
    /// Backpressure may delay a client while its socket is full, and only if it has been sent a
    /// sixteenth of its backlog limit.
    UnreadResponses,
    /// A snapshot is delayed by another one, or by a lack of space.
    SnapshotDelayed,
    /// A server whose disk was ever low needs to retain only its newest snapshot.
    DiskWasLow,
    /// The log may start at the snapshot from which the server recovered after corruption.
    RepairedLog,
    /// The disk was within its bounds only at the second attempt.
    PurgeInFlight,

    // Workloads, the generator and the checker.
    /// Some clients check their own responses, and are not in the history.
    UnrecordedClients,
    /// Small limits are not generated for long distances or many clients.
    RaisedLimits,
    /// A write may fail with `QuotaExceeded` until the last moment at which a disk was low.
    LowDiskRejection,
    /// The checker does not model the usage of quotas. Only `private` clients predict it.
    UnmodelledQuota,
}

/// The exemptions that a run has used. Checks only read the run's state, so recording needs no
/// exclusive access.
#[derive(Debug, Default)]
pub struct Exemptions(RefCell<BTreeSet<Exemption>>);

impl Exemptions {
    pub fn grant(&self, exemption: Exemption) {
        self.0.borrow_mut().insert(exemption);
    }

    /// Grants the exemption if it `applies`, and returns `applies`.
    pub fn grant_if(&self, applies: bool, exemption: Exemption) -> bool {
        self.grant_any(applies.then_some(exemption))
    }

    /// Grants the exemption. Returns false if there is none.
    pub fn grant_any(&self, exemption: Option<Exemption>) -> bool {
        exemption.inspect(|it| self.grant(*it)).is_some()
    }

    /// Records the exemptions that the generator, the workloads and the checker apply.
    pub fn grant_implied(&self, scenario: &Scenario, history: &History) {
        use WorkloadKind::{Costly, Hostile, Logins, ReadOnly, Slow};
        let mut workloads = scenario.settings.workloads.iter();
        let is_unrecorded =
            workloads.any(|it| matches!(it.kind, Costly | Hostile | Logins | ReadOnly | Slow));
        self.grant_if(is_unrecorded, Exemption::UnrecordedClients);
        self.grant_if(needs_large_limits(scenario), Exemption::RaisedLimits);
        let mut pending: BTreeMap<_, (&Op, u64)> = BTreeMap::new();
        for record in &history.records {
            if let Body::Invoke { xid, op, .. } = &record.body {
                pending.insert((record.process, *xid), (op, record.time));
            } else if let Body::Return { xid, result, .. } = &record.body
                && let Some((op, sent_ns)) = pending.remove(&(record.process, *xid))
                && op.is_transaction()
                && exceeds_quota(result)
            {
                let was_low = sent_ns < history.header.low_disk_until_ns;
                self.grant_if(was_low, Exemption::LowDiskRejection);
                self.grant_if(!was_low, Exemption::UnmodelledQuota);
            }
        }
    }

    pub fn names(&self) -> BTreeSet<String> {
        self.0.borrow().iter().map(|it| format!("{it:?}")).collect()
    }
}

fn exceeds_quota(result: &Result<Reply, ErrorCode>) -> bool {
    match result {
        Ok(Reply::Multi(parts)) => parts.iter().any(exceeds_quota),
        Ok(_) => false,
        Err(code) => *code == ErrorCode::QUOTA_EXCEEDED,
    }
}
