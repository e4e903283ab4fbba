//! Links between servers.

pub mod auth;
pub(crate) mod dial;
pub mod hello;
pub(crate) mod link;
pub(crate) mod pending;
pub(crate) mod probe;
pub(crate) mod reader;
pub(crate) mod records;
pub(crate) mod shared;
