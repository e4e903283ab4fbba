//! The real file system.

use crate::file_system::{Entry, FileSystem};
use gamekeeper_tokio::disk::file_system::{entries_of, explain, sync_dir, sync_together};
use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::time::SystemTime;

#[derive(Clone, Copy, Debug)]
pub struct Host;

impl FileSystem for Host {
    type File = File;

    fn list(&self, dir: &Path) -> io::Result<Vec<Entry>> {
        Ok(entries_of(dir)?
            .into_iter()
            .filter(|(_, metadata)| metadata.is_file() || metadata.is_symlink())
            .map(|(name, metadata)| Entry {
                name,
                len: metadata.len(),
                is_symlink: metadata.is_symlink(),
            })
            .collect())
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        path.try_exists()
    }

    fn is_dir(&self, path: &Path) -> bool {
        path.is_dir()
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        fs::read(path)
    }

    fn create(&mut self, path: &Path) -> io::Result<File> {
        File::create(path)
    }

    fn open(&mut self, path: &Path) -> io::Result<File> {
        File::options().write(true).open(path)
    }

    fn count_links(&self, file: &File) -> io::Result<u64> {
        Ok(file.metadata()?.nlink())
    }

    fn write(&mut self, file: &File, content: &[u8]) -> io::Result<()> {
        file.write_all_at(content, 0)
    }

    fn set_len(&mut self, file: &File, len: u64) -> io::Result<()> {
        file.set_len(len)
    }

    fn sync(&mut self, file: &File) -> io::Result<()> {
        file.sync_data()
    }

    fn sync_path(&mut self, path: &Path) -> io::Result<()> {
        File::open(path)?.sync_all()
    }

    fn sync_dirs(&mut self, dirs: &[&Path]) -> io::Result<()> {
        sync_together(dirs, |dir| sync_dir(dir))
    }

    fn rename(&mut self, dir: &Path, from: &str, to: &str) -> io::Result<()> {
        fs::rename(dir.join(from), dir.join(to)).map_err(explain("replace a file (rename)", dir))
    }

    fn remove(&mut self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn generate_id(&mut self) -> u64 {
        RandomState::new().hash_one(SystemTime::now())
    }
}
