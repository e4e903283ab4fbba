//! The time in which a system can make progress before its checks run.

use crate::scenario::Scenario;

/// The warm-up and the fault phase of a scenario.
#[derive(Clone, Copy, Debug, Default)]
pub struct Span {
    total_ms: u64,
    /// The part during which no planned fault lasts.
    healthy_ms: u64,
}

impl Span {
    pub fn of<T>(scenario: &Scenario<T>) -> Span {
        let total_ms = scenario.phases.warmup_ms + scenario.phases.faults_ms;
        let mut faults = Vec::from_iter(&scenario.plan);
        faults.sort_by_key(|it| it.at_ms);
        let mut healthy_ms = total_ms;
        let mut counted_until_ms = 0;
        for planned in faults {
            let end_ms = scenario
                .phases
                .faults_ms
                .min(planned.at_ms + planned.for_ms);
            healthy_ms -= end_ms.saturating_sub(planned.at_ms.max(counted_until_ms));
            counted_until_ms = end_ms.max(counted_until_ms);
        }
        Span {
            total_ms,
            healthy_ms,
        }
    }

    pub fn is_at_least(self, other: Span) -> bool {
        self.total_ms >= other.total_ms && self.healthy_ms >= other.healthy_ms
    }
}
