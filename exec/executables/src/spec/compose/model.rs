//! The parts of Compose's normalised output that the simulator implements.
//!
//! Every struct collects its other keys, so that [`super::keys`] can list or reject each of them.

use crate::spec::stops::{StopCause, reject_allow_panics};
use crate::spec::wiring::Condition;
use serde::Deserialize;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;

pub(super) type Others = Map<String, Value>;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct File {
    pub(super) name: String,
    /// Each is parsed as a [`Service`] on its own, so that an error can name it.
    pub(super) services: BTreeMap<String, Value>,
    pub(super) networks: BTreeMap<String, Network>,
    pub(super) volumes: BTreeMap<String, Volume>,
    pub(super) secrets: BTreeMap<String, Secret>,
    pub(super) configs: BTreeMap<String, Secret>,
    #[serde(rename = "x-sim")]
    pub(super) extension: Value,
    #[serde(rename = "x-sim-variables")]
    pub(super) variables: BTreeMap<String, String>,
    #[serde(flatten)]
    pub(super) others: Others,
}

/// The top-level `x-sim`.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Extension {
    pub(super) servers: Vec<String>,
    pub(super) clients: Vec<String>,
    pub(super) setup: Vec<String>,
    pub(super) check: Option<String>,
    pub(super) all_faults: bool,
    pub(super) first_start_faults: bool,
    pub(super) services: BTreeMap<String, ServiceExtension>,
    /// Top-level keys of a system file.
    #[serde(flatten)]
    pub(super) system: Others,
}

/// The keys of a system file's sections for which Compose has no equivalent.
#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ServiceExtension {
    pub(super) faults: Option<bool>,
    pub(super) leader: Option<String>,
    pub(super) stops_after: Option<Vec<StopCause>>,
    #[serde(rename = "allow_panics", deserialize_with = "reject_allow_panics")]
    _allow_panics: (),
    pub(super) wait: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Service {
    pub(super) image: Option<String>,
    pub(super) build: Option<Value>,
    pub(super) platform: Option<String>,
    pub(super) entrypoint: Option<Vec<String>>,
    pub(super) command: Option<Vec<String>>,
    /// A variable without a value was not set when Compose ran.
    pub(super) environment: BTreeMap<String, Option<String>>,
    pub(super) user: Option<String>,
    pub(super) working_dir: Option<String>,
    pub(super) init: bool,
    pub(super) read_only: bool,
    pub(super) ipc: Option<String>,
    pub(super) cap_add: Vec<String>,
    pub(super) security_opt: Vec<String>,
    pub(super) stop_signal: Option<String>,
    pub(super) stop_grace_period: Option<String>,
    pub(super) restart: Option<String>,
    /// Each is a number, or a text such as `53/udp`.
    pub(super) expose: Vec<Value>,
    pub(super) healthcheck: Healthcheck,
    pub(super) depends_on: BTreeMap<String, DependsOn>,
    pub(super) hostname: Option<String>,
    pub(super) container_name: Option<String>,
    pub(super) networks: BTreeMap<String, Option<Endpoint>>,
    /// Each is `SERVICE` or `SERVICE:ALIAS`.
    pub(super) links: Vec<String>,
    /// Each is `NAME=ADDRESS`, or `NAME:ADDRESS` in older versions.
    pub(super) extra_hosts: Vec<String>,
    pub(super) volumes: Vec<ServiceVolume>,
    /// Each is `PATH` or `PATH:OPTIONS`.
    pub(super) tmpfs: Vec<String>,
    pub(super) secrets: Vec<ServiceSecret>,
    pub(super) configs: Vec<ServiceSecret>,
    pub(super) scale: Option<usize>,
    pub(super) deploy: Deploy,
    pub(super) labels: BTreeMap<String, String>,
    #[serde(flatten)]
    pub(super) others: Others,
}

