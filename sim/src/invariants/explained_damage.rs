//! `ExplainedDamage`: a server only reports disk damage if a fault has damaged its disk.
//!
//! Recovery reports a record as damaged if something else on the disk proves that it was durable.
//! Without a disk fault that means the server took a write for durable that was not (it
//! acknowledged before the sync, or ignored a failed sync) and lost it in a power cut. Such a
//! server does not vote, so no other invariant would find the bug.
//!
//! A fault explains reports until the disk holds no damage and the server has served again.

use super::{EventSource, Invariant, Recovery, Violation};
use gamekeeper_core::base::ServerId;
use gamekeeper_core::base::event::DiskCondition;
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub struct ExplainedDamage {
    disk_damaged: BTreeSet<ServerId>,
}

impl ExplainedDamage {
    pub fn disk_damaged(&mut self, server: ServerId) {
        self.disk_damaged.insert(server);
    }

    pub fn disk_repaired(&mut self, server: ServerId) {
        self.disk_damaged.remove(&server);
    }
}

impl Invariant for ExplainedDamage {
    fn recovered(&mut self, by: EventSource, found: Recovery) -> Result<(), Violation> {
        let Recovery {
            last, condition, ..
        } = found;
        let what = match condition {
            DiskCondition::Whole | DiskCondition::Empty => return Ok(()),
            DiskCondition::Damaged { mark } => format!("a log that reached zxid {mark}"),
            DiskCondition::PromisesLost => "epochs that it has lost".to_string(),
        };
        if self.disk_damaged.contains(&by.server) {
            return Ok(());
        }
        Err(Violation::new(
            "ExplainedDamage",
            vec![
                format!(
                    "{by} recovered a log up to zxid {last} and reports damage: the disk once had {what}"
                ),
                format!("no fault has damaged the disk of server {}", by.server),
            ],
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{observe_all, recovered, z};
    use super::*;
    use gamekeeper_core::base::Event;

    fn damaged() -> Event {
        let mut event = recovered(z(0, 0), z(1, 2), 1);
        if let Event::Recovered { condition, .. } = &mut event {
            *condition = DiskCondition::Damaged { mark: z(1, 3) };
        }
        event
    }

    #[test]
    fn damage_without_a_disk_fault_is_a_violation() {
        let whole = recovered(z(0, 0), z(1, 2), 1);
        let events = [(1, 2, whole), (1, 3, damaged())];
        assert!(observe_all(&mut ExplainedDamage::default(), &events).is_err());
    }

    #[test]
    fn damage_after_a_disk_fault_is_explained() {
        let mut invariant = ExplainedDamage::default();
        invariant.disk_damaged(ServerId(1));
        assert_eq!(observe_all(&mut invariant, &[(1, 2, damaged())]), Ok(()));
        assert!(observe_all(&mut invariant, &[(2, 2, damaged())]).is_err());
    }
}
