//! The faults that lose, duplicate and reorder UDP datagrams between machines.

use gamekeeper_world::random::RandomStream;

/// What happens to a datagram that a fault hits.
#[derive(Clone, Copy)]
pub enum Effect {
    Drop,
    /// A copy arrives up to `extra_ns` after the original.
    Duplicate {
        extra_ns: u64,
    },
    /// The datagram is delayed by up to `extra_ns`, so that later ones overtake it.
    Reorder {
        extra_ns: u64,
    },
}

/// A fault that hits some of the datagrams from and to one machine.
pub struct DatagramFault {
    pub effect: Effect,
    /// The probability that a datagram is hit, in thousandths.
    pub permille: u64,
    /// The true time at which the fault ends.
    pub until_ns: u64,
    /// Each fault has its own stream, so that it does not shift the machine's other samples.
    pub rng: RandomStream,
}

impl DatagramFault {
    /// Applies the fault to a datagram that is sent at `now_ns`. `delays_ns` has the additional
    /// delay of each copy that will arrive. No delay lasts beyond the end of the fault.
    pub(crate) fn apply(&mut self, now_ns: u64, delays_ns: &mut Vec<u64>) {
        if now_ns >= self.until_ns || delays_ns.is_empty() || !self.rng.chance(self.permille) {
            return;
        }
        let mut delay_ns = |extra_ns: u64| self.rng.range(0, extra_ns.min(self.until_ns - now_ns));
        match self.effect {
            Effect::Drop => delays_ns.clear(),
            Effect::Duplicate { extra_ns } => delays_ns.push(delay_ns(extra_ns)),
            Effect::Reorder { extra_ns } => delays_ns[0] = delays_ns[0].max(delay_ns(extra_ns)),
        }
    }
}
