//! Groups the events of a run by server and by client. Each has a *lane*, its row in a swimlane
//! diagram.
//!
//! A server's lane consists of *spans*, the intervals in which its state did not change. They cover
//! the whole run without gaps or overlaps.

use crate::elections::{Election, elections};
use crate::read::Run;
use crate::rundir::{Event, MachineNames, Role, ServerEvent, TraceDetail, TraceEvent, TraceKind};
use crate::system::{ClientRecord, Completion, RecordKind};
use crate::timeline::{self, Actor, TimelineEntry};
use serde::Serialize;
use std::collections::BTreeMap;
use std::ops::Range;

#[derive(Debug)]
pub struct Lanes {
    /// The end of the run, in nanoseconds.
    pub end: u64,
    /// Sorted by server id.
    pub servers: Vec<ServerLane>,
    pub clients: Vec<ClientLane>,
    pub names: MachineNames,
    pub elections: Vec<Election>,
    /// What the system under test calls [`Span::epoch`]: "epoch" or "term".
    pub epoch_noun: &'static str,
    /// All events, in time order.
    pub entries: Vec<TimelineEntry>,
    /// For each record of the history, its index in `entries`.
    pub record_entries: Vec<usize>,
    /// The timeline: indices of the events that explain the violation.
    pub timeline: Vec<usize>,
}

/// The state of a server, as the report shows it. The legend has the states in this order.
#[derive(
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Debug,
    Serialize,
    strum::IntoStaticStr,
    strum::VariantArray,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum State {
    Down,
    /// Running in a system that has no roles, or that reports only the leader role.
    Running,
    /// Recovering its state from disk.
    Recovering,
    /// Has no leader.
    Looking,
    /// A leader is elected, and agrees on a new epoch with its learners (Zab's phase 1).
    Discovery,
    /// The leader sends its history to its learners (Zab's phase 2).
    Synchronising,
    Following,
    Observing,
    Leading,
    Halted,
}

impl State {
    /// Returns the display name, which is also the name of the state's colour in the stylesheet.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct Span {
    pub state: State,
    pub from: u64,
    pub until: u64,
    pub epoch: Option<u32>,
    pub leader: Option<u16>,
    /// How a learner is synchronised, such as `SNAP`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub method: Option<&'static str>,
}

#[derive(Debug)]
pub struct ServerLane {
    pub id: u16,
    pub observer: bool,
    /// The number of times that the server's process was started.
    pub processes: u32,
    pub spans: Vec<Span>,
    /// The intervals during which the process was paused.
    pub pauses: Vec<(u64, u64)>,
}

/// One request of a client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Operation {
    pub id: i32,
    /// Index of the invocation record.
    pub invoke: usize,
    /// Index of the record of the response or of the connection loss.
    pub end: Option<usize>,
    pub from: u64,
    /// The time of the response or connection loss, or the end of the run if there was neither.
    pub until: u64,
    pub completion: Completion,
}

#[derive(Debug, Default)]
pub struct ClientLane {
    pub process: u32,
    /// The part of the history from the first record of this process to its last.
    pub records: Range<usize>,
    pub operations: Vec<Operation>,
    pub connections: u64,
    pub expired: u64,
    pub notified: u64,
}

impl Lanes {
    pub fn of(run: &Run) -> Lanes {
        let last_event = run.events.last().map_or(0, |event| event.time);
        let last_record = run.history.iter().map(|record| record.time).max();
        let end = run
            .outcome
            .virtual_ns
            .max(last_event)
            .max(last_record.unwrap_or(0))
            .max(1);
        let cluster = run.scenario.cluster;
        let mut servers: Vec<ServerLane> = (1..=cluster.servers())
            .map(|id| server_lane(run, id, id > cluster.voters && id <= cluster.members(), end))
            .collect();
        let entries = timeline::entries(run);
        add_synchronisations(&mut servers, &entries, run);
        let mut record_entries = vec![0; run.history.len()];
        for (index, entry) in entries.iter().enumerate() {
            if let Some(record) = entry.record {
                record_entries[record] = index;
            }
        }
        Lanes {
            record_entries,
            timeline: timeline::choose(run, &entries),
            entries,
            end,
            epoch_noun: run.vocabulary.epoch,
            names: run.outcome.names.clone(),
            elections: elections(&run.events, &servers),
            clients: client_lanes(&run.history, end),
            servers,
        }
    }
}

