//! Tests of `zkcheck`.

mod command;
mod inputs;
mod logs;
mod third_party;
