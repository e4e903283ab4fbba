//! What a server keeps on its disk does not grow without a limit.
//!
//! Checked once at the end of a run, when the servers have recovered from all faults.

use super::disk_damage::{LOG_PREFIX, SNAPSHOT_PREFIX, UNFINISHED_SUFFIX};
use super::run_state::RunState;
use crate::invariants::Violation;
use crate::scenario::Scenario;
use gamekeeper_core::base::ServerId;

/// Unfinished files that may exist at any time: a snapshot, a snapshot from the leader, a segment, an
/// epoch record and the high-water mark.
const UNFINISHED_MAX: usize = 5;

/// Compares the files of a server, with their lengths, to what the scenario allows.
pub fn check(
    state: &RunState,
    scenario: &Scenario,
    server: ServerId,
    files: &[(String, u64)],
) -> Result<(), Violation> {
    let sizes = &scenario.settings.sizes;
    let unfinished = files
        .iter()
        .filter(|(name, _)| name.ends_with(UNFINISHED_SUFFIX));
    let unfinished = unfinished.count();
    if unfinished > UNFINISHED_MAX {
        return Err(grew(server, format!("{unfinished} unfinished files")));
    }
    let snapshots = files
        .iter()
        .filter(|(name, _)| name.starts_with(SNAPSHOT_PREFIX));
    let snapshots = snapshots.count() as u64;
    // One may be about to be deleted, and one unfinished.
    if snapshots > sizes.snapshots_kept + 2 {
        return Err(grew(server, format!("{snapshots} snapshots")));
    }
    // The log reaches back to the oldest snapshot that is kept, or a little further.
    let needed_txns = (sizes.snapshots_kept + 2) * sizes.snapshot_every_txns;
    // A server that was added late has logged only a part of the transactions.
    let logged = state.statuses[&server].log_records;
    if state.invariants.commits().min(logged) < 4 * needed_txns {
        return Ok(());
    }
    let log = files
        .iter()
        .filter(|(name, _)| name.starts_with(LOG_PREFIX));
    let log_bytes: u64 = log.map(|(_, length)| length).sum();
    let written = state.log_bytes_written(server);
    if log_bytes > written / 2 + 4 * sizes.segment_bytes {
        let what = format!("{log_bytes} bytes of log, of {written} bytes ever written");
        return Err(grew(server, what));
    }
    Ok(())
}

fn grew(server: ServerId, what: String) -> Violation {
    Violation::new("BoundedDisk", vec![format!("server {server} keeps {what}")])
}
