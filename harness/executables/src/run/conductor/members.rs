//! The machines of a run: their creation, and what the conductor knows about their commands.

use super::health::Probe;
use super::output::Output;
use crate::run::scenario::{Settings, faults_end_ms};
use crate::run::setup::Entry;
use crate::spec::container::SYSTEM_DIRECTORY;
use crate::spec::image::{ASSERTIONS, Image, SDK_OUTPUT};
use crate::spec::machine::{MachineSpec, Role, setting_text};
use crate::spec::system::SystemSpec;
use crate::spec::wiring::HostNames;
use gamekeeper_linux::kernel::Shared;
use gamekeeper_linux::machine::Machine;
use gamekeeper_reports::rundir::{Citation, Evidence, Source};
use gamekeeper_runner::scenario::Scenario;
use gamekeeper_runtime::Runtime;
use gamekeeper_world::{SimRuntime, lock};
use regex_lite::Regex;
use std::collections::{BTreeMap, VecDeque};
use std::future::pending;
use std::net::Ipv4Addr;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::task::Waker;

/// The delay between the start of a machine and the start of its command, so that a fault at time
/// zero precedes the command.
const BOOT_MS: u64 = 2;
const FAULTS_END: &str = "SIM_FAULTS_END_MS";
/// Where the final check finds the history.
pub(super) const HISTORY: &str = "/run/history.jsonl";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    Server(u16),
    Client,
    Check,
    Setup,
    Operator,
}

/// Whether a machine runs its command when it is up.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Service {
    Enabled,
    /// An operator action has sent `SIGTERM`.
    Stopping,
    Stopped,
}

/// A machine, with what the conductor knows about its command.
pub(super) struct Member {
    pub(super) machine: Rc<Machine>,
    pub(super) part: Part,
    pub(super) node: MachineSpec,
    pub(super) env: Vec<String>,
    pub(super) placeholders: Vec<(String, String)>,
    pub(super) service: Service,
    pub(super) leader_pattern: Option<Regex>,
    pub(super) started_ns: u64,
    /// Whether the command has ended since it was last started.
    pub(super) has_ended: bool,
    /// The number of consecutive unexpected exits, which is used to detect a crash loop.
    pub(super) exits: u32,
    /// How long the command had been running at its latest unexpected exit.
    pub(super) failed_after_ns: u64,
    /// The latest process that was killed by a signal since the start, with that signal.
    pub(super) signalled: Option<(Evidence, i32)>,
    /// Whether a panic has been excused since the start.
    pub(super) has_panicked: bool,
    pub(super) output: Output,
    pub(super) probe: Probe,
    /// The shared result of the set-up, until the first start.
    pub(super) prepared: Option<Arc<Entry>>,
}

impl Member {
    /// The set-up command, until it has completed on the machine's disk.
    pub(super) fn pending_setup(&self) -> Option<&str> {
        self.node
            .setup
            .as_deref()
            .filter(|_| !self.machine.is_set_up.get())
    }

    /// The environment of the main job. That of a set-up omits what depends on the seed.
    pub(super) fn main_env(&self) -> Vec<String> {
        let mut env = self.env.clone();
        if self.pending_setup().is_some() {
            env.retain(|entry| entry.split('=').next() != Some(FAULTS_END));
        }
        env
    }

    /// True if the nemesis or the operator has sent `SIGTERM`.
    pub(super) fn is_terminating(&self) -> bool {
        self.machine.is_terminating() || self.service == Service::Stopping
    }

    pub(super) fn has_bit_rot(&self) -> bool {
        self.machine.disk().has_bit_rot.get()
    }

    /// Why the server may panic now, if it may.
    pub(super) fn excuse(&self) -> Option<&'static str> {
        if self.machine.diagnostics().has_seen_disk_fault {
            Some("after a disk fault")
        } else if self.has_bit_rot() {
            Some("after bit rot")
        } else {
            self.node.allow_panics.then_some("with `allow_panics`")
        }
    }

    /// Cites what happens on this machine at `time`.
    pub(super) fn cite(&self, time: u64, what: impl Into<Evidence>) -> Evidence {
        let label = self.machine.label();
        let source = Source::of_host(&self.machine.name);
        Evidence {
            machine: (label != self.machine.name).then(|| label.into()),
            cites: source.map(|source| Citation { time, source }),
            ..what.into()
        }
    }
}

