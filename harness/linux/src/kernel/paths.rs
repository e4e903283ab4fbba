//! The calls that take a path.

use super::abi::{TimeValue, Timespec};
use super::credentials::{Credentials, optional_id};
use super::descriptors::{Object, OpenFile, Output};
use super::pipe::PipeEnd;
use super::process::Process;
use super::task::Task;
use super::{Event, Result, USER, check_flags, fail, unimplemented, unsupported};
use crate::disk::{Device, Entry, Inode, Kind, without_trailing_slash};
use crate::hooks::Access;
use libc::*;
use nix::errno::Errno;
use std::rc::Rc;

/// The kernel sets this flag on every file that a 64-bit process opens. libc defines it as 0.
const LARGE_FILE: i32 = 0o100_000;
/// Limits the depth of the tree, which is traversed recursively.
const DEPTH_MAX: usize = 1024;

/// The arguments that name a file: the address of a path, and the descriptor of the directory to
/// which a relative path refers.
#[derive(Clone, Copy)]
pub(super) struct At {
    pub(super) directory: i32,
    pub(super) path: u64,
}

impl At {
    pub(super) fn new(directory: u64, path: u64) -> At {
        At {
            directory: directory as i32,
            path,
        }
    }

    /// A path that is relative to the working directory.
    pub(super) fn cwd(path: u64) -> At {
        At {
            directory: AT_FDCWD,
            path,
        }
    }

    /// The open file itself. This needs the flag `AT_EMPTY_PATH`.
    pub(super) fn descriptor(fd: u64) -> At {
        At::new(fd, 0)
    }
}

impl Task {
    fn start_of(&self, directory: i32) -> Result<Rc<Inode>> {
        if directory == AT_FDCWD {
            return Ok(self.process.state.borrow().directory.clone());
        }
        Ok(self
            .file(directory)?
            .node()
            .or(fail(Errno::ENOTDIR))?
            .inode
            .clone())
    }

    pub(super) fn resolve_path(&self, directory: i32, path: &[u8], follows: bool) -> Result<Entry> {
        if let Some((fd, rest)) = below_descriptor(path) {
            return self.resolve_path(fd, &[b".", rest].concat(), follows);
        }
        self.refresh_proc(path);
        let start = self.start_of(if path.starts_with(b"/") {
            AT_FDCWD
        } else {
            directory
        })?;
        if let Some(absolute) = path_in_proc(&start, path) {
            return self.resolve_path(AT_FDCWD, &absolute, follows);
        }
        if follows && self.kernel.is_container() {
            self.refresh_link_target(&start, path);
        }
        let entry = self.kernel.fs.resolve(&start, path, follows);
        if matches!(entry, Err(Errno::ENOENT) | Ok(Entry { inode: None, .. }))
            && let Some(file) = unimplemented::system_file(path, |id| self.find_thread(id).is_ok())
        {
            self.note_unimplemented(file);
        }
        let mut entry = entry?;
        if follows
            && let Some(inode) = &entry.inode
            && let Some((_, file)) = self.linked_descriptor(inode)?
            && let Object::Node(node) = &file.object
        {
            entry.inode = Some(node.inode.clone());
        }
        Ok(entry)
    }

    /// Returns the descriptor and the open file to which an inode such as `/dev/stdout` refers.
    fn linked_descriptor(&self, inode: &Inode) -> Result<Option<(i32, Rc<OpenFile>)>> {
        match inode.kind {
            Kind::Device(Device::Descriptor(fd)) => Ok(Some((fd, self.file(fd)?))),
            Kind::Device(Device::DescriptorOf { process, fd }) => {
                let process = self.kernel.process(process)?;
                let descriptors = process.descriptors.borrow();
                let descriptor = descriptors.get(&fd).ok_or(Errno::ENOENT)?;
                Ok(Some((fd, descriptor.file.clone())))
            }
            _ => Ok(None),
        }
    }

