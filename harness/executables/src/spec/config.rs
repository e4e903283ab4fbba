//! The system file.

use crate::run::plan::Theme;
use crate::spec::action::OperatorAction;
use crate::spec::command::Command;
use crate::spec::compose::Project;
use crate::spec::container::{self, ContainerImage, Images};
use crate::spec::wiring::Wiring;
use gamekeeper_linearizability::formats::ModelName;
use gamekeeper_linearizability::transactions::Isolation;
use gamekeeper_linux::fs::{DiskModel, Origin};
use gamekeeper_linux::inputs::Inputs;
use gamekeeper_linux::source::Source;
use gamekeeper_reports::rundir::{Cluster, MachineNames, Outcome, Verdict};
use gamekeeper_reports::timeline::Actor;
use gamekeeper_runner::plan::FaultKind;
use gamekeeper_runner::scenario::ScenarioFile;
use gamekeeper_tracee::{Cpu, DeclaredLoop};
use regex_lite::Regex;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io;
use std::num::NonZeroU64;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use strum::VariantNames;

pub const SERVERS_MAX: usize = Cluster::WITHOUT_ROLES_MAX as usize;
pub const CLIENTS_MAX: usize = 100;
/// The maximum duration of a phase: one day.
const PHASE_MS_MAX: u64 = 86_400_000;
const PLACEHOLDERS: [&str; 5] = ["id", "host", "ip", "dir", "target"];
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
const TIMEOUT_MS_MAX: u64 = 1_200_000;

