//! The disk faults, by row of the fault model (`docs/sim/fault-model.md`).

use bytes::Bytes;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_io::{DiskError, DiskLane, DiskOp, DiskRequest, DiskToken, DiskValue, Mono};
use gamekeeper_runtime::{Disk, Runtime};
use gamekeeper_world::{
    self as world, CorruptionPattern, DiskControl, DiskFault, HostId, SimDisk, SimRuntime, World,
    WorldConfig,
};
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

const MS: u64 = NS_PER_MS;

/// A host whose disk is used by the test, one operation at a time.
struct Bench {
    world: World,
    host: HostId,
    runtime: Arc<Mutex<Option<SimRuntime>>>,
    disk: Option<SimDisk>,
    token: u64,
}

impl Bench {
    async fn new(world: &World) -> Bench {
        let slot = Arc::new(Mutex::new(None));
        let lent = slot.clone();
        let host = world.host("s1", [10, 0, 0, 1].into(), move |runtime| {
            *lent.lock().unwrap() = Some(runtime);
            std::future::pending()
        });
        let mut bench = Bench {
            world: world.clone(),
            host,
            runtime: slot,
            disk: None,
            token: 0,
        };
        bench.boot().await;
        bench
    }

    async fn boot(&mut self) {
        self.world.start(self.host);
        self.world.sleep_ms(1).await;
        let runtime = self.runtime.lock().unwrap().clone().unwrap();
        self.disk = Some(runtime.disk("data", None).expect("opens"));
    }

    fn control(&self) -> DiskControl {
        self.world.disk(self.host)
    }

    fn submit(&mut self, op: DiskOp) {
        self.token += 1;
        let request = DiskRequest {
            token: DiskToken(self.token),
            lane: DiskLane::Log,
            op,
        };
        self.disk.as_mut().unwrap().submit(request);
    }

    async fn run(&mut self, op: DiskOp) -> Result<DiskValue, DiskError> {
        self.submit(op);
        let disk = self.disk.as_mut().unwrap();
        let done = poll_fn(|cx| disk.poll_done(cx)).await;
        assert_eq!(done.token, DiskToken(self.token));
        done.result
    }

    async fn ok(&mut self, op: DiskOp) {
        assert_eq!(self.run(op.clone()).await, Ok(DiskValue::Done), "{op:?}");
    }

    /// Creates a file whose content and name are durable.
    async fn durable(&mut self, file: &str, bytes: Vec<u8>) {
        self.ok(create(file)).await;
        self.ok(write(file, 0, bytes)).await;
        self.ok(sync(file)).await;
        self.ok(DiskOp::SyncDir).await;
    }

    async fn read(&mut self, file: &str) -> Result<Vec<u8>, DiskError> {
        let file = file.to_string();
        let read = DiskOp::Read {
            file,
            offset: 0,
            len: 1 << 20,
        };
        match self.run(read).await? {
            DiskValue::Bytes(bytes) => Ok(bytes.to_vec()),
            other => panic!("{other:?}"),
        }
    }

    fn has_completion(&mut self) -> bool {
        let mut cx = Context::from_waker(Waker::noop());
        self.disk.as_mut().unwrap().poll_done(&mut cx) != Poll::Pending
    }
}

fn create(file: &str) -> DiskOp {
    let file = file.to_string();
    DiskOp::Create { file }
}

fn write(file: &str, offset: u64, data: Vec<u8>) -> DiskOp {
    DiskOp::Write {
        file: file.to_string(),
        offset,
        data: Bytes::from(data),
    }
}

fn sync(file: &str) -> DiskOp {
    let file = file.to_string();
    DiskOp::Sync { file }
}

fn rename(from: &str, to: &str) -> DiskOp {
    let from = from.to_string();
    let to = to.to_string();
    DiskOp::Rename { from, to }
}

/// Runs a simulation with one host and its disk.
fn with_bench<T: Send>(seed: u64, act: impl AsyncFnOnce(Bench) -> T + Send) -> T {
    let ran = world::run(WorldConfig::new(seed), async |world: World| {
        act(Bench::new(&world).await).await
    });
    ran.unwrap_or_else(|panic| panic!("{panic}"))
}

#[test]
fn d1_killed_process_leaves_its_writes_visible_but_not_durable() {
    for seed in 0..20 {
        with_bench(seed, async |mut bench: Bench| {
            bench.durable("log", vec![1; 100]).await;
            bench.ok(write("log", 100, vec![2; 100])).await;
            bench.world.crash(bench.host);
            bench.boot().await;
            let all = [vec![1; 100], vec![2; 100]].concat();
            assert_eq!(bench.read("log").await, Ok(all));
            let durable = bench.control().durable_bytes("log");
            assert_eq!(durable, Some(vec![1; 100]));
        });
    }
}

