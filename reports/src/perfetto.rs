//! Exports a run in the trace-event format of Perfetto and Chrome's trace viewer, with one track
//! per server and client, and messages as flows between tracks.
//!
//! Format: "Trace Event Format" of the Chromium project.

use crate::lanes::Lanes;
use crate::timeline::{Actor, TimelineEntry, us};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const SERVERS: u32 = 1;
const CLIENTS: u32 = 2;
const MACHINES: u32 = 3;

pub fn trace(lanes: &Lanes) -> Value {
    let mut events = vec![named(SERVERS, "servers"), named(CLIENTS, "clients")];
    for server in &lanes.servers {
        let track = (SERVERS, u32::from(server.id));
        events.push(track_name(track, &lanes.names.server_label(server.id)));
        for span in &server.spans {
            let epoch = span.epoch.map_or(String::new(), |epoch| {
                format!(" {} {epoch}", lanes.epoch_noun)
            });
            let name = format!("{}{epoch}", span.state.name());
            events.push(slice(track, &name, span.from, span.until - span.from));
        }
    }
    for client in &lanes.clients {
        let track = (CLIENTS, client.process);
        events.push(track_name(
            track,
            &lanes.names.label(Actor::Client(client.process)),
        ));
    }
    let machines = BTreeSet::from_iter(lanes.entries.iter().filter_map(|entry| match entry.who {
        Actor::Machine(number) => Some(number),
        Actor::Server(_) | Actor::Client(_) => None,
    }));
    if !machines.is_empty() {
        events.push(named(MACHINES, "client machines"));
    }
    for number in machines {
        let name = lanes.names.label(Actor::Machine(number));
        events.push(track_name((MACHINES, number), &name));
    }
    for (number, entry) in lanes.entries.iter().enumerate() {
        add(&mut events, number, entry);
    }
    json!({ "traceEvents": events, "displayTimeUnit": "ns" })
}

fn add(events: &mut Vec<Value>, number: usize, entry: &TimelineEntry) {
    /// The duration of a message slice. A flow must begin and end at slices of nonzero length.
    const MESSAGE_NS: u64 = 1_000;
    let track = match entry.who {
        Actor::Server(id) => (SERVERS, u32::from(id)),
        Actor::Client(number) => (CLIENTS, number),
        Actor::Machine(number) => (MACHINES, number),
    };
    let name = entry.text.as_str();
    if entry.to.is_empty() {
        let (pid, tid) = track;
        let ts = us(entry.time);
        events.push(json!({ "ph": "i", "s": "t", "name": name, "pid": pid, "tid": tid, "ts": ts }));
        return;
    }
    events.push(slice(track, name, entry.time, MESSAGE_NS));
    for (to, arrival) in &entry.to {
        let Some(arrival) = *arrival else { continue };
        let end = (SERVERS, u32::from(*to));
        events.push(slice(end, name, arrival, MESSAGE_NS));
        let id = format!("{number}-{to}");
        for (ph, (pid, tid), time) in [("s", track, entry.time), ("f", end, arrival)] {
            let ts = us(time);
            events.push(json!({
                "ph": ph, "bp": "e", "cat": "message", "name": "message",
                "id": id, "pid": pid, "tid": tid, "ts": ts,
            }));
        }
    }
}

fn slice((pid, tid): (u32, u32), name: &str, from: u64, ns: u64) -> Value {
    json!({ "ph": "X", "name": name, "pid": pid, "tid": tid, "ts": us(from), "dur": us(ns) })
}

fn named(pid: u32, name: &str) -> Value {
    json!({ "ph": "M", "name": "process_name", "pid": pid, "args": { "name": name } })
}

fn track_name((pid, tid): (u32, u32), name: &str) -> Value {
    json!({ "ph": "M", "name": "thread_name", "pid": pid, "tid": tid, "args": { "name": name } })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Directory;

    #[test]
    fn each_message_that_arrived_is_a_flow() {
        let lanes = Directory::new().lanes();
        let trace = trace(&lanes);
        let events = trace["traceEvents"].as_array().unwrap();
        let count = |ph: &str| events.iter().filter(|event| event["ph"] == ph).count();
        let arrived = lanes.entries.iter().flat_map(|entry| &entry.to);
        let arrived = arrived.filter(|(_, arrival)| arrival.is_some()).count();
        assert!(arrived > 0);
        assert_eq!((count("s"), count("f")), (arrived, arrived));
        assert_eq!(count("M"), 2 + lanes.servers.len() + lanes.clients.len());
    }
}
