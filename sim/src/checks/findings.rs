//! The first broken rule of a run, its first missed service level, and how often each invariant was
//! evaluated or exempt.
//!
//! An *occasion* is a moment at which a wrong server could violate an invariant. It counts as exempt
//! if an exemption applies, whether or not the requirement holds, and as evaluated otherwise. An
//! exemption from only a part of a requirement applies when that part alone fails.

use super::invariant::{Invariant, Scope};
use super::memory_probe::MemoryProbe;
use crate::model::stalled::Stuck;
use crate::setup::exemption::{Exemption, ExemptionSet};
use gamekeeper_core::base::Zxid;
use gamekeeper_reports::rundir::{Evaluations, Evidence};
use std::collections::BTreeMap;
use strum::VariantArray;

/// A violated invariant.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    pub invariant: Invariant,
    /// When the check has found it.
    pub at_ns: u64,
    pub grounds: Grounds,
}

/// What shows a violation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Grounds {
    pub records: Vec<Evidence>,
    /// The transaction concerned, which reports describe.
    pub transaction: Option<Zxid>,
}

impl From<Vec<Evidence>> for Grounds {
    fn from(records: Vec<Evidence>) -> Grounds {
        Grounds {
            records,
            transaction: None,
        }
    }
}

impl From<Evidence> for Grounds {
    fn from(record: Evidence) -> Grounds {
        vec![record].into()
    }
}

/// The time of an occasion, and the facts that decide whether it is within an invariant's [`Scope`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Standing {
    pub at_ns: u64,
    /// Some disk has been rolled back or cloned.
    pub is_rolled_back: bool,
    /// The observed server belongs to an ensemble that clients do not use.
    pub is_in_other_ensemble: bool,
    pub has_recovery_test_begun: bool,
}

#[derive(Clone, Debug)]
struct Counts {
    evaluated: u64,
    exempt: [u64; Exemption::VARIANTS.len()],
}

#[derive(Debug)]
pub struct Findings {
    /// Indexed by the invariant.
    counts: Vec<Counts>,
    standing: Standing,
    broken_rule: Option<Violation>,
    missed_service_level: Option<Violation>,
    overdue_stall: Option<Stuck>,
    probes: BTreeMap<MemoryProbe, u64>,
}

impl Default for Findings {
    fn default() -> Findings {
        let none = Counts {
            evaluated: 0,
            exempt: [0; _],
        };
        Findings {
            counts: vec![none; Invariant::ALL.len()],
            standing: Standing::default(),
            broken_rule: None,
            missed_service_level: None,
            overdue_stall: None,
            probes: BTreeMap::new(),
        }
    }
}

impl Findings {
    /// Sets the standing of the occasions that follow.
    #[inline]
    pub(super) fn set_standing(&mut self, standing: Standing) {
        self.standing = standing;
    }

    /// The exemptions that a scope grants at the moment. A check needs this only for a part of an
    /// invariant that has a narrower scope than the rest.
    pub fn outside(&self, scope: Scope) -> ExemptionSet {
        let standing = self.standing;
        Exemption::DiskRollback.when(standing.is_rolled_back && scope != Scope::Always)
            | Exemption::OtherEnsemble
                .when(standing.is_in_other_ensemble && scope == Scope::ClientsEnsemble)
    }

    /// Counts an occasion, which is a violation unless the requirement `holds`.
    pub fn require<G: Into<Grounds>>(
        &mut self,
        invariant: Invariant,
        holds: bool,
        grounds: impl FnOnce() -> G,
    ) {
        self.require_unless(invariant, ExemptionSet::NONE, holds, grounds);
    }

    /// Like [`Findings::require`], given all exemptions that apply. Only the first is counted.
    pub fn require_unless<G: Into<Grounds>>(
        &mut self,
        invariant: Invariant,
        exemptions: ExemptionSet,
        holds: bool,
        grounds: impl FnOnce() -> G,
    ) {
        let is_suspended = self.standing.has_recovery_test_begun && invariant.is_service_level();
        let exemptions = exemptions
            | self.outside(invariant.scope())
            | Exemption::RecoveryTest.when(is_suspended);
        let counts = &mut self.counts[invariant as usize];
        if let Some(exemption) = exemptions.first() {
            counts.exempt[exemption as usize] += 1;
            return;
        }
        counts.evaluated += 1;
        if holds {
            return;
        }
        let first = if invariant.is_service_level() {
            &mut self.missed_service_level
        } else {
            &mut self.broken_rule
        };
        first.get_or_insert_with(|| Violation {
            invariant,
            at_ns: self.standing.at_ns,
            grounds: grounds().into(),
        });
    }

    /// Like [`Findings::require`], for a check that has searched for a counterexample.
    pub fn forbid(&mut self, invariant: Invariant, found: Option<impl Into<Grounds>>) {
        self.forbid_unless(invariant, ExemptionSet::NONE, found);
    }

    /// Like [`Findings::forbid`], given all exemptions that apply.
    pub fn forbid_unless(
        &mut self,
        invariant: Invariant,
        exemptions: ExemptionSet,
        found: Option<impl Into<Grounds>>,
    ) {
        self.require_unless(invariant, exemptions, found.is_none(), || {
            found.expect("a violation has a counterexample")
        });
    }

    /// True if an occasion of the invariant was not judged because of this exemption.
    pub fn was_exempt(&self, invariant: Invariant, exemption: Exemption) -> bool {
        self.counts[invariant as usize].exempt[exemption as usize] > 0
    }

    /// Counts an occasion on which a violation would appear as an observation of its own.
    pub fn count(&mut self, invariant: Invariant, exemptions: ExemptionSet) {
        self.require_unless(invariant, exemptions, true, Vec::new);
    }

    /// Records that a stall has missed its service level, even if another was missed before.
    pub fn add_overdue_stall(&mut self, stuck: Stuck) {
        self.overdue_stall.get_or_insert(stuck);
    }

    pub fn overdue_stall(&self) -> Option<Stuck> {
        self.overdue_stall
    }

    pub fn reach(&mut self, probe: MemoryProbe) {
        *self.probes.entry(probe).or_default() += 1;
    }

    pub fn probes(&self) -> &BTreeMap<MemoryProbe, u64> {
        &self.probes
    }

    #[inline]
    pub fn broken_rule(&self) -> Option<&Violation> {
        self.broken_rule.as_ref()
    }

    pub fn missed_service_level(&self) -> Option<&Violation> {
        self.missed_service_level.as_ref()
    }

    /// The counts of the invariants that have had an occasion, by name.
    pub fn evaluations(&self) -> BTreeMap<String, Evaluations> {
        let mut all = BTreeMap::new();
        for (invariant, counts) in Invariant::ALL.iter().zip(&self.counts) {
            let evaluations = Evaluations {
                evaluated: counts.evaluated,
                exempt: Exemption::VARIANTS
                    .iter()
                    .zip(counts.exempt)
                    .filter(|(_, count)| *count > 0)
                    .map(|(exemption, count)| (format!("{exemption:?}"), count))
                    .collect(),
            };
            if evaluations != Evaluations::default() {
                all.insert(invariant.name().into(), evaluations);
            }
        }
        all
    }
}

/// Builds the records of a violation, with one format string for each.
/// `by => "text"` cites the event of an `EventSource`.
macro_rules! evidence {
    ($($($by:ident =>)? $text:literal),+ $(,)?) => {
        vec![$(evidence!(@record $($by)? $text)),+]
    };
    (@record $by:ident $text:literal) => { $by.cite(format!($text)) };
    (@record $text:literal) => { format!($text).into() };
}

pub(crate) use evidence;
