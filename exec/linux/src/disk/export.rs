//! Copies a simulated disk to a real directory.

use super::{Disk, Inode, InodeId, Kind, Volume};
use nix::sys::stat::Mode;
use nix::unistd::mkfifo;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Component, Path, PathBuf};
use std::rc::Rc;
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

/// False if another volume is mounted over the inode at `path`.
fn is_visible(roots: &[(PathBuf, Rc<Inode>)], path: &Path, inode: &Inode) -> bool {
    let nearest = roots
        .iter()
        .filter(|(root, _)| path.starts_with(root))
        .max_by_key(|(root, _)| root.as_os_str().len());
    nearest.is_some_and(|(_, root)| root.volume() == inode.volume())
}

impl Disk {
    /// Places each tree where it was mounted, unless a file is in the way now. A shared volume that
    /// is not completely visible there gets its fallback path too.
    fn exported_roots(&self) -> Vec<(PathBuf, Rc<Inode>)> {
        let roots = self.roots.borrow();
        let (visible, mut hidden): (Vec<_>, Vec<_>) = self
            .walk()
            .into_iter()
            .filter(|(_, it)| !it.is_directory())
            .partition(|(path, inode)| is_visible(&roots, path, inode));
        // An empty mount point is not data.
        hidden.retain(|(path, inode)| inode.size() > 0 || roots.iter().all(|(it, _)| it != path));
        let mut exported = Vec::new();
        for (path, root) in roots.iter() {
            if let Volume::Shared(index) = root.volume() {
                let is_blocked = visible
                    .iter()
                    .any(|(file, _)| path != file && path.starts_with(file));
                if is_blocked || hidden.iter().any(|(_, it)| it.volume() == root.volume()) {
                    exported.push((Volume::fallback_path(index), root.clone()));
                }
                if is_blocked {
                    continue;
                }
            }
            exported.push((path.clone(), root.clone()));
        }
        exported
    }

    /// Copies the disk to the empty real directory `to`, under its absolute paths. Keeps modes,
    /// links, holes, named pipes and the modification times of files, and omits sockets.
    pub fn export(&self, to: &Path) -> io::Result<()> {
        let roots = self.exported_roots();
        for (path, _) in &roots {
            fs::create_dir_all(below(to, path).parent().unwrap_or(to))?;
        }
        let mut entries = Disk::walk_from(&roots);
        entries.retain(|(path, inode)| is_visible(&roots, path, inode));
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
            } else if create(&path, inode)? && !inode.is_directory() {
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
    fn hidden_and_blocked_volumes_get_their_fallback_paths() {
        let inode =
            |index, number, kind| Inode::new((Volume::Shared(index), number), kind, 0o755, 0);
        let disk = Disk::default();
        for (index, path) in (0..).zip(["/a", "/a/n", "/a/link/b"]) {
            let root = inode(index, 1, Kind::directory());
            let nested = inode(index, 2, Kind::directory());
            nested.set_entry(b"f", Some(inode(index, 3, Kind::file())));
            root.set_entry(b"n", Some(nested));
            root.set_entry(b"link", Some(inode(index, 4, Kind::Symlink(b"n".into()))));
            disk.roots.borrow_mut().push((path.into(), root));
        }
        let to = std::env::temp_dir().join(format!("export-volumes-{}", std::process::id()));
        let result = disk.export(&to);
        let exist =
            ["volume-0/n/f", "a/n/n/f", "volume-2/n/f", "volume-1"].map(|it| to.join(it).exists());
        fs::remove_dir_all(to).unwrap();
        result.unwrap();
        assert_eq!(exist, [true, true, true, false]);
    }

    #[test]
    fn no_path_leaves_the_root() {
        for path in ["/a", "a", "/../a", "/b/../../../a", "//./a"] {
            assert_eq!(below("/root".as_ref(), path.as_ref()), Path::new("/root/a"));
        }
    }
}
