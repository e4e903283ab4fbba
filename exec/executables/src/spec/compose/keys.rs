//! Decides which keys of a project have no effect, and which are rejected.
//!
//! This precedes the loading of images, so that the first attempt lists all that has to change.

use super::Result;
use super::model::{
    File, HOST_GATEWAY, Others, Service, ServiceVolume, parse_extra_host, split_tmpfs,
};
use gamekeeper_linux::source::{Metadata, Source};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The keys that concern only the host and the outside world, or limits that are not simulated.
const HARMLESS: &[&str] = &[
    "annotations",
    "attach",
    "blkio_config",
    "cap_drop",
    "cgroup_parent",
    "cpu_count",
    "cpu_percent",
    "cpu_period",
    "cpu_quota",
    "cpu_rt_period",
    "cpu_rt_runtime",
    "cpu_shares",
    "cpus",
    "cpuset",
    "develop",
    "dns",
    "dns_opt",
    "dns_search",
    "env_file",
    "label_file",
    "logging",
    "mac_address",
    "mem_limit",
    "mem_reservation",
    "mem_swappiness",
    "memswap_limit",
    "oom_kill_disable",
    "oom_score_adj",
    "pids_limit",
    "ports",
    "profiles",
    "pull_policy",
    "pull_refresh_after",
    "shm_size",
    "stdin_open",
    "storage_opt",
    "tty",
    "ulimits",
];
const HARMLESS_DEPLOY: &[&str] = &[
    "endpoint_mode",
    "labels",
    "placement",
    "resources",
    "rollback_config",
    "update_config",
];
const HEALTH_TIMING: [&str; 2] = ["timeout", "start_interval"];
/// Docker's default capabilities, and those that only lift a limit on resources.
const HARMLESS_CAPABILITIES: &[&str] = &[
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "IPC_LOCK",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "NET_RAW",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
    "SYS_NICE",
    "SYS_RESOURCE",
];
/// The host's directories that describe or control the real machine.
const HOST_INTERFACES: [&str; 3] = ["/dev", "/proc", "/sys"];

/// The keys that a project sets, and that have no effect in the simulator.
#[derive(Default)]
pub(super) struct Unused(pub(super) BTreeSet<String>);

impl Unused {
    pub(super) fn add(&mut self, what: &str) {
        self.0.insert(what.into());
    }
}

/// Returns the keys that have no effect.
///
/// # Errors
///
/// One line with all rejected keys and mounts.
pub(super) fn review(
    file: &File,
    services: &BTreeMap<String, Service>,
    source: &Source,
) -> Result<Unused> {
    let mut review = Review::default();
    review.sort("", &file.others, &[]);
    review.end_part("the project");
    let is_ipc_shared = services
        .values()
        .filter(|it| it.ipc.as_deref() == Some("host"))
        .map(Service::replicas)
        .sum::<usize>()
        > 1;
    for (name, service) in services {
        review.check_deployment(service);
        review.check_isolation(service, is_ipc_shared);
        review.check_names(service);
        review.check_mounts(service, source);
        review.end_part(&format!("service `{name}`"));
    }
    review.check_definitions(file);
    if review.problems.is_empty() {
        return Ok(review.unused);
    }
    Err(format!(
        "{}; remove each, or set its key to `!reset null` in a second Compose file",
        review.problems.join("; ")
    ))
}

#[derive(Default)]
struct Review {
    unused: Unused,
    /// What is rejected in the current part of the project, such as a service.
    rejected: BTreeSet<String>,
    /// One clause for each earlier part in which something was rejected.
    problems: Vec<String>,
}

impl Review {
    fn reject(&mut self, key: &str) {
        self.rejected.insert(format!("`{key}`"));
    }

    fn end_part(&mut self, title: &str) {
        let rejected = Vec::from_iter(std::mem::take(&mut self.rejected));
        let verb = match rejected.len() {
            0 => return,
            1 => "is",
            _ => "are",
        };
        let keys = rejected.join(", ");
        self.problems
            .push(format!("{title}: {keys} {verb} not simulated"));
    }

    /// Lists the keys that are `harmless`, and rejects any other. `prefix` is the path of the object.
    /// A key whose value is empty or `false` asks for nothing.
    fn sort(&mut self, prefix: &str, others: &Others, harmless: &[&str]) {
        for (key, value) in others {
            // Compose gives every volume, network and secret a name, which only the engine uses.
            if is_unset(value) || key == "name" || key.starts_with("x-") {
                continue;
            }
            if harmless.contains(&key.as_str()) {
                self.unused.add(&format!("{prefix}{key}"));
            } else {
                self.reject(&format!("{prefix}{key}"));
            }
        }
    }

    fn check_deployment(&mut self, service: &Service) {
        let deploy = &service.deploy;
        self.sort("", &service.others, HARMLESS);
        self.sort("deploy.", &deploy.others, HARMLESS_DEPLOY);
        if deploy.mode.as_ref().is_some_and(|it| it != "replicated") {
            self.reject("deploy.mode");
        }
        let resources = deploy.others.get("resources");
        if resources.is_some_and(|it| it["reservations"]["devices"].is_array()) {
            self.reject("deploy.resources.reservations.devices");
        }
        self.sort("healthcheck.", &service.healthcheck.others, &HEALTH_TIMING);
        for dependency in service.depends_on.values() {
            self.sort("depends_on.", &dependency.others, &["restart"]);
            if dependency.required == Some(false) {
                self.unused.add("depends_on.required");
            }
        }
        if let Some(policy) = &deploy.restart_policy {
            self.sort(
                "deploy.restart_policy.",
                &policy.others,
                &["delay", "window"],
            );
        }
        if service.labels.keys().any(|it| it != super::faults::LABEL) {
            self.unused.add("labels");
        }
        match service.platform.as_deref() {
            None | Some("linux" | "linux/amd64" | "linux/x86_64" | "amd64") => {}
            Some(other) => self.reject(&format!("platform: {other}")),
        }
    }

