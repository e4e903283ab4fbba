//! Reconfigurations, upgrades and rollouts, and the separation of ensembles.

mod configuration_in_log;
mod copy_isolation;
mod ensemble_isolation;
mod feature_level;
mod joint_consensus;
mod leader_is_voter;
mod no_false_duplicate;
mod probe_implies_vote;
mod readable_by_release;
mod reconfig_reason;
mod reconfig_reply;
mod rejoins_before_listening;
mod removed_server;
mod rewrite_is_recorded;
mod rollout_keeps_quorum;
mod single_ensemble;
mod twin_is_replaced;
