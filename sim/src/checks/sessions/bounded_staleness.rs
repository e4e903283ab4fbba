//! `BoundedStaleness`: a server that sends a client a frame has applied everything that was committed
//! more than `syncLimit` ago.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::setup::deadline::Deadline;
use crate::setup::exemption::Exemption;
use gamekeeper_core::base::SessionId;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::rundir::seconds;

#[derive(Default)]
struct BoundedStaleness {
    /// The last session to which this step has sent a frame.
    served: Option<SessionId>,
}

inventory::submit!(Registration::new::<BoundedStaleness>(
    &[Invariant::BoundedStaleness],
    Lifetime::Process,
    &[FactKind::Response, FactKind::StepEnded]
));

impl Check for BoundedStaleness {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::Response { conn, .. } => {
                let grant = model.process(seen).connections.grant(conn);
                self.served = grant.map(|grant| grant.session).or(self.served);
            }
            Fact::StepEnded(step) => {
                if let Some(session) = self.served.take()
                    && let Some(missing) = model.log().next_after(step.server.applied())
                {
                    let config = &model.process(seen).config().zab;
                    let behind_ns = seen.at_ns - missing.at_ns;
                    // The server's clock may run slow by the tolerated drift.
                    let limit_ms = config.sync_limit * config.tick_ms * 101 / 100;
                    let is_fresh = behind_ns / NS_PER_MS <= limit_ms;
                    let exemptions =
                        Exemption::ReadOnlyMode.when(step.server.service_state().is_read_only);
                    findings.require_unless(
                        Invariant::BoundedStaleness,
                        exemptions,
                        is_fresh,
                        || {
                            let what = format!(
                                "serves session {:#x} without having applied zxid {}, which was \
                                 committed {} ago",
                                session.0,
                                missing.zxid,
                                seconds(behind_ns)
                            );
                            let deadline = Deadline::after("that commit", missing.at_ns)
                                .plus_ms("syncLimit and 1% for drift", limit_ms);
                            vec![seen.cite(what), deadline.explain()]
                        },
                    );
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

    #[test]
    fn a_server_that_is_more_than_sync_limit_behind_must_not_respond() {
        let (mut script, conn) = client_of_follower(Invariant::BoundedStaleness);
        script.advance_ms(10_100);
        script.emit(2, &[pong(conn)]);
        script.advance_ms(1);
        script.emit(2, &[]);
        script.assert_holds(Invariant::BoundedStaleness);
        script.emit(2, &[pong(conn)]);
        script.assert_violates(Invariant::BoundedStaleness);
    }
}
