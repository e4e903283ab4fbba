//! The user as whom root changes a server's directories.
//!
//! Invariant: root creates, changes and deletes nothing in a directory that an ordinary user controls.
//! That user could replace any name in it with a link to a directory of root, even between a check and
//! its use. The process therefore becomes the user, and the kernel rejects what the user may not do.

use crate::{APACHE_DIR, at};
use anyhow::bail;
use gamekeeper_config::{ZooCfg, own_dir};
use nix::fcntl::{AT_FDCWD, OFlag, openat, readlinkat};
use nix::sys::stat::Mode;
use nix::unistd::{Gid, Group, Uid, User, setgid, setuid};
use std::fs::{File, Metadata};
use std::iter;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{self, Path, PathBuf};

/// Ends the search in a loop of links. Linux follows at most 40 in one path.
const LINKS_MAX: usize = 1_000;
/// Opens a directory or a link itself, and does not wait for a pipe.
#[cfg(not(target_vendor = "apple"))]
const OPEN_ENTRY: OFlag = OFlag::O_PATH
    .union(OFlag::O_NOFOLLOW)
    .union(OFlag::O_CLOEXEC);
#[cfg(target_vendor = "apple")]
const OPEN_ENTRY: OFlag = OFlag::from_bits_retain(nix::libc::O_SYMLINK)
    .union(OFlag::O_NONBLOCK)
    .union(OFlag::O_CLOEXEC);

/// A directory or a symbolic link, with its owner.
struct Owned {
    path: PathBuf,
    user: Uid,
    group: Gid,
}

impl Owned {
    fn new(path: &Path, metadata: &Metadata) -> Owned {
        Owned {
            path: path.into(),
            user: Uid::from_raw(metadata.uid()),
            group: Gid::from_raw(metadata.gid()),
        }
    }

    /// Switches the process to the owner.
    fn assume(&self) -> anyhow::Result<()> {
        let failed = |error| at(&self.path, format!("cannot switch to its owner: {error}"));
        switch_to(self).map_err(failed)
    }

    fn is_foreign(&self) -> bool {
        !self.user.is_root() && self.user != Uid::effective()
    }
}

/// If the process runs as root, switches to the ordinary user who owns `dataDir`, `dataLogDir`, their
/// directories `gamekeeper`, or a link on the way to them. For a missing directory, its nearest ancestor
/// counts. The service, which runs as that user, can then also open the files that this process creates.
///
/// # Errors
/// If those have different ordinary owners, or the switch fails.
pub fn become_owner(cfg: &ZooCfg) -> anyhow::Result<()> {
    find_owner(cfg)?.as_ref().map_or(Ok(()), Owned::assume)
}

/// Like [`become_owner`], but only if that user decides what root would find at the first of the
/// `candidates` that exists, or else at the last. A directory that only root can use then stays usable.
pub fn become_owner_of(cfg: &ZooCfg, candidates: &[&Path]) -> anyhow::Result<()> {
    let Some(owner) = find_owner(cfg)? else {
        return Ok(());
    };
    let routes = Vec::from_iter(candidates.iter().map(|path| Route::of(path)));
    let used = routes.iter().find(|route| route.exists).or(routes.last());
    let links = routes.iter().flat_map(|route| &route.links);
    let mut decisive = links.chain(used.and_then(|route| route.nearest.as_ref()));
    if decisive.any(|found| found.user == owner.user) {
        owner.assume()?;
    }
    Ok(())
}

/// Returns `None` unless the process runs as root, and the directories have an ordinary owner.
fn find_owner(cfg: &ZooCfg) -> anyhow::Result<Option<Owned>> {
    if !Uid::effective().is_root() {
        return Ok(None);
    }
    let mut owned = Vec::new();
    for root in roots(cfg) {
        for dir in [&own_dir(root), root] {
            owned.extend(Route::of(dir).into_owned());
        }
        owned.extend(Route::of(&root.join(APACHE_DIR)).links);
    }
    owned.retain(|found| !found.user.is_root());
    let Some(first) = owned.first() else {
        return Ok(None);
    };
    // Either user could lend the other's rights to a link.
    if let Some(other) = owned.iter().find(|other| other.user != first.user) {
        bail!(
            "{} belongs to uid {}, but {} to uid {}, so root cannot become their owner. Check where any symbolic \
             link among them leads. Then give them to one user, or run this command as the server's user",
            first.path.display(),
            first.user,
            other.path.display(),
            other.user
        );
    }
    Ok(owned.into_iter().next())
}

