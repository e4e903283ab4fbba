//! A tree of a few nodes without ACLs, copied at every step. The small histories are generated with
//! it, and the enumerator replays them with it; it shares no code with the checker.

use gamekeeper_checker::history::*;
use std::collections::BTreeMap;

/// One node. `stat.cversion` is valid only in the Stat that `shown` returns.
#[derive(Clone, Debug, PartialEq)]
pub struct Leaf {
    data: Option<Value>,
    stat: Stat,
    creates: i32,
    server_deletion: Option<ServerDeletion>,
}

/// All nodes by path.
pub type State = BTreeMap<String, Leaf>;

/// The last transaction before every small history.
pub const START_ZXID: i64 = 4;

/// Returns the start state, in which `/a` has the given `server_deletion`.
pub fn start_with(server_deletion: Option<ServerDeletion>) -> (State, Start) {
    let mut state = State::new();
    let leaf = |data: &str, zxid: i64, children: i32| Leaf {
        data: Some(data.into()),
        stat: Stat {
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            num_children: children,
            data_length: data.len() as i32,
            ..Stat::default()
        },
        creates: children,
        server_deletion: None,
    };
    let mut nodes = Vec::new();
    let a = Leaf {
        server_deletion,
        ..leaf("0", 4, 0)
    };
    for (path, leaf) in [("/", leaf("", 0, 2)), ("/a", a)] {
        nodes.push(StartNode {
            path: path.into(),
            data: leaf.data.clone(),
            stat: shown(&leaf),
            acl: Vec::new(),
            server_deletion: leaf.server_deletion,
        });
        state.insert(path.into(), leaf);
    }
    (
        state,
        Start::Nodes {
            zxid: START_ZXID,
            nodes,
        },
    )
}

fn shown(leaf: &Leaf) -> Stat {
    let cversion = 2 * leaf.creates - leaf.stat.num_children;
    Stat {
        cversion,
        ..leaf.stat
    }
}

fn parent_of(path: &str) -> String {
    match path.rfind('/') {
        Some(0) | None => "/".into(),
        Some(slash) => path[..slash].into(),
    }
}

/// Returns the state after a transaction, and its response. A failed multi returns the errors of
/// its parts. A failed write changes nothing.
pub fn write(state: &State, op: &Op, session: i64, zxid: i64) -> (State, Result<Reply, ErrorCode>) {
    let mut after = state.clone();
    let result = match op {
        Op::Multi { ops } => {
            let mut results = Vec::new();
            for op in ops {
                match single(&mut after, op, session, zxid) {
                    Ok(reply) => results.push(Ok(reply)),
                    Err(code) => {
                        results = vec![Err(ErrorCode::OK); results.len()];
                        results.push(Err(code));
                        results.resize(ops.len(), Err(ErrorCode::RUNTIME_INCONSISTENCY));
                        return (state.clone(), Ok(Reply::Multi(results)));
                    }
                }
            }
            Ok(Reply::Multi(results))
        }
        Op::Close => {
            after = end(state, session, zxid);
            Ok(Reply::Done)
        }
        op => single(&mut after, op, session, zxid),
    };
    match result {
        Ok(_) => (after, result),
        Err(_) => (state.clone(), result),
    }
}

/// Returns the events that a write would fire, in order; none if it fails.
pub fn events(state: &State, op: &Op, session: i64, zxid: i64) -> Vec<(EventType, String)> {
    let (after, result) = write(state, op, session, zxid);
    match (op, result) {
        (Op::Multi { ops }, Ok(Reply::Multi(results))) if results.iter().all(Result::is_ok) => {
            let mut state = state.clone();
            let mut all = Vec::new();
            for op in ops {
                let (after, _) = write(&state, op, session, zxid);
                all.extend(events_between(&state, &after));
                state = after;
            }
            all
        }
        _ => events_between(state, &after),
    }
}

/// Returns the events that fire when `before` becomes `after` in one step.
pub fn events_between(before: &State, after: &State) -> Vec<(EventType, String)> {
    let mut events = Vec::new();
    let paths: std::collections::BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    for path in paths {
        let mut fire = |event| events.push((event, path.clone()));
        match (before.get(path), after.get(path)) {
            (None, Some(_)) => fire(EventType::NodeCreated),
            (Some(_), None) => fire(EventType::NodeDeleted),
            (Some(old), Some(new)) => {
                if old.stat.version != new.stat.version {
                    fire(EventType::NodeDataChanged);
                }
                let children = |leaf: &Leaf| (leaf.creates, leaf.stat.num_children);
                if children(old) != children(new) {
                    fire(EventType::NodeChildrenChanged);
                }
            }
            (None, None) => {}
        }
    }
    events
}

