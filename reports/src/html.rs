//! Renders the HTML page: verdict, timeline diagram, events before the violation, and text report.
//!
//! The page is self-contained. Every string from a run directory is either escaped by [`escape`] or
//! passed as data that the script displays as plain text.

use crate::lanes::{ClientLane, Lanes, ServerLane, State};
use crate::read::Run;
use crate::summary::Summary;
use crate::timeline::{self, Moment, MomentKind, Who};
use serde::Serialize;
use std::collections::BTreeSet;
use std::fmt::Write as _;

const STYLE: &str = include_str!("../page/page.css");
const SCRIPT: &str = include_str!("../page/picture.js");

/// Maximum length of an event's text in the diagram.
const TEXT_CHARS_MAX: usize = 240;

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
    let mut out = String::new();
    let title = format!("seed {}: {}", run.outcome.seed, run.outcome.verdict.name());
    out.push_str("<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n");
    out.push_str("<meta name=\"viewport\" content=\"width=device-width\">\n");
    add(
        &mut out,
        format_args!(
            "<title>{}</title>\n<style>{STYLE}</style>\n</head>\n<body>\n",
            escape(&title)
        ),
    );
    verdict(&mut out, run, summary);
    picture(&mut out, run, lanes);
    let explanation = run.explanation.as_deref().unwrap_or_default();
    for (title, text) in [
        ("What clients observed", explanation),
        ("The run", &summary.facts()),
    ] {
        if !text.is_empty() {
            add(
                &mut out,
                format_args!("<h2>{title}</h2>\n<pre>{}</pre>\n", escape(text)),
            );
        }
    }
    out.push_str("</body>\n</html>\n");
    out
}

fn add(out: &mut String, text: std::fmt::Arguments<'_>) {
    out.write_fmt(text)
        .expect("writing to a String cannot fail");
}

fn verdict(out: &mut String, run: &Run, summary: &Summary) {
    let outcome = &run.outcome;
    let name = outcome.verdict.name();
    let words = escape(&outcome.verdict.to_string());
    add(
        out,
        format_args!("<h1><span class=\"{name}\">{words}</span></h1>\n"),
    );
    for (name, text) in summary.meaning() {
        add(out, format_args!("<p>{name}: {}</p>\n", escape(text)));
    }
    if !outcome.records().is_empty() {
        out.push_str("<ul class=\"records\">\n");
        for record in outcome.records() {
            add(out, format_args!("<li>{}</li>\n", escape(record)));
        }
        out.push_str("</ul>\n");
    }
}

/// Appends the diagram, which the script draws, and the timeline table below it.
fn picture(out: &mut String, run: &Run, lanes: &Lanes) {
    out.push_str(CONTROLS);
    out.push_str("<div class=\"legend\">");
    let results = if lanes.clients.is_empty() {
        &[][..]
    } else {
        &["ok", "failed", "unknown"]
    };
    let spans = || lanes.servers.iter().flat_map(|lane| &lane.spans);
    let states = State::ALL.into_iter();
    let states = states.filter(|state| spans().any(|span| span.state == *state));
    for (name, of) in (states.map(|state| (state.name(), "")))
        .chain(results.iter().map(|name| (*name, "operation ")))
    {
        add(
            out,
            format_args!("<span><i style=\"background: var(--{name})\"></i>{of}{name}</span>"),
        );
    }
    out.push_str("</div>\n");
    let drawn = drawn(lanes);
    if !lanes.timeline.is_empty() {
        out.push_str(
            "<h2>Before the violation</h2>\n<div class=\"scroll\">\n<table id=\"timeline\">\n",
        );
        for index in &lanes.timeline {
            let moment = &lanes.moments[*index];
            let index = drawn.partition_point(|drawn| drawn < index);
            let class = if moment.evidence {
                " class=\"evidence\""
            } else {
                ""
            };
            let words = format!("{}{}", moment.text, moment.arrival());
            add(
                out,
                format_args!(
                    "<tr data-moment=\"{index}\"{class}><td>{}</td><td>{}</td><td>{}</td></tr>\n",
                    timeline::seconds(moment.time),
                    escape(&moment.place()),
                    escape(&words)
                ),
            );
        }
        out.push_str("</table>\n</div>\n");
    }
    let data = serde_json::to_string(&Picture::of(run, lanes, &drawn))
        .expect("strings and numbers always serialize");
    // In JSON, `<` occurs only inside strings, where it can be escaped.
    let data = data.replace('<', "\\u003c");
    add(
        out,
        format_args!(
            "<script id=\"run\" type=\"application/json\">{data}</script>\n<script>\n{SCRIPT}</script>\n"
        ),
    );
}

