//! All integration tests of the crate, in one program: it is linked once.

mod codec;
mod database;
mod hostile;
mod scaling;
mod server;
mod sessions;
mod testbed;
mod watches;
