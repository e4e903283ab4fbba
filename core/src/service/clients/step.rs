//! Accounts for the work that the current step spends on responses.

use crate::base::ConnId;

#[derive(Debug, Default)]
pub struct StepWork {
    number: u64,
    /// The connection whose input this step handles, if any. The driver has chosen that connection
    /// by fair queueing.
    scheduled: Option<ConnId>,
    /// The scheduled connection has got capacity for a large response, and has not used it yet.
    has_grant: bool,
    /// The work that this step has spent on responses that could not be deferred to a later step.
    urgent_work: usize,
}

impl StepWork {
    pub fn begin(&mut self) {
        self.number += 1;
        self.urgent_work = 0;
        self.scheduled = None;
        self.has_grant = false;
    }

    pub fn schedule(&mut self, conn: ConnId) {
        self.scheduled = Some(conn);
    }

    pub fn grant_capacity(&mut self) {
        self.has_grant = true;
    }

    /// Returns true for the first read of a connection that has got capacity in this step.
    pub fn take_grant(&mut self, conn: ConnId) -> bool {
        self.is_scheduled(conn) && std::mem::take(&mut self.has_grant)
    }

    pub fn is_scheduled(&self, conn: ConnId) -> bool {
        self.scheduled == Some(conn)
    }

    pub fn record(&mut self, work: usize, is_urgent: bool) {
        self.urgent_work += if is_urgent { work } else { 0 };
    }

    pub fn urgent_left(&self, max: usize) -> usize {
        max.saturating_sub(self.urgent_work)
    }

    /// The work in a connection's tally, which is reset at the end of each step.
    pub fn spent(&self, (step, work): (u64, usize)) -> usize {
        if step == self.number { work } else { 0 }
    }

    pub fn add_to_tally(&self, tally: &mut (u64, usize), work: usize) {
        *tally = (self.number, self.spent(*tally) + work);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_is_reset_after_its_step() {
        let mut step = StepWork::default();
        let mut tally = (0, 1);
        step.record(3, true);
        step.record(4, false);
        step.add_to_tally(&mut tally, 7);
        assert_eq!((step.urgent_left(10), step.spent(tally)), (7, 8));
        step.begin();
        assert_eq!((step.urgent_left(10), step.spent(tally)), (10, 0));
    }
}