    fn resolve(&self, at: At, follows: bool) -> Result<Entry> {
        self.resolve_path(at.directory, &self.read_path(at.path)?, follows)
    }

    /// True if the call refers to the descriptor itself.
    pub(super) fn is_descriptor(&self, at: At, flags: i32) -> Result<bool> {
        Ok(flags & AT_EMPTY_PATH != 0 && (at.path == 0 || self.read_path(at.path)?.is_empty()))
    }

    /// Resolves a path according to `AT_SYMLINK_NOFOLLOW` and `AT_EMPTY_PATH`.
    pub(super) fn resolve_with(&self, at: At, flags: i32) -> Result<Entry> {
        if !self.is_descriptor(at, flags)? {
            return self.resolve(at, flags & AT_SYMLINK_NOFOLLOW == 0);
        }
        let inode = self.start_of(at.directory)?;
        Ok(Entry {
            parent: inode.clone(),
            name: b".".to_vec(),
            inode: Some(inode),
        })
    }

    pub(super) fn inode_at(&self, at: At, flags: i32) -> Result<Rc<Inode>> {
        Ok(self.resolve_with(at, flags)?.existing()?)
    }

    /// Resolves a path without following a symbolic link in its last component, even if the path
    /// has a trailing slash. Also returns whether the path has a trailing slash.
    fn resolve_last(&self, at: At) -> Result<(Entry, bool)> {
        let path = self.read_path(at.path)?;
        let len = path
            .iter()
            .rposition(|byte| *byte != b'/')
            .map_or(path.len(), |last| last + 1);
        Ok((
            self.resolve_path(at.directory, &path[..len], false)?,
            len < path.len(),
        ))
    }

    /// Like `resolve_last`, for an entry that is about to be changed.
    async fn entry_to_change(&self, at: At, access: Access) -> Result<(Entry, bool)> {
        self.before_entry_change(&self.resolve_last(at)?.0, access)
            .await;
        // Resolve the path again, because other threads may have changed it during the wait.
        self.resolve_last(at)
    }

    /// Resolves the path at which something other than a directory is about to be created.
    async fn entry_for_file(&self, at: At) -> Result<Entry> {
        match self.entry_to_change(at, Access::Allocation).await? {
            (Entry { inode: None, .. }, true) => fail(Errno::ENOENT),
            (entry, _) => Ok(entry),
        }
    }

    pub(super) fn create(&self, entry: &Entry, kind: Kind, mode: u32) -> Result<Rc<Inode>> {
        if entry.inode.is_none() && self.kernel.fs.is_on_own_disk(&entry.parent) {
            self.log_call_on(&entry.parent);
            self.kernel.machine.allocate(1)?;
        }
        let created =
            self.kernel
                .fs()
                .create(entry, kind, mode & !self.process.state.borrow().umask);
        let inode = created.inspect_err(|errno| self.explain_read_only(entry, *errno))?;
        self.kernel.notifier.report_creation(entry, &inode);
        Ok(inode)
    }

    /// Logs an attempt to change the real machine's files, because many programs do not say which
    /// path an error refers to.
    fn explain_read_only(&self, entry: &Entry, errno: Errno) {
        if errno == Errno::EROFS {
            let process = self.describe();
            let path = entry.path();
            let path = path.escape_ascii();
            let why = if self.kernel.is_container() {
                "is mounted read-only"
            } else {
                "is not in a `data` directory"
            };
            let text = format_args!("{process} cannot change `{path}`, which {why}");
            self.kernel.machine.log(text);
        }
    }

