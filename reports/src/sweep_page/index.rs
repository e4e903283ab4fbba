//! Renders the index of a sweep. It has no script, so that it also works on a CI server that
//! forbids scripts in artifacts.

use super::{Report, page_name, plot, tables};
use crate::html::{escape, head, prose};
use crate::rundir::{counted, counts};
use crate::sweep::{Failure, SweepSummary};
use crate::system::Interpreter;
use std::time::Duration;

const STYLE: &str = include_str!("../../page/sweep.css");
/// The lines of evidence shown for a failure. The page of its run has all of them.
const RECORDS_SHOWN: usize = 4;

/// Renders the page. `reports` has one element for each failure of the summary.
pub fn page(summary: &SweepSummary, reports: &[Report], interpreter: &dyn Interpreter) -> String {
    let sections = [
        ("missing", "Missing runs", missing_runs(summary)),
        ("failures", "Failures", failures(summary, reports)),
        (
            "discovery",
            "New failures over the sweep",
            plot::discovery(summary),
        ),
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
    let mut links = String::new();
    let mut body = String::new();
    for (id, title, content) in sections {
        if !content.is_empty() {
            links += &format!("<a href=\"#{id}\">{title}</a>\n");
            body += &format!("<section id=\"{id}\">\n<h2>{title}</h2>\n{content}</section>\n");
        }
    }
    let title = headline(summary);
    let class = match summary.exit_code() {
        0 => "valid",
        1 => "invalid",
        _ => "unknown",
    };
    let mut out = head(&format!("Sweep: {title}"), STYLE);
    out += &format!("<h1>Sweep: <span class=\"{class}\">{title}</span></h1>\n");
    for command in &summary.commands {
        out += &format!("<p><code>{}</code></p>\n", escape(command));
    }
    let commit = escape(&summary.commit);
    out += &format!("<p>Simulator at commit <code>{commit}</code></p>\n");
    out += &totals(summary);
    out + &format!("<nav>\n{links}</nav>\n{body}</body>\n</html>\n")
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

fn totals(summary: &SweepSummary) -> String {
    let mut out = String::new();
    let mut tile = |name: &str, value: String, detail: String| {
        let detail = escape(&detail);
        out += &format!("<div><dt>{name}</dt><dd><b>{value}</b>{detail}</dd></div>\n");
    };
    tile("Runs", summary.runs.to_string(), counts(&summary.verdicts));
    if let Some(last) = summary
        .failures
        .iter()
        .max_by_key(|failure| failure.first_run)
        && let Some(seed) = last.seeds.first()
    {
        let since = counted(summary.runs.saturating_sub(last.first_run), "run");
        tile(
            "Last new failure",
            format!("{} {seed}", last.unit()),
            format!("{since} since then"),
        );
    }
    let faults: u64 = summary.faults.values().sum();
    tile(
        "Faults injected",
        faults.to_string(),
        counted(summary.faults.len() as u64, "kind"),
    );
    tile(
        "Virtual time",
        duration(summary.virtual_ns),
        format!("in {} of CPU time", duration(summary.cpu_ns)),
    );
    format!("<dl class=\"totals\">\n{out}</dl>\n")
}

fn duration(ns: u64) -> String {
    match Duration::from_nanos(ns).as_secs_f64() {
        seconds @ ..120.0 => format!("{seconds:.1} s"),
        seconds @ ..7200.0 => format!("{:.1} min", seconds / 60.0),
        seconds => format!("{:.1} h", seconds / 3600.0),
    }
}

fn command(text: &str) -> String {
    format!("<pre class=\"command\">{}</pre>\n", escape(text))
}

fn missing_runs(summary: &SweepSummary) -> String {
    let mut out = String::new();
    for (resume, runs) in &summary.not_run {
        let missing = match runs {
            Some(runs) => format!("{} left", counted(*runs, "run")),
            None => "A shard is missing or has ended early".into(),
        };
        out += &format!("<p>{missing}. To continue:</p>\n");
        out += &command(&summary.with_commit(resume));
    }
    for gap in summary.other_gaps() {
        out += &format!("<p>{}</p>\n", prose(&gap));
    }
    out
}

fn idle_triggers(summary: &SweepSummary) -> String {
    summary
        .idle_triggers
        .iter()
        .map(|trigger| format!("<p>{} fired in no run.</p>\n", prose(trigger)))
        .collect()
}

fn failures(summary: &SweepSummary, reports: &[Report]) -> String {
    let mut out = String::new();
    for (index, (failure, report)) in summary.failures.iter().zip(reports).enumerate() {
        out += &card(summary, index + 1, failure, report);
    }
    for absent in summary.describe_absent() {
        out += &format!("<p>Not seen in this sweep: {}</p>\n", escape(&absent));
    }
    if let Some(error) = &summary.save_error {
        out += &format!("<p>A run was not saved: {}</p>\n", escape(error));
    }
    out
}

fn card(summary: &SweepSummary, number: usize, failure: &Failure, report: &Report) -> String {
    let status = escape(if failure.known {
        "known"
    } else {
        &failure.verdict
    });
    let mut out = format!(
        "<article id=\"failure-{number}\" class=\"{status}\">\n\
         <h3><span class=\"status {status}\">#{number} {status}</span> {}</h3>\n",
        prose(&failure.heading)
    );
    let share = tables::percent(failure.count, summary.runs);
    let mut facts = vec![format!(
        "<b>{}</b> ({share})",
        counted(failure.count, "run")
    )];
    if let Some((first, others)) = failure.seeds.split_first() {
        let unit = failure.unit();
        facts.push(format!("first {unit} <b>{first}</b>"));
        if !others.is_empty() {
            let others: Vec<String> = others.iter().map(u64::to_string).collect();
            facts.push(format!("next {unit}s {}", others.join(", ")));
        }
    }
    for (fault, dir) in &failure.kept_by_fault {
        facts.push(format!("{}: <code>{}</code>", escape(fault), escape(dir)));
    }
    facts.push(match report {
        Report::Written { name } => {
            format!("<a href=\"{}\">Report of {name}</a>", page_name(number))
        }
        Report::Missing { reason } => format!("no report: {}", escape(reason)),
    });
    out += &format!("<p>{}</p>\n<ul class=\"records\">\n", facts.join(" · "));
    for record in failure
        .advice
        .iter()
        .chain(failure.records.iter().take(RECORDS_SHOWN))
    {
        out += &format!("<li>{}</li>\n", prose(record));
    }
    if failure.records.len() > RECORDS_SHOWN {
        out += "<li>…</li>\n";
    }
    out + "</ul>\n" + &command(&summary.with_commit(&failure.replay)) + "</article>\n"
}
