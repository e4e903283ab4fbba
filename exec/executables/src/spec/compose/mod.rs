//! Translates a Compose project into a [`SystemSpec`]. `docs/exec/compose.md` is the guide.
//!
//! Each replica of a service becomes one machine. A key is implemented, listed as having no effect,
//! or rejected; none is ignored silently.

mod faults;
mod keys;
mod merge;
mod model;
mod mounts;
mod network;
mod project;
mod roles;
mod service;
mod start;
mod yaml;

pub use project::{Project, is_compose_file};

use crate::spec::container::{ContainerImage, Images};
use crate::spec::file::SystemFile;
use crate::spec::machine::{MachineSpec, Role};
use crate::spec::system::{Advice, CLIENTS_MAX, SERVERS_MAX, SystemSpec};
use gamekeeper_linux::source::Source;
use gamekeeper_runner::scenario::quoted;
use keys::Unused;
use model::{Extension, File, ServiceExtension};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;

type Result<T> = std::result::Result<T, String>;

/// The keys of a system file that describe what the services do instead.
const REPLACED_KEYS: [&str; 5] = ["server", "client", "test", "copy", "root"];

/// Compose retries no set-up, and a Compose file states neither checks nor roles.
const ADVICE: Advice = Advice {
    lists_setup_retries: true,
    notes_weak_checks: true,
    on_clean_exits: Some(
        "if the service is meant to exit, list it under `setup` or `clients` in `x-sim`",
    ),
};

/// How a project was translated. Subcommands need this, and runs do not.
pub struct Translation {
    pub project: Project,
    /// The lines that show the user what the translation has decided.
    pub summary: Vec<String>,
    /// Whether kills and disk faults have been turned off.
    pub spares_servers: bool,
}

/// A service, while it is being translated.
struct Service {
    name: String,
    spec: model::Service,
    extension: ServiceExtension,
    image: Arc<ContainerImage>,
    role: Role,
    /// One for each replica.
    nodes: Vec<MachineSpec>,
}

impl Service {
    /// Prefixes an error with the name of the service.
    fn blame(&self, problem: impl std::fmt::Display) -> String {
        format!("service `{}`: {problem}", self.name)
    }

    fn machine_names(&self) -> Vec<String> {
        match self.spec.replicas() {
            1 => vec![self.name.clone()],
            count => Vec::from_iter((1..=count).map(|number| format!("{}-{number}", self.name))),
        }
    }
}

/// Translates a project whose bind mounts are in `source`. An image is loaded unless `images` has it.
///
/// # Errors
///
/// One line that starts with the path of the first Compose file.
pub fn translate(
    source: Source,
    project: Project,
    images: Images,
) -> Result<(SystemSpec, Translation)> {
    let path = project.paths()[0].to_path_buf();
    let here = std::env::current_dir().unwrap_or_default();
    let shown = path.strip_prefix(here).unwrap_or(&path).display();
    translate_project(source, project, images).map_err(|problem| format!("{shown}: {problem}"))
}

fn translate_project(
    source: Source,
    mut project: Project,
    images: Images,
) -> Result<(SystemSpec, Translation)> {
    let file = File::deserialize(&project.config).map_err(|it| it.to_string())?;
    let extension = Option::<Extension>::deserialize(&file.extension);
    let extension = extension
        .map_err(|it| format!("`x-sim`: {it}"))?
        .unwrap_or_default();
    let path = project.paths()[0].into();
    let mut system_keys = parse_system_keys(&extension)?;
    let voters = system_keys.voters.take();
    let mut system = system_keys.without_machines(source, path, images);
    system.advice = ADVICE;
    let hash = project.hash(&system.inputs);
    system
        .inputs
        .record_constant("compose:project".into(), &hash);

    let specs = parse_services(&file)?;
    let mut unused = keys::review(&file, &specs, system.source())?;
    let mut services = load_services(specs, &file, &extension, &project, &mut system)?;
    system.has_templates = services
        .iter()
        .any(|it| roles::has_templates(it, system.source()));
    roles::assign(&mut services, &extension, system.source())?;
    for index in 0..services.len() {
        let service = &services[index];
        let nodes = service::create_nodes(service, &services, &mut unused);
        services[index].nodes = nodes.map_err(|it| service.blame(it))?;
    }
    network::connect(&mut services, &file, &mut unused)?;
    mounts::mount(&mut services, &file, &mut system, &mut unused)?;
    let all_faults = project.all_faults || extension.all_faults;
    let spares_servers = !all_faults && faults::is_for_antithesis(&services, &system);
    faults::restrict(&mut services, spares_servers, &mut system)?;
    start::configure(&mut services, &extension, &mut system, &mut unused)?;
    let summary = summarize(&services, &unused);

    system.set_machines(services.into_iter().flat_map(|it| it.nodes).collect())?;
    system
        .set_voters(voters.as_deref())
        .and_then(|()| system.validate())
        .map_err(|it| format!("`x-sim`: {it}"))?;
    let digests = system
        .images
        .iter()
        .map(|(name, it)| (name.clone(), it.digest().into()));
    project.images = digests.collect();
    let translation = Translation {
        project,
        summary,
        spares_servers,
    };
    Ok((system, translation))
}