    pub(super) async fn sys_openat(&self, at: At, flags: i32, mode: u32) -> Result {
        let flags = match flags & O_PATH {
            0 => flags | LARGE_FILE,
            _ => flags & (O_PATH | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC),
        };
        // Check for a free descriptor first, so that a call that fails for lack of one does not
        // create or truncate a file.
        self.free_descriptor(0)?;
        let has = |flag: i32| flags & flag == flag;
        if has(O_TMPFILE) {
            return self.reject("open(O_TMPFILE)", Errno::EOPNOTSUPP);
        }
        let follows = !has(O_NOFOLLOW) && !has(O_CREAT | O_EXCL);
        let mut entry = self.resolve(at, follows)?;
        if entry.inode.is_none() && has(O_CREAT) {
            self.before_entry_change(&entry, Access::Allocation).await;
            entry = self.resolve(at, follows)?;
        }
        let file = match &entry.inode {
            None if has(O_CREAT) && self.read_path(at.path)?.ends_with(b"/") => {
                return fail(Errno::EISDIR);
            }
            None if has(O_CREAT) => {
                let inode = self.create(&entry, Kind::file(), mode)?;
                self.kernel.open_inode(inode, entry.path(), flags)?
            }
            None => return fail(Errno::ENOENT),
            Some(_) if has(O_CREAT | O_EXCL) => return fail(Errno::EEXIST),
            Some(inode) => self.open_existing(&entry, inode.clone(), flags).await?,
        };
        self.kernel.notifier.report_open(&entry, &file);
        self.add_file(file, 0, flags)
    }

    async fn open_existing(
        &self,
        entry: &Entry,
        inode: Rc<Inode>,
        flags: i32,
    ) -> Result<Rc<OpenFile>> {
        if let Some((_, file)) = self.linked_descriptor(&inode)? {
            return match &file.object {
                Object::Node(_) => fail(Errno::ELOOP),
                Object::Pipe(end) => Ok(PipeEnd::open(&end.pipe, flags)),
                _ => Ok(file),
            };
        }
        let wanted = match flags & O_ACCMODE {
            O_RDONLY if flags & O_TRUNC == 0 => R_OK,
            O_WRONLY => W_OK,
            _ => R_OK | W_OK,
        };
        match inode.kind {
            _ if flags & O_DIRECTORY != 0 && !inode.is_directory() => return fail(Errno::ENOTDIR),
            _ if flags & O_PATH != 0 => return self.kernel.open_inode(inode, entry.path(), flags),
            Kind::Directory(_) if wanted != R_OK || flags & O_CREAT != 0 => {
                return fail(Errno::EISDIR);
            }
            Kind::Symlink(_) => return fail(Errno::ELOOP),
            Kind::Socket => return fail(Errno::ENXIO),
            Kind::Fifo => {
                self.kernel.fs.check_permission(&inode, wanted)?;
                return self.open_fifo(&inode, flags).await;
            }
            Kind::Device(Device::Assertions) => {
                return Ok(OpenFile::new(
                    Object::Output(Output::new(Event::Assertions)),
                    flags,
                ));
            }
            _ => self
                .check_access(&inode, wanted)
                .inspect_err(|errno| self.explain_read_only(entry, *errno))?,
        }
        let file = self.kernel.open_inode(inode.clone(), entry.path(), flags)?;
        if flags & O_TRUNC != 0 && matches!(inode.kind, Kind::File(_)) {
            self.truncate_open(file.node()?, 0).await?;
        }
        Ok(file)
    }

    /// Checks that a file can be opened. A running executable cannot be written.
    pub(super) fn check_access(
        &self,
        inode: &Inode,
        wanted: i32,
    ) -> std::result::Result<(), Errno> {
        self.kernel.fs.check_permission(inode, wanted)?;
        let runs =
            |it: &Process| it.status.get().is_none() && it.state.borrow().program == inode.id;
        if wanted & W_OK != 0 && !self.kernel.processes_where(runs).is_empty() {
            return Err(Errno::ETXTBSY);
        }
        Ok(())
    }

