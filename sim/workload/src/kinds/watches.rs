//! One-shot watches of all kinds on a few keys that all clients change.
//!
//! A client sets data, exist and child watches, changes nodes, and sets fired watches again. Tests
//! missing, repeated, late and false events (P10 to P12), watches set while a node changes, and
//! above all setWatches after a reconnect.

use crate::actor::Actor;
use crate::requests::{self, Mode};
use gamekeeper_protocol::{AddWatchMode, EventType, Request, WatcherType};
use gamekeeper_runtime::Runtime;
use rand::RngExt;

const ROOT: &str = "/watch";
/// Maximum wait for an event.
const WAIT_MS: u64 = 400;
/// Maximum number of watches that are re-registered in one step.
const REARMED_MAX: usize = 8;

pub(super) async fn work<R: Runtime>(actor: &mut Actor<R>) {
    actor.ensure_exist(&[ROOT.into()]).await;
    while actor.should_continue() {
        actor.think().await;
        let depth = actor.rng.random_range(1..=actor.spec.pipeline);
        let requests = (0..depth).map(|_| generate(actor)).collect();
        actor.submit_all(requests).await;
        if actor.chance(40) {
            rearm(actor).await;
        } else {
            actor.drain_events().await;
        }
    }
}

fn generate<R: Runtime>(actor: &mut Actor<R>) -> Request {
    let key = format!("{ROOT}/k{}", actor.key());
    let child = format!("{key}/c{}", actor.rng.random_range(0..2));
    match actor.rng.random_range(0..100) {
        0..12 => Request::get_data(&key, true),
        12..24 => Request::exists(&key, true),
        24..34 => Request::get_children(&key, true),
        34..37 => Request::get_children2(ROOT, true),
        37 => requests::add_watch(&key, AddWatchMode::Persistent),
        38 => {
            let above = [&*key, ROOT, "/"][actor.rng.random_range(0..3)];
            requests::add_watch(above, AddWatchMode::PersistentRecursive)
        }
        39 => {
            let kinds = WatcherType::ALL;
            let kind = kinds[actor.rng.random_range(0..kinds.len())];
            requests::remove_watches(&key, kind)
        }
        40..45 => Request::exists(&child, true),
        45..50 => Request::get_data(&key, false),
        50..65 => Request::set_data(&key, actor.value(), requests::ANY),
        65..75 => requests::create(&key, actor.value(), Mode::Persistent),
        75..80 => requests::create(&child, actor.value(), Mode::Persistent),
        80..84 => requests::create(&child, actor.value(), Mode::Ephemeral),
        84..92 => Request::delete(&child, requests::ANY),
        92..98 => Request::delete(&key, requests::ANY),
        // Created and deleted in one transaction: two events with the same zxid.
        _ => requests::multi(vec![
            requests::op_create(&key, actor.value(), Mode::Persistent),
            requests::op_delete(&key, requests::ANY),
        ]),
    }
}

/// Waits for events, and re-registers the watches that have fired.
async fn rearm<R: Runtime>(actor: &mut Actor<R>) {
    for _ in 0..REARMED_MAX {
        let Some(watched) = actor.event(WAIT_MS).await else {
            return;
        };
        let path = watched.event.path;
        let request = match watched.event.kind {
            EventType::NodeDeleted => Request::exists(&path, true),
            EventType::NodeCreated | EventType::NodeDataChanged => Request::get_data(&path, true),
            EventType::NodeChildrenChanged => Request::get_children2(&path, true),
        };
        actor.submit(request).await;
    }
}
