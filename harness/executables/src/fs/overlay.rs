//! Copy-on-write views of real directories.
//!
//! A real directory can be shown on a writable volume. Each of its entries then becomes an ordinary
//! inode of that volume at its first lookup, and a file is *copied up* when it is first opened for
//! writing. As with overlayfs, a mapping from before the copy keeps showing the real file.

use super::{Contents, Inode, Kind, Result};
use nix::errno::Errno;
use std::cell::RefCell;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

const CHUNK_BYTES: u64 = 1 << 20;

/// The real file that supplies the data of a writable file.
pub(super) struct Lower {
    path: PathBuf,
    pub(super) len: u64,
}

impl Kind {
    pub(super) fn into_writable(self) -> Kind {
        let Kind::HostFile { path, len } = self else {
            return self;
        };
        let mut contents = Contents::default();
        contents.lower = Some(Lower { path, len });
        Kind::File(RefCell::new(contents))
    }
}

impl Inode {
    /// The real file that has the data of this file, unless it has been copied up.
    pub fn backing_path(&self) -> Option<PathBuf> {
        match &self.kind {
            Kind::HostFile { path, .. } => Some(path.clone()),
            Kind::File(contents) => Some(contents.borrow().lower.as_ref()?.path.clone()),
            _ => None,
        }
    }

    /// Copies the data from `real`, the file at [`Inode::backing_path`]. The copy is durable.
    pub fn copy_up(&self, real: &File) -> Result<()> {
        let mut contents = self.contents().ok_or(Errno::EROFS)?;
        let len = contents.size();
        for offset in (0..len).step_by(CHUNK_BYTES as usize) {
            let mut chunk = vec![0; CHUNK_BYTES.min(len - offset) as usize];
            real.read_exact_at(&mut chunk, offset)
                .map_err(|_| Errno::EIO)?;
            contents.live.write(offset, &chunk);
        }
        contents.durability.durable = contents.live.clone();
        contents.lower = None;
        Ok(())
    }
}
