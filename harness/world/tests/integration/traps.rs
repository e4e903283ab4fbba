//! Known pitfalls of simulations like this one.

use gamekeeper_io::Mono;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_runtime::{Accepted, Listener, Runtime, Timer};
use gamekeeper_world::{
    self as world, HostId, LatencyModel, SimRead, SimRuntime, SimWrite, World, WorldConfig,
};
use std::future::{pending, poll_fn};
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const MS: u64 = NS_PER_MS;
const PORT: u16 = 2181;

/// Messages recorded by the hosts, with their true times.
#[derive(Clone, Default)]
struct Notes(Arc<Mutex<Vec<(u64, String)>>>);

impl Notes {
    fn note(&self, runtime: &SimRuntime, what: impl Into<String>) {
        self.0
            .lock()
            .unwrap()
            .push((runtime.true_ns(), what.into()));
    }

    fn all(&self) -> Vec<String> {
        let notes = self.0.lock().unwrap();
        notes.iter().map(|(_, what)| what.clone()).collect()
    }

    fn when(&self, what: &str) -> Option<u64> {
        let notes = self.0.lock().unwrap();
        notes
            .iter()
            .find(|(_, noted)| noted == what)
            .map(|(ns, _)| *ns)
    }
}

fn ip(last: u8) -> IpAddr {
    [10, 0, 0, last].into()
}

/// Creates a host that accepts connections and echoes all data.
fn echo_host(world: &World, notes: &Notes) -> HostId {
    let notes = notes.clone();
    world.host("echo", ip(1), move |runtime| {
        let notes = notes.clone();
        async move {
            let mut listener = runtime
                .listen(SocketAddr::new(ip(1), PORT))
                .await
                .expect("listens");
            loop {
                let Accepted { read, write, .. } = listener.accept().await.expect("accepts");
                let task = echo(runtime.clone(), notes.clone(), read, write);
                runtime.spawn("echo", task);
            }
        }
    })
}

async fn echo(runtime: SimRuntime, notes: Notes, mut read: SimRead, mut write: SimWrite) {
    let mut buffer = [0; 4096];
    loop {
        match read.read(&mut buffer).await {
            Ok(0) => return notes.note(&runtime, "echo: end"),
            Ok(count) => {
                if let Err(error) = write.write_all(&buffer[..count]).await {
                    return notes.note(&runtime, format!("echo: {:?}", error.kind()));
                }
            }
            Err(error) => return notes.note(&runtime, format!("echo: {:?}", error.kind())),
        }
    }
}

/// Creates a host that connects and reads. If `writes` is set, it also sends data every 100 ms.
fn caller(world: &World, notes: &Notes, writes: bool) -> HostId {
    let notes = notes.clone();
    world.host("caller", ip(2), move |runtime| {
        let notes = notes.clone();
        async move {
            let connected = runtime.connect(SocketAddr::new(ip(1), PORT)).await;
            let (read, mut write) = match connected {
                Ok(halves) => halves,
                Err(error) => return notes.note(&runtime, format!("connect: {:?}", error.kind())),
            };
            write
                .write_all(b"hello")
                .await
                .expect("the first write succeeds");
            let listens = listen_on(runtime.clone(), notes.clone(), read);
            runtime.spawn("listen", listens);
            if !writes {
                pending::<()>().await;
            }
            loop {
                let next = runtime.now().mono.plus_ms(100);
                runtime.sleep_until(next).await;
                if let Err(error) = write.write_all(b"and on").await {
                    notes.note(&runtime, format!("write: {:?}", error.kind()));
                    break;
                }
            }
            drop(write);
            pending::<()>().await;
        }
    })
}

async fn listen_on(runtime: SimRuntime, notes: Notes, mut read: SimRead) {
    let mut buffer = [0; 4096];
    loop {
        match read.read(&mut buffer).await {
            Ok(0) => return notes.note(&runtime, "read: end"),
            Ok(_) => notes.note(&runtime, "read: bytes"),
            Err(error) => return notes.note(&runtime, format!("read: {:?}", error.kind())),
        }
    }
}

/// Runs a simulation with an echo server and a caller.
fn with_call<T: Send>(
    writes: bool,
    act: impl AsyncFnOnce(&World, HostId, HostId, &Notes) -> T + Send,
) -> T {
    with_call_in(WorldConfig::new(3), writes, act)
}

fn with_call_in<T: Send>(
    mut config: WorldConfig,
    writes: bool,
    act: impl AsyncFnOnce(&World, HostId, HostId, &Notes) -> T + Send,
) -> T {
    config.network.latency = LatencyModel::us(900, 200);
    let ran = world::run(config, async |world: World| {
        let notes = Notes::default();
        let echo = echo_host(&world, &notes);
        let caller = caller(&world, &notes, writes);
        world.start(echo);
        world.start(caller);
        world.sleep_ms(50).await;
        assert_eq!(
            notes.all(),
            ["read: bytes"],
            "the connection was not established"
        );
        act(&world, echo, caller, &notes).await
    });
    ran.unwrap_or_else(|panic| panic!("{panic}"))
}

