//! Open files and directories: reading, writing and syncing, with the faults of the disk.

use super::abi::{self, Dirent, Stat, Statfs, TimeValue, Timespec};
use super::descriptors::{Buffers, Object, OpenFile};
use super::inotify::OpenLink;
use super::task::{Task, Wait};
use super::time::Deadline;
use super::{Event, JobId, Kernel, Result, fail};
use crate::disk::{Backing, Device, Inode, InodeId, Kind, Name, SyncScope, Volume, WHOLE_FILE};
use crate::hooks::Access;
use gamekeeper_runtime::Runtime;
use libc::*;
use nix::errno::Errno;
use std::cell::{Cell, OnceCell, RefCell};
use std::fs::File;
use std::mem::offset_of;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::rc::Rc;

/// `O_DIRECT` needs buffers, lengths and offsets that are multiples of the sector size.
const DIRECT_ALIGNMENT: u64 = 512;
/// The size limit of ext4.
const FILE_BYTES_MAX: u64 = 1 << 44;
const WRITEBACK_INTERVAL_NS: u64 = 5_000_000_000;
const DISK_BYTES: u64 = 100 << 30;

/// An open file, directory or device.
pub(super) struct NodeFile {
    pub(super) inode: Rc<Inode>,
    /// The absolute path at which it was opened.
    pub(super) path: Vec<u8>,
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
}

impl Kernel {
    pub(super) async fn write_back(self: Rc<Self>) {
        loop {
            self.fs.disk.write_back(self.runtime.true_ns());
            self.sleep_ns(WRITEBACK_INTERVAL_NS).await;
        }
    }

    pub(super) fn open_backing(&self, inode: &Inode, backing: &Backing) -> Result<Rc<File>> {
        match backing {
            Backing::Host(path) => self.open_host_file(path),
            Backing::Image(hash) => {
                let image = self.fs.image_of(inode).expect("the file is from an image");
                image
                    .open(hash)
                    .map(Rc::new)
                    .or_else(|error| super::unsupported(error.to_string()))
            }
        }
    }

    fn open_host_file(&self, path: &Path) -> Result<Rc<File>> {
        let file = self
            .fs
            .source()
            .open(path)
            .map_err(|error| error.raw_os_error().map_or(Errno::EIO, Errno::from_raw))?;
        self.machine.record_input(path);
        Ok(Rc::new(file))
    }

    /// Ends the run if another machine communicates through the same inode of a shared volume.
    pub(super) fn claim_channel(&self, inode: InodeId, what: &str) -> Result<()> {
        if self.fs.claim_channel(inode, self.machine.host) {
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
            inode.copy_up(&*self.open_backing(inode, &backing)?)?;
            self.machine.count_write(inode, inode.size());
        }
        Ok(())
    }

    pub(super) fn open_inode(
        &self,
        inode: Rc<Inode>,
        path: Vec<u8>,
        flags: i32,
    ) -> Result<Rc<OpenFile>> {
        if flags & (O_ACCMODE | O_TRUNC) != O_RDONLY {
            self.copy_up(&inode)?;
        }
        let host = match inode.backing() {
            Some(backing) if flags & O_PATH == 0 => Some(self.open_backing(&inode, &backing)?),
            _ => None,
        };
        let (position, has_replaced_contents, listing) = Default::default();
        let node = NodeFile {
            known_failures: Cell::new(inode.failed_syncs()),
            inode,
            path,
            link: OnceCell::new(),
            position,
            host,
            has_replaced_contents,
            listing,
        };
        Ok(OpenFile::new(Object::Node(node), flags))
    }
}

