//! `ReadOnlyEnds`: once a server has a leader, it has no read-only connections.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};

#[derive(Default)]
struct ReadOnlyEnds {
    /// The process has granted a read-only connection since it last had a leader.
    was_read_only: bool,
}

inventory::submit!(Registration::new::<ReadOnlyEnds>(
    &[Invariant::ReadOnlyEnds],
    Lifetime::Process,
    &[FactKind::Response, FactKind::StepEnded]
));

impl Check for ReadOnlyEnds {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::Response { conn, frame, .. } if frame.connect.is_some() => {
                let grant = model.process(seen).connections.grant(conn);
                self.was_read_only |= grant.is_some_and(|grant| grant.is_read_only);
            }
            Fact::StepEnded(step) if self.was_read_only && step.server.role().serves() => {
                let served = model.process(seen).connections.served();
                let kept = served.values().find(|grant| grant.is_read_only);
                self.was_read_only = kept.is_some();
                let found = kept.map(|grant| {
                    seen.cite(format!(
                        "serves session {:#x} in read-only mode, although there is a leader",
                        grant.session.0
                    ))
                });
                findings.forbid(Invariant::ReadOnlyEnds, found);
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

    #[test]
    fn a_server_closes_its_read_only_connections_before_it_follows() {
        let mut script = Script::checking(Invariant::ReadOnlyEnds);
        let conn = connect_read_only(&mut script, 2);
        connect_read_only(&mut script, 3);
        script.emit(2, &[client_close(conn)]);
        script.elect(1, 1, &[2]);
        script.assert_holds(Invariant::ReadOnlyEnds);
        script.elect(1, 2, &[2, 3]);
        script.assert_violates(Invariant::ReadOnlyEnds);
    }
}
