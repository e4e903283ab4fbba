//! The state that a server keeps across its roles: promised epochs, the end of the log, links,
//! damage.
//!
//! What always holds: `epochs` and `durable` only change when the disk has confirmed it
//! (ZOOKEEPER-2307); the accepted epoch never decreases.

use super::links::Links;
use super::message::{Bootstrap, Message};
use super::recent_log::{HistoryLimits, RecentLog};
use super::{Boot, Membership, ZabConfig, ZabOutput};
use crate::base::event::{Event, Notice};
use crate::base::limits::{EPOCH_MAX, EPOCHS_AHEAD_MAX};
use crate::base::{DataId, Epoch, LinkId, Mono, Now, ServerId, Zxid};
use crate::committed_log::{Entry, Update};
use crate::members::Configuration;
use crate::replication::log::{EpochRecord, LogCommand, StoreCommand};
use std::collections::BTreeMap;

/// The change of role that an input has caused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Transition {
    None,
    Elect(&'static str),
    Lead,
    Follow(ServerId),
}

#[derive(Clone, Debug)]
pub struct LocalState {
    pub(super) config: ZabConfig,
    pub(super) links: Links,
    pub(super) log: RecentLog,
    /// The members after what is delivered, and after each later entry that changes them. The last ones count,
    /// committed or not.
    members: Vec<(Zxid, Membership)>,
    /// Those in a snapshot that is being installed.
    pub(super) loaded_members: Option<Configuration>,
    /// The last durable zxid.
    pub(super) durable: Zxid,
    /// Entries after `durable` wait for space.
    pub(super) disk_full: bool,
    /// The record on disk; the default before the first one.
    pub(super) epochs: EpochRecord,
    /// The record being written. The next one waits in `next_record`.
    saving: Option<EpochRecord>,
    next_record: Option<EpochRecord>,
    pub(super) bootstrap: Bootstrap,
    /// The last known [`Bootstrap`] of every other server.
    pub(super) bootstraps: BTreeMap<ServerId, Bootstrap>,
    /// The first epoch record of an empty server is being written.
    pub(super) first_record_requested: bool,
    /// The leader that fell silent. Until it speaks again, no election waits for its vote.
    pub(super) silent: Option<ServerId>,
    /// The election round.
    pub(super) round: u64,
    /// What it has is not the ensemble's: a snapshot is needed.
    pub(super) needs_snapshot: bool,
}

/// The members from this entry on, if it changes them.
fn members_in(entry: &Entry) -> Option<(Zxid, Membership)> {
    let configuration = Configuration::of_txn(&entry.payload)?;
    Some((entry.zxid, Membership::of(&configuration)))
}

/// That of a server with this record on its disk.
fn bootstrap_of(record: EpochRecord) -> Bootstrap {
    match record.accepted == Epoch::ZERO && record.data == DataId::FOUNDER {
        true => Bootstrap::Bootstrapping,
        false => Bootstrap::Done,
    }
}

impl LocalState {
    pub(super) fn new(config: ZabConfig, boot: Boot, now: Now) -> LocalState {
        let bootstrap = match boot.is_empty {
            true => Bootstrap::Empty,
            false => bootstrap_of(boot.epochs),
        };
        let limits = HistoryLimits {
            entries: config.history_entries_max,
            bytes: config.history_bytes_max,
            bytes_for_learners: config.limits.sync_backlog_bytes,
        };
        let founding = boot.members.as_ref();
        let founding = founding.map_or_else(|| config.members.clone(), Membership::of);
        let mut members = vec![(boot.snapshot, founding)];
        members.extend(boot.tail.iter().filter_map(members_in));
        let log = RecentLog::new(boot.snapshot, boot.tail, limits);
        LocalState {
            links: Links::new(&config, &members[members.len() - 1].1, now.mono),
            members,
            loaded_members: None,
            durable: log.last(),
            disk_full: false,
            log,
            epochs: boot.epochs,
            saving: None,
            next_record: None,
            bootstrap,
            bootstraps: BTreeMap::new(),
            first_record_requested: false,
            silent: None,
            round: 0,
            needs_snapshot: false,
            config,
        }
    }

    pub(super) fn me(&self) -> ServerId {
        self.config.me
    }

    pub(super) fn members(&self) -> &Membership {
        &self.members.last().expect("there are always some").1
    }

    /// When the members last changed, in the log.
    pub(super) fn members_since(&self) -> Zxid {
        self.members.last().expect("there are always some").0
    }

    /// True if its votes and acknowledgements count, as far as it knows.
    pub(super) fn is_voter(&self) -> bool {
        self.members().counts(self.config.me, self.epochs.data)
    }

    /// True if it is one also when no change of the members is under way.
    pub(super) fn is_settled_voter(&self) -> bool {
        let (me, (_, committed)) = (self.config.me, &self.members[0]);
        let mut majorities = committed.majorities().iter();
        committed.counts(me, self.epochs.data) && majorities.all(|voters| voters.contains(&me))
    }

    /// True when everything appended is durable.
    pub(super) fn is_log_durable(&self) -> bool {
        self.durable == self.log.last()
    }

    pub(super) fn after_ticks(&self, now: Mono, after_ticks: u64) -> Mono {
        now.plus_ms(after_ticks * self.config.tick_ms)
    }

    pub(super) fn send(&self, link: LinkId, message: Message, out: &mut Vec<ZabOutput>) {
        out.push(ZabOutput::Send { link, message });
    }

    /// Appends an entry to the log on disk and in memory.
    pub(super) fn append(&mut self, entry: Entry, now: Now, out: &mut Vec<ZabOutput>) {
        if let Some(changed) = members_in(&entry) {
            self.members.push(changed);
            self.update_members(now, out);
        }
        self.log.push(entry.clone());
        out.push(LogCommand::Append(entry).into());
    }

