//! The zxids at which clients saw each aspect of the state.
//!
//! If the replay has agreed with a response that shows an aspect, the cause of a later mismatch in
//! that aspect almost always lies after that response. The next response likewise suggests which
//! nodes the candidates in between create and delete.

use super::needed_changes::number_of;
use crate::history::{ErrorCode, EventType, Op, Reply};
use crate::model::{PathId, Paths};
use crate::replay::apply::{ItemKind, Replay};
use crate::replay::changes::{Aspect, child_list, create_counter, existence, node_state};
use crate::replay::observations::{Observation, each_part};
use crate::replay::prepared_history::Request;
use rustc_hash::{FxHashMap, FxHashSet};
use std::cell::OnceCell;

/// The length of the number in a sequential name.
const DIGITS: usize = 10;

/// Whether a node existed at a zxid.
#[derive(Clone, Copy)]
pub struct Presence {
    pub zxid: i64,
    pub exists: bool,
}

/// The number of a sequential node in the listing at a zxid.
pub struct Listed {
    pub zxid: i64,
    pub number: i64,
}

struct Listing<'h> {
    zxid: i64,
    reply: &'h Reply,
    /// Built on demand, because few listings follow a mismatch.
    children: OnceCell<Children<'h>>,
}

#[derive(Default)]
struct Children<'h> {
    names: FxHashSet<&'h str>,
    /// For the prefix of each sequential name, its number, or None if several names have the prefix.
    numbers: FxHashMap<&'h str, Option<i64>>,
}

impl<'h> Listing<'h> {
    fn children(&self) -> &Children<'h> {
        self.children.get_or_init(|| {
            let mut children = Children::default();
            if let Reply::Names(names) | Reply::NamesStat { names, .. } = self.reply {
                for name in names.iter() {
                    let name: &'h str = name;
                    children.names.insert(name);
                    if let Some(number) = number_of(name) {
                        children
                            .numbers
                            .entry(&name[..name.len() - DIGITS])
                            .and_modify(|known| *known = None)
                            .or_insert(Some(number));
                    }
                }
            }
            children
        })
    }
}

/// All lists are sorted by zxid.
#[derive(Default)]
pub struct Sightings<'h> {
    shown: FxHashMap<Aspect, Vec<i64>>,
    presence: FxHashMap<PathId, Vec<Presence>>,
    listings: FxHashMap<PathId, Vec<Listing<'h>>>,
    /// The prefix and the number of each sequential node that a completed write has created.
    completed: FxHashSet<(PathId, i64)>,
}

impl<'h> Sightings<'h> {
    pub fn of(replay: &mut Replay<'_, 'h>) -> Self {
        let mut sightings = Sightings::default();
        let paths = &mut replay.tree.paths;
        for &(zxid, item) in &replay.items {
            match item {
                ItemKind::Transaction(request) | ItemKind::Read(request) => {
                    sightings.add_response(replay.prepared.request(request), paths);
                }
                ItemKind::Unattributed(index) => {
                    for observation in &replay.unattributed[index as usize].1 {
                        sightings.add_observation(zxid, observation, paths);
                    }
                }
                ItemKind::Required(_) => {}
            }
        }
        sightings
    }

    fn add_response(&mut self, request: &Request<'h>, paths: &mut Paths<'h>) {
        let zxid = request.zxid;
        match (request.op, request.reply) {
            (Op::Create { .. }, Some(Err(ErrorCode::NODE_EXISTS))) => {
                self.see(request.path, zxid, true)
            }
            (Op::Create { .. } | Op::Multi { .. }, _) => {}
            // A delete needs a permission on the parent.
            (Op::Delete { .. }, Some(Err(ErrorCode::NO_AUTH))) => {}
            (_, Some(Err(code))) => self.see(request.path, zxid, *code != ErrorCode::NO_NODE),
            (_, _) => {}
        }
        for (op, reply) in each_part(request) {
            let Some(path) = reply.created_path().or(op.path()) else {
                continue;
            };
            let path = paths.id(path);
            match op {
                Op::Create { path: prefix, .. } => {
                    self.see_change(path, zxid, true, paths);
                    if let Some(number) = number_of(paths.name(path)) {
                        self.completed.insert((paths.id(prefix), number));
                    }
                }
                Op::Delete { .. } => self.see_change(path, zxid, false, paths),
                _ => {}
            }
            if reply.stat().is_some() {
                self.see(path, zxid, true);
                for aspect in [node_state, child_list, create_counter] {
                    self.show(aspect(path), zxid);
                }
            }
            if matches!(op, Op::Children { .. }) {
                let children = OnceCell::new();
                self.listings.entry(path).or_default().push(Listing {
                    zxid,
                    reply,
                    children,
                });
            }
        }
    }

