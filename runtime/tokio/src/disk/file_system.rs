//! What a server needs from a file system, and errors that name what is lacking (`docs/operating/disk.md`).

use nix::errno::Errno;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::panic::resume_unwind;
use std::path::Path;
use std::thread;

/// The errors with which a file system rejects an operation as such, whatever the state of its disk.
const UNSUPPORTED: [Errno; 8] = [
    Errno::EINVAL,
    Errno::ENOLCK,
    Errno::ENOSYS,
    Errno::ENOTSUP,
    Errno::EOPNOTSUPP,
    Errno::EPERM,
    Errno::EROFS,
    Errno::EXDEV,
];

/// Returns a function that adds the operation, the file system of `dir` and the remedy to an error that
/// means "unsupported". The result has that kind. Other errors stay unchanged.
pub fn explain(operation: &str, dir: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| {
        let errno = error.raw_os_error().map(Errno::from_raw);
        if !errno.is_some_and(|errno| UNSUPPORTED.contains(&errno)) {
            return error;
        }
        let mounts = fs::read_to_string("/proc/mounts").unwrap_or_default();
        let existing = dir.ancestors().find_map(|it| fs::canonicalize(it).ok());
        let mount = existing.and_then(|dir| describe_mount(&mounts, &dir));
        let remedy = if errno == Some(Errno::EROFS) {
            "Mount it writable. If an I/O error has made it read-only, check the disk first"
        } else {
            "Use a local file system such as ext4 or XFS; see \"What the file system must support\" in \
             docs/operating/disk.md"
        };
        let message = format!(
            "the file system of {}{} cannot {operation}: {error}. {remedy}",
            dir.display(),
            mount.map(|it| format!(" ({it})")).unwrap_or_default()
        );
        io::Error::new(io::ErrorKind::Unsupported, message)
    }
}

/// Tries each operation of the store in a locked directory, so that a server on an unsuitable file
/// system fails at its start instead of at its first truncation or purge.
pub(super) fn check(dir: &Path) -> io::Result<()> {
    match try_file_operations(dir) {
        Err(error) if error.kind() == io::ErrorKind::Unsupported => Err(error),
        // The store handles a full or failing disk.
        Ok(()) | Err(_) => sync_dir(dir),
    }
}

fn try_file_operations(dir: &Path) -> io::Result<()> {
    let [from, to] = [".probe.tmp", ".probe"].map(|name| dir.join(name));
    let file = File::create(&from).map_err(explain("create a file", dir))?;
    file.write_all_at(b"x", 0)
        .map_err(explain("write at an offset (pwrite)", dir))?;
    file.set_len(0)
        .map_err(explain("truncate a file (ftruncate)", dir))?;
    let syncs = [
        (File::sync_data as fn(&File) -> _, "sync a file (fdatasync)"),
        (File::sync_all, "sync a file (fsync)"),
    ];
    sync_together(&syncs, |(sync, operation)| {
        sync(&file).map_err(explain(operation, dir))
    })?;
    fs::rename(&from, &to).map_err(explain("rename a file", dir))?;
    fs::remove_file(&to).map_err(explain("delete a file (unlink)", dir))
}

/// Adds the path to an error, and keeps its kind.
pub fn at(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Makes the names in a directory durable. The error never has the kind of a full disk, because no
/// caller may retry it (row D5 of the fault model).
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    let synced = File::open(dir)?.sync_all();
    synced
        .map_err(explain("sync a directory (fsync)", dir))
        .map_err(io::Error::other)
}

/// Creates a directory and its ancestors if necessary, and syncs the directory and every ancestor
/// on the same file system. Existing directories are synced too, because the process that created
/// them may have crashed before it synced them.
///
/// # Errors
/// If a directory cannot be created or synced.
pub fn create_dir_durably(path: &Path) -> io::Result<()> {
    use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported};
    fs::create_dir_all(path).map_err(explain("create a directory", path))?;
    let device = fs::metadata(path)?.dev();
    // A relative path cannot be resolved if the user lacks search permission on an ancestor.
    let path = fs::canonicalize(path).unwrap_or_else(|_| Path::new(".").join(path));
    let is_on_device = |dir: &&Path| fs::metadata(dir).is_ok_and(|found| found.dev() == device);
    let ancestors = Vec::from_iter(path.ancestors().take_while(is_on_device));
    sync_together(&ancestors, |dir| {
        match File::open(dir).and_then(|dir| dir.sync_all()) {
            // An ancestor may be unreadable, or on a file system that cannot sync.
            Err(error)
                if matches!(
                    error.kind(),
                    PermissionDenied | InvalidInput | ReadOnlyFilesystem | Unsupported
                ) =>
            {
                Ok(())
            }
            // As in `sync_dir`, the error must not look like a full disk.
            synced => synced.map_err(io::Error::other),
        }
    })
}

