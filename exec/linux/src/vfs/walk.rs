//! Path resolution, as in `path_resolution(7)`, and the listing of directories.

use super::{Context, Entry, FileSystem, Location, Result};
use crate::disk::{Inode, Kind, Name, Storage};
use crate::source::SYMLINKS_MAX;
use nix::errno::Errno;
use std::rc::Rc;

const NAME_BYTES_MAX: usize = 255;

/// Supplies the entries of [`Storage::Generated`] that were not installed. It is asked for one name
/// at a time, so the spelling of a path cannot matter.
pub trait Generator {
    /// Creates the inode of an entry, if the entry exists now.
    fn look_up(&self, directory: &Location, name: &[u8]) -> Option<Rc<Inode>>;

    /// The names that may currently be in a directory.
    fn names(&self, directory: &Location) -> Vec<Name>;

    /// Returns the file to which a [`Kind::MagicLink`] leads (`nd_jump_link`). Returns `None` for an
    /// object outside the file system, such as a pipe, for which the link itself then stands.
    fn follow(&self, link: &Inode) -> Result<Option<Location>>;

    /// Receives a path that does not exist, with its existing part in canonical form.
    fn note_missing(&self, path: &[u8]);
}

/// How the last component of a path is treated.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Last {
    Follow,
    /// A symbolic link is followed only if the path ends with a slash.
    NoFollow,
    /// The caller changes the name itself, and decides what a trailing slash means.
    Name,
    /// As for `O_CREAT`: a trailing slash gives `EISDIR`, whatever exists (`open_last_lookups`).
    Create {
        follows: bool,
    },
}

/// The state of one resolution, like Linux's `nameidata`.
struct Walk<'a> {
    fs: &'a FileSystem,
    context: &'a Context<'a>,
    /// Whether to see only the inodes that exist already, and to ignore permissions.
    is_peek: bool,
    followed_links: u32,
}

impl Walk<'_> {
    fn root(&self) -> &Location {
        self.context.root.as_ref().unwrap_or(&self.fs.root)
    }

    fn resolve(&mut self, start: &Location, path: &[u8], last: Last) -> Result<Entry> {
        let mut parent = match path.first() {
            None => return Err(Errno::ENOENT),
            Some(b'/') => self.root().clone(),
            Some(_) => start.clone(),
        };
        let (mut name, mut rest) = split_first(path);
        while let (following @ [_, ..], after) = split_first(rest) {
            let next = self.step(&parent, name, rest)?.ok_or(Errno::ENOENT)?;
            parent = match self.follow(&parent, &next, Last::Follow)? {
                Some(entry) => entry.into_existing()?,
                None => next,
            };
            name = following;
            rest = after;
        }
        let has_slash = !rest.is_empty();
        let mut entry = Entry {
            target: self.step(&parent, name, rest)?,
            name: name.to_vec(),
            parent,
            has_slash,
        };
        let last = match last {
            Last::Create { .. } if has_slash && entry.is_ordinary() => return Err(Errno::EISDIR),
            Last::NoFollow if has_slash => Last::Follow,
            Last::Name | Last::NoFollow | Last::Create { follows: false } => return Ok(entry),
            Last::Follow | Last::Create { follows: true } => last,
        };
        if let Some(link) = &entry.target
            && let Some(followed) = self.follow(&entry.parent, link, last)?
        {
            entry = followed;
        }
        if has_slash && let Some(inode) = entry.inode() {
            inode.directory()?;
        }
        Ok(entry)
    }

    /// Follows a link in the directory `parent`. Returns `None` for any other file.
    fn follow(&mut self, parent: &Location, link: &Location, last: Last) -> Result<Option<Entry>> {
        if link.inode.file_type() != libc::S_IFLNK {
            return Ok(None);
        }
        self.followed_links += 1;
        if self.followed_links > SYMLINKS_MAX {
            return Err(Errno::ELOOP);
        }
        if let Kind::Symlink(path) = &link.inode.kind {
            return self.resolve(parent, path, last).map(Some);
        }
        let generator = self
            .context
            .generator
            .expect("a generator has created the link");
        Ok(generator.follow(&link.inode)?.map(|target| Entry {
            parent: target.clone(),
            name: b".".to_vec(),
            target: Some(target),
            has_slash: false,
        }))
    }

    /// Looks up one component, which `rest` follows in the path.
    fn step(&self, parent: &Location, name: &[u8], rest: &[u8]) -> Result<Option<Location>> {
        parent.inode.directory()?;
        if !self.is_peek && !name.is_empty() {
            self.context.check_permission(&parent.inode, libc::X_OK)?;
        }
        let found = match name {
            b"" | b"." => return Ok(Some(parent.clone())),
            b".." if parent == self.root() => Some(parent.clone()),
            b".." => Some(
                Some(parent.parent())
                    .filter(Location::is_connected)
                    .ok_or(Errno::ENOENT)?,
            ),
            _ if name.len() > NAME_BYTES_MAX => return Err(Errno::ENAMETOOLONG),
            _ => self
                .look_up(parent, name, rest)?
                .map(|it| parent.child(name, it)),
        };
        Ok(found.map(|it| self.fs.mounts.cross(it)))
    }

    fn look_up(&self, parent: &Location, name: &[u8], rest: &[u8]) -> Result<Option<Rc<Inode>>> {
        if self.is_peek {
            return Ok(parent.inode.entry(name));
        }
        let stored = self.fs.media.look_up(&parent.inode, name)?;
        let (None, Some(generator)) = (&stored, self.context.generator_of(parent)) else {
            return Ok(stored);
        };
        let generated = generator.look_up(parent, name);
        match &generated {
            Some(inode) => inode.set_generated_in(&parent.inode, name),
            None => generator.note_missing(&[&parent.path(), &b"/"[..], name, rest].concat()),
        }
        Ok(generated)
    }
}

