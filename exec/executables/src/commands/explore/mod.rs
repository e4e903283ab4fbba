//! The systematic search for crash bugs, after ALICE (Pillai et al., OSDI 2014) and SQLite's I/O
//! error tests.
//!
//! The search records the sites of some runs. Every other *trial* repeats a recorded run up to one
//! site, injects a fault, lets the system recover and work, and restarts it once more. The sequence
//! of trials depends only on the system and the seed, so every shard computes the same one.

mod candidates;
mod cli;
mod queue;

pub use cli::Arguments;

use crate::commands::system::Executables;
use crate::run::scenario::{Settings, allow_overtime};
use crate::run::sites::{Effect, Occurrence, SiteFault, Trigger};
use gamekeeper_linux::disk::PowerCutState;
use gamekeeper_linux::kernel::hooks::Access;
use gamekeeper_reports::rundir::Verdict;
use gamekeeper_reports::search::{Attempt, TrialRecord};
use gamekeeper_runner::System;
use gamekeeper_runner::plan::{FaultKind, KillMode};
use gamekeeper_runner::scenario::Scenario;
use gamekeeper_runner::search::Trial;
use gamekeeper_world::random::{RandomStream, fork};
use queue::{Entry, Queue, kind_name};
use std::collections::BTreeSet;

/// Long enough for a reply to pass through a replica and reach its client.
const HOLD_MS: u16 = 40;
/// The range of operations between a recovery and the last restart. They are few, because the next
/// checkpoint would repair what the recovery has left behind.
const OPERATIONS: (u64, u64) = (1, 4);
/// The search ends if this many fault-free runs in a row leave nothing to try.
const FRUITLESS_RUNS_MAX: u64 = 3;
/// Factors for the rank of a fault: before the first acknowledgement there is nothing to lose, and
/// replication hides most damage to a single server.
const UNACKNOWLEDGED_FACTOR: u64 = 8;
const SINGLE_SERVER_FACTOR: u64 = 2;
const SECOND_FAULT_FACTOR: u64 = 3;

struct Explorer<'a> {
    system: &'a Executables,
    seed: u64,
    rng: RandomStream,
    queue: Queue,
    /// The scenarios of the recorded runs, with the faults that precede the recorded phase.
    recordings: Vec<Scenario<Settings>>,
    fault_free_sites: BTreeSet<usize>,
    trials: u64,
    fault_free_runs: u64,
    fruitless_runs: u64,
    recorded_recoveries: u64,
}

