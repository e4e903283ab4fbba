//! The token bucket that limits how many nodes a leader counts for new quotas.

use crate::base::Mono;
use crate::base::limits::Limits;

#[derive(Debug)]
pub struct NodeBudget {
    nodes_max: usize,
    /// The time in which the bucket regains one node, in ns.
    node_ns: u64,
    /// When the bucket is full again. Unlike a count of nodes, a time loses nothing to rounding.
    full_at: Mono,
}

impl NodeBudget {
    /// Creates a full bucket.
    pub fn new(limits: &Limits) -> NodeBudget {
        NodeBudget {
            nodes_max: limits.countable_nodes,
            node_ns: limits.countable_node_ns,
            full_at: Mono(0),
        }
    }

    /// The number of nodes that may be counted now.
    pub fn available(&self, now: Mono) -> usize {
        let missing = self.full_at.0.saturating_sub(now.0).div_ceil(self.node_ns);
        self.nodes_max.saturating_sub(missing as usize)
    }

    /// Removes nodes, which must be [available](NodeBudget::available).
    pub fn spend(&mut self, now: Mono, nodes: usize) {
        self.full_at = Mono(self.full_at.max(now).0 + nodes as u64 * self.node_ns);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frequent_writes_do_not_delay_the_refill() {
        let limits = Limits::default();
        let mut budget = NodeBudget::new(&limits);
        budget.spend(Mono(0), limits.countable_nodes);
        for tenth in 0..100 {
            let now = Mono(tenth * limits.countable_node_ns / 10);
            budget.spend(now, 0);
            assert_eq!(budget.available(now) as u64, tenth / 10);
        }
        assert_eq!(budget.available(Mono(u64::MAX)), limits.countable_nodes);
    }
}
