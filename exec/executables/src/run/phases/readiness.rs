//! Infers when a server is up, from its ports and from the time.

use crate::run::conductor::Conductor;
use crate::run::supervisor::Member;
use gamekeeper_io::time::{NS_PER_MS, NS_PER_S};
use gamekeeper_linux::kernel::Port;
use std::collections::{BTreeMap, BTreeSet};

/// For how long no server must have made progress before one that gives no clear sign is up. The
/// other servers count, because a worker or a job often begins by waiting for them.
const SETTLE_S: u64 = 5;

/// What shows the progress of one server's start.
#[derive(PartialEq, Eq)]
struct Progress {
    started_ns: u64,
    is_healthy: bool,
    /// The exposed ports that have been open at any time. Reopening one is no progress, or else a
    /// server that does so for each request would keep the stack from settling.
    ports: BTreeSet<Port>,
}

/// Follows the progress of all servers.
#[derive(Default)]
pub(super) struct Readiness {
    /// By the index of the machine.
    servers: BTreeMap<usize, Progress>,
    changed_ns: u64,
}

impl Readiness {
    pub(super) fn observe(&mut self, conductor: &Conductor) {
        let servers = BTreeMap::from_iter(conductor.supervisor.servers().map(|server| {
            let mut ports = open_exposed_ports(server);
            if let Some(earlier) = self.servers.get(&server.index) {
                ports.extend(&earlier.ports);
            }
            let progress = Progress {
                started_ns: server.started_ns,
                is_healthy: conductor.probes[server.index].has_passed(),
                ports,
            };
            (server.index, progress)
        }));
        if servers != self.servers {
            self.servers = servers;
            self.changed_ns = conductor.now_ns();
        }
    }

    /// Returns why a server counts as up, if it does. A sweep groups equal texts, so they contain
    /// nothing that varies with the seed.
    pub(super) fn infer(&self, server: &Member, setup_ms: u64) -> Option<String> {
        if !server.accepts_commands() {
            return None;
        }
        let exposed = &server.spec.start.ports;
        let open = open_exposed_ports(server);
        let has_settled = server.now_ns() >= self.changed_ns + SETTLE_S * NS_PER_S;
        let Some(first) = exposed.first() else {
            return has_settled.then(|| {
                format!("after {SETTLE_S} s, because it has no health check and exposes no port")
            });
        };
        if open.is_empty() {
            // A worker often shares the image of a web server, and looks like one that is slow.
            let has_waited = server.now_ns() >= server.started_ns + setup_ms * NS_PER_MS;
            return has_waited.then(|| {
                format!("after {setup_ms} ms (`setup_ms`), although it listened neither on {first} nor on another exposed port; add a health check")
            });
        }
        // Many images also expose ports that are off by default.
        (open.len() == exposed.len() || has_settled).then(|| {
            let ports = Vec::from_iter(open.iter().map(Port::to_string));
            format!("once it listened on {}", ports.join(", "))
        })
    }
}

/// True if a service exposes ports, but has so far listened only where no other machine can connect.
///
/// The images of databases initialise their data through such a server. It passes a health check,
/// which Docker runs too rarely to notice. After half of its time limit, it counts as the real one.
pub(super) fn may_be_temporary(server: &Member, setup_ms: u64) -> bool {
    let rules = &server.spec.start;
    let limit_ns = (setup_ms + rules.allowance.total_ms) * NS_PER_MS;
    !rules.ports.is_empty()
        && server.machine.activity().has_listened
        && server
            .machine
            .kernel()
            .is_some_and(|it| it.open_ports().is_empty())
        && server.now_ns() < server.started_ns + limit_ns / 2
}

fn open_exposed_ports(server: &Member) -> BTreeSet<Port> {
    let kernel = server.machine.kernel();
    kernel
        .iter()
        .flat_map(|it| it.open_ports())
        .filter(|it| server.spec.start.ports.contains(it))
        .collect()
}