    /// `is_ipc_shared` says whether several containers would meet in the host's IPC namespace.
    fn check_isolation(&mut self, service: &Service, is_ipc_shared: bool) {
        match service.ipc.as_deref() {
            None | Some("private" | "shareable") => {}
            Some("host") if !is_ipc_shared => self.unused.add("ipc"),
            Some(other) => self.reject(&format!("ipc: {other}")),
        }
        for name in &service.cap_add {
            if HARMLESS_CAPABILITIES.contains(&name.to_uppercase().trim_start_matches("CAP_")) {
                self.unused.add("cap_add");
            } else {
                self.reject(&format!("cap_add: {name}"));
            }
        }
        for option in &service.security_opt {
            match option.split_once([':', '=']).unwrap_or((option, "true")) {
                // No process can gain privileges in any case.
                ("no-new-privileges", "true") => {}
                ("seccomp" | "apparmor", "unconfined") | ("label", _) => {
                    self.unused.add("security_opt")
                }
                _ => self.reject(&format!("security_opt: {option}")),
            }
        }
    }

    fn check_names(&mut self, service: &Service) {
        for endpoint in service.networks.values().flatten() {
            self.sort(
                "networks.",
                &endpoint.others,
                &["priority", "gw_priority", "mac_address"],
            );
        }
        for entry in &service.extra_hosts {
            if parse_extra_host(entry).is_none() {
                self.reject(&format!("extra_hosts: {entry}"));
            } else if entry.ends_with(HOST_GATEWAY) {
                self.unused.add("host-gateway (the host is unreachable)");
            }
        }
    }

    fn check_mounts(&mut self, service: &Service, source: &Source) {
        for mount in &service.volumes {
            self.check_volume(mount, source);
        }
        for (name, _) in service.tmpfs.iter().flat_map(|it| split_tmpfs(it).1) {
            match name {
                "mode" | "uid" | "gid" | "rw" | "exec" => {}
                "size" | "noatime" | "noexec" | "nosuid" | "nodev" => {
                    self.unused.add(&format!("tmpfs.{name}"))
                }
                _ => self.reject(&format!("tmpfs.{name}")),
            }
        }
        for secret in service.secrets.iter().chain(&service.configs) {
            self.sort("secrets.", &secret.others, &[]);
        }
    }

    fn check_volume(&mut self, mount: &ServiceVolume, source: &Source) {
        self.sort("volumes.", &mount.others, &["consistency"]);
        self.sort("volumes.volume.", &mount.volume.others, &["labels"]);
        self.sort("volumes.tmpfs.", &mount.tmpfs.others, &["size"]);
        if let Some(bind) = &mount.bind {
            self.sort("volumes.bind.", &bind.others, &["selinux", "propagation"]);
        }
        match (mount.kind.as_str(), &mount.source) {
            ("bind", Some(path)) if is_host_interface(path.as_ref(), source) => {
                self.rejected.insert(format!(
                    "the mount of {path} (which is a socket, a device or a kernel interface of the host)"
                ));
            }
            ("tmpfs", _) if mount.read_only => self.reject("volumes.tmpfs.read_only"),
            ("bind", Some(_)) | ("volume" | "tmpfs", _) => {}
            (kind, _) => self.reject(&format!("type: {kind}")),
        }
    }

    fn check_definitions(&mut self, file: &File) {
        for (name, network) in &file.networks {
            if network.driver.as_ref().is_some_and(|it| it != "bridge") {
                self.reject("networks.driver");
            }
            let harmless = [
                "attachable",
                "driver_opts",
                "external",
                "internal",
                "labels",
            ];
            self.sort("networks.", &network.others, &harmless);
            self.sort("networks.ipam.", &network.ipam.others, &["driver"]);
            for pool in &network.ipam.config {
                self.sort("networks.ipam.config.", &pool.others, &["gateway"]);
            }
            self.end_part(&format!("network `{name}`"));
        }
        for (name, volume) in &file.volumes {
            if volume.driver.as_ref().is_some_and(|it| it != "local") {
                self.reject("volumes.driver");
            }
            if !is_unset(&volume.external) {
                self.unused.add("volumes.external (such a volume is new)");
            }
            self.sort("volumes.", &volume.others, &["labels"]);
            self.end_part(&format!("volume `{name}`"));
        }
        for (kind, section) in [("secret", &file.secrets), ("config", &file.configs)] {
            for (name, secret) in section {
                self.sort(&format!("{kind}s."), &secret.others, &["labels"]);
                self.end_part(&format!("{kind} `{name}`"));
            }
        }
    }
}

/// True for a socket, a device or a kernel interface of the host, which no machine can reach.
pub(super) fn is_host_interface(path: &Path, source: &Source) -> bool {
    let is_special = match source.metadata(path) {
        Ok(metadata) => metadata == Metadata::Special,
        Err(_) => path.extension().is_some_and(|it| it == "sock"),
    };
    // A project may keep ordinary files in /dev/shm.
    let is_in_memory = path.parent().is_some_and(|it| it.starts_with("/dev/shm"));
    is_special || !is_in_memory && HOST_INTERFACES.iter().any(|it| path.starts_with(it))
}

fn is_unset(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Array(items) => items.is_empty(),
        Value::Object(object) => object.values().all(is_unset),
        Value::Bool(true) | Value::Number(_) | Value::String(_) => false,
    }
}
