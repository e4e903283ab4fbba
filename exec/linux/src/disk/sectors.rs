//! The bytes of a sparse file.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

/// The unit that a disk writes atomically.
pub const SECTOR_BYTES: u64 = 512;
/// The size of a page, and of a block of the file system.
pub const PAGE_BYTES: u64 = 4096;

/// A sequence of bytes. Missing sectors read as zeros, and clones share unchanged sectors.
#[derive(Clone, Default)]
pub(super) struct Sectors {
    pub(super) len: u64,
    sectors: BTreeMap<u64, Rc<[u8; SECTOR_BYTES as usize]>>,
}

/// Splits a range of bytes at sector boundaries. Returns the number of each sector with its part.
pub(super) fn split(range: Range<u64>) -> impl Iterator<Item = (u64, Range<u64>)> {
    split_at_multiples(range, SECTOR_BYTES)
}

/// Like [`split`], for pages.
pub(super) fn split_pages(range: Range<u64>) -> impl Iterator<Item = (u64, Range<u64>)> {
    split_at_multiples(range, PAGE_BYTES)
}

fn split_at_multiples(range: Range<u64>, unit: u64) -> impl Iterator<Item = (u64, Range<u64>)> {
    let numbers = range.start / unit..range.end.div_ceil(unit);
    let parts = numbers.map(move |number| {
        let start = number * unit;
        (
            number,
            start.max(range.start)..(start + unit).min(range.end),
        )
    });
    parts.filter(|(_, part)| !part.is_empty())
}

/// The indices of `part` in a buffer that begins at the file offset `base`.
pub(super) fn within(part: &Range<u64>, base: u64) -> Range<usize> {
    (part.start - base) as usize..(part.end - base) as usize
}

impl Sectors {
    /// The inverse of [`Sectors::stored`].
    pub(super) fn from_stored<'a>(
        len: u64,
        stored: impl Iterator<Item = (u64, &'a [u8])>,
    ) -> Sectors {
        let sectors = stored.map(|(offset, bytes)| {
            let mut sector = [0; SECTOR_BYTES as usize];
            sector[..bytes.len()].copy_from_slice(bytes);
            (offset / SECTOR_BYTES, Rc::new(sector))
        });
        Sectors {
            len,
            sectors: sectors.collect(),
        }
    }

    /// Reads up to `len` bytes.
    pub(super) fn read(&self, offset: u64, len: u64) -> Vec<u8> {
        let len = len.min(self.len.saturating_sub(offset));
        let mut bytes = vec![0; len as usize];
        let end = offset + len;
        for (number, sector) in self
            .sectors
            .range(offset / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES))
        {
            let start = number * SECTOR_BYTES;
            let part = start.max(offset)..end.min(start + SECTOR_BYTES);
            bytes[within(&part, offset)].copy_from_slice(&sector[within(&part, start)]);
        }
        bytes
    }

    pub(super) fn write(&mut self, offset: u64, data: &[u8]) {
        for (number, part) in split(offset..offset + data.len() as u64) {
            let source = &data[within(&part, offset)];
            self.len = self.len.max(part.end);
            if self.sectors.contains_key(&number) || source.iter().any(|byte| *byte != 0) {
                let sector = self.sectors.entry(number);
                let sector = Rc::make_mut(sector.or_insert_with(|| Rc::new([0; _])));
                sector[within(&part, number * SECTOR_BYTES)].copy_from_slice(source);
            }
        }
    }

    pub(super) fn resize(&mut self, len: u64) {
        self.sectors.split_off(&len.div_ceil(SECTOR_BYTES));
        if let Some(last) = self.sectors.get_mut(&(len / SECTOR_BYTES)) {
            Rc::make_mut(last)[(len % SECTOR_BYTES) as usize..].fill(0);
        }
        self.len = len;
    }

    /// The offset and the bytes of each sector that is stored.
    pub(super) fn stored(&self) -> impl Iterator<Item = (u64, &[u8])> {
        self.sectors.iter().map(|(number, sector)| {
            let offset = number * SECTOR_BYTES;
            (
                offset,
                &sector[..SECTOR_BYTES.min(self.len - offset) as usize],
            )
        })
    }

    pub(super) fn stored_bytes(&self) -> u64 {
        self.sectors.len() as u64 * SECTOR_BYTES
    }
}
