//! Finds and verifies the configuration and the layers in a `docker save` archive or an OCI layout.

use super::settings::Defaults;
use super::{Result, Unpacked, corrupt};
use flate2::bufread::MultiGzDecoder;
use gamekeeper_linux::disk::below;
use gamekeeper_linux::source::{Files, read_layer};
use gamekeeper_linux::source::{Metadata, Source, Store, hex};
use oci_spec::image::{Descriptor, ImageIndex, ImageManifest, Platform};
use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;

pub(super) const INDEX: &str = "index.json";
const DOCKER_MANIFEST: &str = "manifest.json";
const JSON_BYTES_MAX: u64 = 16 << 20;
const BUFFER_BYTES: usize = 1 << 16;
const GZIP_MAGIC: &[u8] = b"\x1f\x8b";
const ZSTD_MAGIC: &[u8] = b"\x28\xb5\x2f\xfd";
const PLATFORM: &str = "linux/amd64";

/// An entry of Docker's `manifest.json`. The values are paths in the archive.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Parts {
    config: String,
    layers: Vec<String>,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "not an OCI index or manifest")]
enum Document {
    Index(Box<ImageIndex>),
    Manifest(Box<ImageManifest>),
}

/// Returns the path of the blob to which a descriptor refers.
fn blob_path(descriptor: &Descriptor) -> Result<String> {
    let hash = descriptor
        .as_digest_sha256()
        .filter(|it| Store::is_hash(it))
        .ok_or_else(|| corrupt(format!("`{}` is not a SHA-256 digest", descriptor.digest())))?;
    Ok(format!("blobs/sha256/{hash}"))
}

fn check_platform(platform: &Platform) -> Result<()> {
    let name = format!("{}/{}", platform.os(), platform.architecture());
    if name == PLATFORM {
        return Ok(());
    }
    Err(format!(
        "the image is for {name}; pull or build it with --platform {PLATFORM}"
    ))
}

/// Unlike `oci_spec`'s type, this one has Docker's additions, such as the health check.
#[derive(Deserialize)]
struct Configuration {
    #[serde(flatten)]
    platform: Platform,
    config: Option<Defaults>,
    rootfs: RootFs,
}

#[derive(Deserialize)]
struct RootFs {
    /// The digests of the uncompressed layers.
    diff_ids: Vec<String>,
}

/// A part of a real file.
#[derive(Clone)]
pub(super) struct Blob {
    file: Rc<File>,
    offset: u64,
    len: u64,
}

impl Blob {
    fn whole(file: File) -> Blob {
        Blob {
            file: Rc::new(file),
            offset: 0,
            len: u64::MAX,
        }
    }

    /// Returns the decompressed data, or `None` if the blob is not compressed.
    fn decoder(&self) -> Option<Box<dyn Read>> {
        let mut input = BufReader::with_capacity(BUFFER_BYTES, self.clone());
        let head = input.fill_buf().ok()?;
        if head.starts_with(GZIP_MAGIC) {
            Some(Box::new(MultiGzDecoder::new(input)))
        } else if head.starts_with(ZSTD_MAGIC) {
            Some(Box::new(ZstdFrames {
                input,
                frame: FrameDecoder::new(),
            }))
        } else {
            None
        }
    }
}

impl Read for Blob {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let wanted = buffer.len().min(self.len as usize);
        let len = self.file.read_at(&mut buffer[..wanted], self.offset)?;
        self.offset += len as u64;
        self.len -= len as u64;
        Ok(len)
    }
}

/// Decodes consecutive frames. Podman's `zstd:chunked` writes at least one for each file.
struct ZstdFrames {
    input: BufReader<Blob>,
    frame: FrameDecoder,
}

