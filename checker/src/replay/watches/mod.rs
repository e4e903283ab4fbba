//! Checks notifications: each must have a watch, arrive once, and arrive before the client sees the
//! change that it announces.
//!
//! The records of each client are read in order. If the order of writes is known, the events that
//! each watch fires on are known too. The next notification must report the next event, and no
//! reply may show a newer state before that notification, so a missing notification is detected
//! without a timeout. An open history, in which unrecorded clients also write, has no such order.
//! There, a notification only needs a watch that has not fired yet.
//!
//! The check accepts whatever a candidate could have caused at any zxid. A mismatch that another
//! order could still avoid becomes an [`Objection`] instead of a violation.
//!
//! | module | contains |
//! |---|---|
//! | `registration` | a registered watch, the events it fires on, and those its client was notified of |
//! | `connection` | the watches of a connection |
//! | `events` | the events of each path, from the replay |
//! | `notification` | checks a notification |
//! | `objections` | what a mismatch requires of another order |
//! | `reconnect` | new connections, and watches registered again by setWatches |
//!
//! See P10 to P12 and P20 in `docs/sim/checker.md`.

mod connection;
mod events;
mod notification;
mod objections;
mod reconnect;
mod registration;

use super::apply::Replay;
use super::prepared_history::{PreparedHistory, Request, RequestIndex, Role};
use super::requirements::{Condition, Objection, Requirement};
use crate::evaluations::Evaluations;
use crate::history::{Body, ErrorCode, History, Op, Record, SessionEvent, WatchMode};
use crate::model::CONFIG;
use crate::verdict::{Property, Violation};
use connection::Connection;
use events::Matching;
pub use events::watch_paths;
use registration::{NodeExistence, Origin, Registration, Scope, Trigger, Triggers, WatchKey};
use rustc_hash::FxHashMap;
use std::rc::Rc;