    fn add_observation(&mut self, zxid: i64, observation: &Observation<'_>, paths: &Paths<'_>) {
        let path = observation.path;
        match observation.events {
            [EventType::NodeCreated] => self.see_change(path, zxid, true, paths),
            [EventType::NodeDeleted] => self.see_change(path, zxid, false, paths),
            _ => self.see(path, zxid, true),
        }
        if observation.version.is_some() {
            self.show(node_state(path), zxid);
        }
        if observation.parent_stat.is_some() {
            self.show(child_list(path), zxid);
            self.show(create_counter(path), zxid);
        }
    }

    /// Notes that the write at `zxid` created or deleted a node.
    fn see_change(&mut self, path: PathId, zxid: i64, exists: bool, paths: &Paths<'_>) {
        self.see(path, zxid - 1, !exists);
        self.see(path, zxid, exists);
        self.show(node_state(path), zxid);
        if exists && number_of(paths.name(path)).is_some() {
            self.show(create_counter(paths.parent(path)), zxid);
        }
    }

    fn see(&mut self, path: PathId, zxid: i64, exists: bool) {
        let list = self.presence.entry(path).or_default();
        if list.last().is_none_or(|last| last.zxid < zxid) {
            list.push(Presence { zxid, exists });
        }
    }

    fn show(&mut self, aspect: Aspect, zxid: i64) {
        self.shown.entry(aspect).or_default().push(zxid);
    }

    /// Returns the last zxid below `zxid` at which a client saw an aspect, or `i64::MIN`.
    pub fn last_before(&self, aspect: Aspect, zxid: i64, paths: &Paths<'_>) -> i64 {
        let path = aspect as PathId;
        if aspect != existence(path) {
            return last_below(self.shown.get(&aspect), zxid, |shown| *shown);
        }
        // A write also shows the state at the zxid before its own, but the replay has not yet agreed.
        let seen = last_below(self.presence.get(&path), zxid - 1, |seen| seen.zxid);
        let listings = self.listings.get(&paths.parent(path));
        seen.max(last_below(listings, zxid, |listing| listing.zxid))
    }

    /// Returns whether a node existed when a client next looked, at `zxid` or later.
    pub fn next_presence(&self, path: PathId, zxid: i64, paths: &Paths<'_>) -> Option<Presence> {
        let seen = first_from(self.presence.get(&path), zxid, |seen| seen.zxid).copied();
        let listed = self
            .next_listing(path, zxid, paths)
            .map(|listing| Presence {
                zxid: listing.zxid,
                exists: listing.children().names.contains(base_name(path, paths)),
            });
        seen.into_iter()
            .chain(listed)
            .min_by_key(|presence| presence.zxid)
    }

    /// Returns the number of the only sequential node with this prefix in the next listing, unless
    /// a completed write has created that node.
    pub fn next_number(&self, prefix: PathId, zxid: i64, paths: &Paths<'_>) -> Option<Listed> {
        let listing = self.next_listing(prefix, zxid, paths)?;
        let number = (*listing.children().numbers.get(base_name(prefix, paths))?)?;
        let zxid = listing.zxid;
        (!self.completed.contains(&(prefix, number))).then_some(Listed { zxid, number })
    }

    fn next_listing(&self, child: PathId, zxid: i64, paths: &Paths<'_>) -> Option<&Listing<'h>> {
        first_from(self.listings.get(&paths.parent(child)), zxid, |listing| {
            listing.zxid
        })
    }
}

fn base_name<'p>(path: PathId, paths: &'p Paths<'_>) -> &'p str {
    paths.name(path).rsplit('/').next().unwrap_or_default()
}

fn last_below<T>(list: Option<&Vec<T>>, zxid: i64, zxid_of: impl Fn(&T) -> i64) -> i64 {
    list.and_then(|list| list[..list.partition_point(|each| zxid_of(each) < zxid)].last())
        .map_or(i64::MIN, zxid_of)
}

fn first_from<T>(list: Option<&Vec<T>>, zxid: i64, zxid_of: impl Fn(&T) -> i64) -> Option<&T> {
    let list = list?;
    list.get(list.partition_point(|each| zxid_of(each) < zxid))
}
