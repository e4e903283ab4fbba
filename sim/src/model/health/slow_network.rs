//! The network is *slow* while jitter and short partitions are the only faults of a cluster that was
//! stable, and they keep every round trip below [`TimeBounds::slow_round_trip_ns`].

use super::machines::Machines;
use super::stability::Stability;
use crate::model::causes::{Cause, CauseKind};
use crate::model::observation::Tick;
use crate::model::servers::Servers;
use crate::model::voter_sets::Voters;
use crate::setup::time_bounds::TimeBounds;
use gamekeeper_core::base::ServerId;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_runner::plan::Fault;
use std::collections::BTreeMap;
use std::ops::Range;

pub struct SlowNetwork {
    bounds: TimeBounds,
    /// `None` on a calm network, and from any other fault until the cluster is stable again.
    pub period: Option<SlowPeriod>,
    /// The number of causes at the previous tick.
    known_causes: usize,
    /// At the previous tick, the cluster was stable and all its members were healthy.
    was_calm: bool,
}

pub struct SlowPeriod {
    pub since_ns: u64,
    /// The start of the last fault that did not repeat a recent one.
    pub changed_ns: u64,
    /// The longest round trip that the faults of the period have made possible.
    pub round_trip_ns: u64,
    /// The latest interval in which partitions left no time for a round trip.
    blocked_ns: Range<u64>,
    /// The longest round trip between partitions, as of the latest fault.
    unblocked_ns: u64,
    /// When the servers may have forgotten all faults of the period.
    forgotten_ns: u64,
}

impl SlowNetwork {
    pub(super) fn new(bounds: TimeBounds) -> SlowNetwork {
        SlowNetwork {
            bounds,
            period: None,
            known_causes: 0,
            was_calm: false,
        }
    }

    /// Accounts for the causes that have begun or were prolonged since the previous tick.
    pub(in crate::model) fn add_causes(&mut self, causes: &[Cause]) {
        let limit_ns = self.bounds.slow_round_trip_ns;
        if let Some(period) = &mut self.period {
            for cause in &causes[..self.known_causes] {
                period.extend_to(cause, &self.bounds);
            }
        }
        for (index, cause) in causes.iter().enumerate().skip(self.known_causes) {
            if std::mem::take(&mut self.was_calm) && self.period.is_none() {
                self.period = Some(SlowPeriod::new(cause.start_ns));
            }
            self.period.take_if(|_| !cause.delays_peers());
            if let Some(period) = &mut self.period {
                period.add(cause, &causes[..index], &self.bounds);
            }
        }
        self.period
            .take_if(|period| period.round_trip_ns >= limit_ns);
        self.known_causes = causes.len();
    }

    /// Ends the period if its faults are forgotten, or if something without a new cause has disturbed
    /// the cluster, such as an I/O error that was armed long ago.
    pub(super) fn tick(
        &mut self,
        now_ns: u64,
        tick: &Tick,
        machines: &Machines,
        stability: &Stability,
        servers: &Servers,
        voters: Voters<'_>,
    ) {
        let members = || voters.deployment.desired.members();
        let is_running = |id: ServerId| {
            let process = &servers[id].process;
            servers[id].role().is_some() && !process.is_stopping && !process.io.is_limited()
        };
        let is_intact =
            members().all(is_running) && !tick.is_operator_busy && !tick.has_name_outage;
        self.period.take_if(|period| {
            let is_over = stability.is_stable && period.forgotten_ns <= now_ns;
            !is_intact || is_over || stability.planned_ns >= period.since_ns
        });
        self.was_calm = is_intact
            && stability.is_stable
            && !voters.ensembles.is_rolled_back
            && members().all(|id| machines.now[&id.0].works);
    }
}

impl SlowPeriod {
    fn new(since_ns: u64) -> SlowPeriod {
        SlowPeriod {
            since_ns,
            changed_ns: since_ns,
            round_trip_ns: 0,
            blocked_ns: 0..0,
            unblocked_ns: 0,
            forgotten_ns: since_ns,
        }
    }

    fn add(&mut self, cause: &Cause, earlier: &[Cause], bounds: &TimeBounds) {
        let is_repeated = |previous: &Cause| {
            previous.kind == cause.kind
                && previous.duration_ns() >= cause.duration_ns()
                && cause.start_ns < previous.healed_ns + bounds.memory_ns
        };
        if !earlier.iter().any(is_repeated) {
            self.changed_ns = cause.start_ns;
        }
        let active = earlier
            .iter()
            .filter(|previous| previous.end_ns > cause.start_ns);
        self.unblocked_ns = bounds.delays.round_trip_ms_max() * NS_PER_MS
            + 2 * link_jitter_ns(active.chain([cause]));
        if self.blocked_ns.end + self.unblocked_ns < cause.start_ns {
            self.blocked_ns = cause.start_ns..cause.start_ns;
        }
        // Adjoining partitions form a longer one, even if each of them is a repetition.
        let adjoins = self.blocked_ns.start + bounds.delays.ping_ms * NS_PER_MS < cause.start_ns;
        if cause.is_partition() && adjoins {
            self.changed_ns = cause.start_ns;
        }
        self.extend_to(cause, bounds);
    }

    /// Accounts for the end of a cause.
    fn extend_to(&mut self, cause: &Cause, bounds: &TimeBounds) {
        if cause.start_ns < self.since_ns {
            return;
        }
        self.forgotten_ns = self.forgotten_ns.max(cause.end_ns + bounds.memory_ns);
        if cause.is_partition() {
            self.blocked_ns.end = self.blocked_ns.end.max(cause.end_ns);
        }
        let round_trip_ns = self.unblocked_ns + self.blocked_ns.end - self.blocked_ns.start;
        self.round_trip_ns = self.round_trip_ns.max(round_trip_ns);
    }
}

/// The most that these causes delay a message, which is on the link between the two slowest servers.
fn link_jitter_ns<'a>(causes: impl Iterator<Item = &'a Cause>) -> u64 {
    let mut by_server: BTreeMap<u16, u64> = BTreeMap::new();
    for cause in causes {
        if let CauseKind::Fault(Fault::LatencySpike { extra_us, .. }) = cause.kind {
            *by_server.entry(cause.servers[0]).or_default() += 1000 * extra_us;
        }
    }
    let mut delays_ns = Vec::from_iter(by_server.into_values());
    delays_ns.sort_unstable();
    delays_ns.iter().rev().take(2).sum()
}