#[test]
fn timers_are_at_most_a_hundred_nanoseconds_late() {
    let late = world::run(WorldConfig::new(1), async |world: World| {
        let lateness = Arc::new(Mutex::new(Vec::new()));
        let text = lateness.clone();
        let host = world.host("a", ip(1), move |runtime| {
            let text = text.clone();
            async move {
                let mut timer = runtime.timer();
                for _ in 0..1000 {
                    let at = Mono(runtime.now().mono.0 + 10_000);
                    timer.arm(at);
                    poll_fn(|cx| timer.poll_due(cx)).await;
                    text.lock().unwrap().push(runtime.now().mono.0 - at.0);
                }
            }
        });
        world.start(host);
        world.sleep_ms(100).await;
        let lateness = lateness.lock().unwrap();
        (lateness.len(), *lateness.iter().max().unwrap())
    });
    let (rung, latest) = late.unwrap();
    assert_eq!(rung, 1000);
    assert!(latest <= 100, "{latest} ns late");
}

#[test]
fn partition_is_not_reported_to_either_side() {
    with_call(true, async |world, echo, caller, notes| {
        world.partition_both(echo, caller);
        let before = notes.all();
        world.sleep_ms(600_000).await;
        let in_flight = notes.all().split_off(before.len());
        assert_eq!(in_flight, Vec::<String>::new());
    });
}

#[test]
fn one_way_partition_affects_one_direction() {
    with_call(true, async |world, echo, caller, notes| {
        world.partition(echo, caller);
        world.sleep_ms(5).await;
        let before = notes.all().len();
        world.sleep_ms(1_000).await;
        assert_eq!(
            notes.all().len(),
            before,
            "responses must not cross the partition"
        );
        world.heal(echo, caller);
        world.sleep_ms(1_000).await;
        let received = notes.all().len();
        assert!(
            received > before,
            "held responses arrive after the partition heals"
        );
        assert!(!notes.all().iter().any(|note| note.contains("Reset")));
    });
}

#[test]
fn connection_continues_without_loss_after_a_partition() {
    with_call(true, async |world, echo, caller, notes| {
        world.partition_both(echo, caller);
        world.sleep_ms(5_000).await;
        world.heal_both(echo, caller);
        world.sleep_ms(3_000).await;
        assert!(notes.all().len() > 5, "{:?}", notes.all());
        assert!(notes.all().iter().all(|note| note == "read: bytes"));
    });
}

#[test]
fn overlapping_partitions_must_each_be_healed() {
    with_call(true, async |world, echo, caller, notes| {
        world.partition_both(echo, caller);
        world.isolate(echo, &[echo, caller]);
        world.heal_both(echo, caller);
        let before = notes.all();
        world.sleep_ms(5_000).await;
        assert_eq!(notes.all(), before);
        world.rejoin(echo, &[echo, caller]);
        world.sleep_ms(3_000).await;
        assert!(notes.all().len() > before.len());
    });
}

#[test]
fn clogged_route_delivers_everything_when_unclogged() {
    with_call(true, async |world, echo, caller, notes| {
        world.clog(caller, echo);
        world.sleep_ms(5).await;
        let before = notes.all().len();
        world.sleep_ms(2_000).await;
        assert_eq!(notes.all().len(), before);
        world.unclog(caller, echo);
        world.sleep_ms(10).await;
        assert!(
            notes.all().len() > before,
            "held data arrives without a retransmission delay"
        );
    });
}

#[test]
fn killing_a_paused_host_sends_nothing() {
    with_call(false, async |world, echo, caller, notes| {
        world.pause(echo);
        world.sleep_ms(100).await;
        world.crash(echo);
        world.sleep_ms(600_000).await;
        assert_eq!(
            notes.all(),
            ["read: bytes"],
            "dropping a task sent something"
        );
        assert!(!world.is_up(echo) && world.is_up(caller));
    });
}

#[test]
fn killed_process_resets_the_next_write_of_its_peer() {
    with_call(true, async |world, echo, _, notes| {
        world.crash(echo);
        world.sleep_ms(500).await;
        assert!(notes.all().contains(&"read: ConnectionReset".to_string()));
        assert!(notes.all().contains(&"write: ConnectionReset".to_string()));
        assert_eq!(world.connections(), 0, "dead connections are freed");
    });
}

