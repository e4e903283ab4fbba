//! The admin server's commands, which respond in JSON.
//!
//! Names, aliases and keys are ZooKeeper's (`org.apache.zookeeper.server.admin.Commands`).

use crate::environment::ENVIRONMENT;
use crate::listing::{self, Format, Listing, Part};
use crate::log_level;
use crate::metrics::{rows, snake_case};
use crate::server_stats::{
    NOT_SERVING, TRACE_MASK, dir_sizes, full_version, mean_ms, ms, node_count, op_name,
    outstanding, proposal_bytes, server_state, unix_ms, votes,
};
use gamekeeper_config::{MEMBERSHIP, ZooCfg};
use gamekeeper_core::base::event::Role;
use gamekeeper_core::base::{Input, Now, ServerId};
use gamekeeper_core::members::{Member, join_host};
use gamekeeper_core::replication::zab::Zab;
use gamekeeper_core::server::Server;
use gamekeeper_core::service::clients::conn::Conn;
use serde_json::{Value, json};

/// The command names, each followed by its aliases.
pub const COMMANDS: &[&[&str]] = &[
    &["configuration", "conf", "config"],
    &["connection_stat_reset", "crst"],
    &["connections", "cons"],
    &["dirs"],
    &["dump"],
    &["environment", "env", "envi"],
    &["get_trace_mask", "gtmk"],
    &["hash"],
    &["initial_configuration", "icfg"],
    &["is_read_only", "isro"],
    &["last_snapshot", "lsnp"],
    &["leader", "lead"],
    &["log_level"],
    &["monitor", "mntr"],
    &["observer_connection_stat_reset", "orst"],
    &["observers", "obsr"],
    &["ruok"],
    &["server_stats", "srvr"],
    &["stat_reset", "srst"],
    &["stats", "stat"],
    &["system_properties", "sysp"],
    &["voting_view"],
    &["watch_summary", "wchs"],
    &["watches", "wchc"],
    &["watches_by_path", "wchp"],
    &["zabstate"],
];

fn resolve_alias(name: &str) -> Option<&'static str> {
    let known = COMMANDS.iter().find(|names| names.contains(&name));
    known.map(|names| names[0])
}

/// True if the response to this command contains session ids, or settings that may be secret.
pub fn is_confidential(name: &str) -> bool {
    matches!(
        resolve_alias(name),
        Some("connections" | "dump" | "system_properties" | "watches" | "watches_by_path")
    )
}

/// Returns the response and an optional input for the state machine. As in ZooKeeper, a failed
/// command reports its error under the key `error`.
pub fn respond(name: &str, cfg: &ZooCfg, server: &Server, now: Now) -> (Listing, Option<Input>) {
    let Some(command) = resolve_alias(name) else {
        let error = format!("Unknown command: {name}");
        return (
            object(&json!({"command": name, "error": error}), Vec::new()),
            None,
        );
    };
    let is_available = match command {
        "environment" | "get_trace_mask" | "log_level" | "monitor" | "system_properties"
        | "zabstate" => true,
        "server_stats" | "stats" => server.mode().is_some(),
        // With read-only mode, this passes without a quorum, so operators use it as a liveness probe.
        // It must not kill a restarted server that waits for its peers.
        "ruok" if server.config().service.read_only_wait_ms.is_some() => {
            server.role() != Role::Recovering
        }
        _ => server.is_serving(),
    };
    if !is_available {
        return (
            object(&json!({"command": name, "error": NOT_SERVING}), Vec::new()),
            None,
        );
    }
    let input = match command {
        "connection_stat_reset" => Some(Input::ResetConnectionStats),
        "stat_reset" => Some(Input::ResetServerStats),
        _ => None,
    };
    let mut response = result(command, &cfg.with_current_members(server), server, now);
    response["command"] = json!(command);
    response["error"] = response["error"].take();
    (object(&response, lists(command, server)), input)
}

/// Formats an object that has at least one member, followed by `more` members.
fn object(members: &Value, more: Vec<Part>) -> Listing {
    let text = pretty(members, 0);
    let open = text.strip_suffix("\n}").expect("the object has a member");
    let mut parts = vec![open.into()];
    parts.extend(more);
    parts.push("\n}\n".into());
    Listing::new(parts)
}

