//! A disk for the store's tests, on which a chosen operation fails or is followed by a power loss.
//!
//! A failed file sync keeps, drops or tears (by 512-byte sector) the writes that were not durable, and a
//! later sync has nothing left to write (row D5 in `docs/sim/fault-model.md`).
//! Time, and power loss within one operation, are not simulated.

use crate::base::disk::{DiskError, DiskOp, DiskSpace, DiskValue, Volume};
use gamekeeper_io::simulated::{Error, Key, SECTOR_BYTES, Store, mix};
use std::collections::BTreeMap;

/// Random numbers (splitmix64).
#[derive(Clone, Debug)]
pub struct Prng(pub u64);

impl Prng {
    #[expect(clippy::should_implement_trait, reason = "the sequence never ends")]
    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.0)
    }

    pub fn below(&mut self, n: u64) -> u64 {
        self.next() % n
    }

    pub fn percent(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    pub fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len() as u64) as usize].clone()
    }

    /// A number below `bound`, which is a power of two. All orders of magnitude are equally likely.
    pub fn log_uniform(&mut self, bound: u64) -> u64 {
        let bits = self.below(bound.ilog2().into());
        self.below(2 << bits)
    }

    /// An independent generator. Its use does not affect the later numbers of this one.
    pub fn fork(&mut self) -> Prng {
        Prng(self.next())
    }
}

/// The effect of a power loss on changes that are not durable.
#[derive(Clone, Debug)]
pub enum PowerLoss {
    /// All changes survive.
    Keep,
    Drop,
    /// Each change is kept, dropped or torn at random. A torn write keeps random sectors.
    Mix(Prng),
}

/// How one operation fails.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// The device fails. A write may be half done, and a sync may drop any queued writes.
    Io,
    /// The disk is full. A write may be half done.
    NoSpace,
    /// The user may not open the file.
    Denied,
}

#[derive(Clone, Debug)]
pub struct TestDisk {
    pub files: Store,
    key: Key,
    pub executed: u64,
    /// The faults to inject, by operation index.
    pub faults: BTreeMap<u64, Fault>,
    /// The operations that a fault has hit.
    pub failed: Vec<DiskOp>,
    /// While true, operations that need space fail.
    pub full: bool,
    /// While true, reads fail.
    pub fails_reads: bool,
    /// If true, a failed directory sync sets `needs_remount`, as on ext4, XFS and btrfs. In either case,
    /// the changes of names stay pending.
    pub aborts_journal: bool,
    /// While true, every write fails. A remount acts as a power loss.
    pub needs_remount: bool,
    /// The capacity of the disk, in bytes.
    pub bytes_max: u64,
    /// Overrides the result of measuring the free space.
    pub space: Option<DiskSpace>,
}

impl TestDisk {
    pub fn new(seed: u64) -> TestDisk {
        TestDisk {
            files: Store::default(),
            key: Key::new(seed, "disk"),
            executed: 0,
            faults: BTreeMap::new(),
            failed: Vec::new(),
            full: false,
            fails_reads: false,
            aborts_journal: false,
            needs_remount: false,
            bytes_max: u64::MAX,
            space: None,
        }
    }

    pub fn execute(&mut self, op: &DiskOp) -> Result<DiskValue, DiskError> {
        let needs_space = matches!(op, DiskOp::Create { .. } | DiskOp::Write { .. });
        let full = (self.full && needs_space).then_some(Fault::NoSpace);
        let fault = self.faults.remove(&self.executed).or(full);
        self.executed += 1;
        self.failed.extend(fault.map(|_| op.clone()));
        let result = match fault {
            _ if self.needs_remount && is_write(op) => Err(Error::Io),
            Some(Fault::Denied) => return Err(DiskError::Denied),
            Some(Fault::Io) => self.fail(op).and(Err(Error::Io)),
            Some(Fault::NoSpace) => self.fail(op).and(Err(Error::NoSpace)),
            None if self.fails_reads && matches!(op, DiskOp::Read { .. }) => Err(Error::Io),
            None => self.succeed(op),
        };
        result.map_err(|error| match error {
            Error::Io => DiskError::Io,
            Error::NoSpace => DiskError::NoSpace,
            Error::NotFound => DiskError::NotFound,
            Error::Exists => DiskError::Exists,
        })
    }

