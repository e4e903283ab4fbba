//! Invariants on the limits that divide a leader's work. A simulated tree is too small to make a
//! leader stall, so these checks compare the leader's decisions with the scenario's limits.
//!
//! * `BoundedBatch`: a step begins to expire a limited number of sessions, and a transaction that
//!   closes a session deletes a limited number of nodes.
//! * `QuotaRate`: the subtrees that get a new quota in an epoch fit a token bucket of nodes.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::{Invariant, Scope};
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Commit, Fact, FactKind, Observation, Step};
use crate::scenario::Sizes;
use gamekeeper_core::base::{Epoch, Event, Mono, SessionId, Zxid};
use gamekeeper_core::txn::Txn;
use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

/// The size of a node's change, without its path.
const CHANGE_BYTES: usize = 100;

#[derive(Debug, Default)]
struct LeaderLimits {
    /// The proposals that are not committed, by zxid and checksum.
    proposals: BTreeMap<(Zxid, u32), Proposal>,
    /// The zxid that created each node.
    nodes: BTreeMap<Arc<str>, Zxid>,
    /// For each epoch, when each quota was proposed, and how many nodes were charged at least.
    quotas: BTreeMap<Epoch, Vec<(Mono, u64)>>,
}

/// The state of a leader when it proposed a transaction.
#[derive(Debug)]
struct Proposal {
    /// The time on the leader's clock.
    at: Mono,
    /// The leader had applied at least this zxid.
    applied: Zxid,
}

inventory::submit!(Registration::new::<LeaderLimits>(
    &[Invariant::BoundedBatch, Invariant::QuotaRate],
    Lifetime::Run,
    &[FactKind::StepEnded, FactKind::Committed]
));

impl Check for LeaderLimits {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let sizes = &model.scenario().settings.sizes;
        match seen.fact {
            Fact::StepEnded(step) => self.check_step(seen, step, sizes, findings),
            Fact::Committed(commit) => self.check_commit(seen, commit, sizes, findings),
            _ => {}
        }
    }
}

impl LeaderLimits {
    fn check_step(
        &mut self,
        seen: &Observation<'_>,
        step: &Step<'_>,
        sizes: &Sizes,
        findings: &mut Findings,
    ) {
        let mut expiries = 0;
        for event in step.events() {
            match *event {
                Event::SessionExpiring(_) => expiries += 1,
                Event::Proposed { zxid, ref payload } => {
                    let proposal = Proposal {
                        at: step.now.mono,
                        applied: step.before.applied,
                    };
                    self.proposals.insert((zxid, payload.hash()), proposal);
                }
                _ => {}
            }
        }
        let expiries_max = sizes.expiries_per_step;
        if expiries > 0 {
            findings.require(Invariant::BoundedBatch, expiries <= expiries_max, || {
                seen.cite(format!(
                    "expires {expiries} sessions in one step; the limit is {expiries_max}"
                ))
            });
        }
    }

    fn check_commit(
        &mut self,
        seen: &Observation<'_>,
        commit: &Commit,
        sizes: &Sizes,
        findings: &mut Findings,
    ) {
        let header = &commit.header;
        let zxid = header.zxid;
        let Some(proposal) = self.proposals.remove(&(zxid, commit.hash)) else {
            return;
        };
        let parts = commit.parts();
        if parts.iter().any(|part| matches!(part, Txn::Error { .. })) {
            return;
        }
        let mut closed = Vec::new();
        for part in parts {
            match part {
                Txn::Create(create) => {
                    self.nodes.insert(create.path.clone(), zxid);
                    if let Some(rest) = create.path.strip_prefix("/zookeeper/quota")
                        && let Some(root) = rest.strip_suffix("/zookeeper_stats")
                    {
                        let found = self.check_quota(zxid, root, &proposal, sizes);
                        findings.forbid(Invariant::QuotaRate, found.map(|what| seen.cite(what)));
                    }
                }
                // The earlier batches of a close belong to no session.
                Txn::Delete { path } if header.session == SessionId::NONE => closed.push(path),
                Txn::CloseSession { paths } => closed.extend(paths.iter().flatten()),
                Txn::Delete { path } | Txn::DeleteContainer { path } => _ = self.nodes.remove(path),
                _ => {}
            }
        }
        for path in &closed {
            self.nodes.remove(*path);
        }
        if !closed.is_empty() {
            let found = check_close(zxid, &closed, sizes.close_bytes_max);
            findings.forbid_unless(
                Invariant::BoundedBatch,
                findings.outside(Scope::FaultModel),
                found.map(|what| seen.cite(what)),
            );
        }
    }

