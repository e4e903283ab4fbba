//! Server statistics shared by the four-letter commands, the admin server and the metrics.

use gamekeeper_config::{ZooCfg, own_dir};
use gamekeeper_core::base::event::Role;
use gamekeeper_core::base::time::NS_PER_MS;
use gamekeeper_core::base::{Mono, Now, Problem};
use gamekeeper_core::proto::OpCode;
use gamekeeper_core::server::Server;
use gamekeeper_core::service::traffic::Latency;
use std::fs;
use std::path::PathBuf;

/// The ZooKeeper version whose protocol this server implements, followed by Gamekeeper's own
/// version and commit. Collectors parse ZooKeeper's form `VERSION, built on DATE`.
pub fn full_version() -> String {
    format!(
        "3.9.4-gamekeeper-{}-{}, built on {}",
        env!("CARGO_PKG_VERSION"),
        gamekeeper_version::commit!(),
        gamekeeper_version::built_on!()
    )
}

pub const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests";

/// ZooKeeper's default trace mask. Gamekeeper has no trace mask.
pub const TRACE_MASK: u32 = 306;

/// The maximum time after startup, in ms, during which a follower reports that it is not ready
/// because a voter has not connected to it yet. Without the delay, a rolling restart that changes
/// IP addresses could leave a majority whose members cannot reach each other.
const DNS_CACHE_MS_MAX: u64 = 90_000;

/// Whether the server serves clients, possibly in read-only mode.
pub fn is_serving(server: &Server) -> bool {
    server.role().serves() || server.clients().is_read_only()
}

fn observes(server: &Server) -> bool {
    !server.roles().voters.contains(&server.config().zab.me)
}

/// True if ZooKeeper would run in standalone mode: the server is the only member, and either has no
/// `server.N` line or `standaloneEnabled` is set.
pub fn is_standalone(server: &Server) -> bool {
    let roles = server.roles();
    let is_enabled = server.config().service.members.voters_min > 1;
    roles.voters.len() + roles.observers.len() == 1 && (is_enabled || server.members().0.is_empty())
}

/// The server's role in ZooKeeper's terms.
pub fn mode(server: &Server) -> &'static str {
    match server.role() {
        Role::Leading { .. } if is_standalone(server) => "standalone",
        Role::Leading { .. } => "leader",
        Role::Observing { .. } if observes(server) => "observer",
        Role::Following { .. } | Role::Observing { .. } => "follower",
        _ if server.clients().is_read_only() => "read-only",
        Role::Recovering | Role::Looking | Role::Electing { .. } | Role::Halted => "looking",
    }
}

/// This server's role and protocol phase. A voter with a new incarnation observes until it is
/// admitted.
///
/// In ZooKeeper: `QuorumPeer.getDetailedPeerState`.
pub fn peer_state(server: &Server) -> &'static str {
    let zab = &server.config().zab;
    match server.role() {
        Role::Recovering | Role::Looking | Role::Halted => "looking",
        Role::Electing { leader } if leader == zab.me => "leading - synchronization",
        Role::Electing { .. } if observes(server) => "observing - synchronization",
        Role::Electing { .. } => "following - synchronization",
        Role::Leading { .. } => "leading - broadcast",
        Role::Following { .. } => "following - broadcast",
        Role::Observing { .. } => "observing - broadcast",
    }
}

/// Whether this server votes. False for observers, and for a voter with a new incarnation until the
/// leader has admitted it.
pub fn votes(server: &Server) -> bool {
    matches!(server.role(), Role::Leading { .. } | Role::Following { .. })
}

/// Describes the membership changes that this server knows to be incomplete. Until they complete,
/// stopping a single server may cost the ensemble its quorum.
pub fn pending_changes(server: &Server) -> Vec<String> {
    let zab = server.zab().filter(|_| server.role().serves());
    let Some(configuration) = zab.and_then(|zab| zab.configuration()) else {
        return Vec::new();
    };
    let mut pending = Vec::new();
    for (id, member) in &configuration.members {
        // After a disk replacement, the configuration still lists the old incarnation.
        let is_waiting = *id == server.config().zab.me && !votes(server);
        if !member.observes && (member.incarnation.is_none() || is_waiting) {
            pending.push(format!(
                "server {id} cannot vote until it has caught up and the leader has admitted it"
            ));
        }
    }
    let applied = server.database().configuration();
    if configuration.is_joint() || applied.is_some_and(|applied| applied.is_joint()) {
        pending.push("a reconfiguration is in progress".to_string());
    }
    pending
}

/// Checks readiness. In a rolling restart, the next server may be restarted once this one is ready.
///
/// # Errors
///
/// Why the server is not ready. A leader without a quorum keeps its role until it steps down, but
/// it is not ready, because its clients get no responses.
pub fn readiness(server: &Server, now: Now) -> Result<(), String> {
    let measured = server.statistics();
    let zab = server.zab().filter(|_| server.role().serves());
    let is_fatal = |problem: &Problem| {
        zab.is_none() || matches!(problem, Problem::Removed | Problem::Rejoining)
    };
    let why = if measured.disk_full {
        "the disk is full: this server is waiting for free space"
    } else if server.role() == Role::Recovering {
        "this server is loading its data"
    } else if let Some(problem) = server.problems(now).into_iter().find(is_fatal) {
        return Err(problem.to_string());
    } else if !zab.is_some_and(|zab| zab.has_quorum_contact(now)) {
        "this server is not in contact with a quorum"
    } else if mode(server) == "follower" && !votes(server) {
        "this server serves clients, but cannot vote until the leader admits its new incarnation"
    } else if mode(server) == "follower"
        && ms(now.mono.0) < DNS_CACHE_MS_MAX
        && let Some(voter) = zab.and_then(|zab| zab.one_way_voters().next())
    {
        return Err(format!(
            "server {voter} has not connected to this server yet: its DNS cache may have an old address"
        ));
    } else {
        return Ok(());
    };
    Err(why.to_string())
}

