//! The timeline of a violation: the last events of the servers and clients involved, in time order.
//!
//! The timeline also includes events that mention a zxid, session or path from the verdict. Routine
//! events such as acknowledgements and commits are omitted unless they mention one of those.

use crate::at::{ServerState, first_zxid};
use crate::evidence::Evidence;
use crate::read::Run;
use crate::rundir::{
    self, Event, OPERATOR_STOP, Role, ServerEvent, TraceDetail, TraceEvent, TraceKind, Verdict,
    Zxid,
};
use crate::system::{ClientRecord, RecordKind};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Maximum number of events in a timeline. A third is reserved for events that mention a zxid,
/// session or path from the verdict.
const ENTRIES_MAX: usize = 32;
/// The description of a disk rollback.
const ROLLED_BACK: &str = "the disk is rolled back to an earlier state";
/// The number of final events that are shown even if they are routine.
const LAST: usize = 5;
/// Maximum number of lines of each machine's output that are shown. Without this limit, a server's
/// start-up messages would fill the timeline between the fault and the violation.
const OUTPUT_LINES: usize = 3;
/// For a liveness failure, the number of additional events shown on each side of the start of the
/// stall.
const AROUND_STALL: usize = 8;
/// A message with a higher latency than this is shown with its delay.
const LATENCY_NS: u64 = 20_000_000;

/// Invariants whose violations concern client requests and sessions.
const ABOUT_CLIENTS: [&str; 3] = ["Liveness", "RequestOrder", "Expiry"];
/// Messages that establish a candidate as the leader.
pub(crate) const OF_ELECTIONS: [&str; 9] = [
    "LearnerInfo",
    "LeaderInfo",
    "AckEpoch",
    "Diff",
    "Trunc",
    "SnapBegin",
    "SnapEnd",
    "NewLeader",
    "AckNewLeader",
];
/// Messages that allow a server to start serving clients.
const AFTER_ELECTIONS: [&str; 3] = ["UpToDate", "Begin", "Begun"];

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Actor {
    Server(u16),
    /// A client, identified by its process number in the history.
    Client(u32),
    /// The machine of a client.
    Machine(u32),
}

impl fmt::Display for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Actor::Server(id) => write!(f, "s{id}"),
            Actor::Client(process) => write!(f, "process {process}"),
            Actor::Machine(number) => write!(f, "c{number}"),
        }
    }
}

/// One line of a timeline: an event at a server or a client.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct TimelineEntry {
    /// Nanoseconds since the start of the run.
    pub time: u64,
    pub who: Actor,
    /// For a client, the server that it is connected to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server: Option<u16>,
    /// The receivers of a message, with the arrival times.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub to: Vec<(u16, Option<u64>)>,
    pub text: String,
    /// Whether the verdict cites this event.
    pub evidence: bool,
    #[serde(skip)]
    pub kind: EntryKind,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EntryKind {
    /// An infrequent event, such as a fault or a role change. Preferred in the timeline.
    Rare,
    /// A log line. Included in the timeline if space remains.
    Logged,
    /// Occurs for every transaction. Included in the timeline only if the verdict mentions its
    /// zxid, session or path, or if it is one of the last events.
    Routine,
    /// Raw network traffic. Never included in the timeline.
    Traffic,
    /// Redundant with another event. Shown only in an explicitly requested time window.
    Repetition,
}

impl TimelineEntry {
    fn new(time: u64, who: Actor, text: String, kind: EntryKind) -> TimelineEntry {
        TimelineEntry {
            time,
            who,
            server: None,
            to: Vec::new(),
            text,
            evidence: false,
            kind,
        }
    }

    /// Formats where the event occurred: `s1`, `s1 -> s2,s3` or `process 4 at s1`.
    pub fn place(&self) -> String {
        let mut place = self.who.to_string();
        if let Some(server) = self.server {
            place += &format!(" at s{server}");
        }
        for (index, (to, _)) in self.receivers().enumerate() {
            let arrow = if index == 0 { " -> " } else { "," };
            place += &format!("{arrow}s{to}");
        }
        place
    }

