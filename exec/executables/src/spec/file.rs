//! The format of a system file, and its resolution to a [`SystemSpec`].

use crate::spec::action::OperatorAction;
use crate::spec::command::Command;
use crate::spec::container::{self, Images};
use crate::spec::faults::{
    DEFAULT_FAULTS, KILL_MODES, OPTIONAL_FAULTS, Skip, SkippedFaults, Theme,
};
use crate::spec::machine::{DEFAULT_DATA, MachineSpec, Role};
use crate::spec::start::FirstStart;
use crate::spec::start_time::StartTime;
use crate::spec::stops::{StopCause, reject_allow_panics};
use crate::spec::system::{
    Advice, CLIENTS_MAX, KnownFinding, Phases, Ready, SERVERS_MAX, SystemSpec,
};
use gamekeeper_linux::disk::DiskModel;
use gamekeeper_linux::inputs::{CHECKOUT_MOUNT, HashedOnLookup, Inputs};
use gamekeeper_linux::source::{Metadata, Source};
use gamekeeper_reports::rundir::MachineNames;
use gamekeeper_runner::plan::FaultKind;
use gamekeeper_runner::scenario::ScenarioFile;
use gamekeeper_tracee::{Cpu, DeclaredLoop};
use regex_lite::Regex;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::num::NonZeroU64;
use std::path::{Component, Path, PathBuf};

/// The size limit of a system file, and of each Compose file.
pub(super) const FILE_BYTES_MAX: u64 = 4 * gamekeeper_text::MIB;
const NAME_CHARS_MAX: usize = 32;
const RESERVED_NAMES: [&str; 5] = ["check", "setup", "operator", "leader", "localhost"];
/// The keys that a file with a `[test]` may have.
const TEST_KEYS: [&str; 9] = [
    "test",
    "known",
    "cpu",
    "start_time",
    "compute_limit_s",
    "polling_loops",
    "memory_limit_mb",
    "syscall_limit",
    "cpu_limit_s",
];

/// Reads and validates a system file. An image is loaded unless `images` has it.
///
/// # Errors
///
/// One line that starts with the path.
pub fn read(source: Source, path: &Path, images: Images) -> Result<SystemSpec, String> {
    resolve(source, path, images).map_err(|problem| format!("{}: {problem}", path.display()))
}

fn read_text(source: &Source, path: &Path) -> io::Result<String> {
    let bytes = gamekeeper_text::read_to_end(source.open(path)?, FILE_BYTES_MAX)?;
    // A multi-line string would keep the carriage returns, which a shell takes for parts of words.
    Ok(gamekeeper_text::decode(&bytes)?.replace("\r\n", "\n"))
}

fn resolve(source: Source, path: &Path, images: Images) -> Result<SystemSpec, String> {
    let text = read_text(&source, path).map_err(|error| error.to_string())?;
    if ScenarioFile::parse(&text).is_ok_and(|file| !file.has_key("server") && !file.has_key("test"))
    {
        let remedy = "if this is a scenario for Gamekeeper, use `sim --scenario FILE`";
        return Err(format!(
            "a system file needs a [[server]] section; {remedy}"
        ));
    }
    let mut file: SystemFile = toml::from_str(&text).map_err(|error| describe(&text, &error))?;
    let path = source
        .canonicalize(path)
        .map_err(|error| error.to_string())?;
    let test = file.test.take();
    if test.is_some() {
        check_test_keys(&text)?;
    } else {
        file.check_counts()?;
    }
    let sections = [
        (
            "[[server]]",
            Role::Server,
            std::mem::take(&mut file.servers),
        ),
        (
            "[[client]]",
            Role::Client,
            std::mem::take(&mut file.clients),
        ),
        ("[check]", Role::Check, Vec::from_iter(file.check.take())),
        ("[setup]", Role::Setup, Vec::from_iter(file.setup.take())),
    ];
    let levels = count_levels(file.root.as_deref(), &text)?;
    let voters = file.voters.take();
    let mut system = file.without_machines(source, path, images);
    system.inputs.record(&system.path);
    if let Some(test) = test {
        return test.resolve(system);
    }
    for _ in 0..levels {
        system.inputs.checkout.pop();
    }
    let mut machines = Vec::new();
    for (title, role, sections) in sections {
        for section in sections {
            let machine = section.resolve(role, &mut system)?;
            section
                .validate(&machine, system.directory())
                .map_err(|problem| format!("{title}: {problem}"))?;
            machines.extend(section.names().map(|name| MachineSpec {
                name,
                ..machine.clone()
            }));
        }
    }
    system.set_machines(machines)?;
    system.set_voters(voters.as_deref())?;
    system.validate()?;
    Ok(system)
}

