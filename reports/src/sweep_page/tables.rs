//! The tables of the index. Each function returns an empty string if it has nothing to show.

use crate::html::{escape, prose};
use crate::rundir::{AssertionCounts, Evaluations, EventCounts};
use crate::search::{SiteSummary, StateCounts};
use crate::sweep::SweepSummary;
use crate::system::Interpreter;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// A longer list is folded, unless it needs the reader's attention.
const UNFOLDED_ROWS_MAX: usize = 16;

/// The result of a property or an assertion over all runs, in the order of the rows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, strum::Display)]
#[strum(serialize_all = "lowercase")]
enum Status {
    Violated,
    #[strum(to_string = "never reached")]
    NeverReached,
    #[strum(to_string = "never held")]
    NeverHeld,
    #[strum(to_string = "never evaluated")]
    NeverEvaluated,
    Undecided,
    /// Not reached, which the kind of the assertion allows.
    #[strum(to_string = "not reached")]
    NotReached,
    Held,
}

impl Status {
    fn of_assertion(counts: &AssertionCounts) -> Status {
        if counts.violated > 0 {
            Status::Violated
        } else if counts.held > 0 {
            Status::Held
        } else if counts.reached > 0 {
            Status::NeverHeld
        } else if counts.kind.must_hold() {
            Status::NeverReached
        } else {
            Status::NotReached
        }
    }

    fn cell(self) -> String {
        let class = match self {
            Status::Violated => "invalid",
            Status::NeverReached
            | Status::NeverHeld
            | Status::NeverEvaluated
            | Status::Undecided => "unknown",
            Status::NotReached => "neutral",
            Status::Held => "valid",
        };
        format!("<td><span class=\"status {class}\">{self}</span></td>")
    }
}

pub fn percent(part: u64, whole: u64) -> String {
    match 100.0 * part as f64 / whole.max(1) as f64 {
        ..0.1 if part > 0 => "under 0.1 %".into(),
        percent => format!("{percent:.1} %"),
    }
}

fn name_cell(name: &str, detail: &str) -> String {
    format!("<td>{} <small>{}</small></td>", prose(name), prose(detail))
}

fn number_cells(numbers: &[u64]) -> String {
    let cell = |number| format!("<td>{number}</td>");
    numbers.iter().map(cell).collect()
}

/// Renders a table. Each of `rows` is the HTML of its cells.
fn table(class: &str, columns: &[&str], rows: &[String]) -> String {
    if rows.is_empty() {
        return String::new();
    }
    format!(
        "<table class=\"{class}\">\n<tr><th>{}</th></tr>\n<tr>{}</tr>\n</table>\n",
        columns.join("</th><th>"),
        rows.join("</tr>\n<tr>")
    )
}

fn folded(summary: &str, content: &str) -> String {
    format!("<details>\n<summary>{summary}</summary>\n{content}</details>\n")
}

/// Renders properties or assertions, given the cells of each row by its status.
fn checks(caption: &str, columns: &[&str], groups: BTreeMap<Status, Vec<String>>) -> String {
    if groups.is_empty() {
        return String::new();
    }
    let mut shown = Vec::new();
    let mut rest = String::new();
    for (status, rows) in groups {
        let rows: Vec<String> = rows.iter().map(|row| status.cell() + row).collect();
        if status >= Status::Undecided && rows.len() > UNFOLDED_ROWS_MAX {
            rest += &folded(
                &format!("{} {status}", rows.len()),
                &table("checks", columns, &rows),
            );
        } else {
            shown.extend(rows);
        }
    }
    format!(
        "<p>{caption}</p>\n{}{rest}",
        table("checks", columns, &shown)
    )
}

