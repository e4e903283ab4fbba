//! The directories of processes in `/proc`. The directory of a process is generated again whenever
//! a path into it is resolved.

use super::abi::Rlimit;
use super::credentials::LAST_CAPABILITY;
use super::process::{INIT, Process};
use super::task::Task;
use super::{CPUS, Kernel};
use crate::disk::{Device, Inode, Kind, Volume, without_trailing_slash};
use crate::source::SYMLINKS_MAX;
use gamekeeper_io::time::NS_PER_S;
use gamekeeper_tracee::Region;
use std::path::Path;
use std::rc::Rc;

/// The memory use that every process reports, in pages.
const RESIDENT_PAGES: u64 = 8_192;
const IO_COUNTERS: [&str; 7] = [
    "rchar",
    "wchar",
    "syscr",
    "syscw",
    "read_bytes",
    "write_bytes",
    "cancelled_write_bytes",
];

impl Kernel {
    fn proc_root(&self) -> Option<Rc<Inode>> {
        self.fs.resolve(&self.fs.root, b"/proc", true).ok()?.inode
    }

    /// Generates `/proc/{name}` if it is a machine-wide file with variable contents, such as
    /// `uptime`.
    fn refresh_machine_file(&self, name: &str) -> Option<()> {
        let fs = self.fs();
        let path = format!("/proc/{name}");
        let find = || fs.resolve(&fs.root, path.as_bytes(), true).ok()?.inode;
        let text = match name {
            "stat" => {
                let times = " 0".repeat(10);
                let boot_s = self.wall_ns().saturating_sub(self.monotonic_ns()) / NS_PER_S;
                let cpus = String::from_iter((0..CPUS).map(|cpu| format!("cpu{cpu}{times}\n")));
                format!(
                    "cpu {times}\n{cpus}intr 0\nctxt 0\nbtime {boot_s}\nprocesses 1\nprocs_running 1\nprocs_blocked 0\n"
                )
            }
            "uptime" => {
                let ticks = self.monotonic_ns() / 10_000_000;
                format!("{}.{:02} 0.00\n", ticks / 100, ticks % 100)
            }
            "sys/kernel/random/boot_id" if find().is_none() => self.generate_uuid(),
            "sys/kernel/cap_last_cap" if self.is_container() => format!("{LAST_CAPABILITY}\n"),
            "sys/kernel/random/uuid" => self.generate_uuid(),
            _ => return None,
        };
        let inode = fs.inode(Volume::Memory, Kind::file(), 0o444);
        fs.write(&inode, 0, text.into_bytes());
        fs.install(Path::new(&path), |_| inode).ok().map(drop)
    }

    /// Returns a line with a random UUID of version 4.
    fn generate_uuid(&self) -> String {
        let mut bytes = self.machine.random_bytes(16);
        (bytes[6], bytes[8]) = (bytes[6] & 0x0f | 0x40, bytes[8] & 0x3f | 0x80);
        let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        let groups = [0..8, 8..12, 12..16, 16..20, 20..32].map(|range| &digits[range]);
        groups.join("-") + "\n"
    }

    pub(super) fn remove_proc_directory(&self, process: i32) {
        if let Some(root) = self.proc_root() {
            root.set_entry(process.to_string().as_bytes(), None);
        }
    }
}

impl Task {
    /// Generates the file in `/proc` to which `path` is a symbolic link, if it is one. Images link
    /// their log files to `/proc/1/fd/1`, for example.
    pub(super) fn refresh_link_target(&self, start: &Rc<Inode>, path: &[u8]) -> Option<()> {
        let fs = &self.kernel.fs;
        let mut entry = fs.resolve(start, path, false).ok()?;
        for _ in 0..SYMLINKS_MAX {
            let inode = entry.inode?;
            let Kind::Symlink(target) = &inode.kind else {
                break;
            };
            self.refresh_proc(target);
            entry = fs.resolve(&entry.parent, target, false).ok()?;
        }
        Some(())
    }

