//! `RetainedHistory`: a leader disconnects a learner for falling behind only if the committed entries
//! that it has not sent to the learner exceed the backlog limit.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::model::servers::dropped_learner;
use crate::model::synchronisation::sync_start;
use crate::setup::exemption::{Exemption, ExemptionSet};

#[derive(Default)]
struct RetainedHistory;

inventory::submit!(
    Registration::new::<RetainedHistory>(
        &[Invariant::RetainedHistory],
        Lifetime::Process,
        &[FactKind::Sent, FactKind::Output]
    )
    .with_topics(&[])
);

impl Check for RetainedHistory {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::Sent { message, .. } if sync_start(message).is_some() => {
                findings.count(Invariant::RetainedHistory, ExemptionSet::NONE)
            }
            Fact::Output(_, output) => {
                let Some(learner) = dropped_learner(output) else {
                    return;
                };
                let process = model.process(seen);
                let sent = process.sync.last_sent_to(learner);
                let bytes_max = process.config().zab.limits.sync_backlog_bytes;
                let backlog = model.log().bytes_after(sent);
                let bytes = backlog.unwrap_or(0);
                let exemptions = Exemption::LearnerOverloaded.when(bytes > bytes_max)
                    | Exemption::UnknownBacklog.when(backlog.is_none());
                findings.require_unless(Invariant::RetainedHistory, exemptions, false, || {
                    seen.cite(format!(
                        "has discarded entries that server {learner} still needs, although the \
                         entries after zxid {sent} take only {bytes} of {bytes_max} bytes"
                    ))
                });
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::event::Notice;
    use gamekeeper_core::base::{Event, Limit, Offender, ServerId};
    use gamekeeper_core::replication::zab::message::Message;
    use gamekeeper_core::txn::Txn;

    #[test]
    fn learner_is_dropped_only_for_a_backlog_above_the_limit() {
        let write = Txn::SetData {
            path: "/a".into(),
            data: Some(vec![0; 600].into()),
            version: 1,
        };
        let dropped = Event::Notice(Notice::LimitExceeded(
            Limit::LearnerBacklog,
            Offender::Peer(ServerId(2)),
        ));
        let mut script = Script::checking_in(Invariant::RetainedHistory, |scenario| {
            scenario.settings.sizes.sync_backlog_bytes_max = 1_000
        });
        script.elect(1, 1, &[2]);
        script.send(1, 2, &Message::Diff { from: z(1, 0) });
        script.assert_holds(Invariant::RetainedHistory);
        let first = script.commit(1, SESSION, &write);
        script.commit(1, SESSION, &write);
        script.event(1, dropped.clone());
        script.assert_exempt(Invariant::RetainedHistory, Exemption::LearnerOverloaded);
        script.send(1, 2, &Message::Propose(vec![entry(first, SESSION, &write)]));
        script.event(1, dropped);
        script.assert_violates(Invariant::RetainedHistory);
    }
}
