//! Discovery and synchronisation: from the accepted epochs of a quorum to an established epoch.
//!
//! In ZooKeeper: `Leader.getEpochToPropose`, `waitForEpochAck`, `waitForNewLeaderAck` and
//! `LearnerHandler.syncFollower`.

use super::learner_progress::{SnapshotTransfer, SyncStage};
use super::{Leader, LeaderPhase};
use crate::base::event::{HaltKind, Notice};
use crate::base::limits::{EPOCH_MAX, SNAPSHOT_CHUNKS_MAX};
use crate::base::{Epoch, Event, LinkId, Now};
use crate::committed_log::{SnapshotReader, Update};
use crate::replication::zab::io::ZabOutput;
use crate::replication::zab::local_state::LocalState;
use crate::replication::zab::messages::message::{LeaderInfo, Message};
use crate::replication::zab::messages::status::Position;
use crate::replication::zab::step_down::{StepDown, Transition};
use crate::replication::zab::syncplan;
use crate::replication::zab::syncplan::SyncPlan;
use bytes::Bytes;

impl Leader {
    pub fn info_received(
        &mut self,
        local: &mut LocalState,
        link: LinkId,
        accepted: Epoch,
        out: &mut Vec<ZabOutput>,
    ) -> Transition {
        local.epochs.record_reported(accepted);
        match self.phase {
            LeaderPhase::Discovery => Transition::None,
            _ if accepted > self.epoch => {
                // The learner has accepted a later epoch and will not follow this one. Only a new
                // election can choose an epoch that both accept.
                Transition::Elect(StepDown::LearnerHasLaterEpoch)
            }
            LeaderPhase::ProposingEpoch | LeaderPhase::Synchronisation | LeaderPhase::Broadcast => {
                self.send_leader_info(local, link, out);
                Transition::None
            }
        }
    }

    /// Once the accepted epochs of a quorum are known, chooses a greater one (ZOOKEEPER-1343). This server
    /// and the learners store it concurrently; each promise counts only once it is durable.
    pub fn choose_epoch(&mut self, local: &mut LocalState, now: Now, out: &mut Vec<ZabOutput>) {
        let is_known = |voter| voter == local.replica() || self.learner(voter).is_some();
        if self.phase != LeaderPhase::Discovery || !local.expect_configuration().is_quorum(is_known)
        {
            return;
        }
        // The log counts too, because imported data can have an epoch above any accepted one.
        let highest = local
            .epochs
            .highest_known()
            .max(local.history.last().epoch());
        if highest.0 >= EPOCH_MAX {
            let reason = "the epochs are exhausted: export the data, and import it on every server";
            out.push(ZabOutput::Halt {
                kind: HaltKind::Operator,
                reason: reason.to_string(),
            });
            return;
        }
        // Invariant 2. This quorum overlaps the one that has promised each established epoch, so
        // the new epoch exceeds them all. The voters would not promise a lower one. A candidate that
        // has missed a committed reconfiguration may be wrong here, but fails in `epoch_acked`.
        let epoch = Epoch(highest.0 + 1);
        self.epoch = epoch;
        self.phase = LeaderPhase::ProposingEpoch;
        self.watch.record_progress(now.mono);
        local.epochs.promise(epoch, out);
        for link in self.links_at(SyncStage::InfoReceived) {
            self.send_leader_info(local, link, out);
        }
    }

    pub fn send_leader_info(&mut self, local: &LocalState, link: LinkId, out: &mut Vec<ZabOutput>) {
        let learner = self.learners.get_mut(&link).expect("a known learner");
        learner.stage = SyncStage::EpochSent;
        let info = LeaderInfo {
            epoch: self.epoch,
            ensemble: local.expect_configuration().ensemble,
            current: local.epochs.current(),
            epoch_ends: local.history.epoch_ends(),
        };
        local.send(link, Message::LeaderInfo(info), out);
    }

