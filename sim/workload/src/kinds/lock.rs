//! ZooKeeper's lock recipe. A client creates the ephemeral sequential node `/lock/<client>-` and
//! lists the queue. It holds the lock if its node is first, and otherwise watches its predecessor.
//!
//! Tests sequential names (P15), ephemerals when sessions expire or reconnect (P13, P14), and
//! missing watch events (P10). A client that missed an event would block all clients behind it, so
//! every wait has a timeout.

use crate::actor::Actor;
use crate::requests::{self, Mode};
use gamekeeper_client::ClientError;
use gamekeeper_protocol::{Request, Response};
use gamekeeper_runtime::Runtime;
use rand::RngExt;

const LOCK: &str = "/lock";
const PROTECTED: &str = "/lock-treasure";
/// A client abandons its attempt to acquire the lock after reading the queue this many times.
const QUEUE_READS_MAX: u32 = 20;
/// Maximum wait for an event before the queue is read again.
const WAIT_MS: u64 = 1500;

pub(super) async fn work<R: Runtime>(actor: &mut Actor<R>) {
    actor.ensure_exist(&[LOCK.into(), PROTECTED.into()]).await;
    let mut clean = true;
    while actor.should_continue() {
        actor.think().await;
        actor.drain_events().await;
        if !clean {
            clean = clear_leftovers(actor).await;
        }
        let serial = actor.serial();
        let label = format!("{}-{serial}-", actor.index);
        let Some(place) = enqueue(actor, &label).await else {
            clean = false;
            continue;
        };
        if wait_until_first(actor, &place).await {
            use_protected(actor).await;
        }
        clean &= dequeue(actor, &place).await;
    }
}

/// Removes an entry of the queue; true if it is certainly gone.
async fn dequeue<R: Runtime>(actor: &mut Actor<R>, place: &str) -> bool {
    let path = format!("{LOCK}/{place}");
    let outcome = actor.submit(Request::delete(&path, requests::ANY)).await;
    matches!(outcome, Some(Ok(_) | Err(ClientError::Server(_))))
}

/// Removes entries that this client may have created in requests whose response was lost. The
/// session keeps them alive, so they would block all other clients. Returns true if none are left.
async fn clear_leftovers<R: Runtime>(actor: &mut Actor<R>) -> bool {
    // Sync first: the outcome of the request whose response was lost is final by now, but this
    // server might not have applied that request yet.
    let Some(Ok(_)) = actor.submit(requests::sync(LOCK)).await else {
        return false;
    };
    let Some(names) = queue(actor).await else {
        return false;
    };
    let own = format!("{}-", actor.index);
    let mut clean = true;
    for name in names.iter().filter(|name| name.starts_with(&own)) {
        clean &= dequeue(actor, name).await;
    }
    clean
}

/// Creates an entry and returns its name. If the response is lost, looks the entry up by its label,
/// because retrying the create could add a duplicate.
async fn enqueue<R: Runtime>(actor: &mut Actor<R>, label: &str) -> Option<String> {
    let path = format!("{LOCK}/{label}");
    let value = actor.value();
    let outcome = actor
        .submit(requests::create(&path, value, Mode::EphemeralSequential))
        .await?;
    match outcome {
        Ok((_, Response::Create { path })) => path.rsplit('/').next().map(str::to_owned),
        Err(ClientError::ConnectionLoss) => {
            let names = queue(actor).await?;
            names.into_iter().find(|name| name.starts_with(label))
        }
        Ok(_) | Err(_) => None,
    }
}

/// Names in the queue, the oldest first.
async fn queue<R: Runtime>(actor: &mut Actor<R>) -> Option<Vec<String>> {
    let Some(Ok((_, Response::GetChildren { mut children }))) =
        actor.submit(Request::get_children(LOCK, false)).await
    else {
        return None;
    };
    let number = |name: &String| name.rsplit('-').next().map(str::to_owned);
    children.sort_by_key(number);
    Some(children)
}

/// Waits until this entry is first in the queue. Returns false if it is gone or the wait times out.
async fn wait_until_first<R: Runtime>(actor: &mut Actor<R>, place: &str) -> bool {
    for _ in 0..QUEUE_READS_MAX {
        if !actor.should_continue() {
            return false;
        }
        let Some(names) = queue(actor).await else {
            actor.think().await;
            continue;
        };
        match names.iter().position(|name| name == place) {
            None => return false,
            Some(0) => return true,
            Some(n) => {
                // Use getData, because exists would leave a watch behind if the node is already
                // gone.
                let before = format!("{LOCK}/{}", names[n - 1]);
                if let Some(Ok(_)) = actor.submit(Request::get_data(&before, true)).await {
                    actor.event(WAIT_MS).await;
                }
            }
        }
    }
    false
}

/// Reads and writes the data protected by the lock.
async fn use_protected<R: Runtime>(actor: &mut Actor<R>) {
    for _ in 0..actor.rng.random_range(1..=3) {
        let Some(Ok((_, Response::GetData { stat, .. }))) =
            actor.submit(Request::get_data(PROTECTED, false)).await
        else {
            return;
        };
        let value = actor.value();
        actor
            .submit(Request::set_data(PROTECTED, value, stat.version))
            .await;
        actor.think().await;
    }
}
