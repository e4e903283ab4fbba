//! The bytes that are read and written in each namespace, that is, below each child of the root.
//!
//! Clients choose the names, so their number, length and characters are limited. A namespace is
//! forgotten with its znode, so short-lived znodes do not use up the table.
//!
//! In ZooKeeper: `DataTree.updateReadStat` and `updateWriteStat`.

use crate::base::limits::{NAMESPACE_BYTES_MAX, NAMESPACES_MAX};
use crate::proto::Stat;
use crate::txn::Txn;
use bytes::Bytes;
use std::borrow::Cow;
use std::fmt;

/// The name under which the namespaces beyond [`NAMESPACES_MAX`] are counted.
pub const OTHER: &str = "_other";

/// The sizes of some operations, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Sizes {
    pub count: u64,
    pub sum: u64,
    pub min: u64,
    pub max: u64,
}

impl Sizes {
    fn add(&mut self, bytes: usize) {
        let bytes = bytes as u64;
        self.min = if self.count == 0 {
            bytes
        } else {
            self.min.min(bytes)
        };
        self.max = self.max.max(bytes);
        self.sum = self.sum.saturating_add(bytes);
        self.count += 1;
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct NamespaceTraffic {
    pub reads: Sizes,
    pub writes: Sizes,
}

#[derive(Default)]
pub struct Namespaces {
    /// Sorted by name.
    entries: Vec<(String, NamespaceTraffic)>,
    /// The position of the last entry that was used. It is only a hint.
    recent: usize,
}

impl fmt::Debug for Namespaces {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} namespaces", self.entries.len())
    }
}

fn is_in_namespace(path: &str, name: &str) -> bool {
    let rest = path
        .strip_prefix('/')
        .and_then(|names| names.strip_prefix(name));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// The first name in an absolute path, shortened.
fn first_name(path: &str) -> &str {
    let names = path.strip_prefix('/').unwrap_or_default();
    let end = names
        .bytes()
        .take(NAMESPACE_BYTES_MAX)
        .position(|byte| byte == b'/');
    &names[..end.unwrap_or_else(|| names.floor_char_boundary(NAMESPACE_BYTES_MAX))]
}

/// The first name in a path, shortened, and without characters that a metric's name or label would
/// have to escape. It is empty for the root.
fn name_of(path: &str) -> Cow<'_, str> {
    let name = first_name(path);
    let is_special = |c: char| !c.is_ascii_alphanumeric() && !matches!(c, '_' | '-' | '.');
    if name.bytes().map(char::from).any(is_special) {
        name.replace(is_special, "_").into()
    } else {
        name.into()
    }
}

impl Namespaces {
    pub fn iter(&self) -> impl Iterator<Item = (&str, &NamespaceTraffic)> {
        self.entries
            .iter()
            .map(|(name, traffic)| (&**name, traffic))
    }

    /// Counts a successful read that returns `bytes` of data or of child names.
    pub fn count_read(&mut self, path: &str, bytes: usize) {
        self.count(path, |all| all.reads.add(path.len() + bytes + Stat::BYTES));
    }

    /// Counts the changes of a committed transaction.
    pub fn count_writes(&mut self, txn: &Txn) {
        let mut write = |path: &str, data: &Option<Bytes>| {
            let bytes = path.len() + data.as_ref().map_or(0, Bytes::len);
            self.count(path, |all| all.writes.add(bytes));
        };
        match txn {
            Txn::Create(create) => write(&create.path, &create.data),
            Txn::SetData { path, data, .. } => write(path, data),
            Txn::Delete { path } | Txn::DeleteContainer { path } => self.count_delete(path),
            Txn::CloseSession { paths } => {
                paths
                    .iter()
                    .flatten()
                    .for_each(|path| self.count_delete(path));
            }
            Txn::Multi(parts) => parts.iter().for_each(|part| self.count_writes(part)),
            Txn::CreateSession { .. }
            | Txn::Error { .. }
            | Txn::SetAcl { .. }
            | Txn::Check { .. }
            | Txn::Configuration(_) => {}
        }
    }

    fn count_delete(&mut self, path: &str) {
        if path.rfind('/') == Some(0) {
            if let Ok(at) = self.search(&name_of(path)) {
                self.entries.remove(at);
            }
        } else {
            self.count(path, |all| all.writes.add(path.len()));
        }
    }

    fn count(&mut self, path: &str, add: impl FnOnce(&mut NamespaceTraffic)) {
        if let Some((name, traffic)) = self.entries.get_mut(self.recent)
            && is_in_namespace(path, name)
        {
            add(traffic);
        } else if let Some(at) = self.find_or_insert(&name_of(path)) {
            self.recent = at;
            add(&mut self.entries[at].1);
        }
    }

    fn search(&self, name: &str) -> Result<usize, usize> {
        self.entries
            .binary_search_by(|(other, _)| other.as_str().cmp(name))
    }

    /// Returns the position of the entry that counts a namespace, or `None` for the root.
    fn find_or_insert(&mut self, name: &str) -> Option<usize> {
        match self.search(name) {
            Ok(at) => Some(at),
            Err(_) if name.is_empty() => None,
            Err(_) if self.entries.len() >= NAMESPACES_MAX && name != OTHER => {
                self.find_or_insert(OTHER)
            }
            Err(at) => {
                self.entries
                    .insert(at, (name.to_string(), NamespaceTraffic::default()));
                Some(at)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(namespaces: &Namespaces) -> Vec<&str> {
        namespaces.iter().map(|(name, _)| name).collect()
    }

    #[test]
    fn a_namespace_is_not_confused_with_the_previous_one() {
        let mut namespaces = Namespaces::default();
        for path in ["/a", "/a/b", "/ab", "/ab/c", "/a"] {
            namespaces.count_read(path, 0);
        }
        let counts = namespaces
            .iter()
            .map(|(name, traffic)| (name, traffic.reads.count));
        assert_eq!(Vec::from_iter(counts), [("a", 3), ("ab", 2)]);
    }

    #[test]
    fn names_are_short_and_need_no_escaping() {
        let mut namespaces = Namespaces::default();
        let long = format!("/x{}", "é".repeat(1000));
        for path in ["/", "/a-1.b/c", "/a\"} 1\\é", &long] {
            namespaces.count_read(path, 0);
        }
        let short = format!("x{}", "_".repeat(31));
        assert_eq!(names(&namespaces), ["a-1.b", "a___1__", &short]);
    }

    #[test]
    fn the_table_is_bounded_and_a_deleted_namespace_frees_its_entry() {
        let mut namespaces = Namespaces::default();
        for number in 0..1000 {
            let path = format!("/lock{number}");
            namespaces.count_read(&path, 0);
            namespaces.count_writes(&Txn::Delete { path: path.into() });
        }
        assert_eq!(namespaces.iter().count(), 0);
        for number in 0..1000 {
            namespaces.count_read(&format!("/n{number}/child"), 0);
        }
        assert_eq!(namespaces.iter().count(), NAMESPACES_MAX + 1);
        assert_eq!(
            namespaces.entries[namespaces.search(OTHER).unwrap()]
                .1
                .reads
                .count,
            1000 - NAMESPACES_MAX as u64
        );
    }
}
