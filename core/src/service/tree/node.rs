//! One znode: data, ACL, metadata, children.
//!
//! A tree may hold millions of nodes, so each node uses a single allocation for its path and data.
//!
//! In ZooKeeper: `DataNode` and `StatPersisted`.

use super::acl::AclList;
use super::digest::Mix;
use super::nodes::Links;
use crate::base::{SessionId, Zxid};
use crate::jute::{JuteError, Reader, Record, Writer};
use crate::proto::Stat;
use std::ops::Deref;
use std::sync::Arc;

/// The stored metadata, 60 bytes. What clients see ([`Stat`]) is computed from it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[repr(C, packed(4))] // Otherwise it takes 64 bytes.
pub struct StoredStat {
    /// The transaction that created the node.
    pub czxid: Zxid,
    /// The transaction that last changed its data.
    pub mzxid: Zxid,
    /// Creation time, Unix ms.
    pub ctime: i64,
    /// Time of the last change of the data, Unix ms.
    pub mtime: i64,
    /// Number of changes of the data.
    pub version: i32,
    /// Number of children ever created; sequence numbers are taken from it.
    pub cversion: i32,
    /// Number of changes of the ACL.
    pub aversion: i32,
    /// The node's owner in ZooKeeper's encoding (`EphemeralType`); see [`StoredStat::owner`].
    pub ephemeral_owner: i64,
    /// The transaction that last created or deleted a child.
    pub pzxid: Zxid,
}

/// The kind of a node, which determines whether and when it is deleted automatically.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Owner {
    /// A persistent node, which only a client deletes.
    None,
    /// An ephemeral node, which is deleted when this session ends.
    Session(SessionId),
    /// A container, which the leader deletes once its last child is gone.
    Container,
    /// A TTL node, which the leader deletes when it has no children and its data has not been set
    /// for `ttl_ms`.
    Ttl { ttl_ms: i64 },
}

const CONTAINER: i64 = i64::MIN;
/// No session id begins with this byte: see `SessionIds::next`.
const TTL: u64 = 0xff00_0000_0000_0000;
const TTL_BITS: u64 = 0xff_ffff_ffff;

impl Owner {
    pub const fn to_stored(self) -> i64 {
        match self {
            Owner::None => 0,
            Owner::Session(session) => session.0,
            Owner::Container => CONTAINER,
            Owner::Ttl { ttl_ms } => (TTL | ttl_ms as u64 & TTL_BITS) as i64,
        }
    }

    pub const fn of_stored(owner: i64) -> Owner {
        match owner {
            0 => Owner::None,
            CONTAINER => Owner::Container,
            _ if owner as u64 & !TTL_BITS == TTL => Owner::Ttl {
                ttl_ms: (owner as u64 & TTL_BITS) as i64,
            },
            _ => Owner::Session(SessionId(owner)),
        }
    }
}

impl StoredStat {
    pub const fn owner(&self) -> Owner {
        Owner::of_stored(self.ephemeral_owner)
    }

    /// The owner of an ephemeral node, else [`SessionId::NONE`].
    pub const fn session(&self) -> SessionId {
        match self.owner() {
            Owner::Session(session) => session,
            Owner::None | Owner::Container | Owner::Ttl { .. } => SessionId::NONE,
        }
    }
}

impl Record for StoredStat {
    fn write(&self, out: &mut Writer) {
        out.long(self.czxid.to_wire());
        out.long(self.mzxid.to_wire());
        out.long(self.ctime);
        out.long(self.mtime);
        out.int(self.version);
        out.int(self.cversion);
        out.int(self.aversion);
        out.long(self.ephemeral_owner);
        out.long(self.pzxid.to_wire());
    }

    fn read(from: &mut Reader<'_>) -> Result<StoredStat, JuteError> {
        Ok(StoredStat {
            czxid: Zxid::from_wire(from.long()?),
            mzxid: Zxid::from_wire(from.long()?),
            ctime: from.long()?,
            mtime: from.long()?,
            version: from.int()?,
            cversion: from.int()?,
            aversion: from.int()?,
            ephemeral_owner: from.long()?,
            pzxid: Zxid::from_wire(from.long()?),
        })
    }
}

/// The encoding of [`FeatureLevel::COMPACT_STATS`](crate::base::FeatureLevel::COMPACT_STATS):
/// czxid and ctime are followed by a one-byte bitmap, and then by the fields whose bits are set. A
/// bit is set if the field differs from its value in a new persistent node.
impl StoredStat {
    pub fn write_compact(&self, out: &mut Writer) {
        let czxid = self.czxid.to_wire();
        let longs = [
            (self.mzxid.to_wire(), czxid),
            (self.mtime, self.ctime),
            (self.ephemeral_owner, 0),
            (self.pzxid.to_wire(), czxid),
        ];
        let longs = longs.map(|(value, initial)| (value != initial).then_some(value));
        let ints = [self.version, self.cversion, self.aversion];
        let ints = ints.map(|value| (value != 0).then_some(value));
        let present = longs
            .iter()
            .map(Option::is_some)
            .chain(ints.iter().map(Option::is_some));
        out.long(czxid);
        out.long(self.ctime);
        out.byte(present.rfold(0, |bits, is_present| bits << 1 | u8::from(is_present)));
        longs
            .into_iter()
            .flatten()
            .for_each(|value| out.long(value));
        ints.into_iter().flatten().for_each(|value| out.int(value));
    }