/// Returns how far the checkout's root is above a system file: as far as `root` or any `{dir}/..`
/// leads. Searching for `.git` instead would give a copy of the checkout other paths.
fn count_levels(root: Option<&Path>, text: &str) -> Result<usize, String> {
    let root = root.unwrap_or(Path::new(""));
    if root.iter().any(|name| name != "..") {
        return Err(format!(
            "`root`: `{}` must only lead upwards from this file, as `../..` does",
            root.display()
        ));
    }
    let table: toml::Table = toml::from_str(text).map_err(|error| describe(text, &error))?;
    let without_comments = table.to_string();
    Ok(without_comments
        .split("{dir}")
        .skip(1)
        .map(count_ascents)
        .fold(root.iter().count(), usize::max))
}

/// Returns how far above its start the path at the beginning of `text` leads.
fn count_ascents(text: &str) -> usize {
    let mut words = text.split(|it: char| it.is_whitespace() || ":;,&|<>)]}".contains(it));
    let path = words.next().unwrap_or("").replace(['"', '\'', '\\'], "");
    let mut ascents = 0;
    let mut descents = 0;
    for component in Path::new(&path).components() {
        match component {
            Component::ParentDir if descents == 0 => ascents += 1,
            Component::ParentDir => descents -= 1,
            Component::Normal(_) => descents += 1,
            _ => {}
        }
    }
    ascents
}

/// The top-level keys. [`SystemSpec`] documents those that it shares.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SystemFile {
    #[serde(default, rename = "server")]
    servers: Vec<Section>,
    #[serde(default, rename = "client")]
    clients: Vec<Section>,
    /// Replaces all other sections.
    test: Option<Test>,
    check: Option<Section>,
    setup: Option<Section>,
    ready: Option<Ready>,
    #[serde(default, rename = "action")]
    actions: Vec<OperatorAction>,
    #[serde(default)]
    settings: BTreeMap<String, Vec<Value>>,
    #[serde(default)]
    known: Vec<KnownFinding>,
    #[serde(default)]
    copy: Vec<PathBuf>,
    /// The directory above this file that machines see at [`CHECKOUT_MOUNT`].
    root: Option<PathBuf>,
    model: Option<String>,
    #[serde(default)]
    expects_workload: bool,
    isolation: Option<String>,
    initial_value: Option<Value>,
    #[serde(default)]
    disk_model: DiskModel,
    #[serde(default, deserialize_with = "default_kinds")]
    skip_faults: SkippedFaults,
    #[serde(default, deserialize_with = "optional_kinds")]
    extra_faults: Vec<FaultKind>,
    #[serde(default = "default_themes")]
    themes: Vec<Theme>,
    #[serde(default)]
    timeouts_ms: Vec<u64>,
    pub(super) voters: Option<Vec<String>>,
    #[serde(default)]
    phases: Phases,
    #[serde(default, deserialize_with = "cpu_profile")]
    cpu: Cpu,
    start_time: Option<StartTime>,
    #[serde(default = "default_compute_limit_s")]
    compute_limit_s: u16,
    #[serde(default, deserialize_with = "declared_loops")]
    polling_loops: Vec<DeclaredLoop>,
    #[serde(default = "default_memory_limit_mb")]
    memory_limit_mb: u32,
    #[serde(default = "default_limit::<5_000_000>")]
    syscall_limit: NonZeroU64,
    #[serde(default = "default_limit::<300>")]
    cpu_limit_s: NonZeroU64,
}