    /// Returns each receiver with the time at which the message first reached it. A message may be
    /// sent on several links to one server.
    fn receivers(&self) -> impl Iterator<Item = (u16, Option<u64>)> {
        let servers: BTreeSet<u16> = self.to.iter().map(|(to, _)| *to).collect();
        servers.into_iter().map(|server| {
            let copies = self.to.iter().filter(|(to, _)| *to == server);
            (server, copies.filter_map(|(_, at)| *at).min())
        })
    }

    /// Describes a delayed or lost message. Returns an empty string otherwise.
    pub fn arrival(&self) -> String {
        let describe = |(to, arrived): (u16, Option<u64>)| match arrived.map(|at| at - self.time) {
            None => format!("  (not received by s{to})"),
            Some(ns) if ns > LATENCY_NS => {
                format!("  (reaches s{to} {} later)", rundir::seconds(ns))
            }
            Some(_) => String::new(),
        };
        self.receivers().map(describe).collect()
    }

    /// Returns the servers involved: the sender and receivers, or the server of a client.
    pub fn servers(&self) -> impl Iterator<Item = u16> {
        let own = match self.who {
            Actor::Server(id) => Some(id),
            Actor::Client(_) | Actor::Machine(_) => self.server,
        };
        own.into_iter().chain(self.to.iter().map(|(to, _)| *to))
    }

    fn is_server_crash(&self) -> bool {
        matches!(self.who, Actor::Server(_))
            && matches!(self.text.as_str(), "crashes" | "loses power")
    }

    fn concerns(&self, servers: &BTreeSet<u16>, clients: &BTreeSet<u32>) -> bool {
        match self.who {
            // A fault on one server affects the other servers too.
            Actor::Server(_) => {
                let is_fault = self.text.starts_with("fault: ") || self.is_server_crash();
                is_fault || self.servers().any(|id| servers.contains(&id))
            }
            Actor::Client(process) => clients.contains(&process),
            Actor::Machine(_) => true,
        }
    }
}

/// Returns all server and client events, in time order.
pub fn entries(run: &Run, evidence: &Evidence) -> Vec<TimelineEntry> {
    let mut servers: BTreeMap<u16, ServerState> = BTreeMap::new();
    let mut all = Vec::new();
    for event in &run.events {
        servers.entry(event.server).or_default().apply(event);
        if let Some(mut entry) = of_server(event) {
            if let Event::Received { from, message, .. } = &event.event {
                let written = servers.get(from).map(|state| state.written);
                entry.text.push_str(&false_claim(message, written));
            }
            if let Event::Role(Role::Leading { epoch }) = event.event {
                entry.text = format!("leads {} {epoch}", run.outcome.epoch_noun());
            }
            all.push(entry);
        }
    }
    let servers = run.scenario.cluster.servers();
    // The trace shows a stop by the operator as `OPERATOR_STOP` and then a crash. Omit the crash.
    let mut last_stop = None;
    for event in &run.trace {
        let place = Some((event.time, &event.host));
        if matches!(&event.detail, TraceDetail::Text(text) if text == OPERATOR_STOP) {
            last_stop = place;
        }
        if event.kind != TraceKind::Crash || last_stop != place {
            all.extend(of_world(event, servers));
        }
    }
    for (index, record) in run.history.iter().enumerate() {
        let mut entry = of_client(record);
        entry.evidence = evidence.records.contains(&index);
        all.push(entry);
    }
    let names = names_of(run);
    for entry in &mut all {
        if let Actor::Server(id) = entry.who {
            // Verdict times have microsecond resolution, so several events can match.
            let is_evident = |id, time| evidence.server_times.contains(&(id, time / 1000 * 1000));
            // A message that arrives at the cited time is what caused the cited event.
            let causes = |(to, arrived): &(u16, Option<u64>)| {
                arrived.is_some_and(|arrived| is_evident(*to, arrived))
            };
            let is_cited = if !names.is_empty() {
                is_evident(id, entry.time) && names_in(&entry.text).any(|n| names.contains(n))
            } else if entry.to.is_empty() {
                is_evident(id, entry.time)
            } else {
                entry.to.iter().any(causes)
            };
            entry.evidence = is_cited && entry.kind != EntryKind::Repetition;
        }
    }
    all.extend(panic(run));
    all.extend(traffic(run));
    // On a tie, sort lost messages last: a link loses a suffix of its messages, not a prefix.
    let is_lost = |entry: &TimelineEntry| entry.to.iter().any(|(_, arrived)| arrived.is_none());
    all.sort_by_key(|entry| (entry.time, is_lost(entry)));
    merged(all)
}

