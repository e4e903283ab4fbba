//! Asks the fault policies before each operation on a machine's own disk, and applies their decision.

use super::descriptors::{Buffers, OpenFile};
use super::files::{NodeFile, allocated_len, check_size};
use super::hooks::{Access, Decision, FaultPoint};
use super::machine::Machine;
use super::task::Task;
use super::{ProcessName, Result};
use crate::disk::{Inode, PAGE_BYTES};
use crate::vfs::{Entry, Location};
use gamekeeper_reports::rundir::TraceKind;
use gamekeeper_tracee as tracee;
use syscalls::Sysno;

/// A system call that is about to access its machine's disk. Paths and stacks are computed on
/// demand, because a policy only counts most operations.
pub struct DiskOperation<'a> {
    pub access: Access,
    /// The file, or the directory whose entry changes. `None` for a sync of the whole disk.
    pub inode: Option<&'a Inode>,
    task: &'a Task,
    path: &'a dyn Fn() -> Vec<u8>,
}

impl DiskOperation<'_> {
    /// The machine of the caller and of the disk.
    pub fn machine(&self) -> &Machine {
        &self.task.kernel.machine
    }

    /// The calling process.
    pub fn process(&self) -> ProcessName {
        self.task.describe()
    }

    /// The system call, which may consist of several operations.
    pub fn call(&self) -> Sysno {
        Sysno::new(self.task.call.get() as usize).expect("only a known call reaches the disk")
    }

    /// The path of the file or the entry, escaped for printing.
    pub fn path(&self) -> String {
        (self.path)().escape_ascii().to_string()
    }

    /// The stack of the calling thread, innermost frame first.
    pub fn stack(&self) -> Vec<tracee::Location> {
        self.task.tracee.borrow().backtrace().collect()
    }
}

impl Task {
    /// Precedes a read of the disk at the offset `at`. Fails with `EIO` if a read error is due.
    pub(super) fn before_read(&self, node: &NodeFile, at: u64) -> Result<()> {
        // A read changes nothing, so it need not wait for a crash.
        self.decide(Some(&node.location.inode), Access::Read, &|| {
            node.location.path()
        });
        Ok(self.kernel.machine.admit_read(&node.location, at)?)
    }

    /// Like [`Task::before_change`], for a write, which a kill can end in the middle.
    pub(super) async fn before_write(
        &self,
        file: &OpenFile,
        node: &NodeFile,
        from: &Buffers,
        at: u64,
    ) {
        assert!(from.len() > 0, "an empty write does not reach the disk");
        let inode = &node.location.inode;
        let boundaries = if file.has_flag(libc::O_DIRECT) {
            0
        } else {
            (at % PAGE_BYTES + from.len() - 1) / PAGE_BYTES
        };
        let access = Access::Write {
            boundaries,
            overwrites: at < inode.size(),
            needs_space: at.saturating_add(from.len()) > allocated_len(inode),
        };
        let decision = self.decide_change(&node.location, access, &|| node.location.path());
        if let Decision::Tear { pages } = decision
            && let pages @ 1.. = pages.min(boundaries)
        {
            self.write_first_pages(node, from, at, pages);
        }
        self.await_crash(decision).await;
    }

    /// Rule `interrupted-write`: `generic_perform_write` checks for a fatal signal before each page,
    /// so a kill can leave only the first pages of a write.
    fn write_first_pages(&self, node: &NodeFile, from: &Buffers, at: u64, pages: u64) {
        let machine = &self.kernel.machine;
        let len = pages * PAGE_BYTES - at % PAGE_BYTES;
        assert!(len < from.len(), "a torn write is incomplete");
        if let Ok(data) =
            check_size(at.saturating_add(len)).and_then(|()| self.gather(from, 0, len))
        {
            node.location.write(self.kernel.now(), at, &data);
            let path = node.location.path();
            let path = path.escape_ascii();
            machine.log_as(
                TraceKind::Loss,
                format_args!(
                    "writes only {len} of {} bytes at {at} of `{path}` (interrupted-write)",
                    from.len()
                ),
            );
        }
    }

    /// Precedes every change to an inode and every sync of one. The machine may be killed here.
    pub(super) async fn before_change(&self, file: &Location, access: Access) {
        let decision = self.decide_change(file, access, &|| self.path_on_disk(Some(&file.inode)));
        self.await_crash(decision).await;
    }

    /// Like [`Task::before_change`], for an entry of a directory.
    pub(super) async fn before_entry_change(&self, entry: &Entry, access: Access) {
        let decision = self.decide_change(&entry.parent, access, &|| entry.path());
        self.await_crash(decision).await;
    }

    /// Like [`Task::before_change`], for a sync of the whole disk.
    pub(super) async fn before_full_sync(&self) {
        self.log_disk_call(None);
        let access = Access::Sync { is_of_file: false };
        let decision = self.decide(None, access, &|| self.path_on_disk(None));
        self.await_crash(decision).await;
    }

    /// Tells the policies that a sync has begun. One that schedules a crash holds the sync until then.
    pub(super) fn announce_sync(&self, inode: Option<&Inode>, access: Access) {
        let operation = DiskOperation {
            access,
            inode,
            task: self,
            path: &|| self.path_on_disk(inode),
        };
        self.kernel.machine.pass(&FaultPoint::SyncBegun(&operation));
    }

    fn path_on_disk(&self, inode: Option<&Inode>) -> Vec<u8> {
        let Some(inode) = inode else {
            return "/".into();
        };
        match self.kernel.fs.media.disk.path_of(inode) {
            Some(path) => path.into_os_string().into_encoded_bytes(),
            None => "(deleted)".into(),
        }
    }

    fn decide_change(
        &self,
        file: &Location,
        access: Access,
        path: &dyn Fn() -> Vec<u8>,
    ) -> Decision {
        // The disk must order earlier stores through a mapping before this change.
        self.notice_stores();
        if !file.storage().has_faults() {
            return Decision::Proceed;
        }
        self.log_disk_call(Some(&file.inode));
        self.decide(Some(&file.inode), access, path)
    }

    /// Asks the policies, and begins the disk error on which they decide.
    fn decide(
        &self,
        inode: Option<&Inode>,
        access: Access,
        path: &dyn Fn() -> Vec<u8>,
    ) -> Decision {
        let machine = &self.kernel.machine;
        let operation = DiskOperation {
            access,
            inode,
            task: self,
            path,
        };
        let decision = machine
            .hooks()
            .fault_policies
            .iter()
            .map(|policy| policy.decide(&operation))
            .find(|decision| *decision != Decision::Proceed);
        if let Some(Decision::Fail(error)) = decision {
            machine.disk_faults().begin(error);
        }
        decision.unwrap_or(Decision::Proceed)
    }

    /// If the decision is a crash, yields to the conductor, which kills the machine unless the fault
    /// has ended.
    async fn await_crash(&self, decision: Decision) {
        if let Decision::Crash | Decision::Tear { .. } = decision {
            assert!(
                self.kernel.machine.shared.has_events(),
                "a policy reports the crash on which it decides"
            );
            self.log_crash_point(true);
            self.kernel.sleep_ns(1).await;
            self.log_crash_point(false);
        }
    }
}
