//! Fuzzes the readers of log segments and snapshots.
#![no_main]

use bytes::Bytes;
use gamekeeper_core::replication::log::read_file;
use gamekeeper_core::service::database::Database;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let _ = read_file("log.0000000000000001", &Bytes::copy_from_slice(bytes));
    if let Ok(mut database) = Database::load(bytes) {
        let id = database.snapshot_begin();
        let (again, _) = database.snapshot_next(id, usize::MAX);
        assert_eq!(Database::load(&again), Ok(database));
    }
});
