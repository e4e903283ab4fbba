//! What the configuration of an image says about its processes.

use super::{ContainerImage, Result};
use crate::spec::command::Command;
use gamekeeper_io::time::NS_PER_S;
use gamekeeper_linux::disk::Owner;
use gamekeeper_linux::kernel::Container;
use gamekeeper_linux::source::FileKind;
use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};
use std::io::Read;
use std::sync::Arc;

/// The real-time signals, as glibc and Docker number them.
const SIGRTMIN: i32 = 34;
const SIGRTMAX: i32 = 64;
/// The default of `docker stop`.
const STOP_GRACE_NS: u64 = 10 * NS_PER_S;

/// The object `config` of an image. An unset value is missing, `null` or empty.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Defaults {
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    env: Option<Vec<String>>,
    user: Option<String>,
    working_dir: Option<String>,
    stop_signal: Option<String>,
    healthcheck: Option<Healthcheck>,
    shell: Option<Vec<String>>,
    exposed_ports: Option<serde_json::Map<String, serde_json::Value>>,
    volumes: Option<serde_json::Map<String, serde_json::Value>>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Healthcheck {
    test: Option<Vec<String>>,
    #[serde(flatten)]
    timing: HealthTiming,
}

/// The options of an image's `HEALTHCHECK` that say how long a start may take.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct HealthTiming {
    #[serde(rename = "StartPeriod")]
    pub start_period_ns: Option<u64>,
    #[serde(rename = "Interval")]
    pub interval_ns: Option<u64>,
    #[serde(rename = "Retries")]
    pub retries: Option<u32>,
}

/// An image, and how one machine runs it.
#[derive(Clone)]
pub struct Settings {
    pub image: Arc<ContainerImage>,
    pub process: Container,
    pub home: String,
    /// Whether processes can write only to mounts.
    pub is_read_only: bool,
    /// The variables of the image that the machine does not have.
    pub unset_variables: Vec<String>,
    /// How long after its stop signal the machine is killed.
    pub stop_grace_ns: u64,
}

impl Settings {
    /// `user` has the form `USER[:GROUP]`, with names or numbers, and overrides that of the image.
    pub fn new(image: Arc<ContainerImage>, user: Option<&str>) -> Result<Settings> {
        let defaults = &image.unpacked.defaults;
        let wanted = user.or(defaults.user.as_deref()).unwrap_or_default();
        let (user, group) = wanted.split_once(':').unwrap_or((wanted, ""));
        let user = if user.is_empty() { "0" } else { user };
        let accounts = image.read_table("/etc/passwd")?;
        let all_groups = image.read_table("/etc/group")?;
        let (user, account) = accounts.find(user)?;
        let mut groups = Vec::new();
        let group = match account {
            _ if !group.is_empty() => all_groups.find(group)?.0,
            None => 0,
            Some(account) => {
                let own = all_groups
                    .rows
                    .iter()
                    .filter(|row| row.groups.split(',').any(|it| it == account.name));
                groups.extend(own.map(|row| row.id));
                account.groups.parse().unwrap_or(0)
            }
        };
        groups.push(group);
        groups.sort_unstable();
        groups.dedup();
        let home = account.and_then(|it| it.home.clone()).unwrap_or("/".into());
        let signal = defaults.stop_signal.as_deref().unwrap_or_default();
        let stop_signal = parse_signal(signal)
            .ok_or_else(|| format!("`{signal}` is not a signal; correct the image's STOPSIGNAL"))?;
        Ok(Settings {
            image,
            process: Container {
                owner: Owner { user, group },
                groups,
                stop_signal,
                has_init: false,
                has_open_input: false,
            },
            home,
            is_read_only: false,
            unset_variables: Vec::new(),
            stop_grace_ns: STOP_GRACE_NS,
        })
    }
}

/// Parses the name or the number of a signal.
pub fn parse_signal(text: &str) -> Option<i32> {
    let text = text.to_ascii_uppercase();
    let number = match text.trim_start_matches("SIG") {
        "" => libc::SIGTERM,
        "RTMIN" => SIGRTMIN,
        "RTMAX" => SIGRTMAX,
        name if let Some(offset) = name.strip_prefix("RTMIN") => {
            SIGRTMIN.checked_add(offset.parse().ok()?)?
        }
        name if let Some(offset) = name.strip_prefix("RTMAX") => {
            SIGRTMAX.checked_add(offset.parse().ok()?)?
        }
        name if let Ok(number) = name.parse() => number,
        name => format!("SIG{name}").parse::<Signal>().ok()? as i32,
    };
    (1..=SIGRTMAX).contains(&number).then_some(number)
}

