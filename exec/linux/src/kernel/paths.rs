//! The calls that take a path.

use super::abi::{TimeValue, Timespec};
use super::credentials::{Credentials, optional_id};
use super::descriptors::{Object, OpenFile, Output};
use super::hooks::{Access, FaultPoint};
use super::pipe::PipeEnd;
use super::process::Process;
use super::task::Task;
use super::{Event, Result, USER, check_flags, fail, unsupported};
use crate::disk::{Device, Inode, Kind, Storage};
use crate::vfs::{Caller, Context, Entry, Last, Location};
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
    /// `None` for a call such as `fchmod`, which takes only a descriptor.
    pub(super) path: Option<u64>,
}

impl At {
    pub(super) fn new(directory: u64, path: u64) -> At {
        At {
            directory: directory as i32,
            path: Some(path),
        }
    }

    /// A path that is relative to the working directory.
    pub(super) fn cwd(path: u64) -> At {
        At {
            directory: AT_FDCWD,
            path: Some(path),
        }
    }

    /// The open file itself.
    pub(super) fn descriptor(fd: u64) -> At {
        At {
            directory: fd as i32,
            path: None,
        }
    }
}

impl Task {
    /// The context of a file system operation that this thread performs now.
    pub(super) fn context(&self) -> Context<'_> {
        self.context_as(Credentials::caller)
    }

    fn context_as(&self, identity: fn(&Credentials) -> Caller) -> Context<'_> {
        Context {
            caller: self
                .kernel
                .is_container()
                .then(|| identity(&self.thread.credentials.borrow())),
            root: Some(self.root()),
            now: self.kernel.now(),
            generator: Some(self),
        }
    }

    /// The root directory of the process.
    pub(super) fn root(&self) -> Location {
        self.process.state.borrow().root.clone()
    }

    fn start_of(&self, directory: i32) -> Result<Location> {
        if directory == AT_FDCWD {
            return Ok(self.process.state.borrow().directory.clone());
        }
        self.location_of(directory)
    }

    fn location_of(&self, fd: i32) -> Result<Location> {
        Ok(self.file(fd)?.location().ok_or(Errno::ENOTDIR)?.clone())
    }

    pub(super) fn resolve_path(
        &self,
        context: &Context,
        directory: i32,
        path: &[u8],
        last: Last,
    ) -> Result<Entry> {
        let fs = &self.kernel.fs;
        // Only a relative path needs a valid descriptor (`path_init`).
        let start = match path {
            [] | [b'/', ..] => &self.root(),
            _ => &self.start_of(directory)?,
        };
        // Every Linux has pseudo-terminals, so a program that opens one relies on it.
        if matches!(path, b"/dev/ptmx" | b"/dev/pts/ptmx")
            && *start == fs.root
            && [SYS_open, SYS_openat].contains(&(self.call.get() as i64))
        {
            return unsupported("pseudo-terminals are not simulated");
        }
        let entry = fs.resolve(context, start, path, last);
        self.note_lookup(path, entry.as_ref().is_ok_and(|it| it.target.is_some()));
        Ok(entry?)
    }

    /// Reads the path of a call that has one.
    pub(super) fn path_of(&self, at: At) -> Result<Vec<u8>> {
        self.read_path(at.path.expect("the call takes a path"))
    }

    fn resolve(&self, at: At, last: Last) -> Result<Entry> {
        self.resolve_path(&self.context(), at.directory, &self.path_of(at)?, last)
    }

    /// Finds an existing file, according to `AT_SYMLINK_NOFOLLOW` and `AT_EMPTY_PATH`.
    pub(super) fn locate(&self, at: At, flags: i32) -> Result<Location> {
        self.locate_as(&self.context(), at, flags)
    }

    fn locate_as(&self, context: &Context, at: At, flags: i32) -> Result<Location> {
        let Some(address) = at.path else {
            return self.location_of(at.directory);
        };
        let path = self.read_path(address)?;
        if path.is_empty() && flags & AT_EMPTY_PATH != 0 {
            return self.start_of(at.directory);
        }
        let last = if flags & AT_SYMLINK_NOFOLLOW == 0 {
            Last::Follow
        } else {
            Last::NoFollow
        };
        Ok(self
            .resolve_path(context, at.directory, &path, last)?
            .into_existing()?)
    }

    /// Resolves an entry that is about to be changed.
    async fn entry_to_change(&self, at: At, access: Access) -> Result<Entry> {
        self.before_entry_change(&self.resolve(at, Last::Name)?, access)
            .await;
        // Resolve the path again, because other threads may have changed it during the wait.
        self.resolve(at, Last::Name)
    }

    pub(super) fn create(&self, entry: &Entry, kind: Kind, mode: u32) -> Result<Location> {
        let parent = &entry.parent;
        if entry.target.is_none() && parent.storage().has_faults() && !parent.mount.is_read_only {
            self.log_call_on(parent);
            self.kernel.machine.allocate(1)?;
        }
        let mode = mode & !self.process.state.borrow().umask;
        let created = self.kernel.fs.create(&self.context(), entry, kind, mode);
        let file = created.inspect_err(|errno| self.explain_read_only(entry, *errno))?;
        self.kernel.notifier.report_creation(entry, &file.inode);
        Ok(file)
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
            return self.open_temporary(at, flags, mode).await;
        }
        let follows = !has(O_NOFOLLOW) && !has(O_CREAT | O_EXCL);
        let last = if has(O_CREAT) {
            Last::Create { follows }
        } else if follows {
            Last::Follow
        } else {
            Last::NoFollow
        };
        let mut entry = self.resolve(at, last)?;
        if entry.target.is_none() && has(O_CREAT) {
            self.before_entry_change(&entry, Access::Allocation).await;
            entry = self.resolve(at, last)?;
        }
        let file = match &entry.target {
            None if has(O_CREAT) => self
                .kernel
                .open(self.create(&entry, Kind::file(), mode)?, flags)?,
            None => return fail(Errno::ENOENT),
            Some(_) if has(O_CREAT | O_EXCL) => return fail(Errno::EEXIST),
            Some(_) => self.open_existing(&entry, flags).await?,
        };
        self.kernel.notifier.report_open(&entry, &file);
        self.add_file(file, 0, flags)
    }

    /// Opens a new file without a name in the directory `at`, for `O_TMPFILE`.
    async fn open_temporary(&self, at: At, flags: i32, mode: u32) -> Result {
        if flags & O_CREAT != 0 || flags & O_ACCMODE == O_RDONLY {
            return fail(Errno::EINVAL);
        }
        let last = if flags & O_NOFOLLOW == 0 {
            Last::Follow
        } else {
            Last::NoFollow
        };
        let entry = self.resolve(at, last)?;
        let directory = entry.existing()?;
        directory.inode.directory()?;
        directory
            .check_writable()
            .inspect_err(|errno| self.explain_read_only(&entry, *errno))?;
        self.before_change(directory, Access::Allocation).await;
        if directory.storage().has_faults() {
            self.kernel.machine.allocate(1)?;
        }
        let mode = mode & !self.process.state.borrow().umask;
        let location = self
            .kernel
            .fs
            .create_temporary(&self.context(), directory, mode)?;
        location.inode.is_linkable.set(flags & O_EXCL == 0);
        let file = self.kernel.open(location, flags & !O_TRUNC)?;
        self.kernel.notifier.report_open(&entry, &file);
        self.add_file(file, 0, flags)
    }

    async fn open_existing(&self, entry: &Entry, flags: i32) -> Result<Rc<OpenFile>> {
        let location = entry.existing()?;
        let inode = &location.inode;
        let wanted = match flags & O_ACCMODE {
            O_RDONLY if flags & O_TRUNC == 0 => R_OK,
            O_WRONLY => W_OK,
            _ => R_OK | W_OK,
        };
        match inode.kind {
            _ if flags & O_DIRECTORY != 0 && !inode.is_directory() => return fail(Errno::ENOTDIR),
            Kind::MagicLink
                if flags & O_NOFOLLOW == 0
                    && let Some((_, file)) = self.linked_descriptor(inode)? =>
            {
                return match &file.object {
                    Object::Pipe(end) => Ok(PipeEnd::open(&end.pipe, flags)),
                    Object::Output(_) => Ok(file),
                    _ if flags & O_PATH != 0 => Ok(file),
                    // Sockets and anonymous inodes cannot be opened (`no_open`).
                    _ => fail(Errno::ENXIO),
                };
            }
            _ if flags & O_PATH != 0 => return self.kernel.open(location.clone(), flags),
            Kind::Directory(_) if wanted != R_OK || flags & O_CREAT != 0 => {
                return fail(Errno::EISDIR);
            }
            Kind::Symlink(_) | Kind::MagicLink => return fail(Errno::ELOOP),
            Kind::Socket => return fail(Errno::ENXIO),
            Kind::Fifo => {
                self.check_access(location, wanted)?;
                return self.open_fifo(location, flags).await;
            }
            Kind::Device(Device::Assertions) => {
                return Ok(OpenFile::new(
                    Object::Output(Output::new(Event::Assertions)),
                    flags,
                ));
            }
            // Only a truncation asks the mount before it checks the mode (`do_open`).
            Kind::File(_) if flags & O_TRUNC != 0 && location.mount.is_read_only => {
                self.explain_read_only(entry, Errno::EROFS);
                return fail(Errno::EROFS);
            }
            // Access mode 3 needs both permissions, but can neither read nor write (`open(2)`).
            Kind::File(_) if flags & (O_ACCMODE | O_TRUNC) == O_ACCMODE => {
                self.context().check_permission(inode, wanted)?;
            }
            _ => self
                .check_access(location, wanted)
                .inspect_err(|errno| self.explain_read_only(entry, *errno))?,
        }
        let file = self.kernel.open(location.clone(), flags)?;
        if flags & O_TRUNC != 0 && matches!(inode.kind, Kind::File(_)) {
            self.truncate_open(file.node()?, 0).await?;
        }
        Ok(file)
    }

    /// Checks that a file can be opened. A running executable cannot be written.
    pub(super) fn check_access(
        &self,
        file: &Location,
        wanted: i32,
    ) -> std::result::Result<(), Errno> {
        self.context().check_access(file, wanted)?;
        let is_constant = matches!(
            (file.storage(), &file.inode.kind),
            (Storage::Generated, Kind::File(_))
        );
        if wanted & W_OK != 0 && is_constant {
            return Err(Errno::EACCES);
        }
        let runs = |it: &Process| {
            it.status.get().is_none() && it.state.borrow().program.inode.id == file.inode.id
        };
        if wanted & W_OK != 0 && !self.kernel.processes_where(runs).is_empty() {
            return Err(Errno::ETXTBSY);
        }
        Ok(())
    }

    pub(super) async fn sys_truncate(&self, at: At, len: u64) -> Result {
        let file = self.locate(at, 0)?;
        if file.inode.file_type() == S_IFREG {
            self.check_access(&file, W_OK)?;
            self.kernel.copy_up(&file.inode)?;
        }
        self.resize(&file, len).await?;
        self.kernel.notifier.report(&file, IN_MODIFY);
        Ok(0)
    }

    pub(super) fn sys_fstatat(&self, at: At, address: u64, flags: i32) -> Result {
        check_flags(
            flags,
            AT_SYMLINK_NOFOLLOW | AT_EMPTY_PATH | AT_NO_AUTOMOUNT | AT_STATX_SYNC_TYPE,
        )?;
        // Since Linux 6.11, the empty path may be null here (`stat(2)`).
        if at.directory != AT_FDCWD
            && flags & AT_EMPTY_PATH != 0
            && (at.path == Some(0) || self.path_of(at)?.is_empty())
        {
            return self.sys_fstat(at.directory, address);
        }
        let location = self.locate(at, flags)?;
        if flags & AT_SYMLINK_NOFOLLOW == 0
            && let Some((fd, file)) = self.linked_descriptor(&location.inode)?
        {
            return self.write_file_status(address, &file, fd);
        }
        self.write_status(address, &location)
    }

    pub(super) fn sys_faccessat(&self, at: At, wanted: i32, flags: i32) -> Result {
        check_flags(wanted, R_OK | W_OK | X_OK)?;
        check_flags(flags, AT_EACCESS | AT_SYMLINK_NOFOLLOW | AT_EMPTY_PATH)?;
        let context = if flags & AT_EACCESS == 0 {
            self.context_as(Credentials::real_caller)
        } else {
            self.context()
        };
        context.check_access(&self.locate_as(&context, at, flags)?, wanted)?;
        Ok(0)
    }

    pub(super) fn sys_readlinkat(&self, at: At, address: u64, capacity: u64) -> Result {
        if capacity as i32 <= 0 {
            return fail(Errno::EINVAL);
        }
        let path = self.path_of(at)?;
        // An empty path refers to a link that was opened with `O_PATH` (`readlink(2)`).
        let link = if path.is_empty() {
            self.start_of(at.directory)?
        } else {
            self.resolve_path(&self.context(), at.directory, &path, Last::NoFollow)?
                .into_existing()?
        };
        let mut target = match &link.inode.kind {
            Kind::Symlink(target) => target.clone(),
            Kind::MagicLink => self.read_magic_link(&link.inode)?,
            _ if path.is_empty() => return fail(Errno::ENOENT),
            _ => return fail(Errno::EINVAL),
        };
        target.truncate(capacity as usize);
        self.write_bytes(address, &target)?;
        self.decode_buffer(address, &target);
        Ok(target.len() as u64)
    }

    pub(super) async fn sys_mkdirat(&self, at: At, mode: u32) -> Result {
        let entry = self.entry_to_change(at, Access::Allocation).await?;
        check_depth(&entry.parent.inode, 1)?;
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
        let entry = self.entry_to_change(at, Access::Allocation).await?;
        self.create(&entry, kind, mode).map(|_| 0)
    }

    pub(super) async fn sys_symlinkat(&self, target: u64, at: At) -> Result {
        let target = self.read_path(target)?;
        if target.is_empty() {
            return fail(Errno::ENOENT);
        }
        let entry = self.entry_to_change(at, Access::Allocation).await?;
        self.create(&entry, Kind::Symlink(target), 0)?
            .inode
            .permissions
            .set(0o777);
        Ok(0)
    }

    pub(super) async fn sys_linkat(&self, from: At, to: At, flags: i32) -> Result {
        check_flags(flags, AT_SYMLINK_FOLLOW | AT_EMPTY_PATH)?;
        let lookup = if flags & AT_SYMLINK_FOLLOW == 0 {
            flags | AT_SYMLINK_NOFOLLOW
        } else {
            flags
        };
        let file = self.locate(from, lookup)?;
        let entry = self.entry_to_change(to, Access::Allocation).await?;
        self.kernel.fs.link(&self.context(), &file, &entry)?;
        self.kernel.notifier.report_creation(&entry, &file.inode);
        Ok(0)
    }

    pub(super) async fn sys_unlinkat(&self, at: At, flags: i32) -> Result {
        check_flags(flags, AT_REMOVEDIR)?;
        let entry = self.entry_to_change(at, Access::Metadata).await?;
        let path = entry.path();
        let has_data = entry
            .inode()
            .is_some_and(|it| matches!(it.kind, Kind::File(_)) && !it.is_new_file());
        let removed = self
            .kernel
            .fs
            .remove(&self.context(), &entry, flags & AT_REMOVEDIR != 0);
        removed.inspect_err(|errno| self.explain_read_only(&entry, *errno))?;
        self.kernel.notifier.report_removal(&entry);
        if has_data && entry.parent.storage().has_faults() {
            self.kernel.machine.pass(&FaultPoint::Removed(&path));
        }
        Ok(0)
    }

    pub(super) async fn sys_renameat(&self, from: At, to: At, flags: u32) -> Result {
        let to = self.entry_to_change(to, Access::Metadata).await;
        // An error in the old path takes precedence.
        let from = self.resolve(from, Last::Name)?;
        let to = to?;
        check_depth(&to.parent.inode, from.inode().map_or(0, |it| it.height()))?;
        // The rename changes the paths of both entries.
        let renamed = FaultPoint::Renamed {
            from: &from.path(),
            to: &to.path(),
        };
        match flags {
            0 | RENAME_NOREPLACE => {
                self.kernel
                    .fs
                    .rename(&self.context(), &from, &to, flags == 0)?
            }
            // Behave like a file system that cannot exchange two files.
            RENAME_EXCHANGE => {
                from.check_renamable_to(&to, true)?;
                from.existing().and(to.existing())?;
                return self.reject("renameat2(RENAME_EXCHANGE)", Errno::EINVAL);
            }
            _ => return fail(Errno::EINVAL),
        }
        self.kernel.notifier.report_rename(&from, &to);
        let is_same_file = from.inode().map(|it| it.id) == to.inode().map(|it| it.id);
        if !is_same_file && to.parent.storage().has_faults() {
            self.kernel.machine.pass(&renamed);
        }
        Ok(0)
    }

    /// Returns a file whose metadata is about to be changed.
    fn file_to_change(&self, at: At, flags: i32) -> Result<Location> {
        if at.path.is_none() {
            self.file_for_io(at.directory)?;
        }
        let file = self.locate(at, flags)?;
        file.check_writable()?;
        let now = self.kernel.now();
        file.notice_mapped_writes(now);
        file.inode.changed_ns.set(now.wall_ns);
        Ok(file)
    }

    pub(super) fn sys_fchmod(&self, fd: i32, mode: u32) -> Result {
        let file = self.file(fd)?;
        let permissions = match &file.object {
            _ if file.location().is_some() => {
                return self.sys_fchmodat(At::descriptor(fd as u64), mode);
            }
            Object::Pipe(end) => &end.pipe.permissions,
            Object::Socket(socket) => &socket.incoming.permissions,
            Object::Output(output) => &output.permissions,
            // The other objects share one inode, which belongs to root.
            _ => return fail(Errno::EPERM),
        };
        permissions.set(Some(mode & 0o7777));
        Ok(0)
    }

    pub(super) fn sys_fchmodat(&self, at: At, mode: u32) -> Result {
        let file = self.file_to_change(at, 0)?;
        self.context().change_mode(&file.inode, mode)?;
        self.kernel.notifier.report(&file, IN_ATTRIB);
        Ok(0)
    }

    /// Without an image, rejects any change, because the only user is unprivileged.
    pub(super) fn sys_fchownat(&self, at: At, user: u32, group: u32, flags: i32) -> Result {
        let file = self.file_to_change(at, flags)?;
        let inode = &file.inode;
        let is_kept = |id| matches!(id, USER | u32::MAX);
        match self.context().caller {
            Some(caller) => caller.change_owner(inode, optional_id(user), optional_id(group))?,
            None if is_kept(user) && is_kept(group) => {}
            None => return fail(Errno::EPERM),
        }
        self.kernel.notifier.report(&file, IN_ATTRIB);
        Ok(0)
    }

    /// Sets the times of access and modification from an array of two `T`.
    pub(super) fn sys_utimensat<T: bytemuck::Pod + Into<Timespec>>(
        &self,
        at: At,
        times: u64,
        flags: i32,
    ) -> Result {
        // `futimens` passes a null path ("C library/kernel ABI differences" in `utimensat(2)`).
        let path = at
            .path
            .filter(|address| *address != 0 || at.directory == AT_FDCWD);
        let at = At { path, ..at };
        let is_omitted = |time: T| time.into().nanoseconds == UTIME_OMIT as u64;
        // Linux then does not even look at the path.
        if times != 0 && self.read::<[T; 2]>(times)?.into_iter().all(is_omitted) {
            return Ok(0);
        }
        let file = self.file_to_change(at, flags)?;
        let inode = &file.inode;
        if let Err(errno) = self.context().check_owner(inode) {
            // Write permission suffices to set both times to the present.
            let is_now = |time: T| time.into().nanoseconds == UTIME_NOW as u64;
            if times != 0 && !self.read::<[T; 2]>(times)?.into_iter().all(is_now) {
                return fail(errno);
            }
            self.context().check_permission(inode, W_OK)?;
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
        self.kernel.notifier.report(&file, mask);
        Ok(0)
    }

    /// Finds a directory that the thread may search.
    pub(super) fn directory_to_enter(&self, at: At) -> Result<Location> {
        let directory = self.locate(at, 0)?;
        directory.inode.directory()?;
        self.context().check_permission(&directory.inode, X_OK)?;
        Ok(directory)
    }

    pub(super) fn sys_chdir(&self, at: At) -> Result {
        let directory = self.directory_to_enter(at)?;
        self.process.state.borrow_mut().directory = directory;
        Ok(0)
    }

    pub(super) fn sys_getcwd(&self, address: u64, capacity: u64) -> Result {
        let directory = self.start_of(AT_FDCWD)?;
        if directory.is_removed() {
            return fail(Errno::ENOENT);
        }
        let mut path = match directory.path_from(&self.root()) {
            Some(path) => path,
            // The C library turns this into `ENOENT` (`getcwd(3)`).
            None if directory.is_connected() => [&b"(unreachable)"[..], &directory.path()].concat(),
            None => return fail(Errno::ENOENT),
        };
        path.push(0);
        if path.len() as u64 > capacity {
            return fail(Errno::ERANGE);
        }
        self.write_bytes(address, &path)?;
        Ok(path.len() as u64)
    }
}

/// Ends the run if `height` levels of directories below `parent` make the tree too deep.
fn check_depth(parent: &Rc<Inode>, height: usize) -> Result<()> {
    if height > 0 && parent.depth() + height > DEPTH_MAX {
        return unsupported(format!("directories are nested more than {DEPTH_MAX} deep"));
    }
    Ok(())
}
