//! `Leadership1`: at most one leader is established in an epoch.
//!
//! A quorum promises an epoch to one leader before it leads (the discovery phase of Zab). Two
//! leaders of one epoch mean that a promise was forgotten, or that two quorums do not intersect.

use super::{EventSource, Invariant, Violation};
use gamekeeper_core::base::{Epoch, Zxid};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub struct Leadership {
    leaders: BTreeMap<Epoch, EventSource>,
}

impl Leadership {
    /// How many leaders were established.
    pub fn elections(&self) -> u64 {
        self.leaders.len() as u64
    }
}

impl Invariant for Leadership {
    fn established(&mut self, by: EventSource, epoch: Epoch, _: Zxid) -> Result<(), Violation> {
        let first = *self.leaders.entry(epoch).or_insert(by);
        if (first.server, first.incarnation) == (by.server, by.incarnation) {
            return Ok(());
        }
        Err(Violation::new(
            "Leadership1",
            vec![
                format!("{first} was established as leader of epoch {epoch}"),
                format!("{by} was established as leader of epoch {epoch} too"),
            ],
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::observe_all;
    use super::*;
    use gamekeeper_core::base::Event;
    use gamekeeper_core::base::Zxid;

    fn established(epoch: u32) -> Event {
        Event::Established {
            epoch: Epoch(epoch),
            history_last: Zxid::ZERO,
        }
    }

    #[test]
    fn second_leader_of_an_epoch_is_a_violation() {
        let events = [(1, 1, established(4)), (2, 1, established(4))];
        let violation = observe_all(&mut Leadership::default(), &events).unwrap_err();
        assert_eq!(violation.invariant, "Leadership1");
    }

    #[test]
    fn restarted_leader_may_not_lead_its_old_epoch() {
        let events = [(1, 1, established(4)), (1, 2, established(4))];
        assert!(observe_all(&mut Leadership::default(), &events).is_err());
    }

    #[test]
    fn leaders_of_different_epochs_are_allowed() {
        let events = [(1, 1, established(4)), (2, 1, established(5))];
        assert_eq!(observe_all(&mut Leadership::default(), &events), Ok(()));
    }
}
