//! Translates the keys of a service that concern its processes.

use super::keys::Unused;
use super::{Result, Service};
use crate::spec::command::Command;
use crate::spec::container::{self, parse_signal};
use crate::spec::machine::{MachineSpec, Role};
use crate::spec::wiring::{Condition, Dependency};
use jiff::SignedDuration;
use std::collections::BTreeMap;

/// A service's own values would send its assertions to a file that is never checked.
const SDK_VARIABLES: [&str; 2] = ["ANTITHESIS_OUTPUT_DIR", "ANTITHESIS_SDK_LOCAL_OUTPUT"];
pub(super) const HOSTNAME_BYTES_MAX: usize = 64;
const STOP_GRACE_MAX: SignedDuration = SignedDuration::from_hours(1);

/// Returns one node for each replica, without its names in the network and its mounts.
pub(super) fn create_nodes(
    service: &Service,
    all: &[Service],
    unused: &mut Unused,
) -> Result<Vec<MachineSpec>> {
    let Service {
        spec, extension, ..
    } = service;
    let mut node = MachineSpec {
        role: service.role,
        is_exempt: extension.faults == Some(false),
        container: Some(container_settings(service)?),
        // A Compose file was not written for them, and may contain `{id}`.
        has_built_in_placeholders: false,
        entrypoint: spec.entrypoint.clone(),
        command: spec.command.clone().map(Command::Exec),
        health: health_command(service),
        env: environment(service, unused),
        data: service.image.directories().collect(),
        leader: extension.leader.clone(),
        stops_after: extension.stops_after.clone(),
        ..MachineSpec::default()
    };
    if let Some(directory) = spec.working_dir.clone() {
        if !directory.starts_with('/') {
            return Err("`working_dir` must be an absolute path".into());
        }
        node.data[0] = directory;
    }
    // The check starts once the clients with `wait` have exited.
    let is_awaited = |check: &Service| {
        let dependency = check.spec.depends_on.get(&service.name);
        check.role == Role::Check
            && dependency.is_some_and(|it| it.condition == Condition::Completed)
    };
    node.wait = extension.wait || service.role == Role::Client && all.iter().any(is_awaited);
    node.wiring.dependencies = dependencies(service, all)?;
    check_node(&node, service)?;
    let replicas = service.machine_names().into_iter().map(|name| {
        let mut replica = node.clone();
        replica.name = Some(name);
        replica
    });
    Ok(replicas.collect())
}

fn check_node(node: &MachineSpec, service: &Service) -> Result<()> {
    let role = service.role;
    let has_server_keys = service.extension.faults.is_some() && role != Role::Client
        || node.leader.is_some()
        || node.stops_after.is_some();
    let hostname = service.spec.hostname.as_deref().unwrap_or_default();
    let is_script = matches!(node.health, Some(Command::Shell(_)));
    let has_shell = node
        .container
        .as_ref()
        .is_some_and(|it| it.image.has_file("/bin/sh"));
    if node.main_command().is_empty() {
        Err("the image has no command; add `command`".into())
    } else if hostname.len() > HOSTNAME_BYTES_MAX {
        Err(format!(
            "`hostname` must have at most {HOSTNAME_BYTES_MAX} characters"
        ))
    } else if is_script && !has_shell {
        Err("the image has no /bin/sh; write the health check as [CMD, PROGRAM, ARGUMENT…]".into())
    } else if has_server_keys && role != Role::Server {
        Err("`x-sim`: `leader` and `stops_after` apply only to servers, and `faults` also to clients".into())
    } else if node.wait && role != Role::Client {
        Err("`x-sim`: `wait` applies only to clients".into())
    } else if let Err(error) = node.leader_pattern() {
        Err(format!(
            "`x-sim`: `leader` is not a regular expression: {error}"
        ))
    } else {
        Ok(())
    }
}

fn container_settings(service: &Service) -> Result<container::Settings> {
    let spec = &service.spec;
    let mut settings = container::Settings::new(service.image.clone(), spec.user.as_deref())?;
    settings.process.has_init = spec.init;
    // These keys keep a shell or a development server running. A command that must end would only
    // hang if it took the pipe, unlike a terminal, for a source of data.
    let is_set = |key: &str| spec.others.get(key).is_some_and(|it| *it == true);
    settings.process.has_open_input = matches!(service.role, Role::Server | Role::Client)
        && (is_set("tty") || is_set("stdin_open"));
    settings.is_read_only = spec.read_only;
    let unset = spec.environment.iter().filter(|(_, value)| value.is_none());
    settings.unset_variables = unset.map(|(name, _)| name.clone()).collect();
    if let Some(name) = &spec.stop_signal {
        let signal = parse_signal(name);
        settings.process.stop_signal =
            signal.ok_or(format!("`stop_signal`: `{name}` is not a signal"))?;
    }
    if let Some(text) = &spec.stop_grace_period {
        let period = text.parse::<SignedDuration>().ok();
        let period = period
            .filter(|it| (SignedDuration::ZERO..=STOP_GRACE_MAX).contains(it))
            .ok_or(format!(
                "`stop_grace_period`: `{text}` is not a duration of up to 1h"
            ))?;
        settings.stop_grace_ns = period.as_nanos() as u64;
    }
    Ok(settings)
}

/// Returns `None` to keep the image's health check, and an empty command to disable it.
fn health_command(service: &Service) -> Option<Command> {
    let disabled = Command::Exec(Vec::new());
    let healthcheck = &service.spec.healthcheck;
    if healthcheck.disable {
        return Some(disabled);
    }
    let test = healthcheck.test.as_ref().filter(|it| !it.is_empty())?;
    Some(service.image.parse_health_test(test).unwrap_or(disabled))
}

fn has_health_check(service: &Service) -> bool {
    let command = health_command(service).or(service.image.health_command());
    command.is_some_and(|it| !it.is_empty())
}

fn environment(service: &Service, unused: &mut Unused) -> BTreeMap<String, String> {
    let mut env = BTreeMap::new();
    for (name, value) in &service.spec.environment {
        if SDK_VARIABLES.contains(&name.as_str()) {
            unused.add(&format!("environment.{name}"));
        } else if let Some(value) = value {
            env.insert(name.clone(), value.clone());
        }
    }
    env
}

fn dependencies(service: &Service, all: &[Service]) -> Result<Vec<Dependency>> {
    let mut dependencies = Vec::new();
    for (name, wanted) in &service.spec.depends_on {
        let condition = wanted.condition;
        let Some(other) = all.iter().find(|it| it.name == *name) else {
            if wanted.required == Some(false) || condition == Condition::Started {
                continue;
            }
            return Err(format!(
                "`depends_on`: `{name}` does not run; give it a replica"
            ));
        };
        let problem = match (condition, other.role) {
            (_, Role::Check) => "is the final check, which starts last; remove the dependency",
            _ if service.role == Role::Check => continue,
            (Condition::Healthy, _) if !has_health_check(other) => "has no health check; add one",
            (Condition::Completed, Role::Server) => {
                "is a server, which must not exit; change its role in `x-sim`"
            }
            _ => {
                dependencies.extend(
                    other
                        .machine_names()
                        .into_iter()
                        .map(|machine| Dependency { machine, condition }),
                );
                continue;
            }
        };
        return Err(format!("`depends_on`: `{name}` {problem}"));
    }
    Ok(dependencies)
}
