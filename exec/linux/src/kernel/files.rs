//! Open files and directories: reading, writing and syncing, with the faults of the disk.

use super::abi::{self, Dirent, Stat, Statfs, TimeValue, Timespec};
use super::descriptors::{Buffers, Object, OpenFile};
use super::hooks::Access;
use super::inotify::OpenLink;
use super::procfs::FileSystemType;
use super::task::{Task, Wait};
use super::time::Deadline;
use super::transfer::{Integrity, Transfer};
use super::{Event, JobId, Kernel, Result, fail};
use crate::disk::{
    Device, Inode, InodeId, Kind, Lower, Name, PendingSync, SyncScope, Volume, WHOLE_FILE,
};
use crate::vfs::Location;
use gamekeeper_io::Mono;
use gamekeeper_runtime::Runtime;
use libc::*;
use nix::errno::Errno;
use std::cell::{Cell, OnceCell, RefCell};
use std::fs::File;
use std::future::poll_fn;
use std::mem::offset_of;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::rc::Rc;
use std::task::Poll;

/// `O_DIRECT` needs buffers, lengths and offsets that are multiples of the sector size.
const DIRECT_ALIGNMENT: u64 = 512;
/// The size limit of ext4.
const FILE_BYTES_MAX: u64 = 1 << 44;
const WRITEBACK_INTERVAL_NS: u64 = 5_000_000_000;
const DISK_BYTES: u64 = 100 << 30;

/// An open file, directory or device.
pub(super) struct NodeFile {
    pub(super) location: Location,
    /// Set if a process has opened the file for I/O by a path.
    pub(super) link: OnceCell<OpenLink>,
    /// For a directory, an index into `listing`.
    pub(super) position: Cell<u64>,
    /// The real file, opened for reading.
    pub(super) host: Option<Rc<File>>,
    /// Whether the file had data and was truncated to length 0 through this open file description.
    pub(super) has_replaced_contents: Cell<bool>,
    /// How many of the inode's failed syncs precede the opening, or have been reported here.
    known_failures: Cell<u64>,
    /// The entries of a directory at the time when it was read from the start.
    listing: RefCell<Vec<(Name, Rc<Inode>)>>,
    /// Likewise, the text of a generated file.
    text: RefCell<Option<Vec<u8>>>,
}

/// A sync that waits for the disk.
pub(super) struct StartedSync {
    pending: PendingSync,
    /// The monotonic time at which the disk responds, unless it hangs.
    done_ns: u64,
    is_of_file: bool,
}

impl NodeFile {
    /// Reports a failed sync once to every open file description, because it may have dropped the
    /// writes of any (`file_check_and_advance_wb_err`).
    fn report_failed_syncs(&self) -> Result<()> {
        let failures = self.location.inode.failed_syncs();
        if self.known_failures.replace(failures) < failures {
            return fail(Errno::EIO);
        }
        Ok(())
    }
}

impl OpenFile {
    /// Like [`Self::node`], for the kinds of files that support `fsync`.
    pub(super) fn syncable_node(&self) -> Result<&NodeFile> {
        let node = self.node()?;
        match node.location.inode.kind {
            Kind::Device(_) | Kind::Generated => fail(Errno::EINVAL),
            _ => Ok(node),
        }
    }
}

impl Kernel {
    /// Applies the disk's response to a sync.
    fn end_sync(&self, sync: StartedSync) -> Result {
        let disk = &self.fs.media.disk;
        if sync.is_of_file && std::mem::take(&mut self.machine.disk_faults().fails_next_sync) {
            disk.fail_sync(sync.pending);
            self.machine.note_disk_fault();
            return fail(Errno::EIO);
        }
        disk.finish_sync(sync.pending);
        Ok(0)
    }

    /// Waits for a sync of an open file in a background task.
    pub(super) async fn await_sync(&self, node: &NodeFile, sync: StartedSync) -> Result {
        let known_failures = node.known_failures.get();
        self.runtime.sleep_until(Mono(sync.done_ns)).await;
        poll_fn(|cx| {
            if self.machine.holds_sync(&sync.pending) {
                self.waiters.listen(cx.waker());
                return Poll::Pending;
            }
            Poll::Ready(())
        })
        .await;
        let synced = self.end_sync(sync);
        // A concurrent request may have reported a failure that has dropped this one's data too.
        node.known_failures.set(known_failures);
        node.report_failed_syncs().and(synced)
    }

