//! Implements [`Lower`] for real files and for images, and turns lower files into inodes.

use super::{Media, Result};
use crate::disk::{Attributes, Inode, Kind, Lower, LowerKey, Name, Owner, View, Volume};
use crate::inputs::Inputs;
use crate::source::{FileId, FileKind, Latin1, Metadata, ROOT, Rootfs, bytecode};
use gamekeeper_io::time::NS_PER_S;
use nix::errno::Errno;
use std::cell::RefCell;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

/// The modification time of real directories, of symbolic links and of the user's own files,
/// because real times differ between checkouts. Some programs take the time 0 for a missing file.
const FIXED_MODIFIED_NS: u64 = 1_000_000_000 * NS_PER_S;

/// A path on the host, or in a packed run.
struct RealFile {
    inputs: Rc<RefCell<Inputs>>,
    path: PathBuf,
    view: View,
}

impl RealFile {
    /// True if Python may compare the file's time with that in installed bytecode.
    fn may_have_bytecode(&self) -> bool {
        if self.path.extension() != Some("py".as_ref()) {
            return false;
        }
        let cache = self.path.with_file_name(bytecode::CACHE);
        let mut inputs = self.inputs.borrow_mut();
        inputs.record(&cache);
        inputs.source.symlink_metadata(&cache).is_ok()
    }

    /// Adapts a link to the checkout's mount. Only a link that leaves the checkout has a real path.
    fn link_target(&self, target: PathBuf) -> PathBuf {
        let inputs = self.inputs.borrow();
        if self.view != View::Checkout || !self.path.starts_with(&inputs.checkout) {
            return target;
        }
        let real = self.path.with_file_name(&target);
        match inputs.mounted_path(&real) {
            Some(_) if target.is_relative() => target,
            Some(mounted) => mounted,
            None => real,
        }
    }
}

impl Lower for RealFile {
    fn describe(self: Rc<Self>) -> Option<Attributes> {
        let view = self.view;
        let metadata = self
            .inputs
            .borrow()
            .source
            .symlink_metadata(&self.path)
            .ok()?;
        let (kind, mode, modified_ns) = match metadata {
            Metadata::Directory { mode } => (Kind::lower_directory(self), mode, FIXED_MODIFIED_NS),
            Metadata::File {
                mode,
                len,
                mut modified_ns,
            } => {
                if view != View::Plain && !self.may_have_bytecode() {
                    modified_ns = FIXED_MODIFIED_NS;
                }
                (Kind::lower_file(self, len), mode, modified_ns)
            }
            Metadata::Symlink { target } => (
                Kind::Symlink(self.link_target(target).into_os_string().into_vec()),
                0o777,
                FIXED_MODIFIED_NS,
            ),
            Metadata::Special => return None,
        };
        let mode = match view {
            View::Plain => mode,
            View::Checkout if matches!(kind, Kind::File(_)) && mode & 0o007 == 0 => mode & 0o700,
            _ if mode & 0o100 == 0 => 0o644,
            _ => 0o755,
        };
        let owner = match view {
            View::Bind(owner) => owner,
            View::Plain | View::Checkout => Owner::ROOT,
        };
        Some(Attributes {
            kind,
            mode,
            owner,
            modified_ns,
        })
    }

    fn names(&self) -> Result<Vec<Name>> {
        let mut inputs = self.inputs.borrow_mut();
        inputs.record_listing(&self.path);
        let mut names = inputs.source.list(&self.path).or(Err(Errno::EACCES))?;
        // A clone and an unpacked archive of the same commit must look alike.
        if self.view != View::Plain && self.path == inputs.checkout {
            names.retain(|name| name != ".git");
        }
        Ok(names.into_iter().map(OsString::into_vec).collect())
    }

    fn child(&self, name: &[u8]) -> Option<Rc<dyn Lower>> {
        assert!(
            name != b".." && !name.contains(&b'/'),
            "a name stays in its directory"
        );
        Some(Rc::new(RealFile {
            inputs: self.inputs.clone(),
            path: self.path.join(OsStr::from_bytes(name)),
            view: self.view,
        }))
    }