struct Watcher<'c, 'h> {
    prepared: &'c PreparedHistory<'h>,
    /// The complete replay; None for an open history.
    order: Option<&'c Replay<'c, 'h>>,
    connections: FxHashMap<u32, Connection<'h>>,
    triggers: FxHashMap<(WatchKey<'h>, Matching), Rc<Triggers>>,
    /// For each connection with notifications, whether its server sends their zxids. The key is the
    /// process and the index of the record that begins the connection (0 if there is no such record).
    sends_zxids: FxHashMap<(u32, u32), bool>,
    /// The mismatches that another order might avoid.
    objections: Vec<Objection>,
    /// One entry per completed write, sorted by zxid. Each entry holds the zxid and, among all
    /// writes at or below that zxid, the one that was invoked last.
    sent: Vec<(i64, RequestIndex)>,
    matched: usize,
    evaluations: Evaluations,
}

/// What a successful check of the watches has covered.
pub struct Watched {
    pub notifications: usize,
    pub evaluations: Evaluations,
}

/// Why an order does not explain the notifications.
pub enum Unexplained {
    /// No order explains them.
    Violation(Box<Violation>),
    /// Another order might explain them. There is at least one objection.
    Objections(Vec<Objection>),
}

impl Unexplained {
    /// Returns the violation, for an order that is known to be the real one.
    pub fn into_violation(self) -> Box<Violation> {
        match self {
            Unexplained::Violation(violation) => violation,
            Unexplained::Objections(mut objections) => objections.swap_remove(0).violation,
        }
    }
}

/// Checks P10, P11, P12 and P20.
///
/// # Errors
/// The first violation that holds in every order, or else the objections to this order.
pub fn check<'c, 'h>(replay: &'c Replay<'c, 'h>) -> Result<Watched, Unexplained> {
    let mut watcher = Watcher::of(replay.prepared, Some(replay));
    watcher.sent = sent_last(replay.prepared);
    let watched = watcher.run().map_err(Unexplained::Violation)?;
    if watcher.objections.is_empty() {
        Ok(watched)
    } else {
        Err(Unexplained::Objections(watcher.objections))
    }
}

/// Checks P11 and P12 in an open history.
///
/// # Errors
/// The first violation.
pub fn check_partial(prepared: &PreparedHistory<'_>) -> Result<Watched, Box<Violation>> {
    Watcher::of(prepared, None).run()
}

/// Computes [`Watcher::sent`]. Only notifications without a zxid need it, so it is left empty if
/// there are none.
fn sent_last(prepared: &PreparedHistory<'_>) -> Vec<(i64, RequestIndex)> {
    let lacks_zxid =
        |record: &Record| matches!(record.body, Body::Notify { zxid, .. } if zxid <= 0);
    let mut sent: Vec<(i64, RequestIndex)> = Vec::new();
    if !prepared.history.records.iter().any(lacks_zxid) {
        return sent;
    }
    sent.extend(
        (0..)
            .zip(&prepared.requests)
            .filter(|(_, request)| request.role == Role::Transaction)
            .map(|(number, request)| (request.zxid, number)),
    );
    sent.sort_unstable();
    let call = |number: RequestIndex| prepared.request(number).call;
    let mut latest = 0;
    for (_, number) in &mut sent {
        if call(*number) < call(latest) {
            *number = latest;
        }
        latest = *number;
    }
    sent
}

/// Computes [`Watcher::sends_zxids`].
fn find_zxid_senders(history: &History) -> FxHashMap<(u32, u32), bool> {
    let mut begins: FxHashMap<u32, u32> = FxHashMap::default();
    let mut sends_zxids = FxHashMap::default();
    for (index, record) in (0u32..).zip(&history.records) {
        let process = record.process;
        if ends_connection(&record.body) {
            begins.insert(process, index);
        } else if let Body::Notify { zxid, .. } = record.body {
            let begin = begins.get(&process).copied().unwrap_or(0);
            *sends_zxids.entry((process, begin)).or_default() |= zxid > 0;
        }
    }
    sends_zxids
}

/// True if the record ends a connection, and with it all watches.
fn ends_connection(body: &Body) -> bool {
    matches!(
        body,
        Body::Session(
            SessionEvent::Connecting { .. }
                | SessionEvent::Connected { .. }
                | SessionEvent::Disconnected
                | SessionEvent::Expired { .. }
                | SessionEvent::Abandoned { .. }
        )
    )
}

/// Returns the watch that a read registers and whether the node existed, or None if the read
/// registers no watch.
fn registers<T>(op: &Op, reply: Option<&Result<T, ErrorCode>>) -> Option<(Scope, NodeExistence)> {
    let (scope, waits_for_creation) = match op {
        Op::Exists { watch: true, .. } => (Scope::Data, true),
        Op::Get { watch: true, .. } => (Scope::Data, false),
        Op::Children { watch: true, .. } => (Scope::Child, false),
        _ => return None,
    };
    let absent = match reply {
        Some(Err(ErrorCode::NO_NODE)) if waits_for_creation => true,
        Some(Err(_)) => return None,
        Some(Ok(_)) | None => false,
    };
    let present = !absent;
    Some((scope, NodeExistence { present, absent }))
}

impl<'c, 'h> Watcher<'c, 'h> {
    fn of(prepared: &'c PreparedHistory<'h>, order: Option<&'c Replay<'c, 'h>>) -> Self {
        Watcher {
            prepared,
            order,
            connections: FxHashMap::default(),
            triggers: FxHashMap::default(),
            sends_zxids: find_zxid_senders(prepared.history),
            objections: Vec::new(),
            sent: Vec::new(),
            matched: 0,
            evaluations: Evaluations::default(),
        }
    }

    fn run(&mut self) -> Result<Watched, Box<Violation>> {
        for (&(process, begin), &sends_zxids) in &self.sends_zxids {
            if begin == 0 {
                self.connections.entry(process).or_default().sends_zxids = Some(sends_zxids);
            }
        }
        let history = self.prepared.history;
        for (index, record) in (0..).zip(&history.records) {
            let process = record.process;
            match &record.body {
                Body::Return { .. } | Body::Indeterminate { .. } => {
                    let request = self.prepared.request_of[index as usize];
                    self.completed(index, process, self.prepared.request(request))?;
                }
                // Reconfigurations are not recorded in the history.
                Body::Notify { path, .. } if **path == *CONFIG => {
                    let connection = self.connections.entry(process).or_default();
                    for scope in Scope::ALL {
                        connection.make_uncertain((scope, path));
                    }
                }
                Body::Notify { zxid, event, path } => {
                    self.notified(index, process, *zxid, *event, path)?;
                }
                Body::Session(event) => self.session_event(index, process, event)?,
                Body::Invoke { .. } | Body::Ping { .. } | Body::Final => {}
            }
        }
        Ok(Watched {
            notifications: self.matched,
            evaluations: std::mem::take(&mut self.evaluations),
        })
    }