    /// Checks every interval that ends with the creation of a quota for `root`.
    fn check_quota(
        &mut self,
        zxid: Zxid,
        root: &str,
        proposal: &Proposal,
        sizes: &Sizes,
    ) -> Option<String> {
        let burst = sizes.countable_nodes_max;
        // A full bucket pays for a subtree of any size.
        let nodes = self.count_nodes(root, proposal.applied).min(burst);
        let quotas = self.quotas.entry(zxid.epoch()).or_default();
        quotas.push((proposal.at, nodes));
        let mut counted = 0;
        quotas.iter().rev().find_map(|(since, nodes)| {
            counted += nodes;
            let elapsed_us = proposal.at.0.checked_sub(since.0)? / 1000;
            let allowed = burst + elapsed_us / sizes.countable_node_us;
            (counted > allowed).then(|| {
                format!(
                    "commits a quota for {root} at zxid {zxid}, with which the leader has counted \
                     {counted} nodes in {} ms; the limit is {allowed}",
                    elapsed_us / 1000
                )
            })
        })
    }

    /// The number of nodes in a subtree that have existed since `zxid`.
    fn count_nodes(&self, root: &str, zxid: Zxid) -> u64 {
        let later = self.nodes.range::<str, _>((Included(root), Unbounded));
        later
            .map_while(|(path, created)| Some((path.strip_prefix(root)?, *created)))
            .filter(|(rest, created)| {
                (rest.is_empty() || rest.starts_with('/')) && *created <= zxid
            })
            .count() as u64
    }
}

/// Checks the size of one batch of a close. A single node is always allowed.
fn check_close(zxid: Zxid, paths: &[&Arc<str>], bytes_max: u64) -> Option<String> {
    // Each deletion changes the parent too.
    let bytes: usize = paths
        .iter()
        .map(|path| 2 * (CHANGE_BYTES + path.len()))
        .sum();
    (paths.len() > 1 && bytes as u64 > bytes_max).then(|| {
        format!(
            "deletes {} nodes of a closing session at zxid {zxid}, which count as {bytes} bytes; \
             the limit is {bytes_max}",
            paths.len()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::server::Output;

    fn leader(invariant: Invariant) -> Script {
        let mut script = Script::checking_in(invariant, |scenario| {
            let sizes = &mut scenario.settings.sizes;
            sizes.expiries_per_step = 2;
            sizes.close_bytes_max = 500;
            sizes.countable_nodes_max = 2;
            sizes.countable_node_us = 1_000;
        });
        script.elect(1, 1, &[2, 3]);
        script
    }

    #[test]
    fn a_step_expires_a_limited_number_of_sessions() {
        let mut script = leader(Invariant::BoundedBatch);
        let expiry = |id| Output::Event(Event::SessionExpiring(SessionId(id)));
        script.emit(1, &[1, 2].map(expiry));
        script.assert_holds(Invariant::BoundedBatch);
        script.emit(1, &[3, 4, 5].map(expiry));
        script.assert_violates(Invariant::BoundedBatch);
    }

    #[test]
    fn an_early_batch_of_a_close_is_limited() {
        let mut script = leader(Invariant::BoundedBatch);
        let delete = |path: &str| Txn::Delete { path: path.into() };
        script.commit(
            1,
            SessionId::NONE,
            &Txn::Multi(["/a", "/b"].map(delete).into()),
        );
        script.assert_holds(Invariant::BoundedBatch);
        script.commit(
            1,
            SessionId::NONE,
            &Txn::Multi(["/c", "/d", "/e"].map(delete).into()),
        );
        script.assert_violates(Invariant::BoundedBatch);
    }

    #[test]
    fn the_last_batch_exceeds_the_limit_only_with_a_single_node() {
        let mut script = leader(Invariant::BoundedBatch);
        let paths = Some(vec!["/a".repeat(500).into()]);
        script.commit(1, SESSION, &Txn::CloseSession { paths });
        script.assert_holds(Invariant::BoundedBatch);
        let paths = Some(["/a", "/b", "/c"].map(Arc::from).into());
        script.commit(1, SessionId(8), &Txn::CloseSession { paths });
        script.assert_violates(Invariant::BoundedBatch);
    }

    fn set_quota_on_two_nodes(script: &mut Script, root: &str) {
        let child = format!("{root}/child");
        let stats = format!("/zookeeper/quota{root}/zookeeper_stats");
        for path in [root, &child, &stats] {
            script.commit(1, SESSION, &Txn::Create(creation(path)));
        }
    }

    #[test]
    fn a_quota_waits_until_the_bucket_has_refilled() {
        let mut script = leader(Invariant::QuotaRate);
        set_quota_on_two_nodes(&mut script, "/a");
        script.advance_ms(2);
        set_quota_on_two_nodes(&mut script, "/b");
        script.assert_holds(Invariant::QuotaRate);
        script.advance_ms(1);
        set_quota_on_two_nodes(&mut script, "/c");
        script.assert_violates(Invariant::QuotaRate);
    }
}
