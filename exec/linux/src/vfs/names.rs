//! Creates, links, renames and removes files.
//!
//! Programs depend on which of several errors they get: `mkdir -p` needs `EEXIST` before `EROFS`,
//! and `mv` needs `EXDEV`. The checks are in the order of the cited functions of `fs/namei.c`.

use super::{Context, Entry, FileSystem, Location, Result};
use crate::disk::{Inode, Kind, Storage};
use libc::{S_ISVTX, W_OK, X_OK};
use nix::errno::Errno;
use std::rc::Rc;

fn reject_if(condition: bool, errno: Errno) -> Result<()> {
    if condition { Err(errno) } else { Ok(()) }
}

impl Entry {
    fn describe(&self) -> String {
        format!("`{}`", self.path().escape_ascii())
    }

    fn is_generated(&self) -> bool {
        matches!(self.parent.storage(), Storage::Generated)
    }

    /// Checks that the name is free in a writable mount (`filename_create`).
    fn check_vacant(&self, is_directory: bool) -> Result<()> {
        reject_if(self.target.is_some(), Errno::EEXIST)?;
        reject_if(self.has_slash && !is_directory, Errno::ENOENT)?;
        self.parent.check_writable()
    }

    /// Checks that the caller may add the name (`may_create`).
    fn check_creatable(&self, context: &Context) -> Result<()> {
        // `proc_lookup` fails for an unknown name, instead of returning a vacant entry.
        reject_if(
            self.parent.is_removed() || self.is_generated(),
            Errno::ENOENT,
        )?;
        context.check_permission(&self.parent.inode, W_OK)
    }

    /// Checks that the caller may take the name from `inode` (`may_delete`).
    fn check_deletable(&self, context: &Context, inode: &Inode, is_directory: bool) -> Result<()> {
        let parent = &self.parent.inode;
        context.check_permission(parent, W_OK)?;
        if parent.permissions.get() & S_ISVTX != 0 {
            context.check_owner(inode).or(context.check_owner(parent))?;
        }
        reject_if(is_directory && !inode.is_directory(), Errno::ENOTDIR)?;
        reject_if(!is_directory && inode.is_directory(), Errno::EISDIR)?;
        reject_if(self.is_generated(), Errno::EPERM)
    }

    /// The checks of a rename that precede the lookup of both names.
    pub fn check_renamable_to(&self, to: &Entry, may_replace: bool) -> Result<()> {
        reject_if(!self.parent.has_same_mount(&to.parent), Errno::EXDEV)?;
        reject_if(!self.is_ordinary(), Errno::EBUSY)?;
        reject_if(
            !to.is_ordinary(),
            if may_replace {
                Errno::EBUSY
            } else {
                Errno::EEXIST
            },
        )?;
        self.parent.check_writable()
    }

    fn fill(&self, context: &Context, inode: &Rc<Inode>) {
        assert_eq!(inode.volume(), self.parent.inode.volume());
        let describe = || format!("the creation of {}", self.describe());
        self.parent
            .storage()
            .set_entry(context.now, self.place(), Some(inode), describe);
    }
}

impl FileSystem {
    /// Creates an inode at a vacant entry.
    pub fn create(
        &self,
        context: &Context,
        entry: &Entry,
        kind: Kind,
        mode: u32,
    ) -> Result<Location> {
        let parent = &entry.parent;
        let inode = self
            .media
            .inode(context.now.wall_ns, parent.inode.volume(), kind, mode);
        entry.check_vacant(inode.is_directory())?;
        entry.check_creatable(context)?;
        context.assign_owner(&inode, &parent.inode);
        entry.fill(context, &inode);
        Ok(parent.child(&entry.name, inode))
    }

    /// Creates a regular file without a name, in a directory of a writable mount (`vfs_tmpfile`).
    pub fn create_temporary(
        &self,
        context: &Context,
        directory: &Location,
        mode: u32,
    ) -> Result<Location> {
        context.check_permission(&directory.inode, W_OK | X_OK)?;
        reject_if(
            matches!(directory.storage(), Storage::Generated),
            Errno::EOPNOTSUPP,
        )?;
        // `__ext4_new_inode` rejects a removed directory.
        reject_if(directory.is_removed(), Errno::EPERM)?;
        let inode = self.media.inode(
            context.now.wall_ns,
            directory.inode.volume(),
            Kind::file(),
            mode,
        );
        context.assign_owner(&inode, &directory.inode);
        directory.storage().add_temporary(context.now, &inode);
        Ok(directory.unnamed_child(inode))
    }

