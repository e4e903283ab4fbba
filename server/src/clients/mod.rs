//! Connections with clients.

pub(crate) mod arrivals;
pub(crate) mod client;
pub(crate) mod memory_queue;
pub(crate) mod overflow;
pub(crate) mod read_control;
pub(crate) mod reader;
pub(crate) mod slots;
pub(crate) mod slowness;
pub(crate) mod spill;
