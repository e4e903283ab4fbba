//! `RewriteIsRecorded`: a server that restarts must not mistake its own rewrite of `zoo.cfg` for an
//! edit by the operator. Its configuration must therefore record the fingerprint of the new lines
//! before the rewrite, and keep that fingerprint afterwards.

use gamekeeper_core::base::{Event, ServerId};
use gamekeeper_core::members::{Fingerprint, Member};

/// The state of the check for one process.
#[derive(Default)]
pub struct RewriteCheck {
    /// The fingerprints that the last configuration in the server's log records for the server.
    recorded: Vec<Fingerprint>,
    /// The fingerprint of the last rewrite.
    written: Option<Fingerprint>,
}

impl RewriteCheck {
    pub fn observe(&mut self, server: ServerId, event: &Event) -> Result<(), String> {
        match event {
            Event::RewriteFile { members, .. } => {
                // A file with only wildcard addresses is never recognised after a restart, because
                // it is the same in every deployment.
                let is_generic = members.0.values().all(Member::is_wildcard);
                self.written = (!is_generic).then(|| members.fingerprint());
            }
            Event::Configuration(next) => {
                // A removal, or edits of all files, discard all of the server's fingerprints.
                if !next.has_addresses_for(server, &self.recorded) {
                    self.written = None;
                }
                let member = next.member(server);
                self.recorded = member.map_or_else(Vec::new, |member| member.files.clone());
            }
            _ => return Ok(()),
        }
        match self.written {
            Some(written) if !self.recorded.contains(&written) => Err(format!(
                "has rewritten its zoo.cfg to {written:?}, but its configuration records only {:?}",
                self.recorded
            )),
            _ => Ok(()),
        }
    }
}
