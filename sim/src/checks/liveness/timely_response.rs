//! `TimelyResponse`: an available server responds within a deadline. A leadership transfer pauses writes
//! for up to a leader timeout and a ping interval; the deadline restarts after that.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::record::cluster_state::with_cluster_state;
use crate::setup::exemption::Exemption;
use crate::setup::time_bounds::request_deadline;
use gamekeeper_reports::rundir::{Evidence, seconds};

#[derive(Default)]
struct TimelyResponse;

inventory::submit!(Registration::new::<TimelyResponse>(
    &[Invariant::TimelyResponse],
    Lifetime::Run,
    &[FactKind::Tick]
));

impl Check for TimelyResponse {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let Fact::Tick(tick) = seen.fact else { return };
        let health = model.health();
        let availability = &health.availability;
        let is_recent = |ns: u64| ns + health.bounds.request_ns > seen.at_ns;
        for request in &tick.outstanding {
            let restarts_deadline = |ns: u64| request.since < ns && is_recent(ns);
            let exemptions =
                availability.unavailability(request.server, request.connected, restarts_deadline)
                    | Exemption::Transfer
                        .when(restarts_deadline(health.stability.transfer_deadline_ns));
            let is_in_time = is_recent(request.since);
            findings.require_unless(Invariant::TimelyResponse, exemptions, is_in_time, || {
                let since_ns = availability.available_since(request.server, request.connected);
                let what = format!(
                    "{request}, although that server has had a healthy leader and quorum since {}",
                    seconds(since_ns.unwrap_or(seen.at_ns))
                );
                let deadline = request_deadline(&health.bounds.delays, request.since)
                    .or_after("the server's return to health", since_ns.unwrap_or(0))
                    .or_after(
                        "the end of a transfer",
                        health.stability.transfer_deadline_ns,
                    );
                with_cluster_state(
                    vec![
                        what.into(),
                        Evidence::stall(request.since),
                        deadline.explain(),
                    ],
                    model,
                    &tick.outstanding,
                )
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::proto::OpCode;
    use gamekeeper_workload::Outstanding;

    /// Server 2 receives a request when it has followed server 1 for `after_s`.
    fn requests(after_s: u64) -> Script {
        let mut script = Script::checking(Invariant::TimelyResponse);
        script.elect(1, 1, &[2]);
        script.wait_s(after_s);
        let since = script.now_ns();
        script.world.outstanding.push(Outstanding {
            process: 1,
            server: 2,
            session: SESSION.0,
            connected: since,
            xid: 7,
            op: OpCode::SetData,
            since,
        });
        script.tick();
        script
    }

    #[test]
    fn request_without_a_response_is_a_violation() {
        let mut script = requests(600);
        script.assert_holds(Invariant::TimelyResponse);
        script.wait_s(600);
        script.assert_violates(Invariant::TimelyResponse);
    }

    #[test]
    fn request_is_evaluated_as_soon_as_its_server_is_available() {
        requests(2).assert_exempt(Invariant::TimelyResponse, Exemption::Unavailable);
        requests(3).assert_holds(Invariant::TimelyResponse);
    }
}
