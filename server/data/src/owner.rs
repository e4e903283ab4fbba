//! The user as whom root changes a server's directories.
//!
//! Invariant: root creates, changes and deletes nothing in a directory that an ordinary user controls.
//! That user could replace any name in it with a link to a directory of root, even between a check and
//! its use. The process therefore becomes the user, and the kernel rejects what the user may not do.

use crate::{APACHE_DIR, at};
use anyhow::bail;
use gamekeeper_config::{ZooCfg, own_dir};
use nix::unistd::{Gid, Group, Uid, User, setgid, setuid};
use std::fs::Metadata;
use std::iter;
use std::os::unix::fs::MetadataExt;
use std::path::{self, Path, PathBuf};

/// Ends the search in a loop of links. Linux follows at most 40 in one path.
const LINKS_MAX: usize = 1_000;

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
}

/// If the process runs as root, switches to the ordinary user who owns `dataDir`, `dataLogDir`, their
/// directories `gamekeeper`, or a link on the way to them. For a missing directory, its nearest ancestor
/// counts. The service, which runs as that user, can then also open the files that this process creates.
///
/// # Errors
/// If those have different ordinary owners, or the switch fails.
pub fn become_owner(cfg: &ZooCfg) -> anyhow::Result<()> {
    if !Uid::effective().is_root() {
        return Ok(());
    }
    let mut owned = Vec::new();
    for root in roots(cfg) {
        for dir in [&own_dir(root), root] {
            owned.extend(find_nearest(dir));
            owned.extend(find_links(dir));
        }
        owned.extend(find_links(&root.join(APACHE_DIR)));
    }
    owned.retain(|found| !found.user.is_root());
    let Some(first) = owned.first() else {
        return Ok(());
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
    let failed = |error| at(&first.path, format!("cannot switch to its owner: {error}"));
    switch_to(first).map_err(failed)
}

/// True if `path` leads to `dataDir` or `dataLogDir`, or passes through one of them. It need not exist.
pub fn is_inside(cfg: &ZooCfg, path: &Path) -> bool {
    let path = path::absolute(path).unwrap_or_else(|_| path.into());
    let roots: Vec<PathBuf> = roots(cfg).flat_map(Path::canonicalize).collect();
    path.ancestors()
        .flat_map(Path::canonicalize)
        .any(|ancestor| roots.iter().any(|root| ancestor.starts_with(root)))
}

/// True if an ordinary user owns `path`, or a link on the way to it.
pub fn is_controlled_by_user(path: &Path) -> bool {
    let own = path.metadata().map(|found| Owned::new(path, &found));
    own.iter()
        .chain(&find_links(path))
        .any(|found| !found.user.is_root())
}

/// Returns a link on the way to `path` that neither root nor this process's user has created.
pub fn find_foreign_link(path: &Path) -> Option<PathBuf> {
    find_links(path)
        .into_iter()
        .find(|link| !link.user.is_root() && link.user != Uid::effective())
        .map(|link| link.path)
}

/// `dataDir`, and then a separate `dataLogDir`.
pub fn roots(cfg: &ZooCfg) -> impl DoubleEndedIterator<Item = &Path> {
    iter::once(cfg.data_dir.as_path()).chain(cfg.log_dir.as_deref())
}

/// The directory itself or, if it is missing, the ancestor in which it would be created.
fn find_nearest(dir: &Path) -> Option<Owned> {
    path::absolute(dir)
        .ok()?
        .ancestors()
        .find_map(|dir| Some(Owned::new(dir, &dir.metadata().ok()?)))
}

/// The symbolic links that the kernel follows to resolve `path`, even if they lead nowhere.
fn find_links(path: &Path) -> Vec<Owned> {
    let mut links = Vec::new();
    let mut pending = vec![path.to_path_buf()];
    while let Some(path) = pending.pop() {
        // With a trailing slash, `lstat` would follow the last link.
        let path: PathBuf = path.components().collect();
        for ancestor in path.ancestors() {
            if let Ok(found) = ancestor.symlink_metadata()
                && let Ok(target) = ancestor.read_link()
                && !links.iter().any(|link: &Owned| link.path == ancestor)
                && links.len() < LINKS_MAX
            {
                links.push(Owned::new(ancestor, &found));
                pending.push(ancestor.with_file_name("").join(target));
            }
        }
    }
    links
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