    pub(super) async fn write_back(self: Rc<Self>) {
        loop {
            self.fs.media.disk.write_back(self.runtime.true_ns());
            self.sleep_ns(WRITEBACK_INTERVAL_NS).await;
        }
    }

    /// Ends the run if another machine communicates through the same inode of a shared volume.
    pub(super) fn claim_channel(&self, inode: InodeId, what: &str) -> Result<()> {
        if self.fs.media.claim_channel(inode, self.machine.host) {
            Ok(())
        } else {
            super::unsupported(format!("{what} in a volume cannot connect two machines"))
        }
    }

    /// Gives a file its own data before it is changed.
    pub(super) fn copy_up(&self, inode: &Rc<Inode>) -> Result<()> {
        if let Some(backing) = inode.backing() {
            if inode.size() > self.machine.tracer().limits.memory_bytes {
                return super::unsupported("a copy of the file would exceed `memory_limit_mb`");
            }
            inode.copy_up(&*open_backing(&*backing)?)?;
            self.machine.count_write(inode, inode.size());
        }
        Ok(())
    }

    pub(super) fn open(&self, location: Location, flags: i32) -> Result<Rc<OpenFile>> {
        let inode = &location.inode;
        if !matches!(flags & (O_ACCMODE | O_TRUNC), O_RDONLY | O_ACCMODE) {
            self.copy_up(inode)?;
        }
        let host = match inode.backing() {
            Some(backing) if flags & O_PATH == 0 => Some(open_backing(&*backing)?),
            _ => None,
        };
        let node = NodeFile {
            known_failures: Cell::new(inode.failed_syncs()),
            location,
            link: OnceCell::new(),
            position: Cell::new(0),
            host,
            has_replaced_contents: Cell::new(false),
            listing: RefCell::default(),
            text: RefCell::default(),
        };
        Ok(OpenFile::new(Object::Node(node), flags))
    }
}

impl Task {
    /// Reads up to `len` bytes at an offset.
    pub(super) fn read_node(&self, node: &NodeFile, at: u64, len: u64) -> Result<Vec<u8>> {
        let data = match (&node.location.inode.kind, &node.host) {
            _ if (at as i64) < 0 => return fail(Errno::EINVAL),
            (_, Some(host)) if node.location.inode.backing().is_some() => {
                let mut data =
                    vec![0; len.min(node.location.inode.size().saturating_sub(at)) as usize];
                host.read_exact_at(&mut data, at).map_err(|_| Errno::EIO)?;
                data
            }
            (Kind::File(contents), _) => {
                let data = contents.borrow().read(at, len);
                if node.location.storage().has_faults() && !data.is_empty() {
                    self.before_read(node, at)?;
                }
                data
            }
            (Kind::Directory(_), _) => return fail(Errno::EISDIR),
            (Kind::Generated, _) => {
                // A reader with a small buffer must still see one version (`seq_read_iter`).
                let text = match node.text.take() {
                    Some(text) if at > 0 => text,
                    _ => self.read_generated(&node.location.inode)?,
                };
                let rest = text.get(at as usize..).unwrap_or_default();
                let data = rest[..rest.len().min(len as usize)].to_vec();
                node.text.replace(Some(text));
                data
            }
            (Kind::Device(Device::Zero), _) => vec![0; len as usize],
            (Kind::Device(Device::Random), _) => self.kernel.machine.random_bytes(len as usize),
            _ => Vec::new(),
        };
        if !data.is_empty() {
            node.notify(IN_ACCESS);
        }
        Ok(data)
    }

    pub(super) async fn write_node(
        &self,
        file: &OpenFile,
        node: &NodeFile,
        from: &Buffers,
        transfer: Transfer,
    ) -> Result {
        let inode = &node.location.inode;
        if matches!(inode.kind, Kind::Generated) {
            return self.write_generated(inode, from);
        }
        if !matches!(inode.kind, Kind::File(_)) {
            return Ok(from.len());
        }
        if from.len() == 0 {
            return Ok(0);
        }
        // ext4 cannot promise that a buffered write does not block (`ext4_buffered_write_iter`).
        if transfer.has_flag(RWF_NOWAIT) && !file.has_flag(O_DIRECT) {
            return fail(Errno::EOPNOTSUPP);
        }
        let bytes = self.write_unsynced(file, node, from, transfer).await?;
        if let Some(integrity) = transfer.integrity(file) {
            self.sync_node(node, bytes.clone(), integrity == Integrity::Data)
                .await?;
        }
        Ok(bytes.end - bytes.start)
    }