#[test]
fn d1_only_the_current_operation_of_a_killed_process_may_take_effect() {
    let mut seen = BTreeSet::new();
    for seed in 0..30 {
        seen.insert(with_bench(seed, async |mut bench: Bench| {
            bench.durable("log", vec![1]).await;
            bench.submit(write("log", 1, vec![2]));
            bench.submit(write("log", 2, vec![3]));
            bench.world.crash(bench.host);
            bench.boot().await;
            bench.read("log").await.unwrap()
        }));
    }
    assert_eq!(seen, [vec![1], vec![1, 2]].into_iter().collect());
}

#[test]
fn d1_kill_may_end_a_write_at_a_page_boundary() {
    let length_after_kill = |seed| {
        with_bench(seed, async |mut bench: Bench| {
            bench.durable("log", vec![1; 100]).await;
            bench.submit(write("log", 100, vec![2; 9000]));
            bench.world.crash(bench.host);
            bench.boot().await;
            bench.read("log").await.unwrap().len()
        })
    };
    let lengths = BTreeSet::from_iter((0..60).map(length_after_kill));
    assert_eq!(lengths, [100, 4096, 8192, 9100].into());
}

#[test]
fn d2_power_loss_keeps_synced_data_and_may_lose_the_rest() {
    let mut lengths = BTreeSet::new();
    for seed in 0..60 {
        let (log, snap) = with_bench(seed, async |mut bench: Bench| {
            bench.durable("log", vec![1; 700]).await;
            bench.ok(write("log", 700, vec![2; 700])).await;
            bench.ok(create("snap")).await;
            bench.world.lose_power(bench.host);
            bench.boot().await;
            let log = bench.read("log").await.unwrap();
            assert_eq!(bench.control().durable_bytes("log").unwrap(), log);
            (log, bench.read("snap").await)
        });
        assert_eq!(log[..700], [1; 700]);
        lengths.insert((log.len(), snap.is_ok()));
    }
    assert!(lengths.contains(&(700, false)) && lengths.contains(&(1400, true)));
    assert!(lengths.len() > 4, "{lengths:?}");
}

#[test]
fn d2_power_loss_after_a_kill_may_lose_unsynced_data() {
    let lost = (0..20).any(|seed| {
        with_bench(seed, async |mut bench: Bench| {
            bench.durable("log", vec![1]).await;
            bench.ok(write("log", 1, vec![2])).await;
            bench.world.crash(bench.host);
            bench.world.lose_power(bench.host);
            bench.boot().await;
            bench.read("log").await.unwrap() == [1]
        })
    });
    assert!(lost);
}

#[test]
fn d4_unsynced_rename_may_be_lost() {
    let mut seen = BTreeSet::new();
    for seed in 0..60 {
        seen.insert(with_bench(seed, async |mut bench: Bench| {
            bench.durable("snap", vec![1]).await;
            bench.ok(create("tmp")).await;
            bench.ok(write("tmp", 0, vec![2])).await;
            bench.ok(sync("tmp")).await;
            bench.ok(rename("tmp", "snap")).await;
            bench.world.lose_power(bench.host);
            bench.boot().await;
            bench.read("snap").await.unwrap()
        }));
    }
    assert_eq!(seen, [vec![1], vec![2]].into_iter().collect());
}

#[test]
fn d5_failed_sync_may_lose_data_that_stays_visible() {
    let mut seen = BTreeSet::new();
    for seed in 0..20 {
        seen.insert(with_bench(seed, async |mut bench: Bench| {
            bench.durable("log", vec![1]).await;
            bench.ok(write("log", 1, vec![2])).await;
            bench.control().arm(DiskFault::SyncError, "log");
            assert_eq!(bench.run(sync("log")).await, Err(DiskError::Io));
            assert_eq!(bench.control().faults_hit(), 1);
            assert_eq!(bench.read("log").await, Ok(vec![1, 2]));
            // The error is reported only once: a second sync succeeds without making the data
            // durable.
            bench.ok(sync("log")).await;
            bench.world.crash(bench.host);
            bench.boot().await;
            assert_eq!(bench.read("log").await, Ok(vec![1, 2]));
            bench.control().durable_bytes("log").unwrap()
        }));
    }
    assert_eq!(seen, [vec![1], vec![1, 2]].into_iter().collect());
}

