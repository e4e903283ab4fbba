//! Prepares the disk of a server that does not start empty: an empty tree at the zxid of the
//! scenario's `start`, written by the production store in the same way as by `gamekeeper import`.

use super::config::first_zxid;
use super::offline::OfflineStore;
use crate::scenario::Start;
use gamekeeper_core::base::Zxid;
use gamekeeper_core::replication::log::{EpochRecord, StoreConfig};
use gamekeeper_core::service::database::Database;
use gamekeeper_world::SimRuntime;

/// The offset of the zxid in the first record of a snapshot; see `docs/internals/formats.md`.
const ZXID_AT: usize = 13;

fn snapshot_at(zxid: Zxid) -> Vec<u8> {
    let mut empty = Database::new();
    let id = empty.snapshot_begin();
    let (body, is_last) = empty.snapshot_next(id, usize::MAX);
    assert!(is_last, "an empty tree fits in one chunk");
    let mut body = body.to_vec();
    body[ZXID_AT..ZXID_AT + 8].copy_from_slice(&zxid.0.to_be_bytes());
    body
}

pub async fn prepare(runtime: &SimRuntime, dir: &str, config: StoreConfig, start: Start) {
    let zxid = first_zxid(start);
    let (mut store, _) = OfflineStore::open(runtime, dir, config).await;
    store
        .install(zxid, snapshot_at(zxid).into(), EpochRecord::default())
        .await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use gamekeeper_core::base::Epoch;

    #[test]
    fn snapshot_loads_as_an_empty_tree_at_the_zxid() {
        let zxid = Zxid::new(Epoch(7), u32::MAX);
        let database = Database::load(&snapshot_at(zxid)).unwrap();
        assert_eq!(database.last_zxid(), zxid);
        assert_eq!(database.digest(), Database::new().digest());
    }
}