impl SystemFile {
    /// Resolves the keys of the whole system, for the file at the absolute `path`.
    pub(super) fn without_machines(
        self,
        source: Source,
        path: PathBuf,
        images: Images,
    ) -> SystemSpec {
        SystemSpec {
            inputs: Inputs::new(source, path.parent().unwrap_or(&path)),
            path,
            images,
            machines: Vec::new(),
            names: MachineNames::default(),
            is_test: false,
            volumes: Vec::new(),
            has_shared_disk: false,
            has_templates: false,
            notes: Vec::new(),
            advice: Advice::default(),
            first_start: FirstStart::Declared,
            ready: self.ready,
            actions: self.actions,
            settings: self.settings,
            known: self.known,
            copy: self.copy,
            model: self.model,
            expects_workload: self.expects_workload,
            isolation: self.isolation,
            initial_value: self.initial_value,
            disk_model: self.disk_model,
            skip_faults: self.skip_faults,
            extra_faults: self.extra_faults,
            themes: self.themes,
            timeouts_ms: self.timeouts_ms,
            voters: BTreeSet::new(),
            phases: self.phases,
            cpu: self.cpu,
            start_time: self.start_time,
            compute_limit_s: self.compute_limit_s,
            polling_loops: self.polling_loops,
            memory_limit_mb: self.memory_limit_mb,
            syscall_limit: self.syscall_limit,
            cpu_limit_s: self.cpu_limit_s,
        }
    }

    fn check_counts(&self) -> Result<(), String> {
        let count = |sections: &[Section]| {
            sections
                .iter()
                .map(|it| it.count)
                .fold(0, usize::saturating_add)
        };
        if !(1..=SERVERS_MAX).contains(&count(&self.servers)) {
            return Err(format!(
                "there must be 1 to {SERVERS_MAX} servers; each [[server]] section adds `count` of them"
            ));
        }
        if self.servers.iter().all(|it| it.faults == Some(false)) {
            return Err(
                "every server has `faults = false`; to run without faults, use --intensity 0"
                    .into(),
            );
        }
        if count(&self.clients) > CLIENTS_MAX {
            return Err(format!("there must be at most {CLIENTS_MAX} clients"));
        }
        Ok(())
    }
}

/// A command that runs once, without faults, under the thread schedule of the seed.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Test {
    pub command: String,
    /// The working directory, which is a real one.
    pub directory: String,
    #[serde(default)]
    pub env: BTreeMap<String, String>,
}

impl Test {
    /// Makes the test the only server of `system`.
    fn resolve(self, mut system: SystemSpec) -> Result<SystemSpec, String> {
        if !self.directory.starts_with('/') {
            return Err("[test]: `directory` must be an absolute path".into());
        }
        // A build tool only looks up the sources of a current binary, and an edit must still count as
        // a change. It also looks up whole caches and private files, which no archive should contain.
        let contains_home = self
            .env
            .get("HOME")
            .is_some_and(|it| Path::new(it).starts_with(&self.directory));
        system.inputs.hashed_on_lookup = if contains_home {
            HashedOnLookup::Nothing
        } else {
            HashedOnLookup::Below(self.directory.clone().into())
        };
        system.set_machines(vec![MachineSpec {
            command: Some(Command::Shell(self.command)),
            env: self.env,
            data: vec![self.directory],
            ..MachineSpec::default()
        }])?;
        system.is_test = true;
        system.themes = vec![Theme::Races];
        // A test has no phases, but a scenario needs them.
        system.phases.warmup_ms = 1;
        system.phases.faults_ms = 1;
        system.phases.recovery_ms = 1;
        Ok(system)
    }
}

fn check_test_keys(text: &str) -> Result<(), String> {
    let table: toml::Table = toml::from_str(text).map_err(|error| describe(text, &error))?;
    if let Some(key) = table.keys().find(|key| !TEST_KEYS.contains(&key.as_str())) {
        return Err(format!("`{key}` does not apply to a [test]; remove it"));
    }
    Ok(())
}

