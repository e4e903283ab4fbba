//! Renders the index of a sweep. It has no script, so that it also works on a CI server that
//! forbids scripts in artifacts.

use super::tables::{self, percent};
use super::{Report, is_empty, page_name, plot};
use crate::html::{command, document};
use crate::rundir::{counted, counts};
use crate::sweep::{Failure, SweepSummary};
use crate::system::Interpreter;
use maud::{Html, html};
use std::time::Duration;

const STYLE: &str = include_str!("../../page/sweep.css");
/// The lines of evidence shown for a failure. The page of its run has all of them.
const RECORDS_SHOWN: usize = 4;

/// Renders the page. `reports` has one element for each failure of the summary.
pub fn page(summary: &SweepSummary, reports: &[Report], interpreter: &dyn Interpreter) -> String {
    let sections = [
        ("missing", "Missing runs", missing_runs(summary)),
        ("settings", "Settings", tables::comparison(summary)),
        ("failures", "Failures", failures(summary, reports)),
        (
            "discovery",
            "New failures over the sweep",
            plot::discovery(summary),
        ),
        ("clients", "Clients", tables::clients(summary)),
        ("sites", "Sites and states", tables::searches(summary)),
        ("assertions", "Assertions", tables::assertions(summary)),
        (
            "properties",
            "Properties",
            tables::properties(summary, interpreter),
        ),
        ("faults", "Faults", tables::faults(summary)),
        ("triggers", "Idle triggers", idle_triggers(summary)),
        ("events", "Events", tables::events(summary)),
        ("excused", "Excused stops", tables::excused(summary)),
        ("coverage", "Coverage", tables::coverage(summary)),
    ];
    let sections = Vec::from_iter(sections.iter().filter(|(_, _, content)| !is_empty(content)));
    let title = headline(summary);
    let class = match summary.exit_code() {
        0 => "valid",
        1 => "invalid",
        _ => "unknown",
    };
    let body = html! {
        h1 { "Sweep: " span class=(class) { (title) } }
        @for command in &summary.commands { p { code { (command) } } }
        p { "Simulator at commit " code { (summary.commit) } }
        (totals(summary))
        nav {
            @for (id, title, _) in &sections { a href={ "#" (id) } { (title) } }
        }
        @for (id, title, content) in &sections {
            section id=(id) { h2 { (title) } (content) }
        }
    };
    document(&format!("Sweep: {title}"), STYLE, body)
}

fn headline(summary: &SweepSummary) -> String {
    let known = summary
        .failures
        .iter()
        .filter(|failure| failure.known)
        .count();
    let mut text = match summary.failures.len() {
        0 => "no failure".into(),
        distinct => counted(distinct as u64, "distinct failure"),
    };
    if known > 0 {
        text += &format!(" ({known} known)");
    }
    text += &format!(" in {}", counted(summary.runs, "run"));
    if !summary.is_complete() {
        text += ", incomplete";
    }
    text
}

fn totals(summary: &SweepSummary) -> Html {
    let tile = |name: &str, value: String, detail: String| {
        html! { div { dt { (name) } dd { b { (value) } (detail) } } }
    };
    let last = summary
        .failures
        .iter()
        .max_by_key(|failure| failure.first_run);
    let last_failure = last.and_then(|last| {
        let name = format!("{} {}", last.unit(), last.seeds.first()?);
        let since = counted(summary.runs.saturating_sub(last.first_run), "run");
        Some(tile(
            "Last new failure",
            name,
            format!("{since} since then"),
        ))
    });
    let faults: u64 = summary.faults.values().sum();
    let kinds = counted(summary.faults.len() as u64, "kind");
    let cpu_time = format!("in {} of CPU time", duration(summary.cpu_ns));
    html! {
        dl.totals {
            (tile("Runs", summary.runs.to_string(), counts(&summary.verdicts)))
            (last_failure.unwrap_or_default())
            (tile("Faults injected", faults.to_string(), kinds))
            (tile("Virtual time", duration(summary.virtual_ns), cpu_time))
        }
    }
}

fn duration(ns: u64) -> String {
    match Duration::from_nanos(ns).as_secs_f64() {
        seconds @ ..120.0 => format!("{seconds:.1} s"),
        seconds @ ..7200.0 => format!("{:.1} min", seconds / 60.0),
        seconds => format!("{:.1} h", seconds / 3600.0),
    }
}

fn missing_runs(summary: &SweepSummary) -> Html {
    html! {
        @for (resume, runs) in &summary.not_run {
            p {
                @match runs {
                    Some(runs) => { (counted(*runs, "run")) " left" }
                    None => { "A shard is missing or has ended early" }
                }
                ". To continue:"
            }
            (command(&summary.with_commit(resume)))
        }
        @for gap in summary.other_gaps() { p { (gap) } }
    }
}

fn idle_triggers(summary: &SweepSummary) -> Html {
    html! {
        @for trigger in &summary.idle_triggers { p { (trigger) " fired in no run." } }
    }
}

fn failures(summary: &SweepSummary, reports: &[Report]) -> Html {
    html! {
        @for (index, (failure, report)) in summary.failures.iter().zip(reports).enumerate() {
            (card(summary, index + 1, failure, report))
        }
        @for absent in summary.describe_absent() { p { "Not seen in this sweep: " (absent) } }
        @if let Some(error) = &summary.save_error { p { "A run was not saved: " (error) } }
    }
}

fn card(summary: &SweepSummary, number: usize, failure: &Failure, report: &Report) -> Html {
    let status = if failure.known {
        "known"
    } else {
        &failure.verdict
    };
    let unit = failure.unit();
    let records = failure.records.iter().take(RECORDS_SHOWN);
    html! {
        article id={ "failure-" (number) } class=(status) {
            h3 { span class={ "status " (status) } { "#" (number) " " (status) } " " (failure.heading) }
            p {
                b { (counted(failure.count, "run")) }
                " (" (percent(failure.count, summary.runs)) ")"
                @for (index, seed) in failure.seeds.iter().enumerate() {
                    @match index {
                        0 => { " · first " (unit) " " b { (seed) } }
                        1 => { " · next " (unit) "s " (seed) }
                        _ => { ", " (seed) }
                    }
                }
                @for (fault, dir) in &failure.kept_by_fault { " · " (fault) ": " code { (dir) } }
                " · "
                @match report {
                    Report::Written { name } => { a href=(page_name(number)) { "Report of " (name) } }
                    Report::Missing { reason } => { "no report: " (reason) }
                }
            }
            ul.records {
                @for record in failure.advice.iter().chain(records) { li { (record) } }
                @if failure.records.len() > RECORDS_SHOWN { li { "…" } }
            }
            (command(&summary.with_commit(&failure.replay)))
        }
    }
}