    /// Removes everything after `after` from the log in memory.
    pub(super) fn truncate(&mut self, after: Zxid, now: Now, out: &mut Vec<ZabOutput>) {
        self.log.truncate(after);
        self.durable = self.durable.min(after);
        let count = self.members.len();
        self.members.retain(|(since, _)| *since <= after);
        if self.members.len() < count {
            self.update_members(now, out);
        }
    }

    /// The leader's snapshot has replaced everything.
    pub(super) fn reset(
        &mut self,
        zxid: Zxid,
        members: Option<&Configuration>,
        now: Now,
        out: &mut Vec<ZabOutput>,
    ) {
        self.log.reset(zxid);
        self.durable = zxid;
        let founding = || self.config.members.clone();
        self.members = vec![(zxid, members.map_or_else(founding, Membership::of))];
        self.update_members(now, out);
    }

    fn update_members(&mut self, now: Now, out: &mut Vec<ZabOutput>) {
        let (since, members) = self.members.last().expect("there are always some");
        self.links.set_members(members, now.mono);
        let event = members.event(*since);
        out.push(event.into());
    }

    /// True if this server may get the data of the ensemble. It could have that of another one, which would be
    /// lost.
    pub(super) fn takes(&self, server: ServerId, accepted: Epoch, ensemble: u64) -> bool {
        let own = self.members().ensemble;
        let is_member = self.members().contains(server);
        let is_known = ensemble == own || ensemble == 0 && is_member;
        accepted == Epoch::ZERO || own == 0 || is_known
    }

    /// True if another server may be in this epoch. One that claims more has damaged files, or is
    /// hostile. A server that has had no leader yet has to believe the others.
    pub(super) fn believes(
        &self,
        server: ServerId,
        epoch: Epoch,
        now: Now,
        out: &mut Vec<ZabOutput>,
    ) -> bool {
        let known = self.epochs.accepted.max(self.log.last().epoch());
        let likely = known.max(Epoch::of_import(now.wall_ms));
        let most = match self.epochs.accepted {
            Epoch::ZERO => EPOCH_MAX,
            _ => EPOCH_MAX.min(likely.0.saturating_add(EPOCHS_AHEAD_MAX)),
        };
        if epoch.0 > most {
            let notice = Notice::EpochRefused {
                server,
                epoch,
                known,
            };
            out.push(Event::Notice(notice).into());
        }
        epoch.0 <= most
    }

    fn newest_record(&self) -> EpochRecord {
        self.next_record.or(self.saving).unwrap_or(self.epochs)
    }

    /// Writes a changed epoch record. Epochs never decrease. One record is written at a time.
    pub(super) fn save(&mut self, change: impl FnOnce(&mut EpochRecord), out: &mut Vec<ZabOutput>) {
        let newest = self.newest_record();
        let mut record = newest;
        change(&mut record);
        record.voters = self.members().voters().len() as u32;
        record.accepted = record.accepted.max(newest.accepted);
        record.current = record.current.max(newest.current);
        if self.saving.is_none() {
            self.saving = Some(record);
            out.push(StoreCommand::SaveEpochs(record).into());
        } else {
            self.next_record = Some(record);
        }
    }

    pub(super) fn saved(&mut self, record: EpochRecord, out: &mut Vec<ZabOutput>) {
        assert_eq!(
            self.saving,
            Some(record),
            "a record that was not being written"
        );
        let before = std::mem::replace(&mut self.epochs, record);
        self.saving = None;
        if record.data == DataId::FOUNDER && before.data != record.data {
            out.push(Event::Probe("became an initial member").into());
        }
        self.bootstrap = bootstrap_of(record);
        if record.accepted > before.accepted {
            out.push(Event::EpochAccepted(record.accepted).into());
        }
        if record.current > before.current {
            out.push(Event::EpochCurrent(record.current).into());
        }
        if let Some(next_record) = self.next_record.take() {
            self.saving = Some(next_record);
            out.push(StoreCommand::SaveEpochs(next_record).into());
        }
    }

    /// Delivers what is committed and also durable on this server, in order. A connected learner lacks
    /// what is after `needed`.
    pub(super) fn deliver(&mut self, committed: Zxid, needed: Zxid, out: &mut Vec<ZabOutput>) {
        let upto = committed.min(self.durable);
        self.log.deliver(upto, needed, |entry| {
            let hash = crc32fast::hash(&entry.payload);
            out.push(
                Event::Delivered {
                    zxid: entry.zxid,
                    hash,
                }
                .into(),
            );
            out.push(Update::Committed(entry.clone()).into());
        });
        let delivered = self.log.delivered();
        while self
            .members
            .get(1)
            .is_some_and(|(since, _)| *since <= delivered)
        {
            self.members.remove(0);
            if self.newest_record().voters != self.members().voters().len() as u32 {
                self.save(|_| {}, out);
            }
        }
    }

    /// True when the members are those of a committed entry.
    pub(super) fn are_members_committed(&self) -> bool {
        self.members.len() == 1
    }

    /// Checks the [`Bootstrap`] of every voter.
    pub(super) fn all_voters(&self, is: impl Fn(Bootstrap) -> bool) -> bool {
        self.members().voters().iter().all(|id| {
            if *id == self.config.me {
                is(self.bootstrap)
            } else {
                self.bootstraps
                    .get(id)
                    .is_some_and(|bootstrap| is(*bootstrap))
            }
        })
    }

    pub(super) fn anybody_bootstrapped(&self) -> bool {
        self.bootstrap == Bootstrap::Done
            || self
                .bootstraps
                .values()
                .any(|bootstrap| *bootstrap == Bootstrap::Done)
    }
}
