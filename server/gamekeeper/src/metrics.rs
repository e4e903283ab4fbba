//! The server's metrics, by ZooKeeper's names. `mntr`, the admin server's `monitor` and `/metrics`
//! all print the list that [`metrics`] makes.
//!
//! In ZooKeeper: `ZooKeeperServer.registerMetrics`, `ServerMetrics`, `PrometheusMetricsProvider`.

use crate::server_stats::{
    VERSION, is_alone, mean_ms, mode, ms, node_count, outstanding, peer_state, proposal_bytes,
};
use gamekeeper_core::base::{Mono, Now};
use gamekeeper_core::proto::OpCode;
use gamekeeper_core::server::Server;
use gamekeeper_core::service::traffic::Durations;
use gamekeeper_server::CONNECTIONS_REJECTED;
use serde_json::{Value, json};
use std::fmt::Write;
use std::fs;
use std::sync::atomic::Ordering;
use std::sync::{Mutex, PoisonError};

/// What the metrics mean; all others are `op_count_*`.
const HELP: &str = "\
approximate_data_size: bytes of paths and data
avg_latency: mean ms from a request's arrival to its answer
bytes_received_count: bytes from clients
commit_count: transactions applied
connection_drop_count: connections that clients ended, or that broke
connection_rejected: connections refused because of a limit
connection_request_count: requests for a session, new or not
connection_revalidate_count: requests for a session that the client had already
dbinittime: ms to read the data at the start
diff_count: servers that this leader brought up to date from its log
election_time: ms without a leader
ephemerals_count: ephemeral nodes
fsynctime: ms until written transactions are durable
global_sessions: sessions of the ensemble
last_proposal_size: bytes of this leader's last transaction
leader_unavailable_time: ms without service before this server led
leader_uptime: ms since this server leads
learners: servers that follow this leader
local_sessions: always 0
looking_count: how often this server looked for a leader
max_file_descriptor_count: most files and sockets that this process may open
max_latency: longest ms from a request's arrival to its answer
max_proposal_size: bytes of this leader's largest transaction
membership_problems: membership conditions that need an operator; `gamekeeper status` lists them
min_latency: shortest ms from a request's arrival to its answer
min_proposal_size: bytes of this leader's smallest transaction
num_alive_connections: clients connected
open_file_descriptor_count: files and sockets that this process has open
op_count_total: requests answered
outstanding_requests: requests that wait for their answer
packets_received: frames from clients
packets_sent: frames to clients
pending_syncs: syncs that this leader has not answered
proposal_count: transactions proposed by this leader
quorum_ack_latency: ms until a quorum has a proposal of this leader
quorum_size: voters in the configuration
readlatency: ms from the arrival of a read to its answer
revalidate_count: sessions that moved to followers of this leader
snap_count: servers that this leader brought up to date with a snapshot
snapshottime: ms to write a snapshot
stale_sessions_expired: sessions that this leader ended because their clients were silent
synced_followers: servers that follow this leader and vote
synced_non_voting_followers: voters that follow this leader and have lost their vote
synced_observers: observers that follow this leader
unavailable_time: ms without service
updatelatency: ms from the arrival of a write to its answer
uptime: ms since the start
watch_bytes: bytes that the watches take
watch_count: watches of this server's clients
watch_rejected: watches refused because of a limit in bytes
znode_count: nodes";

pub enum Metric<'a> {
    /// A value that goes up and down.
    Gauge(Value),
    Counter(u64),
    Summary(&'a Durations),
}

