//! The watches of one connection, as far as its client can know them.
//!
//! A new connection has no watches. The client re-registers those of the old connection with
//! setWatches.

use super::registration::{Registration, Scope, WatchKey};
use crate::history::{EventType, WatchKind};
use crate::model::ClientIdentities;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A notification that arrived while a setWatches was in flight.
#[derive(Clone, Copy)]
pub struct EarlyNotification<'h> {
    pub event: EventType,
    pub path: &'h str,
    /// The record of the notification, or `None` if a registered watch already explains it.
    pub unexplained: Option<u32>,
}

#[derive(Default)]
pub struct Connection<'h> {
    /// Whether the history contains the start of the connection. If not, the connection may have
    /// watches that were registered before the recording began.
    pub beginning_recorded: bool,
    /// Whether this connection's watches are not checked from here on, because the recorder omits
    /// its notifications or because it is suspended.
    pub omitted: bool,
    /// Whether a mismatch on this connection has caused an objection to the order.
    pub is_suspended: bool,
    pub(super) registered: BTreeMap<WatchKey<'h>, Registration>,
    /// The registered watches that must fire, each with the zxid of the event that fires it next.
    pub(super) due: BTreeSet<(i64, WatchKey<'h>)>,
    /// The registered watches whose notifications must be counted, each with the zxid at which.
    pub(super) counted: BTreeSet<(i64, WatchKey<'h>)>,
    /// The registered watches whose last notification matches more than one event.
    pub(super) ambiguous: BTreeSet<WatchKey<'h>>,
    /// Whether the server sends zxids in notifications. Such servers also keep several watch modes
    /// per path. None if the connection has no notifications.
    pub sends_zxids: Option<bool>,
    /// One-shot watches that have fired, each with the records of its registration and
    /// notification.
    pub consumed: BTreeMap<WatchKey<'h>, Vec<u32>>,
    /// One-shot watches that may be registered, for example because the reply was lost.
    pub possible: BTreeSet<WatchKey<'h>>,
    /// setWatches requests without a reply.
    pub set_watches_pending: VecDeque<u32>,
    /// The record of the last reply to a setWatches.
    pub set_watches_done: u32,
    pub during_set_watches: Vec<EarlyNotification<'h>>,
    /// The zxid of the last notification.
    pub last_zxid: i64,
    /// The greatest zxid in any reply, and the record of that reply.
    pub newest_reply: Option<(i64, u32)>,
    /// The identities of the client at its last request.
    pub identities: Option<ClientIdentities>,
    /// The record of the last auth packet, or of its response.
    pub last_auth: Option<u32>,
}

impl<'h> Connection<'h> {
    /// Forgets the watches. The checks that need none continue.
    pub fn suspend(&mut self) {
        *self = Connection {
            omitted: true,
            is_suspended: true,
            newest_reply: self.newest_reply,
            ..Connection::default()
        };
    }

    pub fn at(&self, key: WatchKey<'h>) -> Option<&Registration> {
        self.registered.get(&key)
    }

    /// Removes a registration, so that the caller can change it and put it back.
    pub fn take(&mut self, key: WatchKey<'h>) -> Option<Registration> {
        let registration = self.registered.remove(&key)?;
        if let Some(due) = registration.due() {
            self.due.remove(&(due.zxid, key));
        }
        if let Some(counted) = registration.next_counted() {
            self.counted.remove(&(counted.zxid, key));
        }
        self.ambiguous.remove(&key);
        Some(registration)
    }

    pub fn put(&mut self, key: WatchKey<'h>, registration: Registration) {
        if let Some(due) = registration.due() {
            self.due.insert((due.zxid, key));
        }
        if let Some(counted) = registration.next_counted() {
            self.counted.insert((counted.zxid, key));
        }
        if registration.is_ambiguous() {
            self.ambiguous.insert(key);
        }
        self.registered.insert(key, registration);
    }

    /// Marks a watch as possibly removed.
    pub fn make_uncertain(&mut self, key: WatchKey<'h>) {
        match self.take(key) {
            Some(_) if key.0.is_one_shot() => drop(self.possible.insert(key)),
            Some(mut registration) => {
                registration.origin.certain = false;
                self.put(key, registration);
            }
            None => {}
        }
    }

    /// Handles the close of the session, whose watches may still fire until the connection ends.
    pub fn close(&mut self) {
        let keys: Vec<WatchKey<'h>> = self.registered.keys().copied().collect();
        keys.into_iter().for_each(|key| self.make_uncertain(key));
    }

    /// Handles a successful removeWatches.
    pub fn remove_watches(&mut self, path: &'h str, kind: WatchKind) {
        for &scope in Scope::removed_by(kind) {
            let key = (scope, path);
            self.take(key);
            self.consumed.remove(&key);
            self.possible.remove(&key);
            // On older servers, removing one-shot watches removes the other modes of the path as
            // well.
            if scope.is_one_shot() && kind != WatchKind::Any {
                self.displace_others(key);
            }
        }
    }

    /// Looks for a watch of this `kind` on `path` that is certainly still registered at `zxid`, so
    /// that the server must find it. Returns the record that registered the watch.
    pub fn registered_by(&self, path: &'h str, kind: WatchKind, zxid: i64) -> Option<u32> {
        let mut registered = Scope::removed_by(kind)
            .iter()
            .filter_map(|&scope| Some((scope, self.at((scope, path))?)));
        // A one-shot watch may have fired without a notification, if the client lacks read
        // permission on the node.
        let has_fired = |each: &Registration| each.next().is_some_and(|next| next.zxid <= zxid);
        let found = registered.find(|(scope, each)| {
            each.origin.certain && !(scope.is_one_shot() && (zxid <= 0 || has_fired(each)))
        });
        found.map(|(_, each)| each.origin.record)
    }

    /// True unless the history shows that the connection has no watch of this `kind` on `path`.
    pub fn may_have(&self, path: &'h str, kind: WatchKind) -> bool {
        // The notification of a change that a setWatches has missed consumes no watch on the server.
        let may_remain = |records: &Vec<u32>| records.iter().all(|&at| at < self.set_watches_done);
        let mut keys = Scope::removed_by(kind).iter().map(|&scope| (scope, path));
        !self.beginning_recorded
            || self.omitted
            || !self.set_watches_pending.is_empty()
            || keys.any(|key| {
                self.registered.contains_key(&key)
                    || self.possible.contains(&key)
                    || self.consumed.get(&key).is_some_and(may_remain)
            })
    }

    /// Marks other watches on the same path as possibly removed if the given watch may have
    /// replaced them. This applies only to servers that keep one watch mode per path.
    pub fn displace_others(&mut self, (scope, path): WatchKey<'h>) {
        if self.sends_zxids != Some(true) {
            for &other in scope.displaces() {
                self.make_uncertain((other, path));
            }
        }
    }

    /// Returns the first watch whose notification must have arrived by `zxid`. Watches that were
    /// registered by setWatches count only if `after_set_watches` is set.
    pub fn overdue(&self, zxid: i64, after_set_watches: bool) -> Option<WatchKey<'h>> {
        self.first_until(&self.due, zxid, after_set_watches)
    }

    /// Like [`Self::overdue`], for a watch whose notifications must be counted.
    pub fn uncounted(&self, zxid: i64, after_set_watches: bool) -> Option<WatchKey<'h>> {
        self.first_until(&self.counted, zxid, after_set_watches)
    }

    fn first_until(
        &self,
        watches: &BTreeSet<(i64, WatchKey<'h>)>,
        zxid: i64,
        after_set_watches: bool,
    ) -> Option<WatchKey<'h>> {
        watches
            .iter()
            .take_while(|(due, _)| *due <= zxid)
            .map(|&(_, key)| key)
            .find(|key| after_set_watches || !self.registered[key].origin.by_set_watches)
    }

    /// Handles a reply at `zxid`, which implies that all notifications up to that zxid have
    /// arrived.
    pub fn completed(&mut self, zxid: i64, after_set_watches: bool) {
        for key in self.ambiguous.clone() {
            if let Some(mut registration) = self.take(key) {
                if after_set_watches || !registration.origin.by_set_watches {
                    registration.completed(zxid);
                }
                self.put(key, registration);
            }
        }
    }
}
