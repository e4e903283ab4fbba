//! Merges the layers of an image into one tree in memory.

use super::Store;
use super::links::{self, Step, Unresolved};
use crate::disk::Owner;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::sync::{Arc, OnceLock};
use tar::EntryType;

/// The prefix of an entry that removes a name of the lower layers.
const WHITEOUT: &str = ".wh.";
/// The entry that removes all names of the lower layers from its directory.
const OPAQUE: &str = ".wh..wh..opq";

/// An index into [`Files`]. Hard links share it.
pub type FileId = usize;
pub const ROOT: FileId = 0;

/// A name or a path with one character for each byte, because JSON needs valid Unicode.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Latin1(String);

impl Latin1 {
    pub fn new(bytes: &[u8]) -> Latin1 {
        Latin1(bytes.iter().copied().map(char::from).collect())
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        self.0.chars().map(|it| it as u8).collect()
    }

    fn components(&self) -> Vec<Latin1> {
        self.0
            .split('/')
            .filter(|it| !matches!(*it, "" | "."))
            .map(|it| Latin1(it.into()))
            .collect()
    }
}

type Entries = BTreeMap<Latin1, FileId>;

#[derive(Serialize, Deserialize)]
pub struct ImageFile {
    pub mode: u32,
    pub owner: Owner,
    /// A Unix time.
    pub modified_s: u64,
    pub kind: FileKind,
}

#[derive(Serialize, Deserialize)]
pub enum FileKind {
    Directory(Entries),
    Regular { hash: Arc<str>, len: u64 },
    Symlink(Latin1),
    Fifo,
}

impl ImageFile {
    /// A directory that has no entry of its own in a layer.
    fn implied_directory() -> ImageFile {
        ImageFile {
            mode: 0o755,
            owner: Owner::ROOT,
            modified_s: 0,
            kind: FileKind::Directory(Entries::new()),
        }
    }
}

pub struct Change {
    path: Latin1,
    content: Content,
}

enum Content {
    File(ImageFile),
    HardLink(Latin1),
    /// Machines have only the simulator's devices.
    Device,
}

fn invalid(path: &Latin1, why: &str) -> io::Error {
    io::Error::other(format!("`{}` {why}", path.to_bytes().escape_ascii()))
}

/// Reads an uncompressed layer, and adds the contents of its files to `store`.
pub fn read_layer(input: impl Read, store: &Store) -> io::Result<Vec<Change>> {
    let mut changes = Vec::new();
    for entry in tar::Archive::new(input).entries()? {
        let mut entry = entry?;
        let path = Latin1::new(&entry.path_bytes());
        if path.0.split('/').any(|it| it == "..") {
            return Err(invalid(&path, "contains `..`"));
        }
        if !entry.header().entry_type().is_pax_global_extensions() {
            let content = read_content(&mut entry, store)?;
            changes.push(Change { path, content });
        }
    }
    Ok(changes)
}

fn read_content(entry: &mut tar::Entry<'_, impl Read>, store: &Store) -> io::Result<Content> {
    let target = Latin1::new(&entry.link_name_bytes().unwrap_or_default());
    let kind = match entry.header().entry_type() {
        EntryType::Link => return Ok(Content::HardLink(target)),
        EntryType::Char | EntryType::Block => return Ok(Content::Device),
        EntryType::Directory => FileKind::Directory(Entries::new()),
        EntryType::Symlink => FileKind::Symlink(target),
        EntryType::Fifo => FileKind::Fifo,
        _ => FileKind::Regular {
            len: entry.size(),
            hash: store.insert(entry)?.into(),
        },
    };
    // Some writers leave a field blank for 0.
    let header = entry.header();
    Ok(Content::File(ImageFile {
        mode: header.mode().unwrap_or(0),
        owner: Owner {
            user: header.uid().unwrap_or(0) as u32,
            group: header.gid().unwrap_or(0) as u32,
        },
        modified_s: header.mtime().unwrap_or(0),
        kind,
    }))
}

/// A name that its directory lacks.
struct Missing {
    parent: FileId,
    name: Latin1,
}

/// The files of an image, including those that upper layers have made unreachable.
#[derive(Serialize, Deserialize)]
pub struct Files {
    files: Vec<ImageFile>,
    #[serde(skip)]
    hard_links: OnceLock<Vec<Vec<Vec<u8>>>>,
}

impl Default for Files {
    fn default() -> Files {
        Files {
            files: vec![ImageFile::implied_directory()],
            hard_links: OnceLock::new(),
        }
    }
}

impl Files {
    pub fn get(&self, id: FileId) -> &ImageFile {
        &self.files[id]
    }

    /// Returns `None` unless the file is a directory.
    pub fn entries(&self, id: FileId) -> Option<&Entries> {
        match &self.files[id].kind {
            FileKind::Directory(entries) => Some(entries),
            _ => None,
        }
    }

    fn entries_mut(&mut self, id: FileId) -> Option<&mut Entries> {
        match &mut self.files[id].kind {
            FileKind::Directory(entries) => Some(entries),
            _ => None,
        }
    }

    pub fn child(&self, parent: FileId, name: &Latin1) -> Option<FileId> {
        self.entries(parent)?.get(name).copied()
    }

    /// Returns the file at a path, following symbolic links.
    pub fn find(&self, path: &str) -> Option<&ImageFile> {
        self.find_id(path).map(|id| self.get(id))
    }

