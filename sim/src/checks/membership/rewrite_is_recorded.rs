//! `RewriteIsRecorded`: a server stores the hash of a `zoo.cfg` before it writes that file, so that it
//! does not mistake its own rewrite for an edit after a restart.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::setup::exemption::Exemption;
use gamekeeper_core::base::Event;

#[derive(Default)]
struct RewriteIsRecorded;

inventory::submit!(
    Registration::new::<RewriteIsRecorded>(
        &[Invariant::RewriteIsRecorded],
        Lifetime::Process,
        &[FactKind::Event]
    )
    .with_topics(&[])
);

impl Check for RewriteIsRecorded {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let Fact::Event(Event::RewriteFile { members, .. }) = seen.fact else {
            return;
        };
        let record = model
            .process(seen)
            .disk()
            .durable_bytes("epoch.b")
            .unwrap_or_default();
        let hash = members.fingerprint().0.to_le_bytes();
        let is_recorded = record.windows(hash.len()).any(|bytes| bytes == hash);
        let exemptions =
            Exemption::WildcardFile.when(members.0.values().all(|line| line.is_wildcard()));
        findings.require_unless(
            Invariant::RewriteIsRecorded,
            exemptions,
            is_recorded,
            || seen.cite("rewrites its zoo.cfg before the hash is durable"),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::members::Members;

    #[test]
    fn hash_must_be_durable_before_the_rewrite() {
        let members = Members::parse(["server.1=zk1:2888:3888"]).unwrap();
        let write = write_file("epoch.b", &members.fingerprint().0.to_le_bytes());
        let rewrite = Event::RewriteFile {
            members,
            version: z(1, 1),
        };
        let mut script = Script::checking(Invariant::RewriteIsRecorded);
        script.emit(1, &[write.clone(), sync_file("epoch.b")]);
        script.event(1, rewrite.clone());
        script.assert_holds(Invariant::RewriteIsRecorded);
        script.emit(2, &[write]);
        script.event(2, rewrite);
        script.assert_violates(Invariant::RewriteIsRecorded);
    }
}