    pub(super) async fn sys_truncate(&self, at: At, len: u64) -> Result {
        let inode = self.inode_at(at, 0)?;
        if !inode.is_directory() {
            self.check_access(&inode, W_OK)?;
            self.kernel.copy_up(&inode)?;
        }
        self.resize(&inode, len).await?;
        self.notify_at(at, 0, IN_MODIFY);
        Ok(0)
    }

    pub(super) fn sys_fstatat(&self, at: At, address: u64, flags: i32) -> Result {
        check_flags(
            flags,
            AT_SYMLINK_NOFOLLOW | AT_EMPTY_PATH | AT_NO_AUTOMOUNT | AT_STATX_SYNC_TYPE,
        )?;
        if at.directory != AT_FDCWD && self.is_descriptor(at, flags)? {
            return self.sys_fstat(at.directory, address);
        }
        let inode = self.inode_at(at, flags)?;
        if flags & AT_SYMLINK_NOFOLLOW == 0
            && let Some((fd, file)) = self.linked_descriptor(&inode)?
        {
            return self.write_file_status(address, &file, fd);
        }
        self.write_status(address, &inode)
    }

    pub(super) fn sys_faccessat(&self, at: At, wanted: i32, flags: i32) -> Result {
        check_flags(wanted, R_OK | W_OK | X_OK)?;
        if flags & AT_EACCESS == 0 {
            self.act_as(Credentials::real_caller);
        }
        let check = |inode: Rc<Inode>| Ok(self.kernel.fs.check_permission(&inode, wanted)?);
        let result = self.inode_at(at, flags).and_then(check);
        self.act_as(Credentials::caller);
        result.map(|()| 0)
    }

    pub(super) fn sys_readlinkat(&self, at: At, address: u64, capacity: u64) -> Result {
        if capacity as i32 <= 0 {
            return fail(Errno::EINVAL);
        }
        let inode = self.resolve(at, false)?.existing()?;
        let mut target = match &inode.kind {
            Kind::Symlink(target) => target.clone(),
            _ if let Some((fd, file)) =
                self.linked_descriptor(&inode).or(fail(Errno::ENOENT))? =>
            {
                match &file.object {
                    Object::Node(node) => node.path.clone(),
                    Object::Pipe(end) => format!("pipe:[{}]", end.pipe.number).into_bytes(),
                    Object::Output(_) => format!("pipe:[{}]", fd + 1).into_bytes(),
                    Object::Socket(socket) => {
                        format!("socket:[{}]", socket.incoming.number).into_bytes()
                    }
                    Object::Inotify(_) => b"anon_inode:inotify".to_vec(),
                    _ => b"anon_inode:[unknown]".to_vec(),
                }
            }
            _ => return fail(Errno::EINVAL),
        };
        target.truncate(capacity as usize);
        self.write_bytes(address, &target)?;
        self.decode_buffer(address, &target);
        Ok(target.len() as u64)
    }

    pub(super) async fn sys_mkdirat(&self, at: At, mode: u32) -> Result {
        let (entry, _) = self.entry_to_change(at, Access::Allocation).await?;
        check_depth(&entry.parent, 1)?;
        self.create(&entry, Kind::directory(), mode & 0o1777)
            .map(|_| 0)
    }

    pub(super) async fn sys_mknodat(&self, at: At, mode: u32) -> Result {
        let kind = match mode & S_IFMT {
            0 | S_IFREG => Kind::file(),
            S_IFIFO => Kind::Fifo,
            S_IFSOCK => Kind::Socket,
            _ => return fail(Errno::EPERM),
        };
        self.create(&self.entry_for_file(at).await?, kind, mode)
            .map(|_| 0)
    }

    pub(super) async fn sys_symlinkat(&self, target: u64, at: At) -> Result {
        let target = self.read_path(target)?;
        if target.is_empty() {
            return fail(Errno::ENOENT);
        }
        self.create(&self.entry_for_file(at).await?, Kind::Symlink(target), 0)?
            .permissions
            .set(0o777);
        Ok(0)
    }

