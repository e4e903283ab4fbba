//! The integration tests of zkcheck, built as one binary.

mod command;
mod inputs;
mod logs;
mod third_party;

#[path = "../../../tests/it/log_file/mod.rs"]
mod log_file;

// The checker's own tests use the rest of these.
#[allow(dead_code)]
#[path = "../../../tests/it/dice/mod.rs"]
mod dice;
#[allow(dead_code)]
#[path = "../../../tests/it/handwritten/mod.rs"]
mod handwritten;