    fn completed(
        &mut self,
        index: u32,
        process: u32,
        request: &'c Request<'h>,
    ) -> Result<(), Box<Violation>> {
        self.check_due(index, process, request)?;
        let connection = self.connections.entry(process).or_default();
        // Notifications also use the identities that the client has added since the request.
        let is_current = connection
            .last_auth
            .is_none_or(|auth| auth < request.invoke);
        connection.identities = is_current.then_some(request.identities);
        if matches!((request.op, request.reply), (Op::Close, Some(Ok(_)))) {
            connection.close();
        }
        let Some(path) = request.op.path().map(|path| &**path) else {
            return Ok(());
        };
        let certain = request.role == Role::Read;
        let origin = Origin {
            zxid: if certain { request.zxid } else { 0 },
            record: index,
            certain,
            ..Origin::default()
        };
        match (request.op, request.reply) {
            (
                Op::RemoveWatches { watches, .. } | Op::CheckWatches { watches, .. },
                Some(Err(ErrorCode::NO_WATCHER)),
            ) => {
                let zxid = match self.order {
                    Some(order) if !events::may_fire_unnoticed(order, path) => request.zxid,
                    Some(_) | None => 0,
                };
                let registered_by = connection.registered_by(path, *watches, zxid);
                if let Some(registered) = registered_by {
                    let indices = [registered, request.invoke, index];
                    let reason = format!(
                        "a watch on {path} was registered, but the server returned NoWatcher"
                    );
                    return Err(self.violation(Property::WatchOneShot, &indices, reason));
                }
            }
            // Apache ZooKeeper 3.8 also finds the watches of other connections.
            (Op::CheckWatches { watches, .. }, Some(Ok(_)))
                if self.prepared.is_gamekeeper() && !connection.may_have(path, *watches) =>
            {
                let reason =
                    format!("checkWatches found a watch on {path}, but none was registered");
                return Err(self.violation(Property::WatchNotSpurious, &request.records(), reason));
            }
            (Op::AddWatch { .. } | Op::RemoveWatches { .. }, Some(Err(_))) => {}
            (Op::AddWatch { mode, .. }, _) => self.add_watch(process, path, *mode, origin),
            (Op::RemoveWatches { watches, .. }, Some(Ok(_))) => {
                connection.remove_watches(path, *watches);
            }
            (Op::RemoveWatches { .. }, None) => {
                for scope in Scope::ALL {
                    connection.make_uncertain((scope, path));
                }
            }
            (op, reply) => match registers(op, reply) {
                Some((scope, node)) if certain => {
                    self.register(process, (scope, path), Origin { node, ..origin });
                }
                Some((scope, _)) => drop(connection.possible.insert((scope, path))),
                None => {}
            },
        }
        Ok(())
    }

    /// P10, P11: a reply must not show a change before that change's notification has arrived.
    fn check_due(
        &mut self,
        index: u32,
        process: u32,
        request: &Request<'h>,
    ) -> Result<(), Box<Violation>> {
        let zxid = request.zxid;
        let role = request.role;
        let shows_state = matches!(role, Role::Transaction | Role::Read | Role::Sync);
        if !shows_state || request.done != index {
            return Ok(());
        }
        let connection = self.connections.entry(process).or_default();
        if connection
            .newest_reply
            .is_none_or(|(known, _)| known < zxid)
        {
            connection.newest_reply = Some((zxid, index));
        }
        let after_set_watches = request.invoke > connection.set_watches_done;
        self.evaluations
            .count_if(!connection.due.is_empty(), Property::WatchBeforeData);
        if let Some(key) = connection.overdue(zxid, after_set_watches) {
            let how = format!("a response at {zxid:#x}");
            return self.report_missed(process, key, &[request.invoke, index], &how);
        }
        connection.completed(zxid, after_set_watches);
        self.check_counts(process, request, after_set_watches)
    }

