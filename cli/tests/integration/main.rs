//! All integration tests of the crate, in one binary so that it is linked only once.

mod arguments;
mod cluster;
mod decoder;
mod live;
mod proxy;
mod shell;
