//! How a machine is connected to the others: its names, its mounts and its dependencies. Only a
//! Compose file sets these.

use gamekeeper_linux::disk::Owner;
use std::net::Ipv4Addr;
use std::path::PathBuf;

#[derive(Clone, Default)]
pub struct Wiring {
    /// Replaces a host name such as `s1`.
    pub hostname: Option<String>,
    pub address: Option<Ipv4Addr>,
    /// The names that the name server resolves to this machine. Replicas share some of them.
    pub aliases: Vec<String>,
    /// Further entries of this machine's `/etc/hosts`.
    pub extra_hosts: Vec<(Ipv4Addr, String)>,
    /// What must hold before the first start.
    pub dependencies: Vec<Dependency>,
    /// Outer mounts come first.
    pub mounts: Vec<Mount>,
    /// The indices of the volumes that are on this server's disk.
    pub stored_volumes: Vec<u16>,
}

#[derive(Clone)]
pub struct Dependency {
    /// The name of a machine.
    pub machine: String,
    pub condition: Condition,
}

#[derive(Clone, Copy, PartialEq, Eq, serde::Deserialize)]
pub enum Condition {
    #[serde(rename = "service_started")]
    Started,
    #[serde(rename = "service_healthy")]
    Healthy,
    #[serde(rename = "service_completed_successfully")]
    Completed,
}

#[derive(Clone)]
pub struct Mount {
    /// An absolute path.
    pub target: String,
    pub source: MountSource,
}

#[derive(Clone)]
pub enum MountSource {
    Volume {
        /// An index into the volumes of the system.
        index: u16,
        /// The part of the volume that is mounted, relative to its root.
        path: PathBuf,
        is_read_only: bool,
    },
    /// A directory in memory that is empty at every start.
    Tmpfs { mode: u32, owner: Owner },
}

/// The names that one machine knows.
#[derive(Clone, Default)]
pub struct HostNames {
    pub hostname: String,
    /// The contents of `/etc/hosts`.
    pub hosts_file: String,
    /// What the name server knows, in the same format.
    pub dns_records: String,
}
