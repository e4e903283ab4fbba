//! Reads a server's files through a private copy, because recovery modifies the files that it
//! reads, and because the server may be running.

use super::store::{self, ServerData};
use super::{ReadOptions, at, own_dir};
use crate::zoo_cfg::ZooCfg;
use gamekeeper_core::base::Zxid;
use gamekeeper_core::base::disk::CORRUPT_PREFIX;
use gamekeeper_core::base::limits::DISK_RESERVE_BYTES;
use gamekeeper_core::replication::log::{
    FileContent, HEADERS_BYTES_MAX, MissingFile, StoreConfig, StoreError, check_complete,
    check_format, read_file,
};
use gamekeeper_core::txn::{self, TxnHeader};
use gamekeeper_tokio::disk::{TokioDisk, volume_of};
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read};
use std::iter;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use tracing::warn;

/// Maximum number of copy attempts. A running server may delete files while they are copied.
const COPIES_MAX: usize = 10;

/// A private directory that is deleted when it is dropped. Unlike `tempfile::TempDir`, it keeps a
/// relative path relative, so it works even if the user lacks search permission on an ancestor of
/// the working directory.
pub struct TempDir(PathBuf);

impl TempDir {
    /// Creates a directory in `within`. Its name is `prefix` followed by a random suffix, so
    /// another user cannot plant files there in advance.
    pub fn create(within: &Path, prefix: &str) -> io::Result<TempDir> {
        let path = within.join(format!("{prefix}{:016x}", rand::random::<u64>()));
        DirBuilder::new().mode(0o700).create(&path)?;
        Ok(TempDir(path))
    }

    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        let _removed = fs::remove_dir_all(&self.0);
    }
}

/// The directories that hold the files of one Gamekeeper server.
pub struct StoreDirs {
    pub dir: PathBuf,
    pub log_dir: Option<PathBuf>,
}

impl StoreDirs {
    pub fn of(cfg: &ZooCfg) -> StoreDirs {
        StoreDirs {
            dir: own_dir(&cfg.data_dir),
            log_dir: cfg.log_dir.as_deref().map(own_dir),
        }
    }

    fn dirs(&self) -> impl Iterator<Item = &PathBuf> {
        iter::once(&self.dir).chain(&self.log_dir)
    }

    /// The paths of the finished files, by name. A directory that cannot be listed counts as empty.
    fn files(&self) -> BTreeMap<String, PathBuf> {
        let files = self.dirs().flat_map(|dir| dir.read_dir()).flatten();
        (files.flatten())
            .map(|file| (file.file_name().to_string_lossy().into_owned(), file.path()))
            .filter(|(name, _)| !name.starts_with('.') && !name.ends_with(".tmp"))
            .filter(|(name, _)| !name.starts_with(CORRUPT_PREFIX))
            .collect()
    }