    pub(super) async fn sys_linkat(&self, from: At, to: At, flags: i32) -> Result {
        let inode = self
            .resolve(from, flags & AT_SYMLINK_FOLLOW != 0)?
            .existing()?;
        if inode.is_directory() {
            return fail(Errno::EPERM);
        }
        let entry = self.entry_for_file(to).await?;
        if inode.links.get() == 0 {
            return fail(Errno::ENOENT);
        }
        self.kernel.fs().link(&entry, &inode)?;
        self.kernel.notifier.report_creation(&entry, &inode);
        Ok(0)
    }

    pub(super) async fn sys_unlinkat(&self, at: At, flags: i32) -> Result {
        check_flags(flags, AT_REMOVEDIR)?;
        let (entry, has_slash) = self.entry_to_change(at, Access::Metadata).await?;
        match &entry.name[..] {
            b"." | b".." if flags == 0 => return fail(Errno::EISDIR),
            b".." => return fail(Errno::ENOTEMPTY),
            _ if has_slash && !entry.existing()?.is_directory() => return fail(Errno::ENOTDIR),
            _ => {}
        }
        let removed = self.kernel.fs().remove(&entry, flags & AT_REMOVEDIR != 0);
        removed.inspect_err(|errno| self.explain_read_only(&entry, *errno))?;
        self.kernel.notifier.report_removal(&entry);
        Ok(0)
    }

    pub(super) async fn sys_renameat(&self, from: At, to: At, flags: u32) -> Result {
        let (to, to_has_slash) = self.entry_to_change(to, Access::Metadata).await?;
        let (from, from_has_slash) = self.resolve_last(from)?;
        if [&from, &to]
            .iter()
            .any(|entry| matches!(&entry.name[..], b"." | b".."))
        {
            return fail(Errno::EBUSY);
        }
        if !from.existing()?.is_directory() && (from_has_slash || to_has_slash) {
            return fail(Errno::ENOTDIR);
        }
        check_depth(&to.parent, from.existing()?.height())?;
        match flags {
            RENAME_NOREPLACE if to.inode.is_some() => return fail(Errno::EEXIST),
            0 | RENAME_NOREPLACE => self.kernel.fs().rename(&from, &to)?,
            // Behave like a file system that cannot exchange two files.
            RENAME_EXCHANGE => return self.reject("renameat2(RENAME_EXCHANGE)", Errno::EINVAL),
            _ => return fail(Errno::EINVAL),
        }
        self.kernel.notifier.report_rename(&from, &to);
        Ok(0)
    }

    /// Returns an inode whose metadata is about to be changed.
    fn own_inode(&self, at: At, flags: i32) -> Result<Rc<Inode>> {
        let inode = self.inode_at(at, flags)?;
        if self.kernel.fs.is_read_only(&inode) {
            fail(Errno::EROFS)
        } else {
            self.kernel.fs().notice_mapped_writes(&inode);
            inode.changed_ns.set(self.kernel.wall_ns());
            Ok(inode)
        }
    }

    pub(super) fn sys_fchmodat(&self, at: At, mode: u32, flags: i32) -> Result {
        let inode = self.own_inode(at, flags)?;
        self.kernel.fs.change_mode(&inode, mode)?;
        self.notify_at(at, flags, IN_ATTRIB);
        Ok(0)
    }

    /// Without an image, rejects any change, because the only user is unprivileged.
    pub(super) fn sys_fchownat(&self, at: At, user: u32, group: u32, flags: i32) -> Result {
        let inode = self.own_inode(at, flags)?;
        let is_kept = |id| matches!(id, USER | u32::MAX);
        match &*self.kernel.fs.caller.borrow() {
            Some(caller) => inode.change_owner(caller, optional_id(user), optional_id(group))?,
            None if is_kept(user) && is_kept(group) => {}
            None => return fail(Errno::EPERM),
        }
        self.notify_at(at, flags, IN_ATTRIB);
        Ok(0)
    }

