//! Short sessions with ephemeral nodes. They are closed or abandoned, with or without requests in
//! flight.
//!
//! Tests sessions and ephemerals: a create that races with the close of its session
//! (ZOOKEEPER-1208), ephemerals that exist without their session (P13, P14), a session table that
//! is older than the tree after recovery (ZOOKEEPER-1367).

use crate::actor::{Actor, Ending};
use crate::requests::{self, Mode};
use gamekeeper_protocol::Request;
use gamekeeper_runtime::Runtime;
use rand::RngExt;

const ROOT: &str = "/sessions";
/// Maximum number of nodes from earlier sessions that are checked again.
const REMEMBERED_MAX: usize = 8;

pub(super) async fn work<R: Runtime>(actor: &mut Actor<R>) {
    actor.ensure_exist(&[ROOT.into()]).await;
    let mut remembered: Vec<String> = Vec::new();
    let ttl_ms = actor.chance(30).then(|| actor.rng.random_range(20..200));
    while actor.should_continue() {
        if actor.chance(50) {
            // Open the session early, so that it may move before it has seen any zxid.
            actor.attached().await;
        }
        actor.think().await;
        let (mut requests, paths) = ephemerals(actor);
        if actor.chance(15) {
            remembered.extend(paths);
            actor
                .end_with_requests_in_flight(requests, Ending::Abandon)
                .await;
            continue;
        }
        if let Some(ttl_ms) = ttl_ms {
            requests.extend(renew_ttl_node(actor, ttl_ms));
        }
        requests.push(Request::get_children2(ROOT, false));
        requests.extend(remembered.iter().map(|path| Request::exists(path, false)));
        let outcomes = actor.submit_all(requests).await;
        remembered.extend(paths);
        let surplus = remembered.len().saturating_sub(REMEMBERED_MAX);
        remembered.drain(..surplus);
        if !outcomes.is_empty() {
            end_session(actor, &mut remembered).await;
        }
    }
}

/// One to three ephemeral nodes, some of them sequential.
fn ephemerals<R: Runtime>(actor: &mut Actor<R>) -> (Vec<Request>, Vec<String>) {
    let mut requests = Vec::new();
    let mut paths = Vec::new();
    for _ in 0..actor.rng.random_range(1..=3) {
        let serial = actor.serial();
        let path = format!("{ROOT}/e{}-{serial}", actor.index);
        let value = actor.value();
        if actor.chance(30) {
            let path = format!("{path}-");
            requests.push(requests::create(&path, value, Mode::EphemeralSequential));
        } else {
            requests.push(requests::create2(&path, value, Mode::Ephemeral));
            paths.push(path);
        }
    }
    (requests, paths)
}

/// Renews a node whose TTL is about the time between two steps, so that the write races with the
/// node's deletion.
fn renew_ttl_node<R: Runtime>(actor: &mut Actor<R>, ttl_ms: i64) -> [Request; 2] {
    let path = format!("{ROOT}/ttl{}", actor.index);
    [
        Request::set_data(&path, actor.value(), requests::ANY),
        requests::create_ttl(&path, actor.value(), ttl_ms),
    ]
}

/// Closes or abandons the session, or keeps it.
async fn end_session<R: Runtime>(actor: &mut Actor<R>, remembered: &mut Vec<String>) {
    match actor.rng.random_range(0..100) {
        0..30 => actor.close().await,
        30..50 => {
            let (requests, paths) = ephemerals(actor);
            remembered.extend(paths);
            actor
                .end_with_requests_in_flight(requests, Ending::Close)
                .await;
        }
        50..65 => actor.abandon(),
        _ => {}
    }
}
