//! The JSON form of an [`Index`], and of the container images.

use gamekeeper_io::time::NS_PER_S;
use gamekeeper_linux::source::{Index, Metadata, Store};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::PathBuf;

/// `I` is an image, or a reference to one.
#[derive(Serialize, Deserialize)]
pub struct Manifest<I> {
    pub images: BTreeMap<String, I>,
    system: Text,
    paths: Vec<(Text, Option<Entry>)>,
    listings: Vec<(Text, Option<Vec<Text>>)>,
    hashes: Vec<(Text, Option<String>)>,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
enum Entry {
    Directory {
        mode: u32,
    },
    File {
        mode: u32,
        len: u64,
        modified_s: u64,
        #[serde(default)]
        modified_subsec_ns: u64,
    },
    Symlink {
        target: Text,
    },
    Special,
}

/// A path or a name, which need not be UTF-8.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Text {
    Utf8(String),
    Bytes(Vec<u8>),
}

impl Text {
    fn new(text: impl AsRef<OsStr>) -> Text {
        match String::from_utf8(text.as_ref().as_bytes().into()) {
            Ok(text) => Text::Utf8(text),
            Err(error) => Text::Bytes(error.into_bytes()),
        }
    }

    fn into_os_string(self) -> OsString {
        match self {
            Text::Utf8(text) => text.into(),
            Text::Bytes(bytes) => OsString::from_vec(bytes),
        }
    }

    fn into_name(self) -> Result<OsString, String> {
        let name = self.into_os_string();
        if is_name(name.as_bytes()) {
            Ok(name)
        } else {
            Err(format!("invalid name {name:?}"))
        }
    }

    fn into_path(self) -> Result<PathBuf, String> {
        let path = self.into_os_string();
        match path.as_bytes() {
            b"/" => Ok(path.into()),
            [b'/', rest @ ..] if rest.split(|byte| *byte == b'/').all(is_name) => Ok(path.into()),
            _ => Err(format!("invalid path {path:?}")),
        }
    }
}

fn is_name(name: &[u8]) -> bool {
    !matches!(name, b"" | b"." | b"..") && !name.contains(&b'/') && !name.contains(&0)
}

impl From<Metadata> for Entry {
    fn from(metadata: Metadata) -> Entry {
        match metadata {
            Metadata::Directory { mode } => Entry::Directory { mode },
            Metadata::File {
                mode,
                len,
                modified_ns,
            } => Entry::File {
                mode,
                len,
                modified_s: modified_ns / NS_PER_S,
                modified_subsec_ns: modified_ns % NS_PER_S,
            },
            Metadata::Symlink { target } => Entry::Symlink {
                target: Text::new(target),
            },
            Metadata::Special => Entry::Special,
        }
    }
}

impl From<Entry> for Metadata {
    fn from(entry: Entry) -> Metadata {
        match entry {
            Entry::Directory { mode } => Metadata::Directory { mode },
            Entry::File {
                mode,
                len,
                modified_s,
                modified_subsec_ns,
            } => Metadata::File {
                mode,
                len,
                modified_ns: modified_s
                    .saturating_mul(NS_PER_S)
                    .saturating_add(modified_subsec_ns),
            },
            Entry::Symlink { target } => Metadata::Symlink {
                target: target.into_os_string().into(),
            },
            Entry::Special => Metadata::Special,
        }
    }
}

impl<I> Manifest<I> {
    pub fn new(system: impl AsRef<OsStr>, index: &Index, images: BTreeMap<String, I>) -> Self {
        let names = |names: &Vec<OsString>| names.iter().map(Text::new).collect();
        let paths = index.paths.iter();
        let listings = index.listings.iter();
        let hashes = index.hashes.iter();
        Manifest {
            images,
            system: Text::new(system),
            paths: paths
                .map(|(path, it)| (Text::new(path), it.clone().map(Entry::from)))
                .collect(),
            listings: listings
                .map(|(path, it)| (Text::new(path), it.as_ref().map(names)))
                .collect(),
            hashes: hashes
                .map(|(path, it)| (Text::new(path), it.clone()))
                .collect(),
        }
    }

    /// Returns the path of the system file and the index, or what is malformed.
    pub fn validate(self) -> Result<(PathBuf, Index), String> {
        let mut index = Index::default();
        for (path, entry) in self.paths {
            index
                .paths
                .insert(path.into_path()?, entry.map(Metadata::from));
        }
        for (path, names) in self.listings {
            let names = names.map(|names| names.into_iter().map(Text::into_name).collect());
            index.listings.insert(path.into_path()?, names.transpose()?);
        }
        for (path, hash) in self.hashes {
            if let Some(hash) = hash.as_ref().filter(|hash| !Store::is_hash(hash)) {
                return Err(format!("invalid hash {hash:?}"));
            }
            index.hashes.insert(path.into_path()?, hash);
        }
        Ok((self.system.into_path()?, index))
    }
}