impl Explorer<'_> {
    fn new(system: &Executables, seed: u64) -> Explorer<'_> {
        Explorer {
            system,
            seed,
            rng: fork(seed, "explore"),
            queue: Queue::default(),
            recordings: Vec::new(),
            fault_free_sites: BTreeSet::new(),
            trials: 0,
            fault_free_runs: 0,
            fruitless_runs: 0,
            recorded_recoveries: 0,
        }
    }

    /// The number of runs that give each setting each of its values.
    fn covering_runs(&self) -> u64 {
        self.system
            .spec
            .settings
            .values()
            .map(|values| values.len() as u64)
            .max()
            .unwrap_or(1)
    }

    fn fault_free_scenario(&self) -> Scenario<Settings> {
        let index = self.fault_free_runs;
        let mut scenario = self.system.sample(self.seed.wrapping_add(index));
        // An initial offset would end with a jump of the clock, which is no fault at a site.
        scenario.clock.wall_offset_ms_max = 0;
        allow_overtime(&mut scenario);
        // Later runs have the random combinations of their seeds.
        if index < self.covering_runs() {
            for (name, values) in &self.system.spec.settings {
                let value = values[index as usize % values.len()].clone();
                scenario.settings.values.insert(name.clone(), value);
            }
        }
        scenario
    }

    /// Runs a trial now, and queues the faults at the sites that follow its first `phase` faults.
    fn record(&mut self, trial: &mut Trial<Settings>, phase: usize) {
        let (run, occurrences) = self.system.record_sites(&trial.scenario, phase);
        // The trials of a failing run would only repeat its failure.
        if run.outcome.verdict == Verdict::Valid {
            let mut prefix = trial.scenario.clone();
            prefix.settings.site_faults.truncate(phase);
            self.recordings.push(prefix);
            if phase == 0 {
                self.queue_fault_free(&occurrences);
            } else {
                self.queue_recovery(&occurrences);
            }
        }
        trial.record.listed = self.queue.take_listing();
        trial.run = Some(run);
    }

    fn queue_fault_free(&mut self, occurrences: &[Occurrence]) {
        let acknowledged_ns = first_acknowledgement_ns(occurrences);
        for occurrence in occurrences {
            let factor = if occurrence.time_ns < acknowledged_ns {
                UNACKNOWLEDGED_FACTOR
            } else {
                1
            };
            let site = self.queue_faults(occurrence, factor);
            self.fault_free_sites.insert(site);
        }
    }

    /// Skips the known sites once the workload has resumed, because a single fault reaches them.
    fn queue_recovery(&mut self, occurrences: &[Occurrence]) {
        let resumed_ns = first_acknowledgement_ns(occurrences);
        for occurrence in occurrences {
            let number = self.queue.site_number(&occurrence.site);
            if !number.is_some_and(|it| self.fault_free_sites.contains(&it)) {
                self.queue_faults(occurrence, SECOND_FAULT_FACTOR);
            } else if occurrence.time_ns < resumed_ns {
                self.queue_faults(occurrence, SECOND_FAULT_FACTOR.pow(2));
            }
        }
    }

    fn can_crash_all(&self) -> bool {
        let spec = &self.system.spec;
        spec.fault_targets().len() > 1 && spec.generates(FaultKind::KillAll)
    }

    /// Queues the enabled faults at an occurrence in the latest recording. Returns its site's number.
    fn queue_faults(&mut self, occurrence: &Occurrence, factor: u64) -> usize {
        let mut candidates = candidates::list(occurrence, &mut self.rng);
        let spec = &self.system.spec;
        candidates.retain(|it| spec.generates_as(it.effect.kind(), it.effect.kill_mode()));
        let can_crash_all = self.can_crash_all();
        let mut faults = Vec::new();
        for candidate in candidates {
            let holds = matches!(occurrence.access, Some(Access::Sync { .. }))
                && candidate.effect == Effect::PowerCut(PowerCutState::AllLost);
            let entry = |all_servers| Entry {
                recording: self.recordings.len() - 1,
                time_ns: occurrence.time_ns,
                fault: SiteFault {
                    server: occurrence.server,
                    all_servers,
                    hold_ms: if holds { HOLD_MS } else { 0 },
                    at: occurrence.trigger,
                    fault: candidate.effect,
                },
            };
            let rank = candidate.rank * factor;
            if can_crash_all && candidate.effect.is_crash() {
                faults.push((rank, entry(true)));
                faults.push((rank * SINGLE_SERVER_FACTOR, entry(false)));
            } else {
                faults.push((rank, entry(false)));
            }
        }
        self.queue.add(&occurrence.site, faults)
    }

    /// Chooses the restart that shows whether the recovery from `fault` has left a sound disk.
    fn last_restart(&mut self, fault: SiteFault) -> SiteFault {
        // Acknowledgements do not show that a single server has recovered, if others can serve.
        let has_survivors = self.system.spec.servers().count() > 1 && !fault.all_servers;
        let at = if has_survivors || self.rng.chance(200) {
            Trigger::End
        } else {
            Trigger::Acknowledgement(self.rng.range(OPERATIONS.0, OPERATIONS.1))
        };
        // Kills are more frequent, because one missing sync can fail every power cut, and would
        // hide other defects. Only a power cut shows what a failed sync has dropped.
        let wanted = if fault.fault == Effect::FsyncError || self.rng.chance(300) {
            KillMode::PowerLoss
        } else {
            KillMode::Crash
        };
        SiteFault {
            server: fault.server,
            all_servers: self.can_crash_all(),
            hold_ms: 0,
            at,
            fault: match self.system.spec.skip_faults.substitute(wanted) {
                KillMode::PowerLoss => Effect::PowerCut(PowerCutState::AllLost),
                KillMode::Crash => Effect::Kill,
            },
        }
    }

    fn next_fault_free(&mut self) -> Trial<Settings> {
        let mut trial = self.trial(self.fault_free_scenario(), None);
        self.record(&mut trial, 0);
        self.fault_free_runs += 1;
        self.fruitless_runs = if self.queue.is_empty() {
            self.fruitless_runs + 1
        } else {
            0
        };
        trial
    }

    fn next_fault(&mut self) -> Option<Trial<Settings>> {
        let (
            site,
            Entry {
                recording, fault, ..
            },
        ) = self.queue.pop(&mut self.rng)?;
        let mut scenario = self.recordings[recording].clone();
        let faults = &mut scenario.settings.site_faults;
        let is_first = faults.is_empty();
        faults.push(fault);
        let restarts = self.system.spec.generates(FaultKind::KillAt);
        faults.extend(restarts.then(|| self.last_restart(fault)));
        let state = kind_name(&fault);
        let is_power_cut = |it: &SiteFault| matches!(it.fault, Effect::PowerCut(_));
        let faults = if faults.iter().any(|it| *it != fault && is_power_cut(it)) {
            format!("{state}, in a scenario with a separate power cut")
        } else {
            state.clone()
        };
        let mut trial = self.trial(
            scenario,
            Some(Attempt {
                site,
                state,
                faults,
            }),
        );
        if is_first && restarts && self.recorded_recoveries < self.trials.isqrt() {
            self.recorded_recoveries += 1;
            self.record(&mut trial, 1);
        }
        Some(trial)
    }

    fn trial(&self, scenario: Scenario<Settings>, attempt: Option<Attempt>) -> Trial<Settings> {
        let record = TrialRecord {
            number: self.trials,
            attempt,
            listed: Vec::new(),
        };
        Trial {
            scenario,
            record,
            run: None,
        }
    }
}

impl Iterator for Explorer<'_> {
    type Item = Trial<Settings>;

    fn next(&mut self) -> Option<Trial<Settings>> {
        if self.fruitless_runs >= FRUITLESS_RUNS_MAX.max(self.covering_runs()) {
            return None;
        }
        // Recordings become rarer, because every shard has to repeat them.
        let wanted = self.covering_runs() + self.trials.isqrt() / 3;
        let trial = if self.fault_free_runs < wanted || self.queue.is_empty() {
            self.next_fault_free()
        } else {
            self.next_fault()?
        };
        self.trials += 1;
        Some(trial)
    }
}

/// Returns 0 if there is none.
fn first_acknowledgement_ns(occurrences: &[Occurrence]) -> u64 {
    let first = occurrences
        .iter()
        .find(|it| matches!(it.trigger, Trigger::Acknowledgement(_)));
    first.map_or(0, |it| it.time_ns)
}
