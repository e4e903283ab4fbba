//! A client that only reads. No write of its own extends its session, so it depends on its lease
//! alone.

use crate::actor::Actor;
use crate::requests;
use gamekeeper_runtime::Runtime;

pub(super) async fn work<R: Runtime>(actor: &mut Actor<R>) {
    while actor.should_continue() {
        actor.think().await;
        actor.submit(requests::exists("/register", false)).await;
    }
}
