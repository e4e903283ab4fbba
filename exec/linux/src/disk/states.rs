//! Named results of a power cut, which a scenario can ask for. Each only answers the questions of
//! the disk model, so it cannot produce a state that the model forbids.

use super::choices::{Choices, Position, Sampler};
use super::sectors::{PAGE_BYTES, SECTOR_BYTES};
use super::{Contents, Disk, InodeId};
use gamekeeper_world::random::fork;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

/// What a power cut leaves of the unsynced changes. An index selects among the candidates that the
/// disk has at that time, starting with the latest write, and wraps around.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum PowerCutState {
    AllKept,
    AllLost,
    /// Names and truncations survive, but no data and no length of an append.
    DataLost,
    /// The same with the lengths, so that appended bytes read as zeros.
    DataZeroed,
    /// The journal loses all it may, and the data that does not depend on it survives.
    NamesLost,
    /// Everything survives except one page.
    PageLost(u32),
    /// Everything survives except one sector of an overwritten page.
    SectorLost(u32),
    /// Everything survives except the end of one file.
    ShortAppend(u32),
    /// A sample with this seed, as in a sweep.
    Random(u32),
}

/// Upper bounds on what a power cut could lose.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Unsynced {
    /// Creations, removals, renames and truncations.
    pub names: u32,
    pub pages: u32,
    /// Whether one of these pages replaces durable bytes.
    pub has_overwrites: bool,
    /// The lengths at which growing files may end.
    pub lengths: u32,
}

/// Bytes that a power cut can lose without losing anything else.
struct Loss {
    file: InodeId,
    bytes: Range<u64>,
}

/// A candidate for a [`Loss`] within a file.
pub(super) struct Part {
    /// The change that has written the bytes.
    pub(super) sequence: u64,
    pub(super) bytes: Range<u64>,
}

impl Disk {
    /// Simulates a power cut that leaves `state`. Returns a description of each loss.
    pub(super) fn lose_power_as(&self, true_ns: u64, state: PowerCutState) -> Vec<String> {
        // Stores through mappings are candidates too, and what the kernel has written back is not.
        let stamp = self.now(true_ns);
        self.for_each_file(&mut |_, file| file.absorb_mapped_writes(Some(stamp)));
        self.write_back(true_ns);
        let loss = match state {
            PowerCutState::Random(seed) => {
                let mut rng = fork(seed.into(), "power cut");
                return self.lose_power_with(true_ns, &mut Sampler::new(&mut rng, false));
            }
            PowerCutState::PageLost(index) => {
                self.select(index, |file| file.changed_parts(PAGE_BYTES))
            }
            PowerCutState::SectorLost(index) => self.select(index, |file| {
                let mut sectors = file.changed_parts(SECTOR_BYTES);
                sectors.retain(|it| file.durability.can_tear(self.model, it.bytes.start));
                sectors
            }),
            PowerCutState::ShortAppend(index) => {
                self.select(index, |file| file.durability.tails(file.size()))
            }
            PowerCutState::AllKept
            | PowerCutState::AllLost
            | PowerCutState::DataLost
            | PowerCutState::DataZeroed
            | PowerCutState::NamesLost => None,
        };
        let mut answers = Answers {
            state,
            loss,
            file: None,
            offset: 0,
        };
        self.lose_power_with(true_ns, &mut answers)
    }

    /// Selects one part of one file. The writes alternate, so that a large one does not hide a
    /// small one.
    fn select(&self, index: u32, parts: impl Fn(&Contents) -> Vec<Part>) -> Option<Loss> {
        let mut ranks: BTreeMap<u64, u64> = BTreeMap::new();
        let mut losses = BTreeMap::new();
        self.for_each_file(&mut |file, contents| {
            for Part { sequence, bytes } in parts(contents) {
                let rank = ranks.entry(sequence).or_default();
                *rank += 1;
                losses.insert((*rank, Reverse(sequence)), Loss { file, bytes });
            }
        });
        let index = (index as usize).checked_rem(losses.len())?;
        losses.into_values().nth(index)
    }
}

struct Answers {
    state: PowerCutState,
    loss: Option<Loss>,
    /// What the next question is about.
    file: Option<InodeId>,
    offset: u64,
}

impl Answers {
    /// The bytes that the current file loses.
    fn lost_bytes(&self) -> Option<&Range<u64>> {
        let loss = self.loss.as_ref().filter(|it| Some(it.file) == self.file)?;
        Some(&loss.bytes)
    }
}

impl Choices for Answers {
    fn commit(&mut self, least: u64, most: u64) -> u64 {
        if self.keeps_name() { most } else { least }
    }

    fn keeps_name(&mut self) -> bool {
        !matches!(
            self.state,
            PowerCutState::AllLost | PowerCutState::NamesLost
        )
    }

    /// The later answers decide about the data.
    fn ends_write_back(&mut self) -> bool {
        false
    }

    fn announce_file(&mut self, file: InodeId) {
        self.file = Some(file);
    }

    fn announce_offset(&mut self, offset: u64) {
        self.offset = offset;
    }

    fn kept_lengths(&mut self, lengths: &[Position]) -> usize {
        match (self.state, self.lost_bytes()) {
            (PowerCutState::AllLost | PowerCutState::DataLost, _) => 0,
            (PowerCutState::ShortAppend(_), Some(tail)) => {
                lengths.partition_point(|it| it.end <= tail.start)
            }
            _ => lengths.len(),
        }
    }

    fn kept_writes(&mut self, writes: &[Position]) -> usize {
        let is_lost = match self.state {
            PowerCutState::AllLost | PowerCutState::DataLost | PowerCutState::DataZeroed => true,
            _ => self
                .lost_bytes()
                .is_some_and(|it| it.contains(&self.offset)),
        };
        if is_lost { 0 } else { writes.len() }
    }

    fn stale_sector(&mut self) -> Option<Vec<u8>> {
        None
    }
}
