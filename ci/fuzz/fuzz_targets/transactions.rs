//! Fuzzes log records: any bytes decode to a transaction or an error, and any transaction is either
//! applied to the tree or rejected.
#![no_main]

use gamekeeper_core::base::Zxid;
use gamekeeper_core::service::database::Database;
use gamekeeper_core::txn;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|records: Vec<&[u8]>| {
    let mut database = Database::new();
    let known = records.into_iter().filter_map(|record| txn::decode(record).ok());
    for (zxid, (mut header, txn)) in (1..).map(Zxid).zip(known) {
        header.zxid = zxid;
        if database.apply(zxid, &txn::encode(&header, &txn)).is_err() {
            return;
        }
    }
});