    /// Fails if a directory exists but cannot be listed.
    pub fn check_readable(&self) -> Result<(), String> {
        self.dirs().try_for_each(|dir| match dir.read_dir() {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                let remedy =
                    "Check the path, and run this command as the directory's owner or as root";
                Err(at(
                    dir,
                    format!("cannot list the directory: {error}. {remedy}"),
                ))
            }
            Ok(_) | Err(_) => Ok(()),
        })
    }

    /// True if there is a log segment or a snapshot.
    pub fn has_data(&self) -> bool {
        let is_data = |name: &String| name.starts_with("log.") || name.starts_with("snap.");
        self.files().keys().any(is_data)
    }

    /// Checks that every file that recovery needs is present.
    pub fn check_complete(&self) -> Result<(), MissingFile> {
        let paths = self.files();
        let names: Vec<String> = paths.keys().cloned().collect();
        check_complete(&names, |name, length| read_start(&paths[name], length))
    }

    /// The error for a file that a later release has written, if there is such a file.
    pub fn find_unknown_format(&self) -> Option<StoreError> {
        let files = self.files();
        let mut errors = files.iter().filter_map(|(name, path)| {
            check_format(name, &read_start(path, HEADERS_BYTES_MAX)).err()
        });
        errors.find(|error| matches!(error, StoreError::UnknownFormat { .. }))
    }

    /// Reads a temporary copy of the files, created in `within`.
    pub async fn read_copy(
        &self,
        config: StoreConfig,
        within: &Path,
        prefix: &str,
        options: ReadOptions,
    ) -> Result<ServerData, String> {
        let dir = &self.dir;
        match TokioDisk::check_log(dir, self.log_dir.as_deref()) {
            Err(error) if options.accept_loss && error.kind() == io::ErrorKind::InvalidData => {
                warn!(
                    %error,
                    "the set of files does not match the server's last run; the result may be outdated or contain \
                     another server's data, so verify it before you use it"
                )
            }
            checked => checked.map_err(|error| at(dir, error))?,
        }
        let copy = self.copy(within, prefix).map_err(|error| {
            let to = within.display();
            at(dir, format!("cannot copy the files to {to}: {error}"))
        })?;
        let copied = StoreDirs {
            dir: copy.path().into(),
            log_dir: None,
        };
        let bound = options.until.map(|until| {
            let bound = until.resolve(|| copied.read_headers())?;
            copied.remove_snapshots_after(bound).map(|()| bound)
        });
        let bound = bound.transpose().map_err(|error| at(dir, error))?;
        let data = store::read(copy.path(), config, bound, options).await?;
        if data.database.last_zxid() == Zxid::ZERO {
            let hint = match bound {
                Some(_) => "choose a later point",
                None => "use a server that has joined its ensemble",
            };
            return Err(format!(
                "{} contains no transactions: {hint}",
                dir.display()
            ));
        }
        // Reject an import that has never joined an ensemble, because it can look more recent than
        // it is. Its epoch comes from the clock, so it can have a higher zxid than the data of a
        // server that has accepted later writes.
        if data.is_unjoined && !options.accept_loss {
            return Err(at(
                dir,
                "this server has never joined an ensemble since its data was imported or repaired, so it may lack \
                 writes: use a voter that has served clients, or accept the loss with --accept-loss",
            ));
        }
        if let Some(until) = options.until {
            until.check_reached(data.log_end)?;
        }
        Ok(data)
    }

    /// Copies the files. The copy is crash-consistent.
    fn copy(&self, within: &Path, prefix: &str) -> io::Result<TempDir> {
        self.check_space(within)?;
        for tries in 1.. {
            let to = TempDir::create(within, prefix)?;
            match self.copy_once(to.path()) {
                Err(error) if error.kind() == io::ErrorKind::NotFound && tries < COPIES_MAX => {}
                done => return done.map(|()| to),
            }
        }
        unreachable!("the loop returns")
    }

    /// Fails if `within` is on the server's own file system, and the copy would leave too little
    /// space for the server's next snapshot and its log. The margin for the log is based on the
    /// default disk reserve, even if `gamekeeper.diskReserveBytes` is set.
    fn check_space(&self, within: &Path) -> io::Result<()> {
        let device = |dir: &Path| fs::metadata(dir).ok().map(|found| found.dev());
        let is_shared = self.dirs().any(|dir| device(dir) == device(within));
        let Some(volume) =
            (File::open(within).and_then(|dir| volume_of(&dir)).ok()).filter(|_| is_shared)
        else {
            return Ok(());
        };
        let files = self.files().into_values();
        let sizes: Vec<u64> = files
            .flat_map(fs::metadata)
            .map(|file| file.len())
            .collect();
        let margin = DISK_RESERVE_BYTES.min(volume.total_bytes / 4) / 2;
        let needed = sizes.iter().chain(sizes.iter().max()).sum::<u64>() + margin;
        if volume.free_bytes >= needed {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "the copy and the server's next snapshot and log need {needed} bytes, but {} are free: free some \
             space, or run `gamekeeper export` with --to on another file system",
            volume.free_bytes
        )))
    }

    fn copy_once(&self, to: &Path) -> io::Result<()> {
        self.dirs().try_for_each(|dir| dir.read_dir().map(drop))?;
        let mut files: Vec<_> = self.files().into_iter().collect();
        // Copy the high-water mark first: it states how long the log must be, and the log only
        // grows.
        files.sort_by_key(|(name, _)| name != "mark");
        for (name, path) in files.iter().filter(|(_, path)| !path.is_dir()) {
            // The copy must be writable even if the original is not, so `fs::copy` is unsuitable.
            let mut file = File::open(path)?;
            io::copy(&mut file, &mut File::create_new(to.join(name))?)?;
            // The server truncates a file after deleting it, so the copy may be incomplete.
            if file.metadata()?.nlink() == 0 {
                let what = format!("the server deleted {name} during the copy: retry");
                return Err(io::Error::new(io::ErrorKind::NotFound, what));
            }
        }
        Ok(())
    }

    /// The headers of all transactions in the log segments, including truncated transactions.
    fn read_headers(&self) -> Result<Vec<TxnHeader>, String> {
        let mut headers = Vec::new();
        for (name, path) in self.files() {
            if !name.starts_with("log.") {
                continue;
            }
            let bytes = fs::read(&path).map_err(|error| at(&path, error))?;
            if let Some(FileContent::Log(entries)) = read_file(&name, &bytes.into()) {
                let txns = entries.iter().flat_map(|entry| txn::decode(&entry.payload));
                headers.extend(txns.map(|(header, _)| header));
            }
        }
        Ok(headers)
    }

    /// Makes recovery start from a snapshot that has no transaction after `bound`.
    fn remove_snapshots_after(&self, bound: Zxid) -> Result<(), String> {
        let mut oldest_removed = None;
        for (name, path) in self.files() {
            let hex = name.strip_prefix("snap.").and_then(|it| it.split_once('.'));
            let zxid = hex.and_then(|(_, hex)| u64::from_str_radix(hex, 16).ok());
            if let Some(zxid) = zxid.map(Zxid).filter(|zxid| *zxid > bound) {
                fs::remove_file(&path).map_err(|error| at(&path, error))?;
                oldest_removed.get_or_insert(zxid);
            }
        }
        match (self.check_complete(), oldest_removed) {
            (Err(MissingFile::Predecessor(_)), Some(oldest)) => Err(format!(
                "cannot restore zxid {bound}, because the oldest usable snapshot has zxid {oldest}: choose a later \
                 point, or use another server's data or an older backup"
            )),
            // Recovery reports other missing files.
            _ => Ok(()),
        }
    }
}

/// Reads up to `length` bytes from the start of a file. Returns nothing if they are unreadable.
fn read_start(path: &Path, length: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(length as u64).read_to_end(&mut bytes));
    read.map_or_else(|_| Vec::new(), |_| bytes)
}
