//! Persistent watches: the checker agrees with a simple server that knows which notifications each
//! connection must get.

use crate::{dice, reference_service};
use dice::Dice;
use gamekeeper_checker::certify::certify;
use gamekeeper_checker::history::*;
use gamekeeper_checker::{
    Options, Property, Verdict, check, check_verified, check_with_certificate,
};
use reference_service::{ReferenceService, Shape, valid_history, valid_history_with_log};
use std::collections::{BTreeMap, BTreeSet};

const PERSISTENT: Shape = Shape {
    clients: 4,
    steps: 600,
    paths: 4,
    losses: 0,
    watches: 4,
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
        let shape = Shape {
            losses,
            notify_zxid,
            acls,
            ..PERSISTENT
        };
        for seed in 0..60 {
            let history = valid_history_with_log(seed, shape);
            let verdict = check_verified(&history, &Options::default());
            let which = format!("seed {seed}, {losses}, {notify_zxid}, {acls}");
            assert!(matches!(verdict, Verdict::Valid(_)), "{which}: {verdict}");
        }
    }
}

/// In an open world, omitting a client from a correct history never causes a violation.
#[test]
fn omitting_a_client_keeps_the_history_valid() {
    for seed in 0..120 {
        let shape = Shape {
            losses: [0, 30][seed as usize % 2],
            notify_zxid: seed % 3 > 0,
            acls: seed % 5 == 0,
            ..PERSISTENT
        };
        let mut history = valid_history(seed, shape);
        history.header.world = World::Open;
        let left_out = seed as u32 % 5;
        history.records.retain(|record| record.process != left_out);
        let verdict = check(&history, &Options::default());
        assert!(
            matches!(verdict, Verdict::Valid(_)),
            "seed {seed}: {verdict}"
        );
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
    owed: Vec<(i64, EventType, String)>,
    reported: Vec<(i64, EventType, String)>,
}

impl Followed {
    /// Advances the server to `zxid`. The watches that fire on the way become due.
    fn advance_to(&mut self, events: &[(i64, EventType, String)], zxid: i64) {
        let from = self.position;
        for (at, event, path) in events {
            if (from + 1..=zxid).contains(at) && self.server.fires(*event, path) {
                self.owed.push((*at, *event, path.clone()));
            }
        }
        self.position = zxid.max(from);
    }

    /// True if exactly the due notifications up to `zxid` have arrived.
    fn is_settled(&mut self, zxid: i64) -> bool {
        let newer = self
            .reported
            .split_off(self.reported.partition_point(|reported| reported.0 <= zxid));
        let mut reported = std::mem::replace(&mut self.reported, newer);
        reported.sort();
        self.owed.sort();
        std::mem::take(&mut self.owed) == reported
    }
}

/// Returns whether every client received the notifications it registered for: in order, once, and
/// before any newer state. The history must have no losses and must have zxids in notifications.
/// Returns None if a client received a response older than a preceding notification, which no
/// server sends but no notification rule forbids.
fn is_notified_correctly(history: &History, events: &[(i64, EventType, String)]) -> Option<bool> {
    let mut clients: BTreeMap<u32, Followed> = BTreeMap::new();
    let mut asked: BTreeMap<(u32, i32), Op> = BTreeMap::new();
    for record in &history.records {
        let client = clients.entry(record.process).or_default();
        match &record.body {
            Body::Invoke { xid, op, .. } => drop(asked.insert((record.process, *xid), op.clone())),
            Body::Return { xid, zxid, result } => {
                client.advance_to(events, *zxid);
                if !client.is_settled(*zxid) {
                    return Some(false);
                }
                if !client.reported.is_empty() {
                    return None;
                }
                client
                    .server
                    .completed(&asked[&(record.process, *xid)], result);
            }
            Body::Notify { zxid, event, path } => {
                let last = client
                    .reported
                    .last()
                    .map_or(client.position, |reported| reported.0 - 1);
                if *zxid <= last {
                    return Some(false);
                }
                client.reported.push((*zxid, *event, path.to_string()));
            }
            Body::Session(
                SessionEvent::Connecting { .. }
                | SessionEvent::Connected { .. }
                | SessionEvent::Disconnected,
            ) => {
                let ended = std::mem::take(client);
                if !ends_rightly(ended, events) {
                    return Some(false);
                }
            }
            _ => {}
        }
    }
    let mut left = clients.into_values();
    Some(left.all(|client| ends_rightly(client, events)))
}

/// True if the notifications after the last response are a prefix of the expected ones.
fn ends_rightly(mut client: Followed, events: &[(i64, EventType, String)]) -> bool {
    let Some(last) = client.reported.last().map(|reported| reported.0) else {
        return true;
    };
    client.advance_to(events, last - 1);
    let newest = client.reported.split_off(
        client
            .reported
            .partition_point(|reported| reported.0 < last),
    );
    let settled = client.is_settled(last - 1);
    client.advance_to(events, last);
    settled
        && newest.iter().all(|reported| {
            let at = client.owed.iter().position(|owed| owed == reported);
            at.map(|at| client.owed.remove(at)).is_some()
        })
}

/// Corrupts one notification and returns a description of the change.
fn corrupt(history: &mut History, dice: &mut Dice) -> Option<&'static str> {
    let reported = |record: &Record| matches!(record.body, Body::Notify { .. });
    let all: Vec<usize> = (0..history.records.len())
        .filter(|&at| reported(&history.records[at]))
        .collect();
    if all.is_empty() {
        return None;
    }
    let at = all[dice.below(all.len())];
    let process = history.records[at].process;
    let own: Vec<usize> = (0..history.records.len())
        .filter(|&other| history.records[other].process == process && other != at)
        .collect();
    Some(match dice.below(6) {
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
                *event = EventType::of_number(1 + dice.below(4) as i32)?;
            }
            "of another type"
        }
        3 => {
            if let Body::Notify { path, .. } = &mut history.records[at].body {
                *path = ["/", "/n0", "/n1", "/n0/c0", "/n1/c1"][dice.below(5)].into();
            }
            "of another path"
        }
        // Move it before or after another record of its client.
        _ => {
            let near = own
                .iter()
                .position(|&other| other > at)
                .unwrap_or(own.len());
            let to = (near + dice.below(9)).saturating_sub(4).min(own.len() - 1);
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
fn checker_agrees_with_a_naive_server_when_half_is_corrupted() {
    let mut seen: BTreeMap<(&str, bool), usize> = BTreeMap::new();
    let mut properties: BTreeMap<Property, usize> = BTreeMap::new();
    for seed in 0..500 {
        let shape = Shape {
            steps: 250,
            ..PERSISTENT
        };
        let mut service = ReferenceService::new(seed, shape);
        (0..shape.steps).for_each(|_| service.step());
        service.finish();
        let (events, mut history) = (service.events(), service.history);
        let mut dice = Dice(!seed);
        let how = if dice.one_in(2) {
            corrupt(&mut history, &mut dice).unwrap_or("as it was")
        } else {
            "as it was"
        };
        let Some(right) = is_notified_correctly(&history, &events) else {
            continue;
        };
        assert!(right || how != "as it was", "seed {seed}");
        *seen.entry((how, right)).or_default() += 1;
        let (verdict, certificate) = check_with_certificate(&history, &Options::default(), &mut 0);
        match &verdict {
            Verdict::Valid(_) => assert!(right, "seed {seed}, {how}: valid"),
            Verdict::Invalid(violation) => {
                assert!(!right, "seed {seed}, {how}: {verdict}");
                *properties.entry(violation.property).or_default() += 1;
            }
            other => panic!("seed {seed}, {how}: {other}"),
        }
        if let Some(certificate) = certificate {
            let opinion = certify(&history, &certificate);
            assert_eq!(opinion, Ok(()), "seed {seed}, {how}");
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
