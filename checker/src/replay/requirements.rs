//! What notifications require of the order of writes.
//!
//! The response to a write shows which events it has caused, with two exceptions: the ephemeral
//! nodes that the end of a session has deleted, and the ACL under which an event has occurred. Both
//! can depend on candidates. If a notification contradicts them, the watch check states a
//! [`Requirement`], which every order that explains the history meets. The replay then compares the
//! requirement like a response, and the search looks for another order.
//!
//! If no candidate can influence a requirement, the contradiction is a violation in every order, so
//! most bugs in watches are reported without a second search.

use super::apply::Replay;
use super::candidates::CandidateIndex;
use super::causes::Reach;
use super::changes::{Change, creates_ephemeral, creates_of};
use super::observations::each_part;
use super::prepared_history::Request;
use crate::history::{EventType, Op};
use crate::model::{Access, ClientIdentities, Event, PathId, READ, SessionIndex};
use crate::verdict::Violation;
use std::cell::LazyCell;
use std::collections::BTreeSet;

/// A condition on the events of one type and path at `zxid`, or up to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Requirement {
    pub zxid: i64,
    pub event: EventType,
    pub path: PathId,
    pub condition: Condition,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// A client was notified of this many events.
    AtLeast(usize),
    /// A client was notified of at most `count` events after the zxid `since`.
    AtMost { count: usize, since: i64 },
    /// A client with these identities was notified.
    Readable(ClientIdentities),
}

impl Requirement {
    /// Returns the zxid after which the events count.
    pub fn since(&self) -> i64 {
        match self.condition {
            Condition::AtMost { since, .. } => since,
            Condition::AtLeast(_) | Condition::Readable(_) => self.zxid - 1,
        }
    }
}

/// A requirement that an order did not meet.
pub struct Objection {
    pub required: Requirement,
    /// The violation to report if no order meets the requirement.
    pub violation: Box<Violation>,
}

/// The candidates on which an unmet requirement depends.
#[derive(Default)]
pub struct Influences {
    /// Those that could meet the requirement by taking effect no later than [`Requirement::since`].
    pub helpful: Vec<CandidateIndex>,
    /// Those that could meet it by not taking effect at their assigned zxids.
    pub harmful: Vec<CandidateIndex>,
}

impl Replay<'_, '_> {
    /// Returns the recorded events of one type and path after `since`, up to `zxid`.
    pub fn events_between(
        &self,
        event: EventType,
        path: PathId,
        since: i64,
        zxid: i64,
    ) -> impl Iterator<Item = &Event> {
        let events = self.tree.events(path);
        events[events.partition_point(|fired| fired.zxid <= since)..]
            .iter()
            .take_while(move |fired| fired.zxid <= zxid)
            .filter(move |fired| fired.event == event)
    }

    fn events_of(&self, required: &Requirement) -> impl Iterator<Item = &Event> {
        self.events_between(
            required.event,
            required.path,
            required.since(),
            required.zxid,
        )
    }

    /// True if the writes that have been applied meet a requirement.
    pub fn is_met(&self, required: &Requirement) -> bool {
        let mut events = self.events_of(required).peekable();
        match required.condition {
            Condition::AtLeast(count) => events.count() >= count,
            Condition::AtMost { count, .. } => events.count() <= count,
            // A multi that deletes and recreates a node can cause one event under several ACLs.
            Condition::Readable(identities) => {
                let access = |fired: &Event| self.tree.acls.access(fired.acl, READ, identities);
                events.peek().is_none() || events.any(|fired| access(fired) != Access::No)
            }
        }
    }

    /// True if another order might meet a requirement that the current order does not meet.
    pub fn may_be_met(&self, required: &Requirement) -> bool {
        let is_certain = |zxid| {
            let Influences { helpful, harmful } = self.influences_at(required, zxid);
            helpful.is_empty() && harmful.is_empty()
        };
        let Condition::AtMost { count, .. } = required.condition else {
            return !is_certain(required.zxid);
        };
        let zxids: Vec<i64> = self.events_of(required).map(|fired| fired.zxid).collect();
        let certain: usize = zxids
            .chunk_by(i64::eq)
            .filter(|write| is_certain(write[0]))
            .map(<[i64]>::len)
            .sum();
        certain <= count
    }

    /// Returns the candidates on which an unmet requirement depends.
    pub fn influences(&self, required: &Requirement) -> Influences {
        let Condition::AtMost { count, .. } = required.condition else {
            return self.influences_at(required, required.zxid);
        };
        // Of any `count + 1` events, one must not occur.
        let excess = self.events_of(required).take(count + 1);
        let mut all = Influences::default();
        for zxid in BTreeSet::from_iter(excess.map(|fired| fired.zxid)) {
            let Influences { helpful, harmful } = self.influences_at(required, zxid);
            all.helpful.extend(helpful);
            all.harmful.extend(harmful);
        }
        all
    }

