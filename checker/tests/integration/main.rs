//! The checker's integration tests, built as one binary. For example,
//! `cargo test -p gamekeeper-checker --test integration agree` runs those in `agree.rs`.

mod agree;
mod apache;
mod batched_close;
mod certify;
mod clocks;
mod evaluations;
mod explain;
mod format;
mod gamekeeper_log;
mod handwritten;
mod log_file;
mod lost_evidence;
mod mutate;
mod mutators;
mod naive;
mod op;
mod open;
mod open_watches;
mod other_orders;
mod other_reads;
mod outage;
mod persistent_watches;
mod properties;
mod recorded_client;
mod reduced_runs;
mod reference_service;
mod regressions;
mod rejections;
mod removed_nodes;
#[path = "../../../harness/linearizability/tests/generate/rng.rs"]
mod rng;
mod samples;
mod small;
mod sound;
mod txnlog;
mod unknown_outcomes;
mod unrecorded_clients;
mod unwatched;
