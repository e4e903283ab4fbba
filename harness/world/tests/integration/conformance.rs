//! The conformance tests of the runtime trait, on the simulated runtime.

use gamekeeper_runtime::conformance::{disk, network, timers};
use gamekeeper_testing::size;
use gamekeeper_world::{self as world, LatencyModel, SimRuntime, World, WorldConfig};
use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::task::Poll;

/// Returns worlds with three kinds of network: a normal one, one with a tiny window and partial
/// writes, and one with high and uneven latencies.
fn worlds() -> Vec<WorldConfig> {
    let healthy = WorldConfig::new(1);
    let mut tiny = WorldConfig::new(2);
    tiny.network.window_bytes = size(97, 7);
    tiny.network.short_write_permille = 500;
    let mut uneven = WorldConfig::new(3);
    uneven.network.latency = LatencyModel {
        tail_permille: 200,
        tail_ns: 80_000_000,
        ..LatencyModel::us(1, 20_000)
    };
    vec![healthy, tiny, uneven]
}

/// Starts a host and returns its runtime to the conductor.
async fn lent(world: &World, name: &str, last: u8) -> SimRuntime {
    let slot = Arc::new(Mutex::new(None));
    let lent = slot.clone();
    let host = world.host(name, [10, 0, 0, last].into(), move |runtime| {
        *lent.lock().unwrap() = Some(runtime);
        std::future::pending()
    });
    world.start(host);
    poll_fn(|cx| match slot.lock().unwrap().take() {
        Some(runtime) => Poll::Ready(runtime),
        None => {
            cx.waker().wake_by_ref();
            Poll::Pending
        }
    })
    .await
}

#[test]
fn simulated_timers_conform() {
    for drift in [0, 50_000, -50_000] {
        let kept = world::run(WorldConfig::new(1), async |world: World| {
            let runtime = lent(&world, "a", 1).await;
            world.set_drift(runtime.host(), drift);
            timers::all(&runtime).await;
        });
        assert_eq!(kept, Ok(()));
    }
}

#[test]
fn simulated_connections_conform() {
    for config in worlds() {
        let kept = world::run(config, async |world: World| {
            let a = lent(&world, "a", 1).await;
            let b = lent(&world, "b", 2).await;
            network::all(&a, &b, SocketAddr::from(([10, 0, 0, 1], 0))).await;
            network::all(&a, &a, SocketAddr::from(([10, 0, 0, 1], 80))).await;
        });
        assert_eq!(kept, Ok(()), "{config:?}");
    }
}

#[test]
fn simulated_disk_conforms() {
    for config in worlds() {
        let kept = world::run(config, async |world: World| {
            let runtime = lent(&world, "a", 1).await;
            disk::all(&runtime, "data").await;
        });
        assert_eq!(kept, Ok(()));
    }
}