/// The machines that have been powered on and wait for a kernel.
#[derive(Default)]
pub(super) struct Booted {
    pub(super) runtimes: VecDeque<SimRuntime>,
    pub(super) conductor: Option<Waker>,
}

/// The place of a machine in the run and in the network.
struct Place<'a> {
    part: Part,
    /// Servers and other machines are numbered separately.
    id: u8,
    /// The host name, such as `s1`.
    name: String,
    /// The name that the system file gives the machine.
    alias: Option<&'a str>,
    ip: Ipv4Addr,
    node: &'a MachineSpec,
}

impl Place<'_> {
    /// Returns the machine's line in the format of `/etc/hosts`.
    fn record(&self, all: &[Place]) -> String {
        let aliases = &self.node.wiring.aliases;
        // A service may be called `s2` without being the second server.
        let is_taken = all
            .iter()
            .any(|it| it.node.wiring.aliases.contains(&self.name));
        let mut names = Vec::from_iter(aliases.iter().map(String::as_str));
        names.extend((!is_taken).then_some(self.name.as_str()));
        names.extend(self.alias.filter(|_| aliases.is_empty()));
        format!("{} {}\n", self.ip, names.join(" "))
    }

    fn host_names(&self, all: &[Place]) -> HostNames {
        const LOCALHOST: &str = "127.0.0.1 localhost\n";
        let records = String::from_iter(all.iter().map(|it| it.record(all)));
        let dns_records = format!("{LOCALHOST}{records}");
        let Some(hostname) = self.node.wiring.hostname.clone() else {
            return HostNames {
                hostname: self.name.clone(),
                hosts_file: dns_records.clone(),
                dns_records,
            };
        };
        // As in Docker, other services resolve through DNS, which spreads the load over replicas.
        let own = (self.ip, hostname.clone());
        let entries = self.node.wiring.extra_hosts.iter().chain([&own]);
        let lines = String::from_iter(entries.map(|(ip, name)| format!("{ip} {name}\n")));
        HostNames {
            hostname,
            hosts_file: format!("{LOCALHOST}{lines}"),
            dns_records,
        }
    }
}

/// Places `s1` at 10.0.0.1 and so on, then `c1` at 10.0.1.1 and so on, unless a machine has an
/// address. The last client machines run the final check, the set-up and the operator's commands.
fn place_machines<'a>(config: &'a SystemSpec) -> Vec<Place<'a>> {
    let servers = (1..).zip(config.servers());
    let servers = servers.map(|(id, node)| (id, (Part::Server(u16::from(id)), node)));
    let others = config.machines.iter().filter_map(|node| match node.role {
        Role::Server => None,
        Role::Client => Some((Part::Client, node)),
        Role::Check => Some((Part::Check, node)),
        Role::Setup => Some((Part::Setup, node)),
        Role::Operator => Some((Part::Operator, node)),
    });
    let place = |(id, (part, node)): (u8, (Part, &'a MachineSpec))| {
        let (name, ip) = match part {
            Part::Server(_) => (format!("s{id}"), Ipv4Addr::new(10, 0, 0, id)),
            _ => (format!("c{id}"), Ipv4Addr::new(10, 0, 1, id)),
        };
        Place {
            part,
            id,
            // Roles such as `check` are only for reports.
            alias: node.name.as_ref().and(config.names.get(&name)),
            name,
            ip: node.wiring.address.unwrap_or(ip),
            node,
        }
    };
    servers.chain((1..).zip(others)).map(place).collect()
}

