//! Counters and latency measurements for the operator. They never affect behaviour.
//!
//! In ZooKeeper: `ServerMetrics`.

use crate::base::event::{Notice, Role};
use crate::base::{
    DiskDone, DiskLane, DiskOp, DiskRequest, DiskToken, Event, Mono, Now, Output, Zxid,
};
use crate::committed_log::SnapshotReader;
use crate::service::clients::traffic::Durations;
use std::collections::VecDeque;

const DIGEST_EVERY: u64 = 128;
const DIGESTS_MAX: usize = 1024;

#[derive(Debug, Default)]
pub struct Statistics {
    /// Log sync latency, from submission to completion, including the writes queued before the
    /// sync.
    pub log_syncs: Durations,
    /// The syncs in flight, in order.
    syncing: VecDeque<(DiskToken, Mono)>,
    /// Duration of local snapshots, from their start until they are durable.
    pub snapshots: Durations,
    snapshot_began: Mono,
    /// The last snapshot, and when it was taken (Unix ms) unless an earlier process took it.
    pub last_snapshot: Option<(Zxid, Option<i64>)>,
    /// Duration of elections, from startup or the loss of the leader until the next leader is
    /// elected.
    pub elections: Durations,
    looking_since: Option<Mono>,
    /// Time from startup or the end of a role until this server serves clients.
    pub unavailable: Durations,
    /// Like `unavailable`, but only for the periods that end with this server as leader.
    pub leader_unavailable: Durations,
    unavailable_since: Option<Mono>,
    /// Time from the start of the process until recovery has finished.
    pub recovery: Durations,
    /// On a leader: the latency from a proposal until a quorum has acknowledged it.
    pub quorum_acks: Durations,
    proposed: VecDeque<(Zxid, Mono)>,
    pub sessions_expired: u64,
    pub looking_count: u64,
    /// When this server became leader.
    pub leading_since: Option<Mono>,
    pub proposals: u64,
    pub commits: u64,
    /// The digest of tree and sessions at every 128th zxid, oldest first. Equal on all servers.
    pub digests: VecDeque<(Zxid, u64)>,
    pub disk_full: bool,
    /// The number of snapshots sent to learners.
    pub snapshots_sent: u64,
}

impl Statistics {
    pub(super) fn output(&mut self, now: Now, output: &Output) {
        match output {
            Output::Disk(DiskRequest {
                token,
                lane: DiskLane::Log,
                op: DiskOp::Sync { .. },
            }) => self.syncing.push_back((*token, now.mono)),
            Output::Event(event) => self.event(now, event),
            _ => {}
        }
    }

    pub(super) fn disk_done(&mut self, now: Now, done: &DiskDone) {
        if let Some((token, since)) = self.syncing.front().copied()
            && token == done.token
        {
            self.syncing.pop_front();
            self.log_syncs.add(since, now.mono);
        }
    }

    pub(super) fn snapshot_begins(&mut self, now: Now, reader: SnapshotReader) {
        match reader {
            SnapshotReader::Disk => self.snapshot_began = now.mono,
            SnapshotReader::Learner(_) => self.snapshots_sent += 1,
        }
    }

    fn event(&mut self, now: Now, event: &Event) {
        match event {
            Event::Role(role) => self.role(now.mono, *role),
            Event::Proposed { zxid, .. } => {
                self.proposals += 1;
                self.proposed.push_back((*zxid, now.mono));
            }
            Event::Delivered { zxid, .. } => {
                if let Some((_, since)) = self.proposed.pop_front_if(|(first, _)| first == zxid) {
                    self.quorum_acks.add(since, now.mono);
                }
            }
            Event::Notice(Notice::DiskFull(full)) => self.disk_full = *full,
            Event::SessionExpiring(_) => self.sessions_expired += 1,
            Event::Applied { zxid, digest } => {
                self.commits += 1;
                if zxid.0.is_multiple_of(DIGEST_EVERY) {
                    if self.digests.len() == DIGESTS_MAX {
                        self.digests.pop_front();
                    }
                    self.digests.push_back((*zxid, *digest));
                }
            }
            Event::Recovered { snapshot, .. } => {
                self.recovery.add(Mono::default(), now.mono);
                self.last_snapshot = (*snapshot != Zxid::ZERO).then_some((*snapshot, None));
            }
            Event::SnapshotTaken { zxid } => {
                self.last_snapshot = Some((*zxid, Some(now.wall_ms)));
                self.snapshots.add(self.snapshot_began, now.mono);
            }
            _ => {}
        }
    }

    fn role(&mut self, now: Mono, role: Role) {
        if role == Role::Looking {
            self.looking_count += 1;
            self.looking_since.get_or_insert(now);
        } else if let Some(since) = self.looking_since.take() {
            self.elections.add(since, now);
        }
        let leads = matches!(role, Role::Leading { .. });
        if !role.serves() {
            self.unavailable_since.get_or_insert(now);
            self.proposed.clear();
        } else if let Some(since) = self.unavailable_since.take() {
            self.unavailable.add(since, now);
            if leads {
                self.leader_unavailable.add(since, now);
            }
        }
        self.leading_since = leads.then(|| self.leading_since.unwrap_or(now));
    }
}
