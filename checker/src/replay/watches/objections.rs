//! Derives from a mismatch what another order would have to do differently.
//!
//! Each requirement must hold in every order that explains the history. Otherwise the search would
//! refute a correct history.

use super::registration::{Notification, Registration, Scope, keys_seeing};
use super::{Watcher, events};
use crate::replay::requirements::{Condition, Objection, Requirement};
use crate::verdict::Violation;

impl<'h> Watcher<'_, 'h> {
    /// Records a mismatch as an objection if another order might meet `required`.
    ///
    /// # Errors
    /// The violation, if it holds in every order.
    pub(super) fn report(
        &mut self,
        process: u32,
        required: Option<Requirement>,
        violation: Box<Violation>,
    ) -> Result<(), Box<Violation>> {
        match (self.order, required) {
            (Some(order), Some(required)) if order.may_be_met(&required) => {
                self.objections.push(Objection {
                    required,
                    violation,
                });
                // Later mismatches on this connection could be mere consequences of this one.
                self.connections.entry(process).or_default().suspend();
                Ok(())
            }
            (_, _) => Err(violation),
        }
    }

    /// Requires that the due event of a watch has not occurred, unless a client saw that event.
    pub(super) fn require_no_due_event(&self, registration: &Registration) -> Option<Requirement> {
        events::require_absence(self.order?, registration.due()?, registration.silent_since)
    }

    /// Requires that the completed write at the zxid of a notification causes its event once more.
    pub(super) fn require_another_event(&self, notified: Notification) -> Option<Requirement> {
        let Notification { zxid, event, path } = notified;
        let order = self.order?;
        order.transaction_at(zxid)?;
        let count = order.events_between(event, path, zxid - 1, zxid).count();
        Some(Requirement {
            zxid,
            event,
            path,
            condition: Condition::AtLeast(count + 1),
        })
    }

    /// Requires what lets a notification match a watch: an earlier event has not occurred, or a
    /// close has deleted another child.
    pub(super) fn require_match(
        &self,
        process: u32,
        notified: Notification,
        path: &'h str,
    ) -> Option<Requirement> {
        let order = self.order?;
        keys_seeing(notified.event, path)
            .filter_map(|key| {
                let registration = self.connections[&process].at(key)?;
                let has_skipped = registration
                    .due()
                    .is_some_and(|due| notified.zxid <= 0 || due.zxid < notified.zxid);
                if has_skipped {
                    self.require_no_due_event(registration)
                } else if key.0 == Scope::List && notified.zxid == registration.silent_since {
                    self.require_another_event(notified)
                } else {
                    None
                }
            })
            .find(|required| order.may_be_met(required))
    }
}