/// The kinds of faults that are generated unless the file skips them.
const DEFAULT_FAULTS: [FaultKind; 26] = [
    FaultKind::PartitionHalves,
    FaultKind::PartitionRing,
    FaultKind::PartitionBridge,
    FaultKind::Isolate,
    FaultKind::Depose,
    FaultKind::PartitionLink,
    FaultKind::PartitionClients,
    FaultKind::LatencySpike,
    FaultKind::Clog,
    FaultKind::BreakConnections,
    FaultKind::HalfOpen,
    FaultKind::RefuseConnects,
    FaultKind::Kill,
    FaultKind::Terminate,
    FaultKind::KillAll,
    FaultKind::CrashLoop,
    FaultKind::KillAt,
    FaultKind::Pause,
    FaultKind::Stall,
    FaultKind::SlowCpu,
    FaultKind::WriteError,
    FaultKind::DiskFull,
    FaultKind::SlowDisk,
    FaultKind::StuckDisk,
    FaultKind::WallJump,
    FaultKind::Drift,
];
/// The kinds that few systems are designed to survive. They are generated only on request.
const OPTIONAL_FAULTS: [FaultKind; 5] = [
    FaultKind::FsyncError,
    FaultKind::ReadError,
    FaultKind::BitRot,
    FaultKind::CorruptBytes,
    FaultKind::ReplaceDisk,
];
/// The kinds that need two servers.
const PEER_FAULTS: [FaultKind; 5] = [
    FaultKind::PartitionHalves,
    FaultKind::PartitionRing,
    FaultKind::PartitionBridge,
    FaultKind::Isolate,
    FaultKind::Depose,
];
/// The kinds that need two servers that are not exempt from faults.
const PAIR_FAULTS: [FaultKind; 4] = [
    FaultKind::PartitionLink,
    FaultKind::Clog,
    FaultKind::HalfOpen,
    FaultKind::CorruptBytes,
];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The absolute path of the file.
    #[serde(skip)]
    pub path: PathBuf,
    /// The inputs of every run: this file, as it was parsed.
    #[serde(skip)]
    pub inputs: Inputs,
    /// The container images, by the value of `image`.
    #[serde(skip)]
    pub images: Images,
    /// Set if this is the translation of a Compose file.
    #[serde(skip)]
    pub compose: Option<Project>,
    /// The initial contents of the volumes that machines mount.
    #[serde(skip)]
    pub volumes: Vec<Origin>,
    /// Whether a machine mounts a volume that is on the disk of another.
    #[serde(skip)]
    pub has_shared_disk: bool,
    /// Whether some machine has Antithesis test templates.
    #[serde(skip)]
    pub has_templates: bool,
    /// What the verdict of no run covers.
    #[serde(skip)]
    pub notes: Vec<String>,
    /// The names from the sections, and the roles of the machines that follow the clients.
    #[serde(skip)]
    pub names: MachineNames,
    #[serde(default, rename = "server")]
    pub servers: Vec<Node>,
    #[serde(default, rename = "client")]
    pub clients: Vec<Node>,
    /// Replaces all other sections. Its machine is the only server.
    pub test: Option<Test>,
    pub check: Option<Node>,
    /// The machines whose commands must succeed before the clients and the faults start.
    #[serde(default, deserialize_with = "one_section")]
    pub setup: Vec<Node>,
    pub ready: Option<Ready>,
    #[serde(default, rename = "action")]
    pub actions: Vec<OperatorAction>,
    /// Placeholders, each with the values among which a seed chooses.
    #[serde(default)]
    pub settings: BTreeMap<String, Vec<Value>>,
    #[serde(default)]
    known: Vec<KnownFinding>,
    /// Real files and directories that appear read-only in the working directory of every machine.
    #[serde(default)]
    pub copy: Vec<PathBuf>,
    /// The name of the model that the history is checked against.
    pub model: Option<String>,
    /// The name of the isolation level of the model `list-append`.
    pub isolation: Option<String>,
    /// The initial value of every object of the model.
    pub initial_value: Option<Value>,
    #[serde(default)]
    pub disk_model: DiskModel,
    #[serde(default, deserialize_with = "default_kinds")]
    pub skip_faults: Vec<FaultKind>,
    #[serde(default, deserialize_with = "optional_kinds")]
    pub extra_faults: Vec<FaultKind>,
    /// The themes that consecutive seeds take.
    #[serde(default = "default_themes")]
    pub themes: Vec<Theme>,
    /// The timeouts and leases of the system, which some faults must outlast.
    #[serde(default)]
    pub timeouts_ms: Vec<u64>,
    #[serde(default)]
    pub phases: Phases,
    /// The processor that programs see.
    #[serde(default, deserialize_with = "cpu_profile")]
    pub cpu: Cpu,
    /// Unix time at the start of a run, in seconds.
    pub start_time: Option<u32>,
    /// The real CPU time that a thread may use between two system calls.
    #[serde(default = "default_compute_limit_s")]
    pub compute_limit_s: u16,
    /// The loops in which threads yield without first exceeding `compute_limit_s`.
    #[serde(default, deserialize_with = "declared_loops")]
    pub polling_loops: Vec<DeclaredLoop>,
    /// The limit on the real memory of all processes of a run. The same limit applies separately to
    /// its files.
    #[serde(default = "default_memory_limit_mb")]
    pub memory_limit_mb: u32,
    /// The budget of a run, in system calls of all machines.
    #[serde(default = "default_limit::<5_000_000>")]
    pub syscall_limit: NonZeroU64,
    /// The budget of a run, in real CPU time.
    #[serde(default = "default_limit::<300>")]
    pub cpu_limit_s: NonZeroU64,
}

fn one_section<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Node>, D::Error> {
    Ok(vec![Node::deserialize(from)?])
}

fn cpu_profile<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Cpu, D::Error> {
    String::deserialize(deserializer)?
        .parse()
        .map_err(serde::de::Error::custom)
}

fn default_limit<const LIMIT: u64>() -> NonZeroU64 {
    const { NonZeroU64::new(LIMIT).unwrap() }
}

/// A command that runs once, without faults, under the thread schedule of the seed.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Test {
    pub command: String,
    /// The working directory: a real one, whose changes stay in the simulator.
    pub directory: String,
    #[serde(default)]
    pub env: BTreeMap<String, String>,
}

/// What the warm-up and the faults wait for, after the set-up commands.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ready {
    /// The health commands of all servers. The clients wait as well.
    Health,
    /// The event of an Antithesis SDK, from any process.
    SetupComplete,
}

