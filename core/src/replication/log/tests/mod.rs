//! Tests of the store under power loss, I/O errors, full disks and corruption.
//!
//! | module | content |
//! |---|---|
//! | `promises` | what the store has promised, and the check of each event against that |
//! | `search` | a seeded search through commands, faults and restarts |
//! | `fixture` | a store, its disk, and a model of what the log must contain |
//! | `crash` | power losses and process crashes at every operation |
//! | `disk_errors` | errors and full disks at every operation |
//! | `short_scripts` | the same faults during overlapping commands, and during a purge |
//! | `corruption` | corruption of durable data, byte by byte |
//! | `commands` | commands, events and file retention |

mod commands;
mod corruption;
mod crash;
mod disk_errors;
mod fixture;
mod promises;
mod search;
mod short_scripts;
