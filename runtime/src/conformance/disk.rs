//! Disk conformance tests, one for each row of the table in `gamekeeper_io::disk`.
//!
//! Every test creates its own directory, whose name starts with `dir`. These directories must not
//! exist yet. A lane is one of the disk's queues: each lane executes its operations in order.

use crate::{Disk, Runtime};
use bytes::Bytes;
use gamekeeper_io::{DiskDone, DiskError, DiskLane, DiskOp, DiskRequest, DiskToken, DiskValue};
use std::future::poll_fn;

/// Runs all tests of this module.
pub async fn all<R: Runtime>(runtime: &R, dir: &str) {
    create_makes_an_empty_file_once(runtime, dir).await;
    write_lands_at_its_offset(runtime, dir).await;
    read_is_short_at_the_end(runtime, dir).await;
    truncate_shrinks_and_extends(runtime, dir).await;
    rename_replaces(runtime, dir).await;
    delete_removes(runtime, dir).await;
    list_is_sorted_with_lengths(runtime, dir).await;
    missing_files_are_errors(runtime, dir).await;
    name_means_the_same_file_to_both_lanes(runtime, dir).await;
    lane_completes_in_order(runtime, dir).await;
    reopened_directory_has_what_was_synced(runtime, dir).await;
}

/// A disk on which one operation runs at a time.
struct TestDisk<D> {
    disk: D,
    token: u64,
}

impl<D: Disk> TestDisk<D> {
    fn open<R: Runtime<Disk = D>>(runtime: &R, dir: &str, case: &str) -> TestDisk<D> {
        let disk = runtime.disk(&format!("{dir}-{case}"), None).expect("opens");
        TestDisk { disk, token: 0 }
    }

    fn submit(&mut self, lane: DiskLane, op: DiskOp) -> DiskToken {
        self.token += 1;
        let token = DiskToken(self.token);
        self.disk.submit(DiskRequest { token, lane, op });
        token
    }

    async fn done(&mut self) -> DiskDone {
        poll_fn(|cx| self.disk.poll_done(cx)).await
    }

    async fn on(&mut self, lane: DiskLane, op: DiskOp) -> Result<DiskValue, DiskError> {
        let token = self.submit(lane, op);
        let done = self.done().await;
        assert_eq!(done.token, token, "a completion of another operation");
        done.result
    }

    async fn run(&mut self, op: DiskOp) -> Result<DiskValue, DiskError> {
        self.on(DiskLane::Log, op).await
    }

    async fn ok(&mut self, op: DiskOp) {
        assert_eq!(self.run(op.clone()).await, Ok(DiskValue::Done), "{op:?}");
    }

    async fn file(&mut self, name: &str, content: &str) {
        self.ok(create(name)).await;
        self.ok(write(name, 0, content)).await;
    }

    async fn assert_content(&mut self, name: &str, content: &str) {
        let content = Bytes::copy_from_slice(content.as_bytes());
        let read = self.run(read(name, 0, 1 << 20)).await;
        assert_eq!(read, Ok(DiskValue::Bytes(content)), "{name}");
    }

    async fn assert_listing(&mut self, expected: &[(&str, u64)]) {
        let listing = expected.iter().map(|&(n, len)| (n.to_string(), len));
        let listing = DiskValue::Listing(listing.collect());
        assert_eq!(self.run(DiskOp::List).await, Ok(listing));
    }
}

fn create(file: &str) -> DiskOp {
    let file = file.to_string();
    DiskOp::Create { file }
}

fn write(file: &str, offset: u64, data: &str) -> DiskOp {
    let file = file.to_string();
    let data = Bytes::copy_from_slice(data.as_bytes());
    DiskOp::Write { file, offset, data }
}

fn sync(file: &str) -> DiskOp {
    let file = file.to_string();
    DiskOp::Sync { file }
}

fn read(file: &str, offset: u64, len: u64) -> DiskOp {
    let file = file.to_string();
    DiskOp::Read { file, offset, len }
}

