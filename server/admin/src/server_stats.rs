//! Server statistics shared by the four-letter commands, the admin server and the metrics.

use gamekeeper_config::{ZooCfg, own_dir};
use gamekeeper_core::base::event::Role;
use gamekeeper_core::base::time::NS_PER_MS;
use gamekeeper_core::base::{Mono, Now, ServerId};
use gamekeeper_core::proto::OpCode;
use gamekeeper_core::server::{Mode, Server};
use gamekeeper_core::service::clients::traffic::Latency;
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

/// The value of `server_state`. Probes read it too, so it is `looking` whenever there is no mode.
pub fn server_state(server: &Server) -> &'static str {
    server.mode().map_or("looking", Mode::name)
}

/// This server's role and protocol phase. A voter with a new incarnation observes until it is
/// admitted.
///
/// In ZooKeeper: `QuorumPeer.getDetailedPeerState`.
pub fn peer_state(server: &Server) -> &'static str {
    let zab = &server.config().zab;
    match server.reported_role() {
        Role::Recovering | Role::Looking | Role::Halted => "looking",
        Role::Electing { leader } if leader == zab.me => "leading - synchronization",
        Role::Electing { .. } if !server.is_participant() => "observing - synchronization",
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
    let waits = |id: ServerId| {
        format!("server {id} cannot vote until it has caught up and the leader has admitted it")
    };
    let me = server.config().zab.me;
    let mut pending = Vec::new();
    if server.is_serving() && server.awaits_admission() {
        pending.push(waits(me));
    }
    if !server.role().serves() {
        return pending;
    }
    let zab = server.zab();
    let Some(configuration) = zab.and_then(|zab| zab.configuration()) else {
        return pending;
    };
    for (id, member) in &configuration.members {
        if *id != me && !member.observes && member.incarnation.is_none() {
            pending.push(waits(*id));
        }
    }
    let applied = server.database().configuration();
    if configuration.is_joint() || applied.is_some_and(|applied| applied.is_joint()) {
        pending.push("a reconfiguration is in progress".to_string());
    }
    pending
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
    let leads = matches!(server.reported_role(), Role::Leading { .. }) && !server.is_standalone();
    if !leads {
        return None;
    }
    let sizes = server.proposer()?.proposal_bytes();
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
        fs::read_dir(own_dir(dir))
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|file| file.metadata().ok())
            .filter(|file| file.is_file())
            .map(|file| file.len())
            .sum()
    };
    [&cfg.data_dir, cfg.log_dir.as_ref().unwrap_or(&cfg.data_dir)].map(size)
}
