//! The HTML page of an explanation, with a timeline of the events around the violation.
//!
//! It is one file without scripts or external resources. All text from a history is escaped by the
//! template engine. The time axis shows order, not duration: each moment at which something begins
//! or ends has one column.

use super::{Effect, Explanation, Kind, describe};
use askama::Template;
use std::collections::BTreeSet;

/// Number of effects rendered before and after each piece of evidence.
const NEIGHBOURS: usize = 8;
/// Maximum number of effects rendered from the reduced history.
const NEEDED_MAX: usize = 100;
/// Number of labels on the time axis.
const TICKS: usize = 6;

/// An extra row that does not come from the history: the state of a server, an injected fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lane {
    pub name: String,
    pub spans: Vec<Span>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Span {
    /// Nanoseconds.
    pub from: u64,
    /// Nanoseconds; equal to `from` for an instantaneous event.
    pub until: u64,
    pub label: String,
    /// Tooltip text.
    pub words: String,
    pub tone: Tone,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tone {
    /// Normal.
    Calm,
    /// Important: a leader.
    Strong,
    /// In transition.
    Restless,
    /// Stopped.
    Absent,
    /// A fault.
    Bad,
}

/// The effects shown in the timeline.
#[derive(Debug, Clone)]
pub struct Picture {
    rendered: Vec<Rendered>,
    left_out: usize,
}

#[derive(Debug, Clone)]
struct Rendered {
    effect: Effect,
    /// Its number among the evidence, from 1.
    number: Option<usize>,
    /// Whether it is in the reduced history.
    needed: bool,
}

#[derive(Template)]
#[template(path = "page.html")]
struct Page<'a> {
    name: String,
    property: &'a str,
    section: String,
}

#[derive(Template)]
#[template(path = "timeline.html")]
struct Section<'a> {
    explanation: &'a Explanation,
    columns: usize,
    ticks: Vec<(usize, String)>,
    rows: Vec<Row>,
    left_out: usize,
}

struct Row {
    name: String,
    bars: Vec<Bar>,
}

struct Bar {
    class: String,
    /// The first column, and the one after the last.
    columns: (usize, usize),
    label: String,
    title: String,
}

impl Picture {
    /// Selects the evidence, the effects in `needed`, and the neighbours of the evidence. `count`
    /// is the number of effects in the history, and `span` returns the start and end of an effect.
    pub fn around(
        count: usize,
        evidence: &[usize],
        needed: BTreeSet<usize>,
        span: impl Fn(usize) -> (u64, Option<u64>),
        effect: impl Fn(usize) -> Effect,
    ) -> Picture {
        let mut order: Vec<usize> = (0..count).collect();
        order.sort_by_key(|&at| span(at).0);
        let mut chosen: BTreeSet<usize> = needed.iter().copied().take(NEEDED_MAX).collect();
        for &at in evidence {
            chosen.insert(at);
            let (from, until) = span(at);
            for time in [from, until.unwrap_or(from)] {
                let place = order.partition_point(|&other| span(other).0 < time);
                let last = (place + NEIGHBOURS).min(count);
                chosen.extend(&order[place.saturating_sub(NEIGHBOURS)..last]);
            }
        }
        let rendered = chosen.iter().map(|&at| Rendered {
            effect: effect(at),
            number: evidence.iter().position(|&one| one == at).map(|at| at + 1),
            needed: needed.contains(&at),
        });
        Picture {
            rendered: rendered.collect(),
            left_out: count - chosen.len(),
        }
    }
}

impl Explanation {
    /// Renders the whole page. `name` is the name of the history.
    ///
    /// # Errors
    /// Rendering the template failed.
    pub fn page(&self, name: &str) -> Result<String, askama::Error> {
        let page = Page {
            name: describe::plain(name),
            property: self.name,
            section: self.section(&[])?,
        };
        page.render()
    }

    /// Renders the section for one violation, with its own style sheet. `lanes` appear above the
    /// sessions.
    ///
    /// # Errors
    /// Rendering the template failed.
    pub fn section(&self, lanes: &[Lane]) -> Result<String, askama::Error> {
        let times = self
            .picture
            .rendered
            .iter()
            .map(|rendered| &rendered.effect);
        let times = times.flat_map(|effect| [Some(effect.from), effect.until]);
        let times: BTreeSet<u64> = times.flatten().collect();
        let times: Vec<u64> = times.into_iter().collect();
        let column = |time: u64| times.partition_point(|&other| other < time) + 1;
        // At least one column wide.
        let columns = |from: u64, until: u64| (column(from), (column(until)).max(column(from) + 1));
        let (first, last) = (times.first(), times.last());
        let is_shown = |span: &&Span| Some(&span.until) >= first && Some(&span.from) <= last;
        let lane = |lane: &Lane| Row {
            name: describe::plain(&lane.name),
            bars: (lane.spans.iter().filter(is_shown))
                .map(|span| Bar {
                    class: format!("{:?}", span.tone),
                    columns: columns(span.from, span.until),
                    label: describe::plain(&span.label),
                    title: describe::plain(&span.words),
                })
                .collect(),
        };
        let mut rows: Vec<Row> = lanes.iter().map(lane).collect();
        // Evidence comes first, so that it is rendered on top.
        let mut rendered: Vec<&Rendered> = self.picture.rendered.iter().collect();
        rendered.sort_by_key(|rendered| rendered.number.unwrap_or(usize::MAX));
        for Rendered {
            effect,
            number,
            needed,
        } in &rendered
        {
            let name = match effect.session {
                0 => format!("client {}", effect.process),
                session => format!("session {session:#x}"),
            };
            let end = match effect.kind {
                Kind::Unanswered => u64::MAX,
                Kind::Ok | Kind::Failed | Kind::Notified | Kind::Session => effect.from,
            };
            let (class, label) = match number {
                Some(number) => ("evidence", format!("{number} {}", effect.what)),
                None if *needed => ("", effect.what.clone()),
                None => ("loose", effect.what.clone()),
            };
            let (who, summary) = (effect.who(), effect.summary());
            let bar = Bar {
                class: format!("{:?} {class}", effect.kind),
                columns: columns(effect.from, effect.until.unwrap_or(end)),
                label,
                title: format!("{who}: {summary}; {} ({})", effect.when(), effect.place()),
            };
            match rows.iter_mut().find(|row| row.name == name) {
                Some(row) => row.bars.push(bar),
                None => rows.push(Row {
                    name,
                    bars: vec![bar],
                }),
            }
        }
        let ticks = (1..)
            .zip(&times)
            .step_by(times.len().div_ceil(TICKS).max(1));
        let section = Section {
            explanation: self,
            columns: times.len(),
            ticks: ticks
                .map(|(at, &time)| (at, rendered[0].effect.time(time)))
                .collect(),
            rows,
            left_out: self.picture.left_out,
        };
        section.render()
    }
}
