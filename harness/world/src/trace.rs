//! The events of a simulated world, recorded as a fingerprint and as a log.
//!
//! The fingerprint is a running hash over the events and their times: two runs with the same
//! fingerprint are the same run. Executor polls are not hashed, so the fingerprint depends on what
//! happens and not on how tasks are scheduled. The log keeps the newest events, one per line, in
//! fixed columns.

use gamekeeper_io::simulated::mix;
use gamekeeper_reports::rundir::{TraceDetail, TraceEvent, TraceKind};
use std::collections::VecDeque;
use std::fmt::{self, Write};

pub const LOG_LINES_DEFAULT: usize = 10_000;

fn is_frequent(kind: TraceKind) -> bool {
    matches!(
        kind,
        TraceKind::Send
            | TraceKind::Receive
            | TraceKind::Submit
            | TraceKind::Disk
            | TraceKind::Dial
            | TraceKind::Datagram
            | TraceKind::Delivery
    )
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogDetail {
    Off,
    /// All events except messages and disk operations.
    Rare,
    All,
}

struct Line {
    /// The position of this line among all lines.
    number: u64,
    at_ns: u64,
    host: u16,
    kind: TraceKind,
    detail: TraceDetail,
}

pub struct Trace {
    fingerprint: u64,
    events: u64,
    detail: LogDetail,
    lines_max: usize,
    /// Rare and frequent events, in separate buffers so that frequent events do not evict rare
    /// ones.
    lines: [VecDeque<Line>; 2],
    last: u64,
    lines_lost: u64,
}

impl Trace {
    pub fn new(detail: LogDetail, lines_max: usize) -> Trace {
        Trace {
            fingerprint: 0,
            events: 0,
            detail,
            lines_max,
            lines: Default::default(),
            last: 0,
            lines_lost: 0,
        }
    }

    pub fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    pub fn events(&self) -> u64 {
        self.events
    }

    pub fn numbers(&mut self, at_ns: u64, host: u16, kind: TraceKind, numbers: [u64; 3]) {
        let [a, b, c] = numbers;
        self.fold(at_ns, host, kind);
        self.fingerprint = mix(self.fingerprint ^ a);
        self.fingerprint = mix(self.fingerprint.rotate_left(17) ^ b);
        self.fingerprint = mix(self.fingerprint.rotate_left(31) ^ c);
        if self.keeps(kind) {
            self.push(at_ns, host, kind, TraceDetail::Numbers(numbers));
        }
    }

    pub fn text(&mut self, at_ns: u64, host: u16, kind: TraceKind, text: fmt::Arguments<'_>) {
        self.hash(at_ns, host, kind, text);
        self.log_line(at_ns, host, kind, text);
    }

    /// Records a change of the link between two hosts.
    pub fn link(&mut self, at_ns: u64, from: u16, to: u16, change: fmt::Arguments<'_>) {
        let kind = TraceKind::Network;
        self.hash(at_ns, from, kind, format_args!("{change} {from} to {to}"));
        if self.keeps(kind) {
            let change = change.to_string();
            self.push(at_ns, from, kind, TraceDetail::Link { to, change });
        }
    }

    /// Adds an event to the fingerprint only, so that its line in the log can be reworded.
    pub fn hash(&mut self, at_ns: u64, host: u16, kind: TraceKind, text: fmt::Arguments<'_>) {
        self.fold(at_ns, host, kind);
        let text = text.to_string();
        for word in text.as_bytes().chunks(8) {
            let mut padded = [0; 8];
            padded[..word.len()].copy_from_slice(word);
            self.fingerprint = mix(self.fingerprint ^ u64::from_le_bytes(padded));
        }
    }

    /// Adds a line to the log without affecting the fingerprint.
    pub fn log_line(&mut self, at_ns: u64, host: u16, kind: TraceKind, text: fmt::Arguments<'_>) {
        if self.keeps(kind) {
            let detail = TraceDetail::Text(text.to_string());
            self.push(at_ns, host, kind, detail);
        }
    }

    fn fold(&mut self, at_ns: u64, host: u16, kind: TraceKind) {
        self.events += 1;
        let place = (u64::from(host) << 8) | kind as u64;
        self.fingerprint = mix(self.fingerprint ^ at_ns.rotate_left(24) ^ place);
    }

    fn keeps(&self, kind: TraceKind) -> bool {
        match self.detail {
            LogDetail::Off => false,
            LogDetail::Rare => !is_frequent(kind),
            LogDetail::All => true,
        }
    }

    fn push(&mut self, at_ns: u64, host: u16, kind: TraceKind, detail: TraceDetail) {
        let lines = &mut self.lines[usize::from(is_frequent(kind))];
        if lines.len() >= self.lines_max {
            lines.pop_front();
            self.lines_lost += 1;
        }
        self.last += 1;
        lines.push_back(Line {
            number: self.last,
            at_ns,
            host,
            kind,
            detail,
        });
    }

    /// Formats the log with the columns virtual time in milliseconds, host, kind and text. `name`
    /// returns the name of a host; host 0 is the conductor.
    pub fn log(&self, name: impl Fn(u16) -> String) -> String {
        let mut log = String::new();
        if self.lines_lost > 0 {
            let _ = writeln!(log, "# {} older lines were dropped", self.lines_lost);
        }
        let mut lines: Vec<&Line> = self.lines.iter().flatten().collect();
        lines.sort_unstable_by_key(|line| line.number);
        for line in lines {
            let event = TraceEvent {
                time: line.at_ns,
                host: name(line.host),
                kind: line.kind,
                detail: line.detail.clone(),
            };
            let _ = writeln!(log, "{event}");
        }
        log
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(detail: LogDetail) -> Trace {
        let mut trace = Trace::new(detail, 2);
        trace.numbers(1, 1, TraceKind::Send, [1, 2, 3]);
        trace.numbers(1, 1, TraceKind::Send, [2, 2, 3]);
        trace.text(
            2_500_001,
            2,
            TraceKind::Network,
            format_args!("cut {} {}", 1, 2),
        );
        trace.numbers(3, 1, TraceKind::Receive, [1, 2, 3]);
        trace.text(4, 0, TraceKind::Note, format_args!("heal"));
        trace
    }

    #[test]
    fn fingerprint_depends_on_events_and_not_on_the_log() {
        let all = filled(LogDetail::All);
        assert_eq!(all.fingerprint(), filled(LogDetail::Off).fingerprint());
        assert_eq!(all.events(), 5);
        let mut other = Trace::new(LogDetail::Off, 0);
        other.numbers(1, 1, TraceKind::Send, [1, 2, 4]);
        let mut same = Trace::new(LogDetail::Off, 0);
        same.numbers(1, 1, TraceKind::Send, [1, 2, 3]);
        assert_ne!(other.fingerprint(), same.fingerprint());
    }

    #[test]
    fn log_is_bounded_and_has_columns() {
        let name = |host| format!("h{host}");
        let rare = filled(LogDetail::Rare).log(name);
        assert_eq!(
            rare,
            "        2.500001  h2          network     cut 1 2\n        \
             0.000004  h0          note        heal\n"
        );
        let all = filled(LogDetail::All).log(name);
        assert!(all.starts_with("# 1 older lines were dropped\n"), "{all}");
        assert!(all.contains("cut 1 2") && all.contains("heal"), "{all}");
        assert_eq!(filled(LogDetail::Off).log(name), "");
    }
}
