//! Tests of a runtime whose disks this crate opens.

use gamekeeper_io::{DiskLane, DiskOp, DiskRequest, DiskToken, DiskValue};
use gamekeeper_runtime::conformance::disk;
use gamekeeper_runtime::{Disk, Runtime};
use gamekeeper_tokio::TokioRuntime;
use std::fs;

fn runtime() -> TokioRuntime {
    let mut runtime = TokioRuntime::new();
    runtime.set_disk_opener(gamekeeper_directory::open);
    runtime
}

#[tokio::test]
async fn the_disk_conforms() {
    let temp = tempfile::tempdir().expect("makes a directory");
    disk::all(&runtime(), &format!("{}/disk", temp.path().display())).await;
}

#[tokio::test]
async fn a_log_directory_contains_the_log() {
    let temp = tempfile::tempdir().expect("makes a directory");
    let dir = format!("{}/disk", temp.path().display());
    let runtime = runtime();
    let log_dir = format!("{dir}-log");
    let mut disk = runtime.disk(&dir, Some(&log_dir)).expect("opens");
    let names = ["epoch.a", "log.1", "mark", "snap.1"].map(str::to_string);
    let creates = names.clone().map(|file| DiskOp::Create { file });
    let ops = creates.into_iter().chain([DiskOp::SyncDir, DiskOp::List]);
    let mut listed = Vec::new();
    for (op, token) in ops.zip(0..) {
        let token = DiskToken(token);
        let lane = DiskLane::Log;
        disk.submit(DiskRequest { token, lane, op });
        let done = std::future::poll_fn(|cx| disk.poll_done(cx)).await;
        if let DiskValue::Listing(files) = done.result.expect("works") {
            listed = files.into_iter().map(|(name, _)| name).collect();
        }
    }
    assert_eq!(listed, names);
    for (name, dir) in names.iter().zip([&dir, &log_dir, &log_dir, &dir]) {
        assert!(
            fs::exists(format!("{dir}/{name}")).expect("is accessible"),
            "{name}"
        );
    }
    drop(disk);
    fs::write(format!("{dir}/log.1"), "").expect("writes");
    let error = runtime
        .disk(&dir, Some(&log_dir))
        .expect_err("both directories contain a log");
    assert!(error.to_string().contains("the log is in"), "{error}");
}
