//! Decides which services are servers, clients and set-up. Compose does not say.

use super::model::Extension;
use super::{Result, Service};
use crate::spec::machine::Role;
use crate::spec::system::{CLIENTS_MAX, SERVERS_MAX};
use crate::spec::templates;
use crate::spec::wiring::Condition;
use gamekeeper_linux::source::Source;
use std::collections::BTreeMap;
use std::path::Path;

/// True if the image or a bind mount of a service supplies test templates.
pub(super) fn has_templates(service: &Service, source: &Source) -> bool {
    let directory = Path::new(templates::DIRECTORY);
    let files = service.image.files();
    let entries = files
        .find_id(templates::DIRECTORY)
        .and_then(|id| files.entries(id));
    let is_mounted = service.spec.volumes.iter().any(|mount| {
        let inner = directory.strip_prefix(&mount.target).ok();
        let real = mount
            .source
            .as_ref()
            .filter(|_| mount.kind == "bind")
            .zip(inner);
        Path::new(&mount.target).starts_with(directory)
            || real
                .is_some_and(|(real, inner)| source.metadata(&Path::new(real).join(inner)).is_ok())
    });
    is_mounted || entries.is_some_and(|it| !it.is_empty())
}

/// Gives each service the role that `x-sim` names, or else infers one.
pub(super) fn assign(
    services: &mut [Service],
    extension: &Extension,
    source: &Source,
) -> Result<()> {
    let chosen = chosen_roles(services, extension)?;
    let mut roles = Vec::from_iter(services.iter().map(|service| {
        let role = chosen.get(&service.name).copied();
        role.unwrap_or_else(|| infer(service, services, source))
    }));
    // The templates of an embedded database are in its only service.
    if !roles.contains(&Role::Server) {
        for (role, service) in roles.iter_mut().zip(&*services) {
            if *role == Role::Client && !chosen.contains_key(&service.name) {
                *role = Role::Server;
            }
        }
    }
    for (service, role) in services.iter_mut().zip(roles) {
        service.role = role;
    }
    let count = |selects: fn(Role) -> bool| -> usize {
        services
            .iter()
            .filter(|it| selects(it.role))
            .map(|it| it.spec.replicas())
            .sum()
    };
    let servers = count(|it| it == Role::Server);
    if !(1..=SERVERS_MAX).contains(&servers) {
        Err(format!(
            "there must be 1 to {SERVERS_MAX} servers, not {servers}; choose the roles with `servers` and `clients` in `x-sim`"
        ))
    } else if count(|it| it != Role::Server) > CLIENTS_MAX {
        Err(format!(
            "there must be at most {CLIENTS_MAX} machines besides the servers"
        ))
    } else if count(|it| it == Role::Check) > 1 {
        Err("`x-sim`: the `check` runs on one machine; remove its replicas".into())
    } else {
        Ok(())
    }
}

fn chosen_roles(services: &[Service], extension: &Extension) -> Result<BTreeMap<String, Role>> {
    let require = |key: &str, name: &String| {
        if services.iter().any(|it| it.name == *name) {
            return Ok(());
        }
        let known = Vec::from_iter(services.iter().map(|it| it.name.as_str())).join(", ");
        Err(format!(
            "`x-sim`: `{key}`: no service `{name}` runs; use one of {known}"
        ))
    };
    extension
        .services
        .keys()
        .try_for_each(|name| require("services", name))?;
    let mut roles = BTreeMap::new();
    for (key, names, role) in [
        ("servers", &extension.servers[..], Role::Server),
        ("clients", &extension.clients, Role::Client),
        ("setup", &extension.setup, Role::Setup),
        ("check", extension.check.as_slice(), Role::Check),
    ] {
        for name in names {
            require(key, name)?;
            if roles
                .insert(name.clone(), role)
                .is_some_and(|it| it != role)
            {
                return Err(format!("`x-sim`: `{name}` has two roles; remove one"));
            }
        }
    }
    Ok(roles)
}

fn infer(service: &Service, all: &[Service], source: &Source) -> Role {
    let dependents = all
        .iter()
        .filter_map(|it| it.spec.depends_on.get(&service.name));
    let conditions = Vec::from_iter(dependents.map(|it| it.condition));
    if conditions.contains(&Condition::Completed) {
        Role::Setup
    } else if conditions.is_empty() && has_templates(service, source) {
        Role::Client
    } else {
        Role::Server
    }
}
