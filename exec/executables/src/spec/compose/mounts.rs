//! Translates volumes, bind mounts, secrets and configs. Each becomes a volume of the run, which is
//! on the disk of a server if that server alone among the servers can write it.

use super::keys::{Unused, is_host_interface};
use super::model::{File, Mode, Secret, ServiceSecret, ServiceVolume, split_tmpfs};
use super::{Result, Service};
use crate::spec::image::SDK_LIBRARY;
use crate::spec::machine::Role;
use crate::spec::system::SystemSpec;
use crate::spec::wiring::{Mount, MountSource};
use gamekeeper_linux::disk::{Owner, below};
use gamekeeper_linux::source::{Metadata, Source};
use gamekeeper_linux::vfs::Origin;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

const TMPFS_MODE: u32 = 0o1777;
const SECRET_MODE: u32 = 0o444;

/// A replica, as the indices of its service and of its node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Replica {
    service: usize,
    node: usize,
}

/// Identifies what is mounted. Mounts with equal keys show the same files.
#[derive(Clone, PartialEq)]
enum Key {
    Named(String),
    Bind(PathBuf),
    /// An anonymous volume, or the text of a secret.
    Private(Replica, PathBuf),
}

#[derive(Clone)]
enum Contents {
    /// Docker fills a new volume from the image, unless `nocopy` is set.
    Image,
    Nothing,
    Host {
        may_create: bool,
    },
    Text(Origin),
}

/// One mount of a volume.
#[derive(Clone)]
struct Use {
    key: Key,
    /// The part of the volume that is mounted, relative to its root.
    path: PathBuf,
    replica: Replica,
    target: PathBuf,
    is_read_only: bool,
    /// Whether this mounts a single real file that only its owner may access.
    is_private_file: bool,
    contents: Contents,
}

/// Collects the mounts of one replica.
struct Collector<'a> {
    file: &'a File,
    unused: &'a mut Unused,
    replica: Replica,
    uses: &'a mut Vec<Use>,
    tmpfs: Vec<Mount>,
}

pub(super) fn mount(
    services: &mut [Service],
    file: &File,
    system: &mut SystemSpec,
    unused: &mut Unused,
) -> Result<()> {
    let mut uses = Vec::new();
    for (index, service) in services.iter_mut().enumerate() {
        for node in 0..service.nodes.len() {
            let collector = Collector {
                file,
                unused,
                replica: Replica {
                    service: index,
                    node,
                },
                uses: &mut uses,
                tmpfs: Vec::new(),
            };
            service.nodes[node].wiring.mounts =
                collector.collect(service).map_err(|it| service.blame(it))?;
        }
    }
    resolve_binds(&mut uses, services, system)?;
    merge_nested_binds(&mut uses, services);
    add_nested_mounts(&mut uses, system.source());
    // The order of the volumes must not depend on paths, which differ between checkouts.
    while let Some(key) = uses.first().map(|it| it.key.clone()) {
        let group = Vec::from_iter(uses.extract_if(.., |it| it.key == key));
        if group.iter().all(|it| it.is_private_file && it.is_read_only) {
            // The file never changes, so each service can have a copy that its own user owns.
            for single in group.chunks(1) {
                add_volume(single, services, system)?;
            }
        } else {
            add_volume(&group, services, system)?;
        }
    }
    for node in services.iter_mut().flat_map(|it| &mut it.nodes) {
        let mounts = &mut node.wiring.mounts;
        mounts.sort_by_key(|it| Path::new(&it.target).components().count());
    }
    Ok(())
}