pub fn ms(ns: u64) -> u64 {
    ns / NS_PER_MS
}

/// Converts a monotonic time to Unix time, in ms.
pub fn unix_ms(at: Mono, now: Now) -> i64 {
    now.wall_ms + ms(at.0) as i64 - ms(now.mono.0) as i64
}

/// The mean in ms, with up to four decimals.
pub fn mean_ms(latency: &Latency) -> f64 {
    let mean = latency.total_ns as f64 / latency.count.max(1) as f64 / 1e6;
    (mean * 10_000.0).round() / 10_000.0
}

pub fn outstanding(server: &Server) -> usize {
    server.clients().conns().map(|conn| conn.queue.len()).sum()
}

/// The number of nodes as ZooKeeper reports it. ZooKeeper counts the root twice, because it stores
/// the root under two names.
pub fn node_count(server: &Server) -> usize {
    server.database().tree().node_count() + 1
}

/// Sizes of the last, the smallest and the largest proposal, if this server is a leader and not
/// standalone.
pub fn proposal_bytes(server: &Server) -> Option<[i64; 3]> {
    let proposer = server.proposer().filter(|_| mode(server) == "leader")?;
    let sizes = proposer.proposal_bytes();
    Some(sizes.map_or([-1; 3], |sizes| sizes.map(|bytes| bytes as i64)))
}

/// The names that `FinalRequestProcessor` gives to requests.
pub fn op_name(op: i32) -> &'static str {
    match OpCode::from_wire(op) {
        Some(OpCode::Ping) => "PING",
        Some(OpCode::CreateSession) => "SESS",
        Some(OpCode::Multi) => "MULT",
        Some(OpCode::MultiRead) => "MLTR",
        Some(OpCode::Create | OpCode::Create2 | OpCode::CreateContainer | OpCode::CreateTtl) => {
            "CREA"
        }
        Some(OpCode::Delete | OpCode::DeleteContainer) => "DELE",
        Some(OpCode::SetData) => "SETD",
        Some(OpCode::Reconfig) => "RECO",
        Some(OpCode::SetAcl) => "SETA",
        Some(OpCode::CloseSession) => "CLOS",
        Some(OpCode::Sync) => "SYNC",
        Some(OpCode::Check) => "CHEC",
        Some(OpCode::Exists) => "EXIS",
        Some(OpCode::GetData) => "GETD",
        Some(OpCode::SetWatches) => "SETW",
        Some(OpCode::SetWatches2) => "STW2",
        Some(OpCode::AddWatch) => "ADDW",
        Some(OpCode::GetAcl) => "GETA",
        Some(OpCode::GetChildren | OpCode::GetChildren2) => "GETC",
        Some(OpCode::GetAllChildrenNumber) => "GETACN",
        Some(OpCode::CheckWatches) => "CHKW",
        Some(OpCode::RemoveWatches) => "REMW",
        Some(OpCode::WhoAmI) => "HOMI",
        Some(OpCode::GetEphemerals) => "GETE",
        Some(OpCode::Notification | OpCode::Auth | OpCode::Sasl | OpCode::Error) | None => "NA",
    }
}

/// The sizes of the data directory and the log directory, bytes.
pub fn dir_sizes(cfg: &ZooCfg) -> [u64; 2] {
    let size = |dir: &PathBuf| {
        let files = fs::read_dir(own_dir(dir)).into_iter().flatten().flatten();
        let files = files.filter_map(|file| file.metadata().ok());
        files
            .filter(|file| file.is_file())
            .map(|file| file.len())
            .sum()
    };
    [&cfg.data_dir, cfg.log_dir.as_ref().unwrap_or(&cfg.data_dir)].map(size)
}

#[cfg(test)]
mod tests {
    use super::*;
    use gamekeeper_core::base::{
        DiskDone, DiskError, DiskOp, DiskRequest, DiskValue, Input, ServerId,
    };
    use gamekeeper_core::members::Members;
    use gamekeeper_core::server::{Machine, Outbox, Output, ServerConfig};

    #[test]
    fn server_with_a_full_disk_is_not_ready_and_reports_why() {
        let members = Members::default();
        let mut server = Server::new(ServerConfig::new(ServerId(1), members, 1000, 1));
        let now = Now::default();
        let mut out = Outbox::new();
        server.start(now, &mut out);
        while let Some(output) = out.pop() {
            if let Output::Disk(DiskRequest { token, op, .. }) = output {
                let result = match op {
                    DiskOp::List => Ok(DiskValue::Listing(Vec::new())),
                    _ => Err(DiskError::NoSpace),
                };
                server.step(now, Input::Disk(DiskDone { token, result }), &mut out);
            }
        }
        let why = readiness(&server, now).expect_err("it cannot write");
        assert!(why.contains("the disk is full"), "{why}");
    }
}
