//! Corrupts many files of one disk, with the bit flips and truncations that Jepsen also uses.

use super::Disk;
use gamekeeper_world::random::RandomStream;
use std::collections::BTreeSet;
use std::path::Path;

/// Which files of a disk are corrupted, and how.
pub struct FileCorruption {
    /// The share of the files, in thousandths. It is rounded up.
    pub files_permille: u64,
    /// Shorter files are spared, unless there is no longer one.
    pub min_bytes: u64,
    /// The probability of a truncation instead of a bit flip, in thousandths.
    pub truncation_permille: u64,
    pub rng: RandomStream,
}

impl FileCorruption {
    /// Durably corrupts eligible files, which no process may be using. Describes each change.
    pub(crate) fn apply(
        mut self,
        disk: &Disk,
        true_ns: u64,
        is_eligible: impl Fn(&Path) -> bool,
    ) -> Vec<String> {
        // The page cache would otherwise hide the corruption, or overwrite it.
        disk.sync_all(true_ns);
        let mut seen = BTreeSet::new();
        let mut files = disk.walk();
        files.retain(|(path, inode)| {
            let is_written = inode.contents().is_some_and(|it| it.live.len > 0);
            is_written && is_eligible(path) && seen.insert(inode.id)
        });
        if files.iter().any(|(_, it)| it.size() >= self.min_bytes) {
            files.retain(|(_, it)| it.size() >= self.min_bytes);
        }
        self.rng.shuffle(&mut files);
        files.truncate((files.len() * self.files_permille as usize).div_ceil(1000));

        let mut changes = Vec::new();
        for (path, inode) in files {
            let path = path.display();
            let mut contents = inode.contents().expect("only regular files remain");
            if self.rng.chance(self.truncation_permille) {
                let old_len = contents.size();
                let len = self.sample_length(old_len);
                contents.resize(len, Some(disk.stamp(true_ns)));
                changes.push(format!(
                    "`{path}` is truncated from {old_len} to {len} bytes"
                ));
            } else if let Some(offset) = contents.flip_bit(&mut self.rng) {
                changes.push(format!("bit rot in byte {offset} of `{path}`"));
            }
        }
        // A later power cut must not undo a truncation.
        disk.sync_all(true_ns);
        disk.has_corrupt_files
            .update(|had| had || !changes.is_empty());
        changes
    }

    /// Samples a length below `old_len`. A uniform choice alone would rarely empty a file, or reach
    /// the data at the start of a preallocated one.
    fn sample_length(&mut self, old_len: u64) -> u64 {
        if self.rng.chance(300) {
            self.rng.log_range(1, old_len) - 1
        } else {
            self.rng.below(old_len)
        }
    }
}
