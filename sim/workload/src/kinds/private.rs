//! Nodes that only one client uses, so that the client can predict every response.
//!
//! Tests what a history cannot express: quota limits, the usage that servers report, descendant
//! counts, and the ephemeral nodes of a session.

use crate::actor::Actor;
use crate::requests::{self, Mode};
use bytes::Bytes;
use gamekeeper_client::{ClientError, Outcome};
use gamekeeper_protocol::ids::SessionId;
use gamekeeper_protocol::{ErrorCode, MultiResult, Request, Response};
use gamekeeper_runtime::Runtime;
use rand::RngExt;
use std::collections::BTreeMap;

const ROOT: &str = "/private";
const QUOTAS: &str = "/zookeeper/quota/private";
/// Longest value, in bytes.
const BYTES_MAX: usize = 60;

/// A client's model of its own nodes.
struct Nodes {
    /// The client's session count when the model was read. A new session invalidates the model.
    sessions: u64,
    /// The number of ancestor nodes that count toward the quota, in addition to `children`.
    ancestors: usize,
    /// For each node, the size of its data and whether it is ephemeral.
    children: BTreeMap<String, (usize, bool)>,
    /// The hard limits on nodes and bytes, once this client has set them.
    limits: Option<(usize, usize)>,
}

impl Nodes {
    /// The node count and the data size.
    fn usage(&self) -> (usize, usize) {
        let bytes = self.children.values().map(|(bytes, _)| bytes).sum();
        (self.ancestors + self.children.len(), bytes)
    }

    /// Applies a write to the model, unless the write exceeds the quota and must be rejected.
    fn write(&mut self, path: String, bytes: usize, ephemeral: bool) -> Expected {
        let old = self.children.get(&path).copied();
        let (count, sum) = self.usage();
        let next_count = count + usize::from(old.is_none());
        let next_sum = sum - old.map_or(0, |(bytes, _)| bytes) + bytes;
        let (count_max, bytes_max) = self.limits.expect("the limits are set first");
        if next_count > count_max.max(count) || next_sum > bytes_max.max(sum) {
            return Expected::Error(ErrorCode::QuotaExceeded);
        }
        self.children.insert(path, (bytes, ephemeral));
        Expected::Anything
    }
}

/// The expected response.
#[derive(Debug)]
enum Expected {
    Error(ErrorCode),
    Anything,
    Number(usize),
    Paths(Vec<String>),
    Data(String),
}

pub(super) async fn work<R: Runtime>(actor: &mut Actor<R>) {
    let mut root = format!("{ROOT}/{}", actor.index);
    let quota = format!("{QUOTAS}/{}", actor.index);
    let [limits, usage] = ["limits", "stats"].map(|name| format!("{quota}/zookeeper_{name}"));
    let all = [ROOT, &root, QUOTAS, &quota, &limits, &usage].map(String::from);
    actor.ensure_exist(&all).await;
    if has_inner_quota(actor) {
        root += "/inner";
        let inner = |name| format!("{quota}/inner{name}");
        let all = [
            root.clone(),
            inner(""),
            inner("/zookeeper_limits"),
            inner("/zookeeper_stats"),
        ];
        actor.ensure_exist(&all).await;
    }
    let mut known = None;
    'steps: while actor.should_continue() {
        actor.think().await;
        let Some(mut nodes) = known.take() else {
            known = read_nodes(actor, &root).await;
            continue;
        };
        let depth = actor.rng.random_range(1..=actor.spec.pipeline);
        let (pipeline, expected): (Vec<Request>, Vec<Expected>) = (0..depth)
            .map(|_| generate(actor, &root, [&limits, &usage], &mut nodes))
            .unzip();
        let low_disk_ns = actor.recorder.low_disk_until_ns();
        let outcomes = actor.submit_all(pipeline.clone()).await;
        // If the outcome of a request is unknown, the state of the nodes is unknown too.
        let replies: Vec<_> = outcomes.into_iter().map_while(reply_of).collect();
        if nodes.sessions != actor.stats.sessions {
            continue;
        }
        for ((request, expected), reply) in pipeline.iter().zip(&expected).zip(&replies) {
            if !is_expected(expected, reply) {
                // A leader with a low disk may reject a write that the model has already applied.
                if *reply == Err(ErrorCode::QuotaExceeded)
                    && actor.recorder.was_disk_low_since(low_disk_ns)
                {
                    continue 'steps;
                }
                let client = actor.index;
                let error = format!(
                    "client {client} is the only user of {root}, but got {reply:?} for {request:?} instead of {expected:?}"
                );
                actor.recorder.report_protocol_error(error);
            }
        }
        known = (replies.len() == pipeline.len()).then_some(nodes);
    }
}

/// True if the client's nodes are below a second quota without limits, which must not override the
/// outer one.
fn has_inner_quota<R: Runtime>(actor: &Actor<R>) -> bool {
    actor.index % 2 == 1
}

fn reply_of(outcome: Outcome) -> Option<Result<Response, ErrorCode>> {
    let over_quota = MultiResult::Error {
        err: ErrorCode::QuotaExceeded as i32,
    };
    match outcome {
        Ok((_, Response::Multi(results))) if results.contains(&over_quota) => {
            Some(Err(ErrorCode::QuotaExceeded))
        }
        Ok((_, response)) => Some(Ok(response)),
        Err(ClientError::Server(code)) => Some(Err(code)),
        Err(_) => None,
    }
}

