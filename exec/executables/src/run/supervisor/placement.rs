//! Creates the machines of a run, with their addresses, names and environments.

use super::member::{Member, Service};
use crate::run::engine::Engine;
use crate::run::output::Transcript;
use crate::run::scenario::{Settings, faults_end_ms, may_plan_long_outage};
use crate::spec::image::{ASSERTIONS, Image, SDK_OUTPUT};
use crate::spec::machine::{MachineSpec, Role, setting_text};
use crate::spec::start::FirstStart;
use crate::spec::system::SystemSpec;
use crate::spec::wiring::HostNames;
use gamekeeper_runner::scenario::Scenario;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::rc::Weak;

pub(super) const FAULTS_END: &str = "SIM_FAULTS_END_MS";
/// Where the final check finds the history.
pub(super) const HISTORY: &str = "/run/history.jsonl";

/// The place of a machine in the network.
struct Place<'a> {
    /// Servers and other machines are numbered separately.
    id: u8,
    /// The host name, such as `s1`.
    name: String,
    ip: Ipv4Addr,
    spec: &'a MachineSpec,
}

impl Place<'_> {
    /// Returns the machine's line in the format of `/etc/hosts`.
    fn record(&self, all: &[Place]) -> String {
        let aliases = &self.spec.wiring.aliases;
        // A service may be called `s2` without being the second server.
        let is_taken = all
            .iter()
            .any(|it| it.spec.wiring.aliases.contains(&self.name));
        let mut names = Vec::from_iter(aliases.iter().map(String::as_str));
        names.extend((!is_taken).then_some(self.name.as_str()));
        names.extend(self.spec.name.as_deref().filter(|_| aliases.is_empty()));
        format!("{} {}\n", self.ip, names.join(" "))
    }

    fn host_names(&self, all: &[Place]) -> HostNames {
        const LOCALHOST: &str = "127.0.0.1 localhost\n::1 localhost ip6-localhost ip6-loopback\n";
        let records = String::from_iter(all.iter().map(|it| it.record(all)));
        let dns_records = format!("{LOCALHOST}{records}");
        let Some(hostname) = self.spec.wiring.hostname.clone() else {
            return HostNames {
                hostname: self.name.clone(),
                hosts_file: dns_records.clone(),
                dns_records,
            };
        };
        // As in Docker, other services resolve through DNS, which spreads the load over replicas.
        let own = (self.ip, hostname.clone());
        let entries = self.spec.wiring.extra_hosts.iter().chain([&own]);
        let lines = String::from_iter(entries.map(|(ip, name)| format!("{ip} {name}\n")));
        HostNames {
            hostname,
            hosts_file: format!("{LOCALHOST}{lines}"),
            dns_records,
        }
    }
}

/// Places `s1` at 10.0.0.1 and so on, then `c1` at 10.0.1.1 and so on, unless a machine has an
/// address.
fn place_machines(system: &SystemSpec) -> Vec<Place<'_>> {
    let (servers, others) = system.machines.split_at(system.servers().count());
    let places = (1..)
        .zip(servers)
        .chain((1..).zip(others))
        .map(|(id, spec)| {
            let (name, ip) = match spec.role {
                Role::Server => (format!("s{id}"), Ipv4Addr::new(10, 0, 0, id)),
                _ => (format!("c{id}"), Ipv4Addr::new(10, 0, 1, id)),
            };
            Place {
                id,
                name,
                ip: spec.wiring.address.unwrap_or(ip),
                spec,
            }
        });
    places.collect()
}

/// Adds the machines of a system to the engine.
pub(super) fn create_members(
    system: &SystemSpec,
    scenario: &Scenario<Settings>,
    engine: &mut Engine,
) -> Vec<Member> {
    let all = place_machines(system);
    let create = |(index, place): (usize, &Place)| {
        let Place {
            id,
            ref name,
            ip,
            spec,
        } = *place;
        let placeholders = placeholders(system, &scenario.settings, name, ip);
        let mut spec = if spec.has_built_in_placeholders {
            spec.expand(&placeholders)
        } else {
            spec.expand(&placeholders[..scenario.settings.values.len()])
        };
        if let Some(alias) = spec.name.clone() {
            spec.env.entry("SIM_NAME".into()).or_insert(alias);
        }
        let image = Image::new(system, &spec, place.host_names(&all));
        Member {
            index,
            machine: engine.add_machine(name, ip, image),
            env: environment(system, scenario, id, name, &spec),
            leader_pattern: spec.leader_pattern().ok().flatten(),
            service: if spec.role == Role::Operator {
                Service::Stopped
            } else {
                Service::Enabled
            },
            restart_policy: (system.first_start != FirstStart::Declared)
                .then_some(spec.start.restart),
            may_be_job: spec.start.may_be_job,
            spec,
            placeholders,
            started_ns: 0,
            launched_ns: 0,
            is_in_first_start: true,
            has_recycled: false,
            has_ended: false,
            is_abandoned: false,
            has_exited_cleanly: false,
            exits: 0,
            failed_after_ns: 0,
            output: Transcript::default(),
            set_up_disk: Weak::new(),
            prepared: None,
        }
    };
    all.iter().enumerate().map(create).collect()
}

/// The values of the placeholders on one machine.
pub fn placeholders(
    spec: &SystemSpec,
    settings: &Settings,
    host: &str,
    ip: Ipv4Addr,
) -> Vec<(String, String)> {
    let [.., id] = ip.octets();
    let built_in = [
        ("id", id.to_string()),
        ("host", host.into()),
        ("ip", ip.to_string()),
        ("dir", spec.mounted_directory()),
    ];
    // The settings come first, because their values may contain the other placeholders.
    settings
        .values
        .iter()
        .map(|(name, value)| (name.clone(), setting_text(value)))
        .chain(built_in.map(|(name, value)| (name.into(), value)))
        .collect()
}

/// The environment of a command. Nothing is inherited from the simulator.
fn environment(
    system: &SystemSpec,
    scenario: &Scenario<Settings>,
    id: u8,
    name: &str,
    machine: &MachineSpec,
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
    if let Some(container) = &machine.container {
        env.remove("USER");
        env.remove("LANG");
        env.insert("HOME", &container.home);
        env.insert(
            "HOSTNAME",
            machine.wiring.hostname.as_deref().unwrap_or(name),
        );
        let is_kept =
            |(name, _): &(&str, &str)| !container.unset_variables.iter().any(|it| it == name);
        env.extend(container.image.env().filter(is_kept));
    }
    // An image's values for these would send its assertions to a file that is never checked.
    env.insert("ANTITHESIS_OUTPUT_DIR", SDK_OUTPUT);
    env.insert("ANTITHESIS_SDK_LOCAL_OUTPUT", ASSERTIONS);
    let checks_failover =
        scenario.settings.minority_outage.is_planned() || may_plan_long_outage(scenario, system);
    if checks_failover && machine.role == Role::Client {
        env.insert("SIM_CHECKS_FAILOVER", "1");
    }
    env.extend((machine.role == Role::Check).then_some(("SIM_HISTORY", HISTORY)));
    env.extend(
        machine
            .env
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str())),
    );
    env.iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect()
}
