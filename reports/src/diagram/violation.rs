//! What the diagram shows of a verdict: a mark for each cited operation or event, the links between
//! the marks, and the time range in which the page opens.

use super::impacts::Impact;
use super::rows::Rows;
use super::{Interval, Line};
use crate::lanes::{Lanes, Operation, Span, State};
use crate::read::Run;
use crate::rundir::{Citation, Source, seconds};
use crate::timeline::{Actor, cited_actor, us};
use serde::{Serialize, Serializer};
use std::cmp::Reverse;
use std::collections::BTreeMap;

#[derive(Default, Serialize)]
pub struct Violation {
    marks: Vec<Mark>,
    links: Vec<Link>,
    /// For a liveness failure, the time without progress.
    stall: Option<Interval>,
    /// Keyed by the index of the evidence.
    #[serde(skip)]
    pub badges: BTreeMap<usize, Badge>,
}

/// The number that identifies a citation both in the verdict and in the diagram.
pub struct Badge {
    pub number: usize,
    /// The index of the citation's mark.
    pub mark: usize,
}

#[derive(Serialize)]
struct Mark {
    #[serde(flatten)]
    place: Place,
    /// A line without a number is context that the verdict does not cite.
    lines: Vec<Line>,
}

/// An operation, or an instant on a row.
#[derive(Clone, Copy, PartialEq, Serialize)]
struct Place {
    lane: usize,
    #[serde(serialize_with = "as_us")]
    from: u64,
    #[serde(serialize_with = "as_us")]
    until: u64,
    #[serde(skip)]
    operation: Option<Operation>,
}

/// Joins two marks, given by their indices.
#[derive(Serialize)]
struct Link {
    from: usize,
    to: usize,
    text: String,
    is_directed: bool,
}

impl Violation {
    pub(super) fn of(run: &Run, lanes: &Lanes, rows: &Rows) -> Violation {
        let mut violation = Violation::default();
        let mut cycle = Vec::new();
        for (index, evidence) in run.outcome.evidence().iter().enumerate() {
            if let Some(citation) = evidence.cites
                && let Some(entry) = find_cited_entry(citation, &evidence.text, lanes)
            {
                let row = rows.of_event(lanes.entries[entry].who);
                let place = Place::of(citation, row, lanes);
                let badge = violation.cite(place, &evidence.text, entry);
                cycle.extend(
                    evidence
                        .dependency
                        .as_deref()
                        .map(|dependency| (badge.mark, dependency)),
                );
                violation.badges.insert(index, badge);
            }
        }
        if cycle.is_empty() {
            violation.add_requests(run, lanes);
            violation.links = link_by_time(&violation.marks);
        } else {
            violation.links = link_cycle(&cycle);
        }
        let until = run.outcome.missed_ns.unwrap_or(lanes.end);
        violation.stall = run
            .outcome
            .stall_ns()
            .map(|from| Interval::new(from, until, format!("stalled since {}", seconds(from))));
        violation
    }

    /// Adds a line to the mark at `place`.
    fn cite(&mut self, place: Place, text: &str, entry: usize) -> Badge {
        let existing = self.marks.iter().position(|mark| mark.place == place);
        let mark = existing.unwrap_or_else(|| {
            let lines = Vec::new();
            self.marks.push(Mark { place, lines });
            self.marks.len() - 1
        });
        let number = self.badges.len() + 1;
        self.marks[mark].lines.push(Line {
            number: Some(number),
            text: text.into(),
            entry,
        });
        Badge { number, mark }
    }

    /// Marks an impact on the row of its workload. `entry` is the index of its event.
    pub(super) fn add_impact(&mut self, impact: &Impact<'_>, row: usize, entry: usize) {
        let place = Place {
            lane: row,
            from: impact.from_ns,
            until: impact.until_ns,
            operation: None,
        };
        let line = Line {
            number: None,
            text: impact.text.clone(),
            entry,
        };
        self.marks.push(Mark {
            place,
            lines: vec![line],
        });
    }