/// Splits a path into its first component and the rest, which is empty or starts with a slash.
fn split_first(mut path: &[u8]) -> (&[u8], &[u8]) {
    while let [b'/', rest @ ..] = path {
        path = rest;
    }
    path.split_at(
        path.iter()
            .position(|byte| *byte == b'/')
            .unwrap_or(path.len()),
    )
}

impl Context<'_> {
    fn generator_of(&self, directory: &Location) -> Option<&dyn Generator> {
        self.generator
            .filter(|_| matches!(directory.storage(), Storage::Generated))
    }
}

impl FileSystem {
    /// Resolves `path`, relative to `start` unless it is absolute. Only its last component may be
    /// missing.
    pub fn resolve(
        &self,
        context: &Context,
        start: &Location,
        path: &[u8],
        last: Last,
    ) -> Result<Entry> {
        let mut walk = Walk {
            fs: self,
            context,
            is_peek: false,
            followed_links: 0,
        };
        walk.resolve(start, path, last)
    }

    /// Finds only what the machine has already looked up or created. A first lookup assigns an inode
    /// number, and so would change the run.
    pub fn peek(&self, root: &Location, start: &Location, path: &[u8]) -> Option<Location> {
        let mut walk = Walk {
            fs: self,
            context: &Context {
                root: Some(root.clone()),
                ..Context::default()
            },
            is_peek: true,
            followed_links: 0,
        };
        walk.resolve(start, path, Last::Follow).ok()?.target
    }

    /// Returns `.`, `..`, the stored entries of a directory by name, and then the generated ones. As
    /// in Linux, a mount point has the inode that the mount hides.
    pub fn list(&self, context: &Context, directory: &Location) -> Result<Vec<(Name, Rc<Inode>)>> {
        let inode = &directory.inode;
        self.media.import_all(inode)?;
        let mut entries = vec![
            (b".".to_vec(), inode.clone()),
            (b"..".to_vec(), directory.parent().inode),
        ];
        entries.extend(inode.directory()?.borrow().entries.clone());
        entries.retain(|(name, it)| it.id != Inode::UNLISTED || matches!(&name[..], b"." | b".."));
        if let Some(generator) = context.generator_of(directory) {
            for name in generator.names(directory) {
                if inode.entry(&name).is_none()
                    && let Some(child) = generator.look_up(directory, &name)
                {
                    entries.push((name, child));
                }
            }
        }
        Ok(entries)
    }
}