impl Collector<'_> {
    /// Adds the uses of volumes, and returns the other mounts.
    fn collect(mut self, service: &Service) -> Result<Vec<Mount>> {
        let spec = &service.spec;
        spec.volumes.iter().try_for_each(|it| self.add_volume(it))?;
        for entry in &spec.tmpfs {
            let (target, options) = split_tmpfs(entry);
            let mut mode = TMPFS_MODE;
            let mut owner = Owner::ROOT;
            for (name, value) in options {
                match name {
                    "mode" => mode = Mode::Octal(value.into()).bits()?,
                    "uid" => owner.user = parse_id(target, value)?,
                    "gid" => owner.group = parse_id(target, value)?,
                    _ => {}
                }
            }
            self.add_tmpfs(target, mode, owner)?;
        }
        for secret in &spec.secrets {
            self.add_secret(secret, &self.file.secrets, "/run/secrets")?;
        }
        for secret in &spec.configs {
            self.add_secret(secret, &self.file.configs, "/")?;
        }
        // Docker creates an anonymous volume for each `VOLUME` of the image that is not mounted.
        for path in service.image.directories().skip(1) {
            let target = parse_target(&path)?;
            let mut volumes = self.uses.iter().filter(|it| it.replica == self.replica);
            let is_tmpfs = self.tmpfs.iter().any(|it| target == Path::new(&it.target));
            if !is_tmpfs && !volumes.any(|it| it.target == target) {
                let key = Key::Private(self.replica, target.clone());
                self.add_use(key, target, false, Contents::Image);
            }
        }
        Ok(self.tmpfs)
    }

    fn add_tmpfs(&mut self, target: &str, mode: u32, owner: Owner) -> Result<()> {
        self.tmpfs.push(Mount {
            target: parse_target(target)?.display().to_string(),
            source: MountSource::Tmpfs { mode, owner },
        });
        Ok(())
    }

    fn add_use(&mut self, key: Key, target: PathBuf, is_read_only: bool, contents: Contents) {
        if target == Path::new(SDK_LIBRARY) {
            return self.unused.add(&format!("the mount of {SDK_LIBRARY}"));
        }
        self.uses.push(Use {
            key,
            path: PathBuf::new(),
            replica: self.replica,
            target,
            is_read_only,
            is_private_file: false,
            contents,
        });
    }

    fn add_volume(&mut self, mount: &ServiceVolume) -> Result<()> {
        let target = parse_target(&mount.target)?;
        let initial = if mount.volume.nocopy {
            Contents::Nothing
        } else {
            Contents::Image
        };
        let (key, contents) = match (mount.kind.as_str(), &mount.source) {
            ("tmpfs", _) => {
                let mode = mount
                    .tmpfs
                    .mode
                    .as_ref()
                    .map_or(Ok(TMPFS_MODE), Mode::bits)?;
                return self.add_tmpfs(&mount.target, mode, Owner::ROOT);
            }
            ("bind", Some(path)) => {
                let may_create = mount
                    .bind
                    .as_ref()
                    .is_some_and(|it| it.create_host_path != Some(false));
                (Key::Bind(path.into()), Contents::Host { may_create })
            }
            ("volume", Some(name)) => {
                let defined = self.file.volumes.get(name).and_then(|it| it.name.as_ref());
                (Key::Named(defined.unwrap_or(name).clone()), initial)
            }
            ("volume", None) => (Key::Private(self.replica, target.clone()), initial),
            (kind, _) => unreachable!("the review of the keys rejects `type: {kind}`"),
        };
        self.add_use(key, target, mount.read_only, contents);
        Ok(())
    }

    fn add_secret(
        &mut self,
        mount: &ServiceSecret,
        defined: &BTreeMap<String, Secret>,
        directory: &str,
    ) -> Result<()> {
        let name = &mount.source;
        let secret = defined
            .get(name)
            .ok_or(format!("`{name}` is not defined"))?;
        let target = Path::new(directory).join(mount.target.as_ref().unwrap_or(name));
        let target = parse_target(&target.to_string_lossy())?;
        if let Some(path) = &secret.file {
            // Compose does not apply these to a file either.
            if mount.uid.is_some() || mount.gid.is_some() || mount.mode.is_some() {
                self.unused.add("the owner and mode of secrets from files");
            }
            self.add_use(
                Key::Bind(path.clone()),
                target,
                true,
                Contents::Host { may_create: false },
            );
            return Ok(());
        }
        let variable = secret
            .environment
            .as_ref()
            .and_then(|it| self.file.variables.get(it));
        let id = |text: &Option<String>| parse_id(name, text.as_deref().unwrap_or("0"));
        let origin = Origin::Text {
            text: variable
                .or(secret.content.as_ref())
                .cloned()
                .unwrap_or_default(),
            mode: mount.mode.as_ref().map_or(Ok(SECRET_MODE), Mode::bits)?,
            owner: Owner {
                user: id(&mount.uid)?,
                group: id(&mount.gid)?,
            },
        };
        self.add_use(
            Key::Private(self.replica, target.clone()),
            target,
            true,
            Contents::Text(origin),
        );
        Ok(())
    }
}

/// Parses the user or group that owns the mount `name`.
fn parse_id(name: &str, text: &str) -> Result<u32> {
    text.parse()
        .map_err(|_| format!("`{name}`: the id `{text}` must be a number"))
}

