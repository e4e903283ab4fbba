//! Disk faults, and disk inspection for tests.
//!
//! All methods apply to the first directory that a host opened. Corruption changes durable bytes
//! immediately, whereas an I/O error is armed: it makes the next matching operation fail.
//!
//! "Row D7" and similar references are to the fault model in `docs/sim/fault-model.md`.

use super::{Armed, Directory, DiskFault};
use crate::conn::Env;
use crate::host_id::HostId;
use crate::hosts::World;
use crate::timers::NEVER;
use gamekeeper_io::simulated::{Store, garbage};
use gamekeeper_reports::rundir::{TraceKind, seconds};
use std::fmt;
use std::ops::Range;

/// Kinds of corruption (rows D10 to D12).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CorruptionPattern {
    /// One bit of the range is flipped.
    Flip,
    Zeroes,
    /// The range is overwritten with random bytes.
    Garbage,
    /// The sectors of the range cannot be read until they are written again.
    Unreadable,
}

/// A copy of a whole directory (row D16). The default is an empty one.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct DiskImage(Store);

impl fmt::Debug for DiskImage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DiskImage of {} files", self.0.list().len())
    }
}

/// The disk of one host.
#[derive(Clone, Debug)]
pub struct DiskControl {
    pub(crate) world: World,
    pub(crate) host: HostId,
    pub(crate) is_passive: bool,
}

impl DiskControl {
    /// Returns a handle whose reads cannot change the fingerprint. It does not complete the operations
    /// that are due, so it sees an operation at the latest when the host does.
    pub fn passive(self) -> DiskControl {
        DiskControl {
            is_passive: true,
            ..self
        }
    }

