//! Compares the silence after a partition with what `exec/ci/tcp/backoff.py` has measured on Linux.

use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_runtime::{Listener, Runtime};
use gamekeeper_world::{self as world, World, WorldConfig};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, OnceLock};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const RECEIVER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1)), 2888);
const PERIOD_MS: u64 = 200;

/// Sends a byte in each period, and returns how long the first one takes. The route is partitioned and
/// healthy in turn, for the times in `phases_ms`.
fn measure_silence_ms(seed: u64, is_capped: bool, phases_ms: Vec<u64>) -> u64 {
    let mut config = WorldConfig::new(seed);
    config.network.capped_port = is_capped.then_some(RECEIVER.port());
    let silence_ms = world::run(config, async move |world: World| {
        let arrived_ns = Arc::new(OnceLock::new());
        let result = arrived_ns.clone();
        let receiver = world.host("receiver", RECEIVER.ip(), move |runtime| {
            let result = result.clone();
            async move {
                let mut listener = runtime.listen(RECEIVER).await.unwrap();
                let mut accepted = listener.accept().await.unwrap();
                accepted.read.read_u8().await.unwrap();
                result.set(runtime.true_ns()).unwrap();
            }
        });
        let sender = world.host("sender", [10, 0, 0, 2].into(), |runtime| async move {
            let (_read, mut write) = runtime.connect(RECEIVER).await.unwrap();
            loop {
                runtime
                    .sleep_until(runtime.now().mono.plus_ms(PERIOD_MS))
                    .await;
                if write.write_u8(0).await.is_err() {
                    return;
                }
            }
        });
        world.start(receiver);
        world.start(sender);
        world.sleep_ms(PERIOD_MS - 5).await;
        let began_ns = world.now_ns();
        for phase in phases_ms.chunks(2) {
            world.partition(sender, receiver);
            world.sleep_ms(phase[0]).await;
            world.heal(sender, receiver);
            if let Some(healthy_ms) = phase.get(1) {
                world.sleep_ms(*healthy_ms).await;
            }
        }
        let due_ns = world.pending_retransmissions()[0].due_ns;
        world.sleep_until_ns(due_ns + 5 * NS_PER_MS).await;
        assert!(world.pending_retransmissions().is_empty());
        (arrived_ns.get().unwrap() - began_ns) / NS_PER_MS
    });
    silence_ms.unwrap()
}

#[test]
fn a_partition_silences_a_connection_for_as_long_as_on_linux() {
    for line in include_str!("../backoff.txt").lines().skip(1) {
        let fields = Vec::from_iter(line.split(' '));
        let partition_ms = fields[0].parse().unwrap();
        let linux_ms: u64 = fields[2].parse().unwrap();
        let measure = |seed| measure_silence_ms(seed, fields[1] == "capped", vec![partition_ms]);
        let mut silences_ms = [1, 2, 3, 4, 5].map(measure);
        silences_ms.sort_unstable();
        assert!(
            silences_ms[2].abs_diff(linux_ms) < linux_ms / 12,
            "{line}: {silences_ms:?}"
        );
    }
}

#[test]
fn the_backoff_continues_if_a_route_works_only_between_two_retransmissions() {
    assert_eq!(
        measure_silence_ms(1, false, vec![2_000, 1_000, 800]) / 10,
        measure_silence_ms(1, false, vec![3_800]) / 10
    );
}
