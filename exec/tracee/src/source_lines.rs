//! Finds the source line of an address in the DWARF sections of an ELF file.
//!
//! Separate debug files are not read, because they are no inputs of a run.

use crate::elf::cache;
use addr2line::Context;
use flate2::read::ZlibDecoder;
use gimli::{Dwarf, EndianArcSlice, LittleEndian, SectionId};
use object::read::elf::ElfFile64;
use object::{CompressedData, CompressionFormat, Object, ObjectSection};
use ruzstd::decoding::StreamingDecoder;
use std::cell::OnceCell;
use std::fs::File;
use std::io::Read;
use std::panic::catch_unwind;
use std::sync::{Arc, Mutex};

/// A larger section is ignored, because it would stay in memory for a whole sweep.
const SECTION_BYTES_MAX: u64 = 512 << 20;

type DebugInfo = Context<EndianArcSlice<LittleEndian>>;

/// The debug information of one file. It is read on first use, because most runs print no stack.
#[derive(Default)]
pub(crate) struct SourceLines(Mutex<OnceCell<Option<DebugInfo>>>);

impl SourceLines {
    /// Returns `log.c:7`, or `list.h:3, inlined at log.c:7`. Returns `None` if the information is
    /// missing or corrupt.
    pub(crate) fn describe(&self, file: &File, address: u64) -> Option<String> {
        // If corrupt data makes a parser panic, the poisoned lock prevents further attempts.
        let found = catch_unwind(|| {
            let info = self.0.lock().ok()?;
            describe(info.get_or_init(|| read(file)).as_ref()?, address)
        });
        found.ok()?
    }
}

fn describe(info: &DebugInfo, address: u64) -> Option<String> {
    let mut frames = info.find_frames(address).skip_all_loads().ok()?;
    let mut lines = Vec::new();
    while let Some(frame) = frames.next().ok()? {
        lines.extend(frame.location.and_then(|it| {
            // The directories differ between checkouts.
            let name = it.file?.rsplit('/').next()?;
            Some(format!("{}:{}", name.escape_debug(), it.line?))
        }));
    }
    match &lines[..] {
        [inner, .., outer] => Some(format!("{inner}, inlined at {outer}")),
        _ => lines.pop(),
    }
}

fn read(file: &File) -> Option<DebugInfo> {
    let cache = cache(file);
    let elf = ElfFile64::<object::LittleEndian, _>::parse(&cache).ok()?;
    let contents = |id: SectionId| {
        // The locations of variables are large, and say nothing about lines.
        if matches!(id, SectionId::DebugLoc | SectionId::DebugLocLists) {
            return None;
        }
        // Older linkers, such as Go's before 1.19, rename the sections that they compress.
        let section = elf
            .section_by_name(id.name())
            .or_else(|| elf.section_by_name(&id.name().replace(".debug", ".zdebug")))?;
        let range = section.compressed_file_range().ok()?;
        if range.uncompressed_size.max(range.compressed_size) > SECTION_BYTES_MAX {
            return None;
        }
        decompress(range.data(&cache).ok()?)
    };
    let dwarf = Dwarf::load(|id| {
        gimli::Result::Ok(EndianArcSlice::new(
            contents(id).unwrap_or_default(),
            LittleEndian,
        ))
    });
    Context::from_dwarf(dwarf.ok()?).ok()
}

fn decompress(section: CompressedData<'_>) -> Option<Arc<[u8]>> {
    let decoder: Box<dyn Read> = match section.format {
        CompressionFormat::None => return Some(section.data.into()),
        CompressionFormat::Zlib => Box::new(ZlibDecoder::new(section.data)),
        CompressionFormat::Zstandard => Box::new(StreamingDecoder::new(section.data).ok()?),
        _ => return None,
    };
    let mut bytes = Vec::new();
    decoder
        .take(section.uncompressed_size)
        .read_to_end(&mut bytes)
        .ok()?;
    Some(bytes.into())
}