/// A failure that a sweep counts without failing.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct KnownFinding {
    name: String,
    /// Searched for in the signature, and in the verdict and its records, joined by spaces.
    #[serde(deserialize_with = "selective_pattern")]
    pattern: Regex,
}

fn selective_pattern<'de, D: Deserializer<'de>>(from: D) -> Result<Regex, D::Error> {
    match Regex::new(&String::deserialize(from)?) {
        Ok(pattern) if !pattern.is_match("") => Ok(pattern),
        Ok(_) => Err(D::Error::custom(
            "`pattern` matches every failure; quote a part of the verdict",
        )),
        Err(error) => Err(D::Error::custom(format!(
            "`pattern` is not a regular expression: {error}"
        ))),
    }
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

fn default_kinds<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<FaultKind>, D::Error> {
    parse_kinds(from, "skip_faults", &DEFAULT_FAULTS)
}

fn optional_kinds<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<FaultKind>, D::Error> {
    parse_kinds(from, "extra_faults", &OPTIONAL_FAULTS)
}

/// Parses the list under `key`, and rejects a kind of fault that is not `allowed`.
fn parse_kinds<'de, D: Deserializer<'de>>(
    from: D,
    key: &str,
    allowed: &[FaultKind],
) -> Result<Vec<FaultKind>, D::Error> {
    let names = Vec::from_iter(allowed.iter().map(FaultKind::to_string));
    let parse = |name: &String| match names.iter().position(|it| it == name) {
        Some(index) => Ok(allowed[index]),
        None => Err(D::Error::custom(format!(
            "`{key}`: `{name}` is not one of {}",
            names.join(", ")
        ))),
    };
    Vec::deserialize(from)?.iter().map(parse).collect()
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

/// Durations in virtual time.
#[derive(Clone, Copy, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Phases {
    pub warmup_ms: u64,
    pub faults_ms: u64,
    /// How long every server must keep running after the faults.
    pub recovery_ms: u64,
    /// The time after the faults within which an operation must succeed. 0 disables the check.
    pub recovery_limit_ms: u64,
    /// The time within which all set-up commands must succeed.
    pub setup_ms: u64,
    /// The time within which the clients that have `wait` set must exit. The same timeout then
    /// applies to the final check.
    pub finish_ms: u64,
}

impl Default for Phases {
    fn default() -> Phases {
        Phases {
            warmup_ms: 2_000,
            faults_ms: 20_000,
            recovery_ms: 5_000,
            recovery_limit_ms: 60_000,
            setup_ms: 60_000,
            finish_ms: 60_000,
        }
    }
}

/// A group of machines that run the same command.
#[derive(Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Node {
    #[serde(default = "one")]
    pub count: usize,
    /// The name of the machine. The machines of a larger group are `NAME-1`, `NAME-2` and so on.
    pub name: Option<String>,
    /// For a server: whether faults may hit it, as they do by default.
    pub faults: Option<bool>,
    /// The name or the path of a container image, which replaces the host's files.
    image: Option<String>,
    /// Replaces the entry point of the image.
    pub entrypoint: Option<Vec<String>>,
    /// Replaces the user of the image.
    user: Option<String>,
    #[serde(skip)]
    pub container: Option<container::Settings>,
    pub command: Option<Command>,
    /// For a server: a command that prepares its empty disk.
    pub setup: Option<String>,
    /// For a server: a command that runs on its machine, and succeeds if the server works.
    pub health: Option<Command>,
    #[serde(default)]
    pub env: BTreeMap<String, String>,
    /// The contents of files, by path.
    #[serde(default)]
    pub files: BTreeMap<String, String>,
    /// The directories on the simulated disk. The first is the working directory.
    #[serde(skip)]
    pub data: Vec<String>,
    #[serde(rename = "data")]
    declared_data: Option<Vec<String>>,
    /// For a server: a regular expression for the line that it prints when it becomes the leader.
    pub leader: Option<String>,
    /// For a server: whether a panic only leads to a restart.
    #[serde(default)]
    pub allow_panics: bool,
    /// For a client: whether it must exit before the check starts.
    #[serde(default)]
    pub wait: bool,
    /// For a server: whether it may wait for its dependencies by exiting and being restarted.
    #[serde(skip)]
    pub relies_on_restarts: bool,
    #[serde(skip)]
    pub wiring: Wiring,
}

