//! Checks a notification: which watch it is for, which change caused it, and whether it came in
//! time.
//!
//! See P10 to P12 and P20 in `docs/sim/checker.md`.

use super::connection::EarlyNotification;
use super::registration::{NodeExistence, Notification, Trigger, Unexpected, keys_seeing};
use super::{Watcher, events};
use crate::evaluations::Exemption;
use crate::history::EventType;
use crate::model::NO_PATH;
use crate::replay::requirements::{Condition, Requirement};
use crate::verdict::{Property, Violation};

enum Cause {
    /// The notification belongs to a registered watch. The fields are the record that registered
    /// the watch and, if only one event can have fired it, that event.
    Watch(u32, Option<Trigger>),
    /// A watch that may be registered.
    PossibleWatch,
    None,
}

impl NodeExistence {
    /// True if `event` can fire a one-shot watch, given whether the node existed when the watch was
    /// registered.
    fn fits(self, event: EventType) -> bool {
        match event {
            EventType::NodeCreated => self.absent,
            EventType::NodeDeleted
            | EventType::NodeDataChanged
            | EventType::NodeChildrenChanged => self.present,
        }
    }
}

impl<'h> Watcher<'_, 'h> {
    /// # Errors
    /// The first violation.
    pub(super) fn notified(
        &mut self,
        index: u32,
        process: u32,
        zxid: i64,
        event: EventType,
        path: &'h str,
    ) -> Result<(), Box<Violation>> {
        let connection = self.connections.entry(process).or_default();
        if connection.omitted && !connection.is_suspended {
            return Ok(());
        }
        self.matched += 1;
        self.check_in_time(index, process, zxid, path)?;
        let number = self.order.and_then(|order| order.tree.paths.find(path));
        let notified = Notification {
            zxid,
            event,
            path: number.unwrap_or(NO_PATH),
        };
        self.check_fired(index, process, notified, path)?;
        if self.connections[&process].is_suspended {
            return Ok(());
        }
        let cause = self.cause_of(index, process, notified, path);
        let is_for_restored_watch = self.is_being_restored(process, zxid, event, path);
        let connection = self.connections.entry(process).or_default();
        let again = !connection.set_watches_pending.is_empty();
        match cause {
            Cause::Watch(record, of) => {
                self.evaluations.count(Property::WatchNotSpurious);
                if of.is_some_and(|trigger| trigger.must) {
                    self.evaluations.count(Property::WatchOneShot);
                } else {
                    self.evaluations
                        .count_exempt(Property::WatchOneShot, Exemption::OptionalNotification);
                }
                if again {
                    connection.during_set_watches.push(EarlyNotification {
                        event,
                        path,
                        unexplained: None,
                    });
                }
                self.check_order(index, process, zxid, (record, of))
            }
            Cause::PossibleWatch => {
                self.evaluations
                    .count_exempt(Property::WatchNotSpurious, Exemption::UncertainWatch);
                Ok(())
            }
            Cause::None if again => {
                let unexplained = (!is_for_restored_watch).then_some(index);
                connection.during_set_watches.push(EarlyNotification {
                    event,
                    path,
                    unexplained,
                });
                Ok(())
            }
            Cause::None => self
                .unexplained(index, process, notified, path)
                .or_else(|violation| {
                    let required = self.require_match(process, notified, path);
                    self.report(process, required, violation)
                }),
        }
    }

    /// Finds the watch that a notification is for, and marks the one-shot watches that fired as
    /// used.
    fn cause_of(
        &mut self,
        index: u32,
        process: u32,
        notified: Notification,
        path: &'h str,
    ) -> Cause {
        let time = self.prepared.history.records[index as usize].time;
        let unseen = self
            .order
            .is_none_or(|order| events::may_be_unseen(order, notified, time));
        let connection = self.connections.entry(process).or_default();
        // A setWatches in flight may have generated the notification.
        let from_set_watches = notified.zxid <= 0 && !connection.set_watches_pending.is_empty();
        let mut cause = Cause::None;
        for key in keys_seeing(notified.event, path) {
            let once = key.0.is_one_shot();
            if once && connection.possible.remove(&key) {
                connection.consumed.insert(key, Vec::new());
                if let Cause::None = cause {
                    cause = Cause::PossibleWatch;
                }
            }
            let Some(mut registration) = connection.take(key) else {
                continue;
            };
            let origin = registration.origin;
            let fits = self.order.is_some()
                || !once
                || origin.node.fits(notified.event)
                    && (notified.zxid <= 0 || notified.zxid > origin.zxid);
            let of = if fits {
                registration.accept(notified, unseen || from_set_watches && !once)
            } else {
                None
            };
            if let Some(of) = &of {
                let sole = if of.len() == 1 { Some(of[0]) } else { None };
                cause = match cause {
                    Cause::Watch(record, known) => Cause::Watch(record, known.or(sole)),
                    Cause::PossibleWatch | Cause::None => Cause::Watch(origin.record, sole),
                };
            }
            // The event consumes every one-shot watch that it fires, so a second notification needs
            // a new registration.
            if once && of.is_some() {
                drop(connection.consumed.insert(key, vec![origin.record, index]))
            } else {
                connection.put(key, registration)
            }
        }
        cause
    }

    /// P10 for a notification with a zxid: the server sends it before any reply that shows the
    /// change.
    fn check_in_time(
        &mut self,
        index: u32,
        process: u32,
        zxid: i64,
        path: &str,
    ) -> Result<(), Box<Violation>> {
        let newest_reply = self.connections[&process].newest_reply;
        self.evaluations.count_if(
            zxid > 0 && newest_reply.is_some(),
            Property::WatchBeforeData,
        );
        match newest_reply {
            Some((newest, reply)) if (1..=newest).contains(&zxid) => {
                let reason = format!(
                    "a notification of {path} at {zxid:#x} came after a response with zxid {newest:#x}"
                );
                Err(self.violation(Property::WatchBeforeData, &[reply, index], reason))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Checks P12: if a completed write has the zxid of a notification, that write must have caused
    /// the reported event.
    fn check_fired(
        &mut self,
        index: u32,
        process: u32,
        notified: Notification,
        path: &str,
    ) -> Result<(), Box<Violation>> {
        let Notification { zxid, event, .. } = notified;
        if zxid <= 0 {
            return Ok(());
        }
        let Some(order) = self.order else {
            return Ok(());
        };
        let mut fired = order.events_between(event, notified.path, zxid - 1, zxid);
        if fired.next().is_some() {
            return Ok(());
        }
        let Some(other) = order.transaction_at(zxid) else {
            return Ok(());
        };
        let other = self.prepared.request(other);
        let reason = format!(
            "the notification of {} on {path} has zxid {zxid:#x}, but the write at that zxid did not cause it",
            event.name()
        );
        let indices = [other.invoke, other.done, index];
        let violation = self.violation(Property::WatchNotSpurious, &indices, reason);
        self.report(process, self.require_another_event(notified), violation)
    }

    /// Builds the violation for a notification that matches no watch.
    fn unexplained(
        &self,
        index: u32,
        process: u32,
        notified: Notification,
        path: &'h str,
    ) -> Result<(), Box<Violation>> {
        let connection = &self.connections[&process];
        // Watches that were registered before the recording began are unknown.
        if self.order.is_none() && !connection.beginning_recorded {
            return Ok(());
        }
        let event = notified.event.name();
        for key in keys_seeing(notified.event, path) {
            let Some(registration) = connection.at(key) else {
                continue;
            };
            let reports = format!("the watch on {} reports {event} of {path}", key.1);
            let (property, reason) = match registration.why_unexpected(notified) {
                _ if key.0.is_one_shot() => {
                    let next = registration
                        .next()
                        .map_or("another event", |next| next.event.name());
                    let reason = format!("the watch on {path} reported {event}, expected {next}");
                    (Property::WatchNotSpurious, reason)
                }
                Unexpected::Repeated => {
                    (Property::WatchOneShot, format!("{reports} a second time"))
                }
                Unexpected::Skipped(due) => {
                    let reason = format!("{reports}, but has skipped a change at {due:#x}");
                    (Property::WatchOneShot, reason)
                }
                Unexpected::NoTrigger => continue,
            };
            return Err(self.violation(property, &[registration.origin.record, index], reason));
        }
        let mut keys = keys_seeing(notified.event, path);
        if let Some(spent) = keys.find_map(|key| connection.consumed.get(&key)) {
            let reason = format!("a second notification came for one registration on {path}");
            let records = [spent, &[index][..]].concat();
            return Err(self.violation(Property::WatchOneShot, &records, reason));
        }
        let reason = format!("no watch on this connection was waiting for {event} on {path}");
        Err(self.violation(Property::WatchNotSpurious, &[index], reason))
    }

    /// P10 to P12: notifications come in the order of changes, and none is skipped. P20: the client
    /// must have permission to read the node.
    fn check_order(
        &mut self,
        index: u32,
        process: u32,
        event_zxid: i64,
        (record, of): (u32, Option<Trigger>),
    ) -> Result<(), Box<Violation>> {
        let zxid = match (self.order, of) {
            // Use the event's zxid only if it is certain, because a zxid that the search assigned
            // is a guess.
            (Some(order), Some(of)) if order.certainly_fired(of.zxid, of.event, of.path) => of.zxid,
            (None, _) if event_zxid > 0 => event_zxid,
            (_, _) => return Ok(()),
        };
        if event_zxid <= 0 {
            self.check_sent(index, zxid)?;
        }
        let connection = self.connections.entry(process).or_default();
        if zxid < connection.last_zxid {
            let reason = format!(
                "a notification for zxid {zxid:#x} arrived after one for the later zxid {:#x}",
                connection.last_zxid
            );
            return Err(self.violation(Property::WatchNotSpurious, &[record, index], reason));
        }
        connection.last_zxid = zxid;
        let identities = connection.identities;
        if let Some(key) = connection.overdue(zxid - 1, true) {
            let how = format!("a notification for zxid {zxid:#x}");
            return self.report_missed(process, key, &[index], &how);
        }
        let (Some(order), Some(identities), Some(of)) = (self.order, identities, of) else {
            return Ok(());
        };
        let is_restricted = of
            .acl
            .is_some_and(|acl| !order.tree.acls.world_readable(acl));
        self.evaluations
            .count_if(is_restricted, Property::AccessControl);
        let required = Requirement {
            zxid: of.zxid,
            event: of.event,
            path: of.path,
            condition: Condition::Readable(identities),
        };
        if is_restricted && !order.is_met(&required) {
            let reason = "a client was notified of a node that it may not read".to_string();
            let violation = self.violation(Property::AccessControl, &[record, index], reason);
            return self.report(process, Some(required), violation);
        }
        Ok(())
    }

    /// Checks P7 for a notification without a zxid that only the write at `zxid` can have caused:
    /// the notification must not arrive before that write, or any write ordered before it, was
    /// sent.
    fn check_sent(&self, index: u32, zxid: i64) -> Result<(), Box<Violation>> {
        let upto = self.sent.partition_point(|&(at, _)| at <= zxid);
        let Some(&(_, latest)) = upto.checked_sub(1).and_then(|last| self.sent.get(last)) else {
            return Ok(());
        };
        let latest = self.prepared.request(latest);
        let notified_at = self.prepared.history.records[index as usize].time;
        let tolerance = self.prepared.history.header.clock_tolerance_ns();
        if latest.call <= notified_at.saturating_add(tolerance) {
            return Ok(());
        }
        let reason = format!(
            "a notification that only the write at {zxid:#x} could have triggered arrived before the transaction at {:#x} was sent",
            latest.zxid
        );
        let indices = [index, latest.invoke, latest.done];
        Err(self.violation(Property::NoFutureReads, &indices, reason))
    }
}