    /// Returns the candidates on which the required events of the write at `zxid` depend.
    fn influences_at(&self, required: &Requirement, zxid: i64) -> Influences {
        let session = self.session_ended_at(zxid);
        let creators = || session.map_or(Vec::new(), |session| self.creators(session, required));
        let removers =
            || session.map_or(Vec::new(), |session| self.removers(session, required, zxid));
        let (mut helpful, mut harmful) = match required.condition {
            Condition::AtLeast(_) => (creators(), removers()),
            Condition::AtMost { .. } => {
                let mut creators = creators();
                creators.retain(|&number| !self.is_creation_seen(number, required, zxid));
                (removers(), creators)
            }
            Condition::Readable(_) => {
                let mut writers = Vec::new();
                for change in [Change::AclChanged, Change::Created] {
                    self.providers(change(required.path), Reach::Ever, &mut writers);
                }
                (writers.clone(), writers)
            }
        };
        helpful.retain(|&number| {
            let candidate = self.candidate(number);
            candidate.low < required.since().min(candidate.high - 1)
        });
        harmful.retain(|&number| self.candidate(number).assigned.is_some_and(|at| at < zxid));
        harmful.extend(self.assigned.get(&zxid));
        Influences { helpful, harmful }
    }

    /// Returns the session that a completed close or a candidate ends at `zxid`.
    fn session_ended_at(&self, zxid: i64) -> Option<SessionIndex> {
        if let Some(request) = self.transaction_at(zxid) {
            let request = self.prepared.request(request);
            return matches!(request.op, Op::Close).then_some(request.session);
        }
        let candidate = self.candidate(*self.assigned.get(&zxid)?);
        candidate.is_end().then_some(candidate.session)
    }

    /// Returns the indeterminate writes of a session that may create an ephemeral node whose
    /// deletion causes the required event.
    fn creators(&self, session: SessionIndex, required: &Requirement) -> Vec<CandidateIndex> {
        let paths = &self.tree.paths;
        let is_child = |op: &Op| {
            let path = op.path().and_then(|path| paths.find(path));
            path.is_some_and(|path| paths.parent(path) == required.path)
        };
        let creates = |op: &Op| match required.event {
            EventType::NodeDeleted => {
                creates_of(op, paths.name(required.path)).any(creates_ephemeral)
            }
            EventType::NodeChildrenChanged => op
                .parts()
                .iter()
                .any(|op| creates_ephemeral(op) && is_child(op)),
            EventType::NodeCreated | EventType::NodeDataChanged => false,
        };
        self.candidates
            .of_session
            .get(session as usize)
            .into_iter()
            .flatten()
            .copied()
            .filter(|&number| self.candidate_op(number).is_some_and(creates))
            .collect()
    }

    /// Returns the candidates that may delete an ephemeral node of a session in time, so that the end
    /// of the session at `zxid` does not cause the required event.
    fn removers(
        &self,
        session: SessionIndex,
        required: &Requirement,
        zxid: i64,
    ) -> Vec<CandidateIndex> {
        let mut found = Vec::new();
        for node in self.tree.ephemerals_ever(session) {
            let notified = match required.event {
                EventType::NodeDeleted => node,
                EventType::NodeChildrenChanged => self.tree.paths.parent(node),
                EventType::NodeCreated | EventType::NodeDataChanged => break,
            };
            if notified != required.path {
                continue;
            }
            let owned = LazyCell::new(|| self.last_seen_owned(session, node, zxid));
            let has_zxid = |&number: &CandidateIndex| {
                let candidate = self.candidate(number);
                let last = required.since().min(candidate.high - 1);
                candidate.low < last
                    && (candidate.low.max(*owned) + 1..=last)
                        .any(|zxid| self.transaction_at(zxid).is_none())
            };
            let deletes = self.candidates.providing.get(&Change::Deleted(node));
            let end = self.candidates.end_of[session as usize];
            found.extend(
                deletes
                    .into_iter()
                    .flatten()
                    .copied()
                    .chain([end])
                    .filter(has_zxid),
            );
        }
        found.sort_unstable();
        found.dedup();
        found
    }

    /// True if a response before `zxid` shows that the session of an assigned create has owned the
    /// node since, so that no order avoids that node.
    fn is_creation_seen(&self, number: CandidateIndex, required: &Requirement, zxid: i64) -> bool {
        let node = match (required.event, self.candidate_op(number)) {
            (EventType::NodeDeleted, _) => Some(required.path),
            (
                _,
                Some(Op::Create {
                    path,
                    sequential: false,
                    ..
                }),
            ) => self.tree.paths.find(path),
            (_, _) => None,
        };
        let candidate = self.candidate(number);
        node.zip(candidate.assigned)
            .is_some_and(|(node, at)| at <= self.last_seen_owned(candidate.session, node, zxid))
    }

    /// Returns the last zxid below `zxid` at which a response shows that a session owns a node.
    fn last_seen_owned(&self, session: SessionIndex, node: PathId, zxid: i64) -> i64 {
        let id = self.prepared.sessions[session as usize].id;
        let name = self.tree.paths.name(node);
        let shows_owner = |request: &&Request<'_>| {
            each_part(request).into_iter().any(|(op, reply)| {
                let path = reply.created_path().or(op.path());
                let is_owner = request.session == session && creates_ephemeral(op)
                    || reply.stat().is_some_and(|stat| stat.ephemeral_owner == id);
                is_owner && path.is_some_and(|path| **path == *name)
            })
        };
        self.prepared
            .requests
            .iter()
            .filter(|request| {
                request.zxid < zxid && (request.session == session || request.path == node)
            })
            .filter(shows_owner)
            .map(|request| request.zxid)
            .fold(0, i64::max)
    }
}