/// Formats JSON with the spacing of ZooKeeper's pretty printer, because scripts match text such as
/// `"server_state" : "leader"`. The value is nested in `depth` objects.
pub(crate) fn pretty(value: &Value, depth: usize) -> String {
    let indent = "  ".repeat(depth);
    match value {
        Value::Object(members) if members.is_empty() => "{ }".into(),
        Value::Object(members) => {
            let lines: Vec<String> = members
                .iter()
                .map(|(key, value)| {
                    format!("{indent}  {} : {}", json!(key), pretty(value, depth + 1))
                })
                .collect();
            format!("{{\n{}\n{indent}}}", lines.join(",\n"))
        }
        Value::Array(items) if items.is_empty() => "[ ]".into(),
        Value::Array(items) => {
            let items: Vec<String> = items.iter().map(|item| pretty(item, depth)).collect();
            format!("[ {} ]", items.join(", "))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => value.to_string(),
    }
}

/// The JSON members of a response that grow with the number of clients. Each starts with a comma.
fn lists(command: &str, server: &Server) -> Vec<Part> {
    let map = |key: &str, rows: fn(Format) -> Part| {
        vec![
            format!(",\n  \"{key}\" : {{").into(),
            rows(Format::Json),
            "}".into(),
        ]
    };
    let connections = |brief: bool| {
        let all = listing::connections(",", move |conn, now| {
            format!("\n    {}", pretty(&connection(conn, brief, now), 2))
        });
        vec![",\n  \"connections\" : [".into(), all, "\n  ]".into()]
    };
    match command {
        "connections" => connections(false),
        "stats" => connections(true),
        "dump" => {
            let mut parts = map("expiry_time_to_session_ids", listing::expiries);
            parts.extend(map("session_id_to_ephemeral_paths", listing::ephemerals));
            parts
        }
        "watch_summary" => {
            let counts = server.clients().watches().data_counts();
            let text = format!(
                ",\n  \"num_connections\" : {},\n  \"num_paths\" : {},\n  \"num_total_watches\" : {}",
                counts.connections, counts.paths, counts.watches
            );
            vec![text.into()]
        }
        "watches" => map("session_id_to_watched_paths", listing::watches_by_session),
        "watches_by_path" => map("path_to_session_ids", listing::watches_by_path),
        _ => Vec::new(),
    }
}

/// The JSON members of a response, except for its [`lists`].
fn result(command: &str, cfg: &ZooCfg, server: &Server, now: Now) -> Value {
    match command {
        "configuration" => {
            let conf = cfg.conf(dir_sizes(cfg));
            conf.lines()
                .take_while(|line| !line.starts_with("membership"))
                .filter_map(|line| setting(line, snake_case))
                .collect()
        }
        "environment" => {
            let setting = |line| setting(line, str::to_string);
            ENVIRONMENT.lines().filter_map(setting).collect()
        }
        "initial_configuration" => {
            let conf = cfg.conf(dir_sizes(cfg));
            let members = conf.split_once(MEMBERSHIP);
            json!({"initial_configuration": members.map_or("", |(_, members)| members)})
        }
        "connections" => json!({"secure_connections": []}),
        "dirs" => {
            let [data, log] = dir_sizes(cfg);
            json!({"datadir_size": data, "logdir_size": log})
        }
        "get_trace_mask" => json!({"tracemask": TRACE_MASK}),
        "hash" => {
            let digests = server
                .statistics()
                .digests
                .iter()
                .map(|(zxid, digest)| json!({"zxid": zxid.0, "digest": digest}));
            json!({"digests": digests.collect::<Vec<_>>()})
        }
        "is_read_only" => json!({"read_only": server.clients().is_read_only()}),
        "last_snapshot" => match server.statistics().last_snapshot {
            Some((zxid, taken_ms)) => {
                let timestamp = taken_ms.map_or(-1, |ms| ms / 1000);
                json!({"zxid": format!("{:x}", zxid.0), "timestamp": timestamp})
            }
            None => json!({"zxid": "ffffffffffffffff", "timestamp": -1}),
        },
        "leader" if !is_peer(server) => json!({"error": "server is not initialized"}),
        "leader" => {
            let leader = leader(server);
            let member = leader.and_then(|id| cfg.member(id));
            json!({
                "is_leader": leader == Some(server.config().zab.me),
                "leader_id": leader.map(|id| id.0),
                "leader_ip": member.map_or("", |member| &member.host),
            })
        }
        "log_level" => json!({"level": log_level::current()}),
        "monitor" => rows(server, now).into_iter().collect(),
        "observers" => {
            let learners = server.zab().map_or_else(Vec::new, Zab::synced_learners);
            let observers: Vec<Value> = learners
                .iter()
                .filter(|learner| learner.observer)
                .map(|observer| {
                    json!({
                        "sid": observer.server.0,
                        "established": unix_ms(observer.since, now),
                        "last_zxid": observer.sent.to_wire(),
                    })
                })
                .collect();
            json!({"synced_observers": observers.len(), "observers": observers})
        }
        "server_stats" => server_stats(cfg, server, now),
        "stats" => {
            let mut stats = server_stats(cfg, server, now);
            stats["secure_connections"] = json!([]);
            stats
        }
        "system_properties" => cfg
            .settings
            .iter()
            .map(|(key, value)| (format!("zookeeper.{key}"), json!(value)))
            .collect(),
        "voting_view" if !is_peer(server) => json!({"current_config": {}}),
        "voting_view" => {
            let voters = server.roles().voters;
            let views = voters.iter().filter_map(|id| {
                let member = cfg.member(*id)?;
                let view = json!({
                    "server_addresses": [member.name()],
                    "election_addresses": [join_host(&member.host, member.election_port)],
                    "client_address": client_address(member).unwrap_or_default(),
                    "learner_type": "participant",
                });
                Some((id.to_string(), view))
            });
            json!({"current_config": views.collect::<Value>()})
        }
        "zabstate" => zabstate(cfg, server),
        _ => json!({}),
    }
}

/// Splits `key=value`. A numeric value becomes a JSON number.
fn setting(line: &str, name: impl Fn(&str) -> String) -> Option<(String, Value)> {
    let (key, value) = line.split_once('=')?;
    let value = value
        .parse()
        .map_or_else(|_| json!(value), |number: i64| json!(number));
    Some((name(key), value))
}

fn connection(conn: &Conn, brief: bool, now: Now) -> Value {
    let all = &conn.traffic.all;
    let last = conn.traffic.last;
    let mut info = json!({
        "remote_socket_address": conn.addr.to_string(),
        "interest_ops": i32::from(!conn.is_paused()),
        "outstanding_requests": conn.queue.len(),
        "packets_received": all.received,
        "packets_sent": all.sent,
    });
    if !brief {
        let more = json!({
            "session_id": conn.session_id().0,
            "last_operation": last.map_or("NA", |last| op_name(last.op)),
            "established": conn.traffic.opened_ms,
            "session_timeout": conn.timeout_ms().unwrap_or(0),
            "last_cxid": last.map_or(-1, |last| last.xid),
            "last_zxid": last.map_or(-1, |last| last.zxid.to_wire()),
            "last_response_time": last.map_or(0, |last| unix_ms(last.at, now)),
            "last_latency": last.map_or(0, |last| ms(last.latency_ns)),
            "min_latency": ms(all.latency.min_ns),
            "avg_latency": mean_ms(&all.latency) as u64,
            "max_latency": ms(all.latency.max_ns),
        });
        if let (Value::Object(info), Value::Object(more)) = (&mut info, more) {
            info.extend(more);
        }
    }
    info
}

fn server_stats(cfg: &ZooCfg, server: &Server, now: Now) -> Value {
    let [data_bytes, log_bytes] = dir_sizes(cfg);
    let traffic = &server.clients().traffic().all;
    let mut stats = json!({
        "version": full_version(),
        "read_only": server.clients().is_read_only(),
        "server_stats": {
            "server_state": server_state(server),
            "packets_received": traffic.received,
            "packets_sent": traffic.sent,
            "outstanding_requests": outstanding(server),
            "num_alive_client_connections": server.clients().conns().len(),
            "min_latency": ms(traffic.latency.min_ns),
            "avg_latency": mean_ms(&traffic.latency),
            "max_latency": ms(traffic.latency.max_ns),
            "last_processed_zxid": server.database().last_zxid().to_wire(),
            "uptime": ms(now.mono.0),
            "data_dir_size": data_bytes,
            "log_dir_size": log_bytes,
            "auth_failed_count": server.clients().traffic().auth_failures,
            "provider_null": false,
        },
        "node_count": node_count(server),
    });
    if let Some([last, min, max]) = proposal_bytes(server) {
        stats["proposal_stats"] =
            json!({"last_buffer_size": last, "min_buffer_size": min, "max_buffer_size": max});
    }
    stats
}

fn leader(server: &Server) -> Option<ServerId> {
    match server.reported_role() {
        Role::Leading { .. } => Some(server.config().zab.me),
        Role::Following { leader, .. } | Role::Observing { leader, .. } => Some(leader),
        Role::Recovering | Role::Looking | Role::Electing { .. } | Role::Halted => None,
    }
}

/// Whether the server leads, follows or observes in an ensemble. ZooKeeper reports details of the
/// ensemble only in these states.
fn is_peer(server: &Server) -> bool {
    server.reported_role().serves() && !server.is_standalone()
}

fn client_address(member: &Member) -> Option<String> {
    let (host, port) = member.client.as_ref()?;
    Some(join_host(host.as_deref().unwrap_or("0.0.0.0"), *port))
}

/// Formats an address as ZooKeeper serializes its class `MultipleAddresses`.
fn addresses(host: &str, port: u16) -> Value {
    let address = join_host(host, port);
    json!({
        "empty": false,
        "one": address,
        "reachable_address": address,
        "reachable_or_one": address,
        "all_addresses": [address],
        "all_reachable_addresses": [address],
        "all_reachable_addresses_or_all": [address],
        "wildcard_addresses": [join_host("0.0.0.0", port)],
        "all_host_strings": [host],
        "all_ports": [port],
    })
}

fn zabstate(cfg: &ZooCfg, server: &Server) -> Value {
    if !is_peer(server) {
        return json!({"voting": false, "zabstate": ""});
    }
    let me = server.config().zab.me;
    let last = server.database().last_zxid();
    let member = cfg.member(me);
    json!({
        "myid": me.0,
        "is_leader": leader(server) == Some(me),
        "quorum_address": member.map(|member| addresses(&member.host, member.port)),
        "election_address": member.map(|member| addresses(&member.host, member.election_port)),
        "client_address": member.and_then(client_address),
        "voting": votes(server),
        "last_zxid": last.to_string(),
        "zab_epoch": last.epoch().0,
        "zab_counter": last.counter(),
        "zabstate": "broadcast",
    })
}