pub fn properties(summary: &SweepSummary, interpreter: &dyn Interpreter) -> String {
    let mut groups: BTreeMap<Status, Vec<String>> = BTreeMap::new();
    let has_evaluations = summary.checks.has_evaluations();
    for (name, counts) in &summary.checks.properties {
        let status = match (counts.violated, counts.held) {
            (1.., _) => Status::Violated,
            (0, 0) if counts.is_never_evaluated() => Status::NeverEvaluated,
            (0, 0) => Status::Undecided,
            (0, 1..) => Status::Held,
        };
        // The requirement comes first, because a name such as `server crashed` denotes the violation.
        let title = match interpreter.meaning(name) {
            Some(meaning) => name_cell(meaning.requires, &format!("reported as: {name}")),
            None => name_cell(name, ""),
        };
        let numbers = number_cells(&[counts.held + counts.violated, counts.held, counts.violated]);
        let mut row = title + &numbers;
        if has_evaluations {
            row += &evaluation_cells(&counts.evaluations.clone().unwrap_or_default());
        }
        groups.entry(status).or_default().push(row);
    }
    let mut columns = vec!["Result", "Property", "Checked", "Held", "Violated"];
    let caption = if has_evaluations {
        columns.extend(["Evaluations", "Exempt"]);
        "The first three numbers are runs. A property has held in a valid run that evaluated it. \
         An exemption's share is of all occasions, evaluated or exempt."
    } else {
        "Numbers of runs. A run does not count if it skipped the check or failed in another way."
    };
    checks(caption, &columns, groups)
}

/// Renders the number of evaluations, and the exemptions with the most frequent first.
fn evaluation_cells(counts: &Evaluations) -> String {
    let mut exempt = Vec::from_iter(&counts.exempt);
    exempt.sort_by_key(|(_, count)| Reverse(**count));
    let mut lines = String::new();
    for (name, count) in exempt {
        let share = percent(*count, counts.occasions());
        lines += &format!("<small>{} {count} ({share})</small>", escape(name));
    }
    format!("<td>{}</td><td>{lines}</td>", counts.evaluated)
}

pub fn assertions(summary: &SweepSummary) -> String {
    let mut groups: BTreeMap<Status, Vec<String>> = BTreeMap::new();
    for (message, counts) in &summary.checks.assertions {
        let numbers = number_cells(&[counts.reached, counts.held, counts.violated]);
        let row = name_cell(message, &counts.kind.to_string()) + &numbers;
        groups
            .entry(Status::of_assertion(counts))
            .or_default()
            .push(row);
    }
    let caption = "Numbers of runs. An assertion that was never reached or never held shows what the workload has missed.";
    checks(
        caption,
        &["Result", "Assertion", "Reached", "Held", "Violated"],
        groups,
    )
}

/// Renders a bar chart, largest first. `whole` is the value of a full bar.
fn bars(
    columns: [&str; 2],
    values: &BTreeMap<String, u64>,
    whole: u64,
    format: impl Fn(u64) -> String,
) -> String {
    let mut values = Vec::from_iter(values);
    values.sort_by_key(|(_, value)| Reverse(**value));
    let mut rows = Vec::new();
    for (name, value) in values {
        let width = (100.0 * *value as f64 / whole.max(1) as f64).min(100.0);
        let bar = format!("<i style=\"width: {width:.1}%\"></i>");
        rows.push(format!(
            "<td>{}</td><td>{}</td><td>{bar}</td>",
            escape(name),
            format(*value)
        ));
    }
    let columns = [columns[0], columns[1], ""];
    let Some((first, rest @ [_, ..])) = rows.split_at_checked(UNFOLDED_ROWS_MAX) else {
        return table("bars", &columns, &rows);
    };
    let rest = folded(
        &format!("{} more", rest.len()),
        &table("bars", &columns, rest),
    );
    table("bars", &columns, first) + &rest
}

fn count_bars(columns: [&str; 2], counts: &BTreeMap<String, u64>) -> String {
    let max = counts.values().copied().max().unwrap_or(0);
    bars(columns, counts, max, |count| count.to_string())
}

fn side_by_side(charts: &[String]) -> String {
    let charts: Vec<&str> = charts
        .iter()
        .map(String::as_str)
        .filter(|chart| !chart.is_empty())
        .collect();
    if charts.is_empty() {
        return String::new();
    }
    format!(
        "<div class=\"charts\"><div>\n{}</div></div>\n",
        charts.join("</div><div>\n")
    )
}

pub fn faults(summary: &SweepSummary) -> String {
    side_by_side(&[
        count_bars(["Injected", "Faults"], &summary.faults),
        count_bars(["Planned, but skipped", "Faults"], &summary.skipped),
        count_bars(["Operator action", "Runs"], &summary.actions),
        count_bars(["Exemption from a check", "Runs"], &summary.exemptions),
    ])
}

