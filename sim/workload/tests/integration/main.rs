//! All integration tests of the crate, in one binary so that it is linked only once.

mod cluster;
mod faulty_proxy;
#[path = "../../../../server/tests/integration/free_addr.rs"]
mod free_addr;
mod live_cluster;
mod traffic;
