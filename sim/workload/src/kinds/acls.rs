//! Digest identities and protected nodes.
//!
//! Each client is one of three users, or has no identity, and tries all operations on nodes whose
//! ACLs change all the time. Tests P20: data, Stat and events are only returned if the node's ACL
//! allows it at that zxid.

use crate::actor::Actor;
use crate::requests::{self, Mode};
use bytes::Bytes;
use gamekeeper_checker::history::digest_identity;
use gamekeeper_protocol::{Acl, Request};
use gamekeeper_runtime::Runtime;
use rand::RngExt;

const ROOT: &str = "/acl";
const QUOTAS: &str = "/zookeeper/quota/acl";

/// Names and passwords. A session with all three identities can read every node.
pub const USERS: [(&str, &str); 3] = [("ann", "owl"), ("bob", "elk"), ("cat", "fox")];

const READ: i32 = 1;
const WRITE: i32 = 2;
const CREATE: i32 = 4;
const DELETE: i32 = 8;
const ADMIN: i32 = 16;
const ALL: i32 = 31;

pub(super) async fn work<R: Runtime>(actor: &mut Actor<R>) {
    actor.ensure_exist(&[ROOT.into(), QUOTAS.into()]).await;
    let mut authenticated_session = 0;
    while actor.should_continue() {
        actor.think().await;
        // A new session usually authenticates after a few steps, so that requests without an
        // identity are tested too. One client in four authenticates only rarely.
        if authenticated_session != actor.stats.sessions && actor.index % 4 != 3 && actor.chance(60)
        {
            let (user, password) = USERS[actor.index as usize % USERS.len()];
            authenticate(actor, user, password).await;
            authenticated_session = actor.stats.sessions;
        } else if actor.chance(2) {
            let (user, password) = USERS[actor.rng.random_range(0..USERS.len())];
            authenticate(actor, user, password).await;
        }
        let depth = actor.rng.random_range(1..=actor.spec.pipeline);
        let requests = (0..depth).map(|_| generate(actor)).collect();
        actor.submit_all(requests).await;
    }
}

/// Adds a credential, often behind a pipeline of requests that it would permit but must not affect.
async fn authenticate<R: Runtime>(actor: &mut Actor<R>, user: &str, password: &str) {
    let path = format!("{ROOT}/{user}");
    let identity = digest_identity(&format!("{user}:{password}"));
    let private = vec![requests::acl(ALL, &identity.scheme, &identity.id)];
    let mut pipeline = Vec::new();
    if actor.chance(70) {
        // The later requests wait for this write, even if the node exists.
        pipeline.push(requests::create_with(
            &path,
            actor.value(),
            Mode::Persistent,
            private,
        ));
        for _ in 0..actor.rng.random_range(1..=3) {
            pipeline.push(match actor.rng.random_range(0..6) {
                0 => Request::get_data(&path, actor.chance(20)),
                1 => Request::exists(&path, actor.chance(20)),
                2 => Request::get_children2(&path, actor.chance(20)),
                3 => requests::get_acl(&path),
                4 => Request::set_data(&path, actor.value(), requests::ANY),
                _ => generate(actor),
            });
        }
    }
    let flights = actor.send_all(pipeline, &[]).await;
    actor.add_digest_auth(user, password).await;
    actor.await_outcomes(flights).await;
}

fn generate<R: Runtime>(actor: &mut Actor<R>) -> Request {
    let key = format!("{ROOT}/k{}", actor.key());
    if actor.chance(8) {
        return write_quota(actor, &key);
    }
    let child = format!("{key}/c");
    match actor.rng.random_range(0..100) {
        0..15 => requests::create_with(&key, actor.value(), Mode::Persistent, acl(actor)),
        15..22 => requests::create_with(&child, actor.value(), Mode::Ephemeral, acl(actor)),
        22..30 => Request::delete(&child, requests::ANY),
        30..36 => Request::delete(&key, requests::ANY),
        36..50 => Request::get_data(&key, actor.chance(20)),
        50..62 => Request::set_data(&key, actor.value(), requests::ANY),
        62..68 => Request::exists(&key, actor.chance(20)),
        68..74 => Request::get_children2(&key, actor.chance(20)),
        74..84 => requests::get_acl(&key),
        84..94 => Request::set_acl(&key, acl(actor), requests::ANY),
        94..96 => Request::set_acl(&key, acl(actor), actor.rng.random_range(0..3)),
        _ => requests::multi(vec![
            requests::op_check(&key, 0),
            requests::op_set(&key, actor.value(), requests::ANY),
        ]),
    }
}

/// Generates a write to one of the quota nodes of `key`. The ACL of `key` decides whether such a
/// write is permitted. The data is empty, so the quota sets no limit.
fn write_quota<R: Runtime>(actor: &mut Actor<R>, key: &str) -> Request {
    let names = [
        "",
        "",
        "/zookeeper_limits",
        "/zookeeper_limits",
        "/zookeeper_stats",
        "/c",
    ];
    let name = names[actor.rng.random_range(0..names.len())];
    let path = format!("/zookeeper/quota{key}{name}");
    match actor.rng.random_range(0..10) {
        0..4 => requests::create(&path, Bytes::new(), Mode::Persistent),
        4 => requests::create_with(&path, Bytes::new(), Mode::Ephemeral, acl(actor)),
        5..7 => Request::set_data(&path, Bytes::new(), requests::ANY),
        7 => Request::set_acl(&path, Acl::open(), requests::ANY),
        _ => Request::delete(&path, requests::ANY),
    }
}

/// A random ACL, valid in most cases.
fn acl<R: Runtime>(actor: &mut Actor<R>) -> Vec<Acl> {
    let (user, password) = USERS[actor.rng.random_range(0..USERS.len())];
    let identity = digest_identity(&format!("{user}:{password}"));
    let digest = |perms| requests::acl(perms, &identity.scheme, &identity.id);
    match actor.rng.random_range(0..100) {
        0..25 => vec![requests::acl(ALL, "world", "anyone")],
        25..45 => vec![digest(ALL)],
        45..60 => vec![requests::acl(READ, "world", "anyone"), digest(ALL)],
        60..70 => vec![
            digest(READ | ADMIN),
            requests::acl(CREATE | DELETE, "world", "anyone"),
        ],
        70..80 => vec![
            requests::acl(WRITE | ADMIN, "world", "anyone"),
            digest(READ),
        ],
        // The server rejects this ACL if the session has no identity.
        80..95 => vec![requests::acl(ALL, "auth", "")],
        95..98 => vec![],
        _ => vec![requests::acl(ALL, "nonsense", "x")],
    }
}