    fn open(&self) -> io::Result<File> {
        let mut inputs = self.inputs.borrow_mut();
        inputs.record_opening(&self.path);
        inputs.source.open(&self.path)
    }

    fn record_use(&self) {
        self.inputs.borrow_mut().record_lookup(&self.path);
    }

    fn is_one_input(&self) -> bool {
        false
    }

    fn key(&self) -> LowerKey {
        LowerKey::Path(self.path.clone(), self.view)
    }
}

struct ImageFile {
    image: Arc<Rootfs>,
    id: FileId,
}

pub(super) fn image_file(image: &Arc<Rootfs>, id: FileId) -> Rc<dyn Lower> {
    Rc::new(ImageFile {
        image: image.clone(),
        id,
    })
}

impl Lower for ImageFile {
    fn describe(self: Rc<Self>) -> Option<Attributes> {
        let file = self.image.files.get(self.id);
        let kind = match &file.kind {
            FileKind::Directory(_) => Kind::lower_directory(self.clone()),
            FileKind::Regular { len, .. } => Kind::lower_file(self.clone(), *len),
            FileKind::Symlink(target) => Kind::Symlink(target.to_bytes()),
            FileKind::Fifo => Kind::Fifo,
        };
        Some(Attributes {
            kind,
            mode: file.mode,
            owner: file.owner,
            modified_ns: file.modified_s.saturating_mul(NS_PER_S),
        })
    }

    fn names(&self) -> Result<Vec<Name>> {
        let entries = self.image.files.entries(self.id).ok_or(Errno::ENOTDIR)?;
        Ok(entries.keys().map(Latin1::to_bytes).collect())
    }

    fn child(&self, name: &[u8]) -> Option<Rc<dyn Lower>> {
        let id = self.image.files.child(self.id, &Latin1::new(name))?;
        Some(image_file(&self.image, id))
    }

    fn open(&self) -> io::Result<File> {
        let FileKind::Regular { hash, .. } = &self.image.files.get(self.id).kind else {
            unreachable!("only a regular file is opened");
        };
        self.image.open(hash).map_err(io::Error::other)
    }

    fn record_use(&self) {}

    fn is_one_input(&self) -> bool {
        true
    }

    fn key(&self) -> LowerKey {
        LowerKey::Image(self.id)
    }
}

impl Media {
    fn real_file(&self, path: PathBuf, view: View) -> Rc<dyn Lower> {
        Rc::new(RealFile {
            inputs: self.inputs.clone(),
            path,
            view,
        })
    }

    /// Records a real path as an input, and follows its symbolic links.
    pub(super) fn find_real(&self, path: &Path, view: View) -> Result<Rc<dyn Lower>> {
        let mut inputs = self.inputs.borrow_mut();
        inputs.record(path);
        let path = inputs.source.canonicalize(path).or(Err(Errno::ENOENT))?;
        Ok(self.real_file(path, view))
    }

    pub(super) fn find_lower(&self, key: &LowerKey) -> Rc<dyn Lower> {
        match key {
            LowerKey::Path(path, view) => self.real_file(path.clone(), *view),
            LowerKey::Image(id) => image_file(
                self.image
                    .as_ref()
                    .expect("the snapshot is of this machine"),
                *id,
            ),
        }
    }

    /// Creates an inode for a real file or directory, which is copy-on-write on a writable volume.
    /// Fails with `ENOENT` also for a device, a socket and a named pipe.
    pub fn import_real(&self, volume: Volume, path: &Path, view: View) -> Result<Rc<Inode>> {
        self.import(volume, self.find_real(path, view)?)
    }

    /// Creates the one inode of a machine that only a lookup of its name reveals.
    pub fn import_unlisted(&self, path: &Path) -> Result<Rc<Inode>> {
        let lower = self.find_real(path, View::Plain)?;
        let real = lower.describe().ok_or(Errno::ENOENT)?;
        Ok(Inode::new(
            Inode::UNLISTED,
            real.kind,
            real.mode,
            real.modified_ns,
        ))
    }