/// True if `path` leads to `dataDir` or `dataLogDir`, or passes through one of them. It need not exist.
pub fn is_inside(cfg: &ZooCfg, path: &Path) -> bool {
    let path = path::absolute(path).unwrap_or_else(|_| path.into());
    let roots: Vec<PathBuf> = roots(cfg).flat_map(Path::canonicalize).collect();
    path.ancestors()
        .flat_map(Path::canonicalize)
        .any(|ancestor| roots.iter().any(|root| ancestor.starts_with(root)))
}

/// True if another ordinary user owns `path`, its nearest ancestor if it is missing, or a link on the way.
pub fn is_controlled_by_other(path: &Path) -> bool {
    Route::of(path).into_owned().any(|found| found.is_foreign())
}

/// Returns a link on the way to `path` that neither root nor this process's user has created.
pub fn find_foreign_link(path: &Path) -> Option<PathBuf> {
    Route::of(path)
        .links
        .into_iter()
        .find(Owned::is_foreign)
        .map(|link| link.path)
}

/// `dataDir`, and then a separate `dataLogDir`.
pub fn roots(cfg: &ZooCfg) -> impl DoubleEndedIterator<Item = &Path> {
    iter::once(cfg.data_dir.as_path()).chain(cfg.log_dir.as_deref())
}

/// What the kernel passes when it resolves a path.
#[derive(Default)]
struct Route {
    /// The symbolic links, even if they lead nowhere.
    links: Vec<Owned>,
    /// The directory itself or, if it is missing, the ancestor in which it would be created.
    nearest: Option<Owned>,
    exists: bool,
}

impl Route {
    /// Opens each component once, relative to its open parent. Separate lookups could see different
    /// files, so a user who swaps a directory with a link could show root neither of them.
    fn of(path: &Path) -> Route {
        let mut route = Route::default();
        let Ok(mut rest) = path::absolute(path) else {
            return route;
        };
        let mut dir: Option<File> = None;
        let mut dir_path = PathBuf::new();
        loop {
            let Some(name) = rest.iter().next().map(PathBuf::from) else {
                route.exists = true;
                break;
            };
            rest = rest.iter().skip(1).collect();
            let parent = dir.as_ref().map_or(AT_FDCWD, File::as_fd);
            let Ok(entry) = openat(parent, &name, OPEN_ENTRY, Mode::empty()).map(File::from) else {
                break;
            };
            let Ok(metadata) = entry.metadata() else {
                break;
            };
            let found = Owned::new(&dir_path.join(&name), &metadata);
            if !metadata.is_symlink() {
                dir_path.clone_from(&found.path);
                dir = Some(entry);
                route.nearest = Some(found);
                continue;
            }
            route.links.push(found);
            // Only Linux can read the very link that is open.
            let target = if cfg!(target_os = "linux") {
                readlinkat(&entry, "")
            } else {
                readlinkat(parent, &name)
            };
            match target {
                Ok(target) if route.links.len() < LINKS_MAX => rest = Path::new(&target).join(rest),
                Ok(_) | Err(_) => break,
            }
        }
        route
    }

    fn into_owned(self) -> impl Iterator<Item = Owned> {
        self.nearest.into_iter().chain(self.links)
    }
}

/// The directory's group, unless the user would gain its rights. `chown USER` leaves it unchanged.
fn choose_group(owner: &Owned) -> Gid {
    const NO_GROUP: Gid = Gid::from_raw(65_534);
    let Ok(Some(user)) = User::from_uid(owner.user) else {
        let is_root = owner.group.as_raw() == 0;
        return if is_root { NO_GROUP } else { owner.group };
    };
    match Group::from_gid(owner.group) {
        Ok(Some(group)) if group.mem.contains(&user.name) => owner.group,
        Ok(_) | Err(_) => user.gid,
    }
}

fn switch_to(owner: &Owned) -> nix::Result<()> {
    let group = choose_group(owner);
    // On macOS, a directory service manages the supplementary groups.
    #[cfg(not(target_vendor = "apple"))]
    nix::unistd::setgroups(&[])?;
    setgid(group)?;
    setuid(owner.user)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::symlink;

    #[test]
    fn a_route_has_every_link_and_ends_at_the_nearest_directory() {
        let temporary = tempfile::tempdir().unwrap();
        let base = temporary.path().canonicalize().unwrap();
        fs::create_dir(base.join("real")).unwrap();
        symlink(base.join("relative"), base.join("absolute")).unwrap();
        symlink("real", base.join("relative")).unwrap();
        symlink("loop", base.join("loop")).unwrap();
        for rest in ["absolute", "absolute/", "absolute/missing/deeper"] {
            let route = Route::of(&base.join(rest));
            let paths = Vec::from_iter(route.into_owned().map(|found| found.path));
            assert_eq!(
                paths,
                ["real", "absolute", "relative"].map(|name| base.join(name))
            );
        }
        assert_eq!(Route::of(&base.join("loop")).links.len(), LINKS_MAX);
    }
}
