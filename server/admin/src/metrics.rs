//! The server's metrics, under ZooKeeper's names. `mntr`, the admin server's `monitor` and
//! `/metrics` all print the list that [`metrics`] returns.
//!
//! In ZooKeeper: `ZooKeeperServer.registerMetrics`, `ServerMetrics`, `PrometheusMetricsProvider`.

use crate::process::Usage;
use crate::server_stats::{
    full_version, mean_ms, ms, node_count, outstanding, peer_state, proposal_bytes, server_state,
};
use gamekeeper_core::base::memory::Use;
use gamekeeper_core::base::{Limit, Mono, Now};
use gamekeeper_core::proto::OpCode;
use gamekeeper_core::server::Server;
use gamekeeper_core::service::clients::namespaces::{NamespaceTraffic, Sizes};
use gamekeeper_core::service::clients::traffic::Durations;
use gamekeeper_server::log::exceeded_count;
use serde_json::{Value, json};
use std::fmt::Write;
use std::fs;
use std::sync::{Mutex, PoisonError};

/// The help text of each metric, except for the per-operation `op_count_*`.
const HELP: &str = "\
approximate_data_size: bytes of paths and data
auth_failed_count: authentication attempts that failed or looked like password guesses
auth_throttled_count: authentication attempts that were throttled after too many from their address
avg_latency: mean request latency, ms
awaits_admission: 1 while this server is a participant that cannot vote until a leader admits it
bytes_received_count: bytes received from clients
commit_count: transactions applied
connection_drop_count: connections that failed or were closed by the client
connection_rejected: connections rejected because of a limit
connection_request_count: connect requests, for new and existing sessions
connection_revalidate_count: connect requests for an existing session
dbinittime: time to load the data at startup, ms
diff_count: learners that this leader synchronized from its log
digest_mismatches_count: comparisons in which this server's data differed from its leader's
disk_free_bytes: free space on the file system of dataDir, bytes
disk_log_free_bytes: free space on the file system of the transaction log, bytes
disk_low: 1 while this server's disk is full or its free space is below the reserve
disk_rejects_growth: 1 while this leader rejects writes that grow the data
election_time: time without a leader, ms
ephemerals_count: ephemeral nodes
feature_level: feature level of the last configuration in this server's log
feature_level_max: highest feature level that this release supports
fsynctime: time until written transactions are durable, ms
global_sessions: sessions in the ensemble
last_proposal_size: size of this leader's last proposal, bytes
leader_unavailable_time: unavailability before this server became leader, ms
leader_uptime: time since this server became leader, ms
learners: servers that follow this leader
limit_exceeded_total: rejections and disconnections by each limit; the log names its setting
local_sessions: always 0
looking_count: elections that this server has entered
max_file_descriptor_count: file descriptor limit of this process
max_latency: maximum request latency, ms
max_proposal_size: size of this leader's largest proposal, bytes
membership_problems: membership conditions that need an operator; `gamekeeper status` lists them
memory_budget_bytes: gamekeeper.memoryBudgetBytes, or its default on this host
memory_events_bytes: part of the memory budget that undelivered watch events hold
memory_free_bytes: part of the memory budget that clients can still use
memory_history_bytes: part of the memory budget that holds recent writes for lagging members
memory_largest_client_bytes: requests and responses of the client address that holds the most
memory_replication_bytes: part of the memory budget that holds writes in flight
memory_requests_bytes: part of the memory budget that clients' requests hold
memory_responses_bytes: part of the memory budget that unread responses hold
min_latency: minimum request latency, ms
min_proposal_size: size of this leader's smallest proposal, bytes
num_alive_connections: open client connections
open_file_descriptor_count: open file descriptors of this process
op_count_total: requests completed
outstanding_requests: requests in flight
packets_received: frames received from clients
packets_sent: frames sent to clients
pending_syncs: sync requests pending on this leader
process_cpu_seconds_total: user and system CPU time, seconds
process_max_fds: file descriptor limit of this process
process_open_fds: open file descriptors of this process
process_resident_memory_bytes: resident memory, bytes
process_start_time_seconds: start of this process, Unix seconds
process_threads: threads of this process
process_virtual_memory_bytes: virtual memory, bytes
proposal_count: transactions proposed by this leader
quorum_ack_latency: time until a quorum acknowledges a proposal of this leader, ms
quorum_size: voters in the configuration
read_per_namespace: size of the reads below each child of the root, bytes
readlatency: read latency, ms
revalidate_count: sessions that moved to followers of this leader
slow_request_count: requests that took gamekeeper.slowRequestMs or longer
snap_count: learners that this leader synchronized with a snapshot
snapshottime: time to write a snapshot, ms
stale_sessions_expired: sessions that this leader expired
suspicion_timeout: silence after which this server suspects its leader or its quorum, ms
synced_followers: voting followers of this leader
synced_non_voting_followers: voters that follow this leader but cannot currently vote
synced_observers: observers that follow this leader
unavailable_time: time for which this server was unavailable, ms
updatelatency: write latency, ms
uptime: time since startup, ms
watch_bytes: memory used by watches, bytes
watch_count: watches set by this server's clients
watch_rejected: watches rejected because of a memory limit
write_per_namespace: size of the writes below each child of the root, bytes
znode_count: znodes in the tree";