/// A group of machines that run the same command. [`MachineSpec`] documents the keys that it shares.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Section {
    #[serde(default = "one")]
    count: usize,
    /// The name of the machine. The machines of a larger group are `NAME-1`, `NAME-2` and so on.
    name: Option<String>,
    /// For a server or a client: whether faults may hit it, as they do by default.
    faults: Option<bool>,
    /// The name or the path of a container image, which replaces the host's files.
    image: Option<String>,
    /// Replaces the entry point of the image.
    entrypoint: Option<Vec<String>>,
    /// Replaces the user of the image.
    user: Option<String>,
    command: Option<Command>,
    setup: Option<String>,
    health: Option<Command>,
    #[serde(default)]
    env: BTreeMap<String, String>,
    #[serde(default)]
    files: BTreeMap<String, String>,
    data: Option<Vec<String>>,
    /// Relative to the system file.
    directory: Option<PathBuf>,
    /// Whether the built-in placeholders are replaced, as they are by default.
    placeholders: Option<bool>,
    leader: Option<String>,
    stops_after: Option<Vec<StopCause>>,
    #[serde(
        default,
        rename = "allow_panics",
        deserialize_with = "reject_allow_panics"
    )]
    _allow_panics: (),
    #[serde(default)]
    wait: bool,
}

impl Section {
    /// Returns a machine of the group, without its name, and loads its image into `system`.
    fn resolve(&self, role: Role, system: &mut SystemSpec) -> Result<MachineSpec, String> {
        let load = |name: &String| {
            let image = system.load_image(name);
            let container = image.and_then(|it| container::Settings::new(it, self.user.as_deref()));
            container.map_err(|problem| format!("image `{name}`: {problem}"))
        };
        let container = self.image.as_ref().map(load).transpose()?;
        let data = match (&self.data, &container) {
            (Some(data), _) => data.clone(),
            (None, Some(container)) => container.image.directories().collect(),
            (None, None) => vec![DEFAULT_DATA.into()],
        };
        Ok(MachineSpec {
            role,
            is_exempt: self.faults == Some(false),
            container,
            mounts_system_directory: true,
            has_built_in_placeholders: self.placeholders != Some(false),
            entrypoint: self.entrypoint.clone(),
            command: self.command.clone(),
            setup: self.setup.clone(),
            health: self.health.clone(),
            env: self.env.clone(),
            files: self.files.clone(),
            leader: self.leader.clone(),
            data,
            directory: self.real_directory(system)?,
            stops_after: self.stops_after.clone(),
            wait: self.wait,
            ..MachineSpec::default()
        })
    }

    /// Resolves the key `directory` to a canonical path.
    fn real_directory(&self, system: &SystemSpec) -> Result<Option<String>, String> {
        let Some(path) = &self.directory else {
            return Ok(None);
        };
        let explain = |problem: &str| format!("`directory`: {}: {problem}", path.display());
        if self.image.is_some() {
            return Err(explain("an image hides the host's files; use `copy`"));
        }
        let source = system.source();
        let real = source
            .canonicalize(&system.directory().join(path))
            .map_err(|error| explain(&format!("{error}; the path is relative to this file")))?;
        if !matches!(source.metadata(&real), Ok(Metadata::Directory { .. })) {
            return Err(explain("not a directory"));
        }
        let text = real
            .to_str()
            .ok_or_else(|| explain("not UTF-8; rename it"))?;
        Ok(Some(text.into()))
    }

    /// Returns the name of each machine, if it has one.
    fn names(&self) -> impl Iterator<Item = Option<String>> {
        (1..=self.count).map(|number| {
            let name = self.name.as_ref()?;
            // With a hyphen, the identity of a failure keeps the group and omits the number.
            Some(if self.count > 1 {
                format!("{name}-{number}")
            } else {
                name.clone()
            })
        })
    }

