//! Writes and reads archives. The entries are the run directory, the manifest, and the contents of
//! files by hash, in that order. No entry is ever extracted to its path.

mod manifest;

use crate::spec::container::{ContainerImage, Images, Unpacked};
use crate::spec::system::SystemSpec;
use flate2::Compression;
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;
use gamekeeper_linux::inputs::hash_text;
use gamekeeper_linux::source::{Index, Metadata, Source, Store, Tree};
use gamekeeper_reports::rundir::archive::{RUN, corrupt};
use gamekeeper_reports::rundir::{FILES, RunDir};
use manifest::Manifest;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The name contains the version of the format.
const MANIFEST: &str = "manifest-2.json";
const MANIFEST_BYTES_MAX: u64 = 256 << 20;
const CONTENTS: &str = "contents/";
/// Higher levels take several times as long, and save little.
const LEVEL: u32 = 2;

/// What an archive has besides its run directory.
pub struct Contents {
    pub source: Source,
    /// The path of the system file in `source`.
    pub system: PathBuf,
    pub images: Images,
}

/// Writes a run, the images of its system, and the real files that `index` describes.
pub fn write(to: &File, run: &RunDir, spec: &SystemSpec, index: &Index) -> io::Result<()> {
    let member = || GzEncoder::new(to, Compression::new(LEVEL));
    let mut builder = tar::Builder::new(member());
    for name in FILES {
        // Some files are optional, and the verification notices if another is missing.
        if let Ok(file) = run.file(name) {
            append(
                &mut builder,
                &format!("{RUN}{name}"),
                file.bytes.len() as u64,
                &file.bytes[..],
            )?;
        }
    }
    std::mem::replace(builder.get_mut(), member()).finish()?;
    let images = spec
        .images
        .iter()
        .map(|(name, it)| (name.clone(), it.unpacked()));
    let manifest = serde_json::to_vec(&Manifest::new(&spec.path, index, images.collect()))?;
    append(&mut builder, MANIFEST, manifest.len() as u64, &manifest[..])?;
    let mut written = BTreeSet::new();
    let mut append_contents = |hash: &str, open: &dyn Fn() -> io::Result<File>| {
        if !written.insert(hash.to_string()) {
            return Ok(());
        }
        let file = open()?;
        let len = file.metadata()?.len();
        append(&mut builder, &format!("{CONTENTS}{hash}"), len, file)
    };
    for (path, hash) in index.contents() {
        append_contents(hash, &|| spec.source().open(path))?;
    }
    for image in spec.images.values() {
        for hash in image.files().contents().into_keys() {
            append_contents(hash, &|| image.open(hash).map_err(io::Error::other))?;
        }
    }
    builder.into_inner()?.finish()?.sync_all()
}

fn append(
    builder: &mut tar::Builder<impl Write>,
    name: &str,
    len: u64,
    data: impl Read,
) -> io::Result<()> {
    let mut header = tar::Header::new_gnu();
    header.set_size(len);
    header.set_mode(0o600);
    builder.append_data(&mut header, name, data.take(len))
}

/// Verifies an archive and caches its contents.
///
/// # Errors
///
/// One line that starts with `path`.
pub fn read(path: &Path) -> Result<Contents, String> {
    let file = File::open(path).map_err(|error| error.to_string());
    file.and_then(decode)
        .map_err(|error| format!("{}: {error}", path.display()))
}

fn decode(file: File) -> Result<Contents, String> {
    let mut archive = tar::Archive::new(MultiGzDecoder::new(file));
    // Extension headers are not interpreted, because their size has no limit.
    let entries = archive.entries().map_err(corrupt)?.raw(true);
    let mut entries =
        entries.skip_while(|it| it.as_ref().is_ok_and(|it| name_of(it).starts_with(RUN)));
    let first = entries.next().ok_or_else(|| corrupt("no manifest"))?;
    let text = read_manifest(first.map_err(corrupt)?)?;
    let mut manifest: Manifest<Unpacked> = serde_json::from_str(&text).map_err(corrupt)?;
    let store = Arc::new(Store::open().map_err(|error| error.to_string())?);
    let mut images = Images::new();
    for (name, unpacked) in std::mem::take(&mut manifest.images) {
        let image = ContainerImage::from_pack(unpacked, store.clone()).map_err(corrupt)?;
        images.insert(name, Arc::new(image));
    }
    let (system, index) = manifest.validate().map_err(corrupt)?;
    let mut expected = lengths(&index).map_err(corrupt)?;
    expected.extend(images.values().flat_map(|it| it.files().contents()));
    // Only the errors of system calls have a number. The others come from the decoders.
    let describe = |error: io::Error| match error.raw_os_error() {
        Some(_) => store.describe(&error),
        None => corrupt(error),
    };
    for entry in entries {
        let mut entry = entry.map_err(corrupt)?;
        let name = name_of(&entry);
        let hash = name.strip_prefix(CONTENTS).unwrap_or_default();
        if expected.remove(hash) != Some(entry.size()) {
            return Err(corrupt(format!("unexpected entry `{name}`")));
        }
        if !store.verify(hash) && store.insert(&mut entry).map_err(describe)? != hash {
            return Err(corrupt(format!("`{name}` does not match its hash")));
        }
    }
    if let Some(hash) = expected.keys().next() {
        return Err(corrupt(format!("`{CONTENTS}{hash}` is missing")));
    }
    // The checksum follows the data.
    io::copy(&mut archive.into_inner(), &mut io::sink()).map_err(corrupt)?;
    let tree = Tree {
        digest: hash_text(&text),
        index,
        store,
    };
    Ok(Contents {
        source: Source::Tree(Arc::new(tree)),
        system,
        images,
    })
}

fn name_of(entry: &tar::Entry<'_, impl Read>) -> String {
    entry.path_bytes().escape_ascii().to_string()
}

fn read_manifest(entry: tar::Entry<'_, impl Read>) -> Result<String, String> {
    let name = name_of(&entry);
    if name != MANIFEST {
        return Err(format!(
            "the archive has `{name}` instead of `{MANIFEST}`; use the version of sim-exec that has packed it"
        ));
    }
    io::read_to_string(entry.take(MANIFEST_BYTES_MAX)).map_err(corrupt)
}

/// Returns the length of the contents with each hash.
fn lengths(index: &Index) -> Result<BTreeMap<&str, u64>, String> {
    let mut lengths = BTreeMap::new();
    for (path, hash) in index.contents() {
        let Some(Some(Metadata::File { len, .. })) = index.paths.get(path) else {
            return Err(format!("{path:?} has contents, but is not a file"));
        };
        if lengths.entry(hash).or_insert(*len) != len {
            return Err(format!("{path:?} has the wrong length"));
        }
    }
    Ok(lengths)
}
