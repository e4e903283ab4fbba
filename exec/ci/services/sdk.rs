//! Fails an assertion of the Antithesis SDK for Rust.

fn main() {
    antithesis_sdk::antithesis_init();
    antithesis_sdk::assert_always!(false, "is reported", &serde_json::json!({}));
}