fn one() -> usize {
    1
}

fn default_data() -> Vec<String> {
    vec!["/data".into()]
}

/// Replaces each `{name}` with its value. `${name}` is left to the shell.
pub fn expand(text: &str, values: &[(String, String)]) -> String {
    values.iter().fold(text.into(), |text, (name, value)| {
        let own = format!("{{{name}}}");
        let shell = format!("${{{name}}}");
        let parts = text.split(&shell).map(|part| part.replace(&own, value));
        Vec::from_iter(parts).join(&shell)
    })
}

/// The text that replaces the placeholder of a setting.
pub fn setting_text(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), String::from)
}

impl Node {
    /// The command of the machine. An array goes to the image's entry point, and a script replaces it.
    pub fn main_command(&self) -> Command {
        match (&self.container, &self.command) {
            (Some(container), None | Some(Command::Exec(_))) => container.image.command(
                self.entrypoint.as_deref(),
                self.command.as_ref().map(Command::texts),
            ),
            (_, Some(command)) => command.clone(),
            (None, None) => Command::Exec(Vec::new()),
        }
    }

    /// The health command of a server. An empty one disables that of the image.
    pub fn health_command(&self) -> Option<Command> {
        let of_image = || self.container.as_ref()?.image.health_command();
        self.health
            .clone()
            .or_else(of_image)
            .filter(|it| !it.is_empty())
    }