impl Read for ZstdFrames {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.frame.can_collect() == 0 {
            let step = if !self.frame.is_finished() {
                self.frame
                    .decode_blocks(&mut self.input, BlockDecodingStrategy::UptoBlocks(1))
                    .map(drop)
            } else if self.input.fill_buf()?.is_empty() {
                return Ok(0);
            } else {
                self.frame.reset(&mut self.input)
            };
            match step {
                Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                    length,
                    ..
                })) => {
                    io::copy(
                        &mut self.input.by_ref().take(length.into()),
                        &mut io::sink(),
                    )?;
                }
                other => other.map_err(io::Error::other)?,
            }
        }
        self.frame.read(buffer)
    }
}

struct HashingReader {
    input: Box<dyn Read>,
    hasher: Sha256,
}

impl Read for HashingReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.input.read(buffer)?;
        self.hasher.update(&buffer[..len]);
        Ok(len)
    }
}

pub(super) fn temporary_error(error: io::Error) -> String {
    format!(
        "cannot write a temporary archive: {error}; set TMPDIR to a directory with enough space"
    )
}

pub(super) enum Archive {
    Directory(Source, PathBuf),
    Tar(BTreeMap<PathBuf, Blob>),
}

fn normalize(path: &Path) -> PathBuf {
    below(Path::new(""), path)
}

impl Archive {
    pub(super) fn open(source: &Source, path: &Path) -> Result<Archive> {
        let missing = |error| {
            format!(
                "{error}; create it with `docker save -o {} NAME`",
                path.display()
            )
        };
        match source.metadata(path).map_err(missing)? {
            Metadata::File { .. } => Archive::from_tar(source.open(path).map_err(missing)?),
            _ => Ok(Archive::Directory(source.clone(), path.into())),
        }
    }

    pub(super) fn from_tar(file: File) -> Result<Archive> {
        let mut whole = Blob::whole(file);
        if let Some(mut decoder) = whole.decoder() {
            let mut plain = tempfile::tempfile().map_err(temporary_error)?;
            io::copy(&mut decoder, &mut plain).map_err(|error| match error.raw_os_error() {
                Some(_) => temporary_error(error),
                None => corrupt(error),
            })?;
            whole = Blob::whole(plain);
        }
        list_tar(&whole.file).map(Archive::Tar).map_err(corrupt)
    }

    fn blob(&self, name: &str) -> Result<Blob> {
        let path = normalize(name.as_ref());
        let blob = match self {
            Archive::Directory(source, directory) => {
                source.open(&directory.join(path)).map(Blob::whole)
            }
            Archive::Tar(blobs) => blobs.get(&path).cloned().ok_or(io::Error::other("missing")),
        };
        blob.map_err(|error| corrupt(format!("`{name}`: {error}")))
    }

    /// Returns a document and its hash. A document that is named after a hash must have that hash.
    fn json<T: DeserializeOwned>(&self, name: &str) -> Result<(T, String)> {
        let text = io::read_to_string(self.blob(name)?.take(JSON_BYTES_MAX)).map_err(corrupt)?;
        let hash = hex(&Sha256::digest(&text));
        if name
            .split(['/', ':', '.'])
            .any(|it| Store::is_hash(it) && it != hash)
        {
            return Err(corrupt(format!("`{name}` does not match its digest")));
        }
        let value =
            serde_json::from_str(&text).map_err(|error| corrupt(format!("`{name}`: {error}")))?;
        Ok((value, hash))
    }

    /// Lists the images of an OCI layout, without those that an index assigns to other platforms.
    fn oci_images(&self) -> Result<Vec<Parts>> {
        let mut images = Vec::new();
        let mut foreign = None;
        let mut seen = BTreeSet::new();
        let mut left = vec![INDEX.to_string()];
        while let Some(name) = left.pop() {
            match self.json(&name)?.0 {
                Document::Manifest(manifest) => images.push(Parts {
                    config: blob_path(manifest.config())?,
                    layers: manifest
                        .layers()
                        .iter()
                        .map(blob_path)
                        .collect::<Result<_>>()?,
                }),
                Document::Index(index) => {
                    for manifest in index.manifests() {
                        if let Some(Err(why)) = manifest.platform().as_ref().map(check_platform) {
                            foreign.get_or_insert(why);
                        } else if seen.insert(manifest.digest().to_string()) {
                            left.push(blob_path(manifest)?);
                        }
                    }
                }
            }
        }
        foreign
            .filter(|_| images.is_empty())
            .map_or(Ok(images), Err)
    }

