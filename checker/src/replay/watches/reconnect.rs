//! New connections, and watches that the client registers again with setWatches.
//!
//! See P10 and P12 in `docs/sim/checker.md`.

use super::connection::{Connection, EarlyNotification};
use super::registration::{NodeExistence, Origin, Scope, WatchKey, keys_seeing};
use super::{Watcher, events};
use crate::evaluations::Exemption;
use crate::history::{Body, EventType, Path, SessionEvent, WatchMode};
use crate::verdict::{Property, Violation};

/// A watch in a setWatches request, and whether it waits for the creation of the node.
type Entry<'h> = (WatchKey<'h>, bool);

fn entries<'h>(
    data: &'h [Path],
    exist: &'h [Path],
    child: &'h [Path],
) -> impl Iterator<Item = Entry<'h>> {
    let lists = [
        (data, Scope::Data, false),
        (exist, Scope::Data, true),
        (child, Scope::Child, false),
    ];
    let of = |(list, scope, for_creation): (&'h [Path], Scope, bool)| {
        list.iter()
            .map(move |path| ((scope, &**path), for_creation))
    };
    lists.into_iter().flat_map(of)
}

impl<'h> Watcher<'_, 'h> {
    /// Handles an event of a session or connection.
    ///
    /// # Errors
    /// The first violation.
    pub(super) fn session_event(
        &mut self,
        index: u32,
        process: u32,
        event: &'h SessionEvent,
    ) -> Result<(), Box<Violation>> {
        let connection = self.connections.entry(process).or_default();
        match event {
            SessionEvent::SetWatches { .. } if connection.omitted => {}
            SessionEvent::SetWatches { .. } => connection.set_watches_pending.push_back(index),
            SessionEvent::WatchesOmitted => {
                *connection = Connection {
                    omitted: true,
                    ..Connection::default()
                }
            }
            SessionEvent::SetWatchesDone { zxid } => {
                connection.set_watches_done = index;
                if let Some(sent) = connection.set_watches_pending.pop_front() {
                    return self.set_watches_replied(index, process, sent, *zxid);
                }
            }
            SessionEvent::Auth { .. } | SessionEvent::AuthDone { .. } => {
                connection.identities = None;
                connection.last_auth = Some(index);
            }
            SessionEvent::Connecting { .. }
            | SessionEvent::Connected { .. }
            | SessionEvent::Disconnected
            | SessionEvent::Expired { .. }
            | SessionEvent::Abandoned { .. } => {
                *connection = Connection {
                    beginning_recorded: true,
                    sends_zxids: self.sends_zxids.get(&(process, index)).copied(),
                    ..Connection::default()
                }
            }
        }
        Ok(())
    }

    /// True if a setWatches in flight has a persistent watch that reports this change. The server
    /// may register a watch some time before it replies, and the watch fires from then on.
    pub(super) fn is_being_restored(
        &self,
        process: u32,
        zxid: i64,
        event: EventType,
        path: &str,
    ) -> bool {
        let reports = |(watched, mode): &(Path, WatchMode)| {
            keys_seeing(event, path)
                .any(|(scope, at)| at == &**watched && Scope::of(*mode).contains(&scope))
        };
        self.connections[&process]
            .set_watches_pending
            .iter()
            .any(|&sent| {
                matches!(
                    &self.prepared.history.records[sent as usize].body,
                    Body::Session(SessionEvent::SetWatches { relative_zxid, persistent, .. })
                        if zxid > *relative_zxid && persistent.iter().any(reports)
                )
            })
    }

    /// Handles the reply to a setWatches at `zxid`: notifications of missed changes must have come
    /// before it, and the other watches are registered.
    fn set_watches_replied(
        &mut self,
        index: u32,
        process: u32,
        sent: u32,
        zxid: i64,
    ) -> Result<(), Box<Violation>> {
        let Body::Session(SessionEvent::SetWatches {
            relative_zxid,
            data,
            exist,
            child,
            persistent,
        }) = &self.prepared.history.records[sent as usize].body
        else {
            return Ok(());
        };
        let origin = Origin {
            zxid,
            record: index,
            certain: true,
            by_set_watches: true,
            node: NodeExistence::default(),
        };
        // The events that the server must have reported, and those that it may have reported.
        let mut due = Vec::new();
        let mut possible = Vec::new();
        for (key, for_creation) in entries(data, exist, child) {
            let order = self.order;
            let Some(order) = order.filter(|order| !events::is_ambiguous(order, key.1)) else {
                let connection = self.connections.entry(process).or_default();
                connection.possible.insert(key);
                possible.push((key, for_creation));
                self.evaluations
                    .count_exempt(Property::WatchBeforeData, Exemption::OptionalNotification);
                continue;
            };
            self.evaluations.count(Property::WatchBeforeData);
            match events::missed(order, key, for_creation, *relative_zxid, zxid) {
                Some(event) => due.push((event, key.1)),
                None => self.register(process, key, origin),
            }
        }
        // Persistent watches report no missed changes.
        for (path, mode) in persistent {
            let certain = zxid > 0;
            self.add_watch(process, path, *mode, Origin { certain, ..origin });
        }
        let connection = self.connections.entry(process).or_default();
        let mut notified = std::mem::take(&mut connection.during_set_watches);
        let is_notified = |(event, path): &&(EventType, &str)| {
            notified
                .iter()
                .any(|seen| seen.event == *event && seen.path == *path)
        };
        if let Some((event, path)) = due.iter().find(|due| !is_notified(due)) {
            let reason = format!(
                "{} of {path} occurred while the client was disconnected, but setWatches triggered no notification for it",
                event.name()
            );
            return Err(self.violation(Property::WatchBeforeData, &[sent, index], reason));
        }
        notified.retain(
            |&EarlyNotification {
                 event,
                 path,
                 unexplained,
             }| {
                let mut keys = keys_seeing(event, path);
                let may_be = keys.any(|key| {
                    let created = event == EventType::NodeCreated;
                    possible.contains(&(key, created))
                });
                unexplained.is_none() || !may_be && !due.contains(&(event, path))
            },
        );
        // The remaining notifications violate P12, unless another setWatches is still in flight and
        // may explain them.
        let is_known = self.order.is_some() || connection.beginning_recorded;
        match notified
            .iter()
            .find_map(|left| Some((left.event, left.path, left.unexplained?)))
        {
            Some((event, path, record))
                if connection.set_watches_pending.is_empty() && is_known =>
            {
                let reason = format!(
                    "the client was notified of {} on {path} during a setWatches, but no watch in that request had missed such a change",
                    event.name()
                );
                let indices = [sent, record, index];
                Err(self.violation(Property::WatchNotSpurious, &indices, reason))
            }
            _ => {
                connection.during_set_watches = notified;
                Ok(())
            }
        }
    }
}
