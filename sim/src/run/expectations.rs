//! Judges a valid run by the expectations of its scenario file.

use crate::record::impact::WorkloadEvents;
use crate::scenario::{Scenario, Settings, has_generated_plan};
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::rundir::{
    ClientImpact, EXPECTATION, Evidence, Source, Symptom, TriggerOutcome, Verdict, seconds,
};
use gamekeeper_workload::WorkloadKind::{Logins, ReadOnly, Slow};
use std::collections::BTreeMap;

/// How many events a verdict lists for one expectation.
const EVENTS_MAX: usize = 8;

/// What a run has measured.
pub(super) struct Figures<'a> {
    pub impact: Option<&'a ClientImpact>,
    pub events: &'a [WorkloadEvents],
    /// The leaders that were established after the warm-up.
    pub elections: &'a [Evidence],
    pub skipped_action: Option<&'a str>,
    /// The faults and the actions that were skipped, by kind and reason.
    pub skipped: &'a BTreeMap<String, u64>,
    pub triggers: &'a [TriggerOutcome],
}

/// An expectation that the run has missed.
struct Miss {
    key: &'static str,
    figure: String,
    limit: String,
    events: Vec<Evidence>,
}

/// Returns `Valid` if the run has met every expectation.
pub(super) fn judge(scenario: &Scenario, figures: &Figures<'_>) -> Verdict {
    let settings = &scenario.settings;
    let misses = find_misses(settings, figures);
    if misses.is_empty() {
        if settings.has_expectations()
            && let Some(omitted) = find_omitted(scenario, figures)
        {
            let why = format!("`expect` is about a plan of which the run has skipped {omitted}");
            return Verdict::Vacuous { why };
        }
        return find_unjudged(settings, figures)
            .map_or(Verdict::Valid, |why| Verdict::Vacuous { why: why.into() });
    }
    let keys = Vec::from_iter(misses.iter().map(|miss| miss.key));
    let symptom = Symptom::Message {
        text: format!("exceeds {}", keys.join(" and ")),
    };
    let mut records = Vec::new();
    for miss in misses {
        let Miss {
            key,
            figure,
            limit,
            events,
        } = miss;
        records.push(format!("{figure}, but `expect.{key}` allows {limit}").into());
        let omitted = events.len().saturating_sub(EVENTS_MAX);
        records.extend(events.into_iter().take(EVENTS_MAX));
        records.extend((omitted > 0).then(|| format!("and {omitted} more").into()));
    }
    records.push("this is the file's expectation, and not a guarantee of the server".into());
    Verdict::with_symptom(EXPECTATION, symptom, records)
}

/// Names an action or a fault that the file asks about, and that has not happened. No file asks about
/// a particular random fault.
fn find_omitted(scenario: &Scenario, figures: &Figures<'_>) -> Option<String> {
    if let Some(action) = figures.skipped_action {
        return Some(action.into());
    }
    let unfired = figures
        .triggers
        .iter()
        .find(|trigger| trigger.fired_ns.is_none());
    let unfired =
        unfired.map(|trigger| format!("a fault whose trigger `{}` never fired", trigger.event));
    let fault = figures.skipped.keys().next().cloned().or(unfired)?;
    (!has_generated_plan(scenario)).then_some(fault)
}

fn find_misses(settings: &Settings, figures: &Figures<'_>) -> Vec<Miss> {
    let expect = settings.expect;
    let mut misses = Vec::new();
    if let Some(limit_ms) = expect.write_gap_ms_max
        && let Some((workload, gap)) = figures.impact.and_then(ClientImpact::longest_gap)
        && gap.ns() > limit_ms.saturating_mul(NS_PER_MS)
    {
        let what = format!(
            "{} got no write answered from {} to {}",
            workload.name(),
            seconds(gap.from_ns),
            seconds(gap.until_ns)
        );
        misses.push(Miss {
            key: "write_gap_ms_max",
            figure: format!("the longest write gap was {}", seconds(gap.ns())),
            limit: seconds(limit_ms * NS_PER_MS),
            events: vec![what.into()],
        });
    }
    let mut count = |key, name: &str, limit: Option<u64>, events: Vec<Evidence>| {
        if let Some(limit) = limit.filter(|limit| events.len() as u64 > *limit) {
            misses.push(Miss {
                key,
                figure: format!("the number of {name} was {}", events.len()),
                limit: limit.to_string(),
                events,
            });
        }
    };
    count(
        "expired_sessions_max",
        "expired sessions",
        expect.expired_sessions_max,
        figures.events.iter().flat_map(describe_expiries).collect(),
    );
    count(
        "disconnections_max",
        "disconnections",
        expect.disconnections_max,
        figures
            .events
            .iter()
            .flat_map(describe_disconnections)
            .collect(),
    );
    count(
        "elections_max",
        "elections after the warm-up",
        expect.elections_max,
        figures.elections.to_vec(),
    );
    misses
}

fn describe_expiries(events: &WorkloadEvents) -> impl Iterator<Item = Evidence> {
    events.expiries.iter().map(|(session, at_ns)| {
        let at = seconds(*at_ns);
        let index = events.index;
        format!(
            "at {at} session {:#x} of workloads[{index}] expired",
            session.0
        )
        .into()
    })
}

fn describe_disconnections(events: &WorkloadEvents) -> impl Iterator<Item = Evidence> {
    events.disconnections.iter().map(|lost| {
        let how = if lost.is_timeout() {
            "timed out on"
        } else {
            "lost its connection to"
        };
        let client = Source::Client {
            process: lost.process,
            record: None,
        };
        let what = format!(
            "a client of workloads[{}] {how} server {}",
            events.index, lost.server
        );
        Evidence::at(lost.until, client, what)
    })
}

/// Why an expectation that was not missed has not been met either.
fn find_unjudged(settings: &Settings, figures: &Figures<'_>) -> Option<&'static str> {
    let expect = settings.expect;
    let has_writer = figures.events.iter().any(|events| events.has_written);
    if expect.write_gap_ms_max.is_some() && !has_writer {
        return Some(
            "`expect.write_gap_ms_max` needs a workload that writes during the faults, such as `register`",
        );
    }
    if expect.expired_sessions_max.is_none() && expect.disconnections_max.is_none() {
        return None;
    }
    let mut kinds = settings.workloads.iter().map(|workload| workload.kind);
    if figures.impact.is_none() {
        Some("`expect` needs a workload whose clients are recorded, such as `mix`")
    } else if kinds.any(|kind| matches!(kind, ReadOnly | Slow | Logins)) {
        Some(
            "`expect` cannot count the sessions and connections of `read-only`, `slow` or `logins` clients; use `reader`",
        )
    } else {
        None
    }
}