fn parse_target(text: &str) -> Result<PathBuf> {
    let target = below("/".as_ref(), text.as_ref());
    if text.starts_with('/') && target.file_name().is_some() {
        Ok(target)
    } else {
        Err(format!(
            "cannot mount anything at `{text}`; use an absolute path below /"
        ))
    }
}

impl Use {
    /// True for a bind mount whose source Docker would have to create.
    fn is_missing(&self, source: &Source) -> bool {
        self.real_path()
            .is_some_and(|it| source.metadata(&it).is_err())
    }

    /// The real path that a bind mount shows.
    fn real_path(&self) -> Option<PathBuf> {
        match &self.key {
            Key::Bind(root) => Some(root.join(&self.path).components().collect()),
            Key::Named(_) | Key::Private(..) => None,
        }
    }
}

fn writers<'a>(uses: &'a [Use], key: &'a Key) -> impl Iterator<Item = Replica> + 'a {
    uses.iter()
        .filter(move |it| it.key == *key && !it.is_read_only)
        .map(|it| it.replica)
}

/// Gives each bind mount the canonical path of its source, and checks that it can be mounted.
fn resolve_binds(uses: &mut [Use], services: &[Service], system: &mut SystemSpec) -> Result<()> {
    for it in uses.iter_mut() {
        if let Key::Bind(path) = &mut it.key {
            system.inputs.record(path);
            if let Ok(Metadata::File { mode, .. }) = system.source().metadata(path) {
                it.is_private_file = matches!(mode, 0o600 | 0o400);
                let name = format!("mode:{}", system.inputs.name_of(path));
                let state = if it.is_private_file {
                    "private"
                } else {
                    "public"
                };
                system.inputs.record_constant(name, state);
            }
            *path = canonicalize(system.source(), path);
        }
    }
    for it in uses.iter() {
        let (Key::Bind(path), Contents::Host { may_create }) = (&it.key, &it.contents) else {
            continue;
        };
        check_bind(path, *may_create, system.source())
            .map_err(|problem| services[it.replica.service].blame(problem))?;
        if it.is_missing(system.source()) {
            system.notes.push(format!(
                "the bind source {} does not exist, so it starts as an empty directory, as in Docker",
                system.inputs.name_of(path)
            ));
        }
    }
    Ok(())
}

/// Resolves the symbolic links in the part of a path that exists.
fn canonicalize(source: &Source, path: &Path) -> PathBuf {
    match (
        source.canonicalize(path),
        path.parent().zip(path.file_name()),
    ) {
        (Ok(real), _) => real,
        (Err(_), Some((parent, name))) => canonicalize(source, parent).join(name),
        (Err(_), None) => path.into(),
    }
}

fn check_bind(path: &Path, may_be_missing: bool, source: &Source) -> Result<()> {
    let shown = path.display();
    match source.metadata(path) {
        // A symbolic link or a secret may lead there.
        _ if is_host_interface(path, source) => Err(format!(
            "{shown} is a socket, a device or a kernel interface of the host, which no machine can reach; remove its mount"
        )),
        Ok(_) => Ok(()),
        Err(error) if may_be_missing && error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(format!(
            "cannot mount {shown}: {error}; create it, or remove its mount"
        )),
    }
}

/// Makes a bind mount a part of the writable one that contains it. It stays a volume of its own if
/// a further server writes it, so that it is on that server's disk.
fn merge_nested_binds(uses: &mut [Use], services: &[Service]) {
    // An outer path precedes the paths within it.
    for path in BTreeSet::from_iter(uses.iter().filter_map(Use::real_path)) {
        let inner = Key::Bind(path.clone());
        let mut above = path.ancestors().skip(1);
        let Some(root) = above.find(|root| uses.iter().any(|it| it.key == Key::Bind(root.into())))
        else {
            continue;
        };
        let outer = Key::Bind(root.into());
        let outer_writers = Vec::from_iter(writers(uses, &outer));
        let is_further_server =
            |it: Replica| services[it.service].role == Role::Server && !outer_writers.contains(&it);
        if outer_writers.is_empty() || writers(uses, &inner).any(is_further_server) {
            continue;
        }
        for it in uses.iter_mut().filter(|it| it.key == inner) {
            it.key = outer.clone();
            it.path = path
                .strip_prefix(root)
                .expect("the root is an ancestor")
                .into();
        }
    }
}

