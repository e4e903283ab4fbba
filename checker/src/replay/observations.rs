//! Changes that clients saw, but that no completed request made.
//!
//! A Stat or a notification carries the zxid of a change. If no completed write has that zxid, it
//! must belong to an indeterminate write or a session end. What the client saw narrows the choice:
//! the path, the kind of change, the data and the version.

use super::prepared_history::{PreparedHistory, Request, Role};
use crate::history::{Body, EventType, Op, Path, Reply, Stat, Value};
use crate::model::{CONFIG, PathId, Paths, is_written_by_servers};
use rustc_hash::FxHashSet;
use std::collections::BTreeMap;

/// How many observations are kept for one zxid; more would add nothing.
const OBSERVATIONS_PER_ZXID_MAX: usize = 32;

/// What one client saw of such a change.
#[derive(Debug, Clone, Copy)]
pub struct Observation<'h> {
    /// The possible events; the change caused one of them.
    pub events: &'static [EventType],
    pub path: PathId,
    /// The record that shows it.
    pub record: u32,
    /// The version of the node after it, if known.
    pub version: Option<i32>,
    /// The data of the node after it, if known.
    pub data: Option<Option<&'h Value>>,
    /// The Stat of the node after it, if this was the last change of the node's children.
    pub left: Option<&'h Stat>,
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
pub type UnclaimedZxids<'h> = BTreeMap<i64, Vec<Observation<'h>>>;

/// Collects the changes that no completed request made.
pub fn collect<'h>(prepared: &PreparedHistory<'h>, paths: &mut Paths<'h>) -> UnclaimedZxids<'h> {
    let claimed: FxHashSet<i64> = prepared
        .requests
        .iter()
        .filter(|request| request.role == Role::Transaction)
        .map(|request| request.zxid)
        .collect();
    let mut collector = Collector {
        claimed,
        start: prepared.start_zxid,
        unclaimed: UnclaimedZxids::new(),
    };
    for request in &prepared.requests {
        each_stat(request, paths, |path, stat, data| {
            collector.stat(request.done, path, stat, data);
        });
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
                left: None,
            };
            collector.add(*zxid, seen);
        }
    }
    collector.unclaimed
}

struct Collector<'h> {
    claimed: FxHashSet<i64>,
    start: i64,
    unclaimed: UnclaimedZxids<'h>,
}

/// The data that came with a Stat, if the request read it.
type Bytes<'h> = Option<Option<&'h Value>>;

/// Visits every Stat in the response to a request.
fn each_stat<'h>(
    request: &Request<'h>,
    paths: &mut Paths<'h>,
    mut visit: impl FnMut(PathId, &'h Stat, Bytes<'h>),
) {
    for (op, reply) in each_part(request) {
        if let (Some(path), Some((stat, data))) = (op.path(), stat_of(reply)) {
            let path = made(reply).unwrap_or(path);
            // The servers change this node themselves.
            if **path == *CONFIG {
                continue;
            }
            let data = data.filter(|_| !is_written_by_servers(path));
            visit(paths.id(path), stat, data);
        }
    }
}

/// The operations that a completed request has executed, with their responses.
pub fn each_part<'h>(request: &Request<'h>) -> Vec<(&'h Op, &'h Reply)> {
    match (request.op, request.reply) {
        (Op::Multi { ops }, Some(Ok(Reply::Multi(results)))) => {
            let parts = ops.iter().zip(results);
            let parts = parts.map(|(op, result)| Some((op, result.as_ref().ok()?)));
            parts.collect::<Option<_>>().unwrap_or_default()
        }
        (op, Some(Ok(reply))) => vec![(op, reply)],
        (_, Some(Err(_)) | None) => Vec::new(),
    }
}

fn stat_of(reply: &Reply) -> Option<(&Stat, Bytes<'_>)> {
    match reply {
        Reply::Created { stat, .. }
        | Reply::Stat(stat)
        | Reply::NamesStat { stat, .. }
        | Reply::Acl { stat, .. } => Some((stat, None)),
        Reply::Data { data, stat } => Some((stat, Some(data.as_ref()))),
        Reply::Done | Reply::Path(_) | Reply::Names(_) | Reply::Multi(_) => None,
    }
}

impl<'h> Collector<'h> {
    fn stat(&mut self, record: u32, path: PathId, stat: &'h Stat, data: Option<Option<&'h Value>>) {
        let Stat {
            czxid,
            mzxid,
            pzxid,
            ..
        } = *stat;
        let seen = Observation {
            events: &[EventType::NodeDataChanged, EventType::NodeCreated],
            path,
            record,
            version: Some(stat.version),
            data,
            left: None,
        };
        self.add(mzxid, seen);
        let created = Observation {
            events: only(EventType::NodeCreated),
            version: None,
            data: data.filter(|_| czxid == mzxid),
            ..seen
        };
        self.add(czxid, created);
        if pzxid != czxid {
            let changed = Observation {
                events: only(EventType::NodeChildrenChanged),
                left: Some(stat),
                data: None,
                ..created
            };
            self.add(pzxid, changed);
        }
    }

    fn add(&mut self, zxid: i64, seen: Observation<'h>) {
        if zxid <= self.start || self.claimed.contains(&zxid) {
            return;
        }
        let list = self.unclaimed.entry(zxid).or_default();
        let known = list
            .iter_mut()
            .find(|known| known.events == seen.events && known.path == seen.path);
        if let Some(known) = known {
            // The first record is kept; later ones may add details.
            known.version = known.version.or(seen.version);
            known.data = known.data.or(seen.data);
            known.left = known.left.or(seen.left);
        } else if list.len() < OBSERVATIONS_PER_ZXID_MAX {
            list.push(seen);
        }
    }
}

/// The path that a completed create returned.
pub fn made(reply: &Reply) -> Option<&Path> {
    match reply {
        Reply::Path(path) | Reply::Created { path, .. } => Some(path),
        Reply::Done
        | Reply::Stat(_)
        | Reply::Data { .. }
        | Reply::Names(_)
        | Reply::NamesStat { .. }
        | Reply::Acl { .. }
        | Reply::Multi(_) => None,
    }
}
