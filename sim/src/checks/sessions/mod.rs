//! What a server may send to a client, given the committed state of the client's session.

mod attachment;
mod bounded_leader_wait;
mod bounded_staleness;
mod complete_close;
mod current_sync;
mod early_ttl;
mod expiry_during_stall;
mod final_expiry;
mod late_response;
mod ping_behind_watches;
mod read_only_ends;
mod read_only_recent;
mod restored_watch_access;
mod session_lease;
mod session_password;
#[cfg(test)]
mod testing;
