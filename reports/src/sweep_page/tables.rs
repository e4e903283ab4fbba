//! The tables of the index. Each function renders nothing if it has nothing to show.

use super::is_empty;
use crate::checks::PropertyCounts;
use crate::comparison::MET;
use crate::impact_spread::{Figure, ImpactSpread};
use crate::rundir::AssertionCounts;
use crate::search::{SearchSummary, SiteSummary, StateCounts};
use crate::sweep::SweepSummary;
use crate::system::Interpreter;
use maud::{Html, html};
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

    fn cell(self) -> Html {
        let class = match self {
            Status::Violated => "invalid",
            Status::NeverReached
            | Status::NeverHeld
            | Status::NeverEvaluated
            | Status::Undecided => "unknown",
            Status::NotReached => "neutral",
            Status::Held => "valid",
        };
        html! { td { span class={ "status " (class) } { (self.to_string()) } } }
    }
}

pub fn percent(part: u64, whole: u64) -> String {
    match 100.0 * part as f64 / whole.max(1) as f64 {
        ..0.1 if part > 0 => "under 0.1 %".into(),
        percent => format!("{percent:.1} %"),
    }
}

fn name_cell(name: &str, detail: &str) -> Html {
    html! { td { (name) " " small { (detail) } } }
}

fn number_cells(numbers: &[u64]) -> Html {
    html! { @for number in numbers { td { (number) } } }
}

/// Renders a table. Each of `rows` has the cells of one row.
fn table(class: &str, columns: &[&str], rows: &[Html]) -> Html {
    html! {
        @if !rows.is_empty() {
            div.scroll {
                table class=(class) {
                    tr { @for column in columns { th { (column) } } }
                    @for cells in rows { tr { (cells) } }
                }
            }
        }
    }
}

fn folded(summary: &str, content: Html) -> Html {
    html! { details { summary { (summary) } (content) } }
}

/// Like [`table`], with all but the first rows folded.
fn long_table(class: &str, columns: &[&str], rows: &[Html]) -> Html {
    let (first, rest) = rows.split_at(rows.len().min(UNFOLDED_ROWS_MAX));
    html! {
        (table(class, columns, first))
        @if !rest.is_empty() {
            (folded(&format!("{} more", rest.len()), table(class, columns, rest)))
        }
    }
}

/// Renders the clients' figures, given the first columns, and their cells with the figures of each row.
fn figures(columns: &[&str], rows: impl Iterator<Item = (Html, ImpactSpread)>) -> Html {
    let columns = [columns, &Figure::ALL.map(Figure::name)].concat();
    let rows = Vec::from_iter(rows.map(|(cells, spreads)| {
        html! {
            (cells)
            @for figure in Figure::ALL {
                td {
                    @if let Some(spread) = spreads.get(figure) {
                        "median " (figure.format(spread.median))
                        small { "worst " (figure.format(spread.worst)) " (seed " (spread.worst_seed) ")" }
                    }
                }
            }
        }
    }));
    table("figures", &columns, &rows)
}

pub fn comparison(summary: &SweepSummary) -> Html {
    html! {
        @for comparison in &summary.comparisons {
            @if let Some(file) = &comparison.file { h3 { (file) } }
            (figures(
                &[&comparison.key, MET],
                comparison.rows.iter().map(|row| {
                    let cells = html! { td { (row.value) } td { (row.share()) } };
                    (cells, row.clients)
                }),
            ))
        }
    }
}

pub fn clients(summary: &SweepSummary) -> Html {
    let rows = summary
        .clients
        .iter()
        .map(|(file, spreads)| (html! { td { (file) } }, *spreads));
    figures(&["scenario"], rows)
}

/// Renders properties or assertions, given the cells of each row by its status.
fn checks(caption: &str, columns: &[&str], groups: BTreeMap<Status, Vec<Html>>) -> Html {
    if groups.is_empty() {
        return Html::default();
    }
    let mut shown = Vec::new();
    let mut rest = Vec::new();
    for (status, rows) in groups {
        let rows = Vec::from_iter(rows.iter().map(|row| html! { (status.cell()) (row) }));
        if status >= Status::Undecided && rows.len() > UNFOLDED_ROWS_MAX {
            let summary = format!("{} {status}", rows.len());
            rest.push(folded(&summary, table("checks", columns, &rows)));
        } else {
            shown.extend(rows);
        }
    }
    html! {
        p { (caption) }
        (table("checks", columns, &shown))
        @for group in rest { (group) }
    }
}