#[test]
fn d6_write_error_writes_nothing_and_short_write_a_part() {
    let mut parts = BTreeSet::new();
    for seed in 0..20 {
        parts.insert(with_bench(seed, async |mut bench: Bench| {
            bench.durable("log", vec![1; 10]).await;
            bench.control().arm(DiskFault::WriteError, "log");
            bench.control().arm(DiskFault::ShortWrite, "");
            let failed = bench.run(write("log", 10, vec![2; 10])).await;
            assert_eq!(failed, Err(DiskError::Io));
            assert_eq!(bench.read("log").await, Ok(vec![1; 10]));
            let failed = bench.run(write("log", 10, vec![2; 10])).await;
            assert_eq!(failed, Err(DiskError::Io));
            bench.ok(write("log", 30, vec![3])).await;
            let log = bench.read("log").await.unwrap();
            log.iter().filter(|byte| **byte == 2).count()
        }));
    }
    assert!(parts.len() > 3 && *parts.last().unwrap() < 10, "{parts:?}");
}

#[test]
fn armed_fault_waits_for_a_matching_file() {
    with_bench(1, async |mut bench: Bench| {
        bench.control().arm(DiskFault::SyncError, "log.");
        bench.durable("snap", vec![1]).await;
        bench.ok(create("log.1")).await;
        assert_eq!(bench.run(sync("log.1")).await, Err(DiskError::Io));
        bench.ok(sync("log.1")).await;
        bench.control().arm(DiskFault::ReadError, "log.");
        assert_eq!(bench.read("log.1").await, Err(DiskError::Io));
        assert_eq!(bench.read("log.1").await, Ok(vec![]));
    });
}

#[test]
fn d5_failed_directory_sync_leaves_names_pending_or_needs_a_remount() {
    let outcome = |seed| {
        with_bench(seed, async |mut bench: Bench| {
            bench.ok(create("a")).await;
            bench.control().arm(DiskFault::SyncDirError, "");
            let error = bench.run(DiskOp::SyncDir).await.unwrap_err();
            assert_eq!(bench.control().durable_bytes("a"), None);
            let continues = bench.run(create("b")).await.is_ok();
            assert_eq!(bench.run(DiskOp::SyncDir).await.is_ok(), continues);
            assert_eq!(bench.control().durable_bytes("a").is_some(), continues);
            bench.world.crash(bench.host);
            bench.boot().await;
            bench.ok(DiskOp::SyncDir).await;
            (error, continues, bench.read("a").await.is_ok())
        })
    };
    let outcomes = Vec::from_iter((0..60).map(outcome));
    for error in [DiskError::Io, DiskError::NoSpace] {
        for (continues, has_name) in [(true, true), (false, true), (false, false)] {
            assert!(outcomes.contains(&(error, continues, has_name)));
        }
    }
}

#[test]
fn d7_full_disk_rejects_only_growth() {
    with_bench(1, async |mut bench: Bench| {
        bench.durable("log", vec![1; 1000]).await;
        bench.control().fill(10);
        assert_eq!(
            bench.run(write("log", 1000, vec![2; 100])).await,
            Err(DiskError::NoSpace)
        );
        let log = bench.read("log").await.unwrap();
        assert!((1000..=1010).contains(&log.len()));
        bench.control().fill(0);
        assert_eq!(bench.run(create("new")).await, Err(DiskError::NoSpace));
        bench.ok(write("log", 0, vec![3; 1000])).await;
        bench.ok(sync("log")).await;
        let delete = DiskOp::Delete { file: "log".into() };
        bench.ok(delete).await;
        bench.ok(create("new")).await;
        bench.control().set_space(None);
        bench.ok(write("new", 0, vec![4; 5000])).await;
    });
}

#[test]
fn d8_stuck_disk_resumes_and_slow_disk_adds_latency() {
    with_bench(1, async |mut bench: Bench| {
        bench.durable("log", vec![1]).await;
        bench.submit(write("log", 1, vec![2]));
        bench.control().set_stuck(true);
        bench.world.sleep_ms(60_000).await;
        assert!(
            !bench.has_completion(),
            "a stuck disk completed an operation"
        );
        assert_eq!(bench.control().visible_bytes("log"), Some(vec![1]));
        let before_ns = bench.world.now_ns();
        bench.control().set_stuck(false);
        let disk = bench.disk.as_mut().unwrap();
        let done = poll_fn(|cx| disk.poll_done(cx)).await;
        assert_eq!(done.result, Ok(DiskValue::Done));
        bench.ok(sync("log")).await;
        assert!(bench.world.now_ns() - before_ns < 10 * MS);
        let mut longest_ns = 0;
        bench.control().set_slow(1000 * MS);
        for _ in 0..10 {
            let before_ns = bench.world.now_ns();
            bench.ok(write("log", 1, vec![2])).await;
            longest_ns = longest_ns.max(bench.world.now_ns() - before_ns);
        }
        assert!((200 * MS..1001 * MS).contains(&longest_ns));
        bench.control().set_slow(0);
        let before_ns = bench.world.now_ns();
        bench.ok(write("log", 1, vec![2])).await;
        assert!(bench.world.now_ns() - before_ns < MS);
    });
}

