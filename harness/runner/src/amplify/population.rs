//! The evolutionary search for a candidate that fails often.
//!
//! Each generation gives many new candidates few seeds each, which is the fastest way to a first
//! failure while most rates are zero. Further seeds go to the candidates with the highest upper
//! confidence bounds, as in a multi-armed bandit, and those with the highest lower bounds become
//! parents.

use super::candidate::Candidate;
use super::mutate::Mutator;
use super::sampler::Sampler;
use super::{Rate, VALIDATED_SEEDS, depends_on_build};
use crate::System;
use crate::scenario::ScenarioFile;
use gamekeeper_world::random::{RandomStream, fork};
use std::collections::BTreeSet;

const GENERATION_SIZE: usize = 14;
/// The initial candidates race in smaller groups, because an early one is often good enough.
const INITIAL_GROUP_SIZE: usize = 4;
/// The number of mutated candidates among which a generation must find its new and valid ones.
const ATTEMPTS_MAX: usize = 200;
/// The number of seeds with which a new candidate is validated, and then run.
const SCREENED_SEEDS: u64 = 4;
const FIRST_RUNS: usize = 2;
/// The steps of a generation's race: how many candidates get how many further seeds.
const RACE: [(usize, usize); 3] = [(4, 3), (2, 4), (2, 4)];
/// The search ends when the lower bound of the best rate reaches this value.
const SUFFICIENT_RATE: f64 = 0.65;
/// Until the lower bound of a rate reaches this value, half of the parents are initial candidates.
const PROMISING_RATE: f64 = 0.1;
/// The weights with which the best candidates become parents.
const PARENT_WEIGHTS: [u64; 5] = [8, 4, 2, 1, 1];
/// The length of a file at which its score is halved.
const HALVING_BYTES: f64 = 12_000.0;
/// The length of a fault phase at which its score is halved.
const HALVING_MS: f64 = 300_000.0;
/// The factor for the score of a candidate that may not survive a change of the programs.
const BUILD_DEPENDENT_FACTOR: f64 = 0.2;
/// How much an unknown or vacuous run lowers a score. Such runs would remain after a fix.
const INCONCLUSIVE_WEIGHT: f64 = 10.0;
/// The same for another violation, which may or may not be due to the same bug.
const OTHER_FAILURE_WEIGHT: f64 = 2.0;

struct Member<T> {
    candidate: Candidate<T>,
    file: ScenarioFile,
    rate: Rate,
    /// The preference for this candidate at equal rates, from 0 to 1.
    weight: f64,
}

impl<T> Member<T> {
    /// The weighted rate, `z` standard deviations above its estimate.
    fn score(&self, z: f64) -> f64 {
        let unwanted = INCONCLUSIVE_WEIGHT * f64::from(self.rate.inconclusive)
            + OTHER_FAILURE_WEIGHT * f64::from(self.rate.other_failures);
        self.rate.bound(z) * self.weight / (1.0 + unwanted / f64::from(self.rate.runs.max(1)))
    }
}

pub struct Population<'a, S: System> {
    system: &'a S,
    members: Vec<Member<S::Settings>>,
    /// The number of members that are not mutations. They come first.
    initial: usize,
    texts: BTreeSet<String>,
    rng: RandomStream,
}

impl<'a, S: System> Population<'a, S> {
    /// Returns `None` if no candidate is valid.
    pub fn new(system: &'a S, candidates: Vec<Candidate<S::Settings>>) -> Option<Self> {
        let mut population = Population {
            system,
            members: Vec::new(),
            initial: 0,
            texts: BTreeSet::new(),
            rng: fork(0, "parents"),
        };
        for candidate in candidates {
            population.add(candidate);
        }
        population.initial = population.members.len();
        (population.initial > 0).then_some(population)
    }

