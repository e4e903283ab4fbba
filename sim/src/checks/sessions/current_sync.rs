//! `CurrentSync`: a `sync` completes only after everything that was committed before it arrived.
//!
//! The history checker notices a stale `sync` only if another client had a response to the missing
//! write. The simulator knows when that write was committed, which is earlier.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use gamekeeper_core::base::{ConnId, Zxid};
use gamekeeper_core::proto::{OpCode, RequestHeader};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
struct CurrentSync {
    xids_max: BTreeMap<ConnId, i32>,
    /// The pending syncs whose responses can be recognised, by their xids.
    unambiguous: BTreeSet<(ConnId, i32)>,
}

inventory::submit!(Registration::new::<CurrentSync>(
    &[Invariant::CurrentSync],
    Lifetime::Process,
    &[FactKind::Request, FactKind::Response]
));

impl Check for CurrentSync {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let connections = &model.process(seen).connections;
        match seen.fact {
            Fact::Request { conn, frame, .. } => {
                if let Some(header) = frame.header
                    && connections.grant(conn).is_some()
                {
                    self.record_request(conn, header);
                }
            }
            Fact::Response { conn, frame, .. } => {
                if let Some(header) = frame.header
                    && self.unambiguous.remove(&(conn, header.xid))
                    && header.err == 0
                    && let Some(sync) = connections.answered(conn)
                {
                    let zxid = Zxid(header.zxid as u64);
                    let found = model
                        .log()
                        .next_after(zxid)
                        .filter(|commit| commit.at_ns < sync.arrived_ns)
                        .map(|commit| {
                            seen.cite(format!(
                            "completes a sync (xid {}) at zxid {zxid}, but zxid {} was committed \
                             before it arrived",
                            sync.xid, commit.zxid
                        ))
                        });
                    findings.forbid(Invariant::CurrentSync, found);
                }
            }
            _ => {}
        }
    }
}

impl CurrentSync {
    fn record_request(&mut self, conn: ConnId, header: RequestHeader) {
        let xid_max = self.xids_max.entry(conn).or_default();
        if header.xid <= *xid_max {
            // A hostile client may repeat an xid.
            self.unambiguous.remove(&(conn, header.xid));
            return;
        }
        *xid_max = header.xid;
        if header.op == OpCode::Sync.to_wire() {
            self.unambiguous.insert((conn, header.xid));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::sessions::testing::*;
    use crate::checks::testing::*;
    use gamekeeper_core::proto::{ErrorCode, Request};
    use gamekeeper_core::txn::Txn;

    #[test]
    fn a_sync_may_miss_only_what_is_committed_after_its_arrival() {
        let (mut script, conn) = client_of_follower(Invariant::CurrentSync);
        let sync = Request::Sync { path: "/".into() };
        script.request(2, conn, 1, &sync, &[]);
        script.commit(1, SESSION, &Txn::Create(creation("/a")));
        script.emit(2, &[reply(conn, 1, z(1, 1), ErrorCode::Ok)]);
        script.assert_holds(Invariant::CurrentSync);
        script.request(2, conn, 2, &sync, &[reply(conn, 2, z(1, 1), ErrorCode::Ok)]);
        script.assert_violates(Invariant::CurrentSync);
    }
}
