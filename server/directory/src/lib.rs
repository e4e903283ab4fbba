//! A server's data directory: its file names, and what a start and a stop do to it. The store in
//! `core` reads and writes the log, the snapshots and the epoch files in between.
//!
//! A start takes a [`Survey`] of the directories, from which [`decide`] concludes whether the server
//! starts, waits or refuses. A [`Tenure`] acts on that decision, and lasts until the stop. Only
//! `host` and `disk` use real files, so the search of the store (`docs/sim/store-search.md`) runs the
//! other modules unchanged, with crashes between their operations.
//!
//! Each module depends only on those above it in the table.
//!
//! | module | content |
//! |---|---|
//! | `names` | the name of every file, and the directory that holds it |
//! | `file_system` | the operations that the modules below need |
//! | `host` | the real file system |
//! | `refusal` | why directories cannot be used |
//! | `mirrored` | a small file with checksums and a second copy |
//! | `log_identity` | the ids that tie a data directory to its log |
//! | `manifest` | the list of files at a clean stop |
//! | `survey` | the listings and the small files |
//! | `decision` | start, wait or refuse |
//! | `remedy` | what an operator can do about a refusal |
//! | `tenure` | what a process writes at its start and its stop |
//! | `disk` | real directories, opened for a server or an offline command |

mod decision;
mod disk;
mod file_system;
mod host;
mod log_identity;
mod manifest;
pub mod mirrored;
pub mod names;
mod refusal;
mod remedy;
mod survey;
mod tenure;

#[cfg(test)]
mod tests;

pub use decision::{Decision, LostLog, Start, decide};
pub use disk::{
    check_log, explain, has_incomplete_import, is_log_lost, lock, open, open_copy, open_for_import,
    open_without_log,
};
pub use file_system::{Dirs, Entry, FileSystem};
pub use host::Host;
pub use refusal::Refusal;
pub use survey::Survey;
pub use tenure::Tenure;
