//! A list of the state that a server keeps for clients, in which the simulator looks for leaks.
//!
//! A function that fills an inventory destructures its type without `..`, so that a new field does
//! not compile until it is either listed or ignored.

use super::{ConnId, SessionId};
use std::net::IpAddr;

/// The client for which a table has an entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Owner {
    Conn(ConnId),
    Session(SessionId),
    Address(IpAddr),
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

    pub(crate) fn add_unowned_if(&mut self, table: &'static str, is_left: bool) {
        self.0.extend(is_left.then_some((table, Owner::None)));
    }
}
