//! `reconfig` requests that leave the membership as it is, between other clients' writes.
//!
//! Only the simulator's operator changes the membership, because it knows which servers a quorum
//! needs.

use crate::actor::Actor;
use gamekeeper_checker::history::{Identity, digest_identity};
use gamekeeper_protocol::{ReconfigRequest, Request, WriteRequest};
use gamekeeper_runtime::Runtime;
use rand::RngExt;

/// `user:password` of the superuser, who may change the membership.
pub const SUPER_CREDENTIALS: &str = "super:owner";
/// An id that no ensemble under test has.
const UNKNOWN_SERVER: &str = "250";
/// Server lines that every ensemble must reject.
const NO_CLIENT_PORT: &str = "server.250=a.invalid:1:2:observer";
const NO_VOTER: &str = "server.250=a.invalid:1:2:observer;3";
const NO_QUORUM: &str =
    "server.250=a.invalid:1:2:participant;3,server.251=b.invalid:1:2:participant;3";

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
        // A session sends some requests before it has authenticated.
        if authenticated_session != actor.stats.sessions
            && actor.chance(20)
            && actor.add_digest_auth(user, password).await
        {
            authenticated_session = actor.stats.sessions;
        }
        if !actor.chance(15) {
            continue;
        }
        let mut request = ReconfigRequest {
            leaving: Some(UNKNOWN_SERVER.into()),
            // Sometimes provoke a version mismatch: no configuration has version 1.
            version: if actor.chance(80) { -1 } else { 1 },
            ..ReconfigRequest::default()
        };
        if actor.chance(25) {
            match actor.rng.random_range(0..4) {
                0 => request.leaving = Some("nobody".into()),
                1 => request.joining = Some(NO_CLIENT_PORT.into()),
                2 => request.members = Some(NO_VOTER.into()),
                _ => request.members = Some(NO_QUORUM.into()),
            }
        }
        // A second request reaches the leader while the first one is uncommitted.
        let copies = 1 + usize::from(actor.chance(30));
        let request = Request::Write(WriteRequest::Reconfig(request));
        actor.submit_all(vec![request; copies]).await;
    }
}
