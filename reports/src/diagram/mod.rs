//! The data that the script of the HTML page draws. Times are in microseconds.

mod rows;
mod violation;

use crate::lanes::Lanes;
use crate::read::Run;
use crate::rundir::MachineNames;
use crate::rundir::Topic;
use crate::timeline::{EntryKind, TimelineEntry, us};
use rows::Rows;
use serde::Serialize;
use violation::Violation;

/// Maximum length of an event's text.
const TEXT_CHARS_MAX: usize = 240;

#[derive(Serialize)]
pub struct Diagram {
    end: f64,
    /// The planned faults of the kinds that were injected. The outcome does not record which faults
    /// of a kind were skipped.
    plan: Vec<Fault>,
    lanes: Rows,
    entries: Vec<Entry>,
    #[serde(flatten)]
    pub violation: Violation,
    /// For each of `entries`, its index in [`Lanes::entries`].
    #[serde(skip)]
    origins: Vec<usize>,
}

#[derive(Serialize)]
struct Fault {
    kind: String,
    #[serde(flatten)]
    interval: Interval,
}

#[derive(Serialize)]
struct Interval {
    from: f64,
    until: f64,
    text: String,
}

/// An event: time, row, place, text, colour, and the rows that receive a message with the arrival
/// times. It has no field names because a page may contain several hundred thousand events.
#[derive(Serialize)]
struct Entry(
    f64,
    usize,
    String,
    String,
    &'static str,
    Vec<(usize, Option<f64>)>,
);

impl Diagram {
    pub fn of(run: &Run, lanes: &Lanes) -> Diagram {
        let rows = Rows::of(run, lanes);
        let (origins, entries) = (lanes.entries.iter().enumerate())
            .filter(|(index, entry)| is_drawn(entry) || lanes.timeline.contains(index))
            .filter_map(|(index, entry)| Some((index, Entry::of(entry, &rows, &lanes.names)?)))
            .unzip();
        let plan = (run.scenario.plan.iter().enumerate())
            .filter(|(_, planned)| run.outcome.faults.contains_key(planned.kind()))
            .filter_map(|(index, planned)| {
                let span = run.scenario.span_of(index, &run.outcome)?;
                Some(Fault {
                    kind: planned.kind().into(),
                    interval: Interval::new(span.start, span.end, planned.describe(&lanes.names)),
                })
            });
        Diagram {
            end: us(lanes.end),
            plan: plan.collect(),
            violation: Violation::of(run, lanes, &rows),
            lanes: rows,
            entries,
            origins,
        }
    }

    /// Converts an index in [`Lanes::entries`] to the index that the script uses.
    pub fn entry_index(&self, origin: usize) -> usize {
        self.origins.partition_point(|other| *other < origin)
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
    fn of(entry: &TimelineEntry, rows: &Rows, names: &MachineNames) -> Option<Entry> {
        let colour = if entry.is_fault() {
            "fault"
        } else if entry.evidence {
            "cited"
        } else if entry.kind == EntryKind::Rare {
            "rare"
        } else {
            "routine"
        };
        let to = (entry.to.iter()).filter_map(|(to, at)| Some((rows.find(*to)?, at.map(us))));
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
        ))
    }
}

fn is_drawn(entry: &TimelineEntry) -> bool {
    entry.evidence || entry.kind != EntryKind::Repetition
}

fn truncate(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).collect()
}