    /// # Errors
    /// If the bytes are malformed.
    pub fn read_compact(from: &mut Reader<'_>) -> Result<StoredStat, JuteError> {
        let czxid = from.long()?;
        let ctime = from.long()?;
        let present = from.byte()?;
        if present >> 7 != 0 {
            return Err(JuteError::BadValue(present.into(), "fields of a stat"));
        }
        let has = |bit: u8| present >> bit & 1 == 1;
        let mut long = |bit, initial| if has(bit) { from.long() } else { Ok(initial) };
        let mzxid = long(0, czxid)?;
        let mtime = long(1, ctime)?;
        let ephemeral_owner = long(2, 0)?;
        let pzxid = long(3, czxid)?;
        let mut int = |bit| if has(bit) { from.int() } else { Ok(0) };
        Ok(StoredStat {
            czxid: Zxid::from_wire(czxid),
            mzxid: Zxid::from_wire(mzxid),
            ctime,
            mtime,
            version: int(4)?,
            cversion: int(5)?,
            aversion: int(6)?,
            ephemeral_owner,
            pzxid: Zxid::from_wire(pzxid),
        })
    }
}

/// The next version. It wraps around but skips -1, which means "any version" in a request.
pub const fn next_version(version: i32) -> i32 {
    match version.wrapping_add(1) {
        -1 => 0,
        next => next,
    }
}

/// The maximum length of a node's path and data that is copied when the node is cloned, in bytes. A
/// longer [`Text`] is shared instead.
const OWNED_TEXT_BYTES_MAX: usize = 1024;

/// A node's path, then its data. An open snapshot keeps a copy of each node that a transaction
/// changes, so a long text is shared with those copies.
#[derive(Clone, Debug)]
enum Text {
    Owned(Box<[u8]>),
    /// A thin pointer, which keeps the enum as small as its other variant.
    Shared(Arc<Vec<u8>>),
}

impl Text {
    /// Returns `None` while a snapshot shares the text.
    fn get_mut(&mut self) -> Option<&mut [u8]> {
        match self {
            Text::Owned(bytes) => Some(bytes),
            Text::Shared(bytes) => Arc::get_mut(bytes).map(Vec::as_mut_slice),
        }
    }
}

impl Deref for Text {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Text::Owned(bytes) => bytes,
            Text::Shared(bytes) => bytes,
        }
    }
}

#[derive(Clone, Debug)]
pub struct Node {
    text: Text,
    /// The offset of the data in `text`. For null data, it is past the end.
    data_at: u32,
    pub(super) child_count: u32,
    /// The hash of path and data. Cached, because creating a child changes the parent's digest, and
    /// the parent's data may be as large as a megabyte.
    content_hash: u64,
    pub(super) links: Links,
    acl: Arc<AclList>,
    pub(super) stat: StoredStat,
}

const TAG_CONTENT: u64 = 3;
const TAG_NODE: u64 = 4;
const NULL_AT: u32 = u32::MAX;

impl Node {
    pub(super) fn new(
        path: &str,
        data: Option<&[u8]>,
        acl: Arc<AclList>,
        stat: StoredStat,
    ) -> Node {
        let (text, data_at) = text_of(path.as_bytes(), data);
        Node {
            text,
            data_at,
            child_count: 0,
            content_hash: content_hash(path.as_bytes(), data),
            links: Links::default(),
            acl,
            stat,
        }
    }

    pub(super) fn path_bytes(&self) -> &[u8] {
        &self.text[..self.text.len().min(self.data_at as usize)]
    }

    pub fn path(&self) -> &str {
        str::from_utf8(self.path_bytes()).expect("paths are valid UTF-8")
    }

    /// The node's data. Null (`None`) differs from empty.
    pub fn data(&self) -> Option<&[u8]> {
        self.text.get(self.data_at as usize..)
    }

    pub fn data_len(&self) -> usize {
        self.data().map_or(0, <[u8]>::len)
    }

    /// Length of path and data.
    pub(super) fn text_len(&self) -> usize {
        self.text.len()
    }

    pub fn acl(&self) -> &Arc<AclList> {
        &self.acl
    }

    pub fn stored(&self) -> &StoredStat {
        &self.stat
    }

