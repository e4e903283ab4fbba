//! The description of one machine of a system.

use crate::spec::command::Command;
use crate::spec::container;
use crate::spec::start::{RestartPolicy, StartRules};
use crate::spec::stops::StopCause;
use crate::spec::wiring::Wiring;
use regex_lite::Regex;
use serde_json::Value;
use std::collections::BTreeMap;

/// The data directory of a machine that has no image and names none.
pub(super) const DEFAULT_DATA: &str = "/data";

/// What a machine is for. The machines of a system are in this order.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    #[default]
    Server,
    Client,
    /// Runs the final check.
    Check,
    /// Runs a command that must succeed before the clients and the faults start.
    Setup,
    /// Runs steps of operator actions, and has no command of its own.
    Operator,
}

/// One machine. Its texts may contain placeholders, because their values depend on the seed.
#[derive(Clone, Default)]
pub struct MachineSpec {
    pub role: Role,
    /// The name that the user has given to the machine.
    pub name: Option<String>,
    /// For a server or a client: whether faults spare it.
    pub is_exempt: bool,
    /// Set if an image replaces the host's files.
    pub container: Option<container::Settings>,
    /// Whether the machine sees the checkout at `/sim`.
    pub mounts_system_directory: bool,
    /// Whether `{id}`, `{host}`, `{ip}` and `{dir}` are placeholders, in addition to the settings.
    pub has_built_in_placeholders: bool,
    /// Replaces the entry point of the image.
    pub entrypoint: Option<Vec<String>>,
    pub command: Option<Command>,
    /// For a server: a command that prepares its empty disk.
    pub setup: Option<String>,
    /// For a server: a command that runs on its machine, and succeeds if the server works.
    pub health: Option<Command>,
    pub env: BTreeMap<String, String>,
    /// The contents of files, by path.
    pub files: BTreeMap<String, String>,
    /// The directories on the simulated disk. Relative paths of files refer to the first.
    pub data: Vec<String>,
    /// A real directory in which the commands start. The machine's writes to it stay in memory.
    pub directory: Option<String>,
    /// For a server: a regular expression for the line that it prints when it becomes the leader.
    pub leader: Option<String>,
    /// For a server: what replaces the default of [`Self::stop_causes`].
    pub stops_after: Option<Vec<StopCause>>,
    /// For a client: whether it must exit before the check starts.
    pub wait: bool,
    pub start: StartRules,
    pub wiring: Wiring,
}

impl MachineSpec {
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

    pub fn working_directory(&self) -> &str {
        self.directory.as_ref().unwrap_or(&self.data[0])
    }

    pub fn has_restart_policy(&self) -> bool {
        self.start.restart != RestartPolicy::No
    }

    /// The reasons for which a server may stop without a request.
    pub fn stop_causes(&self) -> &[StopCause] {
        match &self.stops_after {
            Some(causes) => causes,
            None if self.has_restart_policy() => {
                &[StopCause::DiskError, StopCause::ConnectionFailure]
            }
            None => &[StopCause::DiskError],
        }
    }

    pub fn leader_pattern(&self) -> Result<Option<Regex>, regex_lite::Error> {
        self.leader.as_deref().map(Regex::new).transpose()
    }

    /// Replaces the placeholders in all texts.
    pub fn expand(&self, values: &[(String, String)]) -> MachineSpec {
        let expand = |text: &String| expand(text, values);
        let expand_all = |map: &BTreeMap<String, String>| {
            map.iter()
                .map(|(key, value)| (expand(key), expand(value)))
                .collect()
        };
        MachineSpec {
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
