//! Interns paths for the duration of one check, and records the parent of each. Ids are never
//! reused.

use rustc_hash::FxHashMap;
use std::borrow::Cow;

pub type PathId = u32;

/// The parent of the root, and of strings that are not absolute paths.
pub const NO_PATH: PathId = u32::MAX;

#[derive(Clone)]
pub struct Paths<'h> {
    ids: FxHashMap<Cow<'h, str>, PathId>,
    /// Buffer for the path of a child.
    scratch: String,
    names: Vec<Cow<'h, str>>,
    parents: Vec<PathId>,
    children: Vec<Vec<PathId>>,
}

impl<'h> Paths<'h> {
    /// Creates a table that contains only the root, with id 0.
    pub fn new() -> Self {
        let mut paths = Paths {
            ids: FxHashMap::default(),
            scratch: String::new(),
            names: Vec::new(),
            parents: Vec::new(),
            children: Vec::new(),
        };
        paths.add(Cow::Borrowed("/"), NO_PATH);
        paths
    }

    /// Returns the id of a path, interning it if necessary.
    pub fn id(&mut self, path: &'h str) -> PathId {
        match self.ids.get(path) {
            Some(&id) => id,
            None => self.intern(Cow::Borrowed(path)),
        }
    }

    /// Returns the id of a path, or None if it has not been interned.
    pub fn find(&self, path: &str) -> Option<PathId> {
        self.ids.get(path).copied()
    }

    /// Like [`Paths::id`], for a path that is not borrowed from the history.
    pub fn id_of(&mut self, path: &str) -> PathId {
        match self.ids.get(path) {
            Some(&id) => id,
            None => self.intern(Cow::Owned(path.to_string())),
        }
    }

    /// Returns the id of the child `name` of `parent`.
    pub fn child(&mut self, parent: PathId, name: &str) -> PathId {
        let mut path = std::mem::take(&mut self.scratch);
        path.clear();
        path.push_str(self.names[parent as usize].trim_end_matches('/'));
        path.push('/');
        path.push_str(name);
        let id = self.id_of(&path);
        self.scratch = path;
        id
    }

    pub fn name(&self, id: PathId) -> &str {
        self.names.get(id as usize).map_or("(no path)", |name| name)
    }

    /// Returns the parent's id; [`NO_PATH`] for the root and for an invalid id.
    pub fn parent(&self, id: PathId) -> PathId {
        self.parents.get(id as usize).copied().unwrap_or(NO_PATH)
    }

    /// Iterates over a path and all its ancestors.
    pub fn upwards(&self, id: PathId) -> impl Iterator<Item = PathId> + '_ {
        let next = |&id: &PathId| Some(self.parent(id)).filter(|&above| above != NO_PATH);
        std::iter::successors(Some(id).filter(|&id| id != NO_PATH), next)
    }

    /// Returns the interned children of a path, whether or not they have a node.
    pub fn children(&self, id: PathId) -> &[PathId] {
        &self.children[id as usize]
    }

    /// Iterates over a path and those of its descendants that have interned children. Their child
    /// lists together contain all descendants.
    pub fn parents_in_subtree(&self, id: PathId) -> impl Iterator<Item = PathId> + '_ {
        let mut pending = vec![id];
        std::iter::from_fn(move || {
            let parent = pending.pop()?;
            pending.extend(
                self.children(parent)
                    .iter()
                    .filter(|&&child| !self.children(child).is_empty()),
            );
            Some(parent)
        })
    }

    /// Returns the number of interned paths. Ids start at 0.
    pub fn len(&self) -> usize {
        self.names.len()
    }

    fn intern(&mut self, path: Cow<'h, str>) -> PathId {
        let parent = match path.rfind('/') {
            Some(0) => 0,
            Some(slash) => self.id_of(&path[..slash]),
            None => NO_PATH,
        };
        self.add(path, parent)
    }

    fn add(&mut self, path: Cow<'h, str>, parent: PathId) -> PathId {
        let id = self.names.len() as PathId;
        self.ids.insert(path.clone(), id);
        self.names.push(path);
        self.parents.push(parent);
        self.children.push(Vec::new());
        if parent != NO_PATH {
            self.children[parent as usize].push(id);
        }
        id
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_has_one_id_and_a_parent() {
        let mut paths = Paths::new();
        let leaf = paths.id("/a/b/c");
        assert_eq!(paths.id("/a/b/c"), leaf);
        let parent = paths.parent(leaf);
        assert_eq!(paths.name(parent), "/a/b");
        assert_eq!(paths.child(parent, "c"), leaf);
        assert_eq!(paths.child(0, "a"), paths.parent(parent));
        assert_eq!(paths.parent(0), NO_PATH);
        let odd = paths.id("no slash");
        assert_eq!(paths.parent(odd), NO_PATH);
    }
}