    /// Creates an inode for the real root directory.
    pub fn host_root(&self) -> Rc<Inode> {
        let lower = self.real_file("/".into(), View::Plain);
        Inode::new(
            (Volume::Host, 2),
            Kind::lower_directory(lower),
            0o755,
            FIXED_MODIFIED_NS,
        )
    }

    /// Creates the root directory of a new disk from an image.
    pub fn image_root(&self, image: &Arc<Rootfs>) -> Result<Rc<Inode>> {
        let root = self.import(Volume::Disk, image_file(image, ROOT))?;
        root.directory()?;
        // Hard links are joined now, because a process could later move or remove one of the names.
        for paths in image.files.hard_links() {
            let mut first = None;
            for path in paths {
                let mut names = path.split(|byte| *byte == b'/');
                let last = names.next_back().unwrap_or_default();
                let child =
                    |parent: Rc<Inode>, name| self.look_up(&parent, name)?.ok_or(Errno::ENOENT);
                let parent = names.skip(1).try_fold(root.clone(), child)?;
                let inode = first.get_or_insert(child(parent.clone(), last)?);
                parent.set_initial_entry(last, inode.clone());
            }
        }
        Ok(root)
    }

    pub(super) fn import(&self, volume: Volume, lower: Rc<dyn Lower>) -> Result<Rc<Inode>> {
        let attributes = lower.describe().ok_or(Errno::ENOENT)?;
        // The inode's times must not show when it was first looked up.
        let inode = self.inode(
            attributes.modified_ns,
            volume,
            attributes.kind,
            attributes.mode,
        );
        inode.owner.set(attributes.owner);
        Ok(inode)
    }

    /// Returns an entry of a directory, from whichever layer has it.
    pub(super) fn look_up(&self, parent: &Rc<Inode>, name: &[u8]) -> Result<Option<Rc<Inode>>> {
        self.prepare(parent)?;
        let known = parent.entry(name);
        if known.is_some() && !parent.directory()?.borrow_mut().only_listed.remove(name) {
            return Ok(known);
        }
        let Some(lower) = parent.lower().and_then(|it| it.child(name)) else {
            return Ok(known);
        };
        lower.record_use();
        Ok(known.or_else(|| self.import_entry(parent, name, lower)))
    }

    /// Gives a directory its entries, if they come together. This precedes any other use of them.
    pub(super) fn prepare(&self, parent: &Rc<Inode>) -> Result<()> {
        let lower = parent
            .directory()?
            .borrow_mut()
            .lower
            .take_if(|it| it.is_one_input());
        if let Some(lower) = lower {
            for name in lower.names()? {
                let child = lower.child(&name).ok_or(Errno::ENOENT)?;
                parent.set_initial_entry(&name, self.import(parent.volume(), child)?);
            }
        }
        Ok(())
    }

    /// Gives every entry of a directory an inode.
    pub(super) fn import_all(&self, parent: &Rc<Inode>) -> Result<()> {
        self.prepare(parent)?;
        let Some(lower) = parent.lower() else {
            return Ok(());
        };
        for name in lower.names()? {
            if parent.entry(&name).is_none()
                && let Some(child) = lower.child(&name)
            {
                self.import_entry(parent, &name, child);
                parent.directory()?.borrow_mut().only_listed.insert(name);
            }
        }
        Ok(())
    }

    fn import_entry(
        &self,
        parent: &Rc<Inode>,
        name: &[u8],
        lower: Rc<dyn Lower>,
    ) -> Option<Rc<Inode>> {
        let directory = parent.directory().ok()?;
        if directory.borrow().imported.contains(name) {
            return None;
        }
        let inode = self.import(parent.volume(), lower).ok()?;
        directory.borrow_mut().imported.insert(name.to_vec());
        parent.set_initial_entry(name, inode.clone());
        Some(inode)
    }
}
