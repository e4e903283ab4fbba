//! Clients that hold state through the faults, and the client that changes what they watch.
//!
//! A busy client hides the loss of a watch, an ephemeral node or a credential, because it soon sets
//! another. A standby sets them up once, only pings for a long time, and then uses each of them. The
//! checker decides from the history whether the responses and events are right.

use super::acls::USERS;
use super::members::SUPER_CREDENTIALS;
use super::swarm::generator::{Generator, SHARED_ROOT};
use super::swarm::weights::pick;
use crate::actor::Actor;
use crate::requests::{self, Mode};
use bytes::Bytes;
use gamekeeper_protocol::{AddWatchMode, ReadRequest, Request, WatcherType, perms};
use gamekeeper_runtime::Runtime;
use rand::RngExt;
use std::time::Duration;

/// How often an idle client checks whether its session or the run has ended.
const POLL_MS: u32 = 500;

/// The workload `standby`.
pub(super) async fn work<R: Runtime>(actor: &mut Actor<R>) {
    actor.ensure_exist(&[SHARED_ROOT.into()]).await;
    let own = format!("{SHARED_ROOT}/standby{}", actor.index);
    while actor.should_continue() {
        let (user, password) = pick(&mut actor.rng, &USERS);
        if actor.attached().await.is_none() {
            continue;
        }
        if !actor.has_digest_auth(user, password) {
            actor.add_digest_auth(user, password).await;
        }
        let watched = set_up(actor, &own).await;
        stay_idle(actor).await;
        actor.roam().await;
        verify(actor, &own, &watched).await;
    }
}

/// The workload `changes`. Its client is the superuser, so that no ACL freezes a part of the tree.
pub(super) async fn change<R: Runtime>(actor: &mut Actor<R>) {
    actor.ensure_exist(&[SHARED_ROOT.into()]).await;
    let (user, password) = SUPER_CREDENTIALS.split_once(':').expect("user:password");
    let mut generator = Generator::shared();
    while actor.should_continue() {
        if !actor.has_digest_auth(user, password) {
            actor.add_digest_auth(user, password).await;
        }
        let depth = actor.rng.random_range(1..=actor.spec.pipeline);
        let writes = (0..depth).map(|_| generator.write(actor)).collect();
        actor.submit_all(writes).await;
        actor.think().await;
    }
}

/// Creates a private ephemeral node, and sets some kinds of watch. Returns the watched paths.
async fn set_up<R: Runtime>(actor: &mut Actor<R>, own: &str) -> Vec<String> {
    let watches: [fn(&str) -> Request; 5] = [
        |path| Request::exists(path, true),
        |path| Request::get_data(path, true),
        |path| Request::get_children(path, true),
        |path| requests::add_watch(path, AddWatchMode::Persistent),
        |path| requests::add_watch(path, AddWatchMode::PersistentRecursive),
    ];
    let private = vec![requests::acl(perms::ALL, "auth", "")];
    let mut pipeline = vec![requests::create_with(
        own,
        actor.value(),
        Mode::Ephemeral,
        private,
    )];
    let mut generator = Generator::shared();
    let mut watched = Vec::new();
    for watch in watches {
        // Some kinds are omitted, because one watch can deliver the event that another has missed.
        for _ in 0..actor.rng.random_range(0..=2) {
            // Only this client changes its own node, so a one-shot watch on it lasts.
            let path = if actor.chance(20) {
                own.to_owned()
            } else {
                generator.read_path(actor)
            };
            pipeline.push(watch(&path));
            watched.push(path);
        }
    }
    actor.submit_all(pipeline).await;
    watched.sort();
    watched.dedup();
    watched
}

async fn stay_idle<R: Runtime>(actor: &mut Actor<R>) {
    let mut left_ms = actor
        .rng
        .random_range(actor.spec.think_ms_min..=actor.spec.think_ms_max);
    loop {
        let pause_ms = left_ms.min(POLL_MS);
        left_ms -= pause_ms;
        let until = actor.rt.now().mono + Duration::from_millis(pause_ms.into());
        actor.rt.sleep_until(until).await;
        actor.drain_events().await;
        if left_ms == 0 || !actor.should_continue() || !actor.has_session() {
            return;
        }
    }
}

/// Uses the state, and then removes the watches. After an expiry, a new session finds that it is gone.
async fn verify<R: Runtime>(actor: &mut Actor<R>, own: &str, watched: &[String]) {
    let reads = vec![
        requests::sync(SHARED_ROOT),
        Request::Read(ReadRequest::WhoAmI),
        requests::own_ephemerals(SHARED_ROOT),
        Request::get_data(own, false),
    ];
    actor.submit_all(reads).await;
    for path in watched {
        let check = ReadRequest::CheckWatches {
            path: path.as_str().into(),
            kind: pick(&mut actor.rng, WatcherType::ALL),
        };
        let pipeline = vec![
            Request::Read(check),
            Request::set_data(path, Bytes::new(), requests::ANY),
            requests::remove_watches(path, WatcherType::Any),
        ];
        actor.submit_all(pipeline).await;
    }
}
