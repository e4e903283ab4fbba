//! Sessions of the reference service: connect, reconnect with watches, expire.

use super::{Client, Message, Pending, ReferenceService, TIMEOUT_MS};
use gamekeeper_checker::history::*;
use std::collections::BTreeSet;

impl ReferenceService {
    fn record_connecting(&mut self, client: usize, session: i64, last_zxid_seen: i64) {
        let event = SessionEvent::Connecting {
            session,
            last_zxid_seen,
        };
        self.record_session(client, event);
    }

    pub(super) fn connect_new(&mut self, client: usize) {
        let session = self.next_session;
        self.next_session += 1;
        self.record_connecting(client, 0, 0);
        // Creating a session is a transaction that does not change the tree.
        let zxid = self.zxid();
        let tree = self.log[self.head()].tree.clone();
        self.append(zxid, tree, Vec::new());
        self.now += 1000;
        let head = self.head();
        let old = std::mem::take(&mut self.clients[client]);
        self.clients[client] = Client {
            session,
            connected: true,
            xid: old.xid,
            identity: old.identity,
            position: head,
            last_sent: self.now,
            ..Client::default()
        };
        self.connected(client, false);
    }

    pub(super) fn connected(&mut self, client: usize, reattached: bool) {
        let event = SessionEvent::Connected {
            session: self.clients[client].session,
            timeout_ms: TIMEOUT_MS,
            reattached,
            address: Some("10.0.0.1".into()),
        };
        self.record_session(client, event);
        if let Some(identity) = self.clients[client].identity.clone() {
            self.record_session(client, SessionEvent::Auth { identity });
            self.record_session(client, SessionEvent::AuthDone { ok: true });
        }
    }

    pub(super) fn lose(&mut self, client: usize) {
        let me = &mut self.clients[client];
        me.inbox.clear();
        me.connected = false;
        me.data_watches.clear();
        me.child_watches.clear();
        me.persistent = Default::default();
        let pending: Vec<Pending> = me.pending.drain(..).collect();
        // Writes that no server has processed yet may still be in flight to the leader, in order.
        me.unacked_writes.extend(
            pending
                .iter()
                .filter(|pending| !pending.completed && pending.op.is_transaction())
                .map(|pending| (pending.xid, pending.op.clone())),
        );
        let reach = self.rng.below(me.unacked_writes.len() + 1);
        me.unacked_writes.truncate(reach);
        for pending in pending {
            self.record(client, Body::Indeterminate { xid: pending.xid });
        }
        self.record_session(client, SessionEvent::Disconnected);
    }

    pub(super) fn while_disconnected(&mut self, client: usize) {
        match self.rng.below(12) {
            0..=3 => self.apply_unacked_writes(),
            4 => self.expire(client),
            5..=6 => self.reattach(client),
            _ => {}
        }
    }

    pub(super) fn expire(&mut self, client: usize) {
        if !self.alive(client) {
            return self.report_expiry(client);
        }
        self.now = self
            .now
            .max(self.clients[client].last_sent + TIMEOUT_MS * 1_000_000 + 1_000_000);
        // All other clients have been sending pings in the meantime.
        for other in 0..self.clients.len() {
            if other != client {
                self.clients[other].last_sent = self.now;
                if self.clients[other].connected {
                    self.record(other, Body::Ping { sent: self.now });
                }
            }
        }
        self.close_session(client);
        if self.rng.one_in(2) {
            self.report_expiry(client);
        }
    }

    pub(super) fn report_expiry(&mut self, client: usize) {
        let session = self.clients[client].session;
        self.record_connecting(client, session, self.clients[client].last_zxid);
        self.record_session(client, SessionEvent::Expired { session });
        self.connect_new(client);
    }

    pub(super) fn alive(&self, client: usize) -> bool {
        self.clients[client].session != 0 && !self.clients[client].closing
    }

    pub(super) fn reattach(&mut self, client: usize) {
        if !self.alive(client) {
            return self.report_expiry(client);
        }
        let last = self.clients[client].last_zxid;
        let lowest = self
            .log
            .partition_point(|applied| applied.zxid < last)
            .min(self.head());
        let position = lowest + self.rng.below(self.head() - lowest + 1);
        self.record_connecting(client, self.clients[client].session, last);
        let me = &mut self.clients[client];
        me.position = position;
        me.connected = true;
        me.last_sent = self.now;
        self.connected(client, true);
        self.set_watches(client, last);
    }

    pub(super) fn set_watches(&mut self, client: usize, relative_zxid: i64) {
        let me = &self.clients[client];
        let list = |set: &BTreeSet<String>| {
            set.iter()
                .map(|path| path.as_str().into())
                .collect::<Vec<Path>>()
        };
        let data = list(&me.my_data);
        let exist = list(&me.my_exist);
        let child = list(&me.my_child);
        let persistent = WatchMode::join(
            list(&me.my_persistent.persistent),
            list(&me.my_persistent.recursive),
        );
        let once = data.len() + exist.len() + child.len();
        if once + persistent.len() == 0 {
            return;
        }
        let tree = self.log[me.position].tree.clone();
        let at = self.log[me.position].zxid;
        let me = &mut self.clients[client];
        let report = |me: &mut Client, event, path: &Path| {
            me.inbox.push_back(Message::Notify {
                zxid: -1,
                event,
                path: path.to_string(),
            });
        };
        for path in &data {
            match tree.get(&**path) {
                None => report(me, EventType::NodeDeleted, path),
                Some(node) if node.stat.mzxid > relative_zxid => {
                    report(me, EventType::NodeDataChanged, path)
                }
                Some(_) => drop(me.data_watches.insert(path.to_string())),
            }
        }
        for path in &exist {
            match tree.get(&**path) {
                Some(_) => report(me, EventType::NodeCreated, path),
                None => drop(me.data_watches.insert(path.to_string())),
            }
        }
        for path in &child {
            match tree.get(&**path) {
                None => report(me, EventType::NodeDeleted, path),
                Some(node) if node.stat.pzxid > relative_zxid => {
                    report(me, EventType::NodeChildrenChanged, path)
                }
                Some(_) => drop(me.child_watches.insert(path.to_string())),
            }
        }
        let one_mode = !self.workload.notify_zxid;
        for (path, mode) in &persistent {
            me.add_watch(path, *mode, one_mode, false);
        }
        me.inbox.push_back(Message::SetWatchesDone { zxid: at });
        let event = SessionEvent::SetWatches {
            relative_zxid,
            data,
            exist,
            child,
            persistent,
        };
        self.record_session(client, event);
    }
}