#[test]
fn d10_corruption_is_visible_until_it_is_overwritten() {
    for pattern in [
        CorruptionPattern::Flip,
        CorruptionPattern::Zeroes,
        CorruptionPattern::Garbage,
        CorruptionPattern::Unreadable,
    ] {
        with_bench(1, async |mut bench: Bench| {
            bench.durable("log", vec![7; 2000]).await;
            assert!(!bench.control().corrupt_range("log", 2000..2100, pattern));
            assert!(!bench.control().corrupt_range("none", 0..1, pattern));
            assert!(bench.control().corrupt_range("log", 600..700, pattern));
            match (pattern, bench.read("log").await) {
                (CorruptionPattern::Unreadable, seen) => assert_eq!(seen, Err(DiskError::Io)),
                (_, seen) => {
                    let seen = seen.unwrap();
                    let (before, rest) = seen.split_at(600);
                    assert!(before == [7; 600] && rest[100..] == [7; 1300]);
                    assert_ne!(rest[..100], [7; 100]);
                }
            }
            bench.world.lose_power(bench.host);
            bench.boot().await;
            assert_ne!(bench.read("log").await, Ok(vec![7; 2000]));
            bench.ok(write("log", 512, vec![8; 1024])).await;
            assert!(bench.read("log").await.is_ok());
        });
    }
}

#[test]
fn d13_misdirected_write_overwrites_another_place() {
    with_bench(1, async |mut bench: Bench| {
        bench.durable("log", vec![1; 100]).await;
        bench.durable("other", vec![2; 100]).await;
        assert!(!bench.control().misdirect("log", 90..110, "other", 0));
        assert!(bench.control().misdirect("log", 10..20, "other", 50));
        let log = bench.read("log").await.unwrap();
        let other = bench.read("other").await.unwrap();
        assert!(log[10..20] == [0; 10] && log[20..] == [1; 80]);
        assert!(other[50..60] == [1; 10] && other[60..] == [2; 40]);
    });
}

#[test]
fn d15_d16_wipe_and_rollback_leave_no_trace() {
    with_bench(1, async |mut bench: Bench| {
        bench.durable("log", vec![1; 100]).await;
        let image = bench.control().image();
        bench.world.crash(bench.host);
        bench.control().wipe();
        assert_eq!(bench.control().files(), []);
        bench.boot().await;
        assert_eq!(
            bench.run(DiskOp::List).await,
            Ok(DiskValue::Listing(vec![]))
        );
        bench.world.lose_power(bench.host);
        bench.control().restore(&image);
        bench.boot().await;
        assert_eq!(bench.read("log").await, Ok(vec![1; 100]));
        assert_eq!(bench.control().durable_files(), [("log".to_string(), 100)]);
    });
}

#[test]
fn lanes_do_not_wait_for_each_other() {
    with_bench(1, async |mut bench: Bench| {
        bench.durable("log", vec![1]).await;
        for _ in 0..100 {
            bench.submit(sync("log"));
        }
        let request = DiskRequest {
            token: DiskToken(0),
            lane: DiskLane::Snapshot,
            op: DiskOp::List,
        };
        let disk = bench.disk.as_mut().unwrap();
        disk.submit(request);
        let first = poll_fn(|cx| disk.poll_done(cx)).await;
        assert_eq!(first.token, DiskToken(0));
    });
}

#[test]
fn directory_can_be_opened_only_once_at_a_time() {
    with_bench(1, async |mut bench: Bench| {
        let runtime = bench.runtime.lock().unwrap().clone().unwrap();
        let second = runtime
            .disk("data", None)
            .expect_err("the directory is in use");
        assert!(second.to_string().contains("in use"), "{second}");
        bench.disk = None;
        runtime
            .disk("data", None)
            .expect("the directory was closed");
        assert!(runtime.now().mono > Mono(0));
    });
}