#[test]
fn host_without_power_sends_nothing_until_it_is_started() {
    with_call(true, async |world, echo, _, notes| {
        world.lose_power(echo);
        world.sleep_ms(10).await;
        let before = notes.all();
        world.sleep_ms(60_000).await;
        assert_eq!(notes.all(), before, "a host without power sends nothing");
        world.start(echo);
        // The reset answers the next retransmission, which has backed off for a minute.
        world.sleep_ms(60_000).await;
        assert!(notes.all().contains(&"read: ConnectionReset".to_string()));
    });
}

#[test]
fn exiting_process_closes_its_connections_and_port() {
    let notes = world::run(WorldConfig::new(5), async |world: World| {
        let notes = Notes::default();
        let brief = world.host("brief", ip(1), |runtime| async move {
            let addr = SocketAddr::new(ip(1), PORT);
            let mut listener = runtime.listen(addr).await.expect("listens");
            let Accepted { read, write, .. } = listener.accept().await.expect("accepts");
            let keep = runtime.clone();
            runtime.spawn("keep", async move {
                keep.sleep_until(Mono(u64::MAX)).await;
                drop((read, write));
            });
            runtime.sleep_until(runtime.now().mono.plus_ms(30)).await;
        });
        let caller = caller(&world, &notes, false);
        world.start(brief);
        world.start(caller);
        world.sleep_ms(100).await;
        assert!(!world.is_up(brief));
        world.crash(caller);
        world.start(caller);
        world.sleep_ms(100).await;
        notes.all()
    });
    assert_eq!(notes.unwrap(), ["read: end", "connect: ConnectionRefused"]);
}

#[test]
fn restarted_host_can_bind_its_port_again() {
    with_call(false, async |world, echo, caller, notes| {
        for run in 2..5 {
            world.crash(echo);
            world.start(echo);
            assert_eq!(world.pid(echo), run);
            world.sleep_ms(10).await;
            world.crash(caller);
            world.start(caller);
            world.sleep_ms(50).await;
        }
        let received = notes.all();
        assert_eq!(
            received
                .iter()
                .filter(|note| *note == "read: bytes")
                .count(),
            4
        );
    });
}

#[test]
fn connection_request_is_lost_in_a_partition() {
    with_call(false, async |world, echo, caller, notes| {
        world.crash(caller);
        world.partition(caller, echo);
        world.start(caller);
        let before = notes.all();
        world.sleep_ms(900).await;
        assert_eq!(notes.all(), before, "a reset must not cross the partition");
        world.heal(caller, echo);
        world.sleep_ms(500).await;
        assert!(
            notes.all().len() > before.len(),
            "a retried request succeeds"
        );
    });
}

#[test]
fn broken_connection_is_reset_on_write() {
    with_call(true, async |world, echo, caller, notes| {
        assert_eq!(world.break_connections(echo, caller), 1);
        world.sleep_ms(10_000).await;
        assert!(notes.all().contains(&"write: ConnectionReset".to_string()));
        assert_eq!(world.break_connections(echo, caller), 0);
    });
}

#[test]
fn half_open_connection_is_reset_on_write_unless_it_is_silent() {
    for is_silent in [false, true] {
        let mut config = WorldConfig::new(3);
        config.network.silent_half_open = is_silent;
        with_call_in(config, true, async |world, echo, caller, notes| {
            assert_eq!(world.make_half_open(echo, caller), 1);
            world.sleep_ms(60_000).await;
            assert_eq!(notes.when("write: ConnectionReset").is_none(), is_silent);
        });
    }
}

#[test]
fn idle_half_open_connection_is_not_reported() {
    with_call(false, async |world, echo, caller, notes| {
        assert_eq!(world.make_half_open(echo, caller), 1);
        world.sleep_ms(60_000).await;
        assert_eq!(notes.all(), ["read: bytes", "echo: ConnectionReset"]);
    });
}

#[test]
fn connections_are_refused_until_allowed_again() {
    with_call(false, async |world, echo, caller, notes| {
        world.refuse_connects(echo);
        world.crash(caller);
        world.start(caller);
        world.sleep_ms(50).await;
        assert!(notes.when("connect: ConnectionRefused").is_some());
        world.allow_connects(echo);
        world.start(caller);
        world.sleep_ms(50).await;
        assert_eq!(notes.all().last().unwrap(), "read: bytes");
    });
}

