//! Renders the HTML page: verdict, timeline diagram, events before the violation, and text report.
//!
//! The page is self-contained. Every string from a run directory is either escaped by [`escape`] or
//! passed as data that the script displays as plain text.

use crate::lanes::{ClientLane, Lanes, ServerLane, State};
use crate::read::Run;
use crate::summary::Summary;
use crate::timeline::{self, Actor, EntryKind, TimelineEntry, us};
use serde::Serialize;
use std::collections::BTreeSet;

const STYLE: &str = include_str!("../page/page.css");
const SCRIPT: &str = include_str!("../page/picture.js");

/// Maximum length of an event's text in the diagram.
const TEXT_CHARS_MAX: usize = 240;

const HEAD: &str = "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
                    <meta name=\"viewport\" content=\"width=device-width\">\n";

const CONTROLS: &str = r#"<div class="controls">
<button data-key="v">violation (v)</button> <button data-key="0">whole run (0)</button>
<button data-key="+">zoom in (+)</button> <button data-key="-">zoom out (-)</button>
<button data-key="ArrowLeft">◀</button> <button data-key="ArrowRight">▶</button>
<input id="search" type="search" placeholder="search (/)" aria-label="search">
<button data-key="p">previous (p)</button> <button data-key="n">next (n)</button>
</div>
<div class="frame"><canvas id="picture" role="img" aria-label="servers and clients over time"></canvas></div>
<div id="words" role="status"></div>
<p>Scroll to zoom and drag to pan. The up and down keys step through the events before the violation. A dashed arrow is a lost message.</p>
"#;

pub fn page(run: &Run, lanes: &Lanes, summary: &Summary) -> String {
    let title = format!("seed {}: {}", run.outcome.seed, run.outcome.verdict.name());
    let mut out = format!("{HEAD}<title>{}</title>\n", escape(&title));
    out += &format!("<style>{STYLE}</style>\n</head>\n<body>\n");
    verdict(&mut out, run, summary);
    write_diagram(&mut out, run, lanes);
    let explanation = run.explanation.as_deref().unwrap_or_default();
    for (title, text) in [
        ("What clients observed", explanation),
        ("The run", &summary.facts()),
    ] {
        if !text.is_empty() {
            out += &format!("<h2>{title}</h2>\n<pre>{}</pre>\n", escape(text));
        }
    }
    out.push_str("</body>\n</html>\n");
    out
}

fn verdict(out: &mut String, run: &Run, summary: &Summary) {
    let outcome = &run.outcome;
    let name = outcome.verdict.name();
    let text = escape(&outcome.verdict.to_string());
    *out += &format!("<h1><span class=\"{name}\">{text}</span></h1>\n");
    for (name, text) in summary.meaning() {
        *out += &format!("<p>{name}: {}</p>\n", escape(text));
    }
    if !outcome.records().is_empty() {
        out.push_str("<ul class=\"records\">\n");
        for record in &outcome.records() {
            *out += &format!("<li>{}</li>\n", escape(record));
        }
        out.push_str("</ul>\n");
    }
    for caveat in outcome.caveats() {
        *out += &format!("<p>note: {}</p>\n", escape(&caveat));
    }
}

