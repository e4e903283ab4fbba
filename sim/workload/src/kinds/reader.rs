//! A client that only reads. Because it sends no writes, only lease renewals keep its session
//! alive.
//!
//! The `sync-reader` variant syncs before each read. It never blocks on a write, so it still sends
//! syncs to a leader that has been deposed (P8).

use crate::actor::Actor;
use crate::requests;
use crate::spec::WorkloadKind;
use gamekeeper_protocol::Request;
use gamekeeper_runtime::Runtime;

pub(super) async fn work<R: Runtime>(actor: &mut Actor<R>) {
    while actor.should_continue() {
        actor.think().await;
        let syncs = actor.spec.kind == WorkloadKind::SyncReader;
        let mut requests = Vec::from_iter(syncs.then(|| requests::sync("/register")));
        requests.push(Request::exists("/register", false));
        actor.submit_all(requests).await;
    }
}