/// Returns the raw traffic to servers, for systems that do not report their messages.
fn traffic(run: &Run) -> Vec<TimelineEntry> {
    if run.scenario.timing.is_some() {
        return Vec::new();
    }
    let mut ends: BTreeMap<u64, BTreeSet<&str>> = BTreeMap::new();
    for event in &run.trace {
        if let (TraceKind::Send | TraceKind::Receive, TraceDetail::Numbers([conn, ..])) =
            (event.kind, &event.detail)
        {
            ends.entry(*conn).or_default().insert(&event.host);
        }
    }
    let sent = run.trace.iter().filter_map(|event| {
        let (TraceKind::Send, TraceDetail::Numbers([conn, bytes, arrival])) =
            (event.kind, &event.detail)
        else {
            return None;
        };
        let mut others = ends[conn].iter().filter(|host| **host != event.host);
        let to = others.next()?.strip_prefix('s')?.parse().ok()?;
        let arrival = Some(*arrival).filter(|arrival| *arrival <= run.outcome.virtual_ns);
        let text = format!("sends {bytes} bytes");
        Some(TimelineEntry {
            to: vec![(to, arrival)],
            ..TimelineEntry::new(event.time, who(event)?, text, EntryKind::Traffic)
        })
    });
    sent.collect()
}

fn who(event: &TraceEvent) -> Option<Actor> {
    let server = event.server().map(Actor::Server);
    server.or(event.client().map(Actor::Machine))
}

/// Returns the panic that ended the run, if it occurred on a server or client machine.
fn panic(run: &Run) -> Option<TimelineEntry> {
    let Verdict::Invalid {
        records,
        place: Some(place),
        ..
    } = &run.outcome.verdict
    else {
        return None;
    };
    let (location, task) = place.split_once(" (")?;
    let host = task.trim_end_matches(')').rsplit(" of ").next()?;
    let (kind, number) = host.split_at_checked(1)?;
    let who = match kind {
        "s" => Actor::Server(number.parse().ok()?),
        "c" => Actor::Machine(number.parse().ok()?),
        _ => return None,
    };
    let text = format!("panics at {location}: {}", records.first()?);
    Some(TimelineEntry {
        evidence: true,
        ..TimelineEntry::new(run.outcome.virtual_ns, who, text, EntryKind::Rare)
    })
}

/// Merges the copies of a broadcast message into one event.
fn merged(all: Vec<TimelineEntry>) -> Vec<TimelineEntry> {
    const SAME_NS: u64 = 1_000_000;
    const LOOKED_AT: usize = 16;
    let mut merged: Vec<TimelineEntry> = Vec::with_capacity(all.len());
    for mut entry in all {
        let same = |last: &&mut TimelineEntry| {
            !last.to.is_empty()
                && (last.who, &last.text) == (entry.who, &entry.text)
                && entry.time - last.time < SAME_NS
        };
        let mut latest = merged.iter_mut().rev().take(LOOKED_AT);
        match latest.find(same).filter(|_| !entry.to.is_empty()) {
            Some(last) => {
                last.to.append(&mut entry.to);
                last.to.sort_unstable();
            }
            None => merged.push(entry),
        }
    }
    merged
}

/// Returns a note if an `AckEpoch` reports a longer history than the server has written to disk.
fn false_claim(message: &str, written: Option<Zxid>) -> String {
    let claim = message
        .strip_prefix("AckEpoch")
        .and_then(|text| text.split("history up to ").nth(1));
    match (claim.and_then(first_zxid), written) {
        (Some(claimed), Some(written)) if claimed > written => {
            format!("  (its log on disk ends at {written})")
        }
        (_, _) => String::new(),
    }
}

