//! Finds the candidates that could have caused a change or an event.

use super::apply::Replay;
use super::candidates::{Candidate, CandidateIndex};
use super::changes::{Change, causes, creates_ephemeral, creates_of, may_create_name};
use crate::history::{Acl, EventType, Op};
use crate::model::{Event, NO_PATH, PathId, READ, SessionIndex};

/// Selects the ephemeral nodes that the end of a session is considered to delete.
#[derive(Clone, Copy)]
pub enum Reach {
    /// Those that exist now.
    Now,
    /// Those that have ever existed, even if the search has since undone their creation.
    Ever,
}

impl Replay<'_, '_> {
    /// Adds to `found` the candidates that make the change `want` if they succeed.
    pub fn providers(&self, want: Change, reach: Reach, found: &mut Vec<CandidateIndex>) {
        found.extend(self.candidates.providing.get(&want).into_iter().flatten());
        match want {
            Change::Created(path) if path != NO_PATH => {
                let name = self.tree.paths.name(path);
                let any_child = Change::ChildCreated(self.tree.paths.parent(path));
                found.extend(
                    self.candidates
                        .providing
                        .get(&any_child)
                        .into_iter()
                        .flatten()
                        .filter(|&&number| {
                            self.candidate_op(number)
                                .is_some_and(|op| may_create_name(op, name))
                        }),
                );
            }
            Change::Deleted(path) => self.ends(found, reach, |ever| ever == path),
            Change::ChildDeleted(parent) => {
                self.ends(found, reach, |ever| self.tree.paths.parent(ever) == parent)
            }
            Change::Created(_)
            | Change::DataChanged(_)
            | Change::AclChanged(_)
            | Change::ChildCreated(_) => {}
        }
    }

    /// Adds to `found` the end of each session that owns an ephemeral node whose path satisfies
    /// `at`. `reach` determines whether nodes that no longer exist count too.
    fn ends(&self, found: &mut Vec<CandidateIndex>, reach: Reach, at: impl Fn(PathId) -> bool) {
        for (session, &end) in self.candidates.end_of.iter().enumerate() {
            let session = session as SessionIndex;
            let owns = match reach {
                Reach::Now => self.tree.ephemerals_of(session).any(&at),
                Reach::Ever => self.tree.ephemerals_ever(session).any(&at),
            };
            if owns {
                found.push(end);
            }
        }
    }

    /// True if an indeterminate write or a session end could have caused `event` on a path by the
    /// recorder's `time`, in any order.
    pub fn could_have_fired(&self, event: EventType, path: PathId, time: u64) -> bool {
        let mut found = Vec::new();
        for change in causes(event, path) {
            self.providers(change, Reach::Ever, &mut found);
        }
        let tolerance = self.prepared.history.header.clock_tolerance_ns();
        let may_have_ended = |create: &Candidate| {
            let session = &self.prepared.sessions[create.session as usize];
            self.prepared.earliest_end(session) <= time.saturating_add(tolerance)
        };
        !found.is_empty()
            || event == EventType::NodeDeleted
                && self.creates(path, creates_ephemeral).any(may_have_ended)
    }

    /// Returns the zxid after which, in any order, a watched path could have had an ACL that is not
    /// world-readable.
    pub fn restricted_after(&self, path: PathId) -> Option<i64> {
        if self.tree.was_ever_restricted(path) || self.could_have_acl(path) {
            return Some(i64::MIN);
        }
        let is_public = |entry: &Acl| &*entry.identity.scheme == "world" && entry.perms & READ != 0;
        let restricts =
            |op: &Op| matches!(op, Op::Create { acl, .. } if !acl.iter().any(is_public));
        let first = self
            .creates(path, restricts)
            .map(|create| create.low)
            .min()?;
        self.has_room_for_create(path).then_some(first)
    }

    /// False if no order lets an indeterminate create of a watched path succeed, because each absence
    /// of the node ends with a completed create.
    fn has_room_for_create(&self, path: PathId) -> bool {
        let is_indeterminate_create = |fired: &Event| {
            fired.event == EventType::NodeCreated && self.transaction_at(fired.zxid).is_none()
        };
        !self.tree.node(path).exists
            || self.tree.events(path).iter().any(is_indeterminate_create)
            || self.could_have_fired(EventType::NodeDeleted, path, u64::MAX)
    }

    /// Returns the indeterminate creates that satisfy `is_wanted` and could have made a node.
    fn creates(
        &self,
        path: PathId,
        is_wanted: impl Fn(&Op) -> bool,
    ) -> impl Iterator<Item = &Candidate> {
        let mut found = Vec::new();
        self.providers(Change::Created(path), Reach::Ever, &mut found);
        found
            .into_iter()
            .filter(move |&number| {
                self.candidate_op(number)
                    .is_some_and(|op| creates_of(op, self.tree.paths.name(path)).any(&is_wanted))
            })
            .map(|number| self.candidate(number))
    }

    /// True if an indeterminate write could have changed the ACL of a path.
    pub fn could_have_acl(&self, path: PathId) -> bool {
        let mut found = Vec::new();
        self.providers(Change::AclChanged(path), Reach::Ever, &mut found);
        !found.is_empty()
    }
}
