//! The watches of a session, so that they can be registered again after a reconnect.
//!
//! A watch is added when the reply to its request arrives. A one-shot watch is removed by its
//! event, exactly as on the server, where a data watch and an exist watch on the same path are one
//! entry. Callbacks are up to the application.
//!
//! In ZooKeeper: `ZooKeeper.ZKWatchManager`.

use crate::limits::SET_WATCHES_BYTES_MAX;
use gamekeeper_protocol::{
    AddWatchMode, ErrorCode, EventType, ReadRequest, Request, Response, WatcherType,
};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The lists of a setWatches request.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct WatchLists {
    /// Set by getData, or by exists on a node that existed.
    pub data: Vec<Arc<str>>,
    /// Set by exists on a node that did not exist.
    pub exist: Vec<Arc<str>>,
    /// Set by getChildren.
    pub child: Vec<Arc<str>>,
    /// Set by addWatch.
    pub persistent: Vec<Arc<str>>,
    /// Set by addWatch in recursive mode, which also covers all descendants.
    pub recursive: Vec<Arc<str>>,
}

impl WatchLists {
    /// Number of paths.
    pub fn len(&self) -> usize {
        self.data.len()
            + self.exist.len()
            + self.child.len()
            + self.persistent.len()
            + self.recursive.len()
    }

    /// True if no list has a path, so that there is nothing to restore.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// The paths on which the server holds a watch for this session, by kind of watch.
#[derive(Clone, Debug, Default)]
pub(super) struct ActiveWatches {
    data: BTreeSet<Arc<str>>,
    exist: BTreeSet<Arc<str>>,
    child: BTreeSet<Arc<str>>,
    persistent: BTreeSet<Arc<str>>,
    recursive: BTreeSet<Arc<str>>,
}

impl ActiveWatches {
    /// Updates the watches after a reply, mirroring what the server did.
    pub(super) fn on_reply(&mut self, request: &Request, result: &Result<Response, ErrorCode>) {
        let (list, path) = match (request, result) {
            (Request::Read(ReadRequest::Exists(r) | ReadRequest::GetData(r)), Ok(_)) if r.watch => {
                (&mut self.data, &r.path)
            }
            (Request::Read(ReadRequest::Exists(r)), Err(ErrorCode::NoNode)) if r.watch => {
                (&mut self.exist, &r.path)
            }
            (Request::Read(ReadRequest::GetChildren(r) | ReadRequest::GetChildren2(r)), Ok(_))
                if r.watch =>
            {
                (&mut self.child, &r.path)
            }
            (Request::Read(ReadRequest::AddWatch { path, mode }), Ok(_)) => match mode {
                AddWatchMode::Persistent => (&mut self.persistent, path),
                AddWatchMode::PersistentRecursive => (&mut self.recursive, path),
            },
            (Request::Read(ReadRequest::RemoveWatches { path, kind }), Ok(_)) => {
                return self.remove(path, *kind);
            }
            _ => return,
        };
        list.insert(path.clone());
    }

    fn remove(&mut self, path: &str, kind: WatcherType) {
        for (list, of) in [
            (&mut self.data, WatcherType::Data),
            (&mut self.exist, WatcherType::Data),
            (&mut self.child, WatcherType::Children),
            (&mut self.persistent, WatcherType::Persistent),
            (&mut self.recursive, WatcherType::PersistentRecursive),
        ] {
            if kind == of || kind == WatcherType::Any {
                list.remove(path);
            }
        }
    }

    /// Removes the one-shot watches that an event has fired. Persistent watches remain.
    pub(super) fn on_event(&mut self, kind: EventType, path: &str) {
        let (node, children) = match kind {
            EventType::NodeCreated | EventType::NodeDataChanged => (true, false),
            EventType::NodeChildrenChanged => (false, true),
            EventType::NodeDeleted => (true, true),
        };
        if node {
            self.data.remove(path);
            self.exist.remove(path);
        }
        if children {
            self.child.remove(path);
        }
    }

