//! Long pipelines of reads between two writes, on a node that only this client writes.
//!
//! The responses are larger than the connection's buffers, so the server has to hold reads back and
//! keep the later write behind them (P3), also across a failover.

use crate::actor::Actor;
use crate::requests;
use gamekeeper_protocol::Request;
use gamekeeper_runtime::Runtime;
use rand::RngExt;

const ROOT: &str = "/bursts";

pub(super) async fn work<R: Runtime>(actor: &mut Actor<R>) {
    let path = requests::join(ROOT, &actor.index.to_string());
    actor.ensure_exist(&[ROOT.into(), path.clone()]).await;
    while actor.should_continue() {
        actor.think().await;
        let mut burst = Vec::new();
        if actor.chance(50) {
            burst.push(Request::set_data(&path, actor.value(), requests::ANY));
        }
        let reads = actor.rng.random_range(0..actor.spec.pipeline);
        burst.extend((0..reads).map(|_| Request::get_data(&path, false)));
        burst.push(Request::set_data(&path, actor.value(), requests::ANY));
        actor.submit_all(burst).await;
    }
}
