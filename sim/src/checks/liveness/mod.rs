//! What a healthy part of the cluster must achieve in time, even while the rest has faults.
//! [`crate::model::health`] defines *healthy*, *available*, *stable* and *settled*.

mod convergence;
mod copy_elects;
mod live_session_kept;
pub mod no_disconnect;
mod quorum_commits;
mod removed_leader_replies;
mod slow_client_kept;
mod stable_roles;
mod timely_expiry;
mod timely_response;
