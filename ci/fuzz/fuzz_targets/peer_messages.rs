//! Fuzzes the decoding of messages from other servers.
#![no_main]

use bytes::Bytes;
use gamekeeper_core::replication::zab::wire;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    if let Ok(message) = wire::decode(&Bytes::copy_from_slice(bytes)) {
        let again = wire::decode(&wire::encode(&message));
        assert_eq!(again, Ok(message));
    }
});
