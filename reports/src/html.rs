//! Renders the HTML page of a run: verdict, latency plot, timeline diagram, events before the
//! violation, and text report.
//!
//! The page is self-contained. Every string from a run directory is either escaped by the template
//! or passed as data that the script displays as plain text.

use crate::diagram::Diagram;
use crate::lanes::{Lanes, State};
use crate::read::Run;
use crate::rundir::Verdict;
use crate::summary::Summary;
use crate::system::Completion;
use crate::timeline::{self, printable};
use maud::{Html, ToHtml, html};
use std::path::Path;
use strum::VariantArray;

const STYLE: &str = include_str!("../page/page.css");
const SCRIPT: &str = concat!(
    include_str!("../page/scale.js"),
    include_str!("../page/draw.js"),
    include_str!("../page/latency.js"),
    include_str!("../page/pointing.js"),
    include_str!("../page/controls.js"),
    include_str!("../page/address.js")
);

/// The beginning of every page, by which [`is_run_page`] also recognises those of earlier releases.
const HEAD: &str = "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
                    <meta name=\"viewport\" content=\"width=device-width\">\n";

/// The characters that a row of the timeline keeps from each end of a longer text.
const ROW_END_CHARS: usize = 120;

/// Renders a whole page. `style` adds to the common stylesheet.
pub(crate) fn document(title: &str, style: &'static str, body: Html) -> String {
    let page = html! {
        (Html::from_already_escaped_const(HEAD))
        title { (title) }
        style {
            (Html::from_already_escaped_const(STYLE))
            (Html::from_already_escaped_const(style))
        }
        (Html::from_already_escaped_const("</head>\n"))
        body { (body) }
        (Html::from_already_escaped_const("</html>\n"))
    };
    replace_controls(page)
}

/// Escapes text for an element or a double-quoted attribute, in HTML or XML.
pub(crate) fn escape(text: &str) -> String {
    replace_controls(text.to_html())
}

/// Replaces the control characters that HTML and XML do not allow.
fn replace_controls(html: Html) -> String {
    let is_forbidden = |c: char| c.is_control() && !matches!(c, '\n' | '\t');
    html.into_string().replace(is_forbidden, "\u{fffd}")
}

/// Renders commands that a click selects for copying.
pub(crate) fn command(text: &str) -> Html {
    html! { pre.command { (text) } }
}

/// True if the file begins as every generated page of a run does.
pub(crate) fn is_run_page(path: &Path) -> bool {
    gamekeeper_output::starts_with(path, &format!("{HEAD}<title>seed "))
}

/// What a page says about its run that the run directory need not contain.
#[derive(Default)]
pub struct Surroundings {
    /// The links above the heading.
    pub navigation: Html,
    /// The commands that replay the run, if there are any.
    pub commands: Option<String>,
}

pub fn page(run: &Run, lanes: &Lanes, summary: &Summary, surroundings: &Surroundings) -> String {
    let outcome = &run.outcome;
    let scenario = outcome
        .origin
        .as_ref()
        .and_then(|origin| origin.scenario.as_ref());
    let name = match scenario {
        Some(scenario) => format!("seed {} of {scenario}", outcome.seed),
        None => format!("seed {}", outcome.seed),
    };
    let diagram = Diagram::of(run, lanes);
    let explanation = run.explanation.as_deref().unwrap_or_default();
    let body = html! {
        (surroundings.navigation)
        (verdict(run, summary, &diagram))
        p { (name) ", simulator at commit " code { (run.commit) } }
        @if let Some(commands) = &surroundings.commands { (command(commands)) }
        (latency(lanes))
        (picture(run, lanes))
        (caveats(run))
        (timeline_table(lanes))
        @if !explanation.is_empty() {
            h2 { "What clients observed" }
            pre { (explanation) }
        }
        h2 { "The run" }
        pre { (summary.facts()) }
        (scripts(&diagram))
    };
    document(&format!("{name}: {}", outcome.verdict.name()), "", body)
}

fn verdict(run: &Run, summary: &Summary, diagram: &Diagram) -> Html {
    let outcome = &run.outcome;
    let records = outcome.records();
    html! {
        h1 { span class=(outcome.verdict.name()) { (outcome.verdict.to_string()) } }
        @if !records.is_empty() {
            ul.records {
                @for (index, record) in records.iter().enumerate() {
                    li {
                        @if let Some(badge) = diagram.violation.badges.get(&index) {
                            button data-mark=(badge.mark) { (badge.number) }
                        }
                        (record)
                    }
                }
            }
        }
        @for (name, text) in summary.meaning() {
            p { (name) ": " (text) }
        }
    }
}

fn latency(lanes: &Lanes) -> Html {
    let operations = || lanes.clients.iter().flat_map(|lane| &lane.operations);
    if operations().next().is_none() {
        return Html::default();
    }
    let count = |result| operations().filter(|op| op.completion == result).count();
    html! {
        h2 { "Latency" }
        div.plot {
            canvas #latency role="img" aria-label="latency of operations and faults over time" {}
            div #frame {}
        }
        div.legend {
            @for result in [Completion::Ok, Completion::Failed, Completion::Unknown] {
                span { i class={ (result.name()) "-point" } {} (count(result)) " " (result.name()) }
            }
            span { i.shade {} "fault" }
            span { i.frame {} "range of the diagram" }
        }
        p {
            "Each point is an operation at the time of its invocation. Drag over a range, or click a "
            "point or a fault, to show it in the diagram below."
        }
    }
}

