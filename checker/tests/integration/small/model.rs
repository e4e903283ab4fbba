//! A model of a tree with a few nodes and no ACLs, which is copied at every step. Both the
//! generator of small histories and the enumerator use this model. It shares no code with the
//! checker.

use gamekeeper_checker::history::*;
use std::collections::BTreeMap;

/// One node. `stat.cversion` is valid only in the Stat that `shown` returns.
#[derive(Clone, Debug, PartialEq)]
pub struct Leaf {
    data: Option<Value>,
    stat: Stat,
    creates: i32,
}

/// All nodes by path.
pub type State = BTreeMap<String, Leaf>;

/// The last transaction before every small history.
pub const START_ZXID: i64 = 4;

/// Returns the start state, which has the nodes `/` and `/a`.
pub fn start() -> (State, Start) {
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
    };
    let mut nodes = Vec::new();
    for (path, leaf) in [("/", leaf("", 0, 2)), ("/a", leaf("0", 4, 0))] {
        nodes.push(StartNode {
            path: path.into(),
            data: leaf.data.clone(),
            stat: shown(&leaf),
            acl: Vec::new(),
            server_deletion: None,
        });
        state.insert(path.into(), leaf);
    }
    let zxid = START_ZXID;
    (state, Start::Nodes { zxid, nodes })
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

/// True if a write, or any part of a multi, failed.
pub fn is_failure(result: &Result<Reply, ErrorCode>) -> bool {
    match result {
        Ok(Reply::Multi(results)) => results.iter().any(Result::is_err),
        result => result.is_err(),
    }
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
            sequential,
            stat: with_stat,
            ..
        } => {
            let above = state.get(&parent).ok_or(ErrorCode::NO_NODE)?;
            let path = if *sequential {
                format!("{path}{:010}", above.creates)
            } else {
                path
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
            let data = data.clone();
            let creates = 0;
            let leaf = Leaf {
                data,
                stat,
                creates,
            };
            state.insert(path.clone(), leaf);
            let above = state.get_mut(&parent).expect("found above");
            above.creates += 1;
            above.stat.num_children += 1;
            above.stat.pzxid = zxid;
            let path = path.as_str().into();
            Ok(if *with_stat {
                Reply::Created { path, stat }
            } else {
                Reply::Path(path)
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
            let names = state
                .keys()
                .filter(|below| *below != "/" && parent_of(below) == path)
                .map(|below| below.rsplit('/').next().expect("a last part").into());
            // The root also has the child `/zookeeper`, which this model does not store.
            let hidden = (path == "/").then(|| "zookeeper".into());
            let mut names: Vec<Path> = names.chain(hidden).collect();
            names.sort();
            if *with_stat {
                Reply::NamesStat { names, stat }
            } else {
                Reply::Names(names)
            }
        }
        _ => Reply::Stat(stat),
    })
}