    /// P11 for watches with [`Matching::ByCount`]: by a reply, the client must have received as many
    /// notifications as there were events.
    fn check_counts(
        &mut self,
        process: u32,
        request: &Request<'h>,
        after_set_watches: bool,
    ) -> Result<(), Box<Violation>> {
        let zxid = request.zxid;
        let connection = self.connections.entry(process).or_default();
        while let Some(order) = self.order
            && let Some(key) = connection.uncounted(zxid, after_set_watches)
            && let Some(mut registration) = connection.take(key)
            && let Some((Trigger { event, path, .. }, count)) = registration.take_counted()
        {
            let origin = registration.origin;
            connection.put(key, registration);
            let since = origin.zxid;
            let required = Requirement {
                zxid,
                event,
                path,
                condition: Condition::AtMost { count, since },
            };
            if !order.is_met(&required) {
                let reason = format!(
                    "the watch on {} was triggered by {} of {} more often than it was notified before a response at {zxid:#x}",
                    key.1,
                    event.name(),
                    order.tree.paths.name(path)
                );
                let indices = [origin.record, request.invoke, request.done];
                let violation = self.violation(Property::WatchOneShot, &indices, reason);
                return self.report(process, Some(required), violation);
            }
        }
        Ok(())
    }

    fn add_watch(&mut self, process: u32, path: &'h str, mode: WatchMode, origin: Origin) {
        for &scope in Scope::of(mode) {
            self.register(process, (scope, path), origin);
        }
    }

    fn register(&mut self, process: u32, key: WatchKey<'h>, origin: Origin) {
        let order = self.order;
        let connection = self.connections.entry(process).or_default();
        if connection.omitted {
            return;
        }
        let matching = if !key.0.is_one_shot() && connection.sends_zxids == Some(false) {
            Matching::ByCount
        } else {
            Matching::Exact
        };
        let triggers = self.triggers.entry((key, matching)).or_insert_with(|| {
            let triggers = order.map(|replay| events::triggers(replay, key, matching));
            Rc::new(triggers.unwrap_or_default())
        });
        connection.displace_others(key);
        let mut fresh = Registration::new(triggers.clone(), origin);
        if let Some(known) = connection.take(key) {
            let stays = if key.0.is_one_shot() {
                // A one-shot watch is consumed when it fires, even if the client gets no
                // notification because it lacks read permission on the node.
                known.next().is_none_or(|next| next.zxid > origin.zxid)
            } else {
                known.origin.certain || !origin.certain
            };
            if stays {
                fresh = known;
                fresh.origin.node.present |= origin.node.present;
                fresh.origin.node.absent |= origin.node.absent;
            }
        }
        connection.put(key, fresh);
    }

    /// Reports a notification that is missing or late.
    fn report_missed(
        &mut self,
        process: u32,
        key: WatchKey<'h>,
        records: &[u32],
        how: &str,
    ) -> Result<(), Box<Violation>> {
        let registration = self.connections[&process].at(key);
        let required =
            registration.and_then(|registration| self.require_no_due_event(registration));
        let (record, trigger) = registration
            .and_then(|each| Some((each.origin.record, *each.due()?)))
            .expect("an overdue watch has a due event");
        let path = self
            .order
            .map_or("", |order| order.tree.paths.name(trigger.path));
        let late = if key.0.is_one_shot() {
            None
        } else {
            self.comes_after(process, records, &trigger, path)
        };
        let (property, came) = if key.0.is_one_shot() || late.is_some() {
            (
                Property::WatchBeforeData,
                "arrived before the watch's notification",
            )
        } else {
            (
                Property::WatchOneShot,
                "arrived and the watch's notification never did",
            )
        };
        let reason = format!(
            "the watch on {} was triggered by {} of {path} at {:#x}, but {how} {came}",
            key.1,
            trigger.event.name(),
            trigger.zxid
        );
        let indices = [&[record], records, late.as_slice()].concat();
        self.report(
            process,
            required,
            self.violation(property, &indices, reason),
        )
    }

    /// Finds a notification for `trigger` that arrived on the same connection after the last of
    /// `records`.
    fn comes_after(
        &self,
        process: u32,
        records: &[u32],
        trigger: &Trigger,
        path: &str,
    ) -> Option<u32> {
        let after = records.iter().max().map_or(0, |&index| index + 1);
        let is_notification = |body: &Body| {
            matches!(body, Body::Notify { zxid, event, path: at }
                if (*event, &**at) == (trigger.event, path)
                    && (*zxid <= 0 || *zxid == trigger.zxid))
        };
        (after..)
            .zip(&self.prepared.history.records[after as usize..])
            .filter(|(_, record)| record.process == process)
            .take_while(|(_, record)| !ends_connection(&record.body))
            .find(|(_, record)| is_notification(&record.body))
            .map(|(index, _)| index)
    }

    fn violation(&self, property: Property, indices: &[u32], reason: String) -> Box<Violation> {
        self.prepared.violation(property, indices, reason)
    }
}