    pub fn epoch_acked(
        &mut self,
        local: &mut LocalState,
        link: LinkId,
        promised: bool,
        current: Epoch,
        out: &mut Vec<ZabOutput>,
    ) -> Transition {
        let learner = self.learners.get_mut(&link).expect("a known learner");
        let last = learner.history.iter().max().copied().unwrap_or_default();
        let established = self.phase == LeaderPhase::Broadcast;
        let is_ahead = Position { current, last } > local.position();
        // Invariant 4. The voters that promise this epoch overlap the quorum that has committed the
        // first entry that this server lacks, and they acknowledge no earlier leader from now on. If
        // none of them is ahead, no such entry exists. Otherwise this server would truncate it.
        // The election does not prove this, because a vote can be stale.
        if is_ahead && !established && local.expect_configuration().is_voter(learner.replica) {
            return Transition::Elect(StepDown::LearnerHasLaterLog);
        }
        learner.stage = SyncStage::EpochAcked;
        // Invariant 2. A voter that had accepted this epoch before it connected may have promised
        // it to another leader. Counting it could establish the epoch twice.
        if promised {
            self.promised.insert(learner.replica);
        }
        match self.phase {
            LeaderPhase::Synchronisation | LeaderPhase::Broadcast => {
                self.synchronise(local, link, out)
            }
            LeaderPhase::Discovery | LeaderPhase::ProposingEpoch => self.begin_sync(local, out),
        }
        Transition::None
    }

    pub fn begin_sync(&mut self, local: &mut LocalState, out: &mut Vec<ZabOutput>) {
        // Invariant 4. Until a quorum has durably promised, an earlier leader can still commit
        // entries that this server lacks, so it must not truncate any log or raise any position.
        if self.phase != LeaderPhase::ProposingEpoch
            || local.epochs.accepted() != self.epoch
            || !local
                .expect_configuration()
                .is_quorum(|voter| self.promised.contains(&voter))
        {
            return;
        }
        self.phase = LeaderPhase::Synchronisation;
        self.watch.begin_phase();
        // Invariant 3. The log was durable at the election, and nothing is appended before the
        // epoch is established.
        let inherited = local.history.last();
        local
            .epochs
            .make_current(self.epoch, inherited, &local.history, out);
        for link in self.links_at(SyncStage::EpochAcked) {
            self.synchronise(local, link, out);
        }
    }

    /// Chooses DIFF, TRUNC or SNAP for a learner and sends it. [`Leader::replicate`] sends the
    /// following entries, including later proposals.
    pub fn synchronise(&mut self, local: &LocalState, link: LinkId, out: &mut Vec<ZabOutput>) {
        let learner = self.learners.get_mut(&link).expect("a known learner");
        if self.phase != LeaderPhase::Broadcast
            && !local.expect_configuration().is_voter(learner.replica)
        {
            // A non-voter waits until the epoch is established. A non-voter receives only committed
            // entries, so if it were synchronised earlier, it would store the epoch without the
            // epoch's whole history.
            return;
        }
        local.epochs.assert_accepted(self.epoch);
        assert_eq!(learner.stage, SyncStage::EpochAcked);
        // Invariants 4 and 5. This log has everything that can have been committed, so a learner
        // loses nothing with the entries after the last common one.
        let plan = syncplan::plan(&learner.history, &local.history.log().history());
        learner.stage = SyncStage::Resetting;
        learner.sent = match plan {
            SyncPlan::Diff { from } => {
                learner.stage = SyncStage::Syncing;
                learner.acked = from;
                local.send(link, Message::Diff { from }, out);
                from
            }
            SyncPlan::Trunc { after } => {
                local.send(link, Message::Trunc { after }, out);
                after
            }
            SyncPlan::Snap => {
                let zxid = local.history.delivered();
                let reader = SnapshotReader::Learner(link);
                learner.snapshot = Some(SnapshotTransfer {
                    sent: 0,
                    acked: 0,
                    crc: crc32fast::Hasher::new(),
                });
                local.send(link, Message::SnapBegin { zxid }, out);
                out.push(Update::SnapshotBegin { reader, zxid }.into());
                zxid
            }
        };
        self.absent.remove(&learner.replica.server);
        self.request_snapshot_chunks(local, link, out);
    }