    /// Completes the disk operations that are due, and then calls `act` with the host's directory.
    /// Returns `None` if the host has no directory.
    fn with<T>(&self, act: impl FnOnce(&mut Directory, &mut Env<'_>) -> T) -> Option<T> {
        self.world.with_directory(self.host, |directory, env| {
            if !self.is_passive {
                directory.complete_due(env);
            }
            act(directory, env)
        })
    }

    /// Adds a fault to the fingerprint.
    fn trace(env: &mut Env<'_>, host: HostId, what: fmt::Arguments<'_>) {
        env.trace
            .hash(env.now_ns, host.0, TraceKind::DiskFault, what);
    }

    /// Describes a fault for the timeline.
    fn log(&self, env: &mut Env<'_>, kind: TraceKind, text: &str) {
        env.trace
            .log_line(env.now_ns, self.host.0, kind, format_args!("{text}"));
    }

    /// Injects `fault` into the next matching operation on a file whose name starts with `prefix`.
    pub fn arm(&self, fault: DiskFault, prefix: &str) {
        self.arm_until(fault, prefix, 0, NEVER);
    }

    /// Like [`DiskControl::arm`], but the first `spared` matching operations succeed, and so do all
    /// from the true time `until_ns` on.
    pub fn arm_until(&self, fault: DiskFault, prefix: &str, spared: u64, until_ns: u64) {
        self.with(|directory, env| {
            Self::trace(env, self.host, format_args!("{fault:?} on {prefix}*"));
            let of = match prefix {
                "" => String::new(),
                _ => format!(" of {prefix}*"),
            };
            let mut text = match fault {
                DiskFault::SyncError => format!("the next fsync{of} fails"),
                DiskFault::SyncDirError => "the next fsync of the directory fails".into(),
                DiskFault::WriteError => format!("the next write{of} fails"),
                DiskFault::ShortWrite => format!("the next write{of} fails after a partial write"),
                DiskFault::ReadError => format!("the next read{of} fails"),
                DiskFault::CreateError => format!("the next creation{of} fails"),
                DiskFault::TruncateError => format!("the next truncation{of} fails"),
                DiskFault::RenameError => format!("the next rename{of} fails"),
                DiskFault::DeleteError => format!("the next deletion{of} fails"),
                DiskFault::ListError => "the next listing of the directory fails".into(),
                DiskFault::SpaceError => "the next measurement of the free space fails".into(),
            };
            if spared > 0 {
                text += &format!(", after {spared} that succeed");
            }
            self.log(env, TraceKind::DiskFault, &text);
            directory.armed.push(Armed {
                fault,
                prefix: prefix.to_string(),
                spared,
                until_ns,
            });
        });
    }

    /// Fails this share of the reads, in thousandths, of the files whose names start with `prefix`,
    /// until [`DiskControl::heal`]. The files stay intact.
    pub fn set_read_errors(&self, prefix: &str, permille: u64) {
        self.with(|directory, env| {
            let event = format_args!("{permille} in 1000 reads of {prefix}* fail");
            Self::trace(env, self.host, event);
            self.log(env, TraceKind::DiskFault, &event.to_string());
            directory.read_errors = Some((prefix.to_string(), permille));
        });
    }

    /// Removes all armed faults.
    pub fn disarm(&self) {
        self.with(|directory, _| directory.armed.clear());
    }

    /// The number of operations that have failed because of a fault.
    pub fn faults_hit(&self) -> u64 {
        self.with(|directory, _| directory.faults_hit).unwrap_or(0)
    }

    /// Limits the size of the disk (row D7); `None` removes the limit.
    pub fn set_space(&self, bytes: Option<u64>) {
        self.with(|directory, env| {
            Self::trace(env, self.host, format_args!("space {bytes:?}"));
            if let Some(bytes) = bytes {
                let text = format!("the disk is full at {bytes} bytes");
                self.log(env, TraceKind::DiskFault, &text);
            } else if directory.space_bytes.is_some() {
                self.log(env, TraceKind::Adjust, "the disk has free space again");
            }
            directory.space_bytes = bytes;
        });
    }

    /// Limits the capacity that the disk uses to compute its free space. Writes beyond the limit
    /// still succeed, as they do for root on a file system with reserved blocks.
    pub fn set_soft_limit(&self, bytes: Option<u64>) {
        self.with(|directory, env| {
            Self::trace(env, self.host, format_args!("soft limit {bytes:?}"));
            if let Some(bytes) = bytes {
                let text = format!("the disk reports a capacity of {bytes} bytes");
                self.log(env, TraceKind::DiskFault, &text);
            } else {
                self.log(env, TraceKind::Adjust, "the disk reports its full capacity");
            }
            directory.soft_limit_bytes = bytes;
        });
    }

    /// Makes the disk full except for `spare_bytes`.
    pub fn fill(&self, spare_bytes: u64) {
        self.set_space(Some(self.used_bytes() + spare_bytes));
    }

    pub fn used_bytes(&self) -> u64 {
        self.with(|directory, _| directory.store.used())
            .unwrap_or(0)
    }

    /// Delays each new operation by up to `extra_ns` (row D8); 0 ends the fault.
    pub fn set_slow(&self, extra_ns: u64) {
        self.with(|directory, env| {
            Self::trace(env, self.host, format_args!("slow by {extra_ns} ns"));
            directory.extra_ns = extra_ns;
            if extra_ns == 0 {
                self.log(env, TraceKind::Adjust, "disk latency is back to normal");
                directory.catch_up(env);
            } else {
                let delay = seconds(extra_ns);
                let text = format!("every disk operation is delayed by up to {delay}");
                self.log(env, TraceKind::DiskFault, &text);
            }
        });
    }

    /// Stalls or resumes the disk. A stuck disk completes no operations (row D8).
    pub fn set_stuck(&self, stuck: bool) {
        self.with(|directory, env| {
            Self::trace(env, self.host, format_args!("stuck {stuck}"));
            if stuck {
                self.log(env, TraceKind::DiskFault, "the disk hangs");
            } else if directory.stuck_since_ns.is_some() {
                self.log(env, TraceKind::Adjust, "the disk responds again");
            }
            match (directory.stuck_since_ns, stuck) {
                (None, true) => directory.stuck_since_ns = Some(env.now_ns),
                (Some(since_ns), false) => {
                    directory.stuck_since_ns = None;
                    directory.stuck_ns += env.now_ns - since_ns;
                    let at_ns = directory.next_ns();
                    if at_ns != NEVER {
                        directory.waiter.wake_at(env.timers, env.now_ns, at_ns);
                    }
                }
                (None, false) | (Some(_), true) => {}
            }
        });
    }

    /// Ends all faults except corruption.
    pub fn heal(&self) {
        self.disarm();
        self.with(|directory, _| directory.read_errors = None);
        self.set_space(None);
        self.set_slow(0);
        self.set_stuck(false);
    }

    /// Corrupts durable bytes of a file (rows D10 to D12). Returns false if the range has no
    /// durable bytes.
    pub fn corrupt_range(&self, file: &str, range: Range<u64>, pattern: CorruptionPattern) -> bool {
        let done = self.with(|directory, env| {
            let key = directory.key.and(range.start).and(env.now_ns);
            let event = format_args!("{pattern:?} in {file} {range:?}");
            Self::trace(env, self.host, event);
            let text = format!("bytes {range:?} of {file} are corrupted ({pattern:?})");
            self.log(env, TraceKind::DiskFault, &text);
            let store = &mut directory.store;
            match pattern {
                CorruptionPattern::Flip => store.corrupt(file, range, |bytes| {
                    let bit = key.below(bytes.len() as u64 * 8);
                    bytes[bit as usize / 8] ^= 1 << (bit % 8);
                }),
                CorruptionPattern::Zeroes => store.corrupt(file, range, |bytes| bytes.fill(0)),
                CorruptionPattern::Garbage => {
                    store.corrupt(file, range, |bytes| garbage(bytes, key))
                }
                CorruptionPattern::Unreadable => store.make_unreadable(file, range),
            }
        });
        done.unwrap_or(false)
    }

    /// Simulates a misdirected write (row D13): the data at `range` of `file` moves to `to_offset`
    /// of `to_file`, and `range` reads as zeros. Returns false if either range is not durable.
    pub fn misdirect(&self, file: &str, range: Range<u64>, to_file: &str, to_offset: u64) -> bool {
        let done = self.with(|directory, env| {
            let store = &mut directory.store;
            let len = range.end.saturating_sub(range.start);
            let there = store.durable(to_file).map_or(0, |bytes| bytes.len() as u64);
            let here = store.durable(file).map_or(0, |bytes| bytes.len() as u64);
            if len == 0 || range.end > here || to_offset + len > there {
                return false;
            }
            let event = format_args!("{file} {range:?} went to {to_file} {to_offset}");
            Self::trace(env, self.host, event);
            self.log(env, TraceKind::DiskFault, &event.to_string());
            let data = store.durable(file).unwrap_or(&[]);
            let data = data[range.start as usize..range.end as usize].to_vec();
            store.corrupt(file, range, |bytes| bytes.fill(0))
                && store.corrupt(to_file, to_offset..to_offset + len, |bytes| {
                    bytes.copy_from_slice(&data);
                })
        });
        done.unwrap_or(false)
    }

    /// Empties the directory (row D15). The host must be down.
    pub fn wipe(&self) {
        self.with(|directory, env| {
            assert!(
                directory.open.is_none(),
                "cannot wipe a directory that is open"
            );
            Self::trace(env, self.host, format_args!("wiped"));
            self.log(env, TraceKind::DiskFault, "the disk is wiped");
            directory.store = Store::default();
        });
    }

    /// Removes the files for which `is_on_volume` is true (row D15). The host must be down.
    pub fn unmount(&self, volume: &str, is_on_volume: fn(&str) -> bool) {
        self.with(|directory, env| {
            assert!(
                directory.open.is_none(),
                "cannot unmount a directory that is open"
            );
            let event = format_args!("the {volume} volume is missing");
            Self::trace(env, self.host, event);
            self.log(env, TraceKind::DiskFault, &event.to_string());
            directory.store.lose_files(is_on_volume);
        });
    }

    /// Undoes [`DiskControl::unmount`], given the image from before it. The host must be down, and
    /// must not have written since.
    pub fn remount(&self, image: &DiskImage) {
        self.replace(image, TraceKind::Adjust, "all volumes are mounted again");
    }

    pub fn image(&self) -> DiskImage {
        let store = self.with(|directory, _| directory.store.clone());
        DiskImage(store.unwrap_or_default())
    }

    /// Restores the directory (row D16). The host must be down.
    pub fn restore(&self, image: &DiskImage) {
        let text = "the disk is rolled back to an earlier state";
        self.replace(image, TraceKind::Rollback, text);
    }

    fn replace(&self, image: &DiskImage, kind: TraceKind, text: &str) {
        self.with(|directory, env| {
            assert!(
                directory.open.is_none(),
                "cannot restore a directory that is open"
            );
            Self::trace(env, self.host, format_args!("restored {image:?}"));
            self.log(env, kind, text);
            directory.store = image.0.clone();
        });
    }

    /// True if the visible bytes in this range would survive a power loss, or if the file was
    /// deleted.
    pub fn is_durable(&self, file: &str, range: Range<u64>) -> bool {
        self.with(|directory, _| directory.store.is_durable(file, range))
            .unwrap_or(false)
    }

    /// The content of a file after a power loss that drops all unsynced changes; `None` if the file
    /// would not exist.
    pub fn durable_bytes(&self, file: &str) -> Option<Vec<u8>> {
        self.with(|directory, _| directory.store.durable(file).map(<[u8]>::to_vec))?
    }

    /// The content visible to processes, including unreadable sectors.
    pub fn visible_bytes(&self, file: &str) -> Option<Vec<u8>> {
        self.inspect_visible(file, <[u8]>::to_vec)
    }

    /// Calls `inspect` with the visible content, without copying it. `inspect` must not use the
    /// world, which is locked.
    pub fn inspect_visible<T>(&self, file: &str, inspect: impl FnOnce(&[u8]) -> T) -> Option<T> {
        self.with(|directory, _| directory.store.visible(file).ok().map(inspect))?
    }

    /// Visible names and lengths, sorted.
    pub fn files(&self) -> Vec<(String, u64)> {
        self.with(|directory, _| directory.store.list())
            .unwrap_or_default()
    }

    /// Durable names and lengths, sorted.
    pub fn durable_files(&self) -> Vec<(String, u64)> {
        self.with(|directory, _| directory.store.durable_list())
            .unwrap_or_default()
    }
}
