//! Tests persistent watches by comparing the checker with a simple model of a server, which
//! computes the notifications that each connection must get.

use crate::handwritten::verify;
use crate::{reference_service, rng};
use gamekeeper_checker::history::*;
use gamekeeper_checker::{Options, Property, Verdict, check};
use reference_service::{ReferenceService, Workload, valid_history, valid_history_with_log};
use rng::Rng;
use std::collections::{BTreeMap, BTreeSet};

const PERSISTENT: Workload = Workload {
    clients: 4,
    steps: 600,
    paths: 4,
    losses: 0,
    watches: 4,
    closes: 1,
    acls: false,
    persistent_one_in: 3,
    notify_zxid: true,
    sequential: true,
};

#[test]
fn correct_histories_are_valid() {
    for (losses, notify_zxid, acls) in [
        (0, true, false),
        (0, false, false),
        (30, true, false),
        (30, false, false),
        (0, true, true),
        (0, false, true),
    ] {
        let workload = Workload {
            losses,
            notify_zxid,
            acls,
            ..PERSISTENT
        };
        for seed in 0..60 {
            let history = valid_history_with_log(seed, workload);
            let verdict = verify(&history);
            let which = format!("seed {seed}, {losses}, {notify_zxid}, {acls}");
            assert_eq!(verdict.word(), "valid", "{which}: {verdict}");
        }
    }
}

/// In an open world, omitting a client from a correct history never causes a violation.
#[test]
fn omitting_a_client_keeps_the_history_valid() {
    for seed in 0..120 {
        let workload = Workload {
            losses: [0, 30][seed as usize % 2],
            notify_zxid: seed % 3 > 0,
            acls: seed % 5 == 0,
            ..PERSISTENT
        };
        let mut history = valid_history(seed, workload);
        history.header.world = World::Open;
        let left_out = seed as u32 % 5;
        history.records.retain(|record| record.process != left_out);
        let verdict = check(&history, &Options::default());
        assert_eq!(verdict.word(), "valid", "seed {seed}: {verdict}");
    }
}

/// The watches that a server holds for one connection.
#[derive(Default)]
struct Server {
    data: BTreeSet<String>,
    child: BTreeSet<String>,
    persistent: BTreeSet<String>,
    recursive: BTreeSet<String>,
}

impl Server {
    fn fires(&mut self, event: EventType, path: &str) -> bool {
        let below = |own: &String| {
            let rest = path.strip_prefix(own.trim_end_matches('/'));
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        let list = event == EventType::NodeChildrenChanged;
        let mut fires = self.persistent.contains(path);
        fires |= !list && self.recursive.iter().any(below);
        if !list {
            fires |= self.data.remove(path);
        }
        if list || event == EventType::NodeDeleted {
            fires |= self.child.remove(path);
        }
        fires
    }

    fn completed(&mut self, op: &Op, result: &Result<Reply, ErrorCode>) {
        let Some(path) = op.path().map(ToString::to_string) else {
            return;
        };
        let there = result.is_ok();
        match op {
            Op::Get { watch: true, .. } if there => drop(self.data.insert(path)),
            Op::Exists { watch: true, .. } => drop(self.data.insert(path)),
            Op::Children { watch: true, .. } if there => drop(self.child.insert(path)),
            Op::AddWatch { mode, .. } => match mode {
                WatchMode::Persistent => drop(self.persistent.insert(path)),
                WatchMode::Recursive => drop(self.recursive.insert(path)),
            },
            Op::RemoveWatches { watches, .. } => {
                let all = *watches == WatchKind::Any;
                for (kind, set) in [
                    (WatchKind::Data, &mut self.data),
                    (WatchKind::Children, &mut self.child),
                    (WatchKind::Persistent, &mut self.persistent),
                    (WatchKind::Recursive, &mut self.recursive),
                ] {
                    if all || *watches == kind {
                        set.remove(&path);
                    }
                }
            }
            _ => {}
        }
    }
}

/// The state of one client's connection, reconstructed from its records.
#[derive(Default)]
struct Followed {
    server: Server,
    position: i64,
    /// Notifications still due for the transactions up to `position`.
    expected_events: Vec<(i64, EventType, String)>,
    notified: Vec<(i64, EventType, String)>,
}

impl Followed {
    /// Advances the server to `zxid`. The watches that fire on the way become due.
    fn advance_to(&mut self, events: &[(i64, EventType, String)], zxid: i64) {
        let from = self.position;
        for (at, event, path) in events {
            if (from + 1..=zxid).contains(at) && self.server.fires(*event, path) {
                self.expected_events.push((*at, *event, path.clone()));
            }
        }
        self.position = zxid.max(from);
    }

