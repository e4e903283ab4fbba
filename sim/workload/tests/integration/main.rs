//! All integration tests of the crate, in one binary so that it is linked only once.

mod cluster;
mod faulty_proxy;
mod live_cluster;
mod traffic;