impl Service {
    pub(super) fn replicas(&self) -> usize {
        self.deploy.replicas.or(self.scale).unwrap_or(1)
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Healthcheck {
    pub(super) test: Option<Vec<String>>,
    pub(super) disable: bool,
    pub(super) start_period: Option<String>,
    pub(super) interval: Option<String>,
    pub(super) retries: Option<u32>,
    #[serde(flatten)]
    pub(super) others: Others,
}

#[derive(Deserialize)]
pub(super) struct DependsOn {
    pub(super) condition: Condition,
    pub(super) required: Option<bool>,
    #[serde(flatten)]
    pub(super) others: Others,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Deploy {
    pub(super) replicas: Option<usize>,
    pub(super) mode: Option<String>,
    pub(super) restart_policy: Option<DeployRestart>,
    #[serde(flatten)]
    pub(super) others: Others,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct DeployRestart {
    pub(super) condition: Option<String>,
    pub(super) max_attempts: u64,
    #[serde(flatten)]
    pub(super) others: Others,
}

/// A service's connection to one network.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Endpoint {
    pub(super) aliases: Vec<String>,
    pub(super) ipv4_address: Option<Ipv4Addr>,
    #[serde(flatten)]
    pub(super) others: Others,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Network {
    pub(super) driver: Option<String>,
    pub(super) ipam: Ipam,
    #[serde(flatten)]
    pub(super) others: Others,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Ipam {
    pub(super) config: Vec<Pool>,
    #[serde(flatten)]
    pub(super) others: Others,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Pool {
    pub(super) subnet: Option<String>,
    pub(super) ip_range: Option<String>,
    #[serde(flatten)]
    pub(super) others: Others,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Volume {
    pub(super) name: Option<String>,
    pub(super) external: Value,
    pub(super) driver: Option<String>,
    #[serde(flatten)]
    pub(super) others: Others,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ServiceVolume {
    #[serde(rename = "type")]
    pub(super) kind: String,
    /// `None` for an anonymous volume or a tmpfs.
    pub(super) source: Option<String>,
    pub(super) target: String,
    pub(super) read_only: bool,
    /// Present if the short syntax was used.
    pub(super) bind: Option<BindOptions>,
    pub(super) volume: VolumeOptions,
    pub(super) tmpfs: TmpfsOptions,
    #[serde(flatten)]
    pub(super) others: Others,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct BindOptions {
    pub(super) create_host_path: Option<bool>,
    #[serde(flatten)]
    pub(super) others: Others,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct VolumeOptions {
    pub(super) nocopy: bool,
    #[serde(flatten)]
    pub(super) others: Others,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct TmpfsOptions {
    pub(super) mode: Option<Mode>,
    #[serde(flatten)]
    pub(super) others: Others,
}

/// A secret or a config.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Secret {
    pub(super) file: Option<PathBuf>,
    pub(super) environment: Option<String>,
    pub(super) content: Option<String>,
    #[serde(flatten)]
    pub(super) others: Others,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ServiceSecret {
    pub(super) source: String,
    pub(super) target: Option<String>,
    pub(super) uid: Option<String>,
    pub(super) gid: Option<String>,
    pub(super) mode: Option<Mode>,
    #[serde(flatten)]
    pub(super) others: Others,
}

/// Permission bits, whose form depends on the version of Compose.
#[derive(Deserialize)]
#[serde(untagged)]
pub(super) enum Mode {
    Number(u32),
    Octal(String),
}

impl Mode {
    pub(super) fn bits(&self) -> Result<u32, String> {
        match self {
            Mode::Number(bits) => Ok(*bits),
            Mode::Octal(text) => u32::from_str_radix(text.trim_start_matches("0o"), 8)
                .map_err(|_| format!("`{text}` is not an octal mode")),
        }
    }
}

/// Splits an entry of `tmpfs` into its path, and the names and values of its options.
pub(super) fn split_tmpfs(entry: &str) -> (&str, impl Iterator<Item = (&str, &str)>) {
    let (target, options) = entry.split_once(':').unwrap_or((entry, ""));
    let options = options.split(',').filter(|it| !it.is_empty());
    (
        target,
        options.map(|it| it.split_once('=').unwrap_or((it, ""))),
    )
}

/// The value in `extra_hosts` that stands for the real machine.
pub(super) const HOST_GATEWAY: &str = "host-gateway";

/// Parses an entry of `extra_hosts`. Returns `None` unless it has an IPv4 address.
pub(super) fn parse_extra_host(entry: &str) -> Option<(Ipv4Addr, String)> {
    /// The host's address in Docker's default bridge.
    const GATEWAY: Ipv4Addr = Ipv4Addr::new(172, 17, 0, 1);
    match entry.split_once(['=', ':'])? {
        (name, HOST_GATEWAY) => Some((GATEWAY, name.into())),
        (name, address) => Some((address.parse().ok()?, name.into())),
    }
}
