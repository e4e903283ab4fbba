//! The failure detector, which judges the silence of a learner's leader or of a leader's quorum.
//!
//! Its timeout adapts, as in the eventually perfect detector of Chandra and Toueg (JACM 1996): a
//! silence that ends was no failure, so the detector tolerates longer ones for a while. Any constant
//! would either slow down every failover, or cause endless elections on some network.
//!
//! Invariant: [`Contact::Live`] does not depend on the adapted timeout. Repairs, session expiry and
//! the deadlines of connections rely on that.

use crate::base::time::NS_PER_MS;
use crate::base::{Mono, ProcessId};
use crate::replication::zab::config::ZabConfig;
use std::collections::VecDeque;

/// The timeout is this multiple of the longest recent silence. It must exceed two, because TCP
/// doubles a silence with each lost retransmission.
const TOLERANCE: u64 = 3;

/// A silence is recent for this many ticks, or for twice `syncLimit` if that is longer.
const MEMORY_TICKS_MIN: u64 = 10;

/// The detector's verdict on the current silence.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Contact {
    /// The silence is shorter than the [leader timeout](ZabConfig::leader_timeout_ms).
    #[default]
    Live,
    /// The silence is longer, but a slow network or a pause of this server may explain it.
    Late,
    /// The silence is late even without the pauses of this server. The timeout may have been raised by
    /// a fault of this server's own link, so it does not outweigh another voter's suspicion.
    Doubted,
    /// The silence has reached the adapted timeout.
    Suspected,
}

/// The circumstances in which a learner leaves its leader.
#[derive(Clone, Copy, Debug)]
pub struct Departure {
    pub leader: ProcessId,
    /// True if the other voters leave the leader too.
    pub is_deposed: bool,
    /// True if the leader's last ping reported that it had lost its quorum.
    pub has_lost_quorum: bool,
}

/// The time since the last heartbeat.
#[derive(Clone, Copy, Debug)]
struct Silence {
    heard_at: Mono,
    polled_at: Mono,
    /// The length at `polled_at`, without the pauses of this server.
    length_ns: u64,
    /// The adapted timeout as of the last heartbeat.
    timeout_ns: u64,
}

#[derive(Clone, Copy, Debug)]
struct EndedSilence {
    length_ns: u64,
    forget_at: Mono,
}

/// The last leader that this server has left during a silence.
#[derive(Clone, Copy, Debug)]
struct AbandonedLeader {
    process: ProcessId,
    silent_since: Mono,
    /// For how long the leader's quorum had been silent before that.
    unobserved_ns: u64,
    is_deposed: bool,
}

#[derive(Clone, Debug)]
pub struct FailureDetector {
    timeout_ns_min: u64,
    timeout_ns_max: u64,
    ping_ns: u64,
    memory_ms: u64,
    /// `None` while this server expects no heartbeats.
    silence: Option<Silence>,
    contact: Contact,
    /// The recent silences that raise the timeout. Each is older and longer than the next.
    ended: VecDeque<EndedSilence>,
    abandoned: Option<AbandonedLeader>,
    /// Until this time, the detector remembers that a deposed leader was only slow. That
    /// leader has learned nothing from its own silence, so as a follower it suspects too early.
    misjudged_until: Mono,
}

impl FailureDetector {
    pub fn new(config: &ZabConfig) -> FailureDetector {
        FailureDetector {
            timeout_ns_min: config.leader_timeout_ms() * NS_PER_MS,
            timeout_ns_max: config.sync_limit_ms().saturating_mul(NS_PER_MS),
            ping_ns: config.ping_ms() * NS_PER_MS,
            memory_ms: (2 * config.sync_limit).max(MEMORY_TICKS_MIN) * config.tick_ms,
            silence: None,
            contact: Contact::Live,
            ended: VecDeque::new(),
            abandoned: None,
            misjudged_until: Mono(0),
        }
    }

    /// The verdict of the last poll.
    pub fn contact(&self) -> Contact {
        self.contact
    }

    /// The adapted timeout for a silence that begins at `now`, between the leader timeout and
    /// `syncLimit`.
    pub fn timeout_ms(&self, now: Mono) -> u64 {
        let longest = self.ended.iter().find(|ended| now < ended.forget_at);
        let tolerated_ns = longest.map_or(0, |ended| TOLERANCE * ended.length_ns);
        tolerated_ns.clamp(self.timeout_ns_min, self.timeout_ns_max) / NS_PER_MS
    }

    /// For how long the next heartbeat has been due, without the pauses of this server. Returns
    /// `None` until the silence has lasted the leader timeout.
    pub fn overdue_ns(&self, now: Mono) -> Option<u64> {
        let silence = self
            .silence
            .as_ref()
            .filter(|silence| self.late_at(silence) <= now)?;
        Some(self.length_ns(silence, now).saturating_sub(self.ping_ns))
    }

