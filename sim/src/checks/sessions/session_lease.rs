//! `SessionLease`: once a session's expiry is committed, no later step of any server sends a frame to its
//! client, and the first such step closes the connection.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation, Step};
use crate::setup::exemption::Exemption;
use gamekeeper_core::base::ConnId;
use gamekeeper_core::server::Output;

#[derive(Default)]
struct SessionLease {
    /// How many of the committed expiries this process has been checked against.
    checked: usize,
}

inventory::submit!(Registration::new::<SessionLease>(
    &[Invariant::SessionLease],
    Lifetime::Process,
    &[FactKind::StepHandled]
));

impl Check for SessionLease {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let Fact::StepHandled(step) = seen.fact else {
            return;
        };
        let expired = &model.sessions().expired[self.checked..];
        self.checked += expired.len();
        for &(session, _) in expired {
            let connections = &model.process(seen).connections;
            if !connections
                .iter()
                .filter_map(|connection| connection.grant)
                .any(|grant| grant.session == session)
            {
                continue;
            }
            let kept = connections
                .served()
                .iter()
                .filter(|(conn, grant)| grant.session == session && !closes_silently(step, **conn))
                .min_by_key(|(_, grant)| grant.is_read_only);
            let exemptions =
                Exemption::ReadOnlyMode.when(kept.is_some_and(|(_, grant)| grant.is_read_only));
            let found = kept.map(|(conn, _)| {
                seen.cite(format!(
                    "still serves {conn:?}, although the expiry of its session {:#x} is committed",
                    session.0
                ))
            });
            findings.forbid_unless(Invariant::SessionLease, exemptions, found);
        }
    }
}

fn closes_silently(step: &Step<'_>, conn: ConnId) -> bool {
    let is_frame =
        |output: &Output| matches!(output, Output::ClientSend { conn: to, .. } if *to == conn);
    let is_close =
        |output: &Output| matches!(output, Output::ClientClose { conn: to, .. } if *to == conn);
    step.outputs.iter().any(is_close) && !step.outputs.iter().any(is_frame)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::sessions::testing::*;
    use crate::checks::testing::*;

    fn step_after_expiry(outputs: fn(ConnId) -> Vec<Output>) -> Script {
        let (mut script, conn) = client_of_follower(Invariant::SessionLease);
        script.expire_session(1, SESSION);
        script.emit(2, &outputs(conn));
        script
    }

    #[test]
    fn the_first_step_after_an_expiry_closes_the_connection() {
        step_after_expiry(|conn| vec![client_close(conn)]).assert_holds(Invariant::SessionLease);
        step_after_expiry(|_| Vec::new()).assert_violates(Invariant::SessionLease);
    }

    #[test]
    fn no_frame_precedes_the_close() {
        step_after_expiry(|conn| vec![pong(conn), client_close(conn)])
            .assert_violates(Invariant::SessionLease);
    }
}