    /// Writes at least one byte to a regular file. Returns the range that was written.
    pub(super) async fn write_unsynced(
        &self,
        file: &OpenFile,
        node: &NodeFile,
        from: &Buffers,
        transfer: Transfer,
    ) -> Result<Range<u64>> {
        let inode = &node.location.inode;
        let machine = &self.kernel.machine;
        let offset = transfer.offset;
        let at = if file.has_flag(O_APPEND) || transfer.has_flag(RWF_APPEND) {
            inode.size()
        } else {
            offset.unwrap_or(node.position.get())
        };
        self.before_write(file, node, from, at).await;
        check_size(at.saturating_add(from.len()))?;
        check_alignment(file, from, at)?;
        let mut len = self.limit_write(at, from.len())?;
        if node.location.storage().has_faults() {
            len = machine.admit_write(at, len, allocated_len(inode).saturating_sub(at))?;
        }
        let data = self.gather(from, 0, len)?;
        if let Some(lines) = (machine.shared.options.output_in_write)(&data) {
            machine.report(Event::Output {
                job: JobId::Main,
                lines,
            });
        }
        node.location.write(self.kernel.now(), at, &data);
        machine.count_write(inode, len);
        node.notify(IN_MODIFY);
        if offset.is_none() {
            node.position.set(at + len);
        }
        Ok(at..at + len)
    }

    pub(super) async fn sync_disk(&self) -> Result {
        self.before_full_sync().await;
        self.wait_for_sync(self.start_sync(SyncScope::Disk)).await
    }

    /// Syncs a directory, or the pages of a file that overlap `bytes`.
    pub(super) async fn sync_file(
        &self,
        file: &Location,
        bytes: Range<u64>,
        is_data_only: bool,
    ) -> Result {
        match self.start_file_sync(file, bytes, is_data_only).await {
            Some(sync) => self.wait_for_sync(sync).await,
            None => Ok(0),
        }
    }

    /// Begins [`Self::sync_file`]. Returns `None` for a file that is not on the machine's own disk.
    pub(super) async fn start_file_sync(
        &self,
        file: &Location,
        bytes: Range<u64>,
        is_data_only: bool,
    ) -> Option<StartedSync> {
        if !file.storage().has_faults() {
            return None;
        }
        let inode = file.inode.clone();
        let is_of_file = !inode.is_directory();
        self.before_change(file, Access::Sync { is_of_file }).await;
        Some(self.start_sync(SyncScope::Inode {
            inode,
            bytes,
            is_data_only,
        }))
    }

    fn start_sync(&self, scope: SyncScope) -> StartedSync {
        let inode = scope.inode();
        let kernel = &self.kernel;
        let machine = &self.kernel.machine;
        let is_of_file = inode.is_some_and(|inode| !inode.is_directory());
        let access = Access::Sync { is_of_file };
        let disk = &kernel.fs.media.disk;
        let pending = disk.begin_sync(scope.clone(), kernel.runtime.true_ns());
        machine.activity.borrow_mut().syncs += 1;
        self.announce_sync(inode.map(Rc::as_ref), access);
        let done_ns = kernel.runtime.now().mono.0 + machine.sample_sync_latency_ns();
        StartedSync {
            pending,
            done_ns,
            is_of_file,
        }
    }

    async fn wait_for_sync(&self, sync: StartedSync) -> Result {
        let machine = &self.kernel.machine;
        let done_ns = sync.done_ns;
        let _ = self
            .wait(Wait::Uninterruptible, Deadline::Monotonic(done_ns), || {
                fail::<()>(Errno::EAGAIN)
            })
            .await;
        let responds = || {
            if machine.holds_sync(&sync.pending) {
                fail(Errno::EAGAIN)
            } else {
                Ok(())
            }
        };
        self.wait(Wait::Uninterruptible, Deadline::Never, responds)
            .await?;
        self.kernel.end_sync(sync)
    }

    pub(super) async fn sys_fsync(&self, fd: i32, is_data_only: bool) -> Result {
        let file = self.file_for_io(fd)?;
        self.sync_node(file.syncable_node()?, WHOLE_FILE, is_data_only)
            .await
    }