    /// The time by which the caller must poll. Any further delay counts as a pause of this server.
    pub fn deadline(&self) -> Option<Mono> {
        let silence = self.silence.as_ref()?;
        let polled_ns = silence.polled_at.0;
        let pause_at = Mono(polled_ns + self.poll_ns_max());
        let reaches_at = |length_ns: u64| Mono(polled_ns + length_ns - silence.length_ns);
        Some(match self.contact {
            Contact::Live => pause_at.min(self.late_at(silence)),
            Contact::Late => pause_at.min(reaches_at(self.doubt_ns(silence))),
            Contact::Doubted => pause_at.min(reaches_at(silence.timeout_ns)),
            Contact::Suspected => pause_at,
        })
    }

    /// False shortly after a heartbeat. The caller may then skip the poll, which keeps the detector off
    /// the commit path.
    pub fn is_poll_due(&self, now: Mono) -> bool {
        self.silence
            .as_ref()
            .is_none_or(|silence| silence.heard_at.0 + self.ping_ns / 4 <= now.0)
    }

    /// Updates the verdict, given the time of the last heartbeat. The first poll of a role counts
    /// as a heartbeat.
    pub fn poll(&mut self, heard_at: Mono, now: Mono) {
        let silence = match self.silence {
            None => self.begin_silence(now, 0, now),
            Some(old) if old.heard_at < heard_at => {
                let total_ns = self.length_ns(&old, now);
                let since_ns = total_ns.min(now.0 - heard_at.0);
                self.record_ended(total_ns - since_ns, 0, now);
                self.begin_silence(heard_at, since_ns, now)
            }
            Some(old) => Silence {
                polled_at: now,
                length_ns: self.length_ns(&old, now),
                ..old
            },
        };
        self.contact = if silence.timeout_ns <= silence.length_ns {
            Contact::Suspected
        } else if self.doubt_ns(&silence) <= silence.length_ns {
            Contact::Doubted
        } else if self.late_at(&silence) <= now {
            Contact::Late
        } else {
            Contact::Live
        };
        self.silence = Some(silence);
    }

    /// Stops expecting heartbeats, because the role has ended. The timeout remains, because the next
    /// role uses the same network.
    pub fn stop(&mut self) {
        self.silence = None;
        self.contact = Contact::Live;
    }

    /// Like [`FailureDetector::stop`], for a learner that leaves its leader.
    pub fn abandon(&mut self, departure: Departure, now: Mono) {
        if let Some(silence) = self.silence
            && self.contact != Contact::Live
        {
            // The leader's quorum was silent for a leader timeout before the heartbeats stopped. If the
            // fault returns and cuts off the next leader, this server observes all of it.
            let unobserved_ns = if departure.has_lost_quorum {
                self.timeout_ns_min
            } else {
                0
            };
            self.abandoned = Some(AbandonedLeader {
                process: departure.leader,
                silent_since: Mono(now.0 - self.length_ns(&silence, now)),
                unobserved_ns,
                is_deposed: departure.is_deposed,
            });
        }
        self.stop();
    }

    /// Records that a status has arrived. If its sender is the abandoned leader, that leader was
    /// only slow. Without this rule, silences that cause elections would never raise the timeout.
    pub fn record_status(&mut self, sender: ProcessId, now: Mono) {
        if let Some(leader) = self.abandoned.take_if(|leader| leader.process == sender) {
            let length_ns = now.0 - leader.silent_since.0;
            self.record_ended(length_ns, leader.unobserved_ns, now);
            if leader.is_deposed && length_ns < self.timeout_ns_max {
                self.misjudged_until = now.plus_ms(self.memory_ms);
            }
        }
    }

    fn record_ended(&mut self, observed_ns: u64, unobserved_ns: u64, now: Mono) {
        let length_ns = observed_ns + unobserved_ns;
        // A silence that no timeout would have tolerated is no reason to delay the next failover.
        if self.timeout_ns_min < TOLERANCE * length_ns && observed_ns < self.timeout_ns_max {
            self.ended
                .retain(|older| older.length_ns > length_ns && now < older.forget_at);
            self.ended.push_back(EndedSilence {
                length_ns,
                forget_at: now.plus_ms(self.memory_ms),
            });
        }
    }

    fn begin_silence(&self, heard_at: Mono, length_ns: u64, now: Mono) -> Silence {
        Silence {
            heard_at,
            polled_at: now,
            length_ns,
            timeout_ns: self.timeout_ms(heard_at) * NS_PER_MS,
        }
    }

    /// The length at which a silence is [doubted](Contact::Doubted), unless it is suspected by then.
    fn doubt_ns(&self, silence: &Silence) -> u64 {
        if silence.heard_at < self.misjudged_until {
            silence.timeout_ns
        } else {
            self.timeout_ns_min
        }
    }

    fn late_at(&self, silence: &Silence) -> Mono {
        Mono(silence.heard_at.0 + self.timeout_ns_min)
    }

    fn length_ns(&self, silence: &Silence, now: Mono) -> u64 {
        let elapsed_ns = now.0.saturating_sub(silence.polled_at.0);
        silence.length_ns + elapsed_ns.min(self.poll_ns_max())
    }

    /// The longest time between two polls. A punctual ping arrives sooner and saves the timer, and
    /// this part of a pause is too short to raise the timeout.
    fn poll_ns_max(&self) -> u64 {
        self.ping_ns * 3 / 2
    }
}