/// Parses the keys of `x-sim` that are top-level keys of a system file.
fn parse_system_keys(extension: &Extension) -> Result<SystemFile> {
    if let Some(key) = REPLACED_KEYS
        .iter()
        .find(|it| extension.system.contains_key(**it))
    {
        return Err(format!(
            "`x-sim`: `{key}` applies only to system files; use services and their mounts"
        ));
    }
    SystemFile::deserialize(&extension.system).map_err(|error| match error.to_string().split_once(", expected one of `server`") {
        Some((unknown, _)) => format!(
            "`x-sim`: {unknown}; use `servers`, `clients`, `setup`, `check`, `services`, `all_faults`, `first_start_faults`, or a top-level key of a system file"
        ),
        None => format!("`x-sim`: {error}"),
    })
}

/// Parses the services that have replicas.
fn parse_services(file: &File) -> Result<BTreeMap<String, model::Service>> {
    let mut specs = BTreeMap::new();
    for (name, value) in &file.services {
        let at_service = |problem: String| format!("service `{name}`: {problem}");
        let spec = model::Service::deserialize(value).map_err(|it| at_service(it.to_string()))?;
        if spec.replicas() == 0 {
            continue;
        }
        if spec.replicas() > SERVERS_MAX.max(CLIENTS_MAX) {
            return Err(at_service(format!(
                "there must be at most {CLIENTS_MAX} replicas"
            )));
        }
        specs.insert(name.clone(), spec);
    }
    Ok(specs)
}

/// Loads the images of the services.
fn load_services(
    specs: BTreeMap<String, model::Service>,
    file: &File,
    extension: &Extension,
    project: &Project,
    system: &mut SystemSpec,
) -> Result<Vec<Service>> {
    let mut services = Vec::new();
    for (name, spec) in specs {
        // This is the name that Compose gives to an image that it builds.
        let image_name = spec
            .image
            .clone()
            .unwrap_or(format!("{}-{name}", file.name));
        let image = system.load_image(&image_name).map_err(|why| {
            let mut problem = format!("image `{image_name}`: {why}");
            if spec.build.is_some() {
                let files = String::from_iter(
                    project
                        .paths()
                        .into_iter()
                        .map(|it| format!(" -f {}", quoted(&it.to_string_lossy()))),
                );
                problem += &format!("; `docker compose{files} build {name}` builds it");
            }
            format!("service `{name}`: {problem}")
        })?;
        services.push(Service {
            name: name.clone(),
            extension: extension.services.get(&name).cloned().unwrap_or_default(),
            spec,
            image,
            role: Role::Server,
            nodes: Vec::new(),
        });
    }
    Ok(services)
}

fn summarize(services: &[Service], unused: &Unused) -> Vec<String> {
    let mut lines = Vec::new();
    for (role, title) in [
        (Role::Server, "servers"),
        (Role::Client, "clients"),
        (Role::Setup, "set-up"),
        (Role::Check, "check"),
    ] {
        let nodes = services
            .iter()
            .filter(|it| it.role == role)
            .flat_map(|it| &it.nodes);
        let names = Vec::from_iter(nodes.map(|node| {
            let exemption = if node.is_exempt { " (no faults)" } else { "" };
            format!("{}{exemption}", node.name.as_deref().unwrap_or_default())
        }));
        if !names.is_empty() {
            lines.push(format!("{title:<10} {}", names.join(", ")));
        }
    }
    if !unused.0.is_empty() {
        let keys = Vec::from_iter(unused.0.iter().map(String::as_str)).join(", ");
        lines.push(format!(
            "{:<10} not applied in the simulator: {keys}",
            "note"
        ));
    }
    lines
}
