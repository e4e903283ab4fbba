//! What must be on a server's disk, and what a server does when that disk is corrupt, full or stuck.

mod bounded_disk;
mod disk_reserve;
mod durable_ack;
mod durable_log;
mod epoch_is_durable;
mod explained_corruption;
mod explained_halt;
mod failed_sync_halts;
mod files_complete;
mod gapless_segment;
mod last_copy_is_kept;
mod log_writes;
mod repair_needs_quorum;
mod snapshot_content;
mod snapshots;
mod stuck_disk_serves;
