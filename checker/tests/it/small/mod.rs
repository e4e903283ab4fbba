//! Small random histories that are consistent by construction: a few sessions, two paths, some lost
//! replies and session ends. `corrupt` corrupts them.

pub mod corrupt;
pub mod dense;
pub mod model;

pub use crate::dice::Dice;
use gamekeeper_checker::history::*;
use model::State;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

struct Pending {
    xid: i32,
    op: Op,
    done: Option<(i64, Result<Reply, ErrorCode>)>,
    /// Notifications that are delivered before the response.
    before: Vec<(i64, EventType, String)>,
}

struct Client {
    session: i64,
    pending: VecDeque<Pending>,
    /// Lost requests that may still take effect.
    lost_writes: VecDeque<(i32, Op)>,
    position: usize,
    /// Registered watches: whether it is a child watch, and the path.
    watches: BTreeSet<(bool, String)>,
    gone: bool,
}

struct World {
    dice: Dice,
    now: u64,
    log: Vec<(i64, State)>,
    clients: Vec<Client>,
    history: History,
    xid: i32,
    value: u32,
    lossy: bool,
    ephemeral: bool,
    watching: bool,
    /// Whether the servers may delete nodes. If so, time advances in fractions of a millisecond.
    lapsing: bool,
    /// When each transaction took place.
    times: BTreeMap<i64, u64>,
    /// The events that each transaction of the log fires.
    fired: Vec<Vec<(EventType, String)>>,
}

/// A consistent history of at most `requests_max` requests, with the servers' log beside it.
pub fn valid(seed: u64, requests_max: usize) -> History {
    grown(seed, requests_max, (false, false))
}

fn grown(seed: u64, requests_max: usize, (watching, lapsing): (bool, bool)) -> History {
    let mut dice = Dice(seed);
    let server_deletion = if lapsing {
        [
            None,
            Some(ServerDeletion::Container),
            Some(ServerDeletion::Ttl(1)),
        ][dice.below(3)]
    } else {
        None
    };
    let (state, start) = model::start_with(server_deletion);
    let header = Header {
        start,
        ..Header::default()
    };
    let clients = 3 + dice.below(3);
    let mut world = World {
        now: 1,
        log: vec![(model::START_ZXID, state)],
        clients: (1..=clients as i64).map(client).collect(),
        history: History::new(header),
        xid: 0,
        value: 0,
        lossy: !dice.one_in(3) && !watching,
        ephemeral: dice.one_in(3),
        dice,
        watching,
        lapsing,
        times: BTreeMap::new(),
        fired: vec![Vec::new()],
    };
    let requests = 3 + world.dice.below(requests_max - 2);
    while world.xid < requests as i32 {
        world.step(true);
    }
    for _ in 0..200 {
        world.step(false);
    }
    world.history
}

fn client(session: i64) -> Client {
    let (pending, lost_writes) = (VecDeque::new(), VecDeque::new());
    Client {
        session,
        pending,
        lost_writes,
        position: 0,
        watches: BTreeSet::new(),
        gone: false,
    }
}

impl World {
    fn step(&mut self, may_ask: bool) {
        let unit = if self.lapsing { 150_000 } else { 1 };
        self.now += unit * self.dice.below(3) as u64;
        if self.lapsing && self.dice.one_in(8) {
            return self.delete_by_server();
        }
        let client = self.dice.below(self.clients.len());
        if self.clients[client].gone {
            if self.clients.iter().all(|client| client.gone) {
                self.xid = i32::MAX;
            }
            return;
        }
        match self.dice.below(24) {
            0..=8 if may_ask => self.ask(client),
            9..=15 => self.serve(client),
            20..=22 if self.watching => self.report(client),
            16..=21 => self.reply(client),
            22 if self.lossy => self.lose(client),
            23 if self.ephemeral && self.dice.one_in(4) => self.expire(client),
            _ => self.act_late(client),
        }
    }

    fn record(&mut self, client: usize, body: Body) {
        self.history.push(client as u32, self.now, body);
    }

    fn ask(&mut self, client: usize) {
        if self.clients[client].pending.len() >= 3 {
            return;
        }
        let op = self.op();
        self.xid += 1;
        let (xid, session) = (self.xid, self.clients[client].session);
        self.clients[client].pending.push_back(Pending {
            xid,
            op: op.clone(),
            done: None,
            before: Vec::new(),
        });
        self.record(client, Body::Invoke { session, xid, op });
    }

    fn path(&mut self) -> Path {
        ["/a", "/a", "/a/k", "/b"][self.dice.below(4)].into()
    }