    /// Syncs an open file.
    async fn sync_node(&self, node: &NodeFile, bytes: Range<u64>, is_data_only: bool) -> Result {
        let synced = self.sync_file(&node.location, bytes, is_data_only).await;
        node.report_failed_syncs().and(synced)
    }

    /// Guarantees nothing, because the call neither commits the journal nor flushes the disk's cache.
    /// The current contents of mapped pages become a state that a power cut can leave.
    pub(super) fn sys_sync_file_range(&self, fd: i32) -> Result {
        if let Ok(node) = self.file(fd)?.node() {
            self.log_call_on(&node.location);
            node.location.notice_mapped_writes(self.kernel.now());
        }
        Ok(0)
    }

    pub(super) fn sys_lseek(&self, fd: i32, offset: i64, whence: i32) -> Result {
        let file = self.file_for_io(fd)?;
        let node = file.node().or(fail(Errno::ESPIPE))?;
        let size = node.location.inode.size();
        let position = match whence {
            _ if matches!(
                node.location.inode.kind,
                Kind::Device(Device::Null | Device::Zero)
            ) =>
            {
                Some(0)
            }
            SEEK_SET => Some(offset),
            SEEK_CUR => offset.checked_add(node.position.get() as i64),
            SEEK_END => offset.checked_add(size as i64),
            // Report no holes. A file system is allowed to treat a whole file as data.
            SEEK_DATA | SEEK_HOLE if offset as u64 >= size => return fail(Errno::ENXIO),
            SEEK_DATA => Some(offset),
            SEEK_HOLE => Some(size as i64),
            _ => None,
        };
        node.position
            .set(position.filter(|at| *at >= 0).ok_or(Errno::EINVAL)? as u64);
        Ok(node.position.get())
    }

    pub(super) async fn resize(&self, file: &Location, len: u64) -> Result {
        match file.inode.kind {
            Kind::Directory(_) => return fail(Errno::EISDIR),
            Kind::Generated => return Ok(0),
            Kind::File(_) => check_size(len)?,
            _ => return fail(Errno::EINVAL),
        }
        if len > file.inode.size() {
            self.check_file_limit(len)?;
        }
        self.before_change(file, Access::Metadata).await;
        file.resize(self.kernel.now(), len);
        Ok(0)
    }

    pub(super) async fn truncate_open(&self, node: &NodeFile, len: u64) -> Result {
        let is_replaced = len == 0 && node.location.inode.size() > 0;
        node.has_replaced_contents
            .update(|before| before || is_replaced);
        self.resize(&node.location, len).await?;
        node.notify(IN_MODIFY);
        Ok(0)
    }

    pub(super) async fn sys_ftruncate(&self, fd: i32, len: u64) -> Result {
        let file = self.file_for_io(fd)?;
        match &file.object {
            // An Antithesis SDK truncates the file to which it writes.
            Object::Output(_) => Ok(0),
            Object::Node(node) if file.is_writable() => self.truncate_open(node, len).await,
            _ => fail(Errno::EINVAL),
        }
    }

    pub(super) async fn sys_fallocate(&self, fd: i32, mode: i32, offset: u64, len: u64) -> Result {
        let file = self.file(fd)?;
        let node = file.node()?;
        let inode = &node.location.inode;
        let end = offset.saturating_add(len);
        match mode {
            _ if !file.is_writable() => fail(Errno::EBADF),
            _ if len == 0 => fail(Errno::EINVAL),
            _ if matches!(inode.kind, Kind::Generated) => fail(Errno::EOPNOTSUPP),
            _ if !matches!(inode.kind, Kind::File(_)) => fail(Errno::ENODEV),
            0 | FALLOC_FL_KEEP_SIZE => {
                check_size(end)?;
                if mode == 0 && end > inode.size() {
                    self.check_file_limit(end)?;
                }
                self.before_change(&node.location, Access::Allocation).await;
                if node.location.storage().has_faults() {
                    self.kernel
                        .machine
                        .allocate(end.saturating_sub(allocated_len(inode)))?;
                }
                node.location
                    .storage()
                    .allocate(self.kernel.now(), inode, end, mode != 0);
                node.notify(IN_MODIFY);
                Ok(0)
            }
            // Behave like a file system that cannot punch holes.
            _ => self.reject(format!("fallocate({mode:#x})"), Errno::EOPNOTSUPP),
        }
    }

