//! What servers send each other, and its encoding.

pub mod message;
pub mod status;
pub mod status_cache;
pub mod wire;