    /// Sets the times of access and modification from an array of two `T`.
    pub(super) fn sys_utimensat<T: TimeValue + Into<Timespec>>(
        &self,
        at: At,
        times: u64,
        flags: i32,
    ) -> Result {
        let flags = if at.path == 0 { AT_EMPTY_PATH } else { flags };
        let inode = self.own_inode(at, flags)?;
        if let Err(errno) = self.kernel.fs.check_owner(&inode) {
            // Write permission suffices to set both times to the present.
            let is_now = |time: T| time.into().nanoseconds == UTIME_NOW as u64;
            if times != 0 && !self.read::<[T; 2]>(times)?.into_iter().all(is_now) {
                return fail(errno);
            }
            self.kernel.fs.check_permission(&inode, W_OK)?;
        }
        let mut mask = 0;
        for (time, offset, event) in [
            (&inode.accessed_ns, 0, IN_ACCESS),
            (&inode.modified_ns, size_of::<T>(), IN_MODIFY),
        ] {
            let given = (times != 0).then(|| self.read::<T>(times.wrapping_add(offset as u64)));
            time.set(match given.transpose()?.map(T::into) {
                Some(given) if given.nanoseconds == UTIME_OMIT as u64 => continue,
                Some(given) if given.nanoseconds != UTIME_NOW as u64 => given.to_ns()?,
                _ => self.kernel.wall_ns(),
            });
            // Linux reports a change of both times as `IN_ATTRIB`.
            mask = if mask == 0 { event } else { IN_ATTRIB };
        }
        self.notify_at(at, flags, mask);
        Ok(0)
    }

    pub(super) fn sys_chdir(&self, at: At, flags: i32) -> Result {
        let inode = self.inode_at(at, flags)?;
        if !inode.is_directory() {
            return fail(Errno::ENOTDIR);
        }
        self.kernel.fs.check_permission(&inode, X_OK)?;
        self.process.state.borrow_mut().directory = inode;
        Ok(0)
    }

    pub(super) fn sys_getcwd(&self, address: u64, capacity: u64) -> Result {
        let directory = self.start_of(AT_FDCWD)?;
        if directory.links.get() == 0 {
            return fail(Errno::ENOENT);
        }
        let mut path = without_trailing_slash(directory.directory_path());
        path.push(0);
        if path.len() as u64 > capacity {
            return fail(Errno::ERANGE);
        }
        self.write_bytes(address, &path)?;
        Ok(path.len() as u64)
    }
}

/// Makes a relative path absolute if `start` is in `/proc` or `/sys`. Their files are generated or
/// reported as unimplemented based on their absolute path.
fn path_in_proc(start: &Inode, path: &[u8]) -> Option<Vec<u8>> {
    if start.volume().is_persistent() || !path.first()?.is_ascii_alphanumeric() {
        return None;
    }
    let directory = start.directory_path();
    (directory.starts_with(b"/proc/") || directory.starts_with(b"/sys/"))
        .then(|| [&directory, path].concat())
}

/// Splits a path such as `/proc/self/fd/3/name` into the descriptor and `/name`.
fn below_descriptor(path: &[u8]) -> Option<(i32, &[u8])> {
    let path = path
        .strip_prefix(b"/proc/self/fd/")
        .or(path.strip_prefix(b"/dev/fd/"))?;
    let (fd, rest) = path.split_at(path.iter().position(|byte| *byte == b'/')?);
    Some((std::str::from_utf8(fd).ok()?.parse().ok()?, rest))
}

/// Ends the run if `height` levels of directories below `parent` make the tree too deep.
fn check_depth(parent: &Rc<Inode>, height: usize) -> Result<()> {
    if height > 0 && parent.depth() + height > DEPTH_MAX {
        return unsupported(format!("directories are nested more than {DEPTH_MAX} deep"));
    }
    Ok(())
}