    /// Shows the request above each cited response, which may not say what was requested.
    fn add_requests(&mut self, run: &Run, lanes: &Lanes) {
        for mark in &mut self.marks {
            let Some(operation) = mark.place.operation else {
                continue;
            };
            let request = Line {
                number: None,
                text: run.history[operation.invoke].text.clone(),
                entry: lanes.record_entries[operation.invoke],
            };
            if mark.lines.iter().all(|line| line.entry != request.entry) {
                mark.lines.insert(0, request);
            }
        }
    }

    /// Returns a time range that contains all marks and the stall. The script adds a margin.
    pub(super) fn choose_window(&self, lanes: &Lanes) -> (f64, f64) {
        let mut times: Vec<f64> = self
            .marks
            .iter()
            .flat_map(|mark| [us(mark.place.from), us(mark.place.until)])
            .chain(
                self.stall
                    .iter()
                    .flat_map(|stall| [stall.from, stall.until]),
            )
            .collect();
        // A single event, such as a crash, needs context: the events since the last fault.
        let has_only_citations = self
            .marks
            .iter()
            .all(|mark| mark.lines.iter().any(|line| line.number.is_some()));
        if self.links.is_empty() && self.stall.is_none() && has_only_citations {
            let timeline = || lanes.timeline.iter().map(|index| &lanes.entries[*index]);
            let context = [
                timeline().rfind(|entry| entry.is_fault()),
                timeline().nth(lanes.timeline.len() / 2),
                timeline().next_back(),
            ];
            times.extend(context.into_iter().flatten().map(|entry| us(entry.time)));
        }
        times.extend(find_last_join(lanes).map(us));
        times.sort_by(f64::total_cmp);
        match times[..] {
            [from, .., until] if from < until => (from, until),
            _ => (0.0, us(lanes.end)),
        }
    }
}

impl Place {
    fn of(Citation { time, source }: Citation, row: usize, lanes: &Lanes) -> Place {
        let operation = match source {
            Source::Client { record, .. } => record.and_then(|record| {
                lanes
                    .clients
                    .iter()
                    .flat_map(|lane| &lane.operations)
                    .find(|op| op.invoke == record || op.end == Some(record))
            }),
            Source::Server { .. } | Source::Machine { .. } | Source::Stall => None,
        };
        let completed = operation.filter(|op| op.end.is_some());
        let (from, until) = completed.map_or((time, time), |op| (op.from, op.until));
        Place {
            lane: row,
            from,
            until,
            operation: operation.copied(),
        }
    }
}

/// Returns the index of the event that a citation with this text refers to. A stall has none.
fn find_cited_entry(citation: Citation, text: &str, lanes: &Lanes) -> Option<usize> {
    if let Source::Client {
        record: Some(record),
        ..
    } = citation.source
        && let Some(entry) = lanes.record_entries.get(record)
    {
        return Some(*entry);
    }
    let who = cited_actor(citation.source)?;
    // A broadcast has the time of its first copy, so the cited time may have no event.
    let candidates = lanes
        .entries
        .iter()
        .enumerate()
        .filter(|(_, entry)| entry.evidence && entry.who == who);
    let (index, _) = candidates.max_by_key(|(_, entry)| {
        (
            Reverse(entry.time.abs_diff(citation.time)),
            entry.text == text,
        )
    })?;
    Some(index)
}

/// Returns when the last cited server began to join its leader, which is a common origin of wrong state.
fn find_last_join(lanes: &Lanes) -> Option<u64> {
    let cited = lanes.entries.iter().rfind(|entry| entry.evidence)?;
    let lane = lanes
        .servers
        .iter()
        .find(|lane| Actor::Server(lane.id) == cited.who)?;
    let is_join = |span: &&Span| span.state == State::Synchronising && span.from <= cited.time;
    Some(lane.spans.iter().rfind(is_join)?.from)
}

/// Links each mark to the next, and the last to the first, with the name of its dependency.
fn link_cycle(cycle: &[(usize, &str)]) -> Vec<Link> {
    cycle
        .iter()
        .zip(cycle.iter().cycle().skip(1))
        .map(|(&(from, dependency), &(to, _))| Link {
            from,
            to,
            text: dependency.into(),
            is_directed: true,
        })
        .collect()
}