impl Task {
    /// Reads up to `len` bytes at an offset.
    pub(super) fn read_node(&self, node: &NodeFile, at: u64, len: u64) -> Result<Vec<u8>> {
        let data = match (&node.inode.kind, &node.host) {
            _ if (at as i64) < 0 => return fail(Errno::EINVAL),
            (_, Some(host)) if node.inode.backing().is_some() => {
                let mut data = vec![0; len.min(node.inode.size().saturating_sub(at)) as usize];
                host.read_exact_at(&mut data, at).map_err(|_| Errno::EIO)?;
                data
            }
            (Kind::File(contents), _) => {
                let data = contents.borrow().read(at, len);
                if self.kernel.fs.is_on_own_disk(&node.inode) && !data.is_empty() {
                    self.before_read(node, at)?;
                }
                data
            }
            (Kind::Directory(_), _) => return fail(Errno::EISDIR),
            (Kind::Device(Device::ThreadName(id)), _) => {
                let line = self
                    .name_of(&*self.find_thread(*id)?)
                    .into_iter()
                    .chain([b'\n']);
                line.skip(at as usize).take(len as usize).collect()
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
        offset: Option<u64>,
    ) -> Result {
        let inode = &node.inode;
        let machine = &self.kernel.machine;
        if let Kind::Device(Device::ThreadName(id)) = inode.kind {
            self.find_thread(id)?
                .name
                .replace(self.gather(from, 0, 15)?);
        }
        if !matches!(inode.kind, Kind::File(_)) {
            return Ok(from.len());
        }
        if from.len() == 0 {
            return Ok(0);
        }

        let at = if file.has_flag(O_APPEND) {
            inode.size()
        } else {
            offset.unwrap_or(node.position.get())
        };
        self.before_write(file, node, from, at).await;
        check_size(at.saturating_add(from.len()))?;
        check_alignment(file, from, at)?;
        let len = if self.kernel.fs.is_on_own_disk(inode) {
            machine.admit_write(at, from.len(), allocated_len(inode).saturating_sub(at))?
        } else {
            from.len()
        };
        let data = self.gather(from, 0, len)?;
        if let Some(lines) = (machine.shared.options.output_in_write)(&data) {
            machine.report(Event::Output {
                job: JobId::Main,
                lines,
            });
        }
        self.kernel.fs().write(inode, at, data);
        machine.count_write(inode, len);
        node.notify(IN_MODIFY);
        if offset.is_none() {
            node.position.set(at + len);
        }
        // `O_SYNC` includes this bit.
        if file.has_flag(O_DSYNC) {
            let is_data_only = file.flags.get() & O_SYNC != O_SYNC;
            self.sync_node(node, at..at + len, is_data_only).await?;
        }
        Ok(len)
    }

    pub(super) async fn sync(&self, scope: SyncScope) -> Result {
        let inode = scope.inode();
        let kernel = &self.kernel;
        let machine = &self.kernel.machine;
        let is_of_file = inode.is_some_and(|inode| !inode.is_directory());
        let access = Access::Sync { is_of_file };
        match inode {
            Some(inode) if !kernel.fs.is_on_own_disk(inode) => return Ok(0),
            Some(inode) => self.before_change(inode, access).await,
            None => self.before_full_sync().await,
        }
        let disk = &kernel.fs.disk;
        let sync = disk.begin_sync(scope.clone(), kernel.runtime.true_ns());
        self.announce_sync(inode.map(Rc::as_ref), access);
        let done_ns = kernel.runtime.now().mono.0 + machine.sample_sync_latency_ns();
        let _ = self
            .wait(Wait::Uninterruptible, Deadline::Monotonic(done_ns), || {
                fail::<()>(Errno::EAGAIN)
            })
            .await;
        let responds = || {
            if machine.holds_syncs() {
                fail(Errno::EAGAIN)
            } else {
                Ok(())
            }
        };
        self.wait(Wait::Uninterruptible, Deadline::Never, responds)
            .await?;
        if is_of_file && std::mem::take(&mut machine.disk_faults().fails_next_sync) {
            disk.fail_sync(sync);
            machine.note_disk_fault();
            return fail(Errno::EIO);
        }
        disk.finish_sync(sync);
        Ok(0)
    }

    pub(super) async fn sys_fsync(&self, fd: i32, is_data_only: bool) -> Result {
        let file = self.file_for_io(fd)?;
        let inode = &file.node()?.inode;
        if matches!(inode.kind, Kind::Device(_)) {
            return fail(Errno::EINVAL);
        }
        self.sync_node(file.node()?, WHOLE_FILE, is_data_only).await
    }

    /// Syncs an open file. A failure is reported once to every open file description, because it may
    /// have dropped the writes of any (`file_check_and_advance_wb_err`).
    async fn sync_node(&self, node: &NodeFile, bytes: Range<u64>, is_data_only: bool) -> Result {
        let inode = node.inode.clone();
        let synced = self
            .sync(SyncScope::Inode {
                inode,
                bytes,
                is_data_only,
            })
            .await;
        let failures = node.inode.failed_syncs();
        if node.known_failures.replace(failures) < failures {
            return fail(Errno::EIO);
        }
        synced
    }

    /// Guarantees nothing, because the call neither commits the journal nor flushes the disk's cache.
    /// The current contents of mapped pages become a state that a power cut can leave.
    pub(super) fn sys_sync_file_range(&self, fd: i32) -> Result {
        if let Ok(node) = self.file(fd)?.node() {
            self.log_call_on(&node.inode);
            self.kernel.fs().notice_mapped_writes(&node.inode);
        }
        Ok(0)
    }

    pub(super) fn sys_lseek(&self, fd: i32, offset: i64, whence: i32) -> Result {
        let file = self.file_for_io(fd)?;
        let node = file.node().or(fail(Errno::ESPIPE))?;
        let size = node.inode.size();
        let position = match whence {
            _ if matches!(node.inode.kind, Kind::Device(Device::Null | Device::Zero)) => Some(0),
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

    pub(super) async fn resize(&self, inode: &Inode, len: u64) -> Result {
        match inode.kind {
            Kind::Directory(_) => return fail(Errno::EISDIR),
            _ if self.kernel.fs.is_read_only(inode) => return fail(Errno::EROFS),
            Kind::File(_) => check_size(len)?,
            _ => return fail(Errno::EINVAL),
        }
        self.before_change(inode, Access::Metadata).await;
        self.kernel.fs().resize(inode, len);
        Ok(0)
    }

    pub(super) async fn truncate_open(&self, node: &NodeFile, len: u64) -> Result {
        let is_replaced = len == 0 && node.inode.size() > 0;
        node.has_replaced_contents
            .update(|before| before || is_replaced);
        self.resize(&node.inode, len).await?;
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
        let inode = &file.node()?.inode;
        let end = offset.saturating_add(len);
        match mode {
            _ if !file.is_writable() => fail(Errno::EBADF),
            _ if len == 0 => fail(Errno::EINVAL),
            _ if !matches!(inode.kind, Kind::File(_)) => fail(Errno::ENODEV),
            0 | FALLOC_FL_KEEP_SIZE => {
                check_size(end)?;
                self.before_change(inode, Access::Allocation).await;
                if self.kernel.fs.is_on_own_disk(inode) {
                    self.kernel
                        .machine
                        .allocate(end.saturating_sub(allocated_len(inode)))?;
                }
                self.kernel.fs().allocate(inode, end, mode != 0);
                file.node()?.notify(IN_MODIFY);
                Ok(0)
            }
            // Behave like a file system that cannot punch holes.
            _ => self.reject(format!("fallocate({mode:#x})"), Errno::EOPNOTSUPP),
        }
    }

    /// `getdents64`.
    pub(super) fn sys_getdents(&self, fd: i32, address: u64, capacity: u32) -> Result {
        let file = self.file(fd)?;
        let node = file.node().or(fail(Errno::ENOTDIR))?;
        if node.position.get() == 0 {
            node.listing.replace(self.kernel.fs.list(&node.inode)?);
        }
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
        self.write_bytes(address, &records)?;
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
            Object::Node(node) => return self.write_status(address, &node.inode),
            Object::Pipe(end) => match end.pipe.fifo.get() {
                Some(inode) => return self.write_status(address, inode),
                None => (S_IFIFO | 0o600, end.pipe.number),
            },
            Object::Output(_) => (S_IFIFO | 0o600, fd as u64 + 1),
            Object::Socket(socket) => (S_IFSOCK | 0o777, socket.incoming.number),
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
    pub(super) fn write_status(&self, address: u64, inode: &Inode) -> Result {
        let (volume, number) = inode.id;
        let owner = if self.kernel.is_container() || volume == Volume::Host {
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
        self.kernel.fs().notice_mapped_writes(inode);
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

    /// Writes a `struct statfs`.
    pub(super) fn write_volume_status(&self, address: u64, inode: &Inode) -> Result {
        let volume = inode.volume();
        let (kind, free_bytes) = match volume {
            Volume::Memory => (TMPFS_MAGIC, None),
            _ if self.kernel.fs.is_on_own_disk(inode) => (
                EXT4_SUPER_MAGIC,
                self.kernel.machine.disk_faults().spare_bytes,
            ),
            Volume::Host | Volume::Disk | Volume::Shared(_) => (EXT4_SUPER_MAGIC, None),
        };
        if free_bytes.is_some() {
            self.kernel.machine.note_disk_fault();
        }
        let blocks = DISK_BYTES / 4096;
        let free = free_bytes.unwrap_or(DISK_BYTES / 10 * 9) / 4096;
        let status = Statfs {
            kind,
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

    pub(super) fn sys_memfd_create(&self, flags: u32) -> Result {
        let inode = self.kernel.fs().inode(Volume::Memory, Kind::file(), 0o777);
        inode.owner.set(self.credentials().owner());
        let file = self
            .kernel
            .open_inode(inode, b"/memfd: (deleted)".to_vec(), O_RDWR)?;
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
        && node.inode.volume().is_persistent()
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
