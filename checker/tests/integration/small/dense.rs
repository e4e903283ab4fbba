//! Small histories in which a few nodes are created again and again, often within one multi, with
//! several indeterminate writes and Stats that show their effects.

use super::model::{self, State};
use crate::op;
use crate::rng::Rng;
use gamekeeper_checker::history::*;
use std::collections::{BTreeMap, VecDeque};

/// Number of sessions that lose requests. Two further sessions lose none.
const LOSSY_SESSIONS: usize = 3;

/// The session that performs the final reads.
const LAST: i64 = 6;

struct Dense {
    rng: Rng,
    now: u64,
    xid: i32,
    zxid: i64,
    log: Vec<(i64, State)>,
    history: History,
    /// The lost requests of each session, which may still take effect.
    unacked: BTreeMap<i64, VecDeque<Op>>,
    /// How many more requests may be lost.
    unacked_max: usize,
    /// The last state that a session has seen.
    seen: BTreeMap<i64, usize>,
    gone: Vec<i64>,
    ephemeral: bool,
}

/// A consistent history without the servers' log.
pub fn dense(seed: u64) -> History {
    let mut rng = Rng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
    let (state, start) = model::start();
    let mut dense = Dense {
        now: 0,
        xid: 0,
        zxid: model::START_ZXID,
        log: vec![(model::START_ZXID, state)],
        history: History::new(Header {
            start,
            ..Header::default()
        }),
        unacked: BTreeMap::new(),
        unacked_max: 2 + rng.below(4),
        seen: BTreeMap::new(),
        gone: Vec::new(),
        ephemeral: rng.one_in(4),
        rng,
    };
    for _ in 0..8 + dense.rng.below(10) {
        dense.step();
    }
    for path in ["/a", "/b", "/a/k"] {
        if dense.rng.one_in(2) {
            dense.read(LAST, path.into(), dense.log.len() - 1);
        }
    }
    dense.history
}

impl Dense {
    fn step(&mut self) {
        let lossy = 1 + self.rng.below(LOSSY_SESSIONS) as i64;
        let observer = 4 + self.rng.below(2) as i64;
        match self.rng.below(12) {
            0..=3 => self.lose(lossy),
            4..=6 => {
                let found = self.unacked.get_mut(&lossy).and_then(VecDeque::pop_front);
                if let Some(op) = found
                    && !self.rng.one_in(6)
                {
                    let _ = self.apply(lossy, &op);
                }
            }
            7 if self.ephemeral => self.end(lossy),
            7..=8 => self.ask(observer),
            9 => self.ask(lossy),
            _ => {
                let seen = self.seen.get(&observer).copied().unwrap_or(0);
                let at = seen + self.rng.below(self.log.len() - seen);
                let path = self.path();
                self.read(observer, path, at);
            }
        }
    }

    fn lose(&mut self, session: i64) {
        if self.unacked_max > 0 && !self.gone.contains(&session) {
            let op = self.likely_op(session, 3);
            self.invoke(session, &op);
            self.unacked_max -= 1;
            self.unacked.entry(session).or_default().push_back(op);
        }
    }

    fn end(&mut self, session: i64) {
        if !self.gone.contains(&session) && self.rng.one_in(2) {
            self.zxid += 1;
            let state = model::end(self.state(), session, self.zxid);
            self.log.push((self.zxid, state));
            self.unacked.remove(&session);
            self.gone.push(session);
        }
    }

    /// Performs a write that completes. The session's earlier lost requests can no longer take
    /// effect afterwards.
    fn ask(&mut self, session: i64) {
        if self.gone.contains(&session) {
            return;
        }
        let op = self.likely_op(session, 4);
        self.unacked.remove(&session);
        let xid = self.invoke(session, &op);
        let (zxid, result) = self.apply(session, &op);
        self.seen.insert(session, self.log.len() - 1);
        self.reply(session, xid, zxid, result);
    }