    /// Gives a file a further name (`do_linkat`, `vfs_link`).
    pub fn link(&self, context: &Context, file: &Location, entry: &Entry) -> Result<()> {
        entry.check_vacant(false)?;
        reject_if(!file.has_same_mount(&entry.parent), Errno::EXDEV)?;
        entry.check_creatable(context)?;
        reject_if(file.inode.is_directory(), Errno::EPERM)?;
        let is_linkable = file.inode.is_linkable.take();
        reject_if(file.inode.links.get() == 0 && !is_linkable, Errno::ENOENT)?;
        entry.fill(context, &file.inode);
        Ok(())
    }

    /// Removes a file, or an empty directory if `is_directory` is true (`do_unlinkat`, `do_rmdir`).
    pub fn remove(&self, context: &Context, entry: &Entry, is_directory: bool) -> Result<()> {
        match &entry.name[..] {
            _ if entry.is_ordinary() => {}
            _ if !is_directory => return Err(Errno::EISDIR),
            b"." => return Err(Errno::EINVAL),
            b".." => return Err(Errno::ENOTEMPTY),
            _ => return Err(Errno::EBUSY),
        }
        entry.parent.check_writable()?;
        let file = entry.covered().ok_or(Errno::ENOENT)?;
        reject_if(
            entry.has_slash && !file.inode.is_directory(),
            Errno::ENOTDIR,
        )?;
        entry.check_deletable(context, &file.inode, is_directory)?;
        self.check_unused(file)?;
        let describe = || format!("the removal of {}", entry.describe());
        entry
            .parent
            .storage()
            .set_entry(context.now, entry.place(), None, describe);
        Ok(())
    }

    /// Renames a file within one mount (`do_renameat2`, `vfs_rename`).
    pub fn rename(
        &self,
        context: &Context,
        from: &Entry,
        to: &Entry,
        may_replace: bool,
    ) -> Result<()> {
        from.check_renamable_to(to, may_replace)?;
        let file = from.covered().ok_or(Errno::ENOENT)?;
        let is_directory = file.inode.is_directory();
        let replaced = to.covered();
        reject_if(replaced.is_some() && !may_replace, Errno::EEXIST)?;
        reject_if(
            !is_directory && (from.has_slash || to.has_slash),
            Errno::ENOTDIR,
        )?;
        reject_if(to.parent.inode.is_within(&file.inode), Errno::EINVAL)?;
        if let Some(Location { inode, .. }) = replaced {
            reject_if(from.parent.inode.is_within(inode), Errno::ENOTEMPTY)?;
            if inode.id == file.inode.id {
                return Ok(());
            }
        }
        from.check_deletable(context, &file.inode, is_directory)?;
        match replaced {
            Some(replaced) => to.check_deletable(context, &replaced.inode, is_directory)?,
            None => to.check_creatable(context)?,
        }
        // A move changes the directory's entry `..`.
        if is_directory && from.parent.inode.id != to.parent.inode.id {
            context.check_permission(&file.inode, W_OK)?;
        }
        reject_if(self.mounts.is_busy(file), Errno::EBUSY)?;
        if let Some(replaced) = replaced {
            self.check_unused(replaced)?;
        }
        let describe = || format!("the rename of {} to {}", from.describe(), to.describe());
        from.parent
            .storage()
            .rename(context.now, from.place(), to.place(), describe);
        Ok(())
    }

    /// Checks that a file is neither a mount point nor a directory with entries.
    fn check_unused(&self, file: &Location) -> Result<()> {
        reject_if(self.mounts.is_busy(file), Errno::EBUSY)?;
        let Ok(directory) = file.inode.directory() else {
            return Ok(());
        };
        self.media.import_all(&file.inode)?;
        reject_if(!directory.borrow().entries.is_empty(), Errno::ENOTEMPTY)
    }
}