/// Returns the indices of the events that explain the violation, or none if there is no violation.
pub fn choose(run: &Run, evidence: &Evidence, all: &[TimelineEntry]) -> Vec<usize> {
    let records = run.outcome.records();
    if records.is_empty() {
        return Vec::new();
    }
    let last = all.iter().rposition(|entry| entry.evidence);
    // If no recorded event matches the verdict, the verdict's time may still be known.
    let cited_ns = evidence
        .times
        .map_or(u64::MAX, |(_, ns)| ns.saturating_add(999));
    let end = last.map_or_else(|| all.partition_point(|m| m.time <= cited_ns), |i| i + 1);
    let all = &all[..end];
    let mut servers: BTreeSet<u16> = evidence
        .server_times
        .iter()
        .map(|(server, _)| *server)
        .collect();
    let mut clients = BTreeSet::new();
    for index in &evidence.records {
        let record = &run.history[*index];
        clients.insert(record.process);
        servers.extend(record.server.and_then(|server| u16::try_from(server).ok()));
    }
    servers.extend(panic(run).iter().flat_map(TimelineEntry::servers));
    if servers.is_empty() {
        servers.extend(1..=run.scenario.cluster.servers());
    }

    let mut chosen = BTreeSet::new();
    let evident = (0..all.len()).filter(|index| all[*index].evidence);
    take_ends(&mut chosen, evident.collect(), ENTRIES_MAX / 3);
    let names = names_of(run);
    for name in &names {
        let about = |entry: &TimelineEntry| {
            entry.kind != EntryKind::Repetition && names_in(&entry.text).any(|n| n == *name)
        };
        let named = (0..all.len()).filter(|index| about(&all[*index]));
        let share = (ENTRIES_MAX / 3 / names.len()).max(2);
        take_ends(&mut chosen, named.collect(), share);
    }
    // Keep only the last occurrence of a repeated log line, and only the last lines of an
    // executable's output.
    let mut logged = BTreeSet::new();
    let is_log =
        |entry: &TimelineEntry| entry.kind == EntryKind::Logged || entry.text.starts_with("ERROR");
    let mut printed: BTreeMap<Actor, usize> = BTreeMap::new();
    let logged_again = |index: &usize| {
        let entry = &all[*index];
        if entry.text.starts_with("| ") {
            let lines = printed.entry(entry.who).or_default();
            *lines += 1;
            return *lines > OUTPUT_LINES;
        }
        is_log(entry) && !logged.insert((entry.who, &entry.text))
    };
    let logged_again: BTreeSet<usize> = (0..all.len()).rev().filter(logged_again).collect();
    let last = (0..all.len()).rev().filter(|index| {
        let entry = &all[*index];
        !matches!(entry.kind, EntryKind::Repetition | EntryKind::Traffic)
            && !logged_again.contains(index)
            && entry.concerns(&servers, &clients)
    });
    chosen.extend(last.take(LAST));
    // Always include each server's last crash. Otherwise the messages of the next election would
    // push the crash out of the timeline.
    let crashes = (0..all.len()).filter(|index| all[*index].is_server_crash());
    let crashes: BTreeMap<Actor, usize> = crashes.map(|index| (all[index].who, index)).collect();
    chosen.extend(crashes.into_values());
    // A disk rollback is outside the fault model, so it is the likely cause of any violation.
    let rollbacks = (0..all.len()).filter(|index| all[*index].text.ends_with(ROLLED_BACK));
    take_ends(&mut chosen, rollbacks.collect(), ENTRIES_MAX / 3);
    // The election of the current leader is irrelevant to violations that concern clients.
    let established = if ABOUT_CLIENTS.contains(&property_of(run)) {
        all.iter()
            .rposition(|entry| entry.text.starts_with("leads epoch"))
    } else {
        None
    };
    let is_over = |index: usize| {
        let message = message_type(&all[index].text);
        established.is_some_and(|end| {
            index < end && OF_ELECTIONS.contains(&message) || AFTER_ELECTIONS.contains(&message)
        })
    };
    // A client that cannot reach a server retries repeatedly, so show each of its events once.
    let mut shown = BTreeSet::new();
    for kind in [EntryKind::Rare, EntryKind::Logged] {
        for index in (0..all.len()).rev() {
            if chosen.len() >= ENTRIES_MAX {
                break;
            }
            let entry = &all[index];
            let again =
                matches!(entry.who, Actor::Client(_)) && !shown.insert((entry.who, &entry.text));
            if entry.kind == kind
                && !again
                && !logged_again.contains(&index)
                && !is_over(index)
                && entry.concerns(&servers, &clients)
            {
                chosen.insert(index);
            }
        }
    }
    // A stall is reported long after it began, so its cause is rarely among the last events.
    if let Some(stall_ns) = evidence.stall_ns {
        let start = all.partition_point(|entry| entry.time < stall_ns);
        let is_shown =
            |i: &usize| all[*i].kind == EntryKind::Rare && all[*i].concerns(&servers, &clients);
        chosen.extend((0..start).rev().filter(is_shown).take(AROUND_STALL));
        chosen.extend((start..all.len()).filter(is_shown).take(AROUND_STALL));
    }
    chosen.into_iter().collect()
}

