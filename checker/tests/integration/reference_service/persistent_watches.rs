//! Persistent watches of the reference service, on the server and on the client.
//!
//! Since ZooKeeper 3.9, a connection can have a watch of each mode on one path. Earlier servers
//! keep only the most recent watch per path in each of their two tables, for data and for child
//! watches (`one_mode`). The oldest server versions also put recursive watches into the child table
//! (`recursive_in_child_table`).

use super::Client;
use gamekeeper_checker::history::*;
use std::collections::BTreeSet;

/// The persistent watches that the server holds.
#[derive(Default)]
pub struct Registered {
    data: BTreeSet<String>,
    child: BTreeSet<String>,
    recursive: BTreeSet<String>,
}

/// The persistent watches that the client knows of.
#[derive(Default)]
pub struct Wanted {
    pub persistent: BTreeSet<String>,
    pub recursive: BTreeSet<String>,
}

fn upwards(path: &str) -> Vec<String> {
    let mut all = vec!["/".to_string()];
    all.extend(
        path.match_indices('/')
            .skip(1)
            .map(|(at, _)| path[..at].to_string()),
    );
    all.push(path.to_string());
    all
}

impl Registered {
    /// True if one of these watches fires on the event.
    pub fn sees(&self, event: EventType, path: &str) -> bool {
        let node = || {
            self.data.contains(path)
                || upwards(path)
                    .into_iter()
                    .any(|path| self.recursive.contains(&path))
        };
        match event {
            EventType::NodeCreated | EventType::NodeDataChanged => node(),
            EventType::NodeDeleted => node() || self.child.contains(path),
            EventType::NodeChildrenChanged => self.child.contains(path),
        }
    }

    /// On servers with one mode per path, removes the watches that a one-shot watch replaces.
    pub fn replaced(&mut self, path: &str, children: bool, one_mode: bool) {
        if one_mode && children {
            self.child.remove(path);
        } else if one_mode {
            self.data.remove(path);
            self.recursive.remove(path);
        }
    }
}

impl Client {
    pub fn add_watch(
        &mut self,
        path: &str,
        mode: WatchMode,
        one_mode: bool,
        recursive_in_child_table: bool,
    ) {
        let own = || path.to_string();
        if one_mode {
            self.data_watches.remove(path);
            self.persistent.data.remove(path);
            self.persistent.recursive.remove(path);
        }
        if one_mode && (mode == WatchMode::Persistent || recursive_in_child_table) {
            self.child_watches.remove(path);
            self.persistent.child.remove(path);
        }
        match mode {
            WatchMode::Persistent => {
                self.persistent.data.insert(own());
                self.persistent.child.insert(own());
            }
            WatchMode::Recursive => drop(self.persistent.recursive.insert(own())),
        }
    }

    /// Executes an addWatch or removeWatches on the server.
    pub fn add_or_remove_watches(
        &mut self,
        op: &Op,
        one_mode: bool,
        recursive_in_child_table: bool,
    ) -> Result<Reply, ErrorCode> {
        let (path, kind) = match op {
            Op::AddWatch { path, mode } => {
                self.add_watch(path, *mode, one_mode, recursive_in_child_table);
                return Ok(Reply::Done);
            }
            Op::RemoveWatches { path, watches } => (&**path, *watches),
            _ => unreachable!("only addWatch and removeWatches are passed here"),
        };
        let mut data = false;
        let mut child = false;
        if matches!(kind, WatchKind::Any | WatchKind::Data) {
            data |= self.data_watches.remove(path);
        }
        if matches!(kind, WatchKind::Any | WatchKind::Children) {
            child |= self.child_watches.remove(path);
        }
        let all = kind == WatchKind::Any;
        if all || kind == WatchKind::Persistent || one_mode && kind == WatchKind::Data {
            data |= self.persistent.data.remove(path);
        }
        if all || kind == WatchKind::Persistent || one_mode && kind == WatchKind::Children {
            child |= self.persistent.child.remove(path);
        }
        if all || kind == WatchKind::Recursive || one_mode && kind == WatchKind::Data {
            data |= self.persistent.recursive.remove(path);
        }
        if data || child {
            Ok(Reply::Done)
        } else {
            Err(ErrorCode::NO_WATCHER)
        }
    }

    /// Updates the client's view after a successful addWatch or removeWatches.
    pub fn update_persistent(&mut self, op: &Op, one_mode: bool) {
        let own = &mut self.my_persistent;
        let (path, kind) = match op {
            Op::AddWatch { path, mode } => {
                match mode {
                    WatchMode::Persistent => own.persistent.insert(path.to_string()),
                    WatchMode::Recursive => own.recursive.insert(path.to_string()),
                };
                return;
            }
            Op::RemoveWatches { path, watches } => (&**path, *watches),
            _ => unreachable!("only addWatch and removeWatches are passed here"),
        };
        let all = one_mode || kind == WatchKind::Any;
        if all || kind == WatchKind::Data {
            self.my_data.remove(path);
            self.my_exist.remove(path);
        }
        if all || kind == WatchKind::Children {
            self.my_child.remove(path);
        }
        if all || kind == WatchKind::Persistent {
            own.persistent.remove(path);
        }
        if all || kind == WatchKind::Recursive {
            own.recursive.remove(path);
        }
    }
}

impl super::ReferenceService {
    /// Returns all watch events so far, in zxid order.
    pub fn events(&self) -> Vec<(i64, EventType, String)> {
        self.log
            .iter()
            .flat_map(|applied| {
                applied
                    .events
                    .iter()
                    .map(|(event, path, _)| (applied.zxid, *event, path.clone()))
            })
            .collect()
    }
}
