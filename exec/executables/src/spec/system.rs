//! The description of a system, to which system files, Compose projects and `run` all resolve.

use crate::spec::action::OperatorAction;
use crate::spec::container::{ContainerImage, Images};
use crate::spec::faults::{
    CONNECTION_FAULTS, DATAGRAM_FAULTS, DEFAULT_FAULTS, PAIR_FAULTS, SkippedFaults, Theme,
    servers_min,
};
use crate::spec::machine::{DEFAULT_DATA, MachineSpec, Role};
use crate::spec::start::FirstStart;
use crate::spec::start_time::StartTime;
use crate::spec::voters;
use gamekeeper_linearizability::formats::ModelName;
use gamekeeper_linearizability::transactions::Isolation;
use gamekeeper_linux::disk::DiskModel;
use gamekeeper_linux::inputs::Inputs;
use gamekeeper_linux::source::Source;
use gamekeeper_linux::vfs::Origin;
use gamekeeper_reports::rundir::{Cluster, MachineNames, Verdict};
use gamekeeper_reports::timeline::Actor;
use gamekeeper_runner::plan::{FaultKind, KillMode};
use gamekeeper_tracee::{Cpu, DeclaredLoop};
use regex_lite::Regex;
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use strum::VariantNames;

pub const SERVERS_MAX: usize = Cluster::WITHOUT_ROLES_MAX as usize;
pub const CLIENTS_MAX: usize = 100;
/// The maximum duration of a phase: one day.
pub(super) const PHASE_MS_MAX: u64 = 86_400_000;
const PLACEHOLDERS: [&str; 5] = ["id", "host", "ip", "dir", "target"];
const TIMEOUT_MS_MAX: u64 = 1_200_000;

/// Everything that a run needs to know about a system. It does not say which format described it.
pub struct SystemSpec {
    /// The absolute path of the file. Relative paths refer to its directory.
    pub path: PathBuf,
    /// The inputs of every run: the description as it was parsed, and the images.
    pub inputs: Inputs,
    /// The container images, by name.
    pub images: Images,
    /// Ordered by role. Set with [`Self::set_machines`].
    pub machines: Vec<MachineSpec>,
    /// The names that reports use.
    pub names: MachineNames,
    /// Whether the only machine runs a command once, without faults, and its exit is the verdict.
    pub is_test: bool,
    /// The initial contents of the volumes that machines mount.
    pub volumes: Vec<Origin>,
    /// Whether a machine mounts a volume that is on the disk of another.
    pub has_shared_disk: bool,
    /// Whether some machine has Antithesis test templates.
    pub has_templates: bool,
    /// What the verdict of no run covers.
    pub notes: Vec<String>,
    pub advice: Advice,
    pub first_start: FirstStart,
    pub ready: Option<Ready>,
    pub actions: Vec<OperatorAction>,
    /// Placeholders, each with the values among which a seed chooses.
    pub settings: BTreeMap<String, Vec<Value>>,
    pub(super) known: Vec<KnownFinding>,
    /// Real files and directories that appear read-only in the working directory of every machine.
    pub copy: Vec<PathBuf>,
    /// The name of the model that the history is checked against.
    pub model: Option<String>,
    /// Whether a run must have operations or assertions, and a steady workload must resume.
    pub expects_workload: bool,
    /// The name of the isolation level of the model `list-append`.
    pub isolation: Option<String>,
    /// The initial value of every object of the model.
    pub initial_value: Option<Value>,
    pub disk_model: DiskModel,
    pub skip_faults: SkippedFaults,
    pub extra_faults: Vec<FaultKind>,
    /// The themes that consecutive seeds take.
    pub themes: Vec<Theme>,
    /// The timeouts and leases of the system, which some faults must outlast.
    pub timeouts_ms: Vec<u64>,
    /// The ids of the servers of which any majority must serve. Empty without that promise.
    pub voters: BTreeSet<u16>,
    pub phases: Phases,
    /// The processor that programs see.
    pub cpu: Cpu,
    /// When a run starts, unless its scenario has a time.
    pub start_time: Option<StartTime>,
    /// The real CPU time that a thread may use between two system calls.
    pub compute_limit_s: u16,
    /// The loops in which threads yield without first exceeding `compute_limit_s`.
    pub polling_loops: Vec<DeclaredLoop>,
    /// The limit on the real memory of all processes of a run. The same limit applies separately to
    /// its files.
    pub memory_limit_mb: u32,
    /// The budget of a run, in system calls of all machines.
    pub syscall_limit: NonZeroU64,
    /// The budget of a run, in real CPU time.
    pub cpu_limit_s: NonZeroU64,
}