fn property_of(run: &Run) -> &str {
    match &run.outcome.verdict {
        Verdict::Invalid { property, .. } => property,
        Verdict::Valid | Verdict::Unknown { .. } | Verdict::Vacuous { .. } => "",
    }
}

/// Adds at most `most` indices to `chosen`, taken from both ends of `from`.
fn take_ends(chosen: &mut BTreeSet<usize>, from: Vec<usize>, most: usize) {
    let half = most / 2;
    let last = from.len().saturating_sub(most - half);
    chosen.extend(from.iter().take(half).chain(&from[last..]));
}

/// Returns the zxids, sessions and paths that the verdict mentions.
fn names_of(run: &Run) -> BTreeSet<&str> {
    (run.outcome.records().iter())
        .flat_map(|record| names_in(record))
        .collect()
}

/// Returns the zxids, sessions and paths in `text`. Zxids in a Stat are skipped because they belong
/// to earlier transactions.
fn names_in(text: &str) -> impl Iterator<Item = &str> {
    let is_name = |word: &str| match word.strip_prefix("0x") {
        Some(digits) => digits.len() > 1,
        None => word.starts_with('/') && word.len() > 1,
    };
    let words = text.split(|c: char| c.is_whitespace() || ",;()[]\"'".contains(c));
    let mut before = "";
    words.filter_map(move |word| {
        let is_in_stat =
            ["czxid", "mzxid", "pzxid"].contains(&std::mem::replace(&mut before, word));
        let word = word.trim_end_matches([':', '.']);
        (is_name(word) && !is_in_stat).then_some(word)
    })
}

/// Formats one line per event.
pub fn lines(entries: &[TimelineEntry]) -> String {
    let widths = entries.iter().map(|entry| entry.place().len());
    let width = widths.max().unwrap_or(0);
    let mut out = String::new();
    for entry in entries {
        let mark = if entry.evidence { '!' } else { ' ' };
        let (time, place, text) = (seconds(entry.time), entry.place(), printable(&entry.text));
        let arrival = entry.arrival();
        out += &format!("{mark} {time:>10}  {place:<width$}  {text}{arrival}\n");
    }
    out
}

/// Formats seconds with microsecond resolution, as verdicts do.
pub fn seconds(ns: u64) -> String {
    format!("{}.{:06}", ns / 1_000_000_000, ns / 1000 % 1_000_000)
}

/// Converts nanoseconds to microseconds, the unit of the diagram and of Perfetto traces.
pub(crate) fn us(ns: u64) -> f64 {
    ns as f64 / 1000.0
}

