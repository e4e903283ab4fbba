//! Container images, from a `docker save` archive, an OCI layout, or the local Docker or Podman.
//!
//! Nothing is extracted to its path. The layers are merged into a tree in memory, and the contents
//! of its files go to the [`Store`]. The tree is cached there too, so a warm start reads no layer.

mod archive;
mod engine;
mod settings;

pub use settings::{Settings, parse_signal};

use archive::Archive;
use gamekeeper_linux::source::{Files, Rootfs, Source, Store};
use serde::{Deserialize, Serialize};
use settings::Defaults;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Starts the name of a cached [`Unpacked`], and contains the version of its format.
const CACHE_PREFIX: &str = "image-2-";
const ARCHIVE_SUFFIXES: [&str; 4] = [".tar", ".tar.gz", ".tgz", ".tar.zst"];

/// Names a directory with `docker save` archives, which take the place of an engine.
pub const IMAGES_VARIABLE: &str = "SIM_EXEC_IMAGES";

/// Images by the names under which a system refers to them.
pub type Images = BTreeMap<String, Arc<ContainerImage>>;

type Result<T> = std::result::Result<T, String>;

pub struct ContainerImage {
    unpacked: Unpacked,
    pub rootfs: Arc<Rootfs>,
}

/// Everything about an image except the contents of its files.
#[derive(Serialize, Deserialize)]
pub struct Unpacked {
    digest: String,
    defaults: Defaults,
    files: Arc<Files>,
}

fn corrupt(why: impl Display) -> String {
    // The errors of decoders quote raw bytes.
    let why = why.to_string().replace(char::is_control, "?");
    format!("the image is corrupt ({why}); save it again with `docker save -o FILE NAME`")
}

/// Returns where [`IMAGES_VARIABLE`] has the archive of an image, if the variable is set.
fn saved_archive(name: &str) -> Option<PathBuf> {
    let directory = std::env::var_os(IMAGES_VARIABLE).filter(|it| !it.is_empty())?;
    let name = name
        .trim_end_matches(":latest")
        .replace(['/', ':', '@'], "_");
    Some(Path::new(&directory).join(name + ".tar"))
}

impl ContainerImage {
    fn new(unpacked: Unpacked, store: Arc<Store>, cache_name: Option<String>) -> ContainerImage {
        let rootfs = Arc::new(Rootfs {
            files: unpacked.files.clone(),
            store,
            cache_name,
        });
        ContainerImage { unpacked, rootfs }
    }

    /// Loads the image with this name, or at this path relative to `directory`.
    ///
    /// # Errors
    ///
    /// One line with a remedy, if the image is missing, corrupt or for another platform.
    pub fn load(source: &Source, directory: &Path, name: &str) -> Result<ContainerImage> {
        let store = Store::open().map_err(|error| error.to_string())?;
        let path = directory.join(name);
        let is_path = name.starts_with(['.', '/'])
            || ARCHIVE_SUFFIXES.iter().any(|it| name.ends_with(it))
            || source.metadata(&path.join(archive::INDEX)).is_ok();
        // A packed run never reaches the host's engine.
        if is_path || source.tree().is_some() {
            return Self::read(source, &path, store);
        }
        if let Some(path) = saved_archive(name).filter(|it| it.exists()) {
            return Self::read(&Source::Host, &path, store);
        }
        let found = engine::find(name)?;
        let unpack = |store: &Store| Archive::from_tar(found.save()?)?.image()?.unpack(store);
        Self::cached(store, &found.id, unpack)
    }

    /// Returns the image with this digest, if it is in the cache.
    pub fn find_cached(digest: &str) -> Option<ContainerImage> {
        let id = digest
            .strip_prefix("sha256:")
            .filter(|it| Store::is_hash(it))?;
        Self::cached(Store::open().ok()?, id, |_| Err(String::new())).ok()
    }

    /// Creates an image from an archive's [`Self::unpacked`], whose contents are in `store`.
    ///
    /// # Errors
    ///
    /// If its tree of files is malformed.
    pub fn from_pack(unpacked: Unpacked, store: Arc<Store>) -> Result<ContainerImage> {
        let files = &unpacked.files;
        if !files.is_well_formed() || !files.contents().keys().all(|it| Store::is_hash(it)) {
            return Err("an image is malformed".into());
        }
        Ok(Self::new(unpacked, store, None))
    }

    pub fn unpacked(&self) -> &Unpacked {
        &self.unpacked
    }

    fn read(source: &Source, path: &Path, store: Store) -> Result<ContainerImage> {
        let image = Archive::open(source, path)?.image()?;
        let id = image.id.clone();
        Self::cached(store, &id, |store| image.unpack(store))
    }

    fn cached(
        store: Store,
        id: &str,
        unpack: impl FnOnce(&Store) -> Result<Unpacked>,
    ) -> Result<ContainerImage> {
        let cache_name = format!("{CACHE_PREFIX}{id}");
        let cached = store.read_named(&cache_name);
        let unpacked = match cached.and_then(|json| serde_json::from_slice(&json).ok()) {
            Some(unpacked) => unpacked,
            None => {
                let unpacked = unpack(&store)?;
                let json = serde_json::to_vec(&unpacked).expect("an image always serializes");
                // An engine's id is not always the digest, by which a replay finds the image.
                let by_digest = unpacked.digest.replace("sha256:", CACHE_PREFIX);
                for name in [&cache_name, &by_digest] {
                    let inserted = store.insert_named(name, &json);
                    inserted.map_err(|error| store.describe(&error))?;
                }
                unpacked
            }
        };
        Ok(Self::new(unpacked, Arc::new(store), Some(cache_name)))
    }

    /// The digest of the configuration, which contains those of the layers.
    pub fn digest(&self) -> &str {
        &self.unpacked.digest
    }

    pub fn files(&self) -> &Files {
        &self.unpacked.files
    }

    /// See [`Rootfs::open`].
    pub fn open(&self, hash: &str) -> Result<File> {
        self.rootfs.open(hash).map_err(|error| error.to_string())
    }
}
