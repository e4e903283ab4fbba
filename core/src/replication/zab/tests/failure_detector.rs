//! Tests of the adaptive timeout.

use super::cluster::TestCluster;
use crate::base::time::NS_PER_MS;
use crate::base::{Mono, ProcessId};
use crate::replication::zab::ZabConfig;
use crate::replication::zab::liveness::failure_detector::{Contact, Departure, FailureDetector};

/// A detector with a leader timeout of 1 s, a `syncLimit` of 10 s and a ping every 200 ms.
struct Watch {
    detector: FailureDetector,
    heard_at: Mono,
    now: Mono,
}

impl Watch {
    fn new() -> Watch {
        let config = ZabConfig {
            tick_ms: 2_000,
            sync_limit: 5,
            session_ms_min: 4_000,
            ..TestCluster::new(3, 0).config
        };
        let mut watch = Watch {
            detector: FailureDetector::new(&config),
            heard_at: Mono(0),
            now: Mono(0),
        };
        watch.hear();
        watch
    }

    fn hear(&mut self) {
        self.heard_at = self.now;
        self.detector.poll(self.heard_at, self.now);
    }

    /// Lets time pass without a heartbeat, and polls only at the deadlines.
    fn wait(&mut self, ms: u64) -> Contact {
        self.now = self.now.plus_ms(ms);
        while let Some(at) = self.detector.deadline().filter(|at| *at <= self.now) {
            assert!(self.detector.is_poll_due(at));
            self.detector.poll(self.heard_at, at);
        }
        self.detector.contact()
    }

    /// Leaves a deposed leader.
    fn abandon(&mut self, leader: ProcessId, has_lost_quorum: bool) {
        let departure = Departure {
            leader,
            is_deposed: true,
            has_lost_quorum,
        };
        self.detector.abandon(departure, self.now);
    }

    /// Ends silences of these lengths, and returns the timeout.
    fn hear_after(&mut self, silences_ms: &[u64]) -> u64 {
        for &ms in silences_ms {
            self.wait(ms);
            self.hear();
        }
        self.detector.timeout_ms(self.now)
    }
}

#[test]
fn on_a_calm_network_suspicion_begins_at_the_leader_timeout() {
    let mut watch = Watch::new();
    watch.hear_after(&[200; 10]);
    assert_eq!(watch.wait(999), Contact::Live);
    assert_eq!(watch.wait(1), Contact::Suspected);
    watch.hear();
    assert_eq!(watch.detector.contact(), Contact::Live);
}

#[test]
fn an_ended_silence_delays_suspicion_but_not_lateness() {
    let mut watch = Watch::new();
    watch.hear_after(&[2_000]);
    assert_eq!(watch.wait(999), Contact::Live);
    assert_eq!(watch.detector.overdue_ns(watch.now), None);
    assert_eq!(watch.wait(1), Contact::Doubted);
    assert_eq!(watch.detector.overdue_ns(watch.now), Some(800 * NS_PER_MS));
    assert_eq!(watch.wait(4_999), Contact::Doubted);
    assert_eq!(watch.wait(1), Contact::Suspected);
}

#[test]
fn the_timeout_stays_between_the_leader_timeout_and_sync_limit() {
    for (silence_ms, timeout_ms) in [(300, 1_000), (9_999, 10_000), (10_000, 1_000)] {
        assert_eq!(Watch::new().hear_after(&[silence_ms]), timeout_ms);
    }
}

#[test]
fn each_silence_is_forgotten_after_twenty_seconds() {
    let mut watch = Watch::new();
    assert_eq!(watch.hear_after(&[500, 2_000, 1_000]), 6_000);
    assert_eq!(watch.hear_after(&[200; 94]), 6_000);
    assert_eq!(watch.hear_after(&[200]), 3_000);
    assert_eq!(watch.hear_after(&[200; 5]), 1_000);
}

#[test]
fn a_silence_has_the_timeout_of_its_last_heartbeat_even_if_the_poll_is_later() {
    let mut watch = Watch::new();
    watch.hear_after(&[2_000]);
    watch.hear_after(&[200; 99]);
    watch.heard_at = watch.now.plus_ms(10);
    assert_eq!(watch.wait(2_000), Contact::Doubted);
}

#[test]
fn a_pause_of_this_server_causes_neither_suspicion_nor_a_longer_timeout() {
    let mut watch = Watch::new();
    watch.now = watch.now.plus_ms(5_000);
    watch.detector.poll(watch.heard_at, watch.now);
    assert_eq!(watch.detector.contact(), Contact::Late);
    assert_eq!(watch.hear_after(&[0]), 1_000);
}

#[test]
fn an_abandoned_leader_raises_the_timeout_only_if_it_was_silent_and_returns() {
    let leader = ProcessId::new(1);
    let timeout_ms = |silent_ms, sender| {
        let mut watch = Watch::new();
        watch.wait(silent_ms);
        watch.abandon(leader, false);
        watch.wait(1_000);
        watch.detector.record_status(sender, watch.now);
        watch.detector.timeout_ms(watch.now)
    };
    assert_eq!(timeout_ms(1_000, leader), 6_000);
    assert_eq!(timeout_ms(1_000, ProcessId::new(2)), 1_000);
    assert_eq!(timeout_ms(100, leader), 1_000);
}

#[test]
fn the_silence_of_an_abandoned_leader_includes_that_of_its_quorum() {
    let leader = ProcessId::new(1);
    let timeout_ms = |silent_ms| {
        let mut watch = Watch::new();
        watch.wait(silent_ms);
        watch.abandon(leader, true);
        watch.detector.record_status(leader, watch.now);
        watch.detector.timeout_ms(watch.now)
    };
    assert_eq!(timeout_ms(1_000), 6_000);
    assert_eq!(timeout_ms(9_500), 10_000);
    assert_eq!(timeout_ms(10_000), 1_000);
}