fn of_server(event: &ServerEvent) -> Option<TimelineEntry> {
    let (who, text) = (Actor::Server(event.server), describe_event(&event.event)?);
    let mut entry = TimelineEntry::new(event.time, who, text, EntryKind::Rare);
    entry.kind = match &event.event {
        Event::Received {
            from,
            sent,
            message,
        } => {
            entry.who = Actor::Server(*from);
            entry.time = *sent;
            entry.to = vec![(event.server, Some(event.time))];
            kind_of(message)
        }
        Event::Lost { to, message } => {
            entry.to = vec![(*to, None)];
            kind_of(message)
        }
        Event::Role(Role::Electing { .. } | Role::Recovering | Role::Running)
        | Event::EpochAccepted { .. }
        | Event::Proposed { .. }
        | Event::Logged { .. }
        | Event::Applied { .. } => EntryKind::Repetition,
        Event::EpochCurrent { .. }
        | Event::Members { .. }
        | Event::Acked { .. }
        | Event::Delivered { .. }
        | Event::SnapshotTaken { .. }
        | Event::SessionExpiring { .. } => EntryKind::Routine,
        _ => EntryKind::Rare,
    };
    Some(entry)
}

/// Returns the first word of a message's description, without a colon.
fn message_type(message: &str) -> &str {
    message.split([' ', ':']).next().unwrap_or_default()
}

fn kind_of(message: &str) -> EntryKind {
    match message_type(message) {
        // A server without a leader resends its `Status` every tick.
        "Propose" | "Commit" | "Request" | "Reply" | "Status" => EntryKind::Routine,
        // Redundant with the server's own `Acked` event.
        "Ack" => EntryKind::Repetition,
        _ => EntryKind::Rare,
    }
}

/// Replaces control characters, which a terminal could interpret.
pub fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}

/// Describes an event. Returns `None` for an unknown kind of event.
pub fn describe_event(event: &Event) -> Option<String> {
    Some(match event {
        Event::Recovered {
            snapshot,
            last,
            accepted,
            current,
            condition,
        } => format!(
            "recovered: disk {condition}, log up to {last}, snapshot at {snapshot}, accepted epoch {accepted}, current epoch {current}"
        ),
        Event::Role(role) => match role {
            Role::Running => "runs".into(),
            Role::Recovering => "recovers from disk".into(),
            Role::Looking => "looks for a leader".into(),
            Role::Electing { leader } => format!("elects server {leader}"),
            Role::Leading { epoch } => format!("leads epoch {epoch}"),
            Role::Following { leader, epoch } => {
                format!("follows server {leader} in epoch {epoch}")
            }
            Role::Observing { leader, epoch } => {
                format!("observes server {leader} in epoch {epoch}")
            }
            Role::Halted => "halted".into(),
        },
        Event::EpochAccepted { epoch } => format!("persists accepted epoch {epoch}"),
        Event::Members { since, majorities } => {
            let sets: Vec<String> = majorities.iter().map(|ids| format!("{ids:?}")).collect();
            format!(
                "uses the configuration from zxid {since}, voters {}",
                sets.join(" and ")
            )
        }
        Event::EpochCurrent { epoch } => format!("persists current epoch {epoch}"),
        Event::Established { epoch, last } => {
            format!("established epoch {epoch}, its history ends at {last}")
        }
        Event::Proposed { zxid, .. } => format!("proposes {zxid}"),
        Event::Logged { zxid } => format!("writes its log up to {zxid}"),
        Event::Acked { zxid } => format!("acknowledges {zxid} as durable"),
        Event::Delivered { zxid, .. } => format!("delivers {zxid}"),
        Event::Applied { zxid, .. } => format!("has applied {zxid}"),
        Event::Truncated { zxid } => format!("truncates its log to {zxid}"),
        Event::SnapshotInstalled { zxid, .. } => {
            format!("installed the leader's snapshot at {zxid}")
        }
        Event::SnapshotTaken { zxid } => format!("snapshot taken at {zxid}"),
        Event::SessionExpiring { session } => format!("expires session {session:#x}"),
        Event::Probe { name } => match name.strip_prefix("problem: ") {
            Some(problem) => format!("warns: {problem}"),
            None => format!("event: {name}"),
        },
        Event::Halted { reason } => format!("halted: {reason}"),
        Event::Received { message, .. } | Event::Lost { message, .. } => message.clone(),
        Event::DiskFailed { operation, error } => format!("disk: {operation}: {error}"),
        Event::Other => return None,
    })
}

