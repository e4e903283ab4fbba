//! Counts what a run has done, for its outcome.

use super::message_counts::MessageCounts;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, Observation};
use gamekeeper_core::base::Event;
use gamekeeper_core::base::event::HaltKind;
use gamekeeper_core::server::Output;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::rundir::{Evidence, Outcome};
use gamekeeper_workload::LostConnection;
use std::collections::BTreeMap;

#[derive(Default)]
pub struct Tally {
    pub messages: MessageCounts,
    /// Every connection that a recorded client has lost.
    pub lost: Vec<LostConnection>,
    /// The leaders that the clients' ensemble has established between the warm-up and the end of the
    /// history.
    pub elections: Vec<Evidence>,
    is_history_closed: bool,
    steps: u64,
    recoveries: u64,
    /// How often a server has halted because its data is of a later release.
    later_releases_rejected: u64,
    /// Operator actions that were executed, by kind; and those that were not, by kind and reason.
    actions: BTreeMap<String, u64>,
    skipped_actions: BTreeMap<String, u64>,
    /// For each liveness promise, the time during which its preconditions held.
    armed_ns: BTreeMap<&'static str, u64>,
    /// The promises whose preconditions held at the latest tick, and the time of that tick.
    armed: Vec<&'static str>,
    tick_ns: u64,
}

impl Tally {
    pub fn new(messages: MessageCounts) -> Tally {
        Tally {
            messages,
            ..Tally::default()
        }
    }

    #[inline(always)]
    pub fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel) {
        match seen.fact {
            Fact::Received { message, .. } => {
                if let Some(kind) = message.kind() {
                    self.messages.deliver(kind);
                }
            }
            Fact::Polled { steps } => self.steps += steps,
            Fact::Event(Event::Recovered { .. }) if !model.is_in_other_ensemble(seen.server()) => {
                self.recoveries += u64::from(seen.by().process > 1)
            }
            Fact::Output(_, Output::Event(Event::Halted { kind, .. })) => {
                self.later_releases_rejected += u64::from(*kind == HaltKind::FeatureLevel)
            }
            Fact::Performed(name) => *self.actions.entry(name.into()).or_default() += 1,
            Fact::Skipped { kind, reason } => {
                let name = format!("operator {kind} ({reason})");
                *self.skipped_actions.entry(name).or_default() += 1;
            }
            Fact::Event(Event::Established { epoch, .. })
                if seen.at_ns >= model.scenario().phases.warmup_ms * NS_PER_MS
                    && !self.is_history_closed
                    && !model.is_in_other_ensemble(seen.server()) =>
            {
                self.elections
                    .push(seen.cite(format!("established epoch {epoch}")));
            }
            Fact::HistoryClosed => self.is_history_closed = true,
            Fact::Tick(tick) => {
                self.lost.extend(&tick.lost);
                for promise in self.armed.drain(..) {
                    *self.armed_ns.entry(promise).or_default() += seen.at_ns - self.tick_ns;
                }
                self.armed.extend(armed(model));
                self.tick_ns = seen.at_ns;
            }
            _ => {}
        }
    }

    /// The kind of an action that the operator has skipped, with the reason.
    pub fn first_skipped_action(&self) -> Option<&str> {
        self.skipped_actions.keys().next().map(String::as_str)
    }

    pub fn add_to(&self, outcome: &mut Outcome, model: &ClusterModel) {
        outcome.commits = model.ensembles().commits();
        outcome.elections = model.ensembles().elections();
        outcome.events = self.steps;
        outcome.recovery_test_ns = model.recovery_test().map(|test| test.began_ns);
        outcome.recoveries = self.recoveries;
        outcome.actions = self.actions.clone();
        outcome.skipped.extend(self.skipped_actions.clone());
        outcome.armed_ns = self
            .armed_ns
            .iter()
            .map(|(name, ns)| (name.to_string(), *ns))
            .collect();
        let mut exemptions = model.exemptions().clone();
        exemptions.grant_implied(model.scenario());
        outcome.exemptions = Vec::from_iter(exemptions.names());
        outcome.probes = model
            .probes()
            .0
            .iter()
            .map(|(name, count)| (name.to_string(), *count))
            .collect();
        if self.later_releases_rejected > 0 {
            let name = "rejected the data of a later release".into();
            outcome.probes.insert(name, self.later_releases_rejected);
        }
    }
}

/// The liveness promises that are *armed*: those whose preconditions hold at the moment.
fn armed(model: &ClusterModel) -> impl Iterator<Item = &'static str> {
    let health = model.health();
    let servers = &health.availability.servers;
    let is_timely = health.bounds.meets_conditions;
    let is_in_fault_model = !model.is_rolled_back();
    let has_server = servers
        .values()
        .any(|history| history.available_since.is_some() && history.reachable_since.is_some());
    let has_leader = health.availability.leader_since.is_some();
    let has_prompt = servers.values().any(|history| history.is_prompt);
    let promises = [
        ("clients kept and served", has_server && is_timely),
        ("stability", health.stability.is_stable),
        ("expiry", has_leader && is_timely && is_in_fault_model),
        ("live sessions kept", has_prompt && is_in_fault_model),
        ("quorum commits", health.must_commit_since().is_some()),
    ];
    promises
        .into_iter()
        .filter_map(|(name, is_armed)| is_armed.then_some(name))
}