    fn op(&mut self) -> Op {
        let path = self.path();
        let stat = self.dice.one_in(2);
        let watch = self.watching;
        match self.dice.below(20) {
            0..=3 => Op::Get { path, watch },
            4..=5 => Op::Exists { path, watch },
            6..=7 => Op::Children { path, watch, stat },
            8 => Op::Sync { path },
            9 if self.ephemeral && self.dice.one_in(2) => Op::Close,
            9..=10 => Op::Multi {
                ops: (0..1 + self.dice.below(2)).map(|_| self.single()).collect(),
            },
            _ => match self.single() {
                Op::Check { path, version } => Op::Delete { path, version },
                op => op,
            },
        }
    }

    fn single(&mut self) -> Op {
        let path = self.path();
        let version = [-1, -1, 0, 1][self.dice.below(4)];
        self.value += 1;
        let data = Some(Value::from(format!("{}", self.value % 5).as_str()));
        match self.dice.below(8) {
            0..=2 => {
                let sequential = self.dice.one_in(4);
                let path = if sequential { "/a/s-".into() } else { path };
                let server_deletion = if self.lapsing && !self.dice.one_in(3) {
                    [
                        Some(ServerDeletion::Container),
                        Some(ServerDeletion::Ttl(1)),
                        Some(ServerDeletion::Ttl(2)),
                    ][self.dice.below(3)]
                } else {
                    None
                };
                Op::Create {
                    path,
                    data,
                    acl: Acl::open(),
                    ephemeral: self.ephemeral && server_deletion.is_none() && self.dice.one_in(2),
                    server_deletion,
                    sequential,
                    stat: self.dice.one_in(2),
                }
            }
            3..=5 => Op::Set {
                path,
                data,
                version,
            },
            6 => Op::Delete { path, version },
            _ => Op::Check { path, version },
        }
    }

    fn zxid(&mut self) -> i64 {
        let last = self.log[self.log.len() - 1].0;
        match self.dice.below(20) {
            0 => ((last >> 32) + 1) << 32 | 1,
            1..=3 => last + 2,
            _ => last + 1,
        }
    }

    fn transact(&mut self, session: i64, xid: i32, op: &Op) -> (i64, Result<Reply, ErrorCode>) {
        let zxid = self.zxid();
        let before = &self.log[self.log.len() - 1].1;
        let (state, result) = model::write(before, op, session, zxid);
        self.fired.push(model::events(before, op, session, zxid));
        let rejected = match &result {
            Err(_) => true,
            Ok(Reply::Multi(results)) => results.iter().any(Result::is_err),
            Ok(_) => false,
        };
        let kind = match (op, rejected) {
            (Op::Close, _) => TxnKind::Close,
            (_, true) => TxnKind::Rejected,
            (_, false) => TxnKind::Write,
        };
        self.log.push((zxid, state));
        self.times.insert(zxid, self.now);
        self.history.txns.push(Txn {
            zxid,
            session,
            xid,
            kind,
        });
        (zxid, result)
    }

    fn serve(&mut self, client: usize) {
        let head = self.log.len() - 1;
        let me = &mut self.clients[client];
        let Some(number) = me.pending.iter().position(|pending| pending.done.is_none()) else {
            return;
        };
        let (xid, op, session) = (
            me.pending[number].xid,
            me.pending[number].op.clone(),
            me.session,
        );
        let from = me.position;
        let done = if op.is_transaction() {
            // Requests sent on an older connection are rejected from here on.
            me.lost_writes.clear();
            let done = self.transact(session, xid, &op);
            self.clients[client].position = self.log.len() - 1;
            done
        } else {
            let reach = head - me.position;
            let by = match op {
                Op::Sync { .. } => reach,
                _ => self.dice.below(reach + 1),
            };
            let me = &mut self.clients[client];
            me.position += by;
            let (zxid, state) = &self.log[me.position];
            (*zxid, model::read(state, &op))
        };
        let reported = self.reported(client, from);
        self.register(client, &op, &done.1);
        let pending = &mut self.clients[client].pending[number];
        (pending.done, pending.before) = (Some(done), reported);
    }

    /// Returns the notifications for a client as its server advances from `from` to its current
    /// position.
    fn reported(&mut self, client: usize, from: usize) -> Vec<(i64, EventType, String)> {
        let me = &mut self.clients[client];
        let mut reported = Vec::new();
        for number in from + 1..=me.position {
            for (event, path) in &self.fired[number] {
                let (data, child) = ((false, path.clone()), (true, path.clone()));
                let fired = match event {
                    EventType::NodeCreated | EventType::NodeDataChanged => me.watches.remove(&data),
                    EventType::NodeChildrenChanged => me.watches.remove(&child),
                    EventType::NodeDeleted => me.watches.remove(&data) | me.watches.remove(&child),
                };
                if fired {
                    reported.push((self.log[number].0, *event, path.clone()));
                }
            }
        }
        reported
    }