/// The version and the commit, as labels. `mntr` has both in `version`.
fn build_info() -> String {
    let version = env!("CARGO_PKG_VERSION");
    let commit = gamekeeper_version::commit!();
    format!(
        "# HELP gamekeeper_build_info version and commit of this server; always 1\n\
         # TYPE gamekeeper_build_info gauge\n\
         gamekeeper_build_info{{version=\"{version}\",commit=\"{commit}\"}} 1\n"
    )
}

pub enum Metric<'a> {
    /// A value that goes up and down.
    Gauge(Value),
    Counter(Value),
    Summary(&'a Durations),
    /// Sizes by namespace; ZooKeeper's `SummarySet`.
    ByNamespace(Vec<(&'a str, Sizes)>),
    /// A counter for each [`Limit`].
    ByLimit(fn(Limit) -> u64),
}

pub fn metrics(server: &Server, now: Now) -> Vec<(String, Metric<'_>)> {
    let clients = server.clients();
    let memory = clients.memory();
    let usage = memory.usage();
    let database = server.database();
    let measured = server.statistics();
    let traffic = clients.traffic();
    let tree = database.tree();
    let latency = &traffic.all.latency;
    let configuration = server.zab().and_then(|zab| zab.configuration());
    let level = configuration.map(|last| last.level).unwrap_or_default();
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
        (
            "memory_budget_bytes",
            json!(server.config().zab.limits.budget_bytes),
        ),
        ("memory_free_bytes", json!(memory.free_bytes())),
        (
            "memory_requests_bytes",
            json!(usage[Use::ReadAhead] + usage[Use::Requests] + usage[Use::Spills]),
        ),
        (
            "memory_responses_bytes",
            json!(usage[Use::Responses] + usage[Use::Overdraft]),
        ),
        ("memory_events_bytes", json!(usage[Use::Events])),
        ("memory_replication_bytes", json!(usage[Use::Replication])),
        ("memory_history_bytes", json!(usage[Use::History])),
        (
            "memory_largest_client_bytes",
            json!(memory.largest_holder().map_or(0, |(_, held)| held.total())),
        ),
        ("ephemerals_count", json!(tree.ephemeral_count())),
        ("approximate_data_size", json!(tree.data_bytes())),
        ("global_sessions", json!(database.sessions().len())),
        ("local_sessions", json!(0)),
        ("quorum_size", json!(server.roles().voters.len())),
        (
            "awaits_admission",
            json!(u8::from(server.awaits_admission())),
        ),
        ("membership_problems", json!(server.problems(now).len())),
        ("feature_level", json!(level.0)),
        ("feature_level_max", json!(server.config().zab.level_max.0)),
    ];
    let store = server.replication().store();
    gauges.extend([
        (
            "disk_low",
            json!(u8::from(store.is_low() || measured.disk_full)),
        ),
        (
            "disk_rejects_growth",
            json!(u8::from(server.service().rejects_growth())),
        ),
    ]);
    if let Some(zab) = server.zab() {
        gauges.push(("suspicion_timeout", json!(zab.suspicion_timeout_ms(now))));
    }
    if let Some(space) = store.space() {
        gauges.push(("disk_free_bytes", json!(space.data.free_bytes)));
        gauges.push((
            "disk_log_free_bytes",
            json!(space.log.unwrap_or(space.data).free_bytes),
        ));
    }
    if let Some((open, max)) = file_descriptors(now) {
        gauges.push(("open_file_descriptor_count", json!(open)));
        gauges.push(("max_file_descriptor_count", json!(max)));
        gauges.push(("process_open_fds", json!(open)));
        gauges.push(("process_max_fds", json!(max)));
    }
    let usage = Usage::read();
    if let Some(usage) = &usage {
        gauges.extend([
            ("process_resident_memory_bytes", json!(usage.resident_bytes)),
            ("process_virtual_memory_bytes", json!(usage.virtual_bytes)),
            (
                "process_start_time_seconds",
                json!(usage.start_unix_seconds),
            ),
            ("process_threads", json!(usage.threads)),
        ]);
    }
    if let (Some(zab), Some(proposer), Some([last, min, max])) =
        (server.zab(), server.proposer(), proposal_bytes(server))
    {
        let learners = zab.synced_learners();
        let observers = learners.iter().filter(|learner| learner.observer).count();
        let voting = learners.iter().filter(|learner| learner.voting).count();
        let led_ms = measured
            .leading_since
            .map_or(0, |since| now.mono.ms_since(since));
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
    let rejected = exceeded_count(Limit::Connections)
        + exceeded_count(Limit::ReservedConnections)
        + exceeded_count(Limit::AddressConnections);
    let counters = [
        ("looking_count", measured.looking_count),
        ("proposal_count", measured.proposals),
        ("commit_count", measured.commits),
        ("diff_count", server.replication().diffs_sent),
        (
            "digest_mismatches_count",
            server.service().digest_check().mismatch_count(),
        ),
        ("snap_count", measured.snapshots_sent),
        ("stale_sessions_expired", measured.sessions_expired),
        ("revalidate_count", server.service().attach_requests),
        ("connection_request_count", traffic.connect_requests),
        ("connection_revalidate_count", traffic.reconnects),
        ("connection_drop_count", traffic.dropped),
        ("connection_rejected", rejected),
        ("auth_failed_count", traffic.auth_failures),
        ("auth_throttled_count", traffic.auth_throttled),
        ("watch_rejected", clients.watches().rejected()),
        ("bytes_received_count", traffic.bytes_received),
        ("slow_request_count", traffic.slow_requests),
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
    let counters = counters.map(|(name, count)| (name, Metric::Counter(json!(count))));
    let cpu_time = usage
        .map(|usage| Metric::Counter(json!(usage.cpu_seconds)))
        .map(|metric| ("process_cpu_seconds_total", metric));
    let counters = counters.into_iter().chain(cpu_time);
    let summaries = summaries.map(|(name, times)| (name, Metric::Summary(times)));
    let by_namespace = |sizes: fn(&NamespaceTraffic) -> Sizes| {
        let all = traffic
            .namespaces
            .iter()
            .map(|(name, traffic)| (name, sizes(traffic)));
        Metric::ByNamespace(all.filter(|(_, sizes)| sizes.count > 0).collect())
    };
    let labelled = [
        ("limit_exceeded_total", Metric::ByLimit(exceeded_count)),
        ("read_per_namespace", by_namespace(|traffic| traffic.reads)),
        (
            "write_per_namespace",
            by_namespace(|traffic| traffic.writes),
        ),
    ];
    let all = gauges.chain(counters).chain(summaries).chain(labelled);
    let ops = traffic
        .ops
        .iter()
        .map(|(op, count)| (op_metric(*op), Metric::Counter(json!(count))));
    all.map(|(name, metric)| (name.to_string(), metric))
        .chain(ops)
        .collect()
}

/// The name of the counter for an operation, such as `op_count_get_data`.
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

/// Returns the number of open file descriptors and the limit. Counting blocks the thread that
/// serves clients, so the count is cached for a second.
fn file_descriptors(now: Now) -> Option<(usize, u64)> {
    static COUNTED: Mutex<Option<(Mono, usize)>> = Mutex::new(None);
    let mut counted = COUNTED.lock().unwrap_or_else(PoisonError::into_inner);
    let recent = counted.filter(|(at, _)| now.mono.ms_since(*at) < 1000);
    let open = match recent {
        Some((_, open)) => open,
        // Do not count the descriptor that `read_dir` itself has opened.
        None => fs::read_dir("/dev/fd").ok()?.count().saturating_sub(1),
    };
    *counted = recent.or(Some((now.mono, open)));
    let (max, _) = rlimit::Resource::NOFILE.get().ok()?;
    Some((open, max))
}

/// Returns the metrics as names and single values, for `mntr` and `monitor`. `mntr` adds the prefix
/// `zk_`.
pub fn rows(server: &Server, now: Now) -> Vec<(String, Value)> {
    let version = json!(full_version());
    let mut rows = vec![
        ("version".to_string(), version),
        ("server_state".to_string(), json!(server_state(server))),
    ];
    if !server.is_standalone() {
        rows.push(("peer_state".to_string(), json!(peer_state(server))));
    }
    for (name, metric) in metrics(server, now) {
        match metric {
            Metric::Gauge(value) | Metric::Counter(value) => rows.push((name, value)),
            Metric::ByLimit(count) => {
                for &limit in Limit::ALL {
                    rows.push((format!("{}_{name}", limit.name()), json!(count(limit))));
                }
            }
            Metric::ByNamespace(namespaces) => {
                for (key, sizes) in namespaces {
                    let mean = (sizes.sum as f64 / sizes.count as f64 * 1e4).round() / 1e4;
                    rows.extend([
                        (format!("avg_{key}_{name}"), json!(mean)),
                        (format!("min_{key}_{name}"), json!(sizes.min)),
                        (format!("max_{key}_{name}"), json!(sizes.max)),
                        (format!("cnt_{key}_{name}"), json!(sizes.count)),
                        (format!("sum_{key}_{name}"), json!(sizes.sum)),
                    ]);
                }
            }
            Metric::Summary(times) => {
                let all = &times.all;
                rows.extend([
                    (format!("avg_{name}"), json!(mean_ms(all))),
                    (format!("min_{name}"), json!(ms(all.min_ns))),
                    (format!("max_{name}"), json!(ms(all.max_ns))),
                    (format!("cnt_{name}"), json!(all.count)),
                    (format!("sum_{name}"), json!(ms(all.total_ns))),
                ]);
                let quantiles = [("p50", 0.5), ("p95", 0.95), ("p99", 0.99), ("p999", 0.999)];
                for (prefix, quantile) in quantiles {
                    let ms = times.quantile_ms(quantile) as u64;
                    rows.push((format!("{prefix}_{name}"), json!(ms)));
                }
            }
        }
    }
    rows
}

/// Formats the metrics in the Prometheus text format.
pub fn prometheus(server: &Server, now: Now) -> String {
    let mut out = build_info();
    for (name, metric) in metrics(server, now) {
        let (kind, values) = match metric {
            Metric::Gauge(value) => ("gauge", format!("{name} {value}")),
            Metric::Counter(count) => ("counter", format!("{name} {count}")),
            Metric::ByLimit(count) => {
                let lines = Limit::ALL
                    .iter()
                    .map(|&limit| format!("{name}{{limit=\"{}\"}} {}", limit.name(), count(limit)));
                ("counter", lines.collect::<Vec<_>>().join("\n"))
            }
            Metric::ByNamespace(namespaces) if namespaces.is_empty() => continue,
            Metric::ByNamespace(namespaces) => {
                let lines = namespaces.iter().map(|(key, Sizes { count, sum, .. })| {
                    format!(
                        "{name}_count{{key=\"{key}\"}} {count}\n{name}_sum{{key=\"{key}\"}} {sum}"
                    )
                });
                ("summary", lines.collect::<Vec<_>>().join("\n"))
            }
            Metric::Summary(times) => {
                let count = times.all.count;
                let total_ms = times.all.total_ns as f64 / 1e6;
                let quantiles = [0.5, 0.9, 0.99].map(|quantile| {
                    let ms = times.quantile_ms(quantile);
                    format!("{name}{{quantile=\"{quantile}\"}} {ms}\n")
                });
                let sums = format!("{name}_count {count}\n{name}_sum {total_ms}");
                ("summary", quantiles.concat() + &sums)
            }
        };
        // Some of ZooKeeper's names violate the Prometheus naming rules for their type, so they are
        // exported as untyped.
        let kind = match kind {
            "counter" if !name.ends_with("_total") => "untyped",
            "gauge" if name.ends_with("_count") => "untyped",
            allowed => allowed,
        };
        let help = HELP
            .lines()
            .filter_map(|line| line.split_once(": "))
            .find(|(known, _)| *known == name);
        let help = help.map_or("requests of this type", |(_, help)| help);
        let written = writeln!(out, "# HELP {name} {help}\n# TYPE {name} {kind}\n{values}");
        written.expect("writing to a string succeeds");
    }
    out
}