    /// Returns the problem with the keys that concern the image, if there is one.
    fn image_problem(&self, machine: &MachineSpec) -> Option<&'static str> {
        let Some(container) = &machine.container else {
            return (self.entrypoint.is_some() || self.user.is_some())
                .then_some("`entrypoint` and `user` need an `image`; add one, or remove them");
        };
        let is_script = |it: &Option<Command>| matches!(it, Some(Command::Shell(_)));
        let needs_shell =
            is_script(&self.command) || is_script(&self.health) || self.setup.is_some();
        if self.command.is_none() && machine.main_command().is_empty() {
            Some("the image has no command; add `command`")
        } else if self.entrypoint.is_some() && is_script(&self.command) {
            Some("with `entrypoint`, `command` must be an array of arguments")
        } else if needs_shell && !container.image.has_file("/bin/sh") {
            Some(
                "the image has no /bin/sh; write `command` and `health` as arrays, and omit `setup`",
            )
        } else {
            None
        }
    }

    /// Validates the section, which has resolved to `machine`.
    fn validate(&self, machine: &MachineSpec, directory: &Path) -> Result<(), String> {
        let role = machine.role;
        let is_group = matches!(role, Role::Server | Role::Client);
        let is_plain = |path: &str| {
            let mut parts = Path::new(path).components();
            Path::new(path).file_name().is_some() && parts.all(|part| part != Component::ParentDir)
        };
        let pattern = machine
            .expand(&["id", "host", "ip"].map(|name| (name.into(), "1".into())))
            .leader_pattern();
        let is_nested = |path: &&String| {
            machine
                .data
                .iter()
                .filter(|other| Path::new(path).starts_with(other))
                .count()
                > 1
        };
        let problem = if self.count == 0 {
            "`count` must be at least 1".into()
        } else if let Some(problem) = self.image_problem(machine) {
            problem.into()
        } else if self.command.is_none() && self.image.is_none() {
            "missing field `command`".into()
        } else if machine.main_command().is_empty() {
            "`command` is empty".into()
        } else if machine.data.is_empty() {
            "`data` must name at least one directory".into()
        } else if let Some(path) = machine
            .data
            .iter()
            .find(|path| !path.starts_with('/') || self.image.is_none() && !is_plain(path))
        {
            format!("`data`: `{path}` must be an absolute path such as /data")
        } else if let Some(path) = machine.data.iter().find(is_nested)
            && self.image.is_none()
        {
            format!("`data`: `{path}` is within another data directory; remove it")
        } else if let Some(path) = machine.data.iter().find(|path| {
            directory.starts_with(path) || Path::new(path) == Path::new(CHECKOUT_MOUNT)
        }) && self.image.is_none()
        {
            format!("`data`: `{path}` would hide the directory of this file; choose another path")
        } else if let Some(path) = machine.data.iter().find(|path| {
            let mut real = machine.directory.iter();
            real.any(|real| Path::new(real).starts_with(path))
        }) {
            format!("`data`: `{path}` would hide `directory`; choose another path")
        } else if let Some(path) = self.files.keys().find(|path| !is_plain(path)) {
            format!("`files`: `{path}` must name a file, without `..`")
        } else if let Err(error) = pattern {
            format!("`leader` is not a regular expression: {error}")
        } else if self.leader.is_some() && role != Role::Server {
            "`leader` applies only to servers".into()
        } else if self.health.is_some() && role != Role::Server {
            "`health` applies only to servers".into()
        } else if self.image.is_none() && self.health.as_ref().is_some_and(Command::is_empty) {
            "`health` is empty".into()
        } else if self.stops_after.is_some() && role != Role::Server {
            "`stops_after` applies only to servers".into()
        } else if self.faults.is_some() && !is_group {
            "`faults` applies only to servers and clients".into()
        } else if self.name.is_some() && !is_group {
            "the machine is named after its section; remove `name`".into()
        } else if let Some(Err(problem)) = self.name.as_deref().map(validate_name) {
            problem
        } else if self.wait && role != Role::Client {
            "`wait` applies only to clients".into()
        } else if self.setup.is_some() && role != Role::Server {
            "`setup` applies only to servers; to create a schema, add a [setup] section".into()
        } else if self.count > 1 && !is_group {
            "the command runs on one machine; remove `count`".into()
        } else {
            return Ok(());
        };
        Err(problem)
    }
}

fn validate_name(name: &str) -> Result<(), String> {
    let matches = |pattern| {
        Regex::new(pattern)
            .expect("the pattern is well-formed")
            .is_match(name)
    };
    if name.len() > NAME_CHARS_MAX || !matches("^[a-z](-*[a-z0-9])*$") {
        Err(format!(
            "`name`: `{name}` must be a host name of up to {NAME_CHARS_MAX} lower-case letters, digits and inner hyphens that starts with a letter"
        ))
    } else if RESERVED_NAMES.contains(&name) || matches("^[sc][0-9]+$") {
        Err(format!("`name`: `{name}` is reserved; choose another name"))
    } else {
        Ok(())
    }
}