/// The entries of a directory, without those that begin with a dot. Follows no symbolic link.
pub fn entries_of(path: &Path) -> io::Result<Vec<(String, Metadata)>> {
    let mut entries = Vec::new();
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let metadata = match entry.metadata() {
            Ok(metadata) => metadata,
            // Another lane has just deleted the file.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(at(&entry.path(), &error)),
        };
        if !name.starts_with('.') {
            entries.push((name, metadata));
        }
    }
    Ok(entries)
}

/// The names and lengths of the regular files among [`entries_of`].
pub(super) fn files_of(path: &Path) -> io::Result<Vec<(String, u64)>> {
    Ok(entries_of(path)?
        .into_iter()
        .filter(|(_, metadata)| metadata.is_file())
        .map(|(name, metadata)| (name, metadata.len()))
        .collect())
}

/// Runs independent syncs concurrently, so that a slow disk delays the caller by about one of them. Waits
/// for all, and returns the error of the first that has failed.
pub fn sync_together<T: Sync>(
    items: &[T],
    sync: impl Fn(&T) -> io::Result<()> + Sync,
) -> io::Result<()> {
    let Some((first, others)) = items.split_first() else {
        return Ok(());
    };
    let sync = &sync;
    thread::scope(|scope| {
        let spawn = |item| thread::Builder::new().spawn_scoped(scope, move || sync(item));
        let threads = Vec::from_iter(others.iter().map(spawn));
        let mut result = sync(first);
        for (item, thread) in others.iter().zip(threads) {
            let synced = match thread {
                Ok(thread) => thread.join().unwrap_or_else(|cause| resume_unwind(cause)),
                // A limit on threads must not stop the server.
                Err(_) => sync(item),
            };
            result = result.and(synced);
        }
        result
    })
}

/// The type and the mount point of the file system that holds `dir`, given a table in the format of
/// fstab(5). A later line hides an earlier one with the same mount point.
fn describe_mount(mounts: &str, dir: &Path) -> Option<String> {
    let enclosing = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(1);
        let point = fields.next()?.replace("\\040", " ");
        let kind = fields.next()?;
        dir.starts_with(&point).then_some((point, kind))
    });
    let (point, kind) = enclosing.max_by_key(|(point, _)| point.len())?;
    Some(format!("{kind}, mounted at {point}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Barrier;

    #[test]
    fn syncs_overlap_and_any_failure_is_reported() {
        for failing in 0..4 {
            // This would never return if the syncs ran in a row.
            let all_begun = Barrier::new(3);
            let result = sync_together(&[0, 1, 2], |item| {
                all_begun.wait();
                if *item == failing {
                    return Err(io::Error::other("failed"));
                }
                Ok(())
            });
            assert_eq!(result.is_err(), failing < 3);
        }
    }

    #[test]
    fn the_innermost_and_latest_mount_holds_a_directory() {
        let mounts =
            "a / ext4 rw\nb /my\\040data xfs rw\nc /my\\040data vboxsf rw\nd /my tmpfs rw\n";
        let describe = |dir| describe_mount(mounts, Path::new(dir)).expect("is mounted");
        assert_eq!(describe("/my data/zk"), "vboxsf, mounted at /my data");
        assert_eq!(describe("/mystery"), "ext4, mounted at /");
    }

    #[test]
    fn only_an_unsupported_operation_is_blamed_on_the_file_system() {
        let message =
            |errno: Errno| explain("lock a file", Path::new("/"))(errno.into()).to_string();
        assert!(message(Errno::ENOLCK).starts_with("the file system of /"));
        assert!(message(Errno::ENOLCK).contains("cannot lock a file"));
        assert!(!message(Errno::EIO).contains("file system"));
    }
}
