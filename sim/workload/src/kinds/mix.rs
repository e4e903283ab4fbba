//! All operations on a small shared tree, pipelined.
//!
//! There are few keys, so that clients interfere: nodes exist already or have children, and
//! conditional writes fail. Reads and writes of one session are sent without waiting in between,
//! which tests P3 to P7.

use crate::actor::Actor;
use crate::requests::{self, Mode};
use gamekeeper_client::Outcome;
use gamekeeper_protocol::{MultiOp, Request, Response};
use gamekeeper_runtime::Runtime;
use rand::RngExt;
use std::collections::BTreeMap;

const ROOT: &str = "/mix";
/// The quota of `ROOT`. Its limits change, so that some writes exceed them.
const QUOTA: [&str; 3] = [
    "/zookeeper/quota/mix",
    "/zookeeper/quota/mix/zookeeper_limits",
    "/zookeeper/quota/mix/zookeeper_stats",
];
/// Maximum number of sequential nodes that a client remembers for later deletion.
const NAMES_MAX: usize = 12;

/// Maximum TTL of a node, in ms.
pub const TTL_MS_MAX: i64 = 2_000;

/// What a client knows of the tree.
#[derive(Default)]
struct Memory {
    versions: BTreeMap<String, i32>,
    names: Vec<String>,
}

impl Memory {
    fn learn(&mut self, request: &Request, outcome: &Outcome) {
        let Ok((_, response)) = outcome else { return };
        if let (Some(path), Some(stat)) =
            (requests::data_path(request), requests::stat_of(response))
        {
            self.versions.insert(path.to_owned(), stat.version);
        }
        if let Response::Create { path } = response
            && path.contains("/s-")
        {
            self.names.push(path.to_string());
        }
    }

    /// Chooses the expected version of a write: the version seen last, the wildcard -1, or a wrong
    /// one.
    fn version<R: Runtime>(&self, actor: &mut Actor<R>, path: &str) -> i32 {
        let seen = self.versions.get(path).copied().unwrap_or(0);
        match actor.rng.random_range(0..10) {
            0..5 => seen,
            5..9 => requests::ANY,
            _ => seen + 1,
        }
    }
}

pub(super) async fn work<R: Runtime>(actor: &mut Actor<R>) {
    actor.ensure_exist(&[ROOT.into()]).await;
    actor.ensure_exist(&QUOTA.map(String::from)).await;
    let mut memory = Memory::default();
    while actor.should_continue() {
        actor.think().await;
        let depth = actor.rng.random_range(1..=actor.spec.pipeline);
        let requests: Vec<Request> = (0..depth).map(|_| generate(actor, &mut memory)).collect();
        let outcomes = actor.submit_all(requests.clone()).await;
        for (request, outcome) in requests.iter().zip(&outcomes) {
            memory.learn(request, outcome);
        }
    }
}

/// Chooses the path of a key, or sometimes of one of its children.
fn place<R: Runtime>(actor: &mut Actor<R>) -> String {
    let key = format!("{ROOT}/k{}", actor.key());
    if actor.chance(25) {
        format!("{key}/c{}", actor.rng.random_range(0..3))
    } else {
        key
    }
}

fn generate<R: Runtime>(actor: &mut Actor<R>, memory: &mut Memory) -> Request {
    let path = place(actor);
    match actor.rng.random_range(0..100) {
        0..20 => Request::get_data(&path, false),
        20..40 => {
            let version = memory.version(actor, &path);
            Request::set_data(&path, actor.value(), version)
        }
        40..48 => requests::create(&path, actor.value(), Mode::Persistent),
        48 => requests::create_container(&path, actor.value()),
        49 => {
            let ttl_ms = actor.rng.random_range(1..TTL_MS_MAX);
            requests::create_ttl(&path, actor.value(), ttl_ms)
        }
        50..53 => requests::create2(&path, actor.value(), Mode::Persistent),
        53..56 => requests::create(&path, actor.value(), Mode::Ephemeral),
        56..64 => {
            let version = memory.version(actor, &path);
            Request::delete(&path, version)
        }
        64..72 => Request::exists(&path, false),
        72..77 => Request::get_children(&path, false),
        77..82 => Request::get_children2(ROOT, false),
        82..86 => requests::sync(&path),
        86 => {
            let nodes = actor.rng.random_range(5..60);
            let bytes = nodes * actor.spec.value_bytes_max.max(30);
            let limits = format!("byteHardLimit={bytes},countHardLimit={nodes}");
            Request::set_data(QUOTA[1], limits.into(), requests::ANY)
        }
        87 => Request::get_data(QUOTA[2], false),
        88 => requests::multi_read(&[&path, ROOT]),
        89..94 => sequential(actor, memory),
        _ => small_multi(actor, memory, &path),
    }
}

/// Creates a sequential node, or deletes one, so that the tree stays small.
fn sequential<R: Runtime>(actor: &mut Actor<R>, memory: &mut Memory) -> Request {
    if memory.names.len() >= NAMES_MAX || (!memory.names.is_empty() && actor.chance(40)) {
        let pick = actor.rng.random_range(0..memory.names.len());
        return Request::delete(&memory.names.swap_remove(pick), requests::ANY);
    }
    let path = format!("{ROOT}/s-");
    requests::create(&path, actor.value(), Mode::PersistentSequential)
}

fn small_multi<R: Runtime>(actor: &mut Actor<R>, memory: &mut Memory, path: &str) -> Request {
    let other = place(actor);
    let version = memory.version(actor, path);
    let ops: Vec<MultiOp> = match actor.rng.random_range(0..3) {
        0 => vec![
            requests::op_check(path, version),
            requests::op_set(&other, actor.value(), requests::ANY),
        ],
        1 => vec![
            requests::op_create(path, actor.value(), Mode::Persistent),
            requests::op_set(path, actor.value(), 0),
            requests::op_delete(&other, requests::ANY),
        ],
        _ => vec![
            requests::op_set(path, actor.value(), version),
            requests::op_set(&other, actor.value(), requests::ANY),
        ],
    };
    requests::multi(ops)
}