    /// Generates the file or the directory of a process that `path` refers to, if there is one.
    pub(super) fn refresh_proc(&self, path: &[u8]) -> Option<()> {
        if matches!(path, b"/proc" | b"/proc/") {
            for process in self.kernel.processes_where(|_| true) {
                self.refresh_proc(format!("/proc/{}", process.id).as_bytes());
            }
        }
        let rest = path
            .strip_prefix(b"/proc/")
            .or(path.starts_with(b"/dev/fd").then_some(b"self/fd"))?;
        let rest = std::str::from_utf8(rest).ok()?;
        self.kernel.refresh_machine_file(rest);
        let (name, rest) = rest.split_once('/').unwrap_or((rest, ""));
        let process = match name {
            "self" | "thread-self" => self.process.clone(),
            // An init is not simulated, but has the same descriptors as its child.
            "1" => self.kernel.process(self.kernel.main_id()?).ok()?,
            _ => self.kernel.process(name.parse().ok()?).ok()?,
        };
        let fs = self.kernel.fs();
        let root = self.kernel.proc_root()?;
        let owner = process.state.borrow().credentials.owner();
        let add = |parent: &Rc<Inode>, name: &str, kind: Kind| {
            let inode = fs.inode(Volume::Memory, kind, 0o755);
            inode.owner.set(owner);
            parent.set_entry(name.as_bytes(), Some(inode.clone()));
            inode
        };
        let directory = add(&root, &process.id.to_string(), Kind::directory());
        if name == "1" && process.id != INIT {
            add(&root, name, Kind::Symlink(process.id.to_string().into()));
        }
        for name in ["self", "thread-self"] {
            add(
                &root,
                name,
                Kind::Symlink(self.process.id.to_string().into_bytes()),
            );
        }
        let state = process.state.borrow();
        add(&directory, "exe", Kind::Symlink(state.executable.clone()));
        add(
            &directory,
            "cwd",
            Kind::Symlink(without_trailing_slash(state.directory.directory_path())),
        );
        add(&directory, "net", Kind::Symlink(b"../net".to_vec()));
        add(&directory, "root", Kind::Symlink(b"/".to_vec()));
        let descriptors = add(&directory, "fd", Kind::directory());
        let tasks = add(&directory, "task", Kind::directory());
        let is_own = process.id == self.process.id;
        if self.kernel.is_container() {
            descriptors.permissions.set(0o500);
        }
        if !is_own && !self.kernel.is_container() {
            // Deny access to another process's descriptors, as Linux does if that process is not
            // dumpable.
            descriptors.permissions.set(0);
        } else if rest.starts_with("fd") {
            for &fd in process.descriptors.borrow().keys() {
                let device = if is_own {
                    Device::Descriptor(fd)
                } else {
                    Device::DescriptorOf {
                        process: process.id,
                        fd,
                    }
                };
                add(&descriptors, &fd.to_string(), Kind::Device(device));
            }
        }
        if rest.starts_with("task") {
            for thread in process.threads.borrow().iter() {
                add(
                    &tasks,
                    &thread.id.get().to_string(),
                    Kind::Symlink(b"..".to_vec()),
                );
            }
        }
        let file = rest.rsplit('/').next()?;
        if let Some(thread) = rest
            .strip_prefix("task/")
            .and_then(|it| it.strip_suffix("/comm"))
        {
            add(
                &directory,
                file,
                Kind::Device(Device::ThreadName(thread.parse().ok()?)),
            );
            return Some(());
        }
        let text = self.proc_file(&process, file)?;
        fs.write(&add(&directory, file, Kind::file()), 0, text);
        Some(())
    }

    fn proc_file(&self, process: &Process, name: &str) -> Option<Vec<u8>> {
        let id = process.id;
        let parent = process.parent.get();
        let comm = process.name();
        let (state, threads) = (process.state.borrow(), process.threads.borrow().len());
        let pages = RESIDENT_PAGES;
        let kilobytes = RESIDENT_PAGES * 4;
        let (letter, word) = match process.status.get() {
            Some(_) => ('Z', "zombie"),
            None => ('R', "running"),
        };
        let text = match name {
            "cmdline" => {
                return Some(
                    state
                        .args
                        .iter()
                        .flat_map(|arg| [&arg[..], &[0]].concat())
                        .collect(),
                );
            }
            "comm" => format!("{comm}\n"),
            "maps" => process
                .tracee
                .borrow()
                .regions()
                .ok()?
                .iter()
                .map(format_region)
                .collect(),
            "environ" => return Some(self.read_environment(process)),
            "auxv" => return Some(process.tracee.borrow().auxiliary_vector().to_vec()),
            "cgroup" => "0::/\n".into(),
            "oom_score" | "oom_score_adj" => "0\n".into(),
            "coredump_filter" => "00000033\n".into(),
            "wchan" => "0".into(),
            "io" => IO_COUNTERS.map(|name| format!("{name}: 0\n")).concat(),
            "mountinfo" => "1 0 8:1 / / rw - ext4 /dev/sda1 rw\n".into(),
            "mounts" => "/dev/sda1 / ext4 rw 0 0\n".into(),
            "statm" => format!("{pages} {pages} 0 0 0 {pages} 0\n"),
            "stat" => {
                let group = state.group;
                let session = state.session;
                let ticks = process.cpu_ns.get() / 10_000_000;
                let (bytes, stack) = (pages * 4096, process.tracee.borrow().stack_start());
                let first = format!(
                    "{id} ({comm}) {letter} {parent} {group} {session} 0 -1 0 0 0 0 0 {ticks} 0 0 0"
                );
                format!(
                    "{first} 20 0 {threads} 0 1 {bytes} {pages} 0 0 0 {stack}{}\n",
                    " 0".repeat(24)
                )
            }
            "status" => format!(
                "Name:\t{comm}\nState:\t{letter} ({word})\nTgid:\t{id}\nPid:\t{id}\nPPid:\t{parent}\n\
                 TracerPid:\t0\nUid:\t{}\nGid:\t{}\n{}\
                 VmSize:\t{kilobytes} kB\nVmHWM:\t{kilobytes} kB\nVmRSS:\t{kilobytes} kB\nThreads:\t{threads}\n",
                state.credentials.user,
                state.credentials.group,
                if self.kernel.is_container() {
                    state.credentials.format_privileges()
                } else {
                    String::new()
                }
            ),
            "limits" => {
                let Rlimit { soft, hard } = self.limit(libc::RLIMIT_NOFILE);
                format!(
                    "{:<26}{:<21}{:<21}Units\n{:<26}{soft:<21}{hard:<21}files\n",
                    "Limit", "Soft Limit", "Hard Limit", "Max open files"
                )
            }
            _ => return None,
        };
        Some(text.into_bytes())
    }
}

/// Formats a line of `/proc/PID/maps`.
fn format_region(region: &Region) -> String {
    let Region {
        addresses,
        access,
        offset,
        inode,
        path,
    } = region;
    let start = addresses.start;
    let end = addresses.end;
    format!("{start:08x}-{end:08x} {access} {offset:08x} 00:00 {inode} {path}\n")
}