    /// Returns the only image, without reading its layers.
    pub(super) fn image(&self) -> Result<Packed> {
        let images = if self.blob(DOCKER_MANIFEST).is_ok() {
            self.json(DOCKER_MANIFEST)?.0
        } else if self.blob(INDEX).is_ok() {
            self.oci_images()?
        } else {
            return Err(corrupt(format!(
                "it has neither {DOCKER_MANIFEST} nor {INDEX}"
            )));
        };
        let [parts] = &images[..] else {
            return Err(format!(
                "the archive has {} images; save exactly one",
                images.len()
            ));
        };
        let (configuration, id) = self.json::<Configuration>(&parts.config)?;
        check_platform(&configuration.platform)?;
        if configuration.rootfs.diff_ids.len() != parts.layers.len() {
            return Err(corrupt(
                "its manifest and its configuration list different layers",
            ));
        }
        let layers = parts
            .layers
            .iter()
            .map(|name| self.blob(name))
            .collect::<Result<_>>()?;
        Ok(Packed {
            id,
            configuration,
            layers,
        })
    }
}

fn list_tar(file: &Rc<File>) -> io::Result<BTreeMap<PathBuf, Blob>> {
    let mut input = &**file;
    input.rewind()?;
    let mut blobs = BTreeMap::new();
    let mut links = Vec::new();
    for entry in tar::Archive::new(input).entries_with_seek()? {
        let entry = entry?;
        let path = normalize(&entry.path()?);
        match entry.link_name()? {
            // Docker saves a repeated layer as a link.
            Some(target) => links.push((normalize(&path.with_file_name(&*target)), path)),
            None => {
                let blob = Blob {
                    file: file.clone(),
                    offset: entry.raw_file_position(),
                    len: entry.size(),
                };
                blobs.insert(path, blob);
            }
        }
    }
    for (target, path) in links {
        blobs.extend(blobs.get(&target).cloned().map(|blob| (path, blob)));
    }
    Ok(blobs)
}

pub(super) struct Packed {
    /// The hash of the configuration.
    pub(super) id: String,
    configuration: Configuration,
    layers: Vec<Blob>,
}

impl Packed {
    /// Verifies and merges the layers.
    pub(super) fn unpack(self, store: &Store) -> Result<Unpacked> {
        let mut files = Files::default();
        for (blob, digest) in self
            .layers
            .into_iter()
            .zip(&self.configuration.rootfs.diff_ids)
        {
            // Only the errors of system calls have a number. The others come from the decoders.
            let describe = |error: io::Error| match error.raw_os_error() {
                Some(_) => store.describe(&error),
                None => corrupt(format!("layer {digest}: {error}")),
            };
            let input = blob.decoder().unwrap_or(Box::new(blob));
            let mut reader = BufReader::with_capacity(
                BUFFER_BYTES,
                HashingReader {
                    input,
                    hasher: Sha256::new(),
                },
            );
            let changes = read_layer(&mut reader, store).map_err(describe)?;
            io::copy(&mut reader, &mut io::sink()).map_err(describe)?;
            if *digest != format!("sha256:{}", hex(&reader.into_inner().hasher.finalize())) {
                return Err(corrupt(format!("layer {digest} does not match its digest")));
            }
            files.apply(changes).map_err(describe)?;
        }
        Ok(Unpacked {
            digest: format!("sha256:{}", self.id),
            defaults: self.configuration.config.unwrap_or_default(),
            files: files.into(),
        })
    }
}