fn single(state: &mut State, op: &Op, session: i64, zxid: i64) -> Result<Reply, ErrorCode> {
    let path = op.path().expect("single writes have a path").to_string();
    let parent = parent_of(&path);
    let version_of = |state: &State, wanted: i32| match state.get(&path) {
        None => Err(ErrorCode::NO_NODE),
        Some(leaf) if wanted != -1 && wanted != leaf.stat.version => Err(ErrorCode::BAD_VERSION),
        Some(_) => Ok(()),
    };
    match op {
        Op::Create {
            data,
            ephemeral,
            server_deletion,
            sequential,
            stat: with_stat,
            ..
        } => {
            let above = state.get(&parent).ok_or(ErrorCode::NO_NODE)?;
            let path = match sequential {
                true => format!("{path}{:010}", above.creates),
                false => path,
            };
            if state.contains_key(&path) {
                return Err(ErrorCode::NODE_EXISTS);
            }
            if above.stat.ephemeral_owner != 0 {
                return Err(ErrorCode::NO_CHILDREN_FOR_EPHEMERALS);
            }
            let stat = Stat {
                czxid: zxid,
                mzxid: zxid,
                pzxid: zxid,
                ephemeral_owner: if *ephemeral { session } else { 0 },
                data_length: data.as_ref().map_or(0, |data| data.bytes().len() as i32),
                ..Stat::default()
            };
            state.insert(
                path.clone(),
                Leaf {
                    data: data.clone(),
                    stat,
                    creates: 0,
                    server_deletion: *server_deletion,
                },
            );
            let above = state.get_mut(&parent).expect("found above");
            above.creates += 1;
            above.stat.num_children += 1;
            above.stat.pzxid = zxid;
            let path = path.as_str().into();
            Ok(match with_stat {
                true => Reply::Created { path, stat },
                false => Reply::Path(path),
            })
        }
        Op::Delete { version, .. } => {
            version_of(state, *version)?;
            if state[&path].stat.num_children > 0 {
                return Err(ErrorCode::NOT_EMPTY);
            }
            remove(state, &path, zxid);
            Ok(Reply::Done)
        }
        Op::Set { data, version, .. } => {
            version_of(state, *version)?;
            let leaf = state.get_mut(&path).expect("checked by version_of");
            leaf.data = data.clone();
            leaf.stat.data_length = data.as_ref().map_or(0, |data| data.bytes().len() as i32);
            leaf.stat.version += 1;
            leaf.stat.mzxid = zxid;
            Ok(Reply::Stat(shown(leaf)))
        }
        Op::Check { version, .. } => version_of(state, *version).map(|()| Reply::Done),
        other => unreachable!("{other:?} is not a single write used in small histories"),
    }
}

fn remove(state: &mut State, path: &str, zxid: i64) {
    state.remove(path);
    let above = state
        .get_mut(&parent_of(path))
        .expect("parents outlive children");
    above.stat.num_children -= 1;
    above.stat.pzxid = zxid;
}

/// The state after a session's end.
pub fn end(state: &State, session: i64, zxid: i64) -> State {
    let mut after = state.clone();
    for (path, leaf) in state {
        if leaf.stat.ephemeral_owner == session {
            remove(&mut after, path, zxid);
        }
    }
    after
}

/// Returns the nodes that the servers may delete, ignoring time. A TTL node comes with the zxid of
/// its last write and its TTL.
pub fn lapsing(state: &State) -> Vec<(String, Option<(i64, u64)>)> {
    let childless = state.iter().filter(|(_, leaf)| leaf.stat.num_children == 0);
    let lapsing = childless.filter_map(|(path, leaf)| match leaf.server_deletion? {
        ServerDeletion::Container => (leaf.creates > 0).then(|| (path.clone(), None)),
        ServerDeletion::Ttl(ttl_ms) => Some((path.clone(), Some((leaf.stat.mzxid, ttl_ms)))),
    });
    lapsing.collect()
}

/// Returns the state after the servers have deleted a node.
pub fn delete_by_server(state: &State, path: &str, zxid: i64) -> State {
    let mut after = state.clone();
    remove(&mut after, path, zxid);
    after
}

/// Returns the response to a read or a sync in a state. Child names are sorted.
pub fn read(state: &State, op: &Op) -> Result<Reply, ErrorCode> {
    if matches!(op, Op::Sync { .. }) {
        return Ok(Reply::Done);
    }
    let path = &**op.path().expect("reads have a path");
    let leaf = state.get(path).ok_or(ErrorCode::NO_NODE)?;
    let stat = shown(leaf);
    Ok(match op {
        Op::Get { .. } => Reply::Data {
            data: leaf.data.clone(),
            stat,
        },
        Op::Children {
            stat: with_stat, ..
        } => {
            let below = state
                .keys()
                .filter(|below| *below != "/" && parent_of(below) == path);
            let names = below.map(|below| below.rsplit('/').next().expect("a last part").into());
            // `/` has `/zookeeper` too, which nothing here touches.
            let hidden = (path == "/").then(|| "zookeeper".into());
            let mut names: Vec<Path> = names.chain(hidden).collect();
            names.sort();
            match with_stat {
                true => Reply::NamesStat { names, stat },
                false => Reply::Names(names),
            }
        }
        _ => Reply::Stat(stat),
    })
}
