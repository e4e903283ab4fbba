//! Renders the HTML page of a run: verdict, latency plot, timeline diagram, events before the
//! violation, and text report.
//!
//! The page is self-contained. Every string from a run directory is either escaped by [`escape`] or
//! passed as data that the script displays as plain text.

use crate::diagram::Diagram;
use crate::lanes::{Lanes, State};
use crate::read::Run;
use crate::summary::Summary;
use crate::system::Completion;
use crate::timeline;
use std::path::Path;
use strum::VariantArray;

const STYLE: &str = include_str!("../page/page.css");
const SCRIPT: &str = concat!(
    include_str!("../page/scale.js"),
    include_str!("../page/draw.js"),
    include_str!("../page/latency.js"),
    include_str!("../page/controls.js")
);

const HEAD: &str = "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
                    <meta name=\"viewport\" content=\"width=device-width\">\n";

const LATENCY: &str = r#"<h2>Latency</h2>
<div class="plot"><canvas id="latency" role="img" aria-label="latency of operations and faults over time"></canvas><div id="frame"></div></div>
"#;

const LATENCY_HINTS: &str = "<p>Each point is an operation at the time of its invocation. Drag over a range, \
                             or click a point or a fault, to show it in the diagram below.</p>\n";

const CONTROLS: &str = r#"<h2>Servers and clients</h2>
<div class="controls">
<button data-key="v">violation (v)</button> <button data-key="0">whole run (0)</button>
<button data-key="+">zoom in (+)</button> <button data-key="-">zoom out (-)</button>
<button data-key="ArrowLeft">◀</button> <button data-key="ArrowRight">▶</button>
<input id="search" type="search" placeholder="search (/)" aria-label="search">
<button data-key="p">previous (p)</button> <button data-key="n">next (n)</button>
</div>
<canvas id="picture" role="img" aria-label="servers and clients over time"></canvas>
<p id="omitted">Routine messages and events are hidden where they are crowded. Zoom in to see them.</p>
"#;

const HINTS: &str = r#"<p>Time is not to scale: events are spread out, and the axis is hatched where time is compressed.
Arrows are messages, and dashed ones had not arrived at the end. Heartbeats and snapshot chunks are not recorded.
Blue labels are other events. Lanes without events in view are hidden.
Scroll or click a number in the verdict to zoom, and drag to pan. The up and down keys step through the events below.</p>
<div id="words" role="status"></div>
"#;

/// Renders the start of a page, up to its `<body>` tag. `style` adds to the common stylesheet.
pub(crate) fn head(title: &str, style: &str) -> String {
    let title = escape(title);
    format!("{HEAD}<title>{title}</title>\n<style>{STYLE}{style}</style>\n</head>\n<body>\n")
}

/// True if the file begins as every generated page of a run does.
pub(crate) fn is_run_page(path: &Path) -> bool {
    gamekeeper_output::starts_with(path, &format!("{HEAD}<title>seed "))
}

pub fn page(run: &Run, lanes: &Lanes, summary: &Summary) -> String {
    page_with_navigation(run, lanes, summary, "")
}