fn cpu_profile<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Cpu, D::Error> {
    String::deserialize(deserializer)?
        .parse()
        .map_err(serde::de::Error::custom)
}

fn declared_loops<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<DeclaredLoop>, D::Error> {
    let explain = |problem: String| {
        D::Error::custom(format!(
            "`polling_loops`: {problem}; copy the line that a run prints"
        ))
    };
    let texts = Vec::<String>::deserialize(from)?;
    texts
        .iter()
        .map(|text| text.parse().map_err(explain))
        .collect()
}

fn default_kinds<'de, D: Deserializer<'de>>(from: D) -> Result<SkippedFaults, D::Error> {
    let mut allowed = Vec::from(DEFAULT_FAULTS.map(Skip::Kind));
    allowed.extend(KILL_MODES.map(Skip::Mode));
    parse_kinds(from, "skip_faults", &allowed).map(SkippedFaults)
}

fn optional_kinds<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<FaultKind>, D::Error> {
    parse_kinds(from, "extra_faults", &OPTIONAL_FAULTS)
}

/// Parses the list under `key`, and rejects a kind of fault that is not `allowed`.
fn parse_kinds<'de, D: Deserializer<'de>, Kind: Copy + ToString>(
    from: D,
    key: &str,
    allowed: &[Kind],
) -> Result<Vec<Kind>, D::Error> {
    let names = Vec::from_iter(allowed.iter().map(Kind::to_string));
    let parse = |name: &String| match names.iter().position(|it| it == name) {
        Some(index) => Ok(allowed[index]),
        None => Err(D::Error::custom(format!(
            "`{key}`: `{name}` is not one of {}",
            names.join(", ")
        ))),
    };
    Vec::deserialize(from)?.iter().map(parse).collect()
}

fn default_limit<const LIMIT: u64>() -> NonZeroU64 {
    const { NonZeroU64::new(LIMIT).unwrap() }
}

fn default_themes() -> Vec<Theme> {
    Theme::ROTATION.into()
}

fn default_memory_limit_mb() -> u32 {
    4096
}

fn default_compute_limit_s() -> u16 {
    10
}

fn one() -> usize {
    1
}

/// Formats a parse error as one line.
fn describe(text: &str, error: &toml::de::Error) -> String {
    let line = text[..error.span().map_or(0, |span| span.start)]
        .matches('\n')
        .count()
        + 1;
    let hint = match error.message() {
        message if message.contains("map, expected a sequence") => {
            "; write [[server]], [[client]], [[action]] and [[known]] with double brackets"
        }
        message if message.starts_with("unknown field") && message.contains("`command`") => {
            "; keys of the whole system must come before the first section"
        }
        _ => "",
    };
    format!("line {line}: {}{hint}", error.message().replace('\n', " "))
}

#[cfg(test)]
mod tests {
    use super::{SystemFile, count_levels};

    /// Only parses the files, because opening them needs their programs and images.
    #[test]
    fn system_files_of_c0a5cd42_have_only_known_keys_and_values() {
        let samples = concat!(env!("CARGO_MANIFEST_DIR"), "/../../samples");
        let file = std::fs::File::open(format!("{samples}/c0a5cd42/system-files.tar.gz"));
        let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(file.unwrap()));
        let mut count = 0;
        for entry in archive.entries().unwrap().map(Result::unwrap) {
            let path = entry.path().unwrap().into_owned();
            if path.extension() == Some("toml".as_ref()) {
                let text = std::io::read_to_string(entry).unwrap();
                if let Err(error) = toml::from_str::<SystemFile>(&text) {
                    panic!("{}: {error}", path.display());
                }
                count += 1;
            }
        }
        assert_eq!(count, 70);
    }

    #[test]
    fn root_covers_every_spelling_of_a_parent() {
        for (command, levels) in [
            ("{dir}/a ../../b", 0),
            ("{dir}/a/../b", 0),
            ("{dir}/./../a", 1),
            ("{dir}/a/../../b", 1),
            ("cd {dir}/..; a", 1),
            ("\"{dir}\"//../..", 2),
        ] {
            let text = format!("command = '{command}'");
            assert_eq!(count_levels(None, &text), Ok(levels), "{command}");
        }
    }
}
