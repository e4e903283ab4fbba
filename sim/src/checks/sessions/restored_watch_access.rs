//! `RestoredWatchAccess`: `setWatches` reports no change of a znode that the client may not read.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::checks::topic::Topic;
use crate::model::acl::may_read;
use crate::model::cluster::ClusterModel;
use crate::model::connections::Grant;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::setup::exemption::Exemption;
use gamekeeper_core::base::{ConnId, Event};
use gamekeeper_core::proto::EventType;
use gamekeeper_core::server::Output;
use std::mem::take;
use std::sync::Arc;

/// The zxid of a notification that `setWatches` causes.
const RESTORED_ZXID: i64 = -1;

#[derive(Default)]
struct RestoredWatchAccess {
    /// The notifications of this step.
    notified: Vec<(ConnId, Arc<str>)>,
    /// How many of them precede a transaction. Only the others reflect the ACLs after the step.
    outdated: usize,
}

inventory::submit!(
    Registration::new::<RestoredWatchAccess>(
        &[Invariant::RestoredWatchAccess],
        Lifetime::Process,
        &[FactKind::Response, FactKind::Output, FactKind::StepEnded]
    )
    .with_topics(&[Topic::Delivered, Topic::Applied])
);

impl Check for RestoredWatchAccess {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::Response { conn, frame, .. } => {
                if frame
                    .header
                    .is_some_and(|header| header.zxid == RESTORED_ZXID)
                    && let Some(event) = frame.notification()
                    && event.kind != EventType::NodeDeleted
                {
                    self.notified.push((conn, event.path.clone()));
                }
            }
            Fact::Output(_, Output::Event(Event::Delivered { .. } | Event::Applied { .. })) => {
                self.outdated = self.notified.len()
            }
            Fact::StepEnded(step) => {
                let outdated = take(&mut self.outdated);
                while let Some((conn, path)) = self.notified.pop() {
                    if let Some(Grant { session, .. }) = model.process(seen).connections.grant(conn)
                        && let Some(acl) = step.server.acl(&path)
                    {
                        let has_access = step
                            .server
                            .identities(session)
                            .iter()
                            .any(|id| may_read(&acl, id));
                        let exemptions =
                            Exemption::AclMayHaveChanged.when(self.notified.len() < outdated);
                        findings.require_unless(
                            Invariant::RestoredWatchAccess,
                            exemptions,
                            has_access,
                            || {
                                seen.cite(format!(
                                    "notifies session {:#x} of {path}, which it may not read",
                                    session.0
                                ))
                            },
                        );
                    }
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
    use gamekeeper_core::proto::{Acl, Id, WatcherEvent, perms};

    /// Returns the notification of a restored watch on a node that only alice may read.
    fn restore_watch_as(user: &str) -> (Script, Output) {
        let (mut script, conn) = client_of_follower(Invariant::RestoredWatchAccess);
        let acl = vec![Acl::new(perms::READ, Id::new("sasl", "alice"))];
        script.server(2).acls.insert("/a", acl);
        script.server(2).identities = vec![Id::new("sasl", user)];
        let event = WatcherEvent {
            kind: EventType::NodeDataChanged,
            path: "/a".into(),
        };
        let frame = event.frame(RESTORED_ZXID);
        (script, Output::ClientSend { conn, frame })
    }

    #[test]
    fn a_client_with_access_is_notified() {
        let (mut script, notification) = restore_watch_as("alice");
        script.emit(2, &[notification]);
        script.assert_holds(Invariant::RestoredWatchAccess);
    }

    #[test]
    fn only_a_later_transaction_excuses_a_notification_without_access() {
        let (mut script, notification) = restore_watch_as("bob");
        let delivery = |counter| Output::Event(delivered(z(1, counter), 1));
        script.emit(2, &[notification.clone(), delivery(1)]);
        script.assert_exempt(Invariant::RestoredWatchAccess, Exemption::AclMayHaveChanged);
        script.emit(2, &[delivery(2), notification]);
        script.assert_violates(Invariant::RestoredWatchAccess);
    }
}
