//! Fuzzes the decoding of client requests: the connect request and every operation.
#![no_main]

use gamekeeper_core::jute::{Reader, Record};
use gamekeeper_core::proto::{ConnectRequest, Request};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: (i32, &[u8])| {
    let (op, bytes) = input;
    let _ = ConnectRequest::read(&mut Reader::new(bytes));
    // Most integers are not valid opcodes, so also try a small one.
    for op in [op, op % 128] {
        let _ = Request::decode(op, bytes);
    }
});
