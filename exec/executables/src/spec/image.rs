//! The files that a machine has when it is powered on.

use crate::spec::container;
use crate::spec::machine::{MachineSpec, setting_text};
use crate::spec::system::SystemSpec;
use crate::spec::wiring::{HostNames, Mount, MountSource};
use gamekeeper_linux::disk::{Device, Inode, Kind, Owner, Time, View, Volume};
use gamekeeper_linux::dns::NAME_SERVER;
use gamekeeper_linux::inputs::{CHECKOUT_MOUNT, observe};
use gamekeeper_linux::kernel::{BootImage, CPUS, Container, LAST_CAPABILITY, MEMORY_BYTES, USER};
use gamekeeper_linux::source::{Metadata, Rootfs, Source, is_unrecorded};
use gamekeeper_linux::vfs::{FileSystem, InstallError, Installer, Media};
use gamekeeper_tracee::{Cpu, libvoidstar};
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::path::{Component, Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

/// The path to which an Antithesis SDK writes.
pub const ASSERTIONS: &str = "/dev/assertions";
/// The value of `ANTITHESIS_OUTPUT_DIR`. Programs without an SDK write to `sdk.jsonl` in it.
pub const SDK_OUTPUT: &str = "/dev/antithesis";
/// An SDK prefers this library to [`ASSERTIONS`], so a stub here would discard every assertion.
pub const SDK_LIBRARY: &str = "/usr/lib/libvoidstar.so";
/// Writable directories in memory. They hide the real directories of the same names.
const TEMPORARY: [&str; 4] = ["/tmp", "/var/tmp", "/run", "/dev/shm"];

/// The system files that Docker does not replace.
const LEFT_TO_CONTAINERS: [&str; 11] = [
    "/etc/gai.conf",
    "/etc/host.conf",
    "/tmp",
    "/var/tmp",
    "/run",
    "/etc/group",
    "/etc/localtime",
    "/etc/machine-id",
    "/etc/nsswitch.conf",
    "/etc/passwd",
    "/etc/timezone",
];

type Result<T, E = Box<dyn Error>> = std::result::Result<T, E>;

/// Describes the initial files of one machine.
pub struct Image {
    pub names: HostNames,
    node: MachineSpec,
    /// Whether the machine has a writable view of the real files, instead of a disk.
    is_test: bool,
    cpu: Cpu,
    real: Vec<RealMount>,
}

/// A real file or directory that appears on a machine.
struct RealMount {
    path: PathBuf,
    at: PathBuf,
    view: View,
    /// Set for the entry of a temporary directory that contains the checkout.
    is_unlisted: bool,
    /// Whether the machine may change its own copy, which is in memory.
    is_writable: bool,
}

impl RealMount {
    fn new(path: &Path, at: &Path, view: View) -> RealMount {
        RealMount {
            path: path.into(),
            at: at.into(),
            view,
            is_unlisted: false,
            is_writable: false,
        }
    }
}

impl BootImage for Image {
    fn mount(&self, media: Media, now: Time) -> Result<FileSystem> {
        match self.container() {
            _ if self.is_test => self.mount_for_test(media, now),
            Some(container) => self.mount_container(media, now, container),
            None => self.mount_on_host(media, now),
        }
    }

    /// Mounts the volumes of a container that starts. Each tmpfs is empty again.
    fn remount(&self, fs: Installer<'_>) -> Result<()> {
        fs.unbind_all();
        // As in Docker, no process can change the kernel's settings.
        let mut protected = vec!["/proc/sys"];
        if self.container().is_some_and(|it| it.is_read_only) {
            // These are mounts of their own, which Docker protects together with the root.
            protected.extend(["/etc/hostname", "/etc/hosts", "/etc/resolv.conf"]);
        }
        for path in protected.into_iter().map(Path::new) {
            if let Some(inode) = find(fs, path) {
                fs.bind(path, inode, true)?;
            }
        }
        for Mount { target, source } in &self.node.wiring.mounts {
            match source {
                MountSource::Volume {
                    index,
                    path,
                    is_read_only,
                } => {
                    let root = fs
                        .open_volume(*index, path)
                        .map_err(|errno| InstallError::Mount(target.into(), errno));
                    let result =
                        root.and_then(|root| fs.bind(target.as_ref(), root, *is_read_only));
                    fs.media().inputs.borrow().check_available()?;
                    result?;
                }
                MountSource::Tmpfs { mode, owner } => {
                    let root = fs.inode(Volume::Memory, Kind::directory(), *mode);
                    root.links.set(1);
                    root.owner.set(*owner);
                    fs.bind(target.as_ref(), root, false)?;
                }
            }
        }
        // A volume must not hide the library, or replace it with a stub.
        if find(fs, SDK_LIBRARY.as_ref()).is_none_or(|it| it.volume() != Volume::Host) {
            let library = fs.inode(Volume::Host, Kind::file(), 0o644);
            library.links.set(1);
            fs.fill(&library, libvoidstar());
            fs.bind(SDK_LIBRARY.as_ref(), library, true)?;
        }
        Ok(())
    }

    fn rootfs(&self) -> Option<Arc<Rootfs>> {
        self.container().map(|it| it.image.rootfs.clone())
    }

    fn has_file(&self, path: &Path) -> bool {
        self.node
            .files
            .keys()
            .any(|name| Path::new(&self.node.data[0]).join(name) == path)
    }

    fn stored_volumes(&self) -> &[u16] {
        &self.node.wiring.stored_volumes
    }

    fn container(&self) -> Option<&Container> {
        self.node.container.as_ref().map(|it| &it.process)
    }

    fn hostname(&self) -> &str {
        &self.names.hostname
    }

    fn dns_records(&self) -> &str {
        &self.names.dns_records
    }
}

impl Image {
    pub fn new(system: &SystemSpec, node: &MachineSpec, names: HostNames) -> Image {
        let mut real = Vec::new();
        if node.container.is_none() {
            real.extend(hidden_inputs(system, node).iter().map(|path| RealMount {
                is_unlisted: !system.is_test && system.path.starts_with(path),
                ..RealMount::new(path, path, View::Plain)
            }));
        }
        let view = match node.container {
            Some(_) => View::Bind(Owner::ROOT),
            None => View::Checkout,
        };
        if node.mounts_system_directory {
            real.push(RealMount::new(
                &system.inputs.checkout,
                CHECKOUT_MOUNT.as_ref(),
                view,
            ));
        }
        // The root directory has the machine's own mounts, and stays read-only.
        if let Some(directory) = node.directory.as_deref().filter(|path| *path != "/") {
            real.push(RealMount {
                is_writable: true,
                ..RealMount::new(directory.as_ref(), directory.as_ref(), view)
            });
        }
        for path in &system.copy {
            let at = Path::new(&node.data[0]).join(path.file_name().unwrap_or_default());
            real.push(RealMount::new(&system.directory().join(path), &at, view));
        }
        let mut node = node.clone();
        node.files.remove(SDK_LIBRARY);
        Image {
            names,
            node,
            is_test: system.is_test,
            cpu: system.cpu,
            real,
        }
    }

    /// Describes the real files that the machine shows in other places. No lookup records how their
    /// symbolic links are resolved.
    pub fn describe_mounts(&self, source: &Source) -> String {
        let describe = |RealMount { path, at, .. }: &RealMount| {
            let target = source.canonicalize(path).unwrap_or_default();
            format!("{at:?} {target:?} {:?}", observe(source, &target))
        };
        Vec::from_iter(self.real.iter().map(describe)).join("\n")
    }

    pub fn container(&self) -> Option<&container::Settings> {
        self.node.container.as_ref()
    }

    /// Mounts the data directories among the host's read-only files.
    fn mount_on_host(&self, media: Media, now: Time) -> Result<FileSystem> {
        let root = media.host_root();
        let mounted = FileSystem::new(media, root);
        let fs = Installer { fs: &mounted, now };
        let disk = &fs.media().disk;
        let is_new = disk.roots.borrow().is_empty();
        self.install_system_files(fs)?;
        let is_on_disk = |path: &Path| self.node.data.iter().any(|data| path.starts_with(data));
        let (copies, others): (Vec<_>, Vec<_>) =
            self.real.iter().partition(|it| is_on_disk(&it.at));
        others
            .into_iter()
            .try_for_each(|real| self.install_real(fs, real))?;
        if is_new {
            let root = |path: &String| {
                (
                    path.into(),
                    fs.inode(Volume::Disk, Kind::directory(), 0o700),
                )
            };
            disk.roots
                .replace(self.node.data.iter().map(root).collect());
        }
        for (path, root) in disk.roots.borrow().iter() {
            fs.install(path, |_| root.clone())?;
        }
        for (path, text) in &self.node.files {
            let path = Path::new(&self.node.data[0]).join(path);
            if is_new || !is_on_disk(&path) {
                install_text(fs, &path, text.as_bytes())?;
            }
        }
        if is_new {
            copies
                .into_iter()
                .try_for_each(|real| self.install_real(fs, real))?;
            disk.sync_all(now.true_ns);
        }
        self.remount(fs)?;
        Ok(mounted)
    }

    /// Mounts a disk that has the whole root directory, as the writable layer of a container does.
    fn mount_container(
        &self,
        media: Media,
        now: Time,
        container: &container::Settings,
    ) -> Result<FileSystem> {
        // Another machine may have added a volume to the disk already.
        let is_root = |(path, _): &(PathBuf, _)| path.parent().is_none();
        let is_new = !media.disk.roots.borrow().iter().any(is_root);
        if is_new {
            let root = media
                .image_root(&container.image.rootfs)
                .map_err(|errno| format!("cannot mount the image: {errno}"))?;
            media.disk.roots.borrow_mut().insert(0, ("/".into(), root));
        }
        let root = media.disk.roots.borrow()[0].1.clone();
        let mounted = if container.is_read_only {
            FileSystem::with_read_only_root(media, root)
        } else {
            FileSystem::new(media, root)
        };
        let fs = Installer { fs: &mounted, now };

        self.install_system_files(fs)?;
        self.remount(fs)?;
        for path in container.image.directories().chain(self.node.data.clone()) {
            if fs.find(path.as_ref()).is_none() {
                let directory = fs.create(path.as_ref(), Kind::directory(), 0o755)?;
                directory.owner.set(container.process.owner);
            }
        }
        if is_new {
            for real in &self.real {
                self.install_real(fs, real)?;
            }
        }
        for (path, text) in &self.node.files {
            let path = Path::new(&self.node.data[0]).join(path);
            let nearest = path.ancestors().find_map(|it| find(fs, it));
            // Only the disk has survived the power cut.
            if is_new || nearest.is_some_and(|it| it.volume() != Volume::Disk) {
                // Servers such as Redis and ZooKeeper rewrite their configuration.
                install_for_user(fs, &path, text.as_bytes(), container)?;
            }
        }
        fs.media().disk.sync_all(now.true_ns);
        Ok(mounted)
    }

    /// True if the machine's container image decides what is at the path of a system file.
    fn leaves_to_container(&self, path: &str) -> bool {
        self.container().is_some() && LEFT_TO_CONTAINERS.contains(&path)
    }

    /// Mounts the real root directory copy-on-write. The temporary directories are in the same mount,
    /// because build tools rename their results from there.
    fn mount_for_test(&self, media: Media, now: Time) -> Result<FileSystem> {
        let root = media.import_real(Volume::Memory, "/".as_ref(), View::Plain)?;
        let mounted = FileSystem::new(media, root);
        let fs = Installer { fs: &mounted, now };
        self.install_system_files(fs)?;
        for real in &self.real {
            self.install_real(fs, real)?;
        }
        let directory = Path::new(&self.node.data[0]);
        let is_hidden =
            TEMPORARY.map(Path::new).contains(&directory) || fs.find(directory).is_none();
        if is_hidden {
            self.install_real(fs, &RealMount::new(directory, directory, View::Plain))?;
        }
        if !find(fs, directory).is_some_and(|it| it.is_directory()) {
            return Err(format!("{} is not a directory", directory.display()).into());
        }
        self.remount(fs)?;
        Ok(mounted)
    }

    fn install_real(&self, fs: Installer<'_>, real: &RealMount) -> Result<()> {
        let volume = if self.is_test || real.is_writable {
            Volume::Memory
        } else {
            Volume::Host
        };
        let inode = if real.is_unlisted {
            fs.media().import_unlisted(&real.path)
        } else {
            fs.media().import_real(volume, &real.path, real.view)
        };
        fs.media().inputs.borrow().check_available()?;
        let inode =
            inode.map_err(|errno| format!("cannot read {}: {errno}", real.path.display()))?;
        fs.install(&real.at, |_| inode)?;
        Ok(())
    }

    /// Replaces everything that describes the real machine.
    fn install_system_files(&self, fs: Installer<'_>) -> Result<()> {
        let add = |path: &str, volume, kind, mode| {
            if self.leaves_to_container(path) {
                return Ok(());
            }
            fs.install(Path::new(path), |_| fs.inode(volume, kind, mode))
                .map(drop)
        };
        add("/proc", Volume::Proc, Kind::directory(), 0o555)?;
        add(
            "/proc/sys/kernel/random",
            Volume::Proc,
            Kind::directory(),
            0o555,
        )?;
        add("/sys", Volume::Sys, Kind::directory(), 0o555)?;
        // Without an image, the owner's bits apply to the unprivileged user.
        let mode = if self.container().is_some() {
            0o755
        } else {
            0o555
        };
        add("/dev", Volume::Devices, Kind::directory(), mode)?;
        for path in TEMPORARY {
            add(path, Volume::Memory, Kind::directory(), 0o1777)?;
        }
        add(SDK_OUTPUT, Volume::Memory, Kind::directory(), 0o1777)?;
        for (path, device) in [
            ("/dev/null", Device::Null),
            ("/dev/zero", Device::Zero),
            ("/dev/random", Device::Random),
            ("/dev/urandom", Device::Random),
            (ASSERTIONS, Device::Assertions),
            (&format!("{SDK_OUTPUT}/sdk.jsonl"), Device::Assertions),
        ] {
            fs.create(path.as_ref(), Kind::Device(device), 0o666)?;
        }
        for (path, target) in [
            ("/dev/fd", "/proc/self/fd"),
            ("/dev/stdin", "/proc/self/fd/0"),
            ("/dev/stdout", "/proc/self/fd/1"),
            ("/dev/stderr", "/proc/self/fd/2"),
            ("/proc/mounts", "self/mounts"),
            ("/etc/localtime", "/usr/share/zoneinfo/UTC"),
        ] {
            if !self.leaves_to_container(path) {
                fs.create(path.as_ref(), Kind::Symlink(target.into()), 0o777)?;
            }
        }
        install_system_text(fs, SDK_LIBRARY, libvoidstar())?;
        let name = &self.names.hostname;
        // The JVM takes the home directory from `/etc/passwd`.
        let home = self
            .node
            .env
            .get("HOME")
            .filter(|_| self.is_test)
            .map_or("/tmp", String::as_str);
        let kilobytes = MEMORY_BYTES / 1024;
        let last_cpu = CPUS - 1;
        let free = kilobytes / 4 * 3;
        let unused = [
            "Buffers",
            "Cached",
            "Active",
            "Inactive",
            "SwapTotal",
            "SwapFree",
            "Shmem",
            "SReclaimable",
        ];
        let flags = self.cpu.flags().join(" ");
        let describe_cpu =
            |cpu| format!("processor\t: {cpu}\nmodel name\t: simulated\nflags\t\t: {flags}\n\n");
        let mut constants = BTreeMap::<&str, String>::new();
        for line in include_str!("system_files.txt").lines().skip(1) {
            let mut parts = line.splitn(2, ' ');
            let text = constants
                .entry(parts.next().unwrap_or_default())
                .or_default();
            text.extend(parts.flat_map(|rest| [rest, "\n"]));
        }
        if self.container().is_some() {
            constants.insert(
                "/proc/sys/kernel/cap_last_cap",
                format!("{LAST_CAPABILITY}\n"),
            );
        }
        for (path, text) in constants {
            install_text(fs, Path::new(path), text.as_bytes())?;
        }
        for cpu in 0..CPUS {
            for (name, value) in [
                ("core_id", cpu),
                ("physical_package_id", 0),
                ("thread_siblings_list", cpu),
            ] {
                let path = format!("/sys/devices/system/cpu/cpu{cpu}/topology/{name}");
                install_text(fs, Path::new(&path), format!("{value}\n").as_bytes())?;
            }
        }
        for (path, text) in [
            ("/etc/hosts", self.names.hosts_file.clone()),
            // `localhost` has two addresses, and some clients try only the first.
            ("/etc/host.conf", "multi on\n".into()),
            ("/etc/gai.conf", "precedence ::ffff:0:0/96 100\n".into()),
            ("/etc/hostname", format!("{name}\n")),
            (
                "/etc/machine-id",
                format!("{:032x}\n", crc32fast::hash(name.as_bytes())),
            ),
            (
                "/etc/resolv.conf",
                format!("nameserver {}\n", NAME_SERVER.ip()),
            ),
            (
                "/etc/nsswitch.conf",
                "passwd: files\ngroup: files\nhosts: files dns\n".into(),
            ),
            (
                "/etc/passwd",
                format!("root:x:0:0::/root:/bin/sh\nsim:x:{USER}:{USER}::{home}:/bin/sh\n"),
            ),
            ("/etc/group", format!("root:x:0:\nsim:x:{USER}:\n")),
            ("/etc/timezone", "Etc/UTC\n".into()),
            ("/proc/cpuinfo", (0..CPUS).map(describe_cpu).collect()),
            (
                "/proc/meminfo",
                format!("MemTotal: {kilobytes} kB\nMemFree: {free} kB\nMemAvailable: {free} kB\n")
                    + &unused.map(|name| format!("{name}: 0 kB\n")).concat()
                    + "Hugepagesize: 2048 kB\n",
            ),
            ("/proc/sys/kernel/hostname", format!("{name}\n")),
            ("/sys/devices/system/cpu/present", format!("0-{last_cpu}\n")),
            ("/sys/devices/system/cpu/online", format!("0-{last_cpu}\n")),
            (
                "/sys/devices/system/cpu/possible",
                format!("0-{last_cpu}\n"),
            ),
        ] {
            if !self.leaves_to_container(path) {
                install_system_text(fs, path, text.as_bytes())?;
            }
        }
        Ok(())
    }
}

/// The mode of a file with this text, which is executable if it is a script.
pub fn text_mode(text: &[u8]) -> u32 {
    if text.starts_with(b"#!") {
        0o755
    } else {
        0o644
    }
}

/// Installs a file with the mode [`text_mode`].
pub fn install_text(fs: Installer<'_>, path: &Path, text: &[u8]) -> Result<(), String> {
    let inode = fs
        .create(path, Kind::file(), text_mode(text))
        .map_err(|error| error.to_string())?;
    fs.fill(&inode, text);
    Ok(())
}

fn find(fs: Installer<'_>, path: &Path) -> Option<Rc<Inode>> {
    Some(fs.find(path)?.inode)
}

/// Installs a file, and gives it and its new directories to the user of a container. A file that
/// has this text already is kept, because its replacement would not be durable.
pub fn install_for_user(
    fs: Installer<'_>,
    path: &Path,
    text: &[u8],
    container: &container::Settings,
) -> Result<(), String> {
    let has_text = |inode: Rc<Inode>| {
        inode.owner.get() == container.process.owner
            && matches!(&inode.kind, Kind::File(it) if it.borrow().read(0, inode.size()) == text)
    };
    if find(fs, path).is_some_and(has_text) {
        return Ok(());
    }
    let is_created = |it: &&Path| *it == path || find(fs, it).is_none();
    let created = Vec::from_iter(path.ancestors().take_while(is_created));
    install_text(fs, path, text)?;
    for inode in created.into_iter().filter_map(|it| find(fs, it)) {
        inode.owner.set(container.process.owner);
    }
    Ok(())
}

/// Installs a file that faults of the disk do not affect, even if its directory is on the disk.
fn install_system_text(fs: Installer<'_>, path: &str, text: &[u8]) -> Result<()> {
    let inode = fs.install(path.as_ref(), |parent| {
        // A stub that overwrote the library would swallow assertions.
        let volume = if path == SDK_LIBRARY {
            Volume::Host
        } else if parent == Volume::Disk {
            Volume::Memory
        } else {
            parent
        };
        fs.inode(volume, Kind::file(), text_mode(text))
    })?;
    fs.fill(&inode, text);
    Ok(())
}

/// Returns the top-level entries of the real temporary directories that must stay visible, although
/// the simulated machine's temporary directories hide the real ones. Such an entry is, or contains,
/// one of the following:
///
/// * the system file, or the directory of its test;
/// * a file named in a command, a setting, the environment or the contents of `node.files`;
/// * a directory on a search path such as `PATH`, or in any variable of a test, such as `HOME`;
/// * the machine's `directory`, or anything that the command or the environment of such a machine names.
fn hidden_inputs(system: &SystemSpec, node: &MachineSpec) -> BTreeSet<PathBuf> {
    let settings = Vec::from_iter(system.settings.values().flatten().map(setting_text));
    let command = node.main_command();
    let words = command
        .texts()
        .iter()
        .chain(&node.setup)
        .chain(system.actions.iter().flat_map(|action| action.scripts()))
        .chain(&settings)
        .chain(node.env.values())
        .chain(node.files.values())
        .flat_map(|text| text.split(|c: char| c.is_whitespace() || "=:;'\"".contains(c)));
    // A path that an archive does not describe is kept, so that mounting it reports that.
    let may_be = |path: &Path, is_wanted: fn(Metadata) -> bool| {
        let is_temporary = TEMPORARY.iter().any(|it| path.starts_with(it));
        is_temporary
            && system
                .source()
                .metadata(path)
                .map_or_else(|error| is_unrecorded(&error), is_wanted)
    };
    let files = words
        .map(Path::new)
        .filter(|path| may_be(path, |it| matches!(it, Metadata::File { .. })));
    let directories = node
        .env
        .iter()
        .filter(|(name, _)| system.is_test || name.ends_with("PATH"))
        .flat_map(|(_, value)| value.split(':'))
        .map(Path::new);
    let named = paths_named_with_directory(node);
    let needed = files
        .chain(
            named
                .iter()
                .map(PathBuf::as_path)
                .filter(|path| may_be(path, |_| true)),
        )
        .chain(
            directories.filter(|path| may_be(path, |it| matches!(it, Metadata::Directory { .. }))),
        )
        .chain([if system.is_test {
            node.data[0].as_ref()
        } else {
            system.path.as_path()
        }]);
    let is_hidden = |path: &&Path| {
        path.parent()
            .is_some_and(|parent| TEMPORARY.iter().any(|it| parent == Path::new(it)))
    };
    needed
        .filter_map(|path| path.ancestors().find(is_hidden))
        .map(PathBuf::from)
        .collect()
}

/// Returns the `directory` of a machine, and each argument or variable as a path from there. A path
/// may contain spaces, or be part of a list or an option.
fn paths_named_with_directory(node: &MachineSpec) -> Vec<PathBuf> {
    let Some(directory) = &node.directory else {
        return Vec::new();
    };
    let resolve = |word: &str| {
        let mut path = PathBuf::from(directory);
        for component in Path::new(word).components() {
            match component {
                Component::ParentDir => _ = path.pop(),
                // A class path may end with a wildcard.
                Component::Normal(name) if name == "*" => {}
                other => path.push(other),
            }
        }
        path
    };
    let command = node.main_command();
    let texts = command.texts().iter().chain(node.env.values());
    texts
        .flat_map(|text| text.split([':', '=']).chain([text.as_str()]))
        .chain(["."])
        .map(resolve)
        .collect()
}
