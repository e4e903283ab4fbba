//! The data that the script of the HTML page draws. Times are in microseconds.

mod rows;
mod violation;

use crate::lanes::{Lanes, State};
use crate::read::Run;
use crate::rundir::Topic;
use crate::rundir::{ClientImpact, seconds};
use crate::timeline::{Actor, EntryKind, TimelineEntry, us};
use gamekeeper_io::time::NS_PER_MS;
use rows::Rows;
use serde::Serialize;
use violation::Violation;

/// Maximum length of an event's text.
const TEXT_CHARS_MAX: usize = 240;

#[derive(Serialize)]
pub struct Diagram {
    end: f64,
    faults: Vec<Fault>,
    /// The longest write gap, if there is one.
    gaps: Vec<Interval>,
    expiries: Vec<Interval>,
    lanes: Rows,
    entries: Vec<Entry>,
    /// The indices in `entries` of the events that explain the violation.
    pub timeline: Vec<usize>,
    #[serde(flatten)]
    pub violation: Violation,
}

/// A fault on the machine that it has hit.
#[derive(Serialize)]
struct Fault {
    /// The kind, if the nemesis has logged it.
    kind: Option<String>,
    lane: usize,
    from: f64,
    until: f64,
    /// The fault with its trigger, and then its other effects, such as lost writes.
    lines: Vec<String>,
}

#[derive(Serialize)]
struct Interval {
    from: f64,
    until: f64,
    text: String,
}

/// An event: time, row, place, text, colour, and for a message the receiving rows with the arrival
/// times, and the label. It has no field names because a page may contain several hundred thousand
/// events.
#[derive(Serialize)]
struct Entry(
    f64,
    usize,
    String,
    String,
    &'static str,
    Vec<(usize, Option<f64>)>,
    String,
);

impl Diagram {
    pub fn of(run: &Run, lanes: &Lanes) -> Diagram {
        let rows = Rows::of(run, lanes);
        let (origins, entries): (Vec<usize>, _) = lanes
            .entries
            .iter()
            .enumerate()
            .filter(|(index, entry)| is_drawn(entry) || lanes.timeline.contains(index))
            .filter_map(|(index, entry)| Some((index, Entry::of(entry, &rows, run)?)))
            .unzip();
        let clients = run.outcome.clients.as_ref();
        let gap = clients
            .and_then(ClientImpact::longest_gap)
            .map(|(workload, gap)| {
                let text = format!(
                    "{} has a write gap of {}",
                    workload.name(),
                    seconds(gap.ns())
                );
                Interval::new(gap.from_ns, gap.until_ns, text)
            });
        let mut expiries = Vec::new();
        for workload in clients.iter().flat_map(|clients| &clients.workloads) {
            for &at_ns in &workload.expiries_ns {
                let text = format!("a session of {} expires", workload.name());
                expiries.push(Interval::new(at_ns, at_ns, text));
            }
        }
        Diagram {
            gaps: gap.into_iter().collect(),
            expiries,
            end: us(lanes.end),
            faults: collect_faults(run, lanes, &rows),
            violation: Violation::of(run, lanes, &rows),
            lanes: rows,
            entries,
            timeline: lanes
                .timeline
                .iter()
                .map(|index| origins.partition_point(|origin| origin < index))
                .collect(),
        }
    }
}

impl Interval {
    fn new(from_ns: u64, until_ns: u64, text: String) -> Interval {
        Interval {
            from: us(from_ns),
            until: us(until_ns),
            text,
        }
    }
}

impl Entry {
    fn of(entry: &TimelineEntry, rows: &Rows, run: &Run) -> Option<Entry> {
        let names = &run.outcome.names;
        let label = if entry.to.is_empty() {
            String::new()
        } else {
            (run.vocabulary.message_label)(&entry.text)
        };
        let colour = if entry.is_fault() {
            "fault"
        } else if entry.evidence && entry.to.is_empty() {
            // The messages of a cited step are mostly bystanders.
            "cited"
        } else if entry.kind == EntryKind::Rare {
            "rare"
        } else {
            "routine"
        };
        let to = entry
            .to
            .iter()
            .filter_map(|(to, at)| Some((rows.find(*to)?, at.map(us))));
        let row = rows.find(entry.who)?;
        let mut text = truncate(&entry.text);
        if entry.topic == Topic::Datagram {
            // This lets the reader search for losses.
            text += &entry.arrival(names);
        }
        Some(Entry(
            us(entry.time),
            row,
            entry.place(names),
            text,
            colour,
            to.collect(),
            label,
        ))
    }
}

/// Groups the events of each fault, which have the same machine and time.
fn collect_faults(run: &Run, lanes: &Lanes, rows: &Rows) -> Vec<Fault> {
    let mut faults: Vec<Fault> = Vec::new();
    for entry in lanes
        .entries
        .iter()
        .filter(|entry| entry.is_fault() && is_drawn(entry))
    {
        let Some(lane) = rows.find(entry.who) else {
            continue;
        };
        let from = us(entry.time);
        let line = truncate(entry.text.trim_start_matches("fault: "));
        let injection = entry.injection.as_ref();
        // The initial offset of a clock is no fault.
        if entry.time == 0 && injection.is_none() {
            continue;
        }
        if let Some(last) = faults.last_mut()
            && (last.lane, last.from) == (lane, from)
            && injection.is_none()
            && entry.topic != Topic::Kill
        {
            last.lines.push(line);
            continue;
        }
        faults.push(Fault {
            kind: injection.map(|injection| injection.kind.clone()),
            lane,
            from,
            until: us(find_end_ns(entry, run, lanes)),
            lines: vec![line],
        });
    }
    faults
}

/// Returns when the fault that begins with this event has ended.
fn find_end_ns(entry: &TimelineEntry, run: &Run, lanes: &Lanes) -> u64 {
    let injection = entry.injection.as_ref();
    // Another fault can end an outage or a pause early, which the server's lane has recorded.
    if let Some(lane) = lanes
        .servers
        .iter()
        .find(|lane| Actor::Server(lane.id) == entry.who)
    {
        if entry.topic == Topic::Kill
            && let Some(outage) = lane
                .spans
                .iter()
                .find(|span| span.from == entry.time && span.state == State::Down)
        {
            return outage.until;
        }
        if injection.is_some_and(|injection| injection.kind == "pause")
            && let Some((_, until)) = lane.pauses.iter().find(|(from, _)| *from == entry.time)
        {
            return *until;
        }
    }
    let for_ms = injection.map_or(0, |injection| injection.for_ms);
    let waits = &run.outcome.waits;
    let start_ns = waits.to_plan_ns(entry.time);
    let planned_ns = start_ns.saturating_add(for_ms.saturating_mul(NS_PER_MS));
    let phases = run.scenario.phases;
    let healed_ns = phases
        .warmup_ms
        .saturating_add(phases.faults_ms)
        .saturating_mul(NS_PER_MS);
    // The end of the fault phase ends its faults too.
    let limit_ns = if start_ns < healed_ns {
        healed_ns
    } else {
        u64::MAX
    };
    waits
        .to_virtual_ns(planned_ns.min(limit_ns))
        .min(run.outcome.recovery_test_ns.unwrap_or(u64::MAX))
        .max(entry.time)
        .min(lanes.end)
}

fn is_drawn(entry: &TimelineEntry) -> bool {
    let is_message = !entry.to.is_empty() && !entry.is_fault();
    entry.evidence || entry.kind != EntryKind::Repetition || is_message || entry.injection.is_some()
}

fn truncate(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).collect()
}
