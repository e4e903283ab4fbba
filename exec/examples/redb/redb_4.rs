//! The workload on redb 4.1.0, which loses a database if the power fails while its file is resized.

mod workload;

use redb_4 as redb;

fn main() -> workload::Result<()> {
    workload::run(|database| database.compact())
}
