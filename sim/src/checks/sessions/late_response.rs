//! `LateResponse`: a learner sends a response only if its session is certain to last for as long as
//! the client will trust that response, which is two thirds of the session timeout.
//!
//! `ConnectedAfterExpiry` checks the same promise at the client, but only for sessions that then
//! expire. This check compares each response with what the leaders have really received, whatever
//! the server believes about its lease or about an election.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::scenario::session_margin_ms;
use crate::setup::exemption::Exemption;
use gamekeeper_core::base::ConnId;
use gamekeeper_core::base::event::Role;
use gamekeeper_core::proto::{ErrorCode, xid};
use gamekeeper_core::server::Output;
use gamekeeper_io::time::NS_PER_MS;
use std::collections::BTreeMap;

#[derive(Default)]
struct LateResponse {
    /// The connections whose output is gated, and whether it includes a response.
    gated: BTreeMap<ConnId, bool>,
    /// When this process last led. It then heard its clients without any message between servers.
    led_ns: u64,
}

inventory::submit!(Registration::new::<LateResponse>(
    &[Invariant::LateResponse],
    Lifetime::Process,
    &[FactKind::StepHandled, FactKind::Output, FactKind::Response]
));

impl Check for LateResponse {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let (Fact::StepHandled(step) | Fact::Output(step, _) | Fact::Response { step, .. }) =
            seen.fact
        else {
            return;
        };
        let leaves = self.track(&seen.fact);
        if matches!(step.server.role(), Role::Leading { .. }) {
            self.led_ns = seen.at_ns;
        } else if let Some(conn) = leaves
            && let Some(grant) = model.process(seen).connections.grant(conn)
            && let Some(reported_ns) = model.sessions().reported_ns(grant.session)
        {
            let timeout_ms = grant.timeout_ms;
            let silent_ms = (seen.at_ns - reported_ns.max(self.led_ns)) / NS_PER_MS;
            let is_in_time = silent_ms <= timeout_ms / 3 + session_margin_ms(timeout_ms);
            let exemptions = Exemption::ReadOnlyMode.when(grant.is_read_only);
            findings.require_unless(Invariant::LateResponse, exemptions, is_in_time, || {
                seen.cite(format!(
                    "responds to session {:#x}, whose timeout is {timeout_ms} ms, although no \
                     leader has heard of it for {silent_ms} ms",
                    grant.session.0
                ))
            });
        }
    }
}

impl LateResponse {
    /// Returns the connection on which an output lets a response leave.
    fn track(&mut self, fact: &Fact<'_>) -> Option<ConnId> {
        match *fact {
            Fact::Output(_, &Output::ClientGate { conn, gated: true }) => {
                self.gated.insert(conn, false);
                None
            }
            Fact::Output(_, &Output::ClientGate { conn, gated: false }) => {
                self.gated.remove(&conn)?.then_some(conn)
            }
            Fact::Response { conn, frame, .. }
                if frame
                    .header
                    .is_none_or(|header| header.xid != xid::NOTIFICATION) =>
            {
                let Some(has_response) = self.gated.get_mut(&conn) else {
                    return frame.header.map(|_| conn);
                };
                // A client trusts nothing once its credentials have been rejected.
                *has_response = frame
                    .header
                    .is_none_or(|header| header.err != ErrorCode::AuthFailed.to_wire());
                None
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::sessions::testing::*;
    use crate::checks::testing::*;

    #[test]
    fn a_response_leaves_within_a_third_of_the_timeout_and_the_margin() {
        let (mut script, conn) = client_of_follower(Invariant::LateResponse);
        script.advance_ms(11_000);
        script.emit(2, &[pong(conn)]);
        script.assert_holds(Invariant::LateResponse);
        script.advance_ms(1);
        script.emit(2, &[pong(conn)]);
        script.assert_violates(Invariant::LateResponse);
    }

    fn open_gate_after(meanwhile: fn(&mut Script)) -> Script {
        let (mut script, conn) = client_of_follower(Invariant::LateResponse);
        script.advance_ms(12_000);
        script.emit(2, &[Output::ClientGate { conn, gated: true }, pong(conn)]);
        meanwhile(&mut script);
        script.emit(2, &[Output::ClientGate { conn, gated: false }]);
        script
    }

    #[test]
    fn a_gated_response_waits_until_a_leader_has_restarted_the_timeout() {
        open_gate_after(|script| script.elect(3, 2, &[1, 2])).assert_holds(Invariant::LateResponse);
        open_gate_after(|_| ()).assert_violates(Invariant::LateResponse);
    }
}