    /// `getdents64`.
    pub(super) fn sys_getdents(&self, fd: i32, address: u64, capacity: u32) -> Result {
        let file = self.file_for_io(fd)?;
        let node = file.node().or(fail(Errno::ENOTDIR))?;
        // A removed directory does not even have `.` and `..` (`iterate_dir`).
        if node.location.inode.is_directory() && node.location.is_removed() {
            return fail(Errno::ENOENT);
        }
        if node.position.get() == 0 {
            node.listing
                .replace(self.kernel.fs.list(&self.context(), &node.location)?);
        }
        let start = node.position.get();
        let mut records = Vec::new();
        for (name, inode) in node
            .listing
            .borrow()
            .iter()
            .skip(node.position.get() as usize)
        {
            let len = (offset_of!(Dirent, name) + name.len() + 1).next_multiple_of(8);
            if records.len() + len > capacity as usize {
                if records.is_empty() {
                    return fail(Errno::EINVAL);
                }
                break;
            }
            node.position.update(|index| index + 1);
            let mut record = abi::encode(Dirent {
                inode: inode.id.1,
                next_position: node.position.get(),
                len: len as u16,
                kind: (inode.file_type() >> 12) as u8,
                name: abi::decode_padded(name),
                ..Default::default()
            });
            record.resize(len, 0);
            records.extend(record);
        }
        self.write_bytes(address, &records)
            .inspect_err(|_| node.position.set(start))?;
        node.notify(IN_ACCESS);
        Ok(records.len() as u64)
    }

    pub(super) fn sys_fstat(&self, fd: i32, address: u64) -> Result {
        self.write_file_status(address, &*self.file(fd)?, fd)
    }

    /// Writes the `struct stat` of a file that some process has open as `fd`.
    pub(super) fn write_file_status(&self, address: u64, file: &OpenFile, fd: i32) -> Result {
        let owner = self.credentials().owner();
        let (mode, number) = match &file.object {
            Object::Node(node) => return self.write_status(address, &node.location),
            Object::Pipe(end) => match end.pipe.fifo.get() {
                Some(fifo) => return self.write_status(address, fifo),
                None => (
                    S_IFIFO | end.pipe.permissions.get().unwrap_or(0o600),
                    end.pipe.number,
                ),
            },
            Object::Output(output) => (
                S_IFIFO | output.permissions.get().unwrap_or(0o600),
                fd as u64 + 1,
            ),
            Object::Socket(socket) => (
                S_IFSOCK | socket.incoming.permissions.get().unwrap_or(0o777),
                socket.incoming.number,
            ),
            Object::Epoll(_)
            | Object::Counter(_)
            | Object::Timer(..)
            | Object::Signals(_)
            | Object::Inotify(_) => (0o600, 1),
        };
        let status = Stat {
            volume: 9,
            inode: number,
            links: 1,
            mode,
            user: owner.user,
            group: owner.group,
            block_bytes: 4096,
            ..Default::default()
        };
        self.write(address, status)
    }

    /// Writes a `struct stat`.
    pub(super) fn write_status(&self, address: u64, file: &Location) -> Result {
        let inode = &file.inode;
        let (volume, number) = inode.id;
        // Without an image, the only user owns whatever it can create.
        let owner =
            if self.kernel.is_container() || !matches!(volume, Volume::Memory | Volume::Disk) {
                inode.owner.get()
            } else {
                self.credentials().owner()
            };
        let mode = inode.file_type() | inode.permissions.get();
        let device = match inode.kind {
            Kind::Device(Device::Null) => makedev(1, 3),
            Kind::Device(Device::Zero) => makedev(1, 5),
            Kind::Device(Device::Random) => makedev(1, 9),
            _ => 0,
        };
        file.notice_mapped_writes(self.kernel.now());
        let size = inode.size();
        let status = Stat {
            volume: volume.device_number(),
            inode: number,
            links: inode.link_count().into(),
            mode,
            user: owner.user,
            group: owner.group,
            device,
            size,
            block_bytes: 4096,
            sectors: size.max(allocated_len(inode)).div_ceil(4096) * 8,
            accessed: Timespec::from_ns(inode.accessed_ns.get()),
            modified: Timespec::from_ns(inode.modified_ns.get()),
            changed: Timespec::from_ns(inode.changed_ns.get()),
            ..Default::default()
        };
        self.write(address, status)
    }

