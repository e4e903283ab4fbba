//! The workload on redb 5.0.1, which does not have the bug of version 4.1.0.

mod workload;

use redb_5 as redb;

fn main() -> workload::Result<()> {
    workload::run(|database| database.compact(redb::CompactionMode::default()))
}
