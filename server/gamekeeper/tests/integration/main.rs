//! All integration tests of the crate, in one binary so that they are linked once.

#[cfg(target_os = "linux")]
mod backlog;
mod binary;
#[cfg(target_os = "linux")]
mod container;
mod control;
mod data;
mod deployment;
mod divergence;
mod empty_disk;
mod floods;
#[path = "../../../tests/integration/free_addr.rs"]
mod free_addr;
mod identity;
mod initialize;
mod lost_log;
mod membership;
mod memory;
mod monitoring;
mod operator;
mod outdated;
mod quorum_auth;
mod reconfig;
mod recover;
mod restore;
mod restored_locks;
mod samples;
mod storage;
mod takeover;
mod tls;
mod upgrade;