pub fn events(summary: &SweepSummary) -> String {
    if summary.event_counts.is_empty() {
        return String::new();
    }
    let mut kinds = Vec::from_iter(&summary.event_counts);
    kinds.sort_by_key(|(_, counts)| (counts.disturbed, counts.occurred));
    let row = |(name, counts): &(&String, &EventCounts)| {
        name_cell(name, "") + &number_cells(&[counts.occurred, counts.disturbed])
    };
    let rows = Vec::from_iter(kinds.iter().map(row));
    let columns = ["Event", "Occurred", "Disturbed"];
    let (first, rest) = rows.split_at(rows.len().min(UNFOLDED_ROWS_MAX));
    let mut out = "<p>The events of the fault phases, the least disturbed first. An event is \
                   disturbed if it triggers a fault.</p>\n"
        .to_string();
    out += &table("stops", &columns, first);
    if !rest.is_empty() {
        out += &folded(
            &format!("{} more", rest.len()),
            &table("stops", &columns, rest),
        );
    }
    out
}

pub fn searches(summary: &SweepSummary) -> String {
    let counts = |states: StateCounts| number_cells(&[states.listed, states.tried, states.failed]);
    let sites = |title: &str, sites: Vec<&SiteSummary>| {
        let row = |site: &&SiteSummary| {
            name_cell(&site.call, &site.functions)
                + &number_cells(&[site.occurrences])
                + &counts(site.states)
        };
        let columns = ["Site", "Occurrences", "States", "Tried", "Failed"];
        let rows = Vec::from_iter(sites.iter().map(row));
        folded(
            &format!("{title}: {}", sites.len()),
            &table("stops", &columns, &rows),
        )
    };
    let mut out = String::new();
    for search in &summary.searches {
        out += &format!(
            "<p><code>{}</code> has tried {}.</p>\n",
            escape(&search.command),
            search.progress()
        );
        let rows = Vec::from_iter(
            search
                .states
                .iter()
                .map(|(name, states)| name_cell(name, "") + &counts(*states)),
        );
        out += &table("stops", &["Fault", "States", "Tried", "Failed"], &rows);
        let (mut tried, untried): (Vec<_>, _) =
            search.sites.iter().partition(|site| site.states.tried > 0);
        tried.sort_by_key(|site| Reverse(site.states.failed));
        out += &sites("Sites tried", tried);
        out += &sites("Sites not tried", untried);
    }
    out
}

pub fn excused(summary: &SweepSummary) -> String {
    let rows: Vec<String> = summary
        .excused
        .iter()
        .map(|excuse| {
            name_cell(&excuse.stop.what, &excuse.stop.output)
                + &number_cells(&[excuse.runs, excuse.seed])
        })
        .collect();
    table(
        "stops",
        &[
            "Panic or error exit that did not fail the run",
            "Runs",
            &format!("First {}", summary.unit()),
        ],
        &rows,
    )
}

pub fn coverage(summary: &SweepSummary) -> String {
    let mut out = String::new();
    for (file, probes) in &summary.required_probes {
        out += &format!("<p>{}</p>\n", escape(&format!("{file}: {probes}")));
    }
    for (title, names) in [
        (
            "Probes (rare code paths) never reached",
            &summary.probes_not_reached,
        ),
        ("Messages never delivered", &summary.messages_not_delivered),
    ] {
        if !names.is_empty() {
            out += &format!("<h3>{title}: {}</h3>\n<ul class=\"missed\">\n", names.len());
            for name in names {
                out += &format!("<li>{}</li>\n", escape(name));
            }
            out += "</ul>\n";
        }
    }
    // An assertion that has held is a probe too, but it has its own table.
    let mut probes = summary.probes.clone();
    probes.retain(|name, _| !summary.checks.assertions.contains_key(name));
    let shares = |columns, values, whole| bars(columns, values, whole, |part| percent(part, whole));
    out + &side_by_side(&[
        shares(["Coverage goal", "Runs"], &summary.coverage_permille, 1000),
        shares(
            ["Preconditions of a liveness check held", "Time"],
            &summary.armed_ns,
            summary.virtual_ns,
        ),
        count_bars(["Probe", "Runs"], &probes),
        count_bars(["Message", "Delivered"], &summary.messages),
    ])
}
