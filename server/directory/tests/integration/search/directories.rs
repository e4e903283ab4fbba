//! The file system on which a server starts and stops: the store's disk, and the id files beside it.
//!
//! The id files of each directory have a disk of their own, so that a sync of one directory does
//! nothing for the other. If the log has its own directory, only a sync of both makes the store's
//! names durable.

use super::recorder::Recorder;
use gamekeeper_core::replication::log::testing::disk::{PowerLoss, Prng, TestDisk};
use gamekeeper_directory::{Dirs, Entry, FileSystem};
use gamekeeper_io::simulated::{Error, Key, Store};
use std::io;
use std::path::{Path, PathBuf};

/// What a server's directories hold in addition to the store's files.
#[derive(Clone)]
pub struct Directories {
    pub dirs: Dirs,
    /// The id files of the data directory and, if it is another one, of the log's directory.
    pub ids: [Store; 2],
    /// True if an operation has failed in the last start or stop.
    pub was_interrupted: bool,
    rng: Prng,
}

impl Directories {
    pub fn new(mut rng: Prng) -> Directories {
        Directories {
            dirs: Dirs::new(
                Path::new("/data"),
                rng.percent(60).then_some(Path::new("/log")),
            ),
            ids: Default::default(),
            was_interrupted: false,
            rng,
        }
    }

    /// Returns a description of each change that a [`PowerLoss::Mix`] has undone.
    pub fn lose_power(&mut self, mut loss: PowerLoss) -> Vec<String> {
        let mut lost = Vec::new();
        for ids in &mut self.ids {
            match &mut loss {
                PowerLoss::Keep => ids.keep_unsynced(),
                PowerLoss::Drop => ids.lose_unsynced(),
                PowerLoss::Mix(rng) => lost.extend(ids.lose_power(Key::new(rng.next(), "ids"))),
            }
        }
        lost
    }
}

/// What goes wrong in a start or a stop. The default is nothing.
#[derive(Clone, Copy, Default)]
pub struct Faults {
    /// The number of changes that have been attempted.
    steps: u64,
    /// This step and all later ones have no effect.
    crash_at: Option<u64>,
    /// This step fails, and the process continues.
    error_at: Option<u64>,
    /// No file can be created, so the id files are overwritten in place.
    is_full: bool,
    pub has_failed: bool,
}

impl Faults {
    /// Samples faults for about this many steps.
    pub fn sample(rng: &mut Prng, steps: u64) -> Faults {
        Faults {
            crash_at: rng.percent(70).then_some(rng.below(steps)),
            error_at: rng.percent(30).then_some(rng.below(steps)),
            is_full: rng.percent(30),
            ..Faults::default()
        }
    }
}

/// True for the files that `docs/internals/formats.md` puts beside the log.
pub fn is_beside_log(name: &str) -> bool {
    name.trim_start_matches("corrupt.").starts_with("log.") || name.starts_with("mark")
}

pub struct Mounted<'a> {
    pub directories: &'a mut Directories,
    pub disk: &'a mut TestDisk,
    pub faults: &'a mut Faults,
    pub recorder: &'a mut Recorder,
}

fn name_of(path: &Path) -> &str {
    let name = path.file_name().and_then(|name| name.to_str());
    name.expect("the path names a file")
}

fn is_id_file(path: &Path) -> bool {
    let name = name_of(path);
    name.starts_with("log-id") || name.starts_with("expected-log")
}

fn convert(error: Error) -> io::Error {
    match error {
        Error::Io => io::ErrorKind::Other,
        Error::NoSpace => io::ErrorKind::StorageFull,
        Error::NotFound => io::ErrorKind::NotFound,
        Error::Exists => io::ErrorKind::AlreadyExists,
    }
    .into()
}

impl Mounted<'_> {
    fn index_of(&self, path: &Path) -> usize {
        usize::from(!path.starts_with(&self.directories.dirs.data))
    }

    fn files(&self, path: &Path) -> &Store {
        if is_id_file(path) {
            &self.directories.ids[self.index_of(path)]
        } else {
            &self.disk.files
        }
    }

    fn files_mut(&mut self, path: &Path) -> &mut Store {
        if is_id_file(path) {
            let index = self.index_of(path);
            &mut self.directories.ids[index]
        } else {
            &mut self.disk.files
        }
    }

    /// Counts a change, and fails if it must have no effect.
    fn step(&mut self, verb: &str, path: &Path) -> io::Result<()> {
        let step = self.faults.steps;
        self.faults.steps += 1;
        let fails = self.faults.error_at == Some(step) || self.disk.needs_remount;
        let is_dead = self.faults.crash_at.is_some_and(|crash| crash <= step);
        if self.faults.crash_at == Some(step) {
            self.recorder.note(|| "    the process crashes".into());
        } else if !is_dead {
            let outcome = if fails { " FAILS" } else { "" };
            self.recorder
                .note(|| format!("    {verb} {}{outcome}", path.display()));
        }
        if fails || is_dead {
            self.faults.has_failed = true;
            return Err(convert(Error::Io));
        }
        Ok(())
    }
}