/// Appends the diagram, which the script draws, and the timeline table below it.
fn write_diagram(out: &mut String, run: &Run, lanes: &Lanes) {
    out.push_str(CONTROLS);
    out.push_str("<div class=\"legend\">");
    let mut legend = |name: &str, prefix: &str| {
        *out += &format!("<span><i style=\"background: var(--{name})\"></i>{prefix}{name}</span>");
    };
    for state in State::ALL {
        let mut spans = lanes.servers.iter().flat_map(|lane| &lane.spans);
        if spans.any(|span| span.state == state) {
            legend(state.name(), "");
        }
    }
    if !lanes.clients.is_empty() {
        for result in ["ok", "failed", "unknown"] {
            legend(result, "operation ");
        }
    }
    out.push_str("</div>\n");
    let drawn = drawn(lanes);
    if !lanes.timeline.is_empty() {
        out.push_str(
            "<h2>Before the violation</h2>\n<div class=\"scroll\">\n<table id=\"timeline\">\n",
        );
        for index in &lanes.timeline {
            let entry = &lanes.entries[*index];
            let index = drawn.partition_point(|drawn| drawn < index);
            let class = if entry.evidence {
                " class=\"evidence\""
            } else {
                ""
            };
            *out += &format!(
                "<tr data-entry=\"{index}\"{class}><td>{}</td><td>{}</td><td>{}</td></tr>\n",
                timeline::seconds(entry.time),
                escape(&entry.place()),
                escape(&format!("{}{}", entry.text, entry.arrival()))
            );
        }
        out.push_str("</table>\n</div>\n");
    }
    let data = serde_json::to_string(&Diagram::of(run, lanes, &drawn))
        .expect("strings and numbers always serialize");
    // In JSON, `<` occurs only inside strings, where it can be escaped.
    let data = data.replace('<', "\\u003c");
    *out += &format!("<script id=\"run\" type=\"application/json\">{data}</script>\n");
    *out += &format!("<script>\n{SCRIPT}</script>\n");
}

/// The data that the script draws. Times are in microseconds.
#[derive(Serialize)]
struct Diagram {
    end: f64,
    /// The initially visible time range.
    window: (f64, f64),
    /// The start, end and description of each planned fault. Skipped faults are included, because
    /// the outcome records only how many faults of each kind were injected.
    faults: Vec<(f64, f64, String)>,
    servers: Vec<DiagramServer>,
    /// Client names, starting with the clients that appear in the timeline.
    clients: Vec<String>,
    operations: Vec<(String, f64, f64, &'static str)>,
    entries: Vec<DiagramEntry>,
}

#[derive(Serialize)]
struct DiagramServer {
    name: String,
    spans: Vec<(&'static str, f64, f64, String)>,
    pauses: Vec<(f64, f64)>,
}

/// An event in the diagram: time, actor, text, kind (0 rare, 1 routine, 2 cited by the verdict),
/// and the receivers of a message with their arrival times.
type DiagramEntry = (f64, String, String, u8, Vec<(String, Option<f64>)>);

/// Returns the indices of the events to plot. Redundant events are omitted.
fn drawn(lanes: &Lanes) -> Vec<usize> {
    let entries = lanes.entries.iter().enumerate();
    let shown = entries.filter(|(_, m)| m.evidence || m.kind != EntryKind::Repetition);
    shown.map(|(index, _)| index).collect()
}

impl Diagram {
    fn of(run: &Run, lanes: &Lanes, drawn: &[usize]) -> Diagram {
        let planned = run.scenario.plan.iter().map(|planned| {
            let (from, until) = planned.span(run.scenario.phases);
            (us(from), us(until), planned.describe())
        });
        let name = |client: &ClientLane| Actor::Client(client.process).to_string();
        let operations = lanes.clients.iter().flat_map(|client| {
            let bars = client.operations.iter();
            bars.map(move |op| {
                (
                    name(client),
                    us(op.from),
                    us(op.until),
                    op.completion.name(),
                )
            })
        });
        let in_timeline: BTreeSet<Actor> = (lanes.timeline.iter())
            .map(|index| lanes.entries[*index].who)
            .collect();
        let mut clients: Vec<&ClientLane> = lanes.clients.iter().collect();
        clients.sort_by_key(|client| !in_timeline.contains(&Actor::Client(client.process)));
        let machines = lanes.entries.iter().map(|entry| entry.who);
        let machines: BTreeSet<Actor> = machines
            .filter(|who| matches!(who, Actor::Machine(_)))
            .collect();
        Diagram {
            end: us(lanes.end),
            window: window(lanes),
            faults: planned.collect(),
            servers: (lanes.servers.iter())
                .map(|lane| DiagramServer::of(lane, lanes.epoch_noun))
                .collect(),
            clients: (clients.into_iter().map(name))
                .chain(machines.iter().map(Actor::to_string))
                .collect(),
            operations: operations.collect(),
            entries: drawn
                .iter()
                .map(|index| diagram_entry(&lanes.entries[*index]))
                .collect(),
        }
    }
}

/// Returns the time range of the second half of the timeline, or of the whole run if the timeline
/// is empty.
fn window(lanes: &Lanes) -> (f64, f64) {
    let time = |index: &usize| us(lanes.entries[*index].time);
    match (
        lanes.timeline.get(lanes.timeline.len() / 2),
        lanes.timeline.last(),
    ) {
        (Some(from), Some(until)) => {
            let margin = (time(until) - time(from)) / 10.0 + 100.0;
            (time(from) - margin, time(until) + margin)
        }
        (_, _) => (0.0, us(lanes.end)),
    }
}

impl DiagramServer {
    fn of(lane: &ServerLane, epoch_noun: &str) -> DiagramServer {
        let spans = lane.spans.iter().map(|span| {
            let epoch = span.epoch.map(|epoch| format!("{epoch_noun} {epoch}"));
            (
                span.state.name(),
                us(span.from),
                us(span.until),
                epoch.unwrap_or_default(),
            )
        });
        DiagramServer {
            name: Actor::Server(lane.id).to_string(),
            spans: spans.collect(),
            pauses: lane
                .pauses
                .iter()
                .map(|(from, until)| (us(*from), us(*until)))
                .collect(),
        }
    }
}

fn diagram_entry(entry: &TimelineEntry) -> DiagramEntry {
    let to = entry
        .to
        .iter()
        .map(|(to, at)| (Actor::Server(*to).to_string(), at.map(us)));
    let kind = if entry.evidence {
        2
    } else {
        u8::from(entry.kind != EntryKind::Rare)
    };
    let text = entry.text.chars().take(TEXT_CHARS_MAX).collect();
    (
        us(entry.time),
        entry.who.to_string(),
        text,
        kind,
        to.collect(),
    )
}

/// Escapes text for any place on a page, including attribute values. Control characters are not
/// allowed in HTML and are replaced.
pub fn escape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            '\'' => out.push_str("&#39;"),
            '\n' | '\t' => out.push(c),
            c if c.is_control() => out.push('\u{fffd}'),
            c => out.push(c),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Directory, HOSTILE};

