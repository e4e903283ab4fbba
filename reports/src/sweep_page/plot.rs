//! Plots the number of distinct failures against the number of runs, as SVG.

use crate::html::escape;
use crate::sweep::SweepSummary;

// The edges of the plotted area, in the units of `VIEW_BOX`.
const LEFT: f64 = 56.0;
const RIGHT: f64 = 1090.0;
const TOP: f64 = 14.0;
const BOTTOM: f64 = 150.0;
const VIEW_BOX: &str = "0 0 1120 192";

/// Renders the plot with its caption. The result is empty if there is no failure.
pub fn discovery(summary: &SweepSummary) -> String {
    let mut found: Vec<_> = (1..).zip(&summary.failures).collect();
    found.sort_by_key(|(_, failure)| failure.first_run);
    let Some((last_number, last)) = found.last() else {
        return String::new();
    };
    let distinct = found.len() as u64;
    let x = |run: u64| (LEFT + (RIGHT - LEFT) * run as f64 / summary.runs as f64).round();
    let y = |count: u64| (BOTTOM - (BOTTOM - TOP) * count as f64 / distinct as f64).round();
    let outlook = if last.first_run > summary.runs / 2 {
        "That is in the second half of the sweep, so more seeds may find more failures."
    } else {
        "The second half of the sweep found no new failure."
    };
    let mut out = format!(
        "<p>The last new failure, <a href=\"#failure-{last_number}\">#{last_number}</a>, appeared in run {} of {}. \
         {outlook}</p>\n\
         <svg viewBox=\"{VIEW_BOX}\" aria-label=\"distinct failures over runs\">\n",
        last.first_run, summary.runs
    );
    for count in ticks(distinct, 5) {
        out += &format!("<path class=\"grid\" d=\"M{LEFT},{} H{RIGHT}\"/>", y(count));
        out += &label(LEFT - 18.0, y(count), &count.to_string());
    }
    for run in ticks(summary.runs, 10) {
        out += &label(x(run), BOTTOM + 14.0, &run.to_string());
    }
    out += &label(
        LEFT.midpoint(RIGHT),
        BOTTOM + 32.0,
        if summary.searches.is_empty() {
            "runs, in the order of their seeds"
        } else {
            "trials"
        },
    );
    let vertical = label(-TOP.midpoint(BOTTOM), 8.0, "distinct failures");
    out += &format!("<g transform=\"rotate(-90)\">{vertical}</g>\n");
    let mut curve = format!("M{LEFT},{BOTTOM}");
    let mut points = String::new();
    for (count, (number, failure)) in (1..).zip(&found) {
        let run = failure.first_run;
        curve += &format!(" H{} V{}", x(run), y(count));
        points += &format!(
            "<a href=\"#failure-{number}\"><title>#{number}, run {run}: {}</title>\
             <circle cx=\"{}\" cy=\"{}\" r=\"5\"/></a>\n",
            escape(&failure.heading),
            x(run),
            y(count)
        );
    }
    out += &format!("<path class=\"area\" d=\"{curve} H{RIGHT} V{BOTTOM}\"/>\n");
    out + &format!("<path class=\"curve\" d=\"{curve} H{RIGHT}\"/>\n{points}</svg>\n")
}

fn label(x: f64, y: f64, text: &str) -> String {
    format!("<text x=\"{x}\" y=\"{y}\">{text}</text>\n")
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
