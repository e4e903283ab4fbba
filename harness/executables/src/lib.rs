//! Runs unmodified Linux executables in the deterministic simulator. `docs/EXECUTABLES.md` is the
//! tutorial, and `docs/EXECUTABLES-REFERENCE.md` the reference.
//!
//! A *system file* names the commands of servers and clients. Each command runs on its own
//! simulated machine as real processes, whose system calls are handled by a model of the kernel.
//!
//! | module | role |
//! |---|---|
//! | `config`, `action`, `command` | parse the system file |
//! | `compose`, `wiring` | translate a Compose file into the same model |
//! | `templates` | finds and selects Antithesis test commands |
//! | `system` | implements the runner's `System`, so that sweeps, replay and shrinking work |
//! | `attempts` | repeats a run in which a polling loop has to yield |
//! | `conductor` | runs the phases of one run, restarts servers, and decides the verdict |
//! | `setup` | simulates a server's set-up once for all seeds, and caches it |
//! | `plan` | generates the faults of a seed |
//! | `run`, `schedule` | run one command under many thread schedules |
//! | `sites`, `explore` | place faults at exact calls, and search those places systematically |
//! | `faults`, `crash_points`, `read_error` | apply the faults of the nemesis to the machines |
//! | `history`, `assertions`, `sanitizer`, `inputs` | interpret what the processes print and read |
//! | `symptom` | tells the failures of commands apart, by their output and their stacks |
//! | `debug` | opens a replay in gdb |
//! | `export` | writes a bug report that needs no simulator |
//! | `source`, `pack` | supply the read-only files, from the host or from a run's archive |
//! | `container` | reads container images |
//! | `machine`, `image` | one machine and its initial files |
//! | `kernel` | the system calls |
//! | `fs` | the file system, the disk and its power cuts |
//!
//! The crate is empty on platforms other than x86-64 Linux.

#![cfg(all(target_os = "linux", target_arch = "x86_64"))]

mod commands;
mod run;
mod spec;

pub use commands::cli::main;
pub use commands::system::{Executables, Inspection};
pub use gamekeeper_linux::schedule::Schedule;
pub use run::history::JsonHistory;
pub use run::scenario::Settings;