/// `/etc/passwd` or `/etc/group`.
struct Table {
    path: &'static str,
    rows: Vec<Row>,
}

struct Row {
    name: String,
    id: u32,
    /// The primary group of a user, or the members of a group.
    groups: String,
    home: Option<String>,
}

impl Row {
    fn parse(line: &str) -> Option<Row> {
        let mut fields = line.split(':');
        Some(Row {
            name: fields.next()?.into(),
            id: fields.nth(1)?.parse().ok()?,
            groups: fields.next().unwrap_or_default().into(),
            home: fields.nth(1).map(String::from),
        })
    }
}

impl Table {
    /// Returns the id and the row for a name or a number. A number needs no row.
    fn find(&self, name: &str) -> Result<(u32, Option<&Row>)> {
        let number = name.parse().ok();
        let row = self
            .rows
            .iter()
            .find(|it| number.map_or(it.name == name, |id| it.id == id));
        let id = number.or(row.map(|it| it.id)).ok_or_else(|| {
            format!(
                "`{name}` is not in the image's {}; set `user` to numbers, such as \"0:0\"",
                self.path
            )
        })?;
        Ok((id, row))
    }
}

impl ContainerImage {
    fn read_table(&self, path: &'static str) -> Result<Table> {
        let mut bytes = Vec::new();
        if let Some(FileKind::Regular { hash, .. }) = self.files().find(path).map(|it| &it.kind) {
            self.open(hash)?
                .read_to_end(&mut bytes)
                .map_err(|error| self.rootfs.store.describe(&error))?;
        }
        let rows = String::from_utf8_lossy(&bytes)
            .lines()
            .filter_map(Row::parse)
            .collect();
        Ok(Table { path, rows })
    }

    pub fn has_file(&self, path: &str) -> bool {
        self.files().find(path).is_some()
    }

    /// Returns the main command. As in Docker, another entry point discards the image's `CMD`.
    pub fn command(&self, entrypoint: Option<&[String]>, args: Option<&[String]>) -> Command {
        let defaults = &self.unpacked.defaults;
        let args = args.or(defaults.cmd.as_deref().filter(|_| entrypoint.is_none()));
        let entrypoint = entrypoint
            .or(defaults.entrypoint.as_deref())
            .filter(|it| *it != [""]);
        Command::Exec([entrypoint.unwrap_or_default(), args.unwrap_or_default()].concat())
    }

    pub fn health_command(&self) -> Option<Command> {
        let healthcheck = self.unpacked.defaults.healthcheck.as_ref()?;
        self.parse_health_test(healthcheck.test.as_ref()?)
    }

    pub fn health_timing(&self) -> HealthTiming {
        let healthcheck = self.unpacked.defaults.healthcheck.as_ref();
        healthcheck.map(|it| it.timing).unwrap_or_default()
    }

    /// The arguments of `EXPOSE`, such as `5432/tcp`.
    pub fn exposed_ports(&self) -> impl Iterator<Item = &String> {
        self.unpacked
            .defaults
            .exposed_ports
            .iter()
            .flat_map(|it| it.keys())
    }

    /// Converts Docker's form of a health check, such as `["CMD", "true"]`.
    pub fn parse_health_test(&self, test: &[String]) -> Option<Command> {
        let (form, words) = test.split_first()?;
        match (form.as_str(), self.unpacked.defaults.shell.as_deref()) {
            ("CMD", _) => Some(Command::Exec(words.into())),
            ("CMD-SHELL", Some(shell @ [_, ..])) => Some(Command::Exec([shell, words].concat())),
            ("CMD-SHELL", _) => Some(Command::Shell(words.join(" "))),
            _ => None,
        }
    }

    /// The names and values of the environment variables.
    pub fn env(&self) -> impl Iterator<Item = (&str, &str)> {
        self.unpacked
            .defaults
            .env
            .iter()
            .flatten()
            .filter_map(|it| it.split_once('='))
    }

    /// The working directory and then the volumes, as absolute paths.
    pub fn directories(&self) -> impl Iterator<Item = String> {
        let defaults = &self.unpacked.defaults;
        let volumes = defaults
            .volumes
            .iter()
            .flatten()
            .map(|(path, _)| path.as_str());
        [defaults.working_dir.as_deref().unwrap_or_default()]
            .into_iter()
            .chain(volumes)
            .map(|path| format!("/{}", path.trim_start_matches('/')))
    }
}
