//! Translates the keys that govern the first start.

use super::keys::Unused;
use super::model::{self, Extension};
use super::{Result, Service, roles};
use crate::spec::machine::Role;
use crate::spec::start::{Allowance, FirstStart, RestartPolicy, StartRules};
use crate::spec::system::{PHASE_MS_MAX, Ready, SystemSpec};
use gamekeeper_linux::kernel::{Port, Protocol};
use gamekeeper_runner::plan::FaultKind;
use jiff::SignedDuration;
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;

/// Docker's default for `healthcheck.interval`.
const HEALTH_INTERVAL: Duration = Duration::from_secs(30);
/// Docker's default for `healthcheck.retries`.
const HEALTH_RETRIES: u128 = 3;

/// Sets the rules of the system and of every node.
pub(super) fn configure(
    services: &mut [Service],
    extension: &Extension,
    system: &mut SystemSpec,
    unused: &mut Unused,
) -> Result<()> {
    if system.has_templates {
        system.ready.get_or_insert(Ready::SetupComplete);
    }
    system.first_start = if !extension.first_start_faults {
        FirstStart::Protected
    } else if system.ready.is_some() {
        return Err("`x-sim`: `ready` and test templates make the faults wait; remove them or `first_start_faults`".into());
    } else if let Some(kind) = system
        .extra_faults
        .iter()
        .find(|it| matches!(it, FaultKind::BitRot | FaultKind::CorruptFiles))
    {
        return Err(format!(
            "`x-sim`: after `{kind}`, a server need never come up; remove it or `first_start_faults`"
        ));
    } else {
        FirstStart::WithFaults
    };
    for service in services {
        let rules = rules(service, extension, system).map_err(|it| service.blame(it))?;
        if rules.restart != RestartPolicy::No && matches!(service.role, Role::Client | Role::Check)
        {
            unused.add("restart (of a client or the check)");
        }
        for node in &mut service.nodes {
            node.start = rules.clone();
        }
    }
    Ok(())
}

fn rules(service: &Service, extension: &Extension, system: &SystemSpec) -> Result<StartRules> {
    let has_health_check = service.nodes.iter().any(|it| it.health_command().is_some());
    Ok(StartRules {
        restart: if extension.setup.contains(&service.name) {
            RestartPolicy::OnFailure { restarts_max: None }
        } else {
            restart_policy(&service.spec)?
        },
        ports: exposed_ports(service)?,
        allowance: if has_health_check {
            allowance(service)?
        } else {
            Allowance::default()
        },
        may_be_job: service.role == Role::Server
            && !has_health_check
            && !extension.servers.contains(&service.name)
            && !roles::has_templates(service, system.source()),
    })
}

/// As in Compose, `deploy.restart_policy` overrides `restart`, and a maximum of 0 is no limit.
fn restart_policy(spec: &model::Service) -> Result<RestartPolicy> {
    let text = match &spec.deploy.restart_policy {
        Some(policy) => {
            let condition = policy.condition.as_deref().unwrap_or("any");
            format!("{condition}:{}", policy.max_attempts)
        }
        None => spec.restart.clone().unwrap_or_default(),
    };
    let (name, count) = text.split_once(':').unwrap_or((&text, "0"));
    match (name, count.parse()) {
        ("" | "no" | "none", Ok(_)) => Ok(RestartPolicy::No),
        ("always" | "unless-stopped" | "any", Ok(_)) => Ok(RestartPolicy::Always),
        ("on-failure", Ok(count)) => Ok(RestartPolicy::OnFailure {
            restarts_max: (count > 0).then_some(count),
        }),
        _ => Err(format!(
            "`{text}` is not a restart policy; use no, always, unless-stopped or on-failure[:COUNT]"
        )),
    }
}

fn exposed_ports(service: &Service) -> Result<BTreeSet<Port>> {
    let describe = |entry: &Value| match entry {
        Value::String(text) => text.clone(),
        Value::Object(_) => {
            let protocol = entry["protocol"].as_str().unwrap_or("tcp");
            format!("{}/{protocol}", entry["target"])
        }
        number => number.to_string(),
    };
    // `ports` stays among the keys that are not applied, because nothing is published.
    let published = service.spec.others.get("ports").and_then(Value::as_array);
    let own = published.into_iter().flatten().chain(&service.spec.expose);
    let mut ports = BTreeSet::new();
    for text in own
        .map(describe)
        .chain(service.image.exposed_ports().cloned())
    {
        ports.extend(parse_ports(&text).ok_or_else(|| {
            format!("cannot expose `{text}`; write a port such as 80, 53/udp or 8000-8010")
        })?);
    }
    Ok(ports)
}

/// Parses `FIRST[-LAST][/PROTOCOL]`.
fn parse_ports(text: &str) -> Option<Vec<Port>> {
    let (range, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let protocol = match protocol.to_ascii_lowercase().as_str() {
        "tcp" => Protocol::Tcp,
        "udp" => Protocol::Udp,
        // No simulated program can listen on such a port.
        "sctp" => return Some(Vec::new()),
        _ => return None,
    };
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    let numbers = first.parse::<u16>().ok()?..=last.parse().ok()?;
    Some(numbers.map(|number| Port { number, protocol }).collect())
}

fn allowance(service: &Service) -> Result<Allowance> {
    let own = &service.spec.healthcheck;
    let image = service.image.health_timing();
    let resolve = |key: &str, text: &Option<String>, image_ns: Option<u64>| {
        let Some(text) = text else {
            return Ok(image_ns.map(Duration::from_nanos));
        };
        match text.parse::<SignedDuration>().and_then(Duration::try_from) {
            Ok(duration) => Ok(Some(duration)),
            Err(_) => Err(format!(
                "`healthcheck.{key}`: `{text}` is not a duration such as 1m30s"
            )),
        }
    };
    let period = resolve("start_period", &own.start_period, image.start_period_ns)?;
    let interval = resolve("interval", &own.interval, image.interval_ns)?;
    let retries = own
        .retries
        .or(image.retries)
        .map_or(HEALTH_RETRIES, u128::from);
    let retries_ms = interval.unwrap_or(HEALTH_INTERVAL).as_millis() * retries;
    let period_ms = period.unwrap_or_default().as_millis();
    let limit = |ms: u128| ms.min(PHASE_MS_MAX.into()) as u64;
    Ok(Allowance {
        period_ms: limit(period_ms),
        total_ms: limit(period_ms + retries_ms),
    })
}