pub fn metrics(server: &Server, now: Now) -> Vec<(String, Metric<'_>)> {
    let (clients, database, measured) = (server.clients(), server.database(), server.statistics());
    let (traffic, tree) = (clients.traffic(), database.tree());
    let latency = &traffic.all.latency;
    let mut gauges = vec![
        ("avg_latency", json!(mean_ms(latency))),
        ("max_latency", json!(ms(latency.max_ns))),
        ("min_latency", json!(ms(latency.min_ns))),
        ("packets_received", json!(traffic.all.received)),
        ("packets_sent", json!(traffic.all.sent)),
        ("num_alive_connections", json!(clients.conns().len())),
        ("outstanding_requests", json!(outstanding(server))),
        ("uptime", json!(ms(now.mono.0))),
        ("znode_count", json!(node_count(server))),
        ("watch_count", json!(clients.watches().len())),
        ("watch_bytes", json!(clients.watches().bytes())),
        ("ephemerals_count", json!(tree.ephemeral_count())),
        ("approximate_data_size", json!(tree.data_bytes())),
        ("global_sessions", json!(database.sessions().len())),
        ("local_sessions", json!(0)),
        ("quorum_size", json!(server.roles().voters.len())),
        ("membership_problems", json!(server.problems(now).len())),
    ];
    if let Some((open, max)) = file_descriptors(now) {
        gauges.push(("open_file_descriptor_count", json!(open)));
        gauges.push(("max_file_descriptor_count", json!(max)));
    }
    if let (Some(zab), Some(proposer), Some([last, min, max])) =
        (server.zab(), server.proposer(), proposal_bytes(server))
    {
        let learners = zab.synced_learners();
        let observers = learners.iter().filter(|learner| learner.observer).count();
        let voting = learners.iter().filter(|learner| learner.voting).count();
        let led_ms = (measured.leading_since).map_or(0, |since| now.mono.ms_since(since));
        gauges.extend([
            ("learners", json!(learners.len())),
            ("synced_followers", json!(voting)),
            (
                "synced_non_voting_followers",
                json!(learners.len() - observers - voting),
            ),
            ("synced_observers", json!(observers)),
            ("pending_syncs", json!(proposer.pending_syncs())),
            ("leader_uptime", json!(led_ms)),
            ("last_proposal_size", json!(last)),
            ("min_proposal_size", json!(min)),
            ("max_proposal_size", json!(max)),
        ]);
    }
    let rejected = CONNECTIONS_REJECTED.load(Ordering::Relaxed);
    let counters = [
        ("looking_count", measured.looking_count),
        ("proposal_count", measured.proposals),
        ("commit_count", measured.commits),
        ("diff_count", server.replication().diffs_sent),
        ("snap_count", measured.snapshots_sent),
        ("stale_sessions_expired", measured.sessions_expired),
        ("revalidate_count", server.service().attach_requests),
        ("connection_request_count", traffic.connect_requests),
        ("connection_revalidate_count", traffic.reconnects),
        ("connection_drop_count", traffic.dropped),
        ("connection_rejected", rejected),
        ("watch_rejected", clients.watches().refused()),
        ("bytes_received_count", traffic.bytes_received),
        ("op_count_total", traffic.ops.values().sum()),
    ];
    let summaries = [
        ("fsynctime", &measured.log_syncs),
        ("snapshottime", &measured.snapshots),
        ("election_time", &measured.elections),
        ("unavailable_time", &measured.unavailable),
        ("leader_unavailable_time", &measured.leader_unavailable),
        ("dbinittime", &measured.recovery),
        ("quorum_ack_latency", &measured.quorum_acks),
        ("readlatency", &traffic.reads),
        ("updatelatency", &traffic.updates),
    ];
    let gauges = gauges
        .into_iter()
        .map(|(name, value)| (name, Metric::Gauge(value)));
    let counters = counters.map(|(name, count)| (name, Metric::Counter(count)));
    let summaries = summaries.map(|(name, times)| (name, Metric::Summary(times)));
    let all = gauges.chain(counters).chain(summaries);
    let ops = traffic
        .ops
        .iter()
        .map(|(op, count)| (op_metric(*op), Metric::Counter(*count)));
    all.map(|(name, metric)| (name.to_string(), metric))
        .chain(ops)
        .collect()
}