/// Renders the diagram with its controls, its legend and its status line.
fn picture(run: &Run, lanes: &Lanes) -> Html {
    let button = |key: &str, label: &str| html! { button data-key=(key) { (label) } };
    html! {
        h2 { "Servers and clients" }
        div.controls {
            @if matches!(run.outcome.verdict, Verdict::Invalid { .. }) {
                (button("v", "violation (v)"))
            }
            (button("0", "whole run (0)"))
            (button("+", "zoom in (+)"))
            (button("-", "zoom out (-)"))
            (button("ArrowLeft", "◀"))
            (button("ArrowRight", "▶"))
            input #search type="search" placeholder="search (/)" aria-label="search";
            (button("p", "previous (p)"))
            (button("n", "next (n)"))
        }
        canvas #picture role="img" aria-label="servers and clients over time" {}
        p #omitted { "Routine messages and events are hidden where they are crowded. Zoom in to see them." }
        (legend(run, lanes))
        p {
            "Time is not to scale: events are spread out, and the axis is hatched where time is compressed. "
            "Arrows are messages, and dashed ones had not arrived at the end. Heartbeats and snapshot chunks "
            "are not recorded. Blue labels are other events. Lanes without events in view are hidden. "
            "Click an event to select it, turn the wheel to zoom, and drag or swipe sideways to pan. "
            "The page's address keeps the view and the selection."
        }
        div #words role="status" {}
    }
}

fn legend(run: &Run, lanes: &Lanes) -> Html {
    let key = |colour: &str, text: &str| {
        html! { span { i style={ "background: var(--" (colour) ")" } {} (text) } }
    };
    let has_state = |state| {
        let mut spans = lanes.servers.iter().flat_map(|lane| &lane.spans);
        spans.any(|span| span.state == state)
    };
    let outcome = &run.outcome;
    let has_marks = outcome.citations().next().is_some() || outcome.verdict.is_missed_expectation();
    html! {
        div.legend {
            @if has_marks { (key("cited", "cited by the verdict")) }
            (key("fault", "fault"))
            @for &state in State::VARIANTS {
                @if has_state(state) { (key(state.name(), state.name())) }
            }
            @if lanes.servers.iter().any(|lane| !lane.pauses.is_empty()) { (key("paused", "paused")) }
            @if !lanes.clients.is_empty() {
                @for result in ["ok", "failed", "unknown"] {
                    (key(result, &format!("operation {result}")))
                }
            }
        }
    }
}

fn caveats(run: &Run) -> Html {
    let caveats = run.outcome.caveats();
    html! {
        @if !caveats.is_empty() {
            details {
                summary { "Requests that were not simulated" }
                @for caveat in &caveats { p { (caveat) } }
            }
        }
    }
}

fn timeline_table(lanes: &Lanes) -> Html {
    if lanes.timeline.is_empty() {
        return Html::default();
    }
    let names = &lanes.names;
    html! {
        h2 { "Before the violation" }
        p {
            "These are selected events. Click one, and zoom in, to see its whole text and the others "
            "around it. The keys j and k step through them."
        }
        div.scroll {
            table #timeline {
                @for &index in &lanes.timeline {
                    @let entry = &lanes.entries[index];
                    tr data-entry=(index) class=[entry.evidence.then_some("evidence")] {
                        td { (timeline::seconds(entry.time)) }
                        td { (entry.place(names)) }
                        td { (abridge(&printable(&entry.text))) (entry.arrival(names)) }
                    }
                }
            }
        }
    }
}

/// Replaces the middle of a long text with an ellipsis. The end often has the result.
fn abridge(text: &str) -> String {
    let head = text.char_indices().nth(ROW_END_CHARS);
    let tail = text.char_indices().nth_back(ROW_END_CHARS - 1);
    match head.zip(tail) {
        Some(((end, _), (start, _))) if end < start => {
            format!("{}…{}", &text[..end], &text[start..])
        }
        _ => text.into(),
    }
}

fn scripts(diagram: &Diagram) -> Html {
    let data = serde_json::to_string(diagram).expect("strings and numbers always serialize");
    // A run's text could otherwise end the element. In JSON, `<` occurs only inside strings.
    let data = Html::from_already_escaped(data.replace('<', "\\u003c"));
    html! {
        script #run type="application/json" { (data) }
        script { (Html::from_already_escaped_const(SCRIPT)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Directory, HOSTILE};

    fn whole_page(dir: &Directory) -> String {
        page_of(&dir.read().unwrap())
    }

    fn page_of(run: &Run) -> String {
        let lanes = Lanes::of(run);
        page(
            run,
            &lanes,
            &Summary::of(run, &lanes),
            &Surroundings::default(),
        )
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
        let page = page_of(&run);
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
    fn control_characters_are_replaced_and_backticks_stay() {
        let dir = Directory::new();
        dir.set_evidence(vec!["lacks /a`b`c\u{1b}[0m\u{85}".into()]);
        dir.replace("history.jsonl", "exists /b", "exists /\\u0007\u{9b}");
        let page = whole_page(&dir);
        assert!(page.contains("<li>lacks /a`b`c\u{fffd}[0m\u{fffd}</li>"));
        assert!(!page.contains(|c: char| c.is_control() && c != '\n'));
    }

    #[test]
    fn long_text_is_abridged_in_its_row_and_whole_in_the_data() {
        let dir = Directory::new();
        let long = format!("{}middle{}", "é".repeat(500), "ü".repeat(500));
        dir.replace("history.jsonl", "notified of", &long);
        let page = whole_page(&dir);
        let (table, data) = page.split_once("</table>").unwrap();
        assert!(table.contains("é…ü") && !table.contains("middle"));
        assert!(data.contains(&long));
    }

    #[test]
    fn only_a_violation_has_its_button() {
        let mut run = Directory::new().read().unwrap();
        assert!(page_of(&run).contains(">violation (v)<"));
        run.outcome.verdict = Verdict::Valid;
        assert!(!page_of(&run).contains(">violation (v)<"));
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
