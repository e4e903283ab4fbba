//! Limits which servers may have corrupt disks at the same time, so that a plan stays within the
//! fault model.
//!
//! At most f voters are corrupt at any time, where f is the number of failures that the ensemble
//! tolerates. A quorum therefore always has intact disks, and no zxid is corrupt on more than f
//! voters (rows D10, D11 and D13 in `docs/sim/fault-model.md`).
//!
//! A server has at most one corruption in its log, one in its snapshots and one in its epoch
//! records. One of the two epoch records therefore stays intact (row D12). The limit also keeps a
//! second corruption from destroying the record that reveals the first, which would make the loss
//! undetectable (row D14).
//!
//! A server stops counting as corrupt when its disk holds no corrupt byte *and* it has since
//! recovered, served clients and, if it is a voter, regained its vote. A corrupt record that has
//! not been read yet still counts.

use crate::plan::Fault;
use std::collections::{BTreeMap, BTreeSet};

/// Why a fault is not injected.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum SkipReason {
    /// Another corrupt voter would leave no intact quorum.
    TooManyCorrupt,
    /// This part of the server's disk is already corrupt (D12, D13).
    AlreadyCorrupt,
    /// The fault is outside the fault model; only negative scenarios inject it.
    OutsideFaultModel,
}

impl SkipReason {
    pub fn reason(self) -> &'static str {
        match self {
            SkipReason::TooManyCorrupt => "no more voters may be corrupted",
            SkipReason::AlreadyCorrupt => "already corrupt",
            SkipReason::OutsideFaultModel => "outside the fault model",
        }
    }
}

#[derive(Clone, Debug)]
pub struct CorruptionBudget {
    voters: u16,
    tolerated: usize,
    negative: bool,
    corrupted: BTreeMap<u16, Corruption>,
}

#[derive(Clone, Debug, Default)]
struct Corruption {
    parts: BTreeSet<DiskPart>,
    /// The server has restarted since the last corruption.
    recovered: bool,
    /// The server has served clients since that restart.
    served: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum DiskPart {
    Log,
    Snapshots,
    Epochs,
    Everything,
}

fn part_of(fault: &Fault) -> DiskPart {
    match fault {
        Fault::CorruptLog { .. } | Fault::Misdirect { .. } => DiskPart::Log,
        Fault::CorruptSnapshot { .. } => DiskPart::Snapshots,
        Fault::CorruptEpoch { .. } => DiskPart::Epochs,
        Fault::ReplaceDisk { .. } | Fault::LoseLog { .. } | Fault::Rollback { .. } => {
            DiskPart::Everything
        }
        other => unreachable!("{} does not corrupt a disk", other.kind()),
    }
}

impl CorruptionBudget {
    /// Creates a budget in which `tolerated` voters may be corrupt at any time. If `negative` is
    /// set, the scenario is a negative test: the budget allows every fault, including those outside
    /// the fault model.
    pub fn new(voters: u16, tolerated: u16, negative: bool) -> CorruptionBudget {
        CorruptionBudget {
            voters,
            tolerated: tolerated.into(),
            negative,
            corrupted: BTreeMap::new(),
        }
    }

    /// Checks whether the fault may be injected. `keeps_quorum` is true if the ensemble would still
    /// have a quorum without this server's data.
    pub fn may_corrupt(
        &self,
        server: u16,
        fault: &Fault,
        keeps_quorum: bool,
    ) -> Result<(), SkipReason> {
        if !fault.corrupts_disk() || self.negative {
            return Ok(());
        }
        if fault.is_outside_fault_model() {
            return Err(SkipReason::OutsideFaultModel);
        }
        if let Some(corruption) = self.corrupted.get(&server)
            && corruption.parts.contains(&part_of(fault))
        {
            return Err(SkipReason::AlreadyCorrupt);
        }
        // An observer is in no quorum, so its corruption does not count.
        let is_one_too_many = server <= self.voters && self.corrupt_voters() >= self.tolerated;
        if !self.corrupted.contains_key(&server) && (is_one_too_many || !keeps_quorum) {
            return Err(SkipReason::TooManyCorrupt);
        }
        Ok(())
    }

    pub fn record_corruption(&mut self, server: u16, fault: &Fault) {
        let corruption = self.corrupted.entry(server).or_default();
        corruption.parts.insert(part_of(fault));
        corruption.recovered = false;
        corruption.served = false;
    }

    pub fn record_recovery(&mut self, server: u16) {
        if let Some(corruption) = self.corrupted.get_mut(&server) {
            corruption.recovered = true;
            corruption.served = false;
        }
    }

    /// Records that a server serves clients. `clean` is true if its disk holds no corrupt byte.
    pub fn record_serving(&mut self, server: u16, clean: bool) {
        if let Some(corruption) = self.corrupted.get_mut(&server) {
            corruption.served |= corruption.recovered;
            if corruption.served && clean {
                self.corrupted.remove(&server);
            }
        }
    }

    pub fn is_corrupt(&self, server: u16) -> bool {
        self.corrupted.contains_key(&server)
    }

    pub fn corrupt_voters(&self) -> usize {
        self.corrupted.keys().filter(|s| **s <= self.voters).count()
    }

    /// Returns the number of voters that may stay down after the cluster is healed: the tolerated
    /// number minus the number of corrupt voters.
    pub fn remaining_failures(&self) -> usize {
        self.tolerated.saturating_sub(self.corrupt_voters())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Target;

    const CORRUPT_LOG: Fault = Fault::CorruptLog {
        target: Target::Leader,
    };

    #[test]
    fn one_of_three_voters_and_every_observer_may_be_corrupted() {
        let mut budget = CorruptionBudget::new(3, 1, false);
        assert_eq!(budget.may_corrupt(1, &CORRUPT_LOG, true), Ok(()));
        budget.record_corruption(1, &CORRUPT_LOG);
        let target = Target::Leader;
        for (server, fault, expected) in [
            (2, CORRUPT_LOG, Err(SkipReason::TooManyCorrupt)),
            (1, CORRUPT_LOG, Err(SkipReason::AlreadyCorrupt)),
            (
                1,
                Fault::Misdirect { target },
                Err(SkipReason::AlreadyCorrupt),
            ),
            (4, CORRUPT_LOG, Ok(())),
        ] {
            assert_eq!(budget.may_corrupt(server, &fault, true), expected);
        }
        assert_eq!(budget.remaining_failures(), 0);
    }

    #[test]
    fn server_counts_as_corrupt_until_it_has_recovered_and_serves_from_a_clean_disk() {
        let mut budget = CorruptionBudget::new(3, 1, false);
        budget.record_corruption(1, &CORRUPT_LOG);
        budget.record_serving(1, true);
        assert!(budget.is_corrupt(1), "the server has not recovered yet");
        budget.record_recovery(1);
        assert!(budget.is_corrupt(1), "the server does not serve yet");
        budget.record_serving(1, false);
        assert!(budget.is_corrupt(1), "the disk is still corrupt");
        budget.record_serving(1, true);
        assert!(!budget.is_corrupt(1));
    }

    #[test]
    fn only_negative_scenarios_roll_disks_back() {
        let rollback = Fault::Rollback {
            target: Target::Leader,
        };
        let rejected = CorruptionBudget::new(5, 2, false).may_corrupt(1, &rollback, true);
        assert_eq!(rejected, Err(SkipReason::OutsideFaultModel));
        assert_eq!(
            CorruptionBudget::new(5, 2, true).may_corrupt(1, &rollback, true),
            Ok(())
        );
    }
}