/// Describes a disk fault, given its text in the simulator's trace.
fn describe_disk_fault(text: &str) -> String {
    let on = |what: &str, file: &str| match file {
        "*" => format!("the next {what}"),
        file => format!("the next {what} of {file}"),
    };
    if let Some(bytes) = text.strip_prefix("space Some(") {
        return format!("the disk is full at {} bytes", bytes.trim_end_matches(')'));
    }
    match text.split(' ').collect::<Vec<_>>()[..] {
        ["SyncError", "on", file] => format!("{} fails", on("fsync", file)),
        ["WriteError", "on", file] => format!("{} fails", on("write", file)),
        ["ShortWrite", "on", file] => format!("{} fails after a partial write", on("write", file)),
        [pattern, "in", file, bytes] => {
            format!("bytes {bytes} of {file} are corrupted ({pattern})")
        }
        ["space", "None"] => "the disk has free space again".into(),
        ["slow", "by", "0", "ns"] => "disk latency is back to normal".into(),
        ["slow", "by", ns, "ns"] => {
            let delay = rundir::seconds(ns.parse().unwrap_or(0));
            format!("every disk operation is delayed by up to {delay}")
        }
        ["restored", ..] => ROLLED_BACK.into(),
        ["wiped"] => "the disk is wiped".into(),
        ["stuck", "true"] => "the disk hangs".into(),
        ["stuck", "false"] => "the disk responds again".into(),
        _ => text.into(),
    }
}

/// Converts a trace event: a log line, or a fault on a server, its disk or its peer connections.
fn of_world(event: &TraceEvent, servers: u16) -> Option<TimelineEntry> {
    /// Trace texts that end a fault or have no effect.
    const ENDS: [&str; 3] = ["space None", "slow by 0 ns", "stuck false"];
    let (mut to, mut kind) = (Vec::new(), EntryKind::Rare);
    let text = match (event.kind, &event.detail) {
        (TraceKind::Crash, _) if event.time == 0 => "is down from the start".into(),
        (TraceKind::Crash, _) => "crashes".into(),
        (TraceKind::PowerLoss, _) => "loses power".into(),
        (TraceKind::Pause, _) => "is paused".into(),
        (TraceKind::Resume, _) => "resumes".into(),
        (TraceKind::Note, TraceDetail::Text(text)) => {
            let rare = ["fault: ", "loses ", "exit: ", "ERROR", OPERATOR_STOP];
            if !rare.iter().any(|start| text.starts_with(start)) {
                kind = EntryKind::Logged;
            }
            text.clone()
        }
        (TraceKind::DiskFault | TraceKind::Clock, TraceDetail::Text(text)) => {
            if ENDS.contains(&text.as_str()) || text.starts_with("drift") {
                kind = EntryKind::Repetition;
            }
            format!("fault: {}", describe_disk_fault(text))
        }
        // The text has the form `cut 1 to 2`, with host numbers. Servers have the lowest host
        // numbers, so a number up to `servers` is a server id. The event is redundant because the
        // nemesis logs its own description of the fault.
        (TraceKind::Network, TraceDetail::Text(text)) => {
            let (what, host) = text.rsplit_once(" to ")?;
            let host = host.parse().ok().filter(|host| *host <= servers)?;
            to.push((host, Some(event.time)));
            kind = EntryKind::Repetition;
            format!("fault: {}", what.rsplit_once(' ')?.0)
        }
        _ => return None,
    };
    Some(TimelineEntry {
        to,
        ..TimelineEntry::new(event.time, who(event)?, text, kind)
    })
}