fn truncate(file: &str, len: u64) -> DiskOp {
    let file = file.to_string();
    DiskOp::Truncate { file, len }
}

fn rename(from: &str, to: &str) -> DiskOp {
    let from = from.to_string();
    let to = to.to_string();
    DiskOp::Rename { from, to }
}

fn delete(file: &str) -> DiskOp {
    let file = file.to_string();
    DiskOp::Delete { file }
}

/// `Create` makes an empty file. If the name exists, it fails and leaves the file alone.
pub async fn create_makes_an_empty_file_once<R: Runtime>(runtime: &R, dir: &str) {
    let mut disk = TestDisk::open(runtime, dir, "create");
    disk.assert_listing(&[]).await;
    disk.ok(create("a")).await;
    disk.assert_content("a", "").await;
    disk.ok(write("a", 0, "kept")).await;
    assert_eq!(disk.run(create("a")).await, Err(DiskError::Exists));
    disk.assert_content("a", "kept").await;
}

/// `Write` overwrites, extends, and leaves a gap that reads as zeroes.
pub async fn write_lands_at_its_offset<R: Runtime>(runtime: &R, dir: &str) {
    let mut disk = TestDisk::open(runtime, dir, "write");
    disk.file("a", "hello world").await;
    disk.ok(write("a", 6, "there, you")).await;
    disk.assert_content("a", "hello there, you").await;
    disk.ok(write("a", 18, "!")).await;
    disk.assert_content("a", "hello there, you\0\0!").await;
    disk.ok(write("a", 3, "")).await;
    disk.assert_content("a", "hello there, you\0\0!").await;
}

/// `Read` stops at the end of the file, and does not allocate the full requested length.
pub async fn read_is_short_at_the_end<R: Runtime>(runtime: &R, dir: &str) {
    let mut disk = TestDisk::open(runtime, dir, "read");
    disk.file("a", "0123456789").await;
    for (offset, len, expected) in [
        (0, 4, "0123"),
        (6, 4, "6789"),
        (6, 100, "6789"),
        (0, u64::MAX, "0123456789"),
        (10, 5, ""),
        (99, 5, ""),
        (3, 0, ""),
    ] {
        let expected = DiskValue::Bytes(Bytes::copy_from_slice(expected.as_bytes()));
        let value = disk.run(read("a", offset, len)).await;
        assert_eq!(value, Ok(expected), "read {len} at {offset}");
    }
}

/// `Truncate` to a shorter length discards the rest; to a longer one it appends zeroes.
pub async fn truncate_shrinks_and_extends<R: Runtime>(runtime: &R, dir: &str) {
    let mut disk = TestDisk::open(runtime, dir, "truncate");
    disk.file("a", "0123456789").await;
    disk.ok(truncate("a", 4)).await;
    disk.assert_content("a", "0123").await;
    disk.ok(truncate("a", 6)).await;
    disk.assert_content("a", "0123\0\0").await;
}

/// `Rename` removes the old name and replaces any file that already has the new name.
pub async fn rename_replaces<R: Runtime>(runtime: &R, dir: &str) {
    let mut disk = TestDisk::open(runtime, dir, "rename");
    disk.file("old", "new content").await;
    disk.file("target", "x").await;
    disk.ok(rename("old", "target")).await;
    disk.assert_content("target", "new content").await;
    disk.assert_listing(&[("target", 11)]).await;
    disk.ok(write("target", 0, "NEW")).await;
    disk.ok(sync("target")).await;
    disk.assert_content("target", "NEW content").await;
    disk.file("old", "another").await;
    disk.assert_content("target", "NEW content").await;
}

/// After `Delete` the name can be used again, without any old bytes.
pub async fn delete_removes<R: Runtime>(runtime: &R, dir: &str) {
    let mut disk = TestDisk::open(runtime, dir, "delete");
    disk.file("a", "first content").await;
    disk.ok(delete("a")).await;
    disk.assert_listing(&[]).await;
    disk.ok(create("a")).await;
    disk.assert_content("a", "").await;
}