pub fn properties(summary: &SweepSummary, interpreter: &dyn Interpreter) -> Html {
    let mut groups: BTreeMap<Status, Vec<Html>> = BTreeMap::new();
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
        groups.entry(status).or_default().push(html! {
            (title)
            (number_cells(&[counts.held + counts.violated, counts.held, counts.violated]))
            @if has_evaluations { (evaluation_cells(counts)) }
        });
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
fn evaluation_cells(property: &PropertyCounts) -> Html {
    let mut counts = property.evaluations.clone().unwrap_or_default();
    // The checker counts only in a valid history, but every violation was an evaluation.
    counts.evaluated = counts.evaluated.max(property.held + property.violated);
    let mut exempt = Vec::from_iter(&counts.exempt);
    exempt.sort_by_key(|(_, count)| Reverse(**count));
    html! {
        td { (counts.evaluated) }
        td {
            @for (name, count) in exempt {
                small { (name) " " (count) " (" (percent(*count, counts.occasions())) ")" }
            }
        }
    }
}

pub fn assertions(summary: &SweepSummary) -> Html {
    let mut groups: BTreeMap<Status, Vec<Html>> = BTreeMap::new();
    for (message, counts) in &summary.checks.assertions {
        let row = html! {
            (name_cell(message, &counts.kind.to_string()))
            (number_cells(&[counts.reached, counts.held, counts.violated]))
        };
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
) -> Html {
    let mut values = Vec::from_iter(values);
    values.sort_by_key(|(_, value)| Reverse(**value));
    let rows = Vec::from_iter(values.into_iter().map(|(name, value)| {
        let width = (100.0 * *value as f64 / whole.max(1) as f64).min(100.0);
        html! {
            td { (name) }
            td { (format(*value)) }
            td { i style=(format!("width: {width:.1}%")) {} }
        }
    }));
    long_table("bars", &[columns[0], columns[1], ""], &rows)
}

fn count_bars(columns: [&str; 2], counts: &BTreeMap<String, u64>) -> Html {
    let max = counts.values().copied().max().unwrap_or(0);
    bars(columns, counts, max, |count| count.to_string())
}

fn side_by_side(charts: &[Html]) -> Html {
    let charts = Vec::from_iter(charts.iter().filter(|chart| !is_empty(chart)));
    html! {
        @if !charts.is_empty() {
            div.charts { @for chart in charts { div { (chart) } } }
        }
    }
}

pub fn faults(summary: &SweepSummary) -> Html {
    side_by_side(&[
        count_bars(["Injected", "Faults"], &summary.faults),
        count_bars(["Planned, but skipped", "Faults"], &summary.skipped),
        count_bars(["Operator action", "Runs"], &summary.actions),
        count_bars(["Exemption from a check", "Runs"], &summary.exemptions),
    ])
}

pub fn events(summary: &SweepSummary) -> Html {
    if summary.event_counts.is_empty() {
        return Html::default();
    }
    let mut kinds = Vec::from_iter(&summary.event_counts);
    kinds.sort_by_key(|(_, counts)| (counts.disturbed, counts.occurred));
    let rows = Vec::from_iter(kinds.into_iter().map(|(name, counts)| {
        html! { (name_cell(name, "")) (number_cells(&[counts.occurred, counts.disturbed])) }
    }));
    html! {
        p {
            "The events of the fault phases, the least disturbed first. An event is disturbed if it "
            "triggers a fault."
        }
        (long_table("stops", &["Event", "Occurred", "Disturbed"], &rows))
    }
}

pub fn searches(summary: &SweepSummary) -> Html {
    html! { @for search in &summary.searches { (search_tables(search)) } }
}

fn search_tables(search: &SearchSummary) -> Html {
    let counts = |states: StateCounts| number_cells(&[states.listed, states.tried, states.failed]);
    let sites = |title: &str, sites: Vec<&SiteSummary>| {
        let rows = Vec::from_iter(sites.iter().map(|site| {
            html! {
                (name_cell(&site.call, &site.functions))
                td { (site.occurrences) }
                (counts(site.states))
            }
        }));
        let columns = ["Site", "Occurrences", "States", "Tried", "Failed"];
        folded(
            &format!("{title}: {}", sites.len()),
            table("stops", &columns, &rows),
        )
    };
    let rows = Vec::from_iter(
        search
            .states
            .iter()
            .map(|(name, states)| html! { (name_cell(name, "")) (counts(*states)) }),
    );
    let (mut tried, untried): (Vec<_>, _) =
        search.sites.iter().partition(|site| site.states.tried > 0);
    tried.sort_by_key(|site| Reverse(site.states.failed));
    html! {
        p { code { (search.command) } " has tried " (search.progress()) "." }
        (table("stops", &["Fault", "States", "Tried", "Failed"], &rows))
        (sites("Sites tried", tried))
        (sites("Sites not tried", untried))
    }
}

pub fn excused(summary: &SweepSummary) -> Html {
    let rows = Vec::from_iter(summary.excused.iter().map(|excuse| {
        html! {
            (name_cell(&excuse.stop.what, &excuse.stop.output))
            (number_cells(&[excuse.runs, excuse.seed]))
        }
    }));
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

pub fn coverage(summary: &SweepSummary) -> Html {
    let missed = |title: &str, names: &[String]| {
        html! {
            @if !names.is_empty() {
                h3 { (title) ": " (names.len()) }
                ul.missed { @for name in names { li { (name) } } }
            }
        }
    };
    // An assertion that has held is a probe too, but it has its own table.
    let mut probes = summary.probes.clone();
    probes.retain(|name, _| !summary.checks.assertions.contains_key(name));
    let shares = |columns, values, whole| bars(columns, values, whole, |part| percent(part, whole));
    let charts = [
        shares(["Coverage goal", "Runs"], &summary.coverage_permille, 1000),
        shares(
            ["Preconditions of a liveness check held", "Time"],
            &summary.armed_ns,
            summary.virtual_ns,
        ),
        count_bars(["Probe", "Runs"], &probes),
        count_bars(["Message", "Delivered"], &summary.messages),
    ];
    html! {
        @for (file, probes) in &summary.required_probes { p { (file) ": " (probes.to_string()) } }
        (missed("Probes (rare code paths) never reached", &summary.probes_not_reached))
        (missed("Messages never delivered", &summary.messages_not_delivered))
        (side_by_side(&charts))
    }
}
