//! Tests of the store under power loss, I/O errors, full disks and corruption. The search of the store
//! is in `server/directory`.
//!
//! | module | content |
//! |---|---|
//! | `fixture` | a store and its disk, for the scripted tests below |
//! | `disk_errors` | full disks and denied access |
//! | `short_scripts` | faults at every operation, in states that the search seldom reaches |
//! | `corruption` | corruption of durable data, byte by byte |
//! | `commands` | commands, events and file retention |

mod commands;
mod corruption;
mod disk_errors;
mod fixture;
mod short_scripts;