/// Links each mark to the next in time. Simultaneous events are already aligned and get no link.
fn link_by_time(marks: &[Mark]) -> Vec<Link> {
    let mut order: Vec<usize> = (0..marks.len()).collect();
    order.sort_by_key(|index| marks[*index].place.from);
    let links = order.windows(2).filter_map(|pair| {
        let first = marks[pair[0]].place;
        let second = marks[pair[1]].place;
        let gap = second.from.checked_sub(first.until);
        let text = match gap {
            None => "concurrent".into(),
            Some(0) if first.from == second.until => return None,
            Some(ns @ ..1_000_000_000) => format!("{:.3} ms later", us(ns) / 1000.0),
            Some(ns) => format!("{} later", seconds(ns)),
        };
        Some(Link {
            from: pair[0],
            to: pair[1],
            text,
            is_directed: gap.is_some(),
        })
    });
    links.collect()
}

fn as_us<S: Serializer>(ns: &u64, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_f64(us(*ns))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diagram::Diagram;
    use crate::rundir::{Evidence, Verdict};
    use crate::testing::Directory;

    fn diagram(evidence: Vec<Evidence>) -> Diagram {
        let mut run = Directory::new().read().unwrap();
        run.outcome.verdict = Verdict::invalid("property", evidence);
        Diagram::of(&run, &Lanes::of(&run))
    }

    fn record(index: usize) -> Evidence {
        Evidence::record(index, &Directory::new().read().unwrap().history[index])
    }

    fn links(violation: &Violation) -> Vec<(usize, usize, &str)> {
        violation
            .links
            .iter()
            .map(|link| (link.from, link.to, &*link.text))
            .collect()
    }

    #[test]
    fn cited_operations_are_labelled_joined_and_in_view() {
        let Diagram {
            violation: shown,
            window,
            ..
        } = diagram(vec!["why".into(), record(4), record(1), record(2)]);
        let numbers: Vec<Vec<_>> = shown
            .marks
            .iter()
            .map(|mark| mark.lines.iter().map(|line| line.number).collect())
            .collect();
        assert_eq!(numbers, [[None, Some(1)], [Some(2), Some(3)]]);
        assert_eq!(shown.marks[0].lines[0].text, "sends exists /b");
        assert_eq!(links(&shown), [(1, 0, "100.000 ms later")]);
        assert_eq!(window, (1.0e6, 1.3e6));
    }

    #[test]
    fn cycle_follows_the_dependencies_and_is_closed() {
        let cycle = [(6, "rw"), (2, "ww"), (4, "wr")].map(|(index, name)| Evidence {
            dependency: Some(name.into()),
            ..record(index)
        });
        let expected = [(0, 1, "rw"), (1, 2, "ww"), (2, 0, "wr")];
        assert_eq!(links(&diagram(cycle.into()).violation), expected);
    }

    #[test]
    fn crash_is_shown_with_the_last_fault() {
        let crash = |host| Evidence::at(3_500_000_000, Source::of_host(host).unwrap(), "aborts");
        let Diagram {
            violation: shown,
            window,
            ..
        } = diagram(vec![crash("s2"), crash("s9")]);
        let rows: Vec<usize> = shown.marks.iter().map(|mark| mark.place.lane).collect();
        assert_eq!(rows, [1, 3], "a server that the scenario lacks gets a row");
        assert!(window.0 <= 2.0e6 && window.1 >= 3.5e6);
    }

    #[test]
    fn stall_lasts_until_the_end_of_the_run() {
        let Diagram {
            violation: shown,
            window,
            ..
        } = diagram(vec![Evidence::stall(3_000_000_000)]);
        let stall = shown.stall.unwrap();
        assert_eq!((stall.from, stall.until), (3.0e6, 4.0e6));
        assert_eq!(window, (3.0e6, 4.0e6));
    }
}
