//! Tests of Zab on a cluster in memory. The transcripts in `testdata` are a good place to start reading.

// The test cluster.
mod cluster;
mod disk;
mod invariants;
mod schedule;

mod boot;
mod client_port;
mod disk_faults;
mod every_order;
mod every_timing;
mod failure_detector;
mod history;
mod identity;
mod import;
mod liveness;
mod randomised;
mod removal;
mod repair;
mod scripts;
mod sole_voter;
mod suspicion;
mod upgrade;