    pub fn listing(&self) -> Vec<(String, u64)> {
        self.files.list()
    }

    /// The visible content of a file.
    pub fn bytes(&self, file: &str) -> Vec<u8> {
        self.files.visible(file).expect("the file exists").to_vec()
    }

    /// Writes a durable file without the store's knowledge.
    pub fn put_file(&mut self, file: &str, bytes: Vec<u8>) {
        // The file may already exist.
        let _ = self.files.create(file);
        self.files
            .truncate(file, 0)
            .and_then(|()| self.files.write(file, 0, bytes.into()))
            .and_then(|()| self.files.sync(file))
            .expect("the file exists");
        self.files.sync_dir();
    }

    /// Durably deletes a file without the store's knowledge.
    pub fn remove_file(&mut self, file: &str) {
        // The file may not exist.
        let _ = self.files.delete(file);
        self.files.sync_dir();
    }

    pub fn make_unreadable(&mut self, file: &str, sector: usize) {
        let at = sector as u64 * SECTOR_BYTES;
        self.files.make_unreadable(file, at..at + 1);
    }

    /// Returns a description of each change that a [`PowerLoss::Mix`] has undone.
    pub fn lose_power(&mut self, loss: PowerLoss) -> Vec<String> {
        self.needs_remount = false;
        match loss {
            PowerLoss::Keep => self.files.keep_unsynced(),
            PowerLoss::Drop => self.files.lose_unsynced(),
            PowerLoss::Mix(mut rng) => return self.files.lose_power(Key::new(rng.next(), "cut")),
        }
        Vec::new()
    }

    fn free_bytes(&self) -> u64 {
        match self.bytes_max {
            u64::MAX => u64::MAX,
            bytes => bytes.saturating_sub(self.files.used()),
        }
    }

    fn succeed(&mut self, op: &DiskOp) -> Result<DiskValue, Error> {
        match op {
            DiskOp::Create { file } => self.files.create(file)?,
            DiskOp::Write { file, offset, data } => {
                let len = self.files.visible(file).map_or(0, |bytes| bytes.len()) as u64;
                let end = len.saturating_add(self.free_bytes());
                let part = end.saturating_sub(*offset).min(data.len() as u64) as usize;
                self.files.write(file, *offset, data.slice(..part))?;
                if part < data.len() {
                    return Err(Error::NoSpace);
                }
            }
            DiskOp::Truncate { file, len } => self.files.truncate(file, *len)?,
            DiskOp::Sync { file } => self.files.sync(file)?,
            DiskOp::Rename { from, to } => self.files.rename(from, to)?,
            DiskOp::Delete { file } => self.files.delete(file)?,
            DiskOp::SyncDir => self.files.sync_dir(),
            DiskOp::Space => {
                let data = Volume {
                    free_bytes: self.free_bytes(),
                    total_bytes: self.bytes_max,
                };
                return Ok(DiskValue::Space(
                    self.space.unwrap_or(DiskSpace { data, log: None }),
                ));
            }
            DiskOp::Read { file, offset, len } => {
                return self.files.read(file, *offset, *len).map(DiskValue::Bytes);
            }
            DiskOp::List => return Ok(DiskValue::Listing(self.files.list())),
        }
        Ok(DiskValue::Done)
    }

    /// Applies the partial effect of a failed operation.
    fn fail(&mut self, op: &DiskOp) -> Result<(), Error> {
        let key = self.key.and(self.executed);
        match op {
            DiskOp::Write { file, offset, data } => {
                let part = key.upto(data.len() as u64) as usize;
                self.files.write(file, *offset, data.slice(..part))
            }
            DiskOp::Sync { file } => self.files.sync_torn(file, key),
            DiskOp::SyncDir => {
                self.needs_remount = self.aborts_journal;
                Ok(())
            }
            DiskOp::Create { .. }
            | DiskOp::Truncate { .. }
            | DiskOp::Rename { .. }
            | DiskOp::Delete { .. }
            | DiskOp::Read { .. }
            | DiskOp::List
            | DiskOp::Space => Ok(()),
        }
    }
}

/// True if the operation changes the disk.
pub fn is_write(op: &DiskOp) -> bool {
    !matches!(op, DiskOp::Read { .. } | DiskOp::List | DiskOp::Space)
}
