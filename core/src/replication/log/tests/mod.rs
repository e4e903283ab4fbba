//! Tests of the store under power loss, I/O errors, full disks and corruption.
//!
//! | module | content |
//! |---|---|
//! | `disk` | a simulated disk with faults and power losses |
//! | `promises` | what the store has promised, and the check of each event against that |
//! | `search` | a seeded search through commands, faults and restarts |
//! | `fixture` | a store and its disk, for the scripted tests below |
//! | `disk_errors` | full disks and denied access |
//! | `short_scripts` | faults at every operation, in states that the search seldom reaches |
//! | `corruption` | corruption of durable data, byte by byte |
//! | `commands` | commands, events and file retention |

mod commands;
mod corruption;
mod disk;
mod disk_errors;
mod fixture;
mod promises;
mod search;
mod short_scripts;