/// The data that the script draws. Times are in microseconds.
#[derive(Serialize)]
struct Picture {
    end: f64,
    /// The initially visible time range.
    window: (f64, f64),
    /// The planned faults. The outcome records only which kinds were injected.
    faults: Vec<(f64, f64, String)>,
    servers: Vec<PictureServer>,
    /// Client names, starting with the clients that appear in the timeline.
    clients: Vec<String>,
    operations: Vec<(String, f64, f64, &'static str)>,
    moments: Vec<PictureMoment>,
}

#[derive(Serialize)]
struct PictureServer {
    name: String,
    spans: Vec<(&'static str, f64, f64, String)>,
    pauses: Vec<(f64, f64)>,
}

/// An event in the diagram: time, actor, text, kind (0 rare, 1 routine, 2 cited by the verdict),
/// and the receivers of a message with their arrival times.
type PictureMoment = (f64, String, String, u8, Vec<(String, Option<f64>)>);

/// Returns the indices of the events to plot. Redundant events are omitted.
fn drawn(lanes: &Lanes) -> Vec<usize> {
    let moments = lanes.moments.iter().enumerate();
    let shown = moments.filter(|(_, m)| m.evidence || m.kind != MomentKind::Repetition);
    shown.map(|(index, _)| index).collect()
}

fn us(ns: u64) -> f64 {
    ns as f64 / 1000.0
}

impl Picture {
    fn of(run: &Run, lanes: &Lanes, drawn: &[usize]) -> Picture {
        let planned = run.scenario.plan.iter().map(|planned| {
            let (from, until) = planned.span(run.scenario.phases);
            (us(from), us(until), planned.words())
        });
        let name = |client: &ClientLane| Who::Client(client.process).to_string();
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
        let in_timeline: BTreeSet<Who> = (lanes.timeline.iter())
            .map(|index| lanes.moments[*index].who)
            .collect();
        let mut clients: Vec<&ClientLane> = lanes.clients.iter().collect();
        clients.sort_by_key(|client| !in_timeline.contains(&Who::Client(client.process)));
        let machines = lanes.moments.iter().map(|moment| moment.who);
        let machines: BTreeSet<Who> = machines
            .filter(|who| matches!(who, Who::Machine(_)))
            .collect();
        Picture {
            end: us(lanes.end),
            window: window(lanes),
            faults: planned.collect(),
            servers: lanes.servers.iter().map(PictureServer::of).collect(),
            clients: (clients.into_iter().map(name))
                .chain(machines.iter().map(Who::to_string))
                .collect(),
            operations: operations.collect(),
            moments: drawn
                .iter()
                .map(|index| picture_moment(&lanes.moments[*index]))
                .collect(),
        }
    }
}

/// Returns the time range of the second half of the timeline, or of the whole run if the timeline
/// is empty.
fn window(lanes: &Lanes) -> (f64, f64) {
    let time = |index: &usize| us(lanes.moments[*index].time);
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

impl PictureServer {
    fn of(lane: &ServerLane) -> PictureServer {
        let spans = lane.spans.iter().map(|span| {
            let epoch = span.epoch.map(|epoch| format!("epoch {epoch}"));
            (
                span.state.name(),
                us(span.from),
                us(span.until),
                epoch.unwrap_or_default(),
            )
        });
        PictureServer {
            name: Who::Server(lane.id).to_string(),
            spans: spans.collect(),
            pauses: lane
                .pauses
                .iter()
                .map(|(from, until)| (us(*from), us(*until)))
                .collect(),
        }
    }
}

fn picture_moment(moment: &Moment) -> PictureMoment {
    let to = moment
        .to
        .iter()
        .map(|(to, at)| (Who::Server(*to).to_string(), at.map(us)));
    let kind = if moment.evidence {
        2
    } else {
        u8::from(moment.kind != MomentKind::Rare)
    };
    let text = moment.text.chars().take(TEXT_CHARS_MAX).collect();
    (
        us(moment.time),
        moment.who.to_string(),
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
        let page = whole_page(&Directory::new("html-alone"));
        for outside in [
            "http:", "https:", "src=", "href=", "url(", "@import", "fetch(", "import(",
        ] {
            assert!(!page.contains(outside), "{outside}");
        }
        assert!(page.contains("invalid: P5 monotonic-reads"));
    }

    #[test]
    fn all_texts_are_escaped() {
        let dir = Directory::new("html-hostile");
        let quoted = serde_json::to_string(HOSTILE).unwrap();
        let outcome = std::fs::read_to_string(dir.path().join("outcome.json")).unwrap();
        let outcome = outcome
            .replace("\"abc\"", &quoted)
            .replace("\"P5 monotonic-reads\"", &quoted)
            .replace("{\"kill\":1}", &format!("{{{quoted}:1}}"));
        dir.put("outcome.json", &outcome);
        let scenario = std::fs::read_to_string(dir.path().join("scenario.toml")).unwrap();
        let scenario = scenario
            .replace("\"isolate\"", &quoted)
            .replace("\"mix\"", &quoted);
        dir.put("scenario.toml", &scenario);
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
        let dir = Directory::new("html-extreme");
        let most = u64::MAX.to_string();
        for (file, from, to) in [
            ("outcome.json", "4000000000", most.as_str()),
            ("events.jsonl", "3000000000", most.as_str()),
            ("events.jsonl", "\"epoch\":2", "\"epoch\":4294967295"),
            ("history.jsonl", "2100000000", most.as_str()),
            (
                "scenario.toml",
                "at_ms = 1000",
                "at_ms = 9223372036854775807",
            ),
        ] {
            let text = std::fs::read_to_string(dir.path().join(file)).unwrap();
            assert!(text.contains(from), "{file}");
            dir.put(file, &text.replace(from, to));
            assert!(whole_page(&dir).ends_with("</html>\n"));
        }
    }
}