impl Span {
    /// A span whose end is not known yet.
    pub(crate) fn open(from: u64, state: State, leader: Option<u16>, epoch: Option<u32>) -> Span {
        Span {
            state,
            from,
            until: from,
            epoch,
            leader,
            method: None,
        }
    }
}

/// Ends the last span at `time`, and removes it if it is empty.
fn close(spans: &mut Vec<Span>, time: u64) {
    if let Some(last) = spans.pop().filter(|last| last.from < time) {
        spans.push(Span {
            until: time,
            ..last
        });
    }
}

/// Begins `next`, unless it only continues the last span.
fn enter(spans: &mut Vec<Span>, next: Span) {
    let key = |span: &Span| (span.state, span.leader, span.epoch);
    if spans.last().map(key) != Some(key(&next)) {
        close(spans, next.from);
        spans.push(next);
    }
}

fn server_lane(run: &Run, id: u16, observer: bool, end: u64) -> ServerLane {
    let mut lane = ServerLane {
        id,
        observer,
        processes: 0,
        spans: vec![Span::open(0, State::Down, None, None)],
        pauses: Vec::new(),
    };
    let mut paused = None;
    // A spare server is started and stopped at time 0, before its process runs.
    let mut unused_starts = 0;
    let about_process = |event: &&TraceEvent| {
        use TraceKind::{Exit, Kill, Pause, PowerLoss, Resume, Start};
        matches!(event.kind, Start | Exit | Kill | PowerLoss | Pause | Resume)
            && event.server() == Some(id)
    };
    let mut process_events = run.trace.iter().filter(about_process).peekable();
    let mine = |event: &&ServerEvent| event.server == id;
    let mut events = run.events.iter().filter(mine).peekable();
    loop {
        let event_at = events.peek().map_or(u64::MAX, |event| event.time);
        // On a tie, a process start precedes that process's events, and an exit follows them.
        let process_event = process_events.next_if(|event| match event.kind {
            TraceKind::Start => event.time <= event_at,
            _ => event.time < event_at || event_at == u64::MAX,
        });
        if let Some(event) = process_event {
            let time = event.time.min(end);
            match event.kind {
                TraceKind::Pause => {
                    paused = Some(time);
                    continue;
                }
                TraceKind::Resume => {}
                TraceKind::Start => {
                    if let TraceDetail::Numbers([process, ..]) = event.detail {
                        lane.processes = lane
                            .processes
                            .max((process as u32).saturating_sub(unused_starts));
                    }
                    let begins = match run.scenario.timing {
                        Some(_) => State::Recovering,
                        None => State::Running,
                    };
                    enter(&mut lane.spans, Span::open(time, begins, None, None));
                }
                _ => {
                    if time == 0 {
                        unused_starts += std::mem::take(&mut lane.processes);
                    }
                    enter(&mut lane.spans, Span::open(time, State::Down, None, None));
                }
            }
            lane.pauses.extend(paused.take().map(|from| (from, time)));
        } else if let Some(event) = events.next() {
            lane.processes = lane.processes.max(event.process);
            apply_event(&mut lane.spans, event);
        } else {
            break;
        }
    }
    lane.pauses.extend(paused.map(|from| (from, end)));
    close(&mut lane.spans, end);
    lane
}

/// Divides the spans of discovery, because a server reports no role for synchronisation. That phase
/// begins when the leader sends its first message, and when the learner receives it.
fn add_synchronisations(servers: &mut [ServerLane], entries: &[TimelineEntry], run: &Run) {
    for entry in entries {
        let Some(method) = (run.vocabulary.sync_method)(&entry.text) else {
            continue;
        };
        for lane in servers.iter_mut() {
            let server = Actor::Server(lane.id);
            if entry.who == server {
                lane.end_discovery(entry.time, None);
            }
            for (receiver, arrival) in &entry.to {
                if let Some(time) = arrival
                    && *receiver == server
                {
                    lane.end_discovery(*time, Some(method));
                }
            }
        }
    }
}

impl ServerLane {
    /// Begins the synchronisation, if the server is in discovery at `time`.
    fn end_discovery(&mut self, time: u64, method: Option<&'static str>) {
        let index = self.spans.partition_point(|span| span.until <= time);
        if let Some(span) = self.spans.get_mut(index)
            && span.state == State::Discovery
        {
            let next = Span {
                state: State::Synchronising,
                from: time,
                method,
                ..*span
            };
            span.until = time;
            self.spans.insert(index + 1, next);
            self.spans.retain(|span| span.from < span.until);
        }
    }
}

