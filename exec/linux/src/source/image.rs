//! The root file system of a container image: its tree of files, and their contents.

use super::{Files, Store, StoreError};
use std::fs::File;
use std::sync::Arc;

pub struct Rootfs {
    pub files: Arc<Files>,
    pub store: Arc<Store>,
    /// The name under which the store has the unpacked image. `None` for an image from a packed
    /// run, which must not pass for the original.
    pub cache_name: Option<String>,
}

impl Rootfs {
    pub fn files(&self) -> &Files {
        &self.files
    }

    /// Opens the contents of a file.
    ///
    /// # Errors
    ///
    /// If the cache has lost them. The next start then unpacks the image again.
    pub fn open(&self, hash: &str) -> Result<File, StoreError> {
        self.store.open_verified(hash).map_err(|error| {
            if let Some(name) = &self.cache_name {
                self.store.remove_name(name);
            }
            StoreError::LostContents(error)
        })
    }
}
