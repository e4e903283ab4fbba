//! Which faults are worth trying at an occurrence of a site, and how soon.
//!
//! A fault is postponed if another place has the same state or a worse one. A sync does not change
//! what a kill leaves, for example, and a power cut can lose the most just before a sync.

use crate::run::sites::{Effect, Occurrence};
use gamekeeper_linux::disk::PowerCutState::{
    AllKept, AllLost, DataLost, DataZeroed, NamesLost, PageLost, Random, SectorLost, ShortAppend,
};
use gamekeeper_linux::disk::{PAGE_BYTES, PowerCutState, SECTOR_BYTES};
use gamekeeper_linux::kernel::hooks::Access;
use gamekeeper_world::random::RandomStream;
use std::collections::BTreeSet;

/// How many of the pages, sectors or lengths of one occurrence are tried.
const SAMPLES_MAX: usize = 4;

/// Ranks. A fault with twice the rank is tried half as often.
const FIRST: u64 = 1;
const SOON: u64 = 3;
const LATER: u64 = 9;
const LAST: u64 = 36;

pub struct Candidate {
    pub effect: Effect,
    pub rank: u64,
}

/// Lists the faults for an occurrence, whether or not the system file enables them.
pub fn list(occurrence: &Occurrence, rng: &mut RandomStream) -> Vec<Candidate> {
    let mut all = Vec::new();
    let mut add = |rank, effect| all.push(Candidate { effect, rank });
    match occurrence.access {
        Some(Access::Write {
            boundaries,
            overwrites,
            needs_space,
        }) => {
            add(SOON, Effect::Kill);
            add(SOON, Effect::WriteError);
            add(LATER, Effect::ShortWrite);
            if needs_space {
                add(LATER, Effect::DiskFull);
            }
            for index in sample(boundaries as u32, rng) {
                add(
                    if overwrites { FIRST } else { LATER },
                    Effect::KillInWrite(index + 1),
                );
            }
        }
        Some(Access::Allocation) => {
            add(SOON, Effect::Kill);
            add(LATER, Effect::DiskFull);
        }
        Some(Access::Metadata) => add(FIRST, Effect::Kill),
        Some(Access::Sync { is_of_file }) => {
            add(LATER, Effect::Kill);
            if is_of_file {
                add(SOON, Effect::FsyncError);
            }
        }
        None => add(SOON, Effect::Kill),
        Some(Access::Read) => {
            add(SOON, Effect::ReadError);
            return all;
        }
    }
    power_cuts(occurrence, rng, |rank, state| {
        add(rank, Effect::PowerCut(state))
    });
    all
}

fn power_cuts(
    occurrence: &Occurrence,
    rng: &mut RandomStream,
    mut add: impl FnMut(u64, PowerCutState),
) {
    let unsynced = occurrence.unsynced;
    let place = match occurrence.access {
        Some(Access::Sync { .. }) | None => FIRST,
        Some(Access::Metadata | Access::Allocation) => SOON,
        Some(Access::Write { .. } | Access::Read) => LATER,
    };
    let is_acknowledged = occurrence.access.is_none();
    // Unlike a kill, this also loses the files in memory and the connections.
    add(LAST, AllKept);
    if unsynced.names == 0 && unsynced.pages == 0 {
        return;
    }
    add(place * if is_acknowledged { FIRST } else { SOON }, AllLost);
    add(place * LATER, Random(rng.word() as u32));
    if unsynced.pages == 0 {
        return;
    }
    if unsynced.names > 0 {
        add(place, DataLost);
        add(
            place * if unsynced.has_overwrites { SOON } else { LAST },
            NamesLost,
        );
    }
    if unsynced.lengths > 0 {
        add(place * LATER, DataZeroed);
    }
    for index in sample(unsynced.lengths, rng) {
        add(place * SOON, ShortAppend(index));
    }
    let tearing = place * if unsynced.has_overwrites { FIRST } else { SOON };
    for index in sample(unsynced.pages, rng) {
        add(tearing, PageLost(index));
    }
    for index in sample(unsynced.pages * (PAGE_BYTES / SECTOR_BYTES) as u32, rng) {
        add(tearing * SOON, SectorLost(index));
    }
}

/// Samples from `0..count`. Small indices are preferred, because they select the latest writes and
/// the beginnings of writes, where headers are.
fn sample(count: u32, rng: &mut RandomStream) -> BTreeSet<u32> {
    let mut indices = BTreeSet::from_iter((0..count).take(1));
    while indices.len() < SAMPLES_MAX.min(count as usize) {
        indices.insert(rng.log_range(1, u64::from(count)) as u32 - 1);
    }
    indices
}
