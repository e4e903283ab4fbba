//! All integration tests of the crate, in one binary so that they are linked once.

mod clients;
mod common;
mod free_addr;
mod links;
mod names;
mod tls;
