//! Generates small random histories that are consistent by construction. They have a few sessions
//! and paths, and may have lost replies and session ends.

pub mod corrupt;
pub mod dense;
pub mod model;

pub use crate::rng::Rng;
use gamekeeper_checker::history::*;
use model::State;
use std::collections::VecDeque;

struct Pending {
    xid: i32,
    op: Op,
    done: Option<(i64, Result<Reply, ErrorCode>)>,
}

#[derive(Default)]
struct Client {
    session: i64,
    pending: VecDeque<Pending>,
    /// Lost requests that may still take effect.
    unacked_writes: VecDeque<(i32, Op)>,
    position: usize,
    gone: bool,
}

struct World {
    rng: Rng,
    now: u64,
    log: Vec<(i64, State)>,
    clients: Vec<Client>,
    history: History,
    xid: i32,
    value: u32,
    lossy: bool,
    ephemeral: bool,
}

/// Generates a consistent history of at most `requests_max` requests, together with the servers'
/// log.
pub fn valid(seed: u64, requests_max: usize) -> History {
    let mut rng = Rng(seed);
    let (state, start) = model::start();
    let header = Header {
        start,
        ..Header::default()
    };
    let client = |session| Client {
        session,
        ..Client::default()
    };
    let clients = 3 + rng.below(3);
    let mut world = World {
        now: 1,
        log: vec![(model::START_ZXID, state)],
        clients: (1..=clients as i64).map(client).collect(),
        history: History::new(header),
        xid: 0,
        value: 0,
        lossy: !rng.one_in(3),
        ephemeral: rng.one_in(3),
        rng,
    };
    let requests = 3 + world.rng.below(requests_max - 2);
    while world.xid < requests as i32 {
        world.step(true);
    }
    for _ in 0..200 {
        world.step(false);
    }
    world.history
}