    fn read(&mut self, session: i64, path: Path, at: usize) {
        let watch = false;
        let op = match self.rng.below(4) {
            0 => Op::Children {
                path,
                watch,
                stat: true,
            },
            1 => Op::Get { path, watch },
            _ => Op::Exists { path, watch },
        };
        self.seen.insert(session, at);
        let xid = self.invoke(session, &op);
        let (zxid, state) = &self.log[at];
        let zxid = *zxid;
        let result = model::read(state, &op);
        self.reply(session, xid, zxid, result);
    }

    fn invoke(&mut self, session: i64, op: &Op) -> i32 {
        self.xid += 1;
        let xid = self.xid;
        let op = op.clone();
        self.report(session, Body::Invoke { session, xid, op });
        xid
    }

    fn reply(&mut self, session: i64, xid: i32, zxid: i64, result: Result<Reply, ErrorCode>) {
        self.report(session, Body::Return { xid, zxid, result });
    }

    fn report(&mut self, session: i64, body: Body) {
        self.now += 1;
        self.history.push(session as u32, self.now, body);
    }

    fn state(&self) -> &State {
        &self.log[self.log.len() - 1].1
    }

    /// Applies a write, occasionally skipping a zxid before it.
    fn apply(&mut self, session: i64, op: &Op) -> (i64, Result<Reply, ErrorCode>) {
        self.zxid += if self.rng.one_in(8) { 2 } else { 1 };
        let (state, result) = model::write(self.state(), op, session, self.zxid);
        self.log.push((self.zxid, state));
        (self.zxid, result)
    }

    fn fails(&self, op: &Op, session: i64) -> bool {
        model::is_failure(&model::write(self.state(), op, session, self.zxid + 1).1)
    }

    /// Generates a write, usually one that would succeed. Each attempt generates a multi with
    /// probability `multis` / 10.
    fn likely_op(&mut self, session: i64, multis: usize) -> Op {
        let mut op = self.op(multis);
        for _ in 0..5 {
            if self.fails(&op, session) && !self.rng.one_in(10) {
                op = self.op(multis);
            }
        }
        op
    }

    fn op(&mut self, multis: usize) -> Op {
        if self.rng.below(10) >= multis {
            return self.single();
        }
        let path = self.path();
        let delete = || op::delete(path.clone(), -1);
        let ops = match self.rng.below(6) {
            0 => vec![delete(), self.create(&path), self.set(&path)],
            1 => vec![self.set(&path), delete(), self.create(&path)],
            // Create two successive nodes at the same path in one transaction.
            2 => {
                let first = [self.create(&path), self.set(&path), delete()];
                let second = [self.create(&path), self.set(&path)];
                first.into_iter().chain(second).collect()
            }
            3 => vec![self.set(&path), self.set(&path)],
            _ => (0..2 + self.rng.below(2)).map(|_| self.single()).collect(),
        };
        Op::Multi { ops }
    }

    fn single(&mut self) -> Op {
        let path = self.path();
        match self.rng.below(8) {
            0..=2 => self.create(&path),
            3..=5 => self.set(&path),
            _ => op::delete(path, -1),
        }
    }

    fn path(&mut self) -> Path {
        ["/a", "/a/k", "/a/k", "/b", "/b"][self.rng.below(5)].into()
    }

    fn create(&mut self, path: &Path) -> Op {
        let sequential = self.rng.one_in(3);
        let numbered = ["/a/s-", "/b/s-"][self.rng.below(2)];
        Op::Create {
            path: if sequential {
                numbered.into()
            } else {
                path.clone()
            },
            data: Some("".into()),
            acl: Acl::open(),
            ephemeral: self.ephemeral && self.rng.one_in(2),
            server_deletion: None,
            sequential,
            stat: self.rng.one_in(2),
        }
    }

    fn set(&mut self, path: &Path) -> Op {
        Op::Set {
            path: path.clone(),
            data: Some(["", "", "x", "y"][self.rng.below(4)].into()),
            version: if self.rng.one_in(8) {
                self.rng.below(3) as i32
            } else {
                -1
            },
        }
    }
}
