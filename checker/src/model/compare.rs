//! Compares Stats and child lists with the nodes of the model, and describes nodes.
//!
//! All fields of a Stat follow from the writes, except wall-clock times, which are taken from the
//! first response that shows them. The tree stores only the number of a node's children. A child
//! list is therefore checked by marking each listed node, which finds duplicates, and comparing the
//! count.
//!
//! See P17 in `docs/sim/checker.md`.

use super::acl::OPEN;
use super::eval::Diff;
use super::paths::PathId;
use super::tree::{CONFIG, NO_SESSION, Node, TIME_UNKNOWN, Tree};
use crate::explain::describe;
use crate::history::{ServerDeletion, StartNode, Stat};
use crate::property::Property;

impl Node {
    /// The cversion that servers report.
    fn cversion(&self) -> i32 {
        self.creates.wrapping_mul(2).wrapping_sub(self.children)
    }

    fn data_length(&self) -> i32 {
        self.data
            .as_ref()
            .map_or(0, |data| data.bytes().len() as i32)
    }

    /// True if a Stat agrees with this node, ignoring times. This is the fast path for ordinary
    /// nodes; it returns false for ephemeral nodes, containers and TTL nodes.
    #[inline]
    fn matches_stat(&self, seen: &Stat) -> bool {
        let zxids = (self.czxid ^ seen.czxid)
            | (self.mzxid ^ seen.mzxid)
            | (self.pzxid ^ seen.pzxid)
            | seen.ephemeral_owner;
        let counts = (self.version ^ seen.version)
            | (self.aversion ^ seen.aversion)
            | (self.children ^ seen.num_children)
            | (self.cversion() ^ seen.cversion)
            | (self.data_length() ^ seen.data_length);
        let is_ordinary =
            self.owner == NO_SESSION && self.server_deletion.is_none() && !self.opaque;
        zxids == 0 && counts == 0 && is_ordinary
    }
}