fn is_expected(expected: &Expected, reply: &Result<Response, ErrorCode>) -> bool {
    match (expected, reply) {
        (Expected::Error(code), reply) => *reply == Err(*code),
        (Expected::Anything, reply) => reply.is_ok(),
        (Expected::Number(number), Ok(Response::GetAllChildrenNumber { number: actual })) => {
            usize::try_from(*actual) == Ok(*number)
        }
        (Expected::Paths(paths), Ok(Response::GetEphemerals { paths: actual })) => {
            let mut actual: Vec<&str> = actual.iter().map(|path| &**path).collect();
            actual.sort_unstable();
            actual.iter().eq(paths.iter())
        }
        (Expected::Data(text), Ok(Response::GetData { data, .. })) => {
            data.as_deref() == Some(text.as_bytes())
        }
        _ => false,
    }
}

/// Reads the nodes. Returns `None` if that failed, or an earlier session still owns some of them.
async fn read_nodes<R: Runtime>(actor: &mut Actor<R>, root: &str) -> Option<Nodes> {
    actor.submit(requests::sync(root)).await?.ok()?;
    let sessions = actor.stats.sessions;
    let names = match actor.submit(Request::get_children(root, false)).await? {
        Ok((_, Response::GetChildren { children })) => children,
        _ => return None,
    };
    let mut nodes = Nodes {
        sessions,
        ancestors: 1 + usize::from(has_inner_quota(actor)),
        children: BTreeMap::new(),
        limits: None,
    };
    for name in names {
        let path = requests::join(root, &name);
        let stat = match actor.submit(Request::exists(&path, false)).await? {
            Ok((_, Response::Exists { stat })) => stat,
            _ => return None,
        };
        let is_ephemeral = stat.owner != SessionId::NONE;
        if is_ephemeral && Some(stat.owner) != actor.session_id() {
            return None;
        }
        let bytes = usize::try_from(stat.data_length).ok()?;
        nodes.children.insert(path, (bytes, is_ephemeral));
    }
    (actor.stats.sessions == sessions).then_some(nodes)
}

/// Generates a request, and applies its expected effect to `nodes`.
fn generate<R: Runtime>(
    actor: &mut Actor<R>,
    root: &str,
    [limits, usage]: [&str; 2],
    nodes: &mut Nodes,
) -> (Request, Expected) {
    let path = format!("{root}/n{}", actor.rng.random_range(0..10));
    let bytes = actor.rng.random_range(0..BYTES_MAX);
    let data = Bytes::from(vec![b'.'; bytes]);
    match (actor.rng.random_range(0..100), nodes.children.get(&path)) {
        (chance, _) if chance < 10 || nodes.limits.is_none() => {
            let most = (
                actor.rng.random_range(1..12),
                actor.rng.random_range(0..BYTES_MAX * 8),
            );
            nodes.limits = Some(most);
            let text = format!("countHardLimit={},byteHardLimit={}", most.0, most.1);
            let request = Request::set_data(limits, text.into(), requests::ANY);
            (request, Expected::Anything)
        }
        (10..20, _) => {
            let number = Expected::Number(nodes.children.len());
            (requests::all_children_number(root), number)
        }
        (20..30, _) => {
            let paths = nodes
                .children
                .iter()
                .filter(|(_, (_, is))| *is)
                .map(|(path, _)| path.clone())
                .collect();
            (
                requests::own_ephemerals(&format!("{root}/")),
                Expected::Paths(paths),
            )
        }
        (30..40, _) => {
            let (count, bytes) = nodes.usage();
            let text = format!("count={count},bytes={bytes}");
            (Request::get_data(usage, false), Expected::Data(text))
        }
        (84..90, _) => {
            // The servers count the nodes again. If the leader's rate limit rejects that, the old
            // quota stays, so the model is the same either way.
            let renewal = vec![
                requests::op_delete(usage, requests::ANY),
                requests::op_create(usage, Bytes::new(), Mode::Persistent),
            ];
            (requests::multi(renewal), Expected::Anything)
        }
        (90.., _) => {
            // Each create may fit into the quota, although both together do not.
            let paths = ["a", "b"].map(|name| format!("{root}/{name}"));
            let expected = match paths.clone().map(|path| nodes.write(path, bytes, false)) {
                [Expected::Anything, second] => second,
                [first, _] => first,
            };
            nodes.children.retain(|path, _| !paths.contains(path));
            let creates = paths
                .iter()
                .map(|path| requests::op_create(path, data.clone(), Mode::Persistent));
            let deletes = paths
                .iter()
                .map(|path| requests::op_delete(path, requests::ANY));
            (requests::multi(creates.chain(deletes).collect()), expected)
        }
        (chance, None) => {
            let (mode, ephemeral) = match chance % 3 {
                0 => (Mode::Ephemeral, true),
                _ => (Mode::Persistent, false),
            };
            let request = requests::create(&path, data, mode);
            (request, nodes.write(path, bytes, ephemeral))
        }
        (40..70, Some(_)) => {
            nodes.children.remove(&path);
            let request = Request::delete(&path, requests::ANY);
            (request, Expected::Anything)
        }
        (_, Some((_, ephemeral))) => {
            let ephemeral = *ephemeral;
            let request = Request::set_data(&path, data, requests::ANY);
            (request, nodes.write(path, bytes, ephemeral))
        }
    }
}
