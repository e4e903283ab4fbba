//! `RequestOrder`: the writes of a connection take effect in order, and none is skipped.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::record::client_records::cite;
use gamekeeper_checker::history::{Body, History};
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

#[derive(Default)]
struct RequestOrder;

inventory::submit!(Registration::new::<RequestOrder>(
    &[Invariant::RequestOrder],
    Lifetime::Run,
    &[FactKind::History]
));

impl Check for RequestOrder {
    fn observe(&mut self, seen: &Observation<'_>, _: &ClusterModel, findings: &mut Findings) {
        if let Fact::History(history, _) = seen.fact {
            check_write_order(history, findings);
        }
    }
}

/// Finds a write that overtook an earlier write on its connection. Servers forward the writes of a
/// connection in order, and the leader also logs rejected writes. Among a connection's writes that
/// received no response, those in the log must therefore form a prefix.
fn check_write_order(history: &History, findings: &mut Findings) {
    let logged: BTreeSet<(i64, i32)> = history
        .txns
        .iter()
        .map(|txn| (txn.session, txn.xid))
        .collect();
    let mut outstanding: BTreeMap<u32, Vec<usize>> = BTreeMap::new();
    for (index, record) in history.records.iter().enumerate() {
        let of_client = outstanding.entry(record.process).or_default();
        match &record.body {
            Body::Invoke { op, .. } if op.is_transaction() => of_client.push(index),
            Body::Return { xid: completed, .. } => {
                let is_it =
                    |body: &Body| matches!(body, Body::Invoke { xid, .. } if xid == completed);
                of_client.retain(|sent| !is_it(&history.records[*sent].body));
            }
            // The connection has ended.
            Body::Indeterminate { .. } => {
                let is_logged = |sent: &usize| match history.records[*sent].body {
                    Body::Invoke { session, xid, .. } => logged.contains(&(session, xid)),
                    _ => false,
                };
                let sent = take(of_client);
                if sent.len() < 2 {
                    continue;
                }
                let mut sent = sent.into_iter().skip_while(is_logged);
                let pair = sent.next().zip(sent.find(is_logged));
                let what = "an unacknowledged write took effect, but an earlier write on its \
                            connection never did";

                let found = pair.map(|(missing, overtook)| {
                    vec![what.into(), cite(history, missing), cite(history, overtook)]
                });
                findings.forbid(Invariant::RequestOrder, found);
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_checker::history::{ErrorCode, Txn};
    use gamekeeper_checker::history::{Op, TxnKind};

    /// A client sends the writes 1 to 4, and loses its connection after the first response.
    fn with_log(xids: &[i32]) -> Script {
        let mut history = History::default();
        let session = SESSION.0;
        let zxid = 0;
        for xid in 1..=4 {
            let op = Op::Close;
            history.push(1, 0, Body::Invoke { session, xid, op });
        }
        let result = Err(ErrorCode::BAD_ARGUMENTS);
        history.push(
            1,
            0,
            Body::Return {
                xid: 1,
                zxid,
                result,
            },
        );
        history.push(1, 0, Body::Indeterminate { xid: 2 });
        let txn = |xid: &i32| Txn {
            zxid,
            session,
            xid: *xid,
            kind: TxnKind::Rejected,
        };
        history.txns = xids.iter().map(txn).collect();
        let mut script = Script::checking(Invariant::RequestOrder);
        script.end_with(&history);
        script
    }

    #[test]
    fn write_that_overtook_an_earlier_one_is_a_violation() {
        for prefix in [&[][..], &[2], &[2, 3], &[2, 3, 4]] {
            with_log(prefix).assert_holds(Invariant::RequestOrder);
        }
        for with_gap in [&[3][..], &[2, 4], &[4]] {
            with_log(with_gap).assert_violates(Invariant::RequestOrder);
        }
    }
}
