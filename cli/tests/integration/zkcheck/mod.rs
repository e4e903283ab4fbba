//! Tests of `zkcheck`.

mod command;
mod inputs;
mod logs;