impl FileSystem for Mounted<'_> {
    type File = PathBuf;

    fn list(&self, dir: &Path) -> io::Result<Vec<Entry>> {
        let index = self.index_of(dir);
        let are_separate = self.directories.dirs.are_separate();
        Ok(self
            .disk
            .listing()
            .into_iter()
            .filter(|(name, _)| !are_separate || usize::from(is_beside_log(name)) == index)
            .chain(self.directories.ids[index].list())
            .map(|(name, len)| Entry {
                name,
                len,
                is_symlink: false,
            })
            .collect())
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        Ok(self.files(path).visible(name_of(path)).is_ok())
    }

    fn is_dir(&self, _: &Path) -> bool {
        true
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let bytes = self.files(path).read(name_of(path), 0, u64::MAX);
        bytes.map(Vec::from).map_err(convert)
    }

    fn create(&mut self, path: &Path) -> io::Result<PathBuf> {
        if self.faults.is_full {
            self.faults.has_failed |= !self.exists(&path.with_extension(""))?;
            return Err(convert(Error::NoSpace));
        }
        self.step("create", path)?;
        let files = self.files_mut(path);
        let name = name_of(path);
        let created = files.create(name).or_else(|_| files.truncate(name, 0));
        created.map(|()| path.into()).map_err(convert)
    }

    fn open(&mut self, path: &Path) -> io::Result<PathBuf> {
        let found = self.files(path).visible(name_of(path));
        found.map(|_| path.into()).map_err(convert)
    }

    fn count_links(&self, _: &PathBuf) -> io::Result<u64> {
        Ok(1)
    }

    fn write(&mut self, path: &PathBuf, content: &[u8]) -> io::Result<()> {
        self.step("write", path)?;
        let data = content.to_vec().into();
        self.files_mut(path)
            .write(name_of(path), 0, data)
            .map_err(convert)
    }

    fn set_len(&mut self, path: &PathBuf, len: u64) -> io::Result<()> {
        self.step("set the length of", path)?;
        let files = self.files_mut(path);
        files.truncate(name_of(path), len).map_err(convert)
    }

    fn sync(&mut self, path: &PathBuf) -> io::Result<()> {
        if self.faults.error_at == Some(self.faults.steps) {
            let key = Key::new(self.directories.rng.next(), "sync");
            self.files_mut(path)
                .sync_torn(name_of(path), key)
                .map_err(convert)?;
        }
        self.step("sync", path)?;
        self.files_mut(path).sync(name_of(path)).map_err(convert)
    }

    fn sync_path(&mut self, path: &Path) -> io::Result<()> {
        let dirs = &self.directories.dirs;
        if path == dirs.data || path == dirs.log {
            self.sync_dirs(&[path])
        } else {
            self.sync(&path.into())
        }
    }

    fn sync_dirs(&mut self, dirs: &[&Path]) -> io::Result<()> {
        let first = self.directories.rng.below(dirs.len() as u64) as usize;
        for dir in dirs[first..].iter().chain(&dirs[..first]) {
            self.step("sync the directory", dir)?;
            let index = self.index_of(dir);
            self.directories.ids[index].sync_dir();
        }
        let Dirs { data, log } = &self.directories.dirs;
        if dirs.contains(&data.as_path()) && dirs.contains(&log.as_path()) {
            self.disk.files.sync_dir();
        }
        Ok(())
    }

    fn rename(&mut self, dir: &Path, from: &str, to: &str) -> io::Result<()> {
        let path = dir.join(from);
        self.step("rename", &path)?;
        self.files_mut(&path).rename(from, to).map_err(convert)
    }

    fn remove(&mut self, path: &Path) -> io::Result<()> {
        self.step("delete", path)?;
        self.files_mut(path).delete(name_of(path)).map_err(convert)
    }

    fn generate_id(&mut self) -> u64 {
        self.directories.rng.next()
    }
}