/// Renders the page with the HTML `navigation` above its heading.
pub(crate) fn page_with_navigation(
    run: &Run,
    lanes: &Lanes,
    summary: &Summary,
    navigation: &str,
) -> String {
    let title = format!("seed {}: {}", run.outcome.seed, run.outcome.verdict.name());
    let mut out = head(&title, "") + navigation;
    let diagram = Diagram::of(run, lanes);
    verdict(&mut out, run, summary, &diagram);
    write_latency(&mut out, lanes);
    out.push_str(CONTROLS);
    write_legend(&mut out, run, lanes);
    out.push_str(HINTS);
    write_caveats(&mut out, run);
    write_timeline(&mut out, lanes, &diagram);
    write_script(&mut out, &diagram);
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

fn verdict(out: &mut String, run: &Run, summary: &Summary, diagram: &Diagram) {
    let outcome = &run.outcome;
    let name = outcome.verdict.name();
    let text = prose(&outcome.verdict.to_string());
    *out += &format!("<h1><span class=\"{name}\">{text}</span></h1>\n");
    if !outcome.records().is_empty() {
        out.push_str("<ul class=\"records\">\n");
        for (index, record) in outcome.records().iter().enumerate() {
            let badge = diagram.violation.badges.get(&index).map(|badge| {
                let mark = badge.mark;
                let number = badge.number;
                format!("<button data-mark=\"{mark}\">{number}</button>")
            });
            *out += &format!("<li>{}{}</li>\n", badge.unwrap_or_default(), prose(record));
        }
        out.push_str("</ul>\n");
    }
    for (name, text) in summary.meaning() {
        *out += &format!("<p>{name}: {}</p>\n", prose(text));
    }
    let seed = outcome.seed;
    let commit = escape(&run.commit);
    *out += &format!("<p>seed {seed}, simulator at commit <code>{commit}</code></p>\n");
}

/// Escapes text, and renders its spans between backticks as code. If a backtick is unpaired, all of
/// them are kept.
pub(crate) fn prose(text: &str) -> String {
    if !text.matches('`').count().is_multiple_of(2) {
        return escape(text);
    }
    text.split('`')
        .map(escape)
        .enumerate()
        .map(|(index, part)| match index % 2 {
            0 => part,
            _ => format!("<code>{part}</code>"),
        })
        .collect()
}

fn write_latency(out: &mut String, lanes: &Lanes) {
    let operations = || lanes.clients.iter().flat_map(|lane| &lane.operations);
    if operations().next().is_none() {
        return;
    }
    out.push_str(LATENCY);
    out.push_str("<div class=\"legend\">");
    for result in [Completion::Ok, Completion::Failed, Completion::Unknown] {
        let count = operations()
            .filter(|operation| operation.completion == result)
            .count();
        let name = result.name();
        *out += &format!("<span><i class=\"{name}-point\"></i>{count} {name}</span>");
    }
    out.push_str("<span><i class=\"shade\"></i>fault</span>");
    out.push_str("<span><i class=\"frame\"></i>range of the diagram</span></div>\n");
    out.push_str(LATENCY_HINTS);
}

fn write_caveats(out: &mut String, run: &Run) {
    let caveats = run.outcome.caveats();
    if caveats.is_empty() {
        return;
    }
    out.push_str("<details>\n<summary>Requests that were not simulated</summary>\n");
    for caveat in caveats {
        *out += &format!("<p>{}</p>\n", prose(&caveat));
    }
    out.push_str("</details>\n");
}

fn write_legend(out: &mut String, run: &Run, lanes: &Lanes) {
    out.push_str("<div class=\"legend\">");
    let mut legend = |colour: &str, text: &str| {
        *out += &format!("<span><i style=\"background: var(--{colour})\"></i>{text}</span>");
    };
    if run.outcome.citations().next().is_some() {
        legend("cited", "cited by the verdict");
    }
    legend("fault", "fault");
    for &state in State::VARIANTS {
        let mut spans = lanes.servers.iter().flat_map(|lane| &lane.spans);
        if spans.any(|span| span.state == state) {
            legend(state.name(), state.name());
        }
    }
    if lanes.servers.iter().any(|lane| !lane.pauses.is_empty()) {
        legend("paused", "paused");
    }
    if !lanes.clients.is_empty() {
        for result in ["ok", "failed", "unknown"] {
            legend(result, &format!("operation {result}"));
        }
    }
    out.push_str("</div>\n");
}

fn write_timeline(out: &mut String, lanes: &Lanes, diagram: &Diagram) {
    if !lanes.timeline.is_empty() {
        out.push_str(
            "<h2>Before the violation</h2>\n\
             <p>These are selected events. Click one, and zoom in, to see the others around it.</p>\n\
             <div class=\"scroll\">\n<table id=\"timeline\">\n",
        );
        for (origin, index) in lanes.timeline.iter().zip(&diagram.timeline) {
            let entry = &lanes.entries[*origin];
            let class = if entry.evidence {
                " class=\"evidence\""
            } else {
                ""
            };
            *out += &format!(
                "<tr data-entry=\"{index}\"{class}><td>{}</td><td>{}</td><td>{}</td></tr>\n",
                timeline::seconds(entry.time),
                escape(&entry.place(&lanes.names)),
                prose(&format!("{}{}", entry.text, entry.arrival(&lanes.names)))
            );
        }
        out.push_str("</table>\n</div>\n");
    }
}

fn write_script(out: &mut String, diagram: &Diagram) {
    let data = serde_json::to_string(diagram).expect("strings and numbers always serialize");
    // In JSON, `<` occurs only inside strings, where it can be escaped.
    let data = data.replace('<', "\\u003c");
    *out += &format!("<script id=\"run\" type=\"application/json\">{data}</script>\n");
    *out += &format!("<script>\n{SCRIPT}</script>\n");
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
        assert!(page.contains("commit <code>c0ffee</code>"));
    }

    #[test]
    fn latency_is_plotted_only_if_there_are_operations() {
        let dir = Directory::new();
        assert!(whole_page(&dir).contains("id=\"latency\""));
        dir.put("history.jsonl", "");
        assert!(!whole_page(&dir).contains("id=\"latency\""));
    }

    #[test]
    fn caveats_are_folded_below_the_diagram() {
        let mut run = Directory::new().read().unwrap();
        run.outcome.unimplemented = vec!["io_uring_setup".into()];
        let lanes = Lanes::of(&run);
        let page = page(&run, &lanes, &Summary::of(&run, &lanes));
        let parts = [
            "id=\"picture\"",
            "<details>",
            "io_uring_setup",
            "</details>",
        ];
        assert!(parts.map(|part| page.find(part).unwrap()).is_sorted());
    }

    #[test]
    fn all_texts_are_escaped() {
        let dir = Directory::new();
        let quoted = serde_json::to_string(HOSTILE).unwrap();
        for (file, text) in [
            ("outcome.json", "abc"),
            ("outcome.json", "P5 monotonic-reads"),
            ("outcome.json", "kill"),
            ("scenario.toml", "mix"),
        ] {
            dir.replace(file, &format!("\"{text}\""), &quoted);
        }
        dir.put("revision", HOSTILE);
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
        let max = u64::MAX.to_string();
        let toml_max = format!("warmup_ms = {}", i64::MAX);
        for (file, from, to) in [
            ("outcome.json", "4000000000", max.as_str()),
            ("events.jsonl", "3000000000", max.as_str()),
            ("events.jsonl", "\"epoch\":2", "\"epoch\":4294967295"),
            ("history.jsonl", "2100000000", max.as_str()),
            ("scenario.toml", "warmup_ms = 1000", toml_max.as_str()),
            ("trace.log", "kill 1000", &format!("kill {max}")),
        ] {
            dir.replace(file, from, to);
            assert!(whole_page(&dir).ends_with("</html>\n"));
        }
    }
}
