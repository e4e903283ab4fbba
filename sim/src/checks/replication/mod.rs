//! The safety of Zab. Many invariants are named after the properties in its TLA+ specification.
//!
//! Deliveries are checked per process, not per server, because a restarted server delivers its log
//! again. A wrong message is rejected immediately, although it would harm a client only after a rare
//! sequence of faults.

mod acceptable_epoch;
mod agreement;
mod committed_is_kept;
mod committed_log_is_durable;
mod confirmation;
mod connected_candidate;
mod divergence;
mod established_quorum;
mod integrity;
mod leadership;
mod monotonic_epochs;
mod prefix_consistency;
mod primary_order;
mod promised_once;
mod prompt_delivery;
pub mod protocol;
mod reported_epoch;
mod retained_history;
mod total_order;
mod tree_digest;
