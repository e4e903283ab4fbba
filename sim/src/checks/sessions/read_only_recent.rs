//! `ReadOnlyIsRecent`: a read-only client never sees a state that lacks a transaction which its server
//! has applied, in this process or an earlier one. Such a state would undo a `setACL` or a `delete`.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::{Findings, evidence};
use crate::checks::invariant::Invariant;
use crate::checks::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::model::source::EventSource;
use gamekeeper_core::base::{Event, ServerId, Zxid};
use std::collections::BTreeMap;

#[derive(Default)]
struct ReadOnlyIsRecent {
    /// The greatest zxid that each server has applied, and when.
    applied: BTreeMap<ServerId, (Zxid, EventSource)>,
}

inventory::submit!(
    Registration::new::<ReadOnlyIsRecent>(
        &[Invariant::ReadOnlyIsRecent],
        Lifetime::Ensemble,
        &[FactKind::Event, FactKind::Response]
    )
    .with_topics(&[Topic::Applied])
);

impl Check for ReadOnlyIsRecent {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::Event(&(Event::Applied { zxid, .. } | Event::SnapshotInstalled { zxid, .. })) => {
                let by = seen.by();
                let applied = self.applied.entry(by.server).or_insert((zxid, by));
                if zxid > applied.0 {
                    *applied = (zxid, by);
                }
            }
            Fact::Response { conn, frame, .. } => {
                let grant = model.process(seen).connections.grant(conn);
                // Only the response to an ordinary request has the zxid of the state.
                if grant.is_some_and(|grant| grant.is_read_only)
                    && let Some(header) = frame.header
                    && header.xid > 0
                    && header.err == 0
                    && let Some(&(applied, when)) = self.applied.get(&seen.server())
                {
                    let served = Zxid::from_wire(header.zxid);
                    let by = seen.by();
                    findings.require(Invariant::ReadOnlyIsRecent, served >= applied, || {
                        evidence![
                            by => "serves the state at zxid {served} in read-only mode",
                            when => "had applied zxid {applied}",
                        ]
                    });
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::sessions::testing::*;
    use crate::checks::testing::*;
    use gamekeeper_core::proto::ErrorCode;

    #[test]
    fn a_restart_does_not_excuse_an_older_state() {
        let mut script = Script::checking(Invariant::ReadOnlyIsRecent);
        let zxid = z(1, 5);
        script.event(2, Event::Applied { zxid, digest: 0 });
        script.recover(2, |_| ());
        let conn = connect_read_only(&mut script, 2);
        script.emit(2, &[reply(conn, 1, z(1, 5), ErrorCode::Ok)]);
        script.assert_holds(Invariant::ReadOnlyIsRecent);
        script.emit(2, &[reply(conn, 2, z(1, 4), ErrorCode::Ok)]);
        script.assert_violates(Invariant::ReadOnlyIsRecent);
    }
}
