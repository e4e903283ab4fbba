//! Changes that clients saw, but that no completed request made.
//!
//! A Stat or a notification carries the zxid of a change. If no completed write has that zxid, it
//! must belong to an indeterminate write or a session end. What the client saw narrows the choice:
//! the path, the kind of change, the data, the version and the owner.

use super::prepared_history::{PreparedHistory, Request, Role};
use crate::history::{Body, EventType, Op, Reply, Stat, Value};
use crate::model::{CONFIG, PathId, Paths, is_written_by_servers};
use rustc_hash::FxHashSet;
use std::collections::BTreeMap;

/// Maximum number of observations kept for one zxid. The limit bounds the work for a large multi.
const OBSERVATIONS_PER_ZXID_MAX: usize = 32;

/// What one client saw of a change that no completed request made.
#[derive(Debug, Clone, Copy)]
pub struct Observation<'h> {
    /// The possible events; the change caused one of them.
    pub events: &'static [EventType],
    pub path: PathId,
    /// The record that shows the change.
    pub record: u32,
    /// The version of the node after the change, if known.
    pub version: Option<i32>,
    /// The data of the node after the change, if known.
    pub data: Option<Option<&'h Value>>,
    /// The `ephemeralOwner` of the node, if the change created it.
    pub owner: Option<i64>,
    /// The Stat of the node, if the change was the most recent create or delete of one of its
    /// children.
    pub parent_stat: Option<&'h Stat>,
}

fn only(event: EventType) -> &'static [EventType] {
    match event {
        EventType::NodeCreated => &[EventType::NodeCreated],
        EventType::NodeDeleted => &[EventType::NodeDeleted],
        EventType::NodeDataChanged => &[EventType::NodeDataChanged],
        EventType::NodeChildrenChanged => &[EventType::NodeChildrenChanged],
    }
}

/// The observations by zxid.
pub type UnattributedZxids<'h> = BTreeMap<i64, Vec<Observation<'h>>>;

/// Collects the changes that no completed request made.
pub fn collect<'h>(prepared: &PreparedHistory<'h>, paths: &mut Paths<'h>) -> UnattributedZxids<'h> {
    let writes = prepared.with_role(Role::Transaction);
    let mut collector = Collector {
        claimed: writes.map(|request| request.zxid).collect(),
        start: prepared.start_zxid,
        unattributed: UnattributedZxids::new(),
    };
    for request in &prepared.requests {
        for (op, reply) in each_part(request) {
            let (Some(path), Some(stat)) = (op.path(), reply.stat()) else {
                continue;
            };
            let path = reply.created_path().unwrap_or(path);
            let data = match reply {
                Reply::Data { data, .. } if !is_written_by_servers(path) => Some(data.as_ref()),
                _ => None,
            };
            // The servers change the configuration node without a client request.
            if **path != *CONFIG {
                collector.stat(request.done, paths.id(path), stat, data);
            }
        }
    }
    for (index, record) in prepared.history.records.iter().enumerate() {
        if let Body::Notify { zxid, event, path } = &record.body
            && *zxid > 0
            && **path != *CONFIG
        {
            let path = paths.id(path);
            let seen = Observation {
                events: only(*event),
                path,
                record: index as u32,
                version: None,
                data: None,
                owner: None,
                parent_stat: None,
            };
            collector.add(*zxid, seen);
        }
    }
    collector.unattributed
}

struct Collector<'h> {
    claimed: FxHashSet<i64>,
    start: i64,
    unattributed: UnattributedZxids<'h>,
}

/// The operations that a completed request has executed, with their responses.
pub fn each_part<'h>(request: &Request<'h>) -> Vec<(&'h Op, &'h Reply)> {
    match (request.op, request.reply) {
        (Op::Multi { ops }, Some(Ok(Reply::Multi(results)))) => ops
            .iter()
            .zip(results)
            .map(|(op, result)| Some((op, result.as_ref().ok()?)))
            .collect::<Option<_>>()
            .unwrap_or_default(),
        (op, Some(Ok(reply))) => vec![(op, reply)],
        (_, Some(Err(_)) | None) => Vec::new(),
    }
}

impl<'h> Collector<'h> {
    fn stat(&mut self, record: u32, path: PathId, stat: &'h Stat, data: Option<Option<&'h Value>>) {
        let czxid = stat.czxid;
        let mzxid = stat.mzxid;
        let pzxid = stat.pzxid;
        let seen = Observation {
            events: &[EventType::NodeDataChanged, EventType::NodeCreated],
            path,
            record,
            version: Some(stat.version),
            data,
            owner: None,
            parent_stat: None,
        };
        self.add(mzxid, seen);
        let created = Observation {
            events: only(EventType::NodeCreated),
            version: None,
            data: if czxid == mzxid { data } else { None },
            owner: Some(stat.ephemeral_owner),
            ..seen
        };
        self.add(czxid, created);
        if pzxid != czxid {
            let changed = Observation {
                events: only(EventType::NodeChildrenChanged),
                parent_stat: Some(stat),
                data: None,
                owner: None,
                ..created
            };
            self.add(pzxid, changed);
        }
    }

    fn add(&mut self, zxid: i64, seen: Observation<'h>) {
        if zxid <= self.start || self.claimed.contains(&zxid) {
            return;
        }
        let list = self.unattributed.entry(zxid).or_default();
        let known = list
            .iter_mut()
            .find(|known| known.events == seen.events && known.path == seen.path);
        if let Some(known) = known {
            // Keep the first observation, and fill in its missing details from later ones.
            known.version = known.version.or(seen.version);
            known.data = known.data.or(seen.data);
            known.owner = known.owner.or(seen.owner);
            known.parent_stat = known.parent_stat.or(seen.parent_stat);
        } else if list.len() < OBSERVATIONS_PER_ZXID_MAX {
            list.push(seen);
        }
    }
}
