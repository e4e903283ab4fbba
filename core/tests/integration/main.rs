//! All integration tests of the crate, in one binary so that it is linked only once.

mod codec;
mod database;
mod disk_reserve;
mod forwarded;
mod gate;
mod guesses;
mod hostile;
mod identities;
mod layers;
mod leases;
mod probes;
mod quotas;
mod rejoin;
mod removal;
mod replay;
mod scaling;
mod server;
mod sessions;
mod slow_disk;
mod testbed;
mod transfer;
mod upgrade;
mod watches;
mod work;
mod writes;
