//! All integration tests of the crate, in one binary so that it is linked only once.

mod fake_server;
mod live_cluster;
mod traffic;
