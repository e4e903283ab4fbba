//! How long a correct server may take, given the latencies and the timeouts of a scenario.

use super::exemption::{Exemption, ExemptionSet};
use crate::scenario::{
    Delays, Scenario, election_ms_max, meets_conditions, silence_memory_ms, slow_round_trip_ms_max,
};
use gamekeeper_io::time::NS_PER_MS;

#[derive(Clone, Copy)]
pub struct TimeBounds {
    pub delays: Delays,
    pub tick_ms: u64,
    /// The scenario meets the documented timing conditions.
    pub meets_conditions: bool,
    pub election_ns: u64,
    /// The time from the failure of a settled leader until its successor commits.
    pub failover_ns: u64,
    pub sync_limit_ns: u64,
    /// See [`silence_memory_ms`].
    pub memory_ns: u64,
    /// See [`slow_round_trip_ms_max`].
    pub slow_round_trip_ns: u64,
    /// How long the cluster must be free of faults before it is stable.
    pub settle_ns: u64,
    /// The time that an available server needs to renew its session leases and to confirm that it
    /// is not stale.
    pub renewal_ns: u64,
    /// See [`Delays::request_ms`].
    pub request_ns: u64,
    /// See [`Delays::response_ms`].
    pub response_ns: u64,
}

impl TimeBounds {
    pub fn of(scenario: &Scenario) -> TimeBounds {
        let delays = Delays::of(scenario);
        let timing = &scenario.settings.timing;
        TimeBounds {
            delays,
            tick_ms: timing.tick_ms,
            meets_conditions: meets_conditions(scenario),
            election_ns: election_ms_max(timing) * NS_PER_MS,
            failover_ns: (delays.failover_ms() + timing.finalize_wait_ms + delays.commit_ms())
                * NS_PER_MS,
            sync_limit_ns: timing.sync_limit * timing.tick_ms * NS_PER_MS,
            memory_ns: silence_memory_ms(timing) * NS_PER_MS,
            slow_round_trip_ns: slow_round_trip_ms_max(timing) * NS_PER_MS,
            settle_ns: election_ms_max(timing) / 2 * NS_PER_MS,
            renewal_ns: (delays.renewal_ms() + delays.commit_ms()) * NS_PER_MS,
            request_ns: delays.request_ms() * NS_PER_MS,
            response_ns: delays.response_ms() * NS_PER_MS,
        }
    }

    pub fn timing_exemption(&self) -> ExemptionSet {
        Exemption::TimingConditions.when(!self.meets_conditions)
    }

    /// Like [`TimeBounds::timing_exemption`], for checks that only demand progress. They are exempt only
    /// if one election and one commit may need longer than an election is allowed to take.
    pub fn progress_exemption(&self) -> ExemptionSet {
        let is_too_slow = self.failover_ns > self.election_ns;
        Exemption::TimingConditions.when(!self.meets_conditions && is_too_slow)
    }
}
