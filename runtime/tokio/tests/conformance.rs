//! Runs the conformance tests on tokio.

use gamekeeper_io::{DiskLane, DiskOp, DiskRequest, DiskToken, DiskValue};
use gamekeeper_runtime::conformance::{disk, network, timers};
use gamekeeper_runtime::{Disk, Runtime};
use gamekeeper_tokio::TokioRuntime;
use std::fs;
use std::net::SocketAddr;

/// A directory for one test, removed when dropped.
struct TempDir(tempfile::TempDir);

impl TempDir {
    fn new() -> TempDir {
        TempDir(tempfile::tempdir().expect("makes a directory"))
    }

    fn dir(&self) -> String {
        self.0.path().join("disk").display().to_string()
    }
}

fn anywhere() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 0))
}

#[tokio::test]
async fn timers_conform() {
    timers::all(&TokioRuntime::new()).await;
}

#[tokio::test]
async fn connections_conform() {
    let runtime = TokioRuntime::new();
    network::all(&runtime, &runtime, anywhere()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_conform_on_several_threads() {
    let runtime = TokioRuntime::new();
    network::all(&runtime, &runtime, anywhere()).await;
}

#[tokio::test]
async fn the_disk_conforms() {
    let dir = TempDir::new();
    disk::all(&TokioRuntime::new(), &dir.dir()).await;
}

#[tokio::test]
async fn a_log_directory_contains_the_log() {
    let dir = TempDir::new();
    let runtime = TokioRuntime::new();
    let log_dir = format!("{}-log", dir.dir());
    let mut disk = runtime.disk(&dir.dir(), Some(&log_dir)).expect("opens");
    let names = ["epoch.a", "log.1", "mark", "snap.1"].map(str::to_string);
    let creates = names.clone().map(|file| DiskOp::Create { file });
    let ops = creates.into_iter().chain([DiskOp::SyncDir, DiskOp::List]);
    let mut listed = Vec::new();
    for (op, token) in ops.zip(0..) {
        let (token, lane) = (DiskToken(token), DiskLane::Log);
        disk.submit(DiskRequest { token, lane, op });
        let done = std::future::poll_fn(|cx| disk.poll_done(cx)).await;
        if let DiskValue::Listing(files) = done.result.expect("works") {
            listed = files.into_iter().map(|(name, _)| name).collect();
        }
    }
    assert_eq!(listed, names);
    for (name, dir) in names
        .iter()
        .zip([dir.dir(), log_dir.clone(), log_dir, dir.dir()])
    {
        assert!(
            fs::exists(format!("{dir}/{name}")).expect("is accessible"),
            "{name}"
        );
    }
    drop(disk);
    fs::write(format!("{}/log.1", dir.dir()), "").expect("writes");
    let log_dir = format!("{}-log", dir.dir());
    let error = runtime
        .disk(&dir.dir(), Some(&log_dir))
        .expect_err("both directories contain a log");
    assert!(error.to_string().contains("the log is in"), "{error}");
}

#[tokio::test]
async fn a_directory_can_be_used_by_one_server_only() {
    let dir = TempDir::new();
    let runtime = TokioRuntime::new();
    let first = runtime.disk(&dir.dir(), None).expect("opens");
    let second = runtime.disk(&dir.dir(), None).expect_err("is in use");
    assert!(second.to_string().contains("in use"), "{second}");
    drop(first);
    runtime.disk(&dir.dir(), None).expect("is free again");
}
