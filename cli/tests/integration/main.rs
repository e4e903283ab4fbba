//! All integration tests of the crate, in one binary so that it is linked only once.

mod arguments;
#[allow(dead_code, reason = "the tests of the workloads use the rest")]
#[path = "../../../sim/workload/tests/integration/cluster.rs"]
mod cluster;
mod decoder;
#[path = "../../../server/tests/integration/free_addr.rs"]
mod free_addr;
mod live;
mod proxy;
mod shell;
mod zkcheck;

#[path = "../../../checker/tests/integration/log_file/mod.rs"]
mod log_file;

// These modules are shared with the checker's tests, which use the items that are unused here.
#[allow(dead_code)]
#[path = "../../../checker/tests/integration/handwritten/mod.rs"]
mod handwritten;
#[allow(dead_code)]
#[path = "../../../checker/tests/integration/op.rs"]
mod op;