/// Mounts each remaining writable or missing volume also within the bind mounts that contain its
/// path. A checker often mounts the parent of the servers' data directories.
fn add_nested_mounts(uses: &mut Vec<Use>, source: &Source) {
    let declared = uses.clone();
    let differs_from_host = |it: &&Use| !it.is_read_only || it.is_missing(source);
    let nested = Vec::from_iter(declared.iter().filter(differs_from_host));
    for outer in &declared {
        for inner in &nested {
            let (Some(above), Key::Bind(root)) = (outer.real_path(), &inner.key) else {
                continue;
            };
            let Some(relative) = root.strip_prefix(&above).ok().filter(|_| *root != above) else {
                continue;
            };
            let target = outer.target.join(relative);
            let is_taken = |other: &Use| {
                other.replica == outer.replica
                    && target.starts_with(&other.target)
                    && !outer.target.starts_with(&other.target)
            };
            let is_added = |other: &Use| other.replica == outer.replica && other.target == target;
            if !declared.iter().any(is_taken) && !uses.iter().any(is_added) {
                uses.push(Use {
                    key: inner.key.clone(),
                    path: PathBuf::new(),
                    target,
                    ..outer.clone()
                });
            }
        }
    }
}

/// Creates the volume that all of `uses` mount.
fn add_volume(uses: &[Use], services: &mut [Service], system: &mut SystemSpec) -> Result<()> {
    let index = u16::try_from(system.volumes.len()).or(Err("there are too many mounts"))?;
    system
        .volumes
        .push(choose_origin(uses, services, system.source()));
    for it in uses {
        let node = &mut services[it.replica.service].nodes[it.replica.node];
        node.wiring.mounts.push(Mount {
            target: it.target.display().to_string(),
            source: MountSource::Volume {
                index,
                path: it.path.clone(),
                is_read_only: it.is_read_only,
            },
        });
    }
    let is_server = |it: &Replica| services[it.service].role == Role::Server;
    let servers = BTreeSet::from_iter(writers(uses, &uses[0].key).filter(is_server));
    system.has_shared_disk |=
        servers.len() == 1 && uses.iter().any(|it| !servers.contains(&it.replica));
    match Vec::from_iter(servers)[..] {
        [] => {}
        [server] => services[server.service].nodes[server.node]
            .wiring
            .stored_volumes
            .push(index),
        ref several => {
            let names = several
                .iter()
                .filter_map(|it| services[it.service].nodes[it.node].name.as_deref());
            system.notes.push(format!(
                "{} is writable by the servers {}, so it loses nothing and has no disk faults",
                uses[0].target.display(),
                Vec::from_iter(names).join(", ")
            ));
        }
    }
    Ok(())
}

fn choose_origin(uses: &[Use], services: &[Service], source: &Source) -> Origin {
    if let Key::Bind(path) = &uses[0].key {
        return bind_origin(path, uses, services, source);
    }
    let mut directories = Vec::new();
    for it in uses {
        let image = &services[it.replica.service].image;
        let files = image.files();
        match &it.contents {
            Contents::Text(origin) => return origin.clone(),
            Contents::Image => {
                let id = files.find_id(&it.target.to_string_lossy());
                if let Some((id, entries)) = id.zip(id.and_then(|id| files.entries(id))) {
                    directories.push((entries.is_empty(), Origin::Image(image.rootfs.clone(), id)));
                }
            }
            Contents::Nothing | Contents::Host { .. } => {}
        }
    }
    // Docker copies for as long as the volume is empty.
    let first = directories
        .into_iter()
        .min_by_key(|(is_empty, _)| *is_empty);
    first.map_or(Origin::Empty(Owner::ROOT), |(_, origin)| origin)
}

fn bind_origin(path: &Path, uses: &[Use], services: &[Service], source: &Source) -> Origin {
    // Real owners differ between hosts, so the files go to a user who is meant to write them.
    let container = |it: Replica| services[it.service].nodes[it.node].container.as_ref();
    let owner = writers(uses, &uses[0].key)
        .filter_map(container)
        .map(|it| it.process.owner)
        .find(|it| it.user != 0)
        .unwrap_or_default();
    let mut private_files = BTreeMap::new();
    for it in uses.iter().filter(|it| it.is_private_file) {
        let user = container(it.replica).map_or(Owner::ROOT, |it| it.process.owner);
        let chosen = private_files.entry(it.path.clone()).or_insert(user);
        if user.user != 0 && (chosen.user == 0 || !it.is_read_only) {
            *chosen = user;
        }
    }
    match source.metadata(path) {
        Ok(_) => Origin::Host {
            path: path.into(),
            owner,
            private_files,
        },
        Err(_) => Origin::Empty(owner),
    }
}
