//! `reconfig` requests that leave the membership as it is, between other clients' writes.
//!
//! Only the simulator's operator changes the membership, because it knows which servers a quorum
//! needs.

use crate::actor::Actor;
use gamekeeper_checker::history::{Identity, digest_identity};
use gamekeeper_protocol::{ReconfigRequest, Request, WriteRequest};
use gamekeeper_runtime::Runtime;

/// `user:password` of the superuser, who may change the membership.
pub const SUPER_CREDENTIALS: &str = "super:owner";
/// An id that no ensemble under test has.
const UNKNOWN_SERVER: &str = "250";

pub fn super_identity() -> Identity {
    digest_identity(SUPER_CREDENTIALS)
}

pub(super) async fn work<R: Runtime>(actor: &mut Actor<R>) {
    let (user, password) = SUPER_CREDENTIALS
        .split_once(':')
        .expect("the credentials contain a colon");
    let mut authenticated_session = 0;
    while actor.should_continue() {
        actor.think().await;
        if authenticated_session != actor.stats.sessions
            && actor.add_digest_auth(user, password).await
        {
            authenticated_session = actor.stats.sessions;
        }
        if !actor.chance(15) {
            continue;
        }
        let request = ReconfigRequest {
            leaving: Some(UNKNOWN_SERVER.into()),
            // Sometimes provoke a version mismatch: no configuration has version 1.
            version: if actor.chance(80) { -1 } else { 1 },
            ..ReconfigRequest::default()
        };
        // A second request reaches the leader while the first one is uncommitted.
        let copies = 1 + usize::from(actor.chance(30));
        let request = Request::Write(WriteRequest::Reconfig(request));
        actor.submit_all(vec![request; copies]).await;
    }
}
