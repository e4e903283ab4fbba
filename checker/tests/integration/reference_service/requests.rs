//! Random requests for the clients of the reference service.

use super::{Pending, ReferenceService};
use gamekeeper_checker::history::*;

impl ReferenceService {
    pub(super) fn path(&mut self) -> String {
        let top = self.rng.below(self.workload.paths);
        match self.rng.below(3) {
            0 => format!("/n{top}/c{}", self.rng.below(3)),
            _ => format!("/n{top}"),
        }
    }

    pub(super) fn fresh_value(&mut self) -> Option<Value> {
        self.value += 1;
        match self.rng.below(12) {
            0 => None,
            1 => Some("same".into()),
            _ => Some(Value::from(format!("v{}", self.value).as_str())),
        }
    }

    pub(super) fn acl(&mut self, client: usize) -> std::sync::Arc<[Acl]> {
        match &self.clients[client].identity {
            Some(_) if self.rng.one_in(12) => [Acl::new(31, "auth", "")].into(),
            _ => Acl::open(),
        }
    }

    pub(super) fn write_op(&mut self, client: usize, inside: bool) -> Op {
        let path: Path = self.path().as_str().into();
        let version = match self.rng.below(3) {
            0 => self.rng.below(4) as i32,
            _ => -1,
        };
        match self.rng.below(if inside { 8 } else { 9 }) {
            0..=2 => {
                let ephemeral = self.rng.one_in(3);
                let sequential = self.workload.sequential && self.rng.one_in(3);
                let path = if sequential {
                    format!("{path}/s-").as_str().into()
                } else {
                    path
                };
                let acl = self.acl(client);
                let stat = self.rng.one_in(2) && !inside;
                Op::Create {
                    path,
                    data: self.fresh_value(),
                    acl,
                    ephemeral,
                    server_deletion: None,
                    sequential,
                    stat,
                }
            }
            3..=5 => Op::Set {
                path,
                data: self.fresh_value(),
                version,
            },
            6 => Op::Delete { path, version },
            7 if inside => Op::Check { path, version },
            7 => {
                let count = self.rng.below(4);
                Op::Multi {
                    ops: (0..count).map(|_| self.write_op(client, true)).collect(),
                }
            }
            _ => Op::SetAcl {
                path,
                acl: self.acl(client),
                version: -1,
            },
        }
    }

    pub(super) fn read_op(&mut self) -> Op {
        if self.workload.persistent_one_in > 0 && self.rng.one_in(self.workload.persistent_one_in) {
            return self.persistent_op();
        }
        let path: Path = self.path().as_str().into();
        let watch = self.workload.watches > 0 && self.rng.one_in(self.workload.watches);
        match self.rng.below(10) {
            0..=2 => Op::Get { path, watch },
            3..=5 => Op::Exists { path, watch },
            6..=7 => Op::Children {
                path,
                watch,
                stat: self.rng.one_in(2),
            },
            8 => Op::GetAcl { path },
            _ => Op::Sync { path },
        }
    }

    fn persistent_op(&mut self) -> Op {
        let path: Path = match self.rng.below(6) {
            0 => "/".into(),
            _ => self.path().as_str().into(),
        };
        let kinds = if self.workload.notify_zxid { 5 } else { 3 };
        match self.rng.below(4) {
            0 => Op::RemoveWatches {
                path,
                watches: WatchKind::of_number(1 + self.rng.below(kinds) as i32).unwrap(),
            },
            1 => Op::AddWatch {
                path,
                mode: WatchMode::Recursive,
            },
            _ => Op::AddWatch {
                path,
                mode: WatchMode::Persistent,
            },
        }
    }

    pub(super) fn invoke(&mut self, client: usize) {
        if self.clients[client].pending.len() >= 4 || self.clients[client].closing {
            return;
        }
        let op = match self.rng.below(40) {
            choice if choice < self.workload.closes => Op::Close,
            0..=19 => self.write_op(client, false),
            _ => self.read_op(),
        };
        self.send(client, op);
    }

    pub(super) fn send(&mut self, client: usize, op: Op) {
        let me = &mut self.clients[client];
        me.xid += 1;
        me.closing = op == Op::Close;
        me.last_sent = self.now;
        let session = me.session;
        let xid = me.xid;
        me.pending.push_back(Pending {
            xid,
            op: op.clone(),
            completed: false,
        });
        self.record(client, Body::Invoke { session, xid, op });
    }
}
