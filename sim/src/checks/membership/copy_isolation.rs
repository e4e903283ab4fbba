//! `CopyIsolation`: an ensemble and its restored copy never dial each other, and a server of another
//! deployment that inherits a member's address never chooses a leader. If it inherits only the IP
//! address, it receives no status.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use gamekeeper_reports::rundir::Evidence;

#[derive(Default)]
struct CopyIsolation;

inventory::submit!(Registration::new::<CopyIsolation>(
    &[Invariant::CopyIsolation],
    Lifetime::Run,
    &[
        FactKind::CopyDials,
        FactKind::AddressReused,
        FactKind::IpReused
    ]
));

impl Check for CopyIsolation {
    fn observe(&mut self, seen: &Observation<'_>, _: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::CopyDials(dials) => {
                findings.require(Invariant::CopyIsolation, dials == 0, || {
                    seen.cite("and a server of the restored copy have dialled each other")
                })
            }
            Fact::AddressReused { chosen } => {
                let found = chosen.map(|leader| {
                    format!(
                        "a server of another deployment got a member's address, and chose server \
                         {leader} as its leader"
                    )
                });
                findings.forbid(Invariant::CopyIsolation, found.map(Evidence::from));
            }
            Fact::IpReused { reached_by } => {
                let found = reached_by.map(|peer| {
                    seen.cite(format!(
                        "had no DNS record, and server {peer} sent its status to a server of another \
                         deployment at the same IP address"
                    ))
                });
                findings.forbid(Invariant::CopyIsolation, found);
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::ServerId;

    #[test]
    fn one_dial_is_a_violation() {
        let mut script = Script::checking(Invariant::CopyIsolation);
        script.report_of(1, Fact::CopyDials(0));
        script.assert_holds(Invariant::CopyIsolation);
        script.report_of(2, Fact::CopyDials(1));
        script.assert_violates(Invariant::CopyIsolation);
    }

    #[test]
    fn server_at_a_reused_ip_address_receives_no_status() {
        let mut script = Script::checking(Invariant::CopyIsolation);
        script.report_of(1, Fact::IpReused { reached_by: None });
        script.assert_holds(Invariant::CopyIsolation);
        let reached_by = Some(ServerId(2));
        script.report_of(1, Fact::IpReused { reached_by });
        script.assert_violates(Invariant::CopyIsolation);
    }

    #[test]
    fn server_at_a_reused_address_chooses_no_leader() {
        let mut script = Script::checking(Invariant::CopyIsolation);
        script.report(Fact::AddressReused { chosen: None });
        script.assert_holds(Invariant::CopyIsolation);
        script.report(Fact::AddressReused {
            chosen: Some(ServerId(1)),
        });
        script.assert_violates(Invariant::CopyIsolation);
    }
}