impl Tree<'_> {
    /// Returns the first field in which a Stat differs, as a [`Diff::Stat`].
    /// If the node's ctime or mtime is not known yet, copies it from the Stat.
    pub fn stat_differs(&mut self, id: PathId, seen: &Stat) -> Option<Diff> {
        self.comparison.note(Property::StatArithmetic);
        if !self.nodes[id as usize].matches_stat(seen) {
            let node = &mut self.nodes[id as usize];
            if node.opaque {
                self.comparison.has_opaque_node = true;
                return None;
            }
            for (known, seen) in [
                (&mut node.version, seen.version),
                (&mut node.aversion, seen.aversion),
            ] {
                if (*known, seen) == (-1, 0) {
                    *known = 0;
                    self.skips_minus_one = true;
                }
            }
            let differing = self.field_differs(id, seen);
            if differing.is_some() {
                return differing;
            }
        }
        let node = &mut self.nodes[id as usize];
        for (field, known, got) in [
            ("ctime", &mut node.ctime, seen.ctime),
            ("mtime", &mut node.mtime, seen.mtime),
        ] {
            if *known == TIME_UNKNOWN {
                *known = got;
            } else if *known != got {
                return Some(Diff::Stat {
                    path: id,
                    field,
                    expected: *known,
                    got,
                });
            }
        }
        None
    }

    /// Like [`Tree::stat_differs`], but ignores times.
    #[inline(never)]
    fn field_differs(&self, id: PathId, seen: &Stat) -> Option<Diff> {
        let node = self.node(id);
        let owner = self.session_ids.get(node.owner as usize);
        // For containers and TTL nodes, ClickHouse Keeper reports its internal encoding of the
        // node's kind as the ephemeral owner.
        let owner = match node.server_deletion {
            Some(server_deletion) if seen.ephemeral_owner == server_deletion.owner() => {
                server_deletion.owner()
            }
            Some(_) | None => owner.copied().unwrap_or(0),
        };
        // The number of children ever created, computed from the reported cversion.
        let created = seen.cversion.wrapping_add(seen.num_children) / 2;
        let children = node.children;
        let length = node.data_length();
        let fields = [
            ("czxid", node.czxid, seen.czxid),
            ("mzxid", node.mzxid, seen.mzxid),
            ("version", node.version.into(), seen.version.into()),
            ("ephemeralOwner", owner, seen.ephemeral_owner),
            ("aversion", node.aversion.into(), seen.aversion.into()),
            ("children created", node.creates.into(), created.into()),
            ("numChildren", children.into(), seen.num_children.into()),
            ("cversion", node.cversion().into(), seen.cversion.into()),
            ("pzxid", node.pzxid, seen.pzxid),
            ("dataLength", length.into(), seen.data_length.into()),
        ];
        let (field, expected, got) = fields
            .into_iter()
            .find(|(_, expected, got)| expected != got)?;
        Some(Diff::Stat {
            path: id,
            field,
            expected,
            got,
        })
    }

    /// Clears all marks, before a new child list is compared.
    pub fn next_generation(&mut self) {
        self.generation += 1;
        if self.nodes.len() < self.paths.len() {
            self.grow();
        }
    }

    /// Marks a node. Returns false if the node was already marked.
    pub fn mark(&mut self, id: PathId) -> bool {
        if self.marks.len() <= id as usize {
            self.grow();
        }
        let fresh = self.marks[id as usize] != self.generation;
        self.marks[id as usize] = self.generation;
        fresh
    }

    /// An existing child of `parent` that is not marked.
    pub fn unmarked_child(&self, parent: PathId) -> Option<PathId> {
        (0..self.nodes.len() as PathId).find(|&id| {
            self.paths.parent(id) == parent
                && self.node(id).exists
                && self.marks[id as usize] != self.generation
        })
    }

    /// Returns all nodes, sorted by path, as the start state of a history that begins here.
    pub fn start_nodes(&self) -> Vec<StartNode> {
        let mut nodes: Vec<StartNode> = (0..self.nodes.len() as PathId)
            .filter(|&id| self.node(id).exists && self.paths.name(id) != CONFIG)
            .map(|id| self.start_node(id))
            .collect();
        nodes.sort_by(|left, right| left.path.cmp(&right.path));
        nodes
    }

    fn start_node(&self, id: PathId) -> StartNode {
        let node = self.node(id);
        let owner = self.session_ids.get(node.owner as usize);
        let stat = Stat {
            czxid: node.czxid,
            mzxid: node.mzxid,
            ctime: node.ctime,
            mtime: node.mtime,
            version: node.version,
            cversion: node.cversion(),
            aversion: node.aversion,
            ephemeral_owner: owner.copied().unwrap_or(0),
            data_length: node.data_length(),
            num_children: node.children,
            pzxid: node.pzxid,
        };
        let acl = match node.acl {
            OPEN => Vec::new(),
            restricted => self.acls.entries(restricted).to_vec(),
        };
        StartNode {
            path: self.paths.name(id).into(),
            data: node.data.clone(),
            stat,
            acl,
            server_deletion: node.server_deletion,
        }
    }

    pub fn describe(&self, id: PathId) -> String {
        let path = self.paths.name(id);
        let node = self.node(id);
        if !node.exists {
            return format!("{path} does not exist");
        }
        let data = describe::value(&node.data);
        let children = describe::count(node.children, "child", "children");
        let owner = self.session_ids.get(node.owner as usize);
        let owner = match (owner, node.server_deletion) {
            (Some(owner), _) => format!(", ephemeral of session {owner:#x}"),
            (None, Some(ServerDeletion::Container)) => ", container".to_string(),
            (None, Some(ServerDeletion::Ttl(0))) => ", perhaps a container or TTL node".to_string(),
            (None, Some(ServerDeletion::Ttl(ttl_ms))) => format!(", TTL {ttl_ms} ms"),
            (None, None) => String::new(),
        };
        let acl = match node.acl {
            OPEN => String::new(),
            restricted => format!(", {}", describe::acl(self.acls.entries(restricted))),
        };
        format!(
            "{path} = {data}, version {}, czxid {:#x}, mzxid {:#x}, pzxid {:#x}, {children}, next sequence number {}{owner}{acl}",
            node.version, node.czxid, node.mzxid, node.pzxid, node.creates
        )
    }
}
