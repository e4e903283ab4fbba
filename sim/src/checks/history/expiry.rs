//! `Expiry`: the final reads find no node that the servers should have deleted.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::record::client_records::cite;
use gamekeeper_checker::history::{Body, History, Op, Reply, ServerDeletion};
use gamekeeper_reports::rundir::Evidence;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
struct Expiry;

inventory::submit!(Registration::new::<Expiry>(
    &[Invariant::Expiry],
    Lifetime::Run,
    &[FactKind::History]
));

impl Check for Expiry {
    fn observe(&mut self, seen: &Observation<'_>, _: &ClusterModel, findings: &mut Findings) {
        let Fact::History(history, _) = seen.fact else {
            return;
        };
        let overdue = find_overdue_node(history);
        if overdue.is_some() || has_final_reads_of_expiring_nodes(history) {
            findings.forbid(Invariant::Expiry, overdue);
        }
    }
}

/// True if the final reads follow the creation of a node that the servers must delete.
fn has_final_reads_of_expiring_nodes(history: &History) -> bool {
    let expires = |op: &Op| {
        matches!(
            op,
            Op::Create {
                ephemeral: true,
                ..
            } | Op::Create {
                server_deletion: Some(_),
                ..
            }
        )
    };
    let mut requested = BTreeSet::new();
    let mut records = history.records.iter();
    let has_created = records.any(|record| match &record.body {
        Body::Invoke { xid, op, .. } if expires(op) => {
            requested.insert((record.process, *xid));
            false
        }
        Body::Return { xid, result, .. } => {
            requested.remove(&(record.process, *xid)) && result.is_ok()
        }
        _ => false,
    });
    has_created
        && records.any(|record| matches!(record.body, Body::Final))
        && records.any(|record| matches!(record.body, Body::Return { result: Ok(_), .. }))
}

/// Finds a node that should have been deleted before the final reads. By then every session without
/// a client must have expired, and every empty container and every node whose TTL has elapsed must
/// be deleted.
fn find_overdue_node(history: &History) -> Option<Vec<Evidence>> {
    let mut requests: BTreeMap<(u32, i32), &Op> = BTreeMap::new();
    // Keyed by creation zxid.
    let mut deleted_by_servers = BTreeMap::new();
    let mut is_over = false;
    for (index, record) in history.records.iter().enumerate() {
        let (xid, reply) = match &record.body {
            Body::Final => {
                is_over = true;
                continue;
            }
            Body::Invoke { xid, op, .. } => {
                requests.insert((record.process, *xid), op);
                continue;
            }
            Body::Return { xid, result, .. } => (xid, result),
            _ => continue,
        };
        match (requests.remove(&(record.process, *xid)), reply) {
            (
                Some(Op::Create {
                    server_deletion: Some(when),
                    ..
                }),
                Ok(Reply::Created { stat, .. }),
            ) => {
                deleted_by_servers.insert(stat.czxid, *when);
            }
            (Some(Op::Get { path, .. }), Ok(Reply::Data { stat, .. })) if is_over => {
                let is_overdue = match deleted_by_servers.get(&stat.czxid) {
                    Some(ServerDeletion::Container) => stat.cversion > 0,
                    Some(ServerDeletion::Ttl(_)) => true,
                    None => false,
                };
                let what = match stat.ephemeral_owner {
                    0 if is_overdue && stat.num_children == 0 => {
                        format!("{path} should have been deleted by the servers long ago")
                    }
                    0 => continue,
                    session => {
                        format!("{path} still exists, but no client holds its session {session:#x}")
                    }
                };
                return Some(vec![what.into(), cite(history, index)]);
            }
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_checker::history::{Acl, Stat};

    /// Creates a node, which the final reads then find in the state that `change` gives it.
    fn remains(server_deletion: Option<ServerDeletion>, change: impl Fn(&mut Stat)) -> Script {
        let mut history = History::default();
        let ask = |history: &mut History, xid, op, reply| {
            let session = SESSION.0;
            let zxid = 1;
            let result = Ok(reply);
            history.push(1, 0, Body::Invoke { session, xid, op });
            history.push(1, 0, Body::Return { xid, zxid, result });
        };
        let path = || "/c".into();
        let mut stat = Stat::default();
        let create = Op::Create {
            path: path(),
            data: None,
            acl: Acl::open(),
            ephemeral: server_deletion.is_none(),
            server_deletion,
            sequential: false,
            stat: true,
        };
        ask(
            &mut history,
            1,
            create,
            Reply::Created { path: path(), stat },
        );
        history.push(0, 0, Body::Final);
        change(&mut stat);
        let get = Op::Get {
            path: path(),
            watch: false,
        };
        ask(&mut history, 2, get, Reply::Data { data: None, stat });
        let mut script = Script::checking(Invariant::Expiry);
        script.end_with(&history);
        script
    }

    #[test]
    fn ephemeral_node_ends_with_its_session() {
        remains(None, |stat| stat.ephemeral_owner = SESSION.0).assert_violates(Invariant::Expiry);
        remains(None, |stat| stat.cversion = 2).assert_holds(Invariant::Expiry);
    }

    #[test]
    fn container_ends_with_its_last_child() {
        let container = Some(ServerDeletion::Container);
        remains(container, |stat| stat.cversion = 2).assert_violates(Invariant::Expiry);
        remains(container, |_| ()).assert_holds(Invariant::Expiry);
    }

    #[test]
    fn ttl_node_ends_unless_it_has_a_child() {
        let ttl = Some(ServerDeletion::Ttl(9));
        remains(ttl, |_| ()).assert_violates(Invariant::Expiry);
        remains(ttl, |stat| stat.num_children = 1).assert_holds(Invariant::Expiry);
    }
}
