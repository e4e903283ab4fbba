//! All integration tests of the crate, in one program: it is linked once.

mod container;
mod data;
mod deployment;
#[path = "../../../tests/integration/free_addr.rs"]
mod free_addr;
mod identity;
mod membership;
mod operator;
mod program;
mod reconfig;
mod recover;
mod tls;