    pub(super) fn sys_fstatfs(&self, fd: i32, address: u64) -> Result {
        const PIPEFS_MAGIC: i64 = 0x5049_5045;
        const SOCKFS_MAGIC: i64 = 0x534f_434b;
        const ANON_INODE_FS_MAGIC: i64 = 0x0904_1934;
        let file = self.file(fd)?;
        let kind = match (file.location(), &file.object) {
            (Some(location), _) => return self.write_volume_status(address, location),
            (None, Object::Pipe(_) | Object::Output(_)) => PIPEFS_MAGIC,
            (None, Object::Socket(_)) => SOCKFS_MAGIC,
            (None, _) => ANON_INODE_FS_MAGIC,
        };
        let status = Statfs {
            kind,
            block_bytes: 4096,
            name_bytes_max: 255,
            fragment_bytes: 4096,
            ..Default::default()
        };
        self.write(address, status)
    }

    /// Writes a `struct statfs`.
    pub(super) fn write_volume_status(&self, address: u64, file: &Location) -> Result {
        /// Without this flag, the C library ignores the others (`calculate_f_flags`).
        const ST_VALID: u64 = 0x20;
        let volume = file.inode.volume();
        let spare_bytes = self.kernel.machine.disk_faults().spare_bytes;
        let free_bytes = spare_bytes.filter(|_| file.storage().has_faults());
        if free_bytes.is_some() {
            self.kernel.machine.note_disk_fault();
        }
        let blocks = DISK_BYTES / 4096;
        let free = free_bytes.unwrap_or(DISK_BYTES / 10 * 9) / 4096;
        let status = Statfs {
            kind: FileSystemType::of(volume).magic,
            flags: ST_VALID
                | if file.mount.is_read_only {
                    ST_RDONLY
                } else {
                    0
                },
            block_bytes: 4096,
            blocks,
            free_blocks: free,
            available_blocks: free,
            inodes: 1 << 22,
            free_inodes: 1 << 21,
            id: volume.device_number(),
            name_bytes_max: 255,
            fragment_bytes: 4096,
            ..Default::default()
        };
        self.write(address, status)
    }

    pub(super) fn sys_memfd_create(&self, name: u64, flags: u32) -> Result {
        let name = [b"memfd:".to_vec(), self.read_path(name)?].concat();
        let location = self.kernel.fs.create_unnamed(self.kernel.now(), &name);
        location.inode.owner.set(self.credentials().owner());
        let file = self.kernel.open(location, O_RDWR)?;
        self.add_file(
            file,
            0,
            if flags & MFD_CLOEXEC != 0 {
                O_CLOEXEC
            } else {
                0
            },
        )
    }
}

/// Opens the lower file that has the data of a simulated one.
pub(super) fn open_backing(backing: &dyn Lower) -> Result<Rc<File>> {
    backing
        .open()
        .map(Rc::new)
        .or_else(|error| match error.raw_os_error() {
            Some(errno) => fail(Errno::from_raw(errno)),
            None => super::unsupported(error.to_string()),
        })
}

/// The offset up to which a write needs no new space.
pub(super) fn allocated_len(inode: &Inode) -> u64 {
    match &inode.kind {
        Kind::File(contents) => inode.size().max(contents.borrow().reserved),
        _ => 0,
    }
}

/// Rejects a misaligned `O_DIRECT` read or write. Applies only to files on the simulated disk.
pub(super) fn check_alignment(file: &OpenFile, buffers: &Buffers, offset: u64) -> Result<()> {
    let (Object::Node(node), Buffers::Process(parts)) = (&file.object, buffers) else {
        return Ok(());
    };
    let mut parts = parts.iter().filter(|part| part.len > 0);
    if file.has_flag(O_DIRECT)
        && node.location.inode.volume().is_persistent()
        && parts.any(|part| !(part.address | part.len | offset).is_multiple_of(DIRECT_ALIGNMENT))
    {
        return fail(Errno::EINVAL);
    }
    Ok(())
}

pub(super) fn check_size(len: u64) -> Result<()> {
    match len {
        ..=FILE_BYTES_MAX => Ok(()),
        _ if (len as i64) < 0 => fail(Errno::EINVAL),
        _ => fail(Errno::EFBIG),
    }
}