    /// Requests snapshot chunks until the window of unacknowledged chunks is full.
    pub fn request_snapshot_chunks(
        &mut self,
        local: &LocalState,
        link: LinkId,
        out: &mut Vec<ZabOutput>,
    ) {
        let mut bytes_max = local.config.snapshot_chunk_bytes;
        let chunks = local.config.limits.transfer_chunks;
        if chunks > 1 {
            bytes_max = bytes_max.min(local.history.log().state_bytes() / chunks + 1);
        }
        let Some(transfer) = self
            .learners
            .get_mut(&link)
            .and_then(|learner| learner.snapshot.as_mut())
        else {
            return;
        };
        while transfer.sent < transfer.acked + SNAPSHOT_CHUNKS_MAX {
            transfer.sent += 1;
            let reader = SnapshotReader::Learner(link);
            out.push(Update::SnapshotNext { reader, bytes_max }.into());
        }
    }

    pub fn snapshot_chunk(
        &mut self,
        link: LinkId,
        chunk: Bytes,
        last: bool,
        out: &mut Vec<ZabOutput>,
    ) {
        let Some(learner) = self.learners.get_mut(&link) else {
            return;
        };
        let Some(transfer) = &mut learner.snapshot else {
            return; // Requested before the last chunk was known.
        };
        transfer.crc.update(&chunk);
        out.push(ZabOutput::Send {
            link,
            message: Message::SnapChunk(chunk),
        });
        if last {
            let crc = transfer.crc.clone().finalize();
            learner.snapshot = None;
            out.push(ZabOutput::Send {
                link,
                message: Message::SnapEnd { crc },
            });
        }
    }

    pub fn newleader_acked(
        &mut self,
        local: &mut LocalState,
        link: LinkId,
        now: Now,
        out: &mut Vec<ZabOutput>,
    ) -> Transition {
        local.is_changed = true;
        if self.serves {
            self.send_up_to_date(local, link, now, out);
        }
        self.establish(local, now, out);
        self.try_commit(local, now, out);
        Transition::None
    }

    /// Establishes the epoch once the whole history and the current epoch are durable on a quorum
    /// that includes this server.
    pub fn establish(&mut self, local: &mut LocalState, now: Now, out: &mut Vec<ZabOutput>) {
        let ready = self.phase == LeaderPhase::Synchronisation
            && local.epochs.current() == self.epoch
            && local.history.is_durable();
        if ready {
            self.synced.insert(local.replica());
        }
        if !ready
            || !local
                .expect_configuration()
                .is_quorum(|voter| self.synced.contains(&voter))
        {
            return;
        }
        self.phase = LeaderPhase::Broadcast;
        self.watch.record_progress(now.mono);
        let history_last = local.history.last();
        out.push(Event::Acked { zxid: history_last }.into());
        out.push(
            Event::Established {
                epoch: self.epoch,
                history_last,
            }
            .into(),
        );
        // Invariant 4. Inherited entries commit only now. That a quorum holds one is not enough,
        // because a server with a later current epoch could still win without it (figure 8 of the
        // Raft paper). This quorum has stored the new epoch, which outranks any such server.
        self.committed = self.committed.max(history_last);
        self.deliver(local, out);
        local.is_changed = true;
        for link in self.links_at(SyncStage::EpochAcked) {
            self.synchronise(local, link, out);
        }
    }

    pub fn send_up_to_date(
        &mut self,
        local: &mut LocalState,
        link: LinkId,
        now: Now,
        out: &mut Vec<ZabOutput>,
    ) {
        let committed = self.committed;
        let learner = self.learners.get_mut(&link).expect("a known learner");
        assert_eq!(self.phase, LeaderPhase::Broadcast);
        assert_eq!(learner.stage, SyncStage::NewLeaderAcked);
        learner.stage = SyncStage::UpToDate;
        learner.up_to_date_at = Some(now.mono);
        out.push(Event::Notice(Notice::LearnerUp(learner.replica.server)).into());
        local.send(link, Message::UpToDate { committed }, out);
    }
}