/// What a verdict explains to a user whose description was not written for the simulator.
#[derive(Default)]
pub struct Advice {
    /// Whether the retry of a set-up machine is listed as an excused stop.
    pub lists_setup_retries: bool,
    /// Whether a valid run has a note if no workload has checked anything.
    pub notes_weak_checks: bool,
    /// The remedy for a server that keeps exiting with 0.
    pub on_clean_exits: Option<&'static str>,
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
pub(super) struct KnownFinding {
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

impl SystemSpec {
    /// Returns an image, which becomes an input of every run. It is loaded only once.
    pub(super) fn load_image(&mut self, name: &str) -> Result<Arc<ContainerImage>, String> {
        if !self.images.contains_key(name) {
            let image = ContainerImage::load(self.source(), self.directory(), name)?;
            self.images.insert(name.into(), Arc::new(image));
        }
        let image = self.images[name].clone();
        self.inputs
            .record_constant(format!("image:{name}"), image.digest());
        Ok(image)
    }

    /// Sets the machines and their names, and adds the operator's machine if there are actions.
    ///
    /// # Errors
    ///
    /// If two machines have the same name.
    pub(super) fn set_machines(&mut self, mut machines: Vec<MachineSpec>) -> Result<(), String> {
        if !self.actions.is_empty() {
            machines.push(MachineSpec {
                role: Role::Operator,
                mounts_system_directory: true,
                data: vec![DEFAULT_DATA.into()],
                ..MachineSpec::default()
            });
        }
        machines.sort_by_key(|it| it.role);
        self.machines = machines;
        let mut names = MachineNames::default();
        for (actor, machine) in self.actors().zip(&self.machines) {
            let name = match (&machine.name, machine.role) {
                (Some(name), _) => name,
                (None, Role::Server | Role::Client) => continue,
                (None, Role::Check) => "check",
                (None, Role::Setup) => "setup",
                (None, Role::Operator) => "operator",
            };
            if names.find_host(name).is_some() {
                return Err(format!("two machines are called `{name}`; rename one"));
            }
            names.insert(actor, name.into());
        }
        self.names = names;
        Ok(())
    }

    /// Resolves the key `voters`, once the machines are set.
    pub(super) fn set_voters(&mut self, names: Option<&[String]>) -> Result<(), String> {
        let Some(names) = names else {
            return Ok(());
        };
        if self.phases.recovery_limit_ms == 0 {
            return Err(
                "`voters` has no effect with `recovery_limit_ms = 0`; remove one of them".into(),
            );
        }
        self.voters =
            voters::resolve(names, &self.machines).map_err(|it| format!("`voters`: {it}"))?;
        Ok(())
    }

    /// Numbers the machines: `s1` and so on for the servers, and `c1` and so on for all others.
    fn actors(&self) -> impl Iterator<Item = Actor> {
        let servers = (1..).map(Actor::Server).take(self.servers().count());
        servers
            .chain((1..).map(Actor::Machine))
            .take(self.machines.len())
    }

    /// The files that the machines see.
    pub fn source(&self) -> &Source {
        &self.inputs.source
    }

    /// The directory of the system file.
    pub fn directory(&self) -> &Path {
        self.path.parent().unwrap_or(&self.path)
    }

    /// Where machines see the directory of the system file: the value of `{dir}`.
    pub fn mounted_directory(&self) -> String {
        let path = self.inputs.mounted_path(self.directory());
        path.expect("the checkout contains the system file")
            .display()
            .to_string()
    }

    pub fn servers(&self) -> impl Iterator<Item = &MachineSpec> {
        self.machines.iter().filter(|it| it.role == Role::Server)
    }

    /// True if some machine has this role.
    pub fn has(&self, role: Role) -> bool {
        self.machines.iter().any(|it| it.role == role)
    }

    /// True if a server has another server or a client with which to communicate.
    pub fn has_network(&self) -> bool {
        self.servers().count() > 1 || self.has(Role::Client)
    }

    /// The ids of the servers that faults may hit. There is at least one.
    pub fn fault_targets(&self) -> Vec<u16> {
        let servers = (1..).zip(self.servers());
        servers
            .filter_map(|(id, node)| (!node.is_exempt).then_some(id))
            .collect()
    }

    /// Returns the host name of the machine with this name or host name. An error lists the machines.
    pub fn find_host(&self, name: &str) -> Result<String, String> {
        let host = self.names.find_host(name).unwrap_or(name);
        if self.actors().any(|machine| machine.to_string() == host) {
            return Ok(host.into());
        }
        let known = Vec::from_iter(self.actors().map(|machine| self.names.label(machine)));
        Err(format!(
            "there is no machine `{name}`; use one of {}",
            known.join(", ")
        ))
    }

