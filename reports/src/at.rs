//! Reconstructs the state of every server at a given time from its earlier events.

use crate::lanes::{Lanes, State};
use crate::read::Run;
use crate::rundir::{Event, Role, ServerEvent, Zxid};
use crate::system::RecordKind;
use crate::timeline::{Actor, OF_ELECTIONS, describe_event, seconds};
use std::collections::{BTreeMap, BTreeSet};

/// How long a lost message is listed after it was sent.
const LOST_NS: u64 = 1_000_000_000;
/// Maximum number of messages listed per pair of servers.
const LISTED_MAX: usize = 3;

#[derive(Clone, Debug, Default)]
pub struct ServerState {
    role: Option<(Role, u64)>,
    accepted: u32,
    current: u32,
    /// The last zxid of the log in memory.
    memory: Zxid,
    /// The last zxid written to disk.
    pub written: Zxid,
    acknowledged: Zxid,
    delivered: Zxid,
    /// The time since which `memory` and `written` have differed.
    differ: Option<u64>,
    /// The last discovery or synchronisation message received, and its sender.
    stage: Option<(String, u16)>,
}

impl ServerState {
    /// Updates the state with the server's next event.
    pub fn apply(&mut self, event: &ServerEvent) {
        match &event.event {
            Event::Recovered {
                snapshot,
                last,
                accepted,
                current,
                ..
            } => {
                *self = ServerState {
                    accepted: *accepted,
                    current: *current,
                    memory: *last,
                    written: *last,
                    acknowledged: *last,
                    delivered: *snapshot,
                    ..ServerState::default()
                }
            }
            Event::Role(role) => self.role = Some((*role, event.time)),
            Event::EpochAccepted { epoch } => self.accepted = *epoch,
            Event::EpochCurrent { epoch } => self.current = *epoch,
            Event::Proposed { zxid, .. } => self.memory = *zxid,
            Event::Logged { zxid } => self.written = *zxid,
            Event::Acked { zxid } => self.acknowledged = *zxid,
            Event::Delivered { zxid, .. } => self.delivered = *zxid,
            Event::Truncated { zxid } => (self.memory, self.written) = (*zxid, *zxid),
            Event::SnapshotInstalled { zxid, .. } => {
                (self.memory, self.written, self.delivered) = (*zxid, *zxid, *zxid);
            }
            Event::Received { message, from, .. } => {
                let entries = message.strip_prefix("Propose ");
                if let Some(zxid) = entries.and_then(first_zxid) {
                    self.memory = zxid;
                }
                let kind = message.split([' ', ':']).next().unwrap_or_default();
                if OF_ELECTIONS.contains(&kind) || kind == "UpToDate" {
                    self.stage = Some((kind.into(), *from));
                }
            }
            _ => {}
        }
        self.differ = if self.memory == self.written {
            None
        } else {
            self.differ.or(Some(event.time))
        };
    }
}

/// Parses the zxid at the start of `text`.
pub fn first_zxid(text: &str) -> Option<Zxid> {
    let digits = text.split([' ', ',']).next()?.strip_prefix("0x")?;
    u64::from_str_radix(digits, 16).ok().map(Zxid)
}

/// Describes every server, and the messages between them, at `time` (in nanoseconds).
pub fn text(run: &Run, lanes: &Lanes, time: u64) -> String {
    let mut servers: BTreeMap<u16, ServerState> = BTreeMap::new();
    // Keyed by sender and receiver.
    let mut in_flight: BTreeMap<(u16, u16), Vec<&str>> = BTreeMap::new();
    for event in &run.events {
        let message = match &event.event {
            Event::Received {
                from,
                sent,
                message,
            } if *sent <= time && event.time > time => Some(((*from, event.server), message)),
            Event::Lost { to, message } if event.time <= time && event.time + LOST_NS > time => {
                Some(((event.server, *to), message))
            }
            _ => None,
        };
        if let Some((route, message)) = message {
            in_flight.entry(route).or_default().push(message);
        }
        if event.time <= time {
            servers.entry(event.server).or_default().apply(event);
        }
    }
    let mut out = format!("at {} s\n", seconds(time));
    let mut line = |text: std::fmt::Arguments<'_>| out += &format!("{text}\n");
    for (id, state) in &servers {
        let own = lanes.servers.iter().filter(|lane| lane.id == *id);
        let span = own
            .flat_map(|lane| &lane.spans)
            .rfind(|span| span.from <= time);
        if let Some(down) = span.filter(|span| span.state == State::Down) {
            line(format_args!("s{id}  down since {} s", seconds(down.from)));
            continue;
        }
        let role = state.role.map(|(role, since)| {
            let role = describe_event(&Event::Role(role)).unwrap_or_default();
            format!("{role} since {} s", seconds(since))
        });
        line(format_args!("s{id}  {}", role.unwrap_or_default()));
        line(format_args!(
            "    accepted epoch {}, current epoch {}; delivered up to {}, acknowledged up to {}",
            state.accepted, state.current, state.delivered, state.acknowledged
        ));
        let since = state
            .differ
            .map(|since| format!("; memory and disk have differed since {} s", seconds(since)));
        line(format_args!(
            "    log up to {} in memory, up to {} written{}",
            state.memory,
            state.written,
            since.unwrap_or_default()
        ));
        if let Some((kind, from)) = &state.stage {
            line(format_args!(
                "    synchronisation: last message was {kind} from server {from}"
            ));
        }
        line(format_args!("    sessions: {}", sessions(run, *id, time)));
    }
    for ((from, to), messages) in in_flight {
        let mut listed = messages[..messages.len().min(LISTED_MAX)].join("; ");
        if messages.len() > LISTED_MAX {
            listed += &format!("; {} more", messages.len() - LISTED_MAX);
        }
        line(format_args!(
            "s{from} -> s{to}  in flight or lost: {listed}"
        ));
    }
    out
}

/// Lists the sessions of the recorded clients that are connected to `server` at `time`.
fn sessions(run: &Run, server: u16, time: u64) -> String {
    let mut connected = BTreeSet::new();
    for record in run.history.iter().take_while(|record| record.time <= time) {
        match record.kind {
            RecordKind::Connected { session } if record.server == Some(server.into()) => {
                connected.insert((record.process, session));
            }
            RecordKind::Connected { .. }
            | RecordKind::Disconnected
            | RecordKind::Expired
            | RecordKind::Abandoned => connected.retain(|(process, _)| *process != record.process),
            _ => {}
        }
    }
    let names = connected
        .iter()
        .map(|(process, id)| format!("{id:#x} ({})", Actor::Client(*process)));
    if connected.is_empty() {
        "none".into()
    } else {
        names.collect::<Vec<String>>().join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Directory;

    #[test]
    fn crashed_leader_is_shown_as_down() {
        let run = Directory::new().read().unwrap();
        let text = text(&run, &Lanes::of(&run), 2_000_000_001);
        assert!(text.contains("s1  down since 2.000000 s"), "{text}");
    }

    #[test]
    fn state_shows_entries_that_are_not_yet_on_disk() {
        let run = Directory::new().read().unwrap();
        let text = text(&run, &Lanes::of(&run), 1_060_000_000);
        for part in [
            "s1  leads epoch 1 since 0.500000 s",
            "up to 0x100000001 in memory, up to 0x0 written; memory and disk have differed since 1.055000 s",
            "sessions: 0x1 (process 1)",
            "s1 -> s3  in flight or lost: Propose 0x100000001",
        ] {
            assert!(text.contains(part), "{part} is missing in\n{text}");
        }
    }
}
