//! The origin of imported data: the current epoch and the last zxid that it had in its old
//! ensemble.
//!
//! Bootstrap compares origins, so the most recent data wins regardless of when each server imported
//! it.

use super::fence::{self, Stage};
use super::{SAVE_IMPORT, apache, has_joined, is_data_missing};
use crate::at;
use gamekeeper_config::{ZooCfg, own_dir};
use gamekeeper_core::base::{Epoch, Zxid};
use gamekeeper_core::replication::zab::status::{Origin, Position};
use gamekeeper_directory::names::ORIGIN;
use gamekeeper_directory::{Host, mirrored};
use std::io;
use std::path::Path;

const MANUAL_SUFFIX: &str = " manual";

/// Stores the origin in this server's directory. Call this before the import is complete.
pub fn write(dir: &Path, origin: &Origin) -> io::Result<()> {
    let Position { current, last } = origin.position;
    let suffix = if origin.is_manual { MANUAL_SUFFIX } else { "" };
    let mut text = format!("{} {:x}{suffix}\n", current.0, last.0);
    for (zxid, checksum) in &origin.checksums {
        text += &format!("{:x} {checksum:x}\n", zxid.0);
    }
    mirrored::write(&mut Host, dir, ORIGIN, &[text])
}

/// The origin that this server reports for the bootstrap.
///
/// The origin is zero (epoch 0, zxid 0) if the server has fenced ZooKeeper's files but has no
/// imported data. A server that has found no such files may have mounted the wrong disk, so it reports
/// no origin and can only join an ensemble.
pub fn reported(cfg: &ZooCfg) -> anyhow::Result<Option<Origin>> {
    // An origin makes every voter run the checks of a takeover, even without `gamekeeper.takeover`.
    // They could otherwise create an empty ensemble, and clients would take it for the old one.
    if fence::exists(cfg) && is_data_missing(cfg)? {
        return Ok(Some(Origin::default()));
    }
    let stored = read(cfg)?;
    if stored.is_some() || !cfg.takes_over {
        return Ok(stored);
    }
    let is_taken_over = fence::read(cfg)? == Some(Stage::Imported) && apache::has_files(cfg)?;
    Ok(is_taken_over.then(Origin::default))
}

/// The origin of this server's data, if that is an import.
pub fn read(cfg: &ZooCfg) -> anyhow::Result<Option<Origin>> {
    let dir = own_dir(&cfg.data_dir);
    if !mirrored::exists(&Host, &dir, ORIGIN).map_err(|error| at(&dir, error))? {
        return Ok(None);
    }
    let parse_hex = |text: &str| u64::from_str_radix(text, 16).ok();
    let parse_checksum = |line: &str| {
        let (zxid, checksum) = line.split_once(' ')?;
        Some((Zxid(parse_hex(zxid)?), parse_hex(checksum)?))
    };
    let parse = |text: &str| {
        let mut lines = text.strip_suffix('\n')?.lines();
        let line = lines.next()?;
        let is_manual = line.ends_with(MANUAL_SUFFIX);
        let (current, last) = line.trim_end_matches(MANUAL_SUFFIX).split_once(' ')?;
        let position = Position {
            current: Epoch(current.parse().ok()?),
            last: Zxid(parse_hex(last)?),
        };
        Some(Origin {
            position,
            is_manual,
            checksums: lines.map(parse_checksum).collect::<Option<_>>()?,
        })
    };
    let copies = mirrored::read(&Host, &dir, ORIGIN);
    match copies.map(|copies| copies.iter().find_map(|sections| parse(&sections[0]))) {
        Ok(Some(origin)) => Ok(Some(origin)),
        // Ignore a corrupt or unreadable file, because a server that has joined an epoch no longer
        // needs its origin.
        _ if has_joined(cfg) => Ok(None),
        Ok(None) => Err(at(
            &dir.join(ORIGIN),
            format!(
                "both copies are corrupt or unreadable. {SAVE_IMPORT}. Move that directory out of dataDir and \
                 dataLogDir, and repeat the import"
            ),
        )),
        Err(error) => Err(error.into()),
    }
}