impl World {
    fn step(&mut self, may_ask: bool) {
        self.now += self.rng.below(3) as u64;
        let client = self.rng.below(self.clients.len());
        if self.clients[client].gone {
            if self.clients.iter().all(|client| client.gone) {
                self.xid = i32::MAX;
            }
            return;
        }
        match self.rng.below(24) {
            0..=8 if may_ask => self.ask(client),
            9..=15 => self.serve(client),
            16..=21 => self.reply(client),
            22 if self.lossy => self.lose(client),
            23 if self.ephemeral && self.rng.one_in(4) => self.expire(client),
            _ => self.apply_unacked_write(client),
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
        let xid = self.xid;
        let session = self.clients[client].session;
        self.clients[client].pending.push_back(Pending {
            xid,
            op: op.clone(),
            done: None,
        });
        self.record(client, Body::Invoke { session, xid, op });
    }

    fn path(&mut self) -> Path {
        ["/a", "/a", "/a/k", "/b"][self.rng.below(4)].into()
    }

    fn op(&mut self) -> Op {
        let path = self.path();
        let stat = self.rng.one_in(2);
        let watch = false;
        match self.rng.below(20) {
            0..=3 => Op::Get { path, watch },
            4..=5 => Op::Exists { path, watch },
            6..=7 => Op::Children { path, watch, stat },
            8 => Op::Sync { path },
            9 if self.ephemeral && self.rng.one_in(2) => Op::Close,
            9..=10 => Op::Multi {
                ops: (0..1 + self.rng.below(2)).map(|_| self.single()).collect(),
            },
            _ => match self.single() {
                Op::Check { path, version } => Op::Delete { path, version },
                op => op,
            },
        }
    }

    fn single(&mut self) -> Op {
        let path = self.path();
        let version = [-1, -1, 0, 1][self.rng.below(4)];
        self.value += 1;
        let data = Some(Value::from(format!("{}", self.value % 5).as_str()));
        match self.rng.below(8) {
            0..=2 => {
                let sequential = self.rng.one_in(4);
                let path = if sequential { "/a/s-".into() } else { path };
                Op::Create {
                    path,
                    data,
                    acl: Acl::open(),
                    ephemeral: self.ephemeral && self.rng.one_in(2),
                    server_deletion: None,
                    sequential,
                    stat: self.rng.one_in(2),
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
        match self.rng.below(20) {
            0 => ((last >> 32) + 1) << 32 | 1,
            1..=3 => last + 2,
            _ => last + 1,
        }
    }

    fn transact(&mut self, session: i64, xid: i32, op: &Op) -> (i64, Result<Reply, ErrorCode>) {
        let zxid = self.zxid();
        let before = &self.log[self.log.len() - 1].1;
        let (state, result) = model::write(before, op, session, zxid);
        let kind = match (op, model::is_failure(&result)) {
            (Op::Close, _) => TxnKind::Close,
            (_, true) => TxnKind::Rejected,
            (_, false) => TxnKind::Write,
        };
        self.log.push((zxid, state));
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
        let xid = me.pending[number].xid;
        let op = me.pending[number].op.clone();
        let session = me.session;
        let done = if op.is_transaction() {
            // Requests sent on an older connection are rejected from here on.
            me.unacked_writes.clear();
            let done = self.transact(session, xid, &op);
            self.clients[client].position = self.log.len() - 1;
            done
        } else {
            let reach = head - me.position;
            let by = match op {
                Op::Sync { .. } => reach,
                _ => self.rng.below(reach + 1),
            };
            let me = &mut self.clients[client];
            me.position += by;
            let (zxid, state) = &self.log[me.position];
            (*zxid, model::read(state, &op))
        };
        self.clients[client].pending[number].done = Some(done);
    }

    fn reply(&mut self, client: usize) {
        let me = &mut self.clients[client];
        let first = me.pending.pop_front_if(|pending| pending.done.is_some());
        let Some(Pending { xid, op, done }) = first else {
            return;
        };
        let (zxid, result) = done.expect("the request has been served");
        me.gone |= op == Op::Close;
        let gone = me.gone;
        self.record(client, Body::Return { xid, zxid, result });
        if gone {
            self.abandon_pending(client);
        }
    }

    fn lose(&mut self, client: usize) {
        let me = &mut self.clients[client];
        let late: Vec<(i32, Op)> = me
            .pending
            .iter()
            .filter(|pending| pending.done.is_none())
            .filter(|pending| pending.op.is_transaction() && pending.op != Op::Close)
            .map(|pending| (pending.xid, pending.op.clone()))
            .collect();
        me.unacked_writes.extend(late);
        me.gone |= me.pending.iter().any(|pending| pending.op == Op::Close);
        self.abandon_pending(client);
    }

    fn abandon_pending(&mut self, client: usize) {
        for Pending { xid, .. } in std::mem::take(&mut self.clients[client].pending) {
            self.record(client, Body::Indeterminate { xid });
        }
    }

    fn apply_unacked_write(&mut self, client: usize) {
        let session = self.clients[client].session;
        if let Some((xid, op)) = self.clients[client].unacked_writes.pop_front() {
            // No client receives the response.
            let _ = self.transact(session, xid, &op);
        }
    }

    fn expire(&mut self, client: usize) {
        let session = self.clients[client].session;
        let zxid = self.zxid();
        let before = &self.log[self.log.len() - 1].1;
        let state = model::end(before, session, zxid);
        self.log.push((zxid, state));
        let xid = 0;
        let kind = TxnKind::Close;
        self.history.txns.push(Txn {
            zxid,
            session,
            xid,
            kind,
        });
        self.clients[client].gone = true;
        self.clients[client].unacked_writes.clear();
        self.abandon_pending(client);
    }
}

/// Corrupts half of the histories, once or twice each.
pub fn half_corrupted(mut history: History, seed: u64) -> History {
    let mut rng = Rng(!seed);
    if rng.one_in(2) {
        for _ in 0..1 + rng.below(2) {
            corrupt::corrupt(&mut history, &mut rng);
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
            history = less;
            index = 0;
        } else {
            index += 1;
        }
    }
    history
}