fn of_client(record: &ClientRecord) -> TimelineEntry {
    let kind = match record.kind {
        RecordKind::Connected { .. } | RecordKind::Disconnected | RecordKind::Expired => {
            EntryKind::Rare
        }
        _ => EntryKind::Routine,
    };
    let who = Actor::Client(record.process);
    TimelineEntry {
        server: record.server.and_then(|server| u16::try_from(server).ok()),
        ..TimelineEntry::new(record.time, who, record.text.clone(), kind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Directory;

    fn timeline(dir: &Directory) -> String {
        let lanes = dir.lanes();
        let timeline: Vec<TimelineEntry> = (lanes.timeline.iter())
            .map(|index| lanes.entries[*index].clone())
            .collect();
        lines(&timeline)
    }

    #[test]
    fn timeline_ends_with_the_violation() {
        let text = timeline(&Directory::new());
        let last = text.lines().last().unwrap();
        assert!(last.starts_with("!   2.500000  process 1"), "{text}");
        assert!(text.contains("leads epoch 2"), "{text}");
        assert!(
            !text.contains("halted"),
            "the halt follows the violation: {text}"
        );
    }

    #[test]
    fn message_received_at_the_violation_is_marked() {
        let dir = Directory::new();
        let outcome = r#"{"seed":5,"verdict":"invalid","property":"Protocol","records":["at 0.003000 s server 2 (start 1) steps down"],"fingerprint":"abc","commits":0,"events":4,"virtual_ns":4000000,"chaos_ns":1,"elections":0,"crashes":0,"recoveries":0,"faults":{},"skipped":{},"ops":{"ok":0,"failed":0,"unknown":0},"probes":{}}"#;
        dir.put("outcome.json", outcome);
        let event = |rest| format!(r#"{{"time":3000000,"server":2,"process":1,"event":{rest}}}"#);
        let events = [
            r#"{"time":2000000,"server":1,"process":1,"event":"lost","to":2,"message":"SnapEnd"}"#
                .to_string(),
            event(r#""received","from":1,"sent":2000000,"message":"NewLeader""#),
            event(r#""role","role":"looking""#),
        ];
        dir.put("events.jsonl", &(events.join("\n") + "\n"));
        let text = timeline(&dir);
        let lines: Vec<&str> = text.lines().collect();
        let [message, lost, role] = lines[..] else {
            panic!("{text}");
        };
        assert!(
            message.starts_with('!') && message.ends_with("NewLeader"),
            "{text}"
        );
        assert!(lost.contains("SnapEnd  (not received by s2)"), "{text}");
        assert!(role.starts_with('!'), "{text}");
    }

    #[test]
    fn later_events_do_not_displace_a_crash() {
        let dir = Directory::new();
        let fault = |n| format!("     2400.0000{n}  s2          note        fault: number {n}\n");
        let faults: String = (10..10 + ENTRIES_MAX).map(fault).collect();
        dir.put(
            "trace.log",
            &format!("     2300.000000  s3          crash       1 0 0\n{faults}"),
        );
        let text = timeline(&dir);
        assert!(text.contains("2.300000  s3"), "{text}");
    }

    #[test]
    fn only_the_end_of_the_output_is_shown() {
        let dir = Directory::new();
        let line = |n| format!("     2400.00000{n}  s2          note        | output {n}\n");
        dir.put("trace.log", &(1..=9).map(line).collect::<String>());
        let text = timeline(&dir);
        let shown = text.lines().filter_map(|line| line.split_once("| output "));
        assert!(shown.map(|(_, n)| n).eq(["7", "8", "9"]), "{text}");
    }

    #[test]
    fn broadcast_message_is_one_event() {
        let mut proposals = Directory::new().lanes().entries;
        proposals.retain(|entry| entry.text.starts_with("Propose"));
        assert_eq!(proposals.len(), 1);
        assert_eq!(proposals[0].to, [(2, Some(1_055_000_000)), (3, None)]);
        assert_eq!(proposals[0].arrival(), "  (not received by s3)");
    }

    #[test]
    fn zxids_session_ids_and_paths_are_extracted_from_text() {
        let text =
            "at 1.2 s: session 0x11 asks create /a (xid 7), zxid 0x100000005: /b/c, mzxid 0x22.";
        let names: Vec<&str> = names_in(text).collect();
        assert_eq!(names, ["0x11", "/a", "0x100000005", "/b/c"]);
    }

    #[test]
    fn message_that_claims_a_zxid_beyond_the_log_on_disk_is_marked() {
        let message = "AckEpoch: accepts the epoch, current epoch 1, history up to 0x20";
        assert_eq!(false_claim(message, Some(Zxid(0x20))), "");
        let marked = false_claim(message, Some(Zxid(0x1f)));
        assert!(marked.contains("ends at 0x1f"), "{marked}");
    }
}