/// For example `op_count_get_data`.
fn op_metric(op: OpCode) -> String {
    format!("op_count{}", snake_case(&format!("{op:?}")))
}

/// `clientPort` becomes `client_port`.
pub fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() {
            snake.push('_');
        }
        snake.extend(letter.to_lowercase());
    }
    snake
}

/// How many files and sockets this process has open, and may have. Clients wait while they are counted,
/// so that is done once a second.
fn file_descriptors(now: Now) -> Option<(usize, u64)> {
    static COUNTED: Mutex<Option<(Mono, usize)>> = Mutex::new(None);
    let mut counted = COUNTED.lock().unwrap_or_else(PoisonError::into_inner);
    let recent = counted.filter(|(at, _)| now.mono.ms_since(*at) < 1000);
    let open = match recent {
        Some((_, open)) => open,
        // The directory that is being read is open as well.
        None => fs::read_dir("/dev/fd").ok()?.count().saturating_sub(1),
    };
    *counted = recent.or(Some((now.mono, open)));
    let (max, _) = rlimit::Resource::NOFILE.get().ok()?;
    Some((open, max))
}

/// One number or text for each name, as in `mntr` (there with the prefix `zk_`).
pub fn rows(server: &Server, now: Now) -> Vec<(String, Value)> {
    let version = json!(VERSION);
    let mut rows = vec![
        ("version".to_string(), version),
        ("server_state".to_string(), json!(mode(server))),
    ];
    if !is_alone(server) {
        rows.push(("peer_state".to_string(), json!(peer_state(server))));
    }
    for (name, metric) in metrics(server, now) {
        match metric {
            Metric::Gauge(value) => rows.push((name, value)),
            Metric::Counter(count) => rows.push((name, json!(count))),
            Metric::Summary(times) => {
                let all = &times.all;
                rows.extend([
                    (format!("avg_{name}"), json!(mean_ms(all))),
                    (format!("min_{name}"), json!(ms(all.min_ns))),
                    (format!("max_{name}"), json!(ms(all.max_ns))),
                    (format!("cnt_{name}"), json!(all.count)),
                    (format!("sum_{name}"), json!(ms(all.total_ns))),
                ]);
                let parts = [("p50", 0.5), ("p95", 0.95), ("p99", 0.99), ("p999", 0.999)];
                rows.extend(parts.map(|(prefix, part)| {
                    (
                        format!("{prefix}_{name}"),
                        json!(times.quantile_ms(part) as u64),
                    )
                }));
            }
        }
    }
    rows
}

/// The text that Prometheus reads.
pub fn prometheus(server: &Server, now: Now) -> String {
    let mut out = String::new();
    for (name, metric) in metrics(server, now) {
        let (kind, values) = match metric {
            Metric::Gauge(value) => ("gauge", format!("{name} {value}")),
            Metric::Counter(count) => ("counter", format!("{name} {count}")),
            Metric::Summary(times) => {
                let (count, total_ms) = (times.all.count, times.all.total_ns as f64 / 1e6);
                let quantiles = [0.5, 0.9, 0.99].map(|part| {
                    let ms = times.quantile_ms(part);
                    format!("{name}{{quantile=\"{part}\"}} {ms}\n")
                });
                let sums = format!("{name}_count {count}\n{name}_sum {total_ms}");
                ("summary", quantiles.concat() + &sums)
            }
        };
        // The names are ZooKeeper's. Some are not allowed for their type, but all are without one.
        let kind = match kind {
            "counter" if !name.ends_with("_total") => "untyped",
            "gauge" if name.ends_with("_count") => "untyped",
            allowed => allowed,
        };
        let mut texts = HELP.lines().filter_map(|line| line.split_once(": "));
        let help = texts.find(|(known, _)| *known == name);
        let help = help.map_or("requests of this type", |(_, help)| help);
        let written = writeln!(out, "# HELP {name} {help}\n# TYPE {name} {kind}\n{values}");
        written.expect("writing to a string succeeds");
    }
    out
}