/// `List` returns every file with its length, sorted by name.
pub async fn list_is_sorted_with_lengths<R: Runtime>(runtime: &R, dir: &str) {
    let mut disk = TestDisk::open(runtime, dir, "list");
    for (name, content) in [("log.10", "1"), ("b", "22"), ("log.2", ""), ("a", "333")] {
        disk.file(name, content).await;
    }
    disk.ok(DiskOp::SyncDir).await;
    disk.assert_listing(&[("a", 3), ("b", 2), ("log.10", 1), ("log.2", 0)])
        .await;
}

/// Operations on a missing file fail with `NotFound` and create no file.
pub async fn missing_files_are_errors<R: Runtime>(runtime: &R, dir: &str) {
    let mut disk = TestDisk::open(runtime, dir, "missing");
    for op in [
        write("a", 0, "x"),
        sync("a"),
        read("a", 0, 1),
        truncate("a", 0),
        rename("a", "b"),
        delete("a"),
    ] {
        assert_eq!(
            disk.run(op.clone()).await,
            Err(DiskError::NotFound),
            "{op:?}"
        );
    }
    disk.assert_listing(&[]).await;
}

/// Once an operation on one lane completes, the other lane sees its effect, even if a name now
/// refers to a different file.
pub async fn name_means_the_same_file_to_both_lanes<R: Runtime>(runtime: &R, dir: &str) {
    let mut disk = TestDisk::open(runtime, dir, "lanes");
    disk.file("a", "of the log lane").await;
    for op in [delete("a"), create("a"), write("a", 0, "second file")] {
        assert_eq!(disk.on(DiskLane::Snapshot, op).await, Ok(DiskValue::Done));
    }
    disk.assert_content("a", "second file").await;
    for op in [create("b"), write("b", 0, "third"), rename("b", "a")] {
        assert_eq!(disk.on(DiskLane::Snapshot, op).await, Ok(DiskValue::Done));
    }
    disk.assert_content("a", "third").await;
}

/// Operations take effect and complete in lane order, even if some fail.
pub async fn lane_completes_in_order<R: Runtime>(runtime: &R, dir: &str) {
    let mut disk = TestDisk::open(runtime, dir, "order");
    let mut log = Vec::new();
    let mut snapshot = Vec::new();
    log.push(disk.submit(DiskLane::Log, create("log")));
    snapshot.push(disk.submit(DiskLane::Snapshot, create("snap")));
    for round in 0..20 {
        for op in [
            write("log", round, "x"),
            sync("log"),
            read("log", 0, 1 << 20),
            sync("none"),
        ] {
            log.push(disk.submit(DiskLane::Log, op));
        }
        snapshot.push(disk.submit(DiskLane::Snapshot, write("snap", round, "y")));
    }
    let mut log = log.into_iter().peekable();
    let mut snapshot = snapshot.into_iter().peekable();
    let mut lengths = Vec::new();
    while log.peek().is_some() || snapshot.peek().is_some() {
        let done = disk.done().await;
        let lane = if log.peek() == Some(&done.token) {
            &mut log
        } else {
            &mut snapshot
        };
        assert_eq!(
            lane.next(),
            Some(done.token),
            "a completion is out of order within its lane"
        );
        match done.result {
            Ok(DiskValue::Bytes(bytes)) => lengths.push(bytes.len()),
            Ok(DiskValue::Done) | Err(DiskError::NotFound) => {}
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(
        lengths,
        (1..=20).collect::<Vec<_>>(),
        "each read sees the write before it"
    );
}

/// A directory that is closed and opened again contains what was synced.
pub async fn reopened_directory_has_what_was_synced<R: Runtime>(runtime: &R, dir: &str) {
    let mut disk = TestDisk::open(runtime, dir, "reopened");
    disk.file("a", "content").await;
    disk.ok(sync("a")).await;
    disk.ok(DiskOp::SyncDir).await;
    drop(disk);
    let mut disk = TestDisk::open(runtime, dir, "reopened");
    disk.assert_content("a", "content").await;
    disk.assert_listing(&[("a", 7)]).await;
}
