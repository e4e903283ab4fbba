//! Reads a server's files through a private copy, because recovery modifies the files that it
//! reads, and because the server may be running.

use super::store::{self, ServerData};
use super::{ReadOptions, at, own_dir};
use anyhow::bail;
use gamekeeper_config::ZooCfg;
use gamekeeper_core::base::Zxid;
use gamekeeper_core::base::limits::DISK_RESERVE_BYTES;
use gamekeeper_core::replication::log::{
    FileContent, HEADERS_BYTES_MAX, MissingFile, StoreConfig, StoreError, check_complete,
    check_format, needs_whole_file, read_file,
};
use gamekeeper_core::txn::{self, TxnHeader};
use gamekeeper_directory::{self as directory, names};
use gamekeeper_tokio::disk::volume_of;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::iter;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use tracing::warn;

/// Maximum number of copy attempts. A running server may delete files while they are copied.
const COPIES_MAX: usize = 10;

/// The unit in which a disk loses data.
const SECTOR_BYTES: u64 = 512;

/// Number of failed reads after which a sector counts as unreadable.
const READS_MAX: usize = 3;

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

/// The files of a server's directories, copied into one.
pub struct PrivateCopy {
    pub dir: TempDir,
    unreadable_bytes: u64,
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
    fn all_files(&self) -> BTreeMap<String, PathBuf> {
        self.dirs()
            .flat_map(|dir| dir.read_dir())
            .flatten()
            .flatten()
            .map(|file| (file.file_name().to_string_lossy().into_owned(), file.path()))
            .filter(|(name, _)| !name.starts_with('.') && !names::is_temp(name))
            .collect()
    }

    /// Like `all_files`, without those that a repair has set aside.
    pub(super) fn files(&self) -> BTreeMap<String, PathBuf> {
        let mut files = self.all_files();
        files.retain(|name, _| !names::is_set_aside(name));
        files
    }

    /// Fails if a directory exists but cannot be listed.
    pub fn check_readable(&self) -> anyhow::Result<()> {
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
        !self.dirs_with_data().is_empty()
    }

    /// The directories that contain a log or a snapshot.
    pub(super) fn dirs_with_data(&self) -> BTreeSet<PathBuf> {
        self.files()
            .iter()
            .filter(|(name, _)| names::is_data(name))
            .filter_map(|(_, path)| Some(path.parent()?.into()))
            .collect()
    }

    /// Checks that every file that recovery needs is present.
    pub fn check_complete(&self) -> Result<(), MissingFile> {
        let paths = self.all_files();
        let names: Vec<String> = paths.keys().cloned().collect();
        check_complete(&names, |name, length| read_start(&paths[name], length))
    }

    /// Describes a file of an earlier format, if there is one, and rejects those of a later release. Call
    /// this before any check that could take the files for corrupt or misplaced.
    pub fn find_earlier_format(&self) -> anyhow::Result<Option<anyhow::Error>> {
        let mut earlier = None;
        for (name, path) in &self.files() {
            let mut bytes = read_start(path, HEADERS_BYTES_MAX);
            if needs_whole_file(&bytes) {
                bytes = read_start(path, usize::MAX);
            }
            let dir = path.parent().unwrap_or(&self.dir);
            match check_format(name, &bytes) {
                Ok(()) => {}
                Err(error @ StoreError::EarlierFormat { .. }) => {
                    earlier.get_or_insert_with(|| at(dir, error));
                }
                Err(error) => return Err(at(dir, error)),
            }
        }
        Ok(earlier)
    }

    /// Reads a temporary copy of the files, created in `within`. They must have the current format.
    pub async fn read_copy(
        &self,
        config: StoreConfig,
        within: &Path,
        prefix: &str,
        options: ReadOptions,
    ) -> anyhow::Result<ServerData> {
        if let Some(earlier) = self.find_earlier_format()? {
            return Err(earlier);
        }
        let checked = directory::check_log(&self.dir, self.log_dir.as_deref());
        let copy = self.copy_checked(checked, within, prefix, options)?;
        self.read_copied(copy, config, options).await
    }

    /// Copies the files into `within`. `checked` says whether they belong together.
    pub(super) fn copy_checked(
        &self,
        checked: io::Result<()>,
        within: &Path,
        prefix: &str,
        options: ReadOptions,
    ) -> anyhow::Result<PrivateCopy> {
        let dir = &self.dir;
        match checked {
            Err(error) if options.accept_loss && error.kind() == io::ErrorKind::InvalidData => {
                warn!(
                    %error,
                    "the set of files does not match the server's last run; the result may be outdated or contain \
                     another server's data, so verify it before you use it"
                )
            }
            checked => checked.map_err(|error| at(dir, error))?,
        }
        self.copy(within, prefix, options).map_err(|error| {
            let to = within.display();
            at(dir, format!("cannot copy the files to {to}: {error}"))
        })
    }

