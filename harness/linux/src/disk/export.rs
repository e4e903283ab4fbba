//! Copies a simulated disk to a real directory.

use super::{Disk, Inode, InodeId, Kind};
use nix::sys::stat::Mode;
use nix::unistd::mkfifo;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

/// Returns the place of a machine's path below `root`. As on the machine, `..` stops at the root.
pub fn below(root: &Path, path: &Path) -> PathBuf {
    let mut relative = PathBuf::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => relative.push(name),
            Component::ParentDir => _ = relative.pop(),
            Component::Prefix(_) | Component::RootDir | Component::CurDir => {}
        }
    }
    root.join(relative)
}

impl Disk {
    /// Copies the disk to the empty real directory `to`, under its absolute paths. Keeps modes,
    /// links, holes, named pipes and the modification times of files, and omits sockets.
    pub fn export(&self, to: &Path) -> io::Result<()> {
        let roots = self.roots.borrow();
        for (path, _) in roots.iter() {
            fs::create_dir_all(below(to, path).parent().unwrap_or(to))?;
        }
        let mut entries = self.walk();
        // A volume hides what the image has at its mount point.
        entries.retain(|(path, inode)| {
            let above = roots.iter().filter(|(root, _)| path.starts_with(root));
            let nearest = above.max_by_key(|(root, _)| root.as_os_str().len());
            nearest.is_some_and(|(_, root)| root.volume() == inode.volume())
        });
        entries.sort_by_key(|(path, _)| path.components().count());
        let mut copies: BTreeMap<InodeId, PathBuf> = BTreeMap::new();
        // No write follows a symbolic link, because every entry is created exclusively, in a
        // directory that this function has created.
        for (path, inode) in &entries {
            let path = below(to, path);
            if path == to {
                // The root of an image.
                continue;
            }
            if let Some(first) = copies.get(&inode.id) {
                fs::hard_link(first, path)?;
            } else if create(&path, inode)? {
                copies.insert(inode.id, path);
            }
        }
        // A directory comes after its contents, because its mode may deny access to them.
        for (path, inode) in entries
            .iter()
            .rev()
            .filter(|(path, _)| path.parent().is_some())
        {
            let kept = match inode.kind {
                Kind::Directory(_) => 0o7777,
                // The copy has another owner, whose privileges an executable must not gain.
                Kind::File(_) | Kind::Fifo => 0o1777,
                _ => continue,
            };
            fs::set_permissions(
                below(to, path),
                Permissions::from_mode(inode.permissions.get() & kept),
            )?;
        }
        Ok(())
    }
}

/// Creates a copy of an inode. Returns false for a kind that is not exported.
fn create(path: &Path, inode: &Inode) -> io::Result<bool> {
    match &inode.kind {
        // The directories above a volume exist already.
        Kind::Directory(_) if path.symlink_metadata().is_ok_and(|it| it.is_dir()) => {}
        Kind::Directory(_) => fs::create_dir(path)?,
        Kind::File(contents) => {
            let file = File::create_new(path)?;
            contents.borrow().copy_to(&file)?;
            file.set_modified(UNIX_EPOCH + Duration::from_nanos(inode.modified_ns.get()))?;
        }
        Kind::Symlink(target) => symlink(OsStr::from_bytes(target), path)?,
        Kind::Fifo => mkfifo(path, Mode::S_IRUSR)?,
        Kind::Generated | Kind::MagicLink | Kind::Device(_) | Kind::Socket => return Ok(false),
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_path_leaves_the_root() {
        for path in ["/a", "a", "/../a", "/b/../../../a", "//./a"] {
            assert_eq!(below("/root".as_ref(), path.as_ref()), Path::new("/root/a"));
        }
    }
}
