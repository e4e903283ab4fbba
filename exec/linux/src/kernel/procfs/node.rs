//! Identifies a generated file of `/proc`. The inode number encodes the whole identity, so every
//! lookup gives the same number, and nothing has to be removed when a process ends.

use crate::disk::{Inode, InodeId, Volume};

/// The kind of a generated file. Its text is the file's name, unless that is a number.
#[derive(Clone, Copy, PartialEq, Eq, Debug, strum::FromRepr, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
#[repr(u8)]
pub(super) enum Item {
    /// `/proc/PID`.
    Process,
    /// `/proc/PID/task/TID`.
    Thread,
    /// `/proc/PID/fd/N`.
    Descriptor,
    #[strum(serialize = "self")]
    OwnProcess,
    #[strum(serialize = "thread-self")]
    OwnThread,
    #[strum(serialize = "stat")]
    MachineStat,
    Uptime,
    BootId,
    Uuid,
    #[strum(serialize = "aio-max-nr")]
    AioMaxNr,
    #[strum(serialize = "aio-nr")]
    AioNr,
    Tcp,
    Tcp6,
    Udp,
    Udp6,
    Unix,
    Task,
    Auxv,
    Cgroup,
    Cmdline,
    Comm,
    CoredumpFilter,
    Cwd,
    Environ,
    Exe,
    Fd,
    Io,
    Limits,
    Maps,
    Mountinfo,
    Mounts,
    Net,
    OomScore,
    OomScoreAdj,
    Root,
    Stat,
    Statm,
    Status,
    Wchan,
}

impl Item {
    pub(super) fn name(self) -> &'static [u8] {
        <&str>::from(self).as_bytes()
    }

    pub(super) fn is_writable(self) -> bool {
        matches!(self, Item::Comm | Item::CoredumpFilter | Item::OomScoreAdj)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Node {
    pub(super) item: Item,
    /// The process or thread that the file describes, or 0 for the machine.
    pub(super) id: i32,
    /// 0, except for [`Item::Descriptor`].
    pub(super) fd: i32,
}

const ITEM_SHIFT: u32 = 24;
/// The numbers with no bit above this position belong to the installed, constant files.
const ID_SHIFT: u32 = 32;

impl Node {
    pub(super) fn new(item: Item, id: i32) -> Node {
        Node { item, id, fd: 0 }
    }

    /// Returns `None` unless the inode is generated.
    pub(super) fn of(inode: &Inode) -> Option<Node> {
        let (Volume::Proc, number) = inode.id else {
            return None;
        };
        Some(Node {
            id: (number >> ID_SHIFT).checked_sub(1)? as i32,
            item: Item::from_repr((number >> ITEM_SHIFT) as u8)
                .expect("the number encodes an item"),
            fd: (number % (1 << ITEM_SHIFT)) as i32,
        })
    }

    pub(super) fn inode_id(self) -> InodeId {
        assert!(self.id >= 0);
        assert!(
            (0..1 << ITEM_SHIFT).contains(&self.fd),
            "`RLIMIT_NOFILE` limits descriptors"
        );
        (
            Volume::Proc,
            (self.id as u64 + 1) << ID_SHIFT | (self.item as u64) << ITEM_SHIFT | self.fd as u64,
        )
    }
}