    /// Recovers a copy of these directories, and applies its log.
    pub(super) async fn read_copied(
        &self,
        copy: PrivateCopy,
        config: StoreConfig,
        options: ReadOptions,
    ) -> anyhow::Result<ServerData> {
        let dir = &self.dir;
        let copied = StoreDirs {
            dir: copy.dir.path().into(),
            log_dir: None,
        };
        let bound = options.until.map(|until| {
            let bound = until.resolve(|| copied.read_headers())?;
            copied.remove_snapshots_after(bound).map(|()| bound)
        });
        let bound = bound.transpose().map_err(|error| at(dir, error))?;
        let mut data = store::read(&copied.dir, config, bound, options).await?;
        data.is_partial |= copy.unreadable_bytes > 0;
        if data.database.last_zxid() == Zxid::ZERO {
            let hint = match bound {
                Some(_) => "choose a later point",
                None => {
                    "this server has never joined its ensemble, or has lost the snapshot that its log \
                         continues. Use another server, or follow docs/operating/restore.md"
                }
            };
            bail!("{} contains no transactions: {hint}", dir.display());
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

    /// Durably hard-links the store's files into a new subdirectory `name` of each directory, and
    /// returns the subdirectories. The links keep their content, because the store ignores
    /// subdirectories, and overwrites only files that the same process has created.
    pub fn preserve(&self, name: &str) -> io::Result<Vec<PathBuf>> {
        let link_files = |dir: &PathBuf| {
            let to = dir.join(name);
            fs::create_dir_all(&to)?;
            for entry in dir.read_dir()? {
                let file = entry?.file_name();
                let shown = file.to_string_lossy();
                let is_wanted = names::is_store(&shown) || names::is_set_aside(&shown);
                let original = dir.join(&file);
                let link = to.join(&file);
                // The link exists if dataLogDir is another name for dataDir.
                if is_wanted && !original.is_dir() && !link.exists() {
                    fs::hard_link(original, link)?;
                }
            }
            File::open(&to)?.sync_all()?;
            File::open(dir)?.sync_all()?;
            Ok(to)
        };
        self.dirs().map(link_files).collect()
    }

    /// Copies the files, and counts their unreadable bytes. The copy is crash-consistent.
    fn copy(&self, within: &Path, prefix: &str, options: ReadOptions) -> io::Result<PrivateCopy> {
        self.check_space(within)?;
        for tries in 1.. {
            let dir = TempDir::create(within, prefix)?;
            match self.copy_once(dir.path(), options) {
                Err(error) if error.kind() == io::ErrorKind::NotFound && tries < COPIES_MAX => {}
                done => {
                    return done.map(|unreadable_bytes| PrivateCopy {
                        dir,
                        unreadable_bytes,
                    });
                }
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
        if !is_shared {
            return Ok(());
        }
        let Ok(volume) = File::open(within).and_then(|dir| volume_of(&dir)) else {
            return Ok(());
        };
        let sizes: Vec<u64> = self
            .files()
            .into_values()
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

    fn copy_once(&self, to: &Path, options: ReadOptions) -> io::Result<u64> {
        for dir in self.dirs() {
            match dir.read_dir() {
                // A lost disk takes its directory with it, and the other one may still hold data.
                Err(error) if error.kind() == io::ErrorKind::NotFound && options.accept_loss => {}
                listed => drop(listed?),
            }
        }
        let mut files: Vec<_> = self.files().into_iter().collect();
        // Recovery reads no other file, so damage to one must not fail the copy.
        files.retain(|(name, _)| names::is_store(name));
        // Copy the high-water mark first: it states how long the log must be, and the log only
        // grows.
        files.sort_by_key(|(name, _)| name != names::MARK);
        let mut unreadable = 0;
        for (name, path) in files.iter().filter(|(_, path)| !path.is_dir()) {
            // The copy must be writable even if the original is not, so `fs::copy` is unsuitable.
            let mut file = File::open(path)?;
            let mut copy = File::create_new(to.join(name))?;
            if let Err(error) = io::copy(&mut file, &mut copy) {
                let bytes = copy_sectors(&mut file, &mut copy)?;
                if bytes > 0 && !options.accept_loss {
                    return Err(io::Error::other(format!(
                        "{bytes} bytes of {name} are unreadable: {error}. Fix the disk, use another server's data, \
                         or accept the loss with --accept-loss"
                    )));
                } else if bytes > 0 {
                    warn!(file = %path.display(), bytes, %error, "skipped unreadable bytes; transactions may be lost");
                }
                unreadable += bytes;
            }
            // The server truncates a file after deleting it, so the copy may be incomplete.
            if file.metadata()?.nlink() == 0 {
                let what = format!("the server deleted {name} during the copy: retry");
                return Err(io::Error::new(io::ErrorKind::NotFound, what));
            }
        }
        Ok(unreadable)
    }

    /// The headers of all transactions in the log segments, including truncated transactions.
    fn read_headers(&self) -> anyhow::Result<Vec<TxnHeader>> {
        let mut headers = Vec::new();
        for (name, path) in self.files() {
            if !names::is_segment(&name) {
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
    fn remove_snapshots_after(&self, bound: Zxid) -> anyhow::Result<()> {
        let mut oldest_removed = None;
        for (name, path) in self.files() {
            let hex = name
                .strip_prefix(names::SNAPSHOT_PREFIX)
                .and_then(|rest| rest.split('.').nth(1));
            let zxid = hex.and_then(|hex| u64::from_str_radix(hex, 16).ok());
            if let Some(zxid) = zxid.map(Zxid).filter(|zxid| *zxid > bound) {
                fs::remove_file(&path).map_err(|error| at(&path, error))?;
                oldest_removed.get_or_insert(zxid);
            }
        }
        match (self.check_complete(), oldest_removed) {
            (Err(MissingFile::Predecessor(_)), Some(oldest)) => bail!(
                "cannot restore zxid {bound}, because the oldest usable snapshot has zxid {oldest}: choose a later \
                 point, or use another server's data or an older backup"
            ),
            // Recovery reports other missing files.
            _ => Ok(()),
        }
    }
}

/// Copies a file from its start, with zeroes in place of unreadable sectors. Returns the number of
/// unreadable bytes.
fn copy_sectors(from: &mut (impl Read + Seek), to: &mut (impl Write + Seek)) -> io::Result<u64> {
    let length = from.seek(SeekFrom::End(0))?;
    let mut unreadable = 0;
    let mut buffer = [0; SECTOR_BYTES as usize];
    to.rewind()?;
    for start in (0..length).step_by(buffer.len()) {
        let sector = &mut buffer[..SECTOR_BYTES.min(length - start) as usize];
        let mut read = || {
            from.seek(SeekFrom::Start(start))
                .and_then(|_| from.read_exact(sector))
        };
        if (0..READS_MAX).all(|_| read().is_err()) {
            sector.fill(0);
            unreadable += sector.len() as u64;
        }
        to.write_all(sector)?;
    }
    Ok(unreadable)
}

/// Opens a file for reading. Root may call this, and must not wait for a pipe that the directory's
/// owner has put there.
pub fn open_without_waiting(path: &Path) -> io::Result<File> {
    File::options()
        .read(true)
        .custom_flags(nix::libc::O_NONBLOCK)
        .open(path)
}

/// Reads up to `length` bytes from the start of a file. Returns nothing if they are unreadable.
pub fn read_start(path: &Path, length: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    let opened = open_without_waiting(path);
    let read = opened.and_then(|file| file.take(length as u64).read_to_end(&mut bytes));
    read.map_or_else(|_| Vec::new(), |_| bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Cursor;

    /// A file whose second sector fails a number of reads.
    struct BadSector(Cursor<Vec<u8>>, usize);

    impl Read for BadSector {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            if self.0.position() == 512 && self.1 > 0 {
                self.1 -= 1;
                return Err(io::Error::other("bad sector"));
            }
            self.0.read(buffer)
        }
    }

    impl Seek for BadSector {
        fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
            self.0.seek(to)
        }
    }

    #[test]
    fn only_a_sector_that_stays_unreadable_is_replaced_with_zeroes() {
        for (failures, lost) in [(2, 0), (usize::MAX, 512)] {
            let mut expected = vec![7; 1100];
            let mut from = BadSector(Cursor::new(expected.clone()), failures);
            let mut to = Cursor::new(Vec::new());
            to.write_all(b"the failed attempt").unwrap();
            assert_eq!(copy_sectors(&mut from, &mut to).unwrap(), lost as u64);
            expected[512..512 + lost].fill(0);
            assert_eq!(to.into_inner(), expected);
        }
    }
}