/// Creates the machines, ordered by host id.
pub(super) fn create_members(
    config: &SystemSpec,
    scenario: &Scenario<Settings>,
    shared: &Rc<Shared>,
    booted: &Arc<Mutex<Booted>>,
) -> Vec<Member> {
    let all = place_machines(config);
    let create = |place: &Place| {
        let Place {
            part, id, ip, node, ..
        } = *place;
        let name = &place.name;
        let placeholders = placeholders(config, &scenario.settings, node, name, ip);
        let mut node = if node.has_built_in_placeholders {
            node.expand(&placeholders)
        } else {
            node.expand(&placeholders[..scenario.settings.values.len()])
        };
        if let Some(alias) = place.alias {
            node.env.entry("SIM_NAME".into()).or_insert(alias.into());
        }
        let booted = booted.clone();
        let host = shared.world.host(name, ip.into(), move |runtime| {
            boot(runtime, booted.clone())
        });
        Member {
            machine: Machine::new(
                shared,
                name,
                config.names.get(name).unwrap_or(name),
                ip,
                host,
                Image::new(config, &node, place.host_names(&all)),
            ),
            part,
            env: environment(scenario, id, name, part, &node),
            leader_pattern: node.leader_pattern().ok().flatten(),
            node,
            placeholders,
            service: if part == Part::Operator {
                Service::Stopped
            } else {
                Service::Enabled
            },
            started_ns: 0,
            has_ended: false,
            exits: 0,
            failed_after_ns: 0,
            signalled: None,
            has_panicked: false,
            output: Output::default(),
            probe: Probe::default(),
            prepared: None,
        }
    };
    all.iter().map(create).collect()
}

/// The values of the placeholders on one machine.
pub fn placeholders(
    config: &SystemSpec,
    settings: &Settings,
    node: &MachineSpec,
    host: &str,
    ip: Ipv4Addr,
) -> Vec<(String, String)> {
    let [.., id] = ip.octets();
    let directory = match node.container {
        Some(_) => SYSTEM_DIRECTORY.into(),
        None => config.directory().display().to_string(),
    };
    let built_in = [
        ("id", id.to_string()),
        ("host", host.into()),
        ("ip", ip.to_string()),
        ("dir", directory),
    ];
    // The settings come first, because their values may contain the other placeholders.
    (settings.values.iter())
        .map(|(name, value)| (name.clone(), setting_text(value)))
        .chain(built_in.map(|(name, value)| (name.into(), value)))
        .collect()
}

/// The main task of a host, which only hands its runtime to the conductor.
async fn boot(runtime: SimRuntime, booted: Arc<Mutex<Booted>>) {
    runtime
        .sleep_until(runtime.now().mono.plus_ms(BOOT_MS))
        .await;
    {
        let mut booted = lock(&booted);
        booted.runtimes.push_back(runtime);
        booted.conductor.iter().for_each(Waker::wake_by_ref);
    }
    pending().await
}

/// The environment of a command. Nothing is inherited from the simulator.
fn environment(
    scenario: &Scenario<Settings>,
    id: u8,
    name: &str,
    part: Part,
    node: &MachineSpec,
) -> Vec<String> {
    let servers: Vec<String> = (1..=scenario.cluster.voters)
        .map(|id| format!("s{id}"))
        .collect();
    let defaults = [
        (
            "PATH",
            "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
        ),
        ("HOME", "/tmp"),
        ("USER", "sim"),
        ("LANG", "C.UTF-8"),
        ("PYTHONUNBUFFERED", "1"),
        ("PYTHONDONTWRITEBYTECODE", "1"),
        // Hides `rdrand` and `rdseed` from OpenSSL and its forks.
        ("OPENSSL_ia32cap", "~0x4000000000000000:~0x40000"),
        ("SIM_ID", &id.to_string()),
        ("SIM_HOST", name),
        ("SIM_SERVERS", &servers.join(",")),
        (FAULTS_END, &faults_end_ms(scenario).to_string()),
    ];
    let mut env = BTreeMap::from(defaults);
    if let Some(container) = &node.container {
        env.remove("USER");
        env.remove("LANG");
        env.insert("HOME", &container.home);
        env.insert("HOSTNAME", node.wiring.hostname.as_deref().unwrap_or(name));
        let is_kept =
            |(name, _): &(&str, &str)| !container.unset_variables.iter().any(|it| it == name);
        env.extend(container.image.env().filter(is_kept));
    }
    // An image's values for these would send its assertions to a file that is never checked.
    env.insert("ANTITHESIS_OUTPUT_DIR", SDK_OUTPUT);
    env.insert("ANTITHESIS_SDK_LOCAL_OUTPUT", ASSERTIONS);
    env.extend((part == Part::Check).then_some(("SIM_HISTORY", HISTORY)));
    env.extend(
        node.env
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str())),
    );
    env.iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect()
}