    /// All watches, split into lists of limited size, in a fixed order. A path longer than the
    /// limit gets a list of its own.
    pub(super) fn batches(&self) -> Vec<WatchLists> {
        let mut batches = Vec::new();
        let mut current = WatchLists::default();
        let mut bytes = 0;
        let mut add = |path: &Arc<str>, pick: fn(&mut WatchLists) -> &mut Vec<Arc<str>>| {
            let cost = path.len() + 4;
            if bytes + cost > SET_WATCHES_BYTES_MAX && !current.is_empty() {
                batches.push(std::mem::take(&mut current));
                bytes = 0;
            }
            bytes += cost;
            pick(&mut current).push(path.clone());
        };
        for path in &self.data {
            add(path, |lists| &mut lists.data);
        }
        for path in &self.exist {
            add(path, |lists| &mut lists.exist);
        }
        for path in &self.child {
            add(path, |lists| &mut lists.child);
        }
        for path in &self.persistent {
            add(path, |lists| &mut lists.persistent);
        }
        for path in &self.recursive {
            add(path, |lists| &mut lists.recursive);
        }
        if !current.is_empty() {
            batches.push(current);
        }
        batches
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exists(path: &str) -> Request {
        Request::exists(path, true)
    }

    #[test]
    fn exists_sets_an_exist_watch_on_no_node_but_not_on_other_errors() {
        let mut watches = ActiveWatches::default();
        watches.on_reply(&exists("/a"), &Err(ErrorCode::NoNode));
        watches.on_reply(&exists("/b"), &Err(ErrorCode::NoAuth));
        let lists = watches.batches();
        assert_eq!(lists.len(), 1);
        assert_eq!(*lists[0].exist[0], *"/a");
        assert_eq!(lists[0].len(), 1);
    }

    #[test]
    fn deletion_removes_all_watches_of_the_path_and_a_data_change_keeps_child_watches() {
        let full = ActiveWatches {
            data: BTreeSet::from(["/a".into()]),
            child: BTreeSet::from(["/a".into(), "/b".into()]),
            ..ActiveWatches::default()
        };
        let mut watches = full.clone();
        watches.on_event(EventType::NodeDeleted, "/a");
        assert_eq!(*watches.batches()[0].child[0], *"/b");
        assert_eq!(watches.batches()[0].len(), 1);
        let mut watches = full;
        watches.on_event(EventType::NodeDataChanged, "/a");
        assert_eq!(watches.batches()[0].child.len(), 2);
        assert_eq!(watches.batches()[0].len(), 2);
    }

    #[test]
    fn persistent_watches_stay_until_they_are_removed() {
        let mut watches = ActiveWatches::default();
        let path: Arc<str> = "/a".into();
        for mode in [AddWatchMode::Persistent, AddWatchMode::PersistentRecursive] {
            let path = path.clone();
            watches.on_reply(
                &Request::Read(ReadRequest::AddWatch { path, mode }),
                &Ok(Response::AddWatch),
            );
        }
        watches.on_event(EventType::NodeDeleted, &path);
        let lists = WatchLists {
            persistent: vec![path.clone()],
            recursive: vec![path.clone()],
            ..WatchLists::default()
        };
        assert_eq!(watches.batches(), vec![lists.clone()]);
        let mut remove = |kind, result: Result<Response, ErrorCode>| {
            let path = path.clone();
            watches.on_reply(
                &Request::Read(ReadRequest::RemoveWatches { path, kind }),
                &result,
            );
            watches.batches()
        };
        let rejected = remove(WatcherType::Any, Err(ErrorCode::NoWatcher));
        assert_eq!(rejected, vec![lists.clone()]);
        assert_eq!(remove(WatcherType::Data, Ok(Response::Empty)), [lists]);
        let left = remove(WatcherType::Persistent, Ok(Response::Empty));
        assert_eq!((left[0].len(), left[0].recursive.len()), (1, 1));
        assert_eq!(remove(WatcherType::Any, Ok(Response::Empty)), []);
    }

    #[test]
    fn batches_are_limited_and_complete() {
        let mut watches = ActiveWatches::default();
        for i in 0..3000 {
            watches.data.insert(format!("/{i:0>100}").into());
            watches.child.insert(format!("/{i:0>100}").into());
        }
        let batches = watches.batches();
        assert!(batches.len() > 4);
        for lists in &batches {
            let bytes: usize = [&lists.data, &lists.exist, &lists.child]
                .iter()
                .flat_map(|l| l.iter())
                .map(|p| p.len() + 4)
                .sum();
            assert!(bytes <= SET_WATCHES_BYTES_MAX);
        }
        assert_eq!(batches.iter().map(WatchLists::len).sum::<usize>(), 6000);
    }
}
