//! Divides the capacity of a saturated leader among client requests, the closing of sessions, and
//! the deletion of expired nodes.
//!
//! This is stride scheduling (Waldspurger and Weihl, 1995). Each task has a cost, and the queue
//! whose tasks have cost the least is served next. An empty queue accumulates no credit.

use crate::base::limits::{Limits, outstanding_work};

/// A queue of the proposer. In a tie, the earlier variant is served first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Queue {
    Closes,
    ExpiredNodes,
    Requests,
}

#[derive(Debug)]
pub(super) struct Scheduler {
    /// The virtual time of each queue (its "pass" in stride scheduling), in units of work. It is
    /// relative to the virtual time at which the latest task started.
    lead: [usize; 3],
    /// The lowest cost of a task, because even a small proposal counts toward the limit on
    /// outstanding proposals.
    cost_min: usize,
    /// The highest cost of a task. It bounds the wait of the next task in the same queue.
    cost_max: usize,
}

impl Scheduler {
    pub(super) fn new(limits: &Limits) -> Scheduler {
        let capacity = outstanding_work(limits.request_work);
        let cost_min = capacity.div_ceil(limits.proposals as usize);
        Scheduler {
            lead: [0; 3],
            cost_min,
            cost_max: cost_min.max(capacity / 2),
        }
    }

    /// The queue to serve next, or `None` if no queue has a task.
    pub(super) fn next(&self, has_task: impl Fn(Queue) -> bool) -> Option<Queue> {
        [Queue::Closes, Queue::ExpiredNodes, Queue::Requests]
            .into_iter()
            .filter(|queue| has_task(*queue))
            .min_by_key(|queue| self.lead[*queue as usize])
    }

    /// Records the work of a task. Requests cost double, so that the leader can delete sessions and
    /// nodes faster than clients create them. The work is capped at `cost_max` before it is
    /// doubled, so deletion may not keep up with requests that exceed the cap, such as a `multi`
    /// that creates thousands of nodes.
    pub(super) fn charge(&mut self, queue: Queue, work: usize) {
        let served = self.lead[queue as usize];
        self.lead = self.lead.map(|lead| lead.saturating_sub(served));
        let weight = if queue == Queue::Requests { 2 } else { 1 };
        self.lead[queue as usize] = weight * work.clamp(self.cost_min, self.cost_max);
    }
}