#[test]
fn only_corruptible_ports_are_corrupted() {
    for (port, changed) in [(2888, true), (2181, false)] {
        let mut config = WorldConfig::new(9);
        config.network.corruptible_ports = (2888, 3888);
        let received = world::run(config, async move |world: World| {
            let received = Arc::new(Mutex::new(Vec::new()));
            let into = received.clone();
            let listener = world.host("a", ip(1), move |runtime| {
                let into = into.clone();
                async move {
                    let addr = SocketAddr::new(ip(1), port);
                    let mut listener = runtime.listen(addr).await.unwrap();
                    let Accepted {
                        mut read,
                        write: _write,
                        ..
                    } = listener.accept().await.unwrap();
                    let mut bytes = Vec::new();
                    read.read_to_end(&mut bytes).await.unwrap();
                    *into.lock().unwrap() = bytes;
                }
            });
            let speaker = world.host("b", ip(2), move |runtime| async move {
                let addr = SocketAddr::new(ip(1), port);
                let (_read, mut write) = runtime.connect(addr).await.unwrap();
                write.write_all(&[0; 1000]).await.unwrap();
            });
            world.corrupt(speaker, listener, 1000);
            world.start(listener);
            world.start(speaker);
            world.sleep_ms(100).await;
            let bytes = received.lock().unwrap();
            bytes.iter().map(|byte| byte.count_ones()).sum::<u32>()
        });
        assert_eq!(received, Ok(u32::from(changed)), "port {port}");
    }
}

#[test]
fn clocks_drift_and_jump_per_host() {
    let seen = world::run(WorldConfig::new(4), async |world: World| {
        let notes = Notes::default();
        let noted = notes.clone();
        let host = world.host("a", ip(1), move |runtime| {
            let notes = noted.clone();
            async move {
                let before = runtime.now();
                runtime.sleep_until(before.mono.plus_ms(10_000)).await;
                let after = runtime.now();
                assert_eq!(after.mono.ms_since(before.mono), 10_000);
                notes.note(&runtime, format!("{}", after.wall_ms - before.wall_ms));
            }
        });
        world.set_drift(host, -10_000);
        world.start(host);
        world.sleep_ms(5).await;
        world.jump_wall(host, -3_000);
        world.sleep_ms(20_000).await;
        (notes.all(), notes.when("7000").unwrap())
    });
    let (notes, true_ns) = seen.unwrap();
    assert_eq!(notes, ["7000"]);
    // 10 s on a clock that runs 1% slow take about 10.1 s of true time.
    let true_ms = true_ns / MS;
    assert!((10_101..10_103).contains(&true_ms), "{true_ms}");
}

#[test]
fn panic_is_returned_with_its_location() {
    let ran = world::run(WorldConfig::new(6), async |world: World| {
        let host = world.host("bad", ip(1), |runtime| async move {
            runtime.spawn("worse", async { panic!("zxid {} twice", 7) });
            pending::<()>().await;
        });
        world.start(host);
        world.sleep_ms(10).await;
    });
    let panic = ran.unwrap_err();
    assert_eq!(panic.message, "zxid 7 twice");
    assert_eq!(panic.task, "worse of bad");
    assert!(panic.location.contains("traps.rs"), "{panic}");
    let conductor = world::run(WorldConfig::new(6), async |world: World| {
        assert!(world.now_ns() > 1_000_000_000, "too early");
    });
    assert_eq!(conductor.unwrap_err().message, "too early");
    let idle = world::run(WorldConfig::new(6), async |_: World| pending::<()>().await);
    assert!(idle.unwrap_err().message.contains("block forever"));
}

#[test]
fn everything_is_freed_after_a_run() {
    let alive = Arc::new(());
    let held = alive.clone();
    let ran = world::run(WorldConfig::new(8), async move |world: World| {
        let notes = Notes::default();
        let echo = echo_host(&world, &notes);
        let caller = caller(&world, &notes, true);
        let knows = world.clone();
        let holder = world.host("holder", ip(3), move |_| {
            let held = held.clone();
            let knows = knows.clone();
            async move {
                pending::<()>().await;
                drop((held, knows));
            }
        });
        for host in [echo, caller, holder] {
            world.start(host);
        }
        world.sleep_ms(500).await;
        world.pause(holder);
    });
    assert_eq!(ran, Ok(()));
    assert_eq!(Arc::strong_count(&alive), 1);
}

#[test]
fn killed_process_cannot_use_its_runtime() {
    let ran = world::run(WorldConfig::new(2), async |world: World| {
        let slot = Arc::new(Mutex::new(None));
        let lent = slot.clone();
        let host = world.host("a", ip(1), move |runtime| {
            lent.lock().unwrap().get_or_insert(runtime);
            pending()
        });
        world.start(host);
        world.sleep_ms(1).await;
        let ghost: SimRuntime = slot.lock().unwrap().clone().unwrap();
        world.crash(host);
        world.start(host);
        let listened = ghost.listen(SocketAddr::new(ip(1), 80)).await;
        assert_eq!(listened.unwrap_err().kind(), ErrorKind::NetworkDown);
        assert!(ghost.disk("data", None).is_err());
        ghost.spawn("ghost", async { panic!("a dead process ran a task") });
        world.sleep_ms(10).await;
    });
    assert_eq!(ran, Ok(()));
}