    pub fn has_health_commands(&self) -> bool {
        self.servers()
            .any(|server| server.health_command().is_some())
    }

    pub fn action(&self, name: &str) -> Option<&OperatorAction> {
        self.actions.iter().find(|action| action.name == name)
    }

    /// Returns the name of the first known finding that matches the failure of a run.
    pub fn known_finding(&self, verdict: &Verdict) -> Option<String> {
        let mut text = verdict.to_string();
        if let Verdict::Invalid { records, .. } = verdict {
            text.extend(records.iter().map(|record| format!(" {record}")));
        }
        let signature = verdict.signature();
        let found = self
            .known
            .iter()
            .find(|known| known.pattern.is_match(&text) || known.pattern.is_match(&signature))?;
        (*verdict != Verdict::Valid).then(|| found.name.clone())
    }

    /// True if the verdict is a violation that matches a known finding.
    pub fn is_known(&self, verdict: &Verdict) -> bool {
        matches!(verdict, Verdict::Invalid { .. }) && self.known_finding(verdict).is_some()
    }

    /// True if faults of this kind are generated.
    pub fn generates(&self, kind: FaultKind) -> bool {
        (DEFAULT_FAULTS.contains(&kind) || self.extra_faults.contains(&kind))
            && !self.skip_faults.has_kind(kind)
            && self.servers().count() >= servers_min(kind)
            && (!DATAGRAM_FAULTS.contains(&kind) || self.has_network())
            && (!CONNECTION_FAULTS.contains(&kind) || self.has_network())
            && (!PAIR_FAULTS.contains(&kind) || self.fault_targets().len() > 1)
            && (self.has(Role::Client) || kind != FaultKind::PartitionClients)
            && (kind != FaultKind::SplitWrites
                || self.servers().count() > 1
                || self.has(Role::Client))
    }

    /// True if faults of this kind are generated with this mode, which only kills have.
    pub fn generates_as(&self, kind: FaultKind, mode: Option<KillMode>) -> bool {
        self.generates(kind) && !mode.is_some_and(|it| self.skip_faults.has_mode(it))
    }

    /// False if the system lacks the faults or the servers on which the theme depends.
    pub fn suits(&self, theme: Theme) -> bool {
        theme.has_faults(|kind| self.generates(kind))
            && (theme != Theme::Outages || self.servers().count() > 1)
    }

    /// True if the warm-up waits for something that shows the servers to have started.
    pub fn starts_before_warmup(&self) -> bool {
        match self.first_start {
            FirstStart::Declared => self.ready.is_some() || self.has(Role::Setup),
            FirstStart::Protected => true,
            FirstStart::WithFaults => false,
        }
    }

    pub fn theme_of(&self, seed: u64) -> Theme {
        let themes = Vec::from_iter(self.themes.iter().filter(|theme| self.suits(**theme)));
        *themes[(seed % themes.len() as u64) as usize]
    }

    /// The size of the largest minority of the servers.
    pub fn minority(&self) -> usize {
        self.servers().count().saturating_sub(1) / 2
    }

    /// Rejects a kind of fault that would destroy more than a minority's data in this system.
    pub fn check_fault(&self, kind: FaultKind) -> Result<(), &'static str> {
        match kind {
            FaultKind::ReplaceDisk if self.has_shared_disk => Err(
                "`replace-disk` cannot replace a volume that other services have mounted; remove the fault",
            ),
            FaultKind::CorruptFiles if self.has_shared_disk => Err(
                "`corrupt-files` cannot corrupt a volume that other services have mounted; remove the fault",
            ),
            FaultKind::CorruptFiles if self.minority() == 0 => Err(
                "`corrupt-files` destroys data, so it needs three servers; add servers, or use `bit-rot`",
            ),
            _ => Ok(()),
        }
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
            _ if self.model == Some(ModelName::Log.to_string()) && self.initial_value.is_some() => {
                Err("a `log` starts empty; remove `initial_value`".into())
            }
            _ => Ok(()),
        }
    }

    /// Validates the keys of the whole system.
    pub(super) fn validate(&self) -> Result<(), String> {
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
        for kind in &self.extra_faults {
            self.check_fault(*kind)?;
        }
        self.validate_isolation()?;
        self.validate_actions()?;
        self.validate_settings()?;
        if !self.themes.iter().any(|theme| self.suits(*theme)) {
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
