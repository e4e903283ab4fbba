//! What the faults have cost the workloads, which has no event of its own in a run.

use crate::read::Run;
use crate::rundir::{WorkloadImpact, seconds};
use std::fmt;

/// A write gap, or the expiry of a session.
pub struct Impact<'a> {
    pub workload: &'a WorkloadImpact,
    pub from_ns: u64,
    pub until_ns: u64,
    /// A sentence without its subject, which is the workload.
    pub text: String,
}

#[derive(Default)]
pub struct Impacts<'a> {
    /// The longest write gap, if there is one.
    pub gaps: Vec<Impact<'a>>,
    pub expiries: Vec<Impact<'a>>,
}

impl Impacts<'_> {
    pub fn of(run: &Run) -> Impacts<'_> {
        let mut impacts = Impacts::default();
        let Some(clients) = &run.outcome.clients else {
            return impacts;
        };
        if let Some((workload, gap)) = clients.longest_gap()
            && gap.ns() > 0
        {
            impacts.gaps.push(Impact {
                workload,
                from_ns: gap.from_ns,
                until_ns: gap.until_ns,
                text: format!("has a write gap of {}", seconds(gap.ns())),
            });
        }
        for workload in &clients.workloads {
            for &at_ns in &workload.expiries_ns {
                impacts.expiries.push(Impact {
                    workload,
                    from_ns: at_ns,
                    until_ns: at_ns,
                    text: "has a session that expires".into(),
                });
            }
        }
        impacts
    }
}

impl fmt::Display for Impact<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.workload.name(), self.text)
    }
}
