//! The origin of imported data: the current epoch and the last zxid that it had in its old
//! ensemble.
//!
//! Bootstrap compares origins, so the most recent data wins regardless of when each server imported
//! it.

use super::{at, has_joined, read_text, write_text};
use crate::data::own_dir;
use crate::zoo_cfg::ZooCfg;
use gamekeeper_core::base::{Epoch, Zxid};
use gamekeeper_core::replication::zab::status::Position;
use std::io;
use std::path::Path;

const ORIGIN_FILE: &str = "origin";

/// Stores the origin in this server's directory. Call this before the import is complete.
pub fn write(dir: &Path, origin: Position) -> io::Result<()> {
    let text = format!("{} {:x}\n", origin.current.0, origin.last.0);
    write_text(&dir.join(ORIGIN_FILE), &text)
}

/// The origin of this server's data, if that is an import.
pub fn read(cfg: &ZooCfg) -> Result<Option<Position>, String> {
    let file = own_dir(&cfg.data_dir).join(ORIGIN_FILE);
    let parse = |text: String| {
        let (current, last) = text.strip_suffix('\n')?.split_once(' ')?;
        Some(Position {
            current: Epoch(current.parse().ok()?),
            last: Zxid(u64::from_str_radix(last, 16).ok()?),
        })
    };
    match read_text(&file).map(|text| text.map(parse)) {
        Ok(Some(Some(origin))) => Ok(Some(origin)),
        Ok(None) => Ok(None),
        // Ignore a corrupt or unreadable file, because a server that has joined an epoch no longer
        // needs its origin.
        _ if has_joined(cfg) => Ok(None),
        Ok(Some(None)) => Err(at(&file, "the file is corrupt: repeat the import")),
        Err(error) => Err(error),
    }
}
