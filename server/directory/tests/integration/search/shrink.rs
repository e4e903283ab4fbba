//! Replays a path, and shrinks it if it fails.

use super::life;
use super::machine::Machine;
use super::recorder::{Decision, Recorder};
use gamekeeper_core::replication::log::testing::promises::{Verdict, Violation};
use std::collections::BTreeSet;

pub struct Failure {
    pub violation: Violation,
    pub trace: Vec<String>,
    decisions: BTreeSet<Decision>,
}

pub fn replay(path: &[u64], recorder: &mut Recorder) -> Verdict<Machine> {
    let mut machine = Machine::new(path[0]);
    for &seed in path {
        if recorder.take(Decision::Life(seed)) {
            life::run(&mut machine, seed, recorder)?;
        }
    }
    Ok(machine)
}

fn find_failure(path: &[u64], omitted: &BTreeSet<Decision>) -> Option<Failure> {
    let mut recorder = Recorder::tracing(omitted.clone());
    let violation = replay(path, &mut recorder).err()?;
    Some(Failure {
        violation,
        trace: recorder.trace,
        decisions: recorder.taken.into_iter().collect(),
    })
}

/// Omits lives, commands and faults while the same promise is broken. Returns `None` if the path passes.
pub fn shrink(path: &[u64]) -> Option<Failure> {
    let mut omitted = BTreeSet::new();
    let mut best = find_failure(path, &omitted)?;
    loop {
        let omitted_before = omitted.len();
        for decision in best.decisions.clone() {
            if !best.decisions.contains(&decision) {
                continue;
            }
            omitted.insert(decision);
            match find_failure(path, &omitted) {
                Some(failure) if failure.violation.promise == best.violation.promise => {
                    best = failure
                }
                Some(_) | None => _ = omitted.remove(&decision),
            }
        }
        if omitted.len() == omitted_before {
            return Some(best);
        }
    }
}
