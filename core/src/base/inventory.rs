//! A list of the state that a server keeps for clients and for other servers, in which the simulator
//! looks for leaks.
//!
//! A function that fills an inventory destructures its type without `..`, so that a new field does
//! not compile until it is either listed or ignored.

use super::{ConnId, DiskToken, LinkId, ServerId, SessionId};
use std::net::IpAddr;

/// The reason for which a table has an entry. The entry must not outlive its owner.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Owner {
    Conn(ConnId),
    Session(SessionId),
    Address(IpAddr),
    /// A link that is open or being dialled.
    Link(LinkId),
    /// A server with which a link is open.
    Peer(ServerId),
    /// The snapshot that the leader is sending on this link.
    OutgoingSnapshot(LinkId),
    /// The snapshot that a learner is receiving or installing.
    IncomingSnapshot,
    /// A disk operation in flight.
    DiskOp(DiskToken),
    /// An index or a counter has outlived the entries that it describes.
    None,
}

/// The name of the table and the owner of each entry.
#[derive(Debug, Default)]
pub struct Inventory(pub Vec<(&'static str, Owner)>);

impl Inventory {
    pub(crate) fn add<'a, T: Copy + 'a>(
        &mut self,
        table: &'static str,
        owner: fn(T) -> Owner,
        keys: impl IntoIterator<Item = &'a T>,
    ) {
        self.0
            .extend(keys.into_iter().map(|key| (table, owner(*key))));
    }

    pub(crate) fn add_if(&mut self, table: &'static str, owner: Owner, has_entry: bool) {
        self.0.extend(has_entry.then_some((table, owner)));
    }

    pub(crate) fn add_unowned_if(&mut self, table: &'static str, is_left: bool) {
        self.add_if(table, Owner::None, is_left);
    }
}
