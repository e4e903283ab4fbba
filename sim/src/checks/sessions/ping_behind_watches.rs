//! `PingBehindWatches`: the response to a ping has a zxid below that of every later notification on its
//! connection. A client resumes its watches from the last zxid that it has seen, so it would miss that event.
//!
//! The checker knows the same rule for other responses, but a history has no zxids of pings.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use gamekeeper_core::base::{ConnId, Zxid};
use gamekeeper_core::proto::xid;
use std::collections::BTreeMap;

#[derive(Default)]
struct PingBehindWatches {
    /// The highest zxid in a response to a ping.
    revealed: BTreeMap<ConnId, Zxid>,
}

inventory::submit!(Registration::new::<PingBehindWatches>(
    &[Invariant::PingBehindWatches],
    Lifetime::Process,
    &[FactKind::Response]
));

impl Check for PingBehindWatches {
    fn observe(&mut self, seen: &Observation<'_>, _: &ClusterModel, findings: &mut Findings) {
        let Fact::Response { conn, frame, .. } = seen.fact else {
            return;
        };
        // A notification that `setWatches` has caused has no zxid.
        let Some(header) = frame.header.filter(|header| header.zxid > 0) else {
            return;
        };
        let zxid = Zxid::from_wire(header.zxid);
        if header.xid == xid::PING {
            let revealed = self.revealed.entry(conn).or_default();
            *revealed = zxid.max(*revealed);
        } else if frame.is_notification()
            && let Some(&revealed) = self.revealed.get(&conn)
        {
            findings.require(Invariant::PingBehindWatches, revealed < zxid, || {
                seen.cite(format!(
                    "notifies {conn:?} of a change at zxid {zxid}, after it has responded to a ping with zxid {revealed}"
                ))
            });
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
    fn ping_reveals_no_zxid_whose_notification_is_pending() {
        let (mut script, conn) = client_of_follower(Invariant::PingBehindWatches);
        let respond = |xid, counter| reply(conn, xid, z(1, counter), ErrorCode::Ok);
        script.emit(2, &[respond(xid::PING, 1), respond(xid::NOTIFICATION, 2)]);
        script.assert_holds(Invariant::PingBehindWatches);
        script.emit(2, &[respond(xid::PING, 3), respond(xid::NOTIFICATION, 3)]);
        script.assert_violates(Invariant::PingBehindWatches);
    }
}