fn apply_event(spans: &mut Vec<Span>, event: &ServerEvent) {
    let (state, leader, epoch) = match event.event {
        Event::Role(role) => match role {
            Role::Running => (State::Running, None, None),
            Role::Recovering => (State::Recovering, None, None),
            Role::Looking => (State::Looking, None, None),
            Role::Electing { leader } => (State::Discovery, Some(leader), None),
            Role::Leading { epoch } => (State::Leading, None, Some(epoch)),
            Role::Following { leader, epoch } => (State::Following, Some(leader), Some(epoch)),
            Role::Observing { leader, epoch } => (State::Observing, Some(leader), Some(epoch)),
            Role::Halted => (State::Halted, None, None),
        },
        Event::Halted { .. } => (State::Halted, None, None),
        _ => return,
    };
    enter(spans, Span::open(event.time, state, leader, epoch));
}

fn client_lanes(records: &[ClientRecord], end: u64) -> Vec<ClientLane> {
    let mut lanes: BTreeMap<u32, ClientLane> = BTreeMap::new();
    for (index, record) in records.iter().enumerate() {
        let lane = lanes.entry(record.process).or_insert_with(|| ClientLane {
            process: record.process,
            records: index..index,
            ..ClientLane::default()
        });
        lane.records.end = index + 1;
        match record.kind {
            RecordKind::Invoke { id, .. } => lane.operations.push(Operation {
                id,
                invoke: index,
                end: None,
                from: record.time,
                until: end,
                completion: Completion::Unknown,
            }),
            RecordKind::Complete { id, completion } => {
                // Ids restart with each session, so match the most recent pending request.
                if let Some(operation) = lane
                    .operations
                    .iter_mut()
                    .rev()
                    .find(|op| op.id == id && op.end.is_none())
                {
                    operation.end = Some(index);
                    operation.until = record.time;
                    operation.completion = completion;
                }
            }
            RecordKind::Connected { .. } => lane.connections += 1,
            RecordKind::Expired => lane.expired += 1,
            RecordKind::Notified => lane.notified += 1,
            RecordKind::Disconnected
            | RecordKind::Abandoned
            | RecordKind::Final
            | RecordKind::Other => {}
        }
    }
    lanes.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Directory;

    #[test]
    fn spans_cover_the_run_without_gap() {
        for lane in Directory::new().lanes().servers {
            let mut at = 0;
            for span in &lane.spans {
                assert_eq!(span.from, at);
                at = span.until;
            }
            assert_eq!(at, 4_000_000_000);
        }
    }

    #[test]
    fn killed_leader_is_down_and_recovers() {
        let lanes = Directory::new().lanes();
        let states: Vec<State> = lanes.servers[0].spans.iter().map(|s| s.state).collect();
        let expected = [
            State::Recovering,
            State::Looking,
            State::Leading,
            State::Down,
            State::Recovering,
        ];
        assert_eq!(states, expected);
        assert_eq!(lanes.servers[0].processes, 2);
    }

    #[test]
    fn leader_and_learner_pass_through_discovery_and_synchronisation() {
        let dir = Directory::new();
        let events = r#"{"time":10,"server":2,"process":1,"event":"role","role":"electing","leader":2}
{"time":20,"server":3,"process":1,"event":"role","role":"electing","leader":2}
{"time":40,"server":3,"process":1,"event":"received","from":2,"sent":30,"message":{"text":"Snapshot"}}
"#;
        dir.put("events.jsonl", events);
        let lanes = dir.lanes();
        for (index, time, method) in [(1, 30, None), (2, 40, Some("SNAP"))] {
            let [_, discovery, sync] = lanes.servers[index].spans[..] else {
                panic!("{:?}", lanes.servers[index]);
            };
            assert_eq!((discovery.state, discovery.until), (State::Discovery, time));
            assert_eq!((sync.state, sync.method), (State::Synchronising, method));
        }
    }

    #[test]
    fn responses_are_matched_to_requests() {
        let lanes = Directory::new().lanes();
        let completions: Vec<Completion> = lanes.clients[1]
            .operations
            .iter()
            .map(|op| op.completion)
            .collect();
        assert_eq!(completions, [Completion::Failed, Completion::Unknown]);
        assert_eq!(lanes.clients[0].operations[0].until, 1_100_000_000);
    }
}
