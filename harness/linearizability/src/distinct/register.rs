//! Registers whose written values all differ.
//!
//! If a value is written once, its write and its reads are contiguous in every linearization. They
//! form a cluster, whose zone is the interval between its first return and its last call. Cluster A
//! must precede cluster B if and only if A's first return is before B's last call. Two clusters
//! that must each precede the other are a violation. If there is no such pair, ordering the
//! clusters by the start of their zones gives a linearization.
//!
//! Spec: Gibbons and Korach, *Testing shared memories* (1997).

use super::{Access, Decision, Timed, contradiction};
use rustc_hash::FxHashMap;

struct Cluster {
    write: Option<u32>,
    reads: Vec<u32>,
    /// The first return and the last call, each as a time and an operation index.
    first_return: (i64, u32),
    last_call: (i64, u32),
}

pub(super) fn decide(history: &[Timed]) -> Decision {
    let mut clusters: FxHashMap<u32, Cluster> = FxHashMap::default();
    for (index, one) in (0..).zip(history) {
        let (value, writes) = match one.access {
            Access::Write(value) => (value, true),
            Access::Read(value) => (value, false),
            Access::Nothing if one.ret.is_none() => continue,
            _ => return Decision::NotApplicable,
        };
        let cluster = clusters.entry(value).or_insert(Cluster {
            write: None,
            reads: Vec::new(),
            // The initial value counts as written before every operation.
            first_return: (if value == 0 { i64::MIN } else { i64::MAX }, 0),
            last_call: (i64::MIN, 0),
        });
        if !writes {
            cluster.reads.push(index);
        } else if cluster.write.replace(index).is_some() || value == 0 {
            return Decision::NotApplicable;
        }
        let ret = one.ret.unwrap_or(i64::MAX);
        cluster.first_return = cluster.first_return.min((ret, index));
        cluster.last_call = cluster.last_call.max((one.call, index));
    }
    let of = |index: u32| &history[index as usize];
    // An indeterminate write that no read observed need not have taken effect.
    let matters = |one: &Cluster| {
        !one.reads.is_empty() || one.write.is_some_and(|write| of(write).ret.is_some())
    };
    let mut sorted: Vec<(u32, Cluster)> = clusters
        .into_iter()
        .filter(|(_, one)| matters(one))
        .collect();
    // Among zones that start at the same time, a cluster whose operations all overlap goes first,
    // because it can be linearized at that instant.
    sorted.sort_unstable_by_key(|(value, one)| {
        let ret = one.first_return.0;
        let call = one.last_call.0;
        (ret.min(call), ret < call, *value)
    });

    let mut order = Vec::with_capacity(history.len());
    let mut latest = (i64::MIN, 0);
    for (value, mut cluster) in sorted {
        cluster.reads.sort_by_key(|index| of(*index).call);
        if let Some(write) = cluster.write {
            let too_early = |read: &&u32| of(**read).ret.is_some_and(|ret| ret < of(write).call);
            if let Some(read) = cluster.reads.iter().find(too_early) {
                let reason = "the value was read before its write was called";
                return Decision::Violation(vec![*read, write], reason);
            }
        } else if value != 0 {
            return Decision::Violation(vec![cluster.reads[0]], "the value read was never written");
        }
        let (first_return, returned) = cluster.first_return;
        if first_return < latest.0 {
            let reason = "these values were each observed both before and after the other";
            return contradiction(history, [returned, latest.1], reason);
        }
        latest = latest.max(cluster.last_call);
        order.extend(cluster.write);
        order.extend(cluster.reads);
    }
    Decision::Linearization(order)
}
