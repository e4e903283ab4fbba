//! The interface of a check, and how a file registers its own.

use super::findings::Findings;
use super::invariant::Invariant;
use super::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{FactKind, Observation};
use strum::VariantArray;

/// Decides one invariant, or a few that share state.
///
/// A check has only private state. It cannot change the model or the world, so a valid run is the
/// same with and without it.
pub trait Check: Send {
    /// Reads an observation, which the model has already applied.
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings);
}

/// What one instance of a check lasts for, and so which observations it receives.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Lifetime {
    /// All observations.
    Run,
    /// The observations about the run, and those about the servers of one ensemble. The events of an
    /// empty server arrive once it joins.
    Ensemble,
    /// The observations about one process.
    Process,
}

/// The declaration of a check, which its file passes to `inventory::submit!`.
#[derive(Clone, Copy)]
pub struct Registration {
    pub invariants: &'static [Invariant],
    pub lifetime: Lifetime,
    /// The check receives no other kinds of facts.
    pub reads: &'static [FactKind],
    /// Of the facts that have a topic, the check receives only those with one of these.
    pub topics: &'static [Topic],
    pub create: fn() -> Box<dyn Check>,
    name: fn() -> &'static str,
}

inventory::collect!(Registration);

impl Registration {
    pub const fn new<C: Check + Default + 'static>(
        invariants: &'static [Invariant],
        lifetime: Lifetime,
        reads: &'static [FactKind],
    ) -> Registration {
        Registration {
            invariants,
            lifetime,
            reads,
            topics: Topic::VARIANTS,
            create: || Box::new(C::default()),
            name: std::any::type_name::<C>,
        }
    }

    /// Withholds the facts of all other topics from the check, which makes a run faster. The check
    /// still receives the facts that have no topic.
    pub const fn with_topics(self, topics: &'static [Topic]) -> Registration {
        Registration { topics, ..self }
    }

    /// All checks, in the order of [`Invariant`]. The linker's order must not decide a verdict.
    pub fn all() -> Vec<Registration> {
        let mut all = Vec::from_iter(inventory::iter::<Registration>.into_iter().copied());
        all.sort_by_key(|check| (check.invariants.iter().min(), (check.name)()));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::path::Path;

    #[test]
    fn only_the_invariant_of_the_supervisor_has_no_check() {
        let checks = Registration::all();
        let mut unchecked = Invariant::ALL.to_vec();
        unchecked.retain(|invariant| {
            !checks
                .iter()
                .any(|check| check.invariants.contains(invariant))
        });
        assert_eq!(unchecked, [Invariant::Termination]);
    }

    /// The Rust code below a path, without comments and white space.
    fn read_code(path: &Path) -> String {
        if path.is_dir() {
            let entries = fs::read_dir(path).unwrap();
            return entries
                .map(|entry| read_code(&entry.unwrap().path()))
                .collect();
        }
        if path.extension().is_none_or(|extension| extension != "rs") {
            return String::new();
        }
        let source = fs::read_to_string(path).unwrap();
        source
            .lines()
            .filter_map(|line| line.split("//").next())
            .flat_map(str::split_whitespace)
            .collect()
    }

    #[test]
    fn every_invariant_is_violated_by_a_test_and_holds_in_one() {
        let code = read_code(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src/checks"));
        let mut missing = Vec::new();
        // No script can violate `Termination`, which the supervisor raises and tests.
        for invariant in Invariant::ALL
            .iter()
            .filter(|invariant| **invariant != Invariant::Termination)
        {
            for assertion in ["assert_violates", "assert_holds"] {
                missing.push(format!("{assertion}(Invariant::{invariant:?})"));
            }
        }
        missing.retain(|call| !code.contains(call));
        assert!(
            missing.is_empty(),
            "add tests with these calls beside the checks: {missing:#?}"
        );
    }
}
