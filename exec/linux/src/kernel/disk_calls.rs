//! Logs the calls that change or sync the disk, in a format like that of `strace -y`, if an
//! observer needs that log.

use super::procfs::shown_path;
use super::strace::{SHOWN_BYTES, buffer_text, result_text, transfer_flags_text};
use super::task::Task;
use super::{Failure, Kernel, Result};
use crate::disk::Inode;
use crate::vfs::Location;
use nix::errno::Errno;
use nix::fcntl::OFlag;
use syscalls::Sysno;

/// The state of a thread's current system call.
#[derive(Default)]
pub(super) struct DiskCall {
    args: [u64; 6],
    /// The current request of `io_submit`, which is shown instead of `args`.
    request: Option<String>,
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
    /// The unused upper half of an offset, and then flags such as `RWF_DSYNC`.
    TransferFlags,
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
        preadv2 | pwritev2 => &[Descriptor, Omitted, Number, Number, TransferFlags],
        pread64 | preadv | pwritev => &[Descriptor, Omitted, Number, Number],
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

impl Kernel {
    fn is_disk_error(&self, result: &Result) -> bool {
        matches!(result, Err(Failure::Errno(Errno::EIO | Errno::ENOSPC)))
            && self.machine.diagnostics().disk_fault_ns.is_some()
    }

    /// Logs the result of a call, if it has an index in the log.
    pub(super) fn log_result(&self, index: Option<usize>, result: &Result) {
        let Some(index) = index else {
            return;
        };
        let mut log = self.fs.media.disk.log.borrow_mut();
        assert!(log.calls[index].result.is_none(), "a call returns once");
        log.calls[index].result = Some(result_text(result));
        if self.is_disk_error(result) {
            let call = log.calls[index].to_string();
            drop(log);
            for observer in &self.machine.hooks().observers {
                observer.observe_disk_error(&self.machine, &call);
            }
        }
    }
}

impl Task {
    fn logs_disk_calls(&self) -> bool {
        let observers = &self.kernel.machine.hooks().observers;
        observers.iter().any(|it| it.needs_disk_log())
    }

    pub(super) fn begin_call(&self, args: [u64; 6]) {
        self.disk_call.set(DiskCall {
            args,
            ..DiskCall::default()
        });
    }

    /// Begins a request of `io_submit`, which is logged as a call of its own.
    pub(super) fn begin_request(&self, describe: impl FnOnce() -> String) {
        self.disk_call.set(DiskCall {
            request: self.logs_disk_calls().then(describe),
            ..DiskCall::default()
        });
    }

    /// Logs the current call unless it is logged already, and attributes the disk's next changes to
    /// it. Returns its index in the log, or `None` if no observer needs the log.
    pub(super) fn log_disk_call(&self, inode: Option<&Inode>) -> Option<usize> {
        let machine = &self.kernel.machine;
        if !self.logs_disk_calls() {
            return None;
        }
        let call = Sysno::new(self.call.get() as usize)?;
        let DiskCall {
            args,
            request,
            index,
        } = self.disk_call.take();
        let mut log = self.kernel.fs.media.disk.log.borrow_mut();
        let index = index.or_else(|| {
            let shown = signature(call)
                .iter()
                .enumerate()
                .map(|(at, kind)| self.argument_text(*kind, &args[at..], inode));
            let shown = Vec::from_iter(shown.map(|text| text.unwrap_or("...".into()))).join(", ");
            let shown = request.as_ref().unwrap_or(&shown);
            let thread = self.thread.id.get();
            Some(log.begin(machine.true_ns(), format!("[{thread}] {call}({shown})")))
        });
        self.disk_call.set(DiskCall {
            args,
            request,
            index,
        });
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
        if self.kernel.is_disk_error(result) {
            self.log_disk_call(None);
        }
        self.kernel.log_result(self.detach_call(), result);
    }

    /// Stops attributing changes to the current call. Returns its index, if it is in the log.
    pub(super) fn detach_call(&self) -> Option<usize> {
        let index = self.disk_call.take().index?;
        self.kernel.fs.media.disk.log.borrow_mut().current = None;
        Some(index)
    }

    /// Formats the descriptor of a file with its path.
    pub(super) fn descriptor_text(&self, fd: i32) -> Option<String> {
        let file = self.file(fd).ok()?;
        let location = &file.node().ok()?.location;
        Some(match self.kernel.fs.media.disk.path_of(&location.inode) {
            Some(path) => format!("{fd}<{}>", path.display()),
            None => format!("{fd}<{}>", shown_path(location).escape_ascii()),
        })
    }

    /// Formats the beginning of a buffer of the process.
    pub(super) fn data_text(&self, address: u64, len: u64) -> Option<String> {
        // The additional byte shows that the text is shortened.
        let len = len.min(SHOWN_BYTES as u64 + 1);
        Some(buffer_text(&self.read_bytes(address, len).ok()?))
    }

    /// Formats the first of `args`.
    fn argument_text(&self, kind: Argument, args: &[u64], inode: Option<&Inode>) -> Option<String> {
        let value = args[0];
        let disk = &self.kernel.fs.media.disk;
        Some(match kind {
            Argument::Descriptor if value as i32 == libc::AT_FDCWD => "AT_FDCWD".into(),
            Argument::Descriptor => self.descriptor_text(value as i32)?,
            Argument::Path => format!("\"{}\"", self.read_path(value).ok()?.escape_ascii()),
            Argument::Buffer => self.data_text(value, args[1])?,
            Argument::Mapping => format!("{value:#x}<{}>", disk.path_of(inode?)?.display()),
            Argument::OpenFlags => {
                let flags = OFlag::from_bits_truncate(value as i32);
                Vec::from_iter(flags.iter_names().map(|(name, _)| name)).join("|")
            }
            Argument::TransferFlags => transfer_flags_text(args[1] as i32),
            Argument::Number => (value as i64).to_string(),
            Argument::Omitted => return None,
        })
    }
}