    fn register(&mut self, client: usize, op: &Op, result: &Result<Reply, ErrorCode>) {
        let (child, path) = match op {
            Op::Get { path, watch: true } | Op::Exists { path, watch: true } => (false, path),
            Op::Children {
                path, watch: true, ..
            } => (true, path),
            _ => return,
        };
        if result.is_ok() || matches!(op, Op::Exists { .. }) {
            self.clients[client]
                .watches
                .insert((child, path.to_string()));
        }
    }

    /// Advances the client's server and delivers notifications without a request.
    fn report(&mut self, client: usize) {
        let head = self.log.len() - 1;
        let me = &mut self.clients[client];
        if me.pending.iter().any(|pending| pending.done.is_some()) {
            return;
        }
        let from = me.position;
        me.position += self.dice.below(head - from + 1);
        let reported = self.reported(client, from);
        self.notify(client, reported);
    }

    fn notify(&mut self, client: usize, reported: Vec<(i64, EventType, String)>) {
        for (zxid, event, path) in reported {
            let path = path.as_str().into();
            self.record(client, Body::Notify { zxid, event, path });
        }
    }

    fn reply(&mut self, client: usize) {
        let me = &mut self.clients[client];
        if me
            .pending
            .front()
            .is_none_or(|pending| pending.done.is_none())
        {
            return;
        }
        let Pending {
            xid,
            op,
            done,
            before,
        } = me.pending.pop_front().expect("checked above");
        let (zxid, result) = done.expect("checked above");
        me.gone |= op == Op::Close;
        let gone = me.gone;
        self.notify(client, before);
        self.record(client, Body::Return { xid, zxid, result });
        if gone {
            self.abandon_pending(client);
        }
    }

    fn lose(&mut self, client: usize) {
        let me = &mut self.clients[client];
        let undone = me.pending.iter().filter(|pending| pending.done.is_none());
        let late = undone.filter(|pending| pending.op.is_transaction() && pending.op != Op::Close);
        let late: Vec<(i32, Op)> = late
            .map(|pending| (pending.xid, pending.op.clone()))
            .collect();
        me.lost_writes.extend(late);
        me.gone |= me.pending.iter().any(|pending| pending.op == Op::Close);
        self.abandon_pending(client);
    }

    fn abandon_pending(&mut self, client: usize) {
        for Pending { xid, .. } in std::mem::take(&mut self.clients[client].pending) {
            self.record(client, Body::Lost { xid });
        }
    }

    fn act_late(&mut self, client: usize) {
        let session = self.clients[client].session;
        if let Some((xid, op)) = self.clients[client].lost_writes.pop_front() {
            // No client receives the response.
            let _ = self.transact(session, xid, &op);
        }
    }

    /// Deletes one eligible container or TTL node.
    fn delete_by_server(&mut self) {
        let before = &self.log[self.log.len() - 1].1;
        let over = |since: &Option<(i64, u64)>| {
            since.is_none_or(|(changed, ttl_ms)| {
                let changed = self.times.get(&changed).copied().unwrap_or(0);
                self.now >= changed + ttl_ms * 1_000_000
            })
        };
        let mut lapsing = model::lapsing(before);
        lapsing.retain(|(_, since)| over(since));
        if lapsing.is_empty() {
            return;
        }
        let (path, _) = &lapsing[self.dice.below(lapsing.len())];
        let zxid = self.zxid();
        let before = &self.log[self.log.len() - 1].1;
        let state = model::delete_by_server(before, path, zxid);
        self.fired.push(model::events_between(before, &state));
        self.history.txns.push(Txn {
            zxid,
            session: 0,
            xid: 0,
            kind: TxnKind::DeleteContainer(path.as_str().into()),
        });
        self.log.push((zxid, state));
    }

    fn expire(&mut self, client: usize) {
        let session = self.clients[client].session;
        let zxid = self.zxid();
        let before = &self.log[self.log.len() - 1].1;
        let state = model::end(before, session, zxid);
        self.fired.push(model::events_between(before, &state));
        self.log.push((zxid, state));
        let (xid, kind) = (0, TxnKind::Close);
        self.history.txns.push(Txn {
            zxid,
            session,
            xid,
            kind,
        });
        self.clients[client].gone = true;
        self.clients[client].lost_writes.clear();
        self.abandon_pending(client);
    }
}

/// Corrupts half of the histories, once or twice each.
pub fn half_corrupted(mut history: History, seed: u64) -> History {
    let mut dice = Dice(!seed);
    if dice.one_in(2) {
        for _ in 0..1 + dice.below(2) {
            corrupt::corrupt(&mut history, &mut dice);
        }
    }
    history
}

/// Shrinks a history by removing whole requests for as long as `disagree` holds.
pub fn shrunk(mut history: History, disagree: impl Fn(&History) -> bool) -> History {
    let mut index = 0;
    while index < history.records.len() {
        let mut less = history.clone();
        corrupt::forget_at(&mut less, index);
        if less.records.len() < history.records.len() && disagree(&less) {
            (history, index) = (less, 0);
        } else {
            index += 1;
        }
    }
    history
}