    pub fn find_id(&self, path: &str) -> Option<FileId> {
        let path = Latin1::new(path.as_bytes());
        self.resolve(&path.components()).ok()
    }

    /// Returns the hash and the length of each regular file that has a name.
    pub fn contents(&self) -> BTreeMap<&str, u64> {
        let mut contents = BTreeMap::new();
        let mut left = vec![ROOT];
        while let Some(id) = left.pop() {
            match &self.get(id).kind {
                FileKind::Directory(entries) => left.extend(entries.values()),
                FileKind::Regular { hash, len } => _ = contents.insert(&**hash, *len),
                FileKind::Symlink(_) | FileKind::Fifo => {}
            }
        }
        contents
    }

    /// True if every entry refers to a file, and no directory has two names. This is for trees
    /// that another process has written.
    pub fn is_well_formed(&self) -> bool {
        let mut directories = BTreeSet::from([ROOT]);
        let entries = (0..self.files.len()).filter_map(|id| self.entries(id));
        let is_valid = |id: &FileId| {
            *id < self.files.len() && (self.entries(*id).is_none() || directories.insert(*id))
        };
        !self.files.is_empty() && entries.flat_map(Entries::values).all(is_valid)
    }

    fn resolve(&self, path: &[Latin1]) -> Result<FileId, Unresolved<Missing>> {
        let path = Vec::from_iter(path.iter().map(Latin1::to_bytes)).join(&b'/');
        links::resolve(ROOT, &path, |&parent, name| {
            let name = Latin1::new(name);
            let id = self.child(parent, &name).ok_or(Missing { parent, name })?;
            Ok(match &self.get(id).kind {
                FileKind::Directory(_) => Step::Directory(id),
                FileKind::Symlink(target) => Step::Symlink(target.to_bytes()),
                FileKind::Regular { .. } | FileKind::Fifo => Step::File(id),
            })
        })
    }

    fn create_directories(&mut self, path: &[Latin1]) -> Option<FileId> {
        loop {
            match self.resolve(path) {
                Ok(id) => return Some(id),
                Err(Unresolved::Loop | Unresolved::NotADirectory) => return None,
                Err(Unresolved::Lookup(Missing { parent, name })) => {
                    self.create(parent, name, ImageFile::implied_directory())?
                }
            }
        }
    }

    fn create(&mut self, parent: FileId, name: Latin1, file: ImageFile) -> Option<()> {
        let id = self.files.len();
        self.entries_mut(parent)?.insert(name, id);
        self.files.push(file);
        Some(())
    }

    /// Applies a layer. Its whiteouts come first, because they affect only the lower layers.
    pub fn apply(&mut self, changes: Vec<Change>) -> io::Result<()> {
        let is_whiteout = |it: &Change| it.path.0.split('/').any(|name| name.starts_with(WHITEOUT));
        let (whiteouts, additions): (Vec<_>, Vec<_>) = changes.into_iter().partition(is_whiteout);
        for whiteout in whiteouts {
            self.white_out(&whiteout.path.components());
        }
        for Change { path, content } in additions {
            let why = match content {
                Content::HardLink(_) => "is not a link to a file of the image",
                _ => "is not in a directory",
            };
            self.add(&path.components(), content)
                .ok_or_else(|| invalid(&path, why))?;
        }
        Ok(())
    }

    /// Follows no symbolic link, because the same layer may replace the link with a directory.
    fn white_out(&mut self, path: &[Latin1]) -> Option<()> {
        let (name, above) = path.split_last()?;
        let parent = above
            .iter()
            .try_fold(ROOT, |id, name| self.child(id, name))?;
        let entries = self.entries_mut(parent)?;
        if name.0 == OPAQUE {
            entries.clear();
        } else {
            entries.remove(&Latin1(name.0.strip_prefix(WHITEOUT)?.into()));
        }
        Some(())
    }

    fn add(&mut self, path: &[Latin1], content: Content) -> Option<()> {
        // Like Docker, ignore an entry for the root.
        let Some((name, above)) = path.split_last() else {
            return Some(());
        };
        let parent = self.create_directories(above)?;
        match content {
            Content::File(mut file) => {
                if let FileKind::Directory(entries) = &mut file.kind
                    && let Some(lower) =
                        self.child(parent, name).and_then(|id| self.entries_mut(id))
                {
                    *entries = std::mem::take(lower);
                }
                self.create(parent, name.clone(), file)?;
            }
            Content::HardLink(target) => {
                let mut target = target.components();
                let last = target.pop()?;
                let id = self
                    .child(self.resolve(&target).ok()?, &last)
                    .filter(|id| self.entries(*id).is_none())?;
                self.entries_mut(parent)?.insert(name.clone(), id);
            }
            Content::Device => _ = self.entries_mut(parent)?.remove(name),
        }
        Some(())
    }

    /// Returns the absolute paths of each file that has several.
    pub fn hard_links(&self) -> &[Vec<Vec<u8>>] {
        self.hard_links.get_or_init(|| {
            let mut paths = vec![Vec::new(); self.files.len()];
            let mut left = vec![(ROOT, Vec::new())];
            while let Some((id, path)) = left.pop() {
                for (name, child) in self.entries(id).into_iter().flatten() {
                    left.push((*child, [&path, &b"/"[..], &name.to_bytes()].concat()));
                }
                paths[id].push(path);
            }
            paths.retain(|it| it.len() > 1);
            paths
        })
    }
}
