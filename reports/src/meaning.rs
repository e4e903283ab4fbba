//! What each property and invariant demands, and what usually breaks it.

use gamekeeper_checker::Property;

/// Invariants by their names in a verdict. Most have the name of the property in the TLA+ specification
/// of Zab.
#[rustfmt::skip]
const INVARIANTS: [(&str, &str, &str); 38] = [
    ("Leadership1", "an epoch has at most one established leader", "a forgotten epoch, or two quorums that do not overlap"),
    ("PrefixConsistency", "of the transactions that two servers delivered, one sequence is a prefix of the other", "a DIFF without a record, or a log that was not cut"),
    ("Agreement", "all servers deliver the same transaction at a zxid", "an epoch that was used twice, or a log that was not cut"),
    ("TotalOrder", "every process delivers in the order of zxids, each transaction once", "a transaction that was delivered twice or late"),
    ("Integrity", "what is delivered was proposed by a leader", "data that was changed on disk or on the way"),
    ("LocalPrimaryOrder", "only one process proposes in an epoch, with counters from 1 without a gap", "a leader that goes on after it has lost its epoch"),
    ("GlobalPrimaryOrder", "nothing of an old epoch is delivered that the next leader does not have", "a deposed leader that still commits"),
    ("PrimaryIntegrity", "a new leader has everything that was delivered before", "an election that ignores the log, or a server that claims more than its disk has"),
    ("DurableAck", "what a server acknowledged is on its disk after every restart", "an acknowledgement before the sync"),
    ("AckedLogIsDurable", "what a server acknowledges would survive a power cut at that moment", "an acknowledgement before the sync, or of what was never written"),
    ("CommittedLogIsDurable", "when a transaction is first delivered, a quorum of the replicas in the leader's configuration has it on disk", "a commit with too few acknowledgements, or with those of another incarnation"),
    ("EstablishedQuorum", "a quorum of the replicas in a new leader's configuration has its epoch on disk", "NEWLEADER acknowledged before the epoch is durable, or a corrupt server that counts itself"),
    ("EpochHasHistory", "a replica stores a current epoch only when it holds that epoch's history durably", "NEWLEADER sent to a non-voter that has only the committed entries"),
    ("ConfigurationInLog", "a server uses the last configuration in its own log", "a configuration that survived a truncation, or one taken from zoo.cfg"),
    ("CommittedIsKept", "a committed entry is never truncated or replaced by an older snapshot", "a leader that was elected without the committed history"),
    ("EnsembleIsolation", "a replica accepts no epoch and no data from another ensemble", "a handshake that does not compare ensemble ids"),
    ("SingleEnsemble", "no second ensemble is bootstrapped beside a reachable one that lists the server", "an empty server that trusts a stale zoo.cfg"),
    ("CopyIsolation", "a restored copy with its own zoo.cfg and the original never dial each other", "addresses from the log that override those of zoo.cfg"),
    ("ReconfigReply", "every reconfig request gets its own reply, which says whether it took effect", "a request that was resent, or a reply matched to another write"),
    ("ExplainedDamage", "a server reports damage only after a fault has damaged its disk", "a failed sync that was ignored, or a name that was not synced"),
    ("TreeDigest", "all trees and session tables are equal after the same zxid", "a transaction whose result depends on the server, or a snapshot that lacks something"),
    ("MonotonicEpochs", "the epochs on a disk never decrease", "an epoch that was not written"),
    ("Protocol", "nobody gets a message or an answer that the protocol does not allow at that moment", "a message sent twice, too early, or to the wrong role; an answer without a check"),
    ("Liveness", "a quorum that no fault disturbs has a leader that commits, and its clients are answered", "a message or a request that was forgotten, or a timer that was not set"),
    ("RequestOrder", "the writes of a connection take effect in their order, and none is left out", "a request that was forgotten when its client hung up or the leader changed"),
    ("Expiry", "what belongs to a session, and what has a time to live, ends with it", "a session that others keep alive, or a search that stopped"),
    ("liveness", "once the faults have ended, a write commits and all trees become equal", "a server that waits for something that will not come"),
    ("BoundedWork", "a server handles a limited number of inputs in a second", "a timer that is always due"),
    ("BoundedDelay", "no client waits long while the server computes for others", "a turn without a limit"),
    ("SessionLease", "no server serves a session after its expiry is committed", "a lease that was renewed without a quorum"),
    ("BoundedStaleness", "a server that serves clients is at most syncLimit behind", "a server that goes on serving without a leader, or with a hung disk"),
    ("StuckDiskServes", "a server whose disk hangs stops serving after syncLimit", "a disk timeout that another event restarts"),
    ("BoundedLog", "a snapshot begins after at most ten times snapCount transactions", "a snapshot that is never due"),
    ("NothingLeft", "a server keeps nothing of clients whose sessions have ended", "an entry of a table that is not removed when its client goes"),
    ("BoundedDisk", "the files on a disk stay within their bounds", "old logs or snapshots that are not deleted"),
    ("panic", "no program stops with a panic", "an assertion that does not hold"),
    ("determinism", "a scenario always gives the same run", "a source of randomness or time outside of the simulated world"),
    ("recorder", "the recorded history is one that clients can observe", "a bug of the recorder, not of the servers"),
];

/// What must hold, and what usually breaks it if that can be said. `None` for a name of another version.
pub fn meaning(property: &str) -> Option<(&'static str, Option<&'static str>)> {
    let code = property.split(' ').next();
    let known = Property::ALL
        .iter()
        .find(|known| Some(known.code()) == code);
    let invariant = INVARIANTS.iter().find(|(name, ..)| *name == property);
    match (known, invariant) {
        (Some(known), _) => Some((known.demands(), None)),
        (None, Some((_, holds, breaks))) => Some((holds, Some(breaks))),
        (None, None) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn properties_and_invariants_have_a_meaning() {
        let (demands, often) = meaning("P5 monotonic-reads").unwrap();
        assert!(demands.contains("never sees an older state") && often.is_none());
        assert!(meaning("Agreement").unwrap().1.is_some());
        assert_eq!(meaning("of next year"), None);
    }
}
