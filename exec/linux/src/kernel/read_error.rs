//! Decides which read fails. Counting files as well as reads reaches a file behind a large one, and
//! hits the same file on servers whose files differ in size.

use std::collections::BTreeSet;

/// A pending read error.
pub struct ReadError {
    skip_files: u64,
    skipped: BTreeSet<Vec<u8>>,
    reads_left: u64,
    /// The file whose reads fail, once the first has.
    failing: Option<Vec<u8>>,
    failures_left: u64,
}

impl ReadError {
    /// Spares the first `skip_files` files that are read, and `after` reads of others. Then `times`
    /// reads of one file fail.
    pub fn new(skip_files: u64, after: u64, times: u64) -> ReadError {
        ReadError {
            skip_files,
            skipped: BTreeSet::new(),
            reads_left: after,
            failing: None,
            failures_left: times,
        }
    }

    /// Counts a read. Returns true if it fails.
    pub(super) fn count_read(&mut self, path: &[u8]) -> bool {
        if (self.skipped.len() as u64) < self.skip_files {
            self.skipped.insert(path.into());
        }
        if self.skipped.contains(path) {
            return false;
        }
        if self.reads_left > 0 {
            self.reads_left -= 1;
            return false;
        }
        let fails =
            self.failures_left > 0 && self.failing.get_or_insert_with(|| path.into()) == path;
        self.failures_left -= u64::from(fails);
        fails
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_of_one_file_fail_after_the_spared_files_and_reads() {
        let mut error = ReadError::new(2, 1, 2);
        let failed = (0..10).filter(|at| error.count_read(&[b"aabacbcdcc"[*at]]));
        assert_eq!(Vec::from_iter(failed), [6, 8]);
    }
}
