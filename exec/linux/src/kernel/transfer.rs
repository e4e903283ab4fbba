//! The options of one read or write: its offset, and the flags of `preadv2(2)` and of Linux AIO.

use super::Result;
use super::descriptors::OpenFile;
use super::task::Task;
use super::time::Deadline;
use libc::*;
use nix::errno::Errno;

/// The flags of Linux 6.1. `RWF_HIPRI` is only a hint.
pub(super) const FLAGS: [(i32, &str); 5] = [
    (RWF_HIPRI, "RWF_HIPRI"),
    (RWF_DSYNC, "RWF_DSYNC"),
    (RWF_SYNC, "RWF_SYNC"),
    (RWF_NOWAIT, "RWF_NOWAIT"),
    (RWF_APPEND, "RWF_APPEND"),
];

#[derive(Clone, Copy)]
pub(super) struct Transfer {
    /// `None` uses and advances the file's position.
    pub(super) offset: Option<u64>,
    flags: i32,
}

/// What a synchronized write makes durable, in the terms of POSIX.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Integrity {
    /// The written bytes, and the metadata that reading them needs.
    Data,
    /// Also the file's other metadata.
    File,
}

impl Transfer {
    /// A transfer without flags.
    pub(super) fn at(offset: Option<u64>) -> Transfer {
        Transfer { offset, flags: 0 }
    }

    pub(super) fn has_flag(self, flag: i32) -> bool {
        self.flags & flag != 0
    }

    pub(super) fn deadline(self, file: &OpenFile) -> Deadline {
        if self.has_flag(RWF_NOWAIT) {
            Deadline::Now
        } else {
            file.deadline()
        }
    }

    /// The equivalent flags of `send` and `recv`.
    pub(super) fn message_flags(self) -> i32 {
        if self.has_flag(RWF_NOWAIT) {
            MSG_DONTWAIT
        } else {
            0
        }
    }

    /// Returns `None` unless a write to `file` ends with a sync.
    pub(super) fn integrity(self, file: &OpenFile) -> Option<Integrity> {
        // `O_SYNC` includes the bit of `O_DSYNC`.
        if self.has_flag(RWF_SYNC) || file.has_flag(O_SYNC & !O_DSYNC) {
            return Some(Integrity::File);
        }
        (self.has_flag(RWF_DSYNC) || file.has_flag(O_DSYNC)).then_some(Integrity::Data)
    }
}

impl Task {
    /// Validates the flags of a read or a write. Fails with `EOPNOTSUPP` for an unknown one.
    pub(super) fn transfer(&self, offset: Option<u64>, flags: i32) -> Result<Transfer> {
        match FLAGS.iter().fold(flags, |left, (flag, _)| left & !flag) {
            0 => Ok(Transfer { offset, flags }),
            unknown => self.reject(format!("the RWF flags {unknown:#x}"), Errno::EOPNOTSUPP),
        }
    }
}
