//! Follows symbolic links in a tree that is not mounted: a packed run, or the layers of an image.

/// The number of symbolic links that one path may lead through (`path_resolution(7)`).
pub const SYMLINKS_MAX: u32 = 40;

/// What a name in a directory refers to.
pub(super) enum Step<Node> {
    Directory(Node),
    File(Node),
    Symlink(Vec<u8>),
}

/// Why a path leads to no file.
pub(super) enum Unresolved<Error> {
    Lookup(Error),
    NotADirectory,
    Loop,
}

/// Returns the node at `path`. No path leaves the tree: `/` is `root`, and `..` stops there.
pub(super) fn resolve<Node, Error>(
    root: Node,
    path: &[u8],
    look_up: impl Fn(&Node, &[u8]) -> Result<Step<Node>, Error>,
) -> Result<Node, Unresolved<Error>> {
    let mut left = Vec::from_iter(reversed_names(path));
    let mut trail = Vec::new();
    let mut links = 0;
    while let Some(name) = left.pop() {
        if name == b".." {
            trail.pop();
            continue;
        }
        match look_up(trail.last().unwrap_or(&root), &name).map_err(Unresolved::Lookup)? {
            Step::File(_) if !left.is_empty() => return Err(Unresolved::NotADirectory),
            Step::File(node) | Step::Directory(node) => trail.push(node),
            Step::Symlink(_) if links == SYMLINKS_MAX => return Err(Unresolved::Loop),
            Step::Symlink(target) => {
                links += 1;
                if target.starts_with(b"/") {
                    trail.clear();
                }
                left.extend(reversed_names(&target));
            }
        }
    }
    Ok(trail.pop().unwrap_or(root))
}

fn reversed_names(path: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let names = path.rsplit(|byte| *byte == b'/');
    names.filter(|it| !matches!(*it, b"" | b".")).map(Vec::from)
}