    /// Returns the problem with the keys that concern the image, if there is one.
    fn image_problem(&self) -> Option<&'static str> {
        let Some(container) = &self.container else {
            return (self.entrypoint.is_some() || self.user.is_some())
                .then_some("`entrypoint` and `user` need an `image`; add one, or remove them");
        };
        let is_script = |it: &Option<Command>| matches!(it, Some(Command::Shell(_)));
        let needs_shell =
            is_script(&self.command) || is_script(&self.health) || self.setup.is_some();
        if self.command.is_none() && self.main_command().is_empty() {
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

    pub fn leader_pattern(&self) -> Result<Option<Regex>, regex_lite::Error> {
        self.leader.as_deref().map(Regex::new).transpose()
    }

    /// Replaces the placeholders in all texts.
    pub fn expand(&self, values: &[(String, String)]) -> Node {
        let expand = |text: &String| expand(text, values);
        let expand_all = |map: &BTreeMap<String, String>| {
            map.iter()
                .map(|(key, value)| (expand(key), expand(value)))
                .collect()
        };
        Node {
            command: self.command.as_ref().map(|it| it.map(expand)),
            entrypoint: self
                .entrypoint
                .as_ref()
                .map(|it| it.iter().map(expand).collect()),
            setup: self.setup.as_ref().map(expand),
            health: self.health.as_ref().map(|it| it.map(expand)),
            env: expand_all(&self.env),
            files: expand_all(&self.files),
            data: self.data.iter().map(expand).collect(),
            leader: self.leader.as_ref().map(expand),
            ..self.clone()
        }
    }

    fn validate(&self, section: &str, directory: &Path) -> Result<(), String> {
        let is_plain = |path: &str| {
            let mut parts = Path::new(path).components();
            Path::new(path).file_name().is_some() && parts.all(|part| part != Component::ParentDir)
        };
        let pattern = self
            .expand(&["id", "host", "ip"].map(|name| (name.into(), "1".into())))
            .leader_pattern();
        let is_nested = |path: &&String| {
            self.data
                .iter()
                .filter(|other| Path::new(path).starts_with(other))
                .count()
                > 1
        };
        let problem = if self.count == 0 {
            "`count` must be at least 1".into()
        } else if let Some(problem) = self.image_problem() {
            problem.into()
        } else if self.command.is_none() && self.image.is_none() {
            "missing field `command`".into()
        } else if self.main_command().is_empty() {
            "`command` is empty".into()
        } else if self.data.is_empty() {
            "`data` must name at least one directory".into()
        } else if let Some(path) = self
            .data
            .iter()
            .find(|path| !path.starts_with('/') || self.image.is_none() && !is_plain(path))
        {
            format!("`data`: `{path}` must be an absolute path such as /data")
        } else if let Some(path) = self.data.iter().find(is_nested)
            && self.image.is_none()
        {
            format!("`data`: `{path}` is within another data directory; remove it")
        } else if let Some(path) = self.data.iter().find(|path| directory.starts_with(path))
            && self.image.is_none()
        {
            format!("`data`: `{path}` would hide the directory of this file; choose another path")
        } else if let Some(path) = self.files.keys().find(|path| !is_plain(path)) {
            format!("`files`: `{path}` must name a file, without `..`")
        } else if let Err(error) = pattern {
            format!("`leader` is not a regular expression: {error}")
        } else if self.leader.is_some() && section != "[[server]]" {
            "`leader` applies only to servers".into()
        } else if self.health.is_some() && section != "[[server]]" {
            "`health` applies only to servers".into()
        } else if self.image.is_none() && self.health.as_ref().is_some_and(Command::is_empty) {
            "`health` is empty".into()
        } else if self.allow_panics && section != "[[server]]" {
            "`allow_panics` applies only to servers".into()
        } else if self.faults.is_some() && section != "[[server]]" {
            "`faults` applies only to servers".into()
        } else if self.name.is_some() && !section.starts_with("[[") {
            "the machine is named after its section; remove `name`".into()
        } else if let Some(Err(problem)) = self.name.as_deref().map(validate_name) {
            problem
        } else if self.wait && section != "[[client]]" {
            "`wait` applies only to clients".into()
        } else if self.setup.is_some() && section != "[[server]]" {
            "`setup` applies only to servers; to create a schema, add a [setup] section".into()
        } else if self.count > 1 && !section.starts_with("[[") {
            "the command runs on one machine; remove `count`".into()
        } else {
            return Ok(());
        };
        Err(format!("{section}: {problem}"))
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

/// Returns the name of each machine, if it has one.
fn names_of(groups: &[Node]) -> impl Iterator<Item = Option<String>> {
    groups.iter().flat_map(|group| {
        (1..=group.count).map(|number| {
            let name = group.name.as_ref()?;
            // With a hyphen, the identity of a failure keeps the group and omits the number.
            Some(if group.count > 1 {
                format!("{name}-{number}")
            } else {
                name.clone()
            })
        })
    })
}

fn machines(groups: &[Node]) -> impl Iterator<Item = &Node> {
    groups
        .iter()
        .flat_map(|group| std::iter::repeat_n(group, group.count))
}

impl Config {
    /// Reads and validates a system file. An error is one line that starts with the path.
    /// An image is loaded unless `images` has it.
    pub fn read(source: Source, path: &Path, images: Images) -> Result<Config, String> {
        let read = || {
            let text = source.open(path).and_then(io::read_to_string);
            let text = text.map_err(|error| error.to_string())?;
            if ScenarioFile::parse(&text)
                .is_ok_and(|file| !file.has_key("server") && !file.has_key("test"))
            {
                let remedy = "if this is a scenario for Gamekeeper, use `sim --scenario FILE`";
                return Err(format!(
                    "a system file needs a [[server]] section; {remedy}"
                ));
            }
            let mut config: Config =
                toml::from_str(&text).map_err(|error| describe(&text, &error))?;
            config.path = source
                .canonicalize(path)
                .map_err(|error| error.to_string())?;
            config.inputs = Inputs::new(source, config.directory());
            config.inputs.record(&config.path);
            config.images = images;
            if config.test.is_some() {
                config.add_test_machine(&text)?;
            } else {
                config.resolve_nodes()?;
                config.validate_nodes()?;
                config.validate()?;
            }
            config.assign_names()?;
            Ok(config)
        };
        read().map_err(|problem| format!("{}: {problem}", path.display()))
    }

    /// Returns an image, which becomes an input of every run. It is loaded only once.
    pub fn load_image(&mut self, name: &str) -> Result<Arc<ContainerImage>, String> {
        if !self.images.contains_key(name) {
            let image = ContainerImage::load(self.source(), self.directory(), name)?;
            self.images.insert(name.into(), Arc::new(image));
        }
        let image = self.images[name].clone();
        self.inputs
            .record_constant(format!("image:{name}"), image.digest());
        Ok(image)
    }

    fn nodes_mut(&mut self) -> impl Iterator<Item = &mut Node> {
        let servers = self.servers.iter_mut();
        let others = self.clients.iter_mut().chain(&mut self.check);
        servers.chain(others).chain(&mut self.setup)
    }

    /// Loads the images, and sets the fields of each node that depend on its image.
    fn resolve_nodes(&mut self) -> Result<(), String> {
        let at_image = |name: &str, problem| format!("image `{name}`: {problem}");
        for name in Vec::from_iter(self.nodes_mut().filter_map(|it| it.image.clone())) {
            self.load_image(&name).map_err(|it| at_image(&name, it))?;
        }
        let images = self.images.clone();
        for node in self.nodes_mut() {
            let mut data = default_data();
            if let Some(name) = &node.image {
                let image = images[name].clone();
                data = image.directories().collect();
                let container = container::Settings::new(image, node.user.as_deref());
                node.container = Some(container.map_err(|it| at_image(name, it))?);
            }
            node.data = node.declared_data.take().unwrap_or(data);
        }
        Ok(())
    }

    /// Validates the `text` of a file with a `[test]`, and creates its machine.
    fn add_test_machine(&mut self, text: &str) -> Result<(), String> {
        let table: toml::Table = toml::from_str(text).map_err(|error| describe(text, &error))?;
        if let Some(key) = table.keys().find(|key| !TEST_KEYS.contains(&key.as_str())) {
            return Err(format!("`{key}` does not apply to a [test]; remove it"));
        }
        let test = self.test.as_ref().expect("the file has a test");
        if !test.directory.starts_with('/') {
            return Err("[test]: `directory` must be an absolute path".into());
        }
        self.servers = vec![Node {
            count: 1,
            command: Some(Command::Shell(test.command.clone())),
            env: test.env.clone(),
            data: vec![test.directory.clone()],
            ..Node::default()
        }];
        self.themes = vec![Theme::Races];
        // A test has no phases, but a scenario needs them.
        self.phases.warmup_ms = 1;
        self.phases.faults_ms = 1;
        self.phases.recovery_ms = 1;
        Ok(())
    }

    /// The files that the machines see.
    pub fn source(&self) -> &Source {
        &self.inputs.source
    }

    /// The directory of the system file.
    pub fn directory(&self) -> &Path {
        self.path.parent().unwrap_or(&self.path)
    }

    /// One entry for each server machine.
    pub fn servers(&self) -> impl Iterator<Item = &Node> {
        machines(&self.servers)
    }

    pub fn clients(&self) -> impl Iterator<Item = &Node> {
        machines(&self.clients)
    }

    /// The ids of the servers that faults may hit. There is at least one.
    pub fn fault_targets(&self) -> Vec<u16> {
        let servers = (1..).zip(self.servers());
        servers
            .filter_map(|(id, node)| node.faults.unwrap_or(true).then_some(id))
            .collect()
    }

    /// Returns all machines in order, each with its name if it has one.
    fn all_machines(&self) -> impl Iterator<Item = (Actor, Option<String>)> {
        let name_or = |node: &Node, role: &str| Some(node.name.clone().unwrap_or(role.into()));
        let roles = (self.check.iter().map(move |it| name_or(it, "check")))
            .chain(self.setup.iter().map(move |it| name_or(it, "setup")))
            .chain(self.operator().map(|it| name_or(&it, "operator")));
        let servers = (1..).map(Actor::Server).zip(names_of(&self.servers));
        let others = (1..)
            .map(Actor::Machine)
            .zip(names_of(&self.clients).chain(roles));
        servers.chain(others)
    }

    /// Sets [`Config::names`].
    pub fn assign_names(&mut self) -> Result<(), String> {
        let mut names = MachineNames::default();
        for (machine, name) in self.all_machines() {
            let Some(name) = name else { continue };
            if names.find_host(&name).is_some() {
                return Err(format!("two machines are called `{name}`; rename one"));
            }
            names.insert(machine, name);
        }
        self.names = names;
        Ok(())
    }

    /// Returns the host name of the machine with this name or host name. An error lists the machines.
    pub fn find_host(&self, name: &str) -> Result<String, String> {
        let host = self.names.find_host(name).unwrap_or(name);
        let machines = || self.all_machines().map(|(machine, _)| machine);
        if machines().any(|machine| machine.to_string() == host) {
            return Ok(host.into());
        }
        let known = Vec::from_iter(machines().map(|machine| self.names.label(machine)));
        Err(format!(
            "there is no machine `{name}`; use one of {}",
            known.join(", ")
        ))
    }

    /// The operator's machine, if there are actions. It has no command of its own.
    pub fn operator(&self) -> Option<Node> {
        (!self.actions.is_empty()).then(|| Node {
            data: default_data(),
            ..Node::default()
        })
    }

    pub fn has_health_commands(&self) -> bool {
        self.servers()
            .any(|server| server.health_command().is_some())
    }

    pub fn action(&self, name: &str) -> Option<&OperatorAction> {
        self.actions.iter().find(|action| action.name == name)
    }

    /// Returns the name of the first known finding that matches the failure of a run.
    pub fn known_finding(&self, outcome: &Outcome) -> Option<String> {
        let records = outcome.evidence().iter().map(|record| format!(" {record}"));
        let text = format!("{}{}", outcome.verdict, records.collect::<String>());
        let signature = outcome.verdict.signature();
        let found = self
            .known
            .iter()
            .find(|known| known.pattern.is_match(&text) || known.pattern.is_match(&signature))?;
        (outcome.verdict != Verdict::Valid).then(|| found.name.clone())
    }

    /// True if faults of this kind are generated.
    pub fn generates(&self, kind: FaultKind) -> bool {
        (DEFAULT_FAULTS.contains(&kind) || self.extra_faults.contains(&kind))
            && !self.skip_faults.contains(&kind)
            && (self.servers().count() > 1 || !PEER_FAULTS.contains(&kind))
            && (!PAIR_FAULTS.contains(&kind) || self.fault_targets().len() > 1)
            && (self.clients().count() > 0 || kind != FaultKind::PartitionClients)
    }

    /// True if faults of this kind can be injected.
    pub fn supports(kind: FaultKind) -> bool {
        DEFAULT_FAULTS.contains(&kind)
            || OPTIONAL_FAULTS.contains(&kind)
            || kind == FaultKind::Action
    }

    fn validate_actions(&self) -> Result<(), String> {
        for (index, action) in self.actions.iter().enumerate() {
            action.validate(self.servers().count() as u16)?;
            let name = &action.name;
            if self.actions[..index].iter().any(|it| it.name == *name) {
                return Err(format!("two actions are called `{name}`; rename one"));
            }
        }
        Ok(())
    }

    fn validate_settings(&self) -> Result<(), String> {
        let is_scalar =
            |value: &Value| value.is_string() || value.is_number() || value.is_boolean();
        for (name, values) in &self.settings {
            if PLACEHOLDERS.contains(&name.as_str()) {
                return Err(format!(
                    "[settings]: `{name}` is a built-in placeholder; rename it"
                ));
            }
            if values.is_empty() || !values.iter().all(is_scalar) {
                return Err(format!(
                    "[settings]: `{name}` must list strings, numbers or booleans"
                ));
            }
        }
        Ok(())
    }

    fn validate_isolation(&self) -> Result<(), String> {
        let has_transactions = self.model == Some(ModelName::ListAppend.to_string());
        let known = Isolation::VARIANTS.join(", ");
        match &self.isolation {
            None if has_transactions => Err(format!(
                "`list-append` needs `isolation`; set it to one of {known}"
            )),
            Some(level) if level.parse::<Isolation>().is_err() => {
                Err(format!("`isolation`: `{level}` is not one of {known}"))
            }
            Some(_) if !has_transactions => {
                Err("`isolation` needs `model = \"list-append\"`".into())
            }
            _ if has_transactions && self.initial_value.is_some() => {
                Err("the lists of `list-append` start empty; remove `initial_value`".into())
            }
            _ => Ok(()),
        }
    }

    fn validate_nodes(&self) -> Result<(), String> {
        if !(1..=SERVERS_MAX).contains(&self.servers().take(SERVERS_MAX + 1).count()) {
            return Err(format!(
                "there must be 1 to {SERVERS_MAX} servers; each [[server]] section adds `count` of them"
            ));
        }
        if self.fault_targets().is_empty() {
            return Err(
                "every server has `faults = false`; to run without faults, use --intensity 0"
                    .into(),
            );
        }
        if self.clients().nth(CLIENTS_MAX).is_some() {
            return Err(format!("there must be at most {CLIENTS_MAX} clients"));
        }
        for (section, nodes) in [
            ("[[server]]", &self.servers[..]),
            ("[[client]]", &self.clients),
            ("[check]", self.check.as_slice()),
            ("[setup]", self.setup.as_slice()),
        ] {
            nodes
                .iter()
                .try_for_each(|node| node.validate(section, self.directory()))?;
        }
        Ok(())
    }

    /// Validates the keys of the whole system.
    pub fn validate(&self) -> Result<(), String> {
        for path in &self.copy {
            let found = self.source().metadata(&self.directory().join(path));
            found.map_err(|error| {
                format!(
                    "`copy`: {}: {error}; the path is relative to this file",
                    path.display()
                )
            })?;
            path.file_name()
                .ok_or_else(|| format!("`copy`: {} must end with a name", path.display()))?;
        }
        if let Some(model) = self
            .model
            .as_ref()
            .filter(|name| name.parse::<ModelName>().is_err())
        {
            return Err(format!(
                "`model`: `{model}` is not one of {}",
                ModelName::VARIANTS.join(", ")
            ));
        }
        if self.ready == Some(Ready::Health) && !self.has_health_commands() {
            return Err(
                "`ready`: no server has a health command; add `health` to a [[server]] section"
                    .into(),
            );
        }
        if self.has_shared_disk && self.extra_faults.contains(&FaultKind::ReplaceDisk) {
            return Err("`replace-disk` cannot replace a volume that other services have mounted; remove the fault".into());
        }
        self.validate_isolation()?;
        self.validate_actions()?;
        self.validate_settings()?;
        if !self.themes.iter().any(|theme| theme.suits(self)) {
            return Err("`themes`: none of them has faults for this system; add `mixed`".into());
        }
        if let Some(ms) = self
            .timeouts_ms
            .iter()
            .find(|ms| !(1..=TIMEOUT_MS_MAX).contains(ms))
        {
            return Err(format!("`timeouts_ms`: {ms} is not 1 to {TIMEOUT_MS_MAX}"));
        }
        let Phases {
            warmup_ms,
            faults_ms,
            recovery_ms,
            finish_ms,
            recovery_limit_ms,
            setup_ms,
        } = self.phases;
        if [
            warmup_ms,
            faults_ms,
            recovery_ms,
            finish_ms,
            setup_ms,
            recovery_limit_ms.max(1),
        ]
        .iter()
        .any(|ms| !(1..=PHASE_MS_MAX).contains(ms))
        {
            return Err(format!(
                "[phases]: each duration must be 1 to {PHASE_MS_MAX} ms"
            ));
        }
        Ok(())
    }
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
