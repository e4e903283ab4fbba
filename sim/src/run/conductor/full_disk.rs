//! A disk that stays full until the end of the run.
//!
//! The other servers must converge without its server. That server must converge too if deleting
//! its obsolete files leaves enough space to catch up.

use super::Conductor;
use crate::model::observation::Fact;
use crate::scenario::{LOG_PREFIX, SNAPSHOT_PREFIX, UNFINISHED_SUFFIX, election_ms_max};
use crate::setup::disk_corruption::Segment;
use gamekeeper_core::base::{ServerId, Zxid};
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_runner::plan::{Fault, Target};
use gamekeeper_runner::scenario::MS_MAX;
use gamekeeper_world::random::fork;

/// The most that remains free when the disk is filled, in bytes.
const FREE_BYTES_MAX: u64 = 256 << 10;
/// Space for the headers of new files and for an empty tree, in bytes.
const SLACK_BYTES: u64 = 4 << 10;
/// A transaction takes at most this multiple of its size in the log or in a snapshot.
const EXPANSION_MAX: u64 = 3;

#[derive(Clone, Copy)]
pub(super) struct FullDisk {
    server: ServerId,
    capacity_bytes: u64,
}

impl Conductor {
    /// Fills the disk of a server that the quorum does not need, removes that server from
    /// `survivors`, and lets the clients write. Returns `None` if the scenario has no such disk, if
    /// some server is slow to rejoin, or if every server is needed.
    pub(super) async fn fill_disk(&mut self, survivors: &mut Vec<ServerId>) -> Option<FullDisk> {
        let writes_ms = self.scenario.settings.operator.full_disk_ms;
        if writes_ms == 0 {
            return None;
        }
        // A server deletes obsolete files only after its recovery, which itself needs space.
        let all_serve = |conductor: &Conductor| {
            survivors
                .iter()
                .all(|id| conductor.stream.model().server(*id).serves())
        };
        let election_ns = election_ms_max(&self.scenario.settings.timing) * NS_PER_MS;
        let deadline_ns = self.world.now_ns() + election_ns;
        if !self.run_until_done(deadline_ns, all_serve).await {
            return None;
        }
        let rng = &mut fork(self.scenario.seed, "full disk");
        let mut candidates = survivors.clone();
        rng.shuffle(&mut candidates);
        let server = candidates.into_iter().find(|server| {
            let is_lost = |id| id == *server || !survivors.contains(&id);
            self.stream.model().voters().survives(is_lost)
        })?;
        survivors.retain(|id| *id != server);
        let target = Target::Server(server.0);
        self.inject_now(MS_MAX, Fault::DiskFull { target });
        let disk = self.disk(server);
        let capacity_bytes = disk.used_bytes() + rng.log_range(1, FREE_BYTES_MAX);
        disk.set_space(Some(capacity_bytes));
        self.stream.report(Fact::Performed("leave-disk-full"));
        self.run_until(self.world.now_ns() + writes_ms * NS_PER_MS)
            .await;
        Some(FullDisk {
            server,
            capacity_bytes,
        })
    }

    /// Waits until the server has the tree of the `others`, for as long as it has the space.
    pub(super) async fn converge_full_disk(&mut self, full: FullDisk, others: &[ServerId]) {
        let all = [others, &[full.server]].concat();
        let is_done = |conductor: &Conductor| {
            conductor.trees_are_equal(&all)
                || conductor.bytes_to_catch_up(full.server) > full.capacity_bytes
        };
        let deadline = self.converge_deadline("the convergence of the others");
        if !self.run_until_done(deadline.due_ns(), is_done).await {
            let what = format!(
                "server {} did not catch up, although it needs at most {} of the {} bytes of its \
                 full disk",
                full.server,
                self.bytes_to_catch_up(full.server),
                full.capacity_bytes
            );
            self.time_out(what, deadline);
        }
    }

    /// An upper bound on the space that a server needs: its newest snapshot, the log after it, and
    /// either the transactions that it lacks or the leader's snapshot.
    fn bytes_to_catch_up(&self, server: ServerId) -> u64 {
        let disk = self.disk(server);
        let mut files = disk.files();
        files.retain(|(name, _)| !name.ends_with(UNFINISHED_SUFFIX));
        let newest = files.iter().rev().find_map(|(name, bytes)| {
            let zxid = name.strip_prefix(SNAPSHOT_PREFIX)?.split('.').nth(1)?;
            Some((Zxid(u64::from_str_radix(zxid, 16).ok()?), *bytes))
        });
        let (snapshot, snapshot_bytes) = newest.unwrap_or_default();
        let mut kept_bytes = snapshot_bytes;
        let mut is_log_complete = false;
        for (name, bytes) in files.iter().rev() {
            if !name.starts_with(LOG_PREFIX) && !name.starts_with(SNAPSHOT_PREFIX) {
                kept_bytes += bytes;
            } else if name.starts_with(LOG_PREFIX) && !is_log_complete {
                kept_bytes += bytes;
                let base = disk.inspect_visible(name, Segment::base).flatten();
                is_log_complete = newest.is_some() && base.is_some_and(|base| base <= snapshot);
            }
        }
        let Some(later_bytes) = self.stream.model().log().bytes_after(snapshot) else {
            return u64::MAX;
        };
        kept_bytes + snapshot_bytes + EXPANSION_MAX * later_bytes as u64 + SLACK_BYTES
    }
}
