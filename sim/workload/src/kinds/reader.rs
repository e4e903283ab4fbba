//! A client that only reads. No write of its own extends its session, so it depends on its lease
//! alone.

use crate::actor::Actor;
use gamekeeper_protocol::Request;
use gamekeeper_runtime::Runtime;

pub(super) async fn work<R: Runtime>(actor: &mut Actor<R>) {
    while actor.should_continue() {
        actor.think().await;
        actor.submit(Request::exists("/register", false)).await;
    }
}
