//! The decisions that a power cut leaves open. The disk model asks the questions, and so defines
//! which states are possible. A run samples the answers, and the tests enumerate them.

use super::InodeId;
use super::sectors::SECTOR_BYTES;
use gamekeeper_world::random::RandomStream;

/// Orders the changes of a file, and the pages of one write.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Position {
    /// The number of the change on its disk.
    pub(super) sequence: u64,
    /// The offset at which the written bytes end, or the new length.
    pub(super) end: u64,
}

pub(super) trait Choices {
    /// Returns the last change that the journal holds, in `least..=most`.
    fn commit(&mut self, least: u64, most: u64) -> u64;

    /// Returns whether a change to a directory survives without a journal.
    fn keeps_name(&mut self) -> bool;

    /// Returns whether a write-back that a system call has started had time to end.
    fn ends_write_back(&mut self) -> bool;

    /// Names the file that the next questions are about.
    fn announce_file(&mut self, _file: InodeId) {}

    /// Names the sector or block that the next question is about, by its first byte.
    fn announce_offset(&mut self, _offset: u64) {}

    /// Announces the questions about a file with these unsynced writes, which are sorted.
    fn begin_file(&mut self, _writes: &[Position]) {}

    /// Returns how many of the sorted increases of the file's length survive.
    fn kept_lengths(&mut self, lengths: &[Position]) -> usize;

    /// Returns how many of the successive writes to one sector or block survive.
    fn kept_writes(&mut self, writes: &[Position]) -> usize;

    /// Returns the former contents of a sector that the file has not written, or `None` for zeros.
    fn stale_sector(&mut self) -> Option<Vec<u8>>;
}

/// How the data of one file fares. Independent choices for all sectors would almost never keep a
/// long prefix, which is the most common state on a real disk.
#[derive(Clone, Copy)]
enum Pattern {
    /// The writes up to the horizon survive.
    Prefix,
    /// The same, but the length is as new as the journal allows.
    LengthAhead,
    Scattered,
}

/// Answers at random.
pub(super) struct Sampler<'a> {
    rng: &'a mut RandomStream,
    /// Whether everything that may be lost is lost.
    loses_all: bool,
    name_permille: u64,
    pattern: Pattern,
    horizon: Option<Position>,
}

impl Sampler<'_> {
    pub(super) fn new(rng: &mut RandomStream, loses_all: bool) -> Sampler<'_> {
        Sampler {
            name_permille: rng.pick(&[0, 500, 900]),
            rng,
            loses_all,
            pattern: Pattern::Prefix,
            horizon: None,
        }
    }

    /// Samples from `low..=high`, preferring both ends.
    fn biased(&mut self, low: u64, high: u64) -> u64 {
        if self.loses_all {
            return low;
        }
        let between = self.rng.range(low, high);
        self.rng.pick(&[low, low, between, between, high, high])
    }

    fn before_horizon(&self, changes: &[Position]) -> usize {
        changes
            .iter()
            .take_while(|it| Some(**it) <= self.horizon)
            .count()
    }
}

impl Choices for Sampler<'_> {
    fn commit(&mut self, least: u64, most: u64) -> u64 {
        self.biased(least, most)
    }

    fn keeps_name(&mut self) -> bool {
        !self.loses_all && self.rng.chance(self.name_permille)
    }

    fn ends_write_back(&mut self) -> bool {
        !self.loses_all && self.rng.chance(750)
    }

    fn begin_file(&mut self, writes: &[Position]) {
        use Pattern::{LengthAhead, Prefix, Scattered};
        let kept = self.biased(0, writes.len() as u64) as usize;
        self.horizon = writes[..kept].last().copied();
        if !self.loses_all {
            self.pattern = self
                .rng
                .pick(&[Prefix, Prefix, LengthAhead, Scattered, Scattered]);
        }
    }

    fn kept_lengths(&mut self, lengths: &[Position]) -> usize {
        match self.pattern {
            Pattern::Prefix => self.before_horizon(lengths),
            Pattern::LengthAhead => lengths.len(),
            Pattern::Scattered => self.biased(0, lengths.len() as u64) as usize,
        }
    }

    fn kept_writes(&mut self, writes: &[Position]) -> usize {
        match self.pattern {
            Pattern::Prefix | Pattern::LengthAhead => self.before_horizon(writes),
            Pattern::Scattered => self.rng.range(0, writes.len() as u64) as usize,
        }
    }

    fn stale_sector(&mut self) -> Option<Vec<u8>> {
        let is_stale = self.rng.chance(125);
        let words = (0..SECTOR_BYTES / 8).flat_map(|_| self.rng.word().to_le_bytes());
        is_stale.then(|| words.collect())
    }
}
