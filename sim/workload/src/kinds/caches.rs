//! Caches of a subtree that changes in bulk.
//!
//! Each client has a recursive watch, and pipelines reads, syncs and small writes while the
//! notifications fill its socket. It must stay connected and receive everything in order.

use crate::actor::Actor;
use crate::requests;
use gamekeeper_protocol::{AddWatchMode, Request};
use gamekeeper_runtime::Runtime;
use rand::RngExt;

const ROOT: &str = "/caches";
/// A node outside the subtree, on which only one-shot watches fire.
const FLAG: &str = "/caches-flag";
const NODES: usize = 24;
/// With long names, a few events fill a socket.
const NAME_BYTES: usize = 200;
/// The most that an operation or an event needs besides its node's name and value.
const OVERHEAD_BYTES: usize = 48;

/// The size of one bulk change with values of this size, which also bounds that of its notifications.
pub fn bulk_change_bytes(value_bytes: u64) -> u64 {
    NODES as u64 * ((NAME_BYTES + OVERHEAD_BYTES) as u64 + value_bytes)
}

pub(super) async fn work<R: Runtime>(actor: &mut Actor<R>) {
    let paths = Vec::from_iter((0..NODES).map(|n| format!("{ROOT}/{n:0NAME_BYTES$}")));
    actor.ensure_exist(&[ROOT.into(), FLAG.into()]).await;
    actor.ensure_exist(&paths).await;
    while actor.should_continue() {
        actor.think().await;
        let mut burst = vec![requests::add_watch(ROOT, AddWatchMode::PersistentRecursive)];
        if actor.chance(50) {
            let set = |path: &String| requests::op_set(path, actor.value(), requests::ANY);
            burst.push(requests::multi(paths.iter().map(set).collect()));
        }
        for _ in 0..actor.rng.random_range(0..actor.spec.pipeline) {
            let path = &paths[actor.rng.random_range(0..NODES)];
            burst.push(match actor.rng.random_range(0..6) {
                0 => Request::get_data(FLAG, true),
                1 => Request::get_data(path, false),
                2 => Request::get_children(FLAG, true),
                3 => requests::multi_read(&[FLAG]),
                4 => requests::sync(ROOT),
                _ => Request::set_data(FLAG, actor.value(), requests::ANY),
            });
        }
        actor.submit_all(burst).await;
    }
}
