//! A record of the faults that a process can notice only by a timeout, so that its kernel sees no error.

use std::ops::Range;

/// A fault, with the indices of the machines that it affects.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Disruption {
    /// Data does not get from the first machine to the second.
    Partition(usize, usize),
    /// The machine loses its connections, possibly without notice.
    Disconnection(usize),
    Pause(usize),
    Downtime(usize),
    StuckDisk(usize),
}

struct Period {
    disruption: Disruption,
    began_ns: u64,
    ended_ns: Option<u64>,
}

/// The disruptions of a run so far, in the order of their beginnings.
#[derive(Default)]
pub struct Disruptions(Vec<Period>);

impl Disruptions {
    /// Begins a disruption, or ends one occurrence of it.
    pub(super) fn set(&mut self, disruption: Disruption, on: bool, now_ns: u64) {
        let is_open = |it: &&mut Period| it.disruption == disruption && it.ended_ns.is_none();
        if on {
            self.0.push(Period {
                disruption,
                began_ns: now_ns,
                ended_ns: None,
            });
        } else if let Some(period) = self.0.iter_mut().rfind(is_open) {
            period.ended_ns = Some(now_ns);
        }
    }

    /// The disruptions that have been in effect at some time after `since_ns`.
    pub fn since(&self, since_ns: u64) -> impl Iterator<Item = Disruption> {
        self.0
            .iter()
            .filter(move |it| it.ended_ns.is_none_or(|ns| ns > since_ns))
            .map(|it| it.disruption)
    }

    /// The periods in which a machine with the index `first` or a higher one was paused.
    pub(super) fn pauses_ns(&self, first: usize) -> impl Iterator<Item = Range<u64>> {
        self.0
            .iter()
            .filter(move |it| matches!(it.disruption, Disruption::Pause(index) if index >= first))
            .map(|it| it.began_ns..it.ended_ns.unwrap_or(u64::MAX))
    }

    /// The time since `since_ns` in which neither a pause nor a stuck disk has stalled a machine.
    pub fn unstalled_ns(&self, machine: usize, since_ns: u64, now_ns: u64) -> u64 {
        let stall_reasons = [Disruption::Pause(machine), Disruption::StuckDisk(machine)];
        let mut total_ns = 0;
        let mut resumed_ns = since_ns;
        for period in self
            .0
            .iter()
            .filter(|it| stall_reasons.contains(&it.disruption))
        {
            total_ns += period.began_ns.saturating_sub(resumed_ns);
            resumed_ns = resumed_ns.max(period.ended_ns.unwrap_or(now_ns));
        }
        total_ns + now_ns.saturating_sub(resumed_ns)
    }
}
