//! The data that the script of the HTML page draws. Times are in microseconds.

mod impacts;
mod rows;
mod violation;

use crate::lanes::{Lanes, State};
use crate::read::Run;
use crate::rundir::Topic;
use crate::timeline::{Actor, EntryKind, TimelineEntry, printable, us};
use gamekeeper_io::time::NS_PER_MS;
use impacts::{Impact, Impacts};
use rows::Rows;
use serde::Serialize;
use violation::Violation;

#[derive(Serialize)]
pub struct Diagram {
    end: f64,
    faults: Vec<Fault>,
    /// The longest write gap, if there is one.
    gaps: Vec<Interval>,
    expiries: Vec<Interval>,
    lanes: Rows,
    /// One for each of [`Lanes::entries`], and then the impacts that miss an expectation.
    entries: Vec<Entry>,
    /// The indices in `entries` of the events that explain the violation.
    timeline: Vec<usize>,
    /// The time range in which the page opens.
    window: (f64, f64),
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
    lines: Vec<Line>,
}

/// A line of a label.
#[derive(Serialize)]
struct Line {
    /// The number of the citation, if the verdict cites this line.
    number: Option<usize>,
    text: String,
    /// The index of the event that a click on the line selects.
    entry: usize,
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
        let impacts = Impacts::of(run);
        let mut rows = Rows::of(run, lanes);
        let mut violation = Violation::of(run, lanes, &rows);
        let mut entries: Vec<Entry> = lanes
            .entries
            .iter()
            .map(|entry| Entry::of(entry, &rows, run))
            .collect();
        if run.outcome.verdict.is_missed_expectation() {
            for impact in impacts.gaps.iter().chain(&impacts.expiries) {
                let row = rows.add_workload(impact.workload);
                violation.add_impact(impact, row, entries.len());
                entries.push(Entry::of_impact(impact, row));
            }
        }
        Diagram {
            gaps: impacts.gaps.iter().map(Interval::of_impact).collect(),
            expiries: impacts.expiries.iter().map(Interval::of_impact).collect(),
            end: us(lanes.end),
            faults: collect_faults(run, lanes, &rows),
            window: violation.choose_window(lanes),
            violation,
            lanes: rows,
            entries,
            timeline: lanes.timeline.clone(),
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

    fn of_impact(impact: &Impact<'_>) -> Interval {
        Interval::new(impact.from_ns, impact.until_ns, impact.to_string())
    }
}

impl Entry {
    fn of_impact(impact: &Impact<'_>, row: usize) -> Entry {
        Entry(
            us(impact.from_ns),
            row,
            impact.workload.name(),
            impact.text.clone(),
            "cited",
            Vec::new(),
            String::new(),
        )
    }

    fn of(entry: &TimelineEntry, rows: &Rows, run: &Run) -> Entry {
        let names = &run.outcome.names;
        let label = if entry.to.is_empty() {
            String::new()
        } else {
            (run.vocabulary.message_label)(&entry.text)
        };
        let colour = if !is_drawn(entry) {
            "repetition"
        } else if entry.is_fault() {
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
            .map(|(to, at)| (rows.of_event(*to), at.map(us)));
        Entry(
            us(entry.time),
            rows.of_event(entry.who),
            entry.place(names),
            printable(&entry.text) + &entry.arrival(names),
            colour,
            to.collect(),
            label,
        )
    }
}

/// Groups the events of each fault, which have the same machine and time.
fn collect_faults(run: &Run, lanes: &Lanes, rows: &Rows) -> Vec<Fault> {
    let mut faults: Vec<Fault> = Vec::new();
    for (index, entry) in lanes.entries.iter().enumerate() {
        if !entry.is_fault() || !is_drawn(entry) {
            continue;
        }
        let lane = rows.of_event(entry.who);
        let from = us(entry.time);
        let line = Line {
            number: None,
            text: entry.text.trim_start_matches("fault: ").into(),
            entry: index,
        };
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

/// False for an event that the diagram shows only while it is selected or found.
fn is_drawn(entry: &TimelineEntry) -> bool {
    let is_message = !entry.to.is_empty() && !entry.is_fault();
    entry.evidence || entry.kind != EntryKind::Repetition || is_message || entry.injection.is_some()
}
