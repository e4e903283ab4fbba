//! Describes system calls for observers, in a format like that of strace.

use super::task::Task;
use super::{Failure, Result, transfer};
use gamekeeper_reports::timeline::seconds;
use syscalls::Sysno;

/// The number of bytes that are shown of a buffer.
pub(super) const SHOWN_BYTES: usize = 64;

impl Task {
    /// Records how to show an argument of the current call that has the value `address`.
    pub(super) fn decode(&self, address: u64, text: impl FnOnce() -> String) {
        if let Some(decoded) = &self.decoded {
            decoded.borrow_mut().push((address, text()));
        }
    }

    pub(super) fn decode_buffer(&self, address: u64, data: &[u8]) {
        self.decode(address, || buffer_text(data));
    }

    /// Adds bytes that the current call has written to the process to the call's checksum.
    pub(super) fn add_to_checksum(&self, bytes: &[u8]) {
        if self.decoded.is_some() && !bytes.is_empty() {
            let mut hasher = crc32fast::Hasher::new_with_initial(self.checksum.get().unwrap_or(0));
            hasher.update(bytes);
            self.checksum.set(Some(hasher.finalize()));
        }
    }

    /// Passes a line to the observers that trace this process.
    pub(super) fn print_line(&self, text: impl FnOnce() -> String) {
        if self.decoded.is_none() {
            return;
        }
        let machine = &self.kernel.machine;
        let text = text();
        for observer in &machine.hooks().observers {
            if observer.traces(machine, self.process.id) {
                observer.observe_call(machine, self.process.id, self.thread.id.get(), &text);
            }
        }
    }

    /// Prints a call that has returned.
    pub(super) fn print_call(&self, number: u64, args: [u64; 6], result: &Result, began_ns: u64) {
        self.print_line(|| {
            let mut decoded = self
                .decoded
                .as_ref()
                .map(|it| it.take())
                .unwrap_or_default();
            let call = Sysno::new(number as usize);
            let mut shown = Vec::new();
            for arg in &args[..call.map_or(6, argument_count)] {
                let text = decoded.iter().find(|(address, _)| address == arg);
                shown.push(text.map_or_else(|| number_text(*arg), |(_, text)| text.clone()));
                decoded.retain(|(address, _)| address != arg);
            }
            if matches!(call, Some(Sysno::preadv2 | Sysno::pwritev2)) {
                shown.push(transfer_flags_text(args[5] as i32));
            }
            // The remaining buffers are not direct arguments. They were reached through a pointer,
            // as in `writev`.
            if matches!(
                call,
                Some(
                    Sysno::readv
                        | Sysno::writev
                        | Sysno::sendmsg
                        | Sysno::recvmsg
                        | Sysno::preadv2
                        | Sysno::pwritev2
                        | Sysno::io_submit
                )
            ) {
                shown.extend(decoded.into_iter().map(|(_, text)| text));
            }
            let result = result_text(result);
            let checksum = self.checksum.get();
            let checksum = checksum.map_or(String::new(), |it| format!(" [crc {it:08x}]"));
            let waited = match self.kernel.runtime.true_ns() - began_ns {
                ..1_000 => String::new(),
                ns => format!(" <{}>", seconds(ns)),
            };
            let name = call.map_or(format!("syscall_{number}"), |call| call.to_string());
            format!("{name}({}) = {result}{checksum}{waited}", shown.join(", "))
        });
    }
}

pub(super) fn buffer_text(data: &[u8]) -> String {
    let more = if data.len() > SHOWN_BYTES { "..." } else { "" };
    let shown = data[..data.len().min(SHOWN_BYTES)].escape_ascii();
    format!("\"{shown}\"{more}")
}

pub(super) fn result_text(result: &Result) -> String {
    match result {
        Ok(value) => number_text(*value),
        Err(Failure::Errno(errno)) => format!("-1 {errno:?}"),
        Err(Failure::Interrupted) => "? (interrupted)".into(),
        Err(Failure::NoReturn) => "?".into(),
        Err(Failure::Unsupported(_)) => "? (not simulated)".into(),
    }
}

/// Formats flags such as `RWF_DSYNC`.
pub(super) fn transfer_flags_text(flags: i32) -> String {
    let set = transfer::FLAGS.iter().filter(|(flag, _)| flags & flag != 0);
    let names = Vec::from_iter(set.map(|(_, name)| *name));
    if flags != 0 && names.len() == flags.count_ones() as usize {
        names.join("|")
    } else {
        flags.to_string()
    }
}

fn number_text(value: u64) -> String {
    let is_int = value >> 32 == 0 || value as i64 >> 31 == -1;
    match value as i32 {
        libc::AT_FDCWD if is_int => "AT_FDCWD".into(),
        small @ -4096..0x1_0000 if is_int => small.to_string(),
        _ => format!("{value:#x}"),
    }
}

/// The number of arguments of a common call. For the others, four are shown.
fn argument_count(call: Sysno) -> usize {
    use Sysno::*;
    match call {
        getpid | getppid | gettid | getuid | geteuid | getgid | getegid | sched_yield
        | rt_sigreturn | vfork | sync => 0,
        close | fsync | fdatasync | exit | exit_group | unlink | rmdir | chdir | dup | pipe
        | uname | umask | epoll_create1 | set_tid_address | sysinfo | time | io_destroy
        | adjtimex => 1,
        stat | lstat | fstat | access | rename | mkdir | ftruncate | flock | munmap | listen
        | shutdown | kill | dup2 | pipe2 | nanosleep | clock_gettime | getcwd | eventfd2
        | set_robust_list | link | symlink | io_setup => 2,
        clock_adjtime | sched_rr_get_interval => 2,
        read | write | readv | writev | open | lseek | poll | ioctl | fcntl | socket | bind
        | connect | accept | sendmsg | recvmsg | execve | readlink | getdents64 | mkdirat
        | unlinkat | madvise | msync | tgkill | getrandom | getsockname | getpeername
        | io_submit | io_cancel | sched_setattr => 3,
        clone | setsockopt | getsockopt | select | renameat2 | io_getevents | recvmmsg => 5,
        mmap | sendto | recvfrom | io_pgetevents => 6,
        _ => 4,
    }
}
