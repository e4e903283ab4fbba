//! The intervals in which the plan of a run has waited for a stalled system.

use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Sorted, disjoint intervals of virtual time, in ns. *Plan time* is virtual time without them.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct PlanWaits(Vec<Range<u64>>);

impl PlanWaits {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds an interval that follows all others.
    pub fn push(&mut self, wait: Range<u64>) {
        match self.0.last_mut() {
            Some(last) if last.end == wait.start => last.end = wait.end,
            _ => self.0.push(wait),
        }
    }

    /// The end of the last wait, or 0.
    pub fn end_ns(&self) -> u64 {
        self.0.last().map_or(0, |wait| wait.end)
    }

    pub fn total_ns(&self) -> u64 {
        self.end_ns() - self.to_plan_ns(self.end_ns())
    }

    pub fn to_plan_ns(&self, virtual_ns: u64) -> u64 {
        self.0
            .iter()
            .map(|wait| wait.end.min(virtual_ns).saturating_sub(wait.start))
            .fold(virtual_ns, u64::saturating_sub)
    }

    /// The first virtual time at which the plan has reached `plan_ns`.
    pub fn to_virtual_ns(&self, plan_ns: u64) -> u64 {
        let mut virtual_ns = plan_ns;
        for wait in &self.0 {
            if wait.start < virtual_ns {
                virtual_ns = wait.end.saturating_add(virtual_ns - wait.start);
            }
        }
        virtual_ns
    }

    /// Summarises the waits in one line.
    pub(crate) fn describe(&self) -> String {
        let stalls = super::counted(self.0.len() as u64, "stall");
        format!("{} in {stalls}", super::seconds(self.total_ns()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_time_does_not_advance_during_a_wait() {
        let mut waits = PlanWaits::default();
        for wait in [10..15, 15..20, 30..35] {
            waits.push(wait);
        }
        assert_eq!(waits, PlanWaits(vec![10..20, 30..35]));
        assert_eq!(waits.total_ns(), 15);
        assert_eq!(waits.to_plan_ns(17), 10);
        for (plan_ns, virtual_ns) in [(10, 10), (11, 21), (21, 36)] {
            assert_eq!(waits.to_virtual_ns(plan_ns), virtual_ns);
            assert_eq!(waits.to_plan_ns(virtual_ns), plan_ns);
        }
    }
}
