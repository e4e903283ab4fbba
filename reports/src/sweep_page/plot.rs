//! Plots the number of distinct failures against the number of runs, as SVG.

use crate::sweep::SweepSummary;
use maud::{Html, html};

/// Renders the plot with its caption. The result is empty if there is no failure.
///
/// Positions are percentages of the plotted area, so that only the lines scale with the window, and
/// the text keeps its size.
pub fn discovery(summary: &SweepSummary) -> Html {
    let mut found: Vec<_> = (1_usize..).zip(&summary.failures).collect();
    found.sort_by_key(|(_, failure)| failure.first_run);
    let Some((last_number, last)) = found.last() else {
        return Html::default();
    };
    let distinct = found.len() as u64;
    let share = |part: u64, whole: u64| (1e4 * part as f64 / whole as f64).round() / 100.0;
    let x = |run: u64| share(run, summary.runs);
    let y = |count: u64| share(distinct - count, distinct);
    let mut curve = "M0,100".to_string();
    for (count, (_, failure)) in (1..).zip(&found) {
        curve += &format!(" H{} V{}", x(failure.first_run), y(count));
    }
    html! {
        p {
            "The last new failure, " a href={ "#failure-" (last_number) } { "#" (last_number) }
            ", appeared in run " (last.first_run) " of " (summary.runs) ". "
            @if last.first_run > summary.runs / 2 {
                "That is in the second half of the sweep, so more seeds may find more failures."
            } @else {
                "The second half of the sweep found no new failure."
            }
        }
        svg.discovery aria-label="distinct failures over runs" {
            svg viewBox="0 0 100 100" preserveAspectRatio="none" {
                @for count in ticks(distinct, 5) { path.grid d={ "M0," (y(count)) " H100" } {} }
                path.area d={ (curve) " H100 V100" } {}
                path.curve d={ (curve) " H100" } {}
            }
            @for count in ticks(distinct, 5) { text x="-18" y={ (y(count)) "%" } { (count) } }
            @for run in ticks(summary.runs, 5) { text x={ (x(run)) "%" } y="100%" dy="14" { (run) } }
            text x="50%" y="100%" dy="32" {
                @if summary.searches.is_empty() { "runs, in the order of their seeds" } @else { "trials" }
            }
            text.vertical x="-44" y="50%" { "distinct failures" }
            @for (count, (number, failure)) in (1..).zip(&found) {
                a href={ "#failure-" (number) } {
                    title { "#" (number) ", run " (failure.first_run) ": " (failure.heading) }
                    circle cx={ (x(failure.first_run)) "%" } cy={ (y(count)) "%" } r="5" {}
                }
            }
        }
    }
}

/// Returns round numbers from 0 up to `max`, in at most `steps_max` steps.
fn ticks(max: u64, steps_max: u64) -> impl Iterator<Item = u64> {
    let least = max.div_ceil(steps_max).max(1);
    let power = 10_u64.pow(least.ilog10());
    let step = [power, 2 * power, 5 * power]
        .into_iter()
        .find(|step| *step >= least)
        .unwrap_or(10 * power);
    (0..=max / step).map(move |index| index * step)
}