    /// Runs generations until a candidate is good enough, or the sampler's stage ends.
    pub fn evolve(&mut self, mutator: &mut Mutator<'_, S>, sampler: &mut Sampler<'_, S>) {
        let mut tried = 0;
        while tried < self.members.len() && sampler.has_time() {
            let end = if tried < self.initial {
                self.initial.min(tried + INITIAL_GROUP_SIZE)
            } else {
                self.members.len()
            };
            self.run(&Vec::from_iter(tried..end), FIRST_RUNS, sampler);
            tried = end;
            for (count, runs) in RACE {
                let mut leading = self.ranking(1.0);
                leading.truncate(count);
                self.run(&leading, runs, sampler);
            }
            let parents = self.ranking(-1.0);
            if let Some(best) = parents.first().map(|index| &self.members[*index]) {
                sampler.report(&format!(
                    "the best of {tried} candidates fails {} seeds",
                    best.rate
                ));
                if best.rate.bound(-1.0) >= SUFFICIENT_RATE
                    && best.rate.inconclusive == 0
                    && !depends_on_build(self.system, &best.candidate.scenario)
                {
                    return;
                }
            } else {
                sampler.report(&format!("none of {tried} candidates has failed yet"));
            }
            if tried == self.members.len() {
                self.breed(&parents, mutator);
            }
        }
    }

    /// Returns the best candidate that has failed, with its rate in the search.
    pub fn best(&self) -> Option<(Candidate<S::Settings>, Rate)> {
        let best = self
            .ranking(-1.5)
            .into_iter()
            .map(|index| &self.members[index])
            .find(|it| it.candidate.is_valid(self.system, VALIDATED_SEEDS))?;
        Some((best.candidate.clone(), best.rate))
    }

    fn add(&mut self, candidate: Candidate<S::Settings>) {
        let text = candidate.text();
        let mut weight = HALVING_BYTES / (HALVING_BYTES + text.len() as f64);
        let phase_ms = candidate.rounds * candidate.scenario.phases.faults_ms;
        weight *= HALVING_MS / (HALVING_MS + phase_ms as f64);
        if depends_on_build(self.system, &candidate.scenario) {
            weight *= BUILD_DEPENDENT_FACTOR;
        }
        if self.texts.insert(text) && candidate.is_valid(self.system, SCREENED_SEEDS) {
            self.members.push(Member {
                file: candidate.file(),
                candidate,
                rate: Rate::default(),
                weight,
            });
        }
    }

    /// Adds a generation. `parents` are indices, the best first.
    fn breed(&mut self, parents: &[usize], mutator: &mut Mutator<'_, S>) {
        let restart_permille = match parents.first().map(|best| &self.members[*best]) {
            None => 1000,
            Some(best)
                if best.score(-1.0) < PROMISING_RATE || best.weight <= BUILD_DEPENDENT_FACTOR =>
            {
                500
            }
            Some(_) => 100,
        };
        let weights = &PARENT_WEIGHTS[..parents.len().min(PARENT_WEIGHTS.len())];
        let size = self.members.len() + GENERATION_SIZE;
        for _ in 0..ATTEMPTS_MAX {
            let parent = if self.rng.chance(restart_permille) {
                self.rng.below(self.initial as u64) as usize
            } else {
                parents[self.rng.weighted(weights)]
            };
            self.add(mutator.mutate(&self.members[parent].candidate));
            if self.members.len() == size {
                break;
            }
        }
    }

    /// Returns the indices of the members that have failed, by descending [`Member::score`].
    fn ranking(&self, z: f64) -> Vec<usize> {
        let mut indices = Vec::from_iter(0..self.members.len());
        indices.retain(|index| self.members[*index].rate.failures > 0);
        indices.sort_by(|a, b| {
            self.members[*b]
                .score(z)
                .total_cmp(&self.members[*a].score(z))
        });
        indices
    }

    /// Runs each of these members with `runs` further seeds.
    fn run(&mut self, indices: &[usize], runs: usize, sampler: &mut Sampler<'_, S>) {
        let indices = indices.repeat(runs);
        let files = Vec::from_iter(indices.iter().map(|index| &self.members[*index].file));
        for (position, sample) in sampler.sample(&files) {
            let member = &mut self.members[indices[position]];
            sample.add_to(&mut member.rate);
            if sample.fails {
                member.candidate.learn_from(sample.scenario);
            }
        }
    }
}