    /// True if all notifications that are due up to `zxid` have arrived, and no others.
    fn is_settled(&mut self, zxid: i64) -> bool {
        let newer = self
            .notified
            .split_off(self.notified.partition_point(|notified| notified.0 <= zxid));
        let mut notified = std::mem::replace(&mut self.notified, newer);
        notified.sort();
        self.expected_events.sort();
        std::mem::take(&mut self.expected_events) == notified
    }
}

/// Returns whether every client received the notifications it registered for: in order, once, and
/// before any newer state. The history must have no connection losses, and its notifications must
/// carry zxids. Returns None if a client received a response whose zxid is lower than that of a
/// preceding notification. No server sends such a response, but the rules for notifications do not
/// forbid it.
fn is_notified_correctly(history: &History, events: &[(i64, EventType, String)]) -> Option<bool> {
    let mut clients: BTreeMap<u32, Followed> = BTreeMap::new();
    let mut requests: BTreeMap<(u32, i32), Op> = BTreeMap::new();
    for record in &history.records {
        let client = clients.entry(record.process).or_default();
        match &record.body {
            Body::Invoke { xid, op, .. } => {
                drop(requests.insert((record.process, *xid), op.clone()))
            }
            Body::Return { xid, zxid, result } => {
                client.advance_to(events, *zxid);
                if !client.is_settled(*zxid) {
                    return Some(false);
                }
                if !client.notified.is_empty() {
                    return None;
                }
                client
                    .server
                    .completed(&requests[&(record.process, *xid)], result);
            }
            Body::Notify { zxid, event, path } => {
                let last = client
                    .notified
                    .last()
                    .map_or(client.position, |notified| notified.0 - 1);
                if *zxid <= last {
                    return Some(false);
                }
                client.notified.push((*zxid, *event, path.to_string()));
            }
            Body::Session(
                SessionEvent::Connecting { .. }
                | SessionEvent::Connected { .. }
                | SessionEvent::Disconnected,
            ) => {
                let ended = std::mem::take(client);
                if !ends_correctly(ended, events) {
                    return Some(false);
                }
            }
            _ => {}
        }
    }
    Some(
        clients
            .into_values()
            .all(|client| ends_correctly(client, events)),
    )
}

/// True if the notifications after the last response are a prefix of the expected ones.
fn ends_correctly(mut client: Followed, events: &[(i64, EventType, String)]) -> bool {
    let Some(last) = client.notified.last().map(|notified| notified.0) else {
        return true;
    };
    client.advance_to(events, last - 1);
    let newest = client.notified.split_off(
        client
            .notified
            .partition_point(|notified| notified.0 < last),
    );
    let settled = client.is_settled(last - 1);
    client.advance_to(events, last);
    settled
        && newest.iter().all(|notified| {
            let at = client
                .expected_events
                .iter()
                .position(|event| event == notified);
            at.map(|at| client.expected_events.remove(at)).is_some()
        })
}

/// Corrupts one notification and returns a description of the change.
fn corrupt(history: &mut History, rng: &mut Rng) -> Option<&'static str> {
    let notified = |record: &Record| matches!(record.body, Body::Notify { .. });
    let all: Vec<usize> = (0..history.records.len())
        .filter(|&at| notified(&history.records[at]))
        .collect();
    if all.is_empty() {
        return None;
    }
    let at = all[rng.below(all.len())];
    let process = history.records[at].process;
    let own: Vec<usize> = (0..history.records.len())
        .filter(|&other| history.records[other].process == process && other != at)
        .collect();
    Some(match rng.below(6) {
        0 => {
            history.records.remove(at);
            "skipped"
        }
        1 => {
            history.records.insert(at, history.records[at].clone());
            "doubled"
        }
        2 => {
            if let Body::Notify { event, .. } = &mut history.records[at].body {
                *event = EventType::of_number(1 + rng.below(4) as i32)?;
            }
            "of another type"
        }
        3 => {
            if let Body::Notify { path, .. } = &mut history.records[at].body {
                *path = ["/", "/n0", "/n1", "/n0/c0", "/n1/c1"][rng.below(5)].into();
            }
            "of another path"
        }
        // Move the notification before or after another record of the same client.
        _ => {
            let near = own
                .iter()
                .position(|&other| other > at)
                .unwrap_or(own.len());
            let to = (near + rng.below(9)).saturating_sub(4).min(own.len() - 1);
            let record = history.records.remove(at);
            let to = own[to] - usize::from(own[to] > at);
            let time = history.records[to].time;
            history
                .records
                .insert(to + usize::from(to >= at), Record { time, ..record });
            "moved"
        }
    })
}

#[test]
fn checker_agrees_with_a_naive_server_on_intact_and_corrupted_histories() {
    let mut seen: BTreeMap<(&str, bool), usize> = BTreeMap::new();
    let mut properties: BTreeMap<Property, usize> = BTreeMap::new();
    for seed in 0..500 {
        let workload = Workload {
            steps: 250,
            ..PERSISTENT
        };
        let mut service = ReferenceService::new(seed, workload);
        (0..workload.steps).for_each(|_| service.step());
        service.finish();
        let events = service.events();
        let mut history = service.history;
        let mut rng = Rng(!seed);
        let how = if rng.one_in(2) {
            corrupt(&mut history, &mut rng).unwrap_or("unchanged")
        } else {
            "unchanged"
        };
        let Some(right) = is_notified_correctly(&history, &events) else {
            continue;
        };
        assert!(right || how != "unchanged", "seed {seed}");
        *seen.entry((how, right)).or_default() += 1;
        let verdict = verify(&history);
        match &verdict {
            Verdict::Valid(_) => assert!(right, "seed {seed}, {how}: valid"),
            Verdict::Invalid(violation) => {
                assert!(!right, "seed {seed}, {how}: {verdict}");
                *properties.entry(violation.property).or_default() += 1;
            }
            other => panic!("seed {seed}, {how}: {other}"),
        }
    }
    println!("{seen:?}, {properties:?}");
    for how in [
        "skipped",
        "doubled",
        "of another type",
        "of another path",
        "moved",
    ] {
        assert!(
            seen.get(&(how, false)).is_some_and(|&wrong| wrong > 8),
            "{seen:?}"
        );
    }
    for property in [
        Property::WatchBeforeData,
        Property::WatchOneShot,
        Property::WatchNotSpurious,
    ] {
        assert!(properties.contains_key(&property), "{properties:?}");
    }
}