    fn whole_page(dir: &Directory) -> String {
        let run = dir.read().unwrap();
        let lanes = Lanes::of(&run);
        page(&run, &lanes, &Summary::of(&run, &lanes))
    }

    #[test]
    fn page_loads_no_other_file() {
        let page = whole_page(&Directory::new());
        for outside in [
            "http:", "https:", "src=", "href=", "url(", "@import", "fetch(", "import(",
        ] {
            assert!(!page.contains(outside), "{outside}");
        }
        assert!(page.contains("invalid: P5 monotonic-reads"));
    }

    #[test]
    fn all_texts_are_escaped() {
        let dir = Directory::new();
        let quoted = serde_json::to_string(HOSTILE).unwrap();
        for (file, text) in [
            ("outcome.json", "abc"),
            ("outcome.json", "P5 monotonic-reads"),
            ("outcome.json", "kill"),
            ("scenario.toml", "isolate"),
            ("scenario.toml", "mix"),
        ] {
            dir.replace(file, &format!("\"{text}\""), &quoted);
        }
        let page = whole_page(&dir);
        assert!(!page.contains(HOSTILE), "{page}");
        let scripts = page.matches("<script").count();
        assert_eq!(
            scripts, 2,
            "expected one script element for data and one for code"
        );
        assert!(page.matches("&lt;script&gt;").count() > 8);
    }

    #[test]
    fn extreme_times_are_rendered() {
        let dir = Directory::new();
        let (max, toml_max) = (u64::MAX.to_string(), format!("at_ms = {}", i64::MAX));
        for (file, from, to) in [
            ("outcome.json", "4000000000", max.as_str()),
            ("events.jsonl", "3000000000", max.as_str()),
            ("events.jsonl", "\"epoch\":2", "\"epoch\":4294967295"),
            ("history.jsonl", "2100000000", max.as_str()),
            ("scenario.toml", "at_ms = 1000", toml_max.as_str()),
        ] {
            dir.replace(file, from, to);
            assert!(whole_page(&dir).ends_with("</html>\n"));
        }
    }
}
