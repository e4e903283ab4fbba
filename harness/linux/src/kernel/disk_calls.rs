//! Logs the calls that change or sync the disk, in a format like that of `strace -y`, if an
//! observer needs that log.

use super::procfs::shown_path;
use super::strace::{SHOWN_BYTES, buffer_text, result_text};
use super::task::Task;
use super::{Failure, Result};
use crate::disk::Inode;
use crate::vfs::Location;
use nix::errno::Errno;
use nix::fcntl::OFlag;
use syscalls::Sysno;

/// The state of a thread's current system call.
#[derive(Clone, Copy, Default)]
pub(super) struct DiskCall {
    args: [u64; 6],
    /// The index in the disk's call log, once the call has reached the disk.
    index: Option<usize>,
}

#[derive(Clone, Copy)]
enum Argument {
    Descriptor,
    Path,
    /// Data whose length is the next argument.
    Buffer,
    /// An address within a mapping of the file that the call acts on.
    Mapping,
    OpenFlags,
    Number,
    Omitted,
}

fn signature(call: Sysno) -> &'static [Argument] {
    use Argument::*;
    use Sysno::*;
    match call {
        write => &[Descriptor, Buffer, Number],
        pwrite64 => &[Descriptor, Buffer, Number, Number],
        read | readv | writev => &[Descriptor, Omitted, Number],
        pread64 | preadv | preadv2 | pwritev | pwritev2 => &[Descriptor, Omitted, Number, Number],
        sendfile => &[Descriptor, Descriptor, Omitted, Number],
        fsync | fdatasync | syncfs => &[Descriptor],
        sync => &[],
        msync => &[Mapping, Number, Number],
        ftruncate => &[Descriptor, Number],
        truncate => &[Path, Number],
        fallocate | sync_file_range => &[Descriptor, Number, Number, Number],
        open => &[Path, OpenFlags],
        openat => &[Descriptor, Path, OpenFlags],
        creat | mkdir | mknod | unlink | rmdir => &[Path],
        mkdirat | mknodat | unlinkat => &[Descriptor, Path],
        rename | link | symlink => &[Path, Path],
        symlinkat => &[Path, Descriptor, Path],
        renameat | renameat2 | linkat => &[Descriptor, Path, Descriptor, Path],
        _ => &[Omitted],
    }
}

impl Task {
    fn logs_disk_calls(&self) -> bool {
        let observers = &self.kernel.machine.hooks().observers;
        observers.iter().any(|it| it.needs_disk_log())
    }

    pub(super) fn begin_call(&self, args: [u64; 6]) {
        self.disk_call.set(DiskCall { args, index: None });
    }

    /// Logs the current call unless it is logged already, and attributes the disk's next changes to
    /// it. Returns its index in the log, or `None` if no observer needs the log.
    pub(super) fn log_disk_call(&self, inode: Option<&Inode>) -> Option<usize> {
        let machine = &self.kernel.machine;
        if !self.logs_disk_calls() {
            return None;
        }
        let call = Sysno::new(self.call.get() as usize)?;
        let DiskCall { args, index } = self.disk_call.get();
        let mut log = self.kernel.fs.media.disk.log.borrow_mut();
        let index = index.or_else(|| {
            let kinds = signature(call).iter().enumerate();
            let shown = kinds.map(|(at, kind)| self.argument_text(*kind, &args[at..], inode));
            let shown = Vec::from_iter(shown.map(|text| text.unwrap_or("...".into()))).join(", ");
            let thread = self.thread.id.get();
            Some(log.begin(machine.true_ns(), format!("[{thread}] {call}({shown})")))
        });
        self.disk_call.set(DiskCall { args, index });
        log.current = index;
        index
    }

    /// Logs the current call if `file` is on the disk.
    pub(super) fn log_call_on(&self, file: &Location) {
        if file.storage().has_faults() {
            self.log_disk_call(Some(&file.inode));
        }
    }

    /// Logs whether the current call is stopped at a crash point.
    pub(super) fn log_crash_point(&self, awaits_kill: bool) {
        if let Some(index) = self.log_disk_call(None) {
            self.kernel.fs.media.disk.log.borrow_mut().calls[index].awaits_kill = awaits_kill;
        }
    }

    /// Logs the result of the current call, if the call has reached the disk.
    pub(super) fn end_call(&self, result: &Result) {
        let machine = &self.kernel.machine;
        if !self.logs_disk_calls() {
            return;
        }
        let is_disk_error = machine.diagnostics().has_seen_disk_fault
            && matches!(result, Err(Failure::Errno(Errno::EIO | Errno::ENOSPC)));
        if is_disk_error {
            self.log_disk_call(None);
        }
        let Some(index) = self.disk_call.take().index else {
            return;
        };
        let mut log = self.kernel.fs.media.disk.log.borrow_mut();
        log.current = None;
        assert!(log.calls[index].result.is_none(), "a call returns once");
        log.calls[index].result = Some(result_text(result));
        if is_disk_error {
            let call = log.calls[index].to_string();
            drop(log);
            for observer in &machine.hooks().observers {
                observer.observe_disk_error(machine, &call);
            }
        }
    }

    /// Formats the first of `args`.
    fn argument_text(&self, kind: Argument, args: &[u64], inode: Option<&Inode>) -> Option<String> {
        let value = args[0];
        let disk = &self.kernel.fs.media.disk;
        Some(match kind {
            Argument::Descriptor if value as i32 == libc::AT_FDCWD => "AT_FDCWD".into(),
            Argument::Descriptor => {
                let fd = value as i32;
                let file = self.file(fd).ok()?;
                let node = file.node().ok()?;
                match disk.path_of(&node.location.inode) {
                    Some(path) => format!("{fd}<{}>", path.display()),
                    None => format!("{fd}<{}>", shown_path(&node.location).escape_ascii()),
                }
            }
            Argument::Path => format!("\"{}\"", self.read_path(value).ok()?.escape_ascii()),
            Argument::Buffer => {
                // The additional byte shows that the text is shortened.
                let len = args[1].min(SHOWN_BYTES as u64 + 1);
                buffer_text(&self.read_bytes(value, len).ok()?)
            }
            Argument::Mapping => format!("{value:#x}<{}>", disk.path_of(inode?)?.display()),
            Argument::OpenFlags => {
                let flags = OFlag::from_bits_truncate(value as i32);
                Vec::from_iter(flags.iter_names().map(|(name, _)| name)).join("|")
            }
            Argument::Number => (value as i64).to_string(),
            Argument::Omitted => return None,
        })
    }
}