    /// The metadata as clients see it.
    pub fn stat(&self) -> Stat {
        let stat = &self.stat;
        let num_children = wire_len(self.child_count());
        Stat {
            czxid: stat.czxid,
            mzxid: stat.mzxid,
            ctime: stat.ctime,
            mtime: stat.mtime,
            version: stat.version,
            // Clients see the number of child creates plus deletes. That equals twice the creates,
            // minus the children that still exist.
            cversion: stat.cversion.wrapping_mul(2).wrapping_sub(num_children),
            aversion: stat.aversion,
            owner: stat.session(),
            data_length: wire_len(self.data_len()),
            num_children,
            pzxid: stat.pzxid,
        }
    }

    pub fn is_ephemeral(&self) -> bool {
        self.stat.session() != SessionId::NONE
    }

    /// True for container and TTL nodes, which the leader may eventually delete.
    pub fn is_expiring(&self) -> bool {
        matches!(self.stat.owner(), Owner::Container | Owner::Ttl { .. })
    }

    /// True if the leader must delete this node, given that its data was last set `unchanged_ms`
    /// ago. A container that never had a child does not expire.
    pub fn is_expired(&self, unchanged_ms: u64) -> bool {
        self.child_count == 0
            && match self.stat.owner() {
                Owner::Container => self.stat.cversion > 0,
                Owner::Ttl { ttl_ms } => unchanged_ms > ttl_ms as u64,
                Owner::None | Owner::Session(_) => false,
            }
    }

    pub fn child_count(&self) -> usize {
        self.child_count as usize
    }

    pub(super) fn set_data(&mut self, data: Option<&[u8]>) {
        self.content_hash = content_hash(self.path_bytes(), data);
        let text = self.text.get_mut();
        match (
            text.and_then(|text| text.get_mut(self.data_at as usize..)),
            data,
        ) {
            (Some(old), Some(new)) if old.len() == new.len() => old.copy_from_slice(new),
            _ => (self.text, self.data_at) = text_of(self.path_bytes(), data),
        }
    }

    pub(super) fn replace_acl(&mut self, acl: Arc<AclList>) -> Arc<AclList> {
        std::mem::replace(&mut self.acl, acl)
    }

    /// The node's part of the tree's digest.
    pub(super) fn digest(&self) -> u64 {
        let stat = &self.stat;
        Mix::new(TAG_NODE)
            .word(self.content_hash)
            .word(self.acl.hash())
            .word(stat.czxid.0)
            .word(stat.mzxid.0)
            .word(stat.pzxid.0)
            .long(stat.ctime)
            .long(stat.mtime)
            .ints(stat.version, stat.cversion)
            .ints(stat.aversion, 0)
            .long(stat.ephemeral_owner)
            .finish()
    }
}

fn text_of(path: &[u8], data: Option<&[u8]>) -> (Text, u32) {
    let text = [path, data.unwrap_or_default()].concat();
    let text = if text.len() <= OWNED_TEXT_BYTES_MAX {
        Text::Owned(text.into())
    } else {
        Text::Shared(text.into())
    };
    (text, data.map_or(NULL_AT, |_| path.len() as u32))
}

fn content_hash(path: &[u8], data: Option<&[u8]>) -> u64 {
    let content = Mix::new(TAG_CONTENT).bytes(path).opt_bytes(data);
    content.finish()
}

/// Compares content only. The links to children and siblings are ignored.
impl PartialEq for Node {
    fn eq(&self, other: &Node) -> bool {
        (self.path(), self.data(), &self.acl) == (other.path(), other.data(), &other.acl)
            && (self.stat, self.child_count) == (other.stat, other.child_count)
    }
}

fn wire_len(len: usize) -> i32 {
    i32::try_from(len).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_skip_minus_one() {
        assert_eq!(next_version(0), 1);
        assert_eq!(next_version(-1), 0);
        assert_eq!(next_version(-2), 0);
        assert_eq!(next_version(-3), -2);
        assert_eq!(next_version(i32::MAX), i32::MIN);
    }

    #[test]
    fn a_copy_shares_long_data_and_keeps_it_when_the_node_changes() {
        let acl = Arc::new(AclList::new(&[]));
        let mut node = Node::new("/a", Some(&[1; 5000]), acl, StoredStat::default());
        let copy = node.clone();
        assert_eq!(copy.text.as_ptr(), node.text.as_ptr());
        node.set_data(Some(&[2; 5000]));
        assert_eq!(copy.data(), Some(&[1; 5000][..]));
        assert_eq!(node.data(), Some(&[2; 5000][..]));
        assert_eq!(size_of::<Text>(), size_of::<Box<[u8]>>());
    }

    #[test]
    fn stored_stat_takes_60_bytes() {
        assert_eq!(StoredStat::default().to_bytes().len(), 60);
    }
}
