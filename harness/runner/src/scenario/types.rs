//! The parts of a scenario.

use crate::plan::PlannedFault;
use gamekeeper_reports::rundir::{Cluster, Phases, TriggerOutcome};
use serde::{Deserialize, Serialize};

pub const INTENSITY_NORMAL: u32 = 1000;
/// The maximum intensity: a hundred times the normal one.
pub const INTENSITY_PERMILLE_MAX: u32 = 100_000;

/// The input of one run. `S` holds the settings that are specific to the system under test.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Scenario<S> {
    /// The random seed. It determines every value that the scenario file does not set, and all
    /// random choices during the run.
    #[serde(with = "seed_text")]
    pub seed: u64,
    /// The number of faults in the plan, in thousandths of the normal number.
    pub intensity_permille: u32,
    pub cluster: Cluster,
    #[serde(flatten)]
    pub settings: S,
    pub network: Network,
    pub disk: DiskLatency,
    pub clock: ClockSkew,
    pub phases: Phases,
    /// Faults, sorted by time.
    pub plan: Vec<PlannedFault>,
}

impl<S> Scenario<S> {
    /// Removes the faults whose triggers have not fired, according to a run of this scenario.
    pub(crate) fn drop_unfired(&mut self, triggers: &[TriggerOutcome]) {
        for trigger in triggers.iter().rev().filter(|it| it.fired_ns.is_none()) {
            self.plan.remove(trigger.fault);
        }
    }

    /// Sets the length of the fault phase, and truncates the plan to it.
    pub(crate) fn end_faults_at(&mut self, end_ms: u64) {
        self.phases.faults_ms = end_ms;
        self.plan
            .retain(|planned| planned.at_ms + planned.delay_ms() < end_ms);
        for planned in &mut self.plan {
            planned.for_ms = planned.for_ms.min(end_ms - planned.at_ms);
        }
    }
}

/// Latencies and buffers of connections.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Network {
    pub peers: Latency,
    /// The latency between clients and servers.
    pub clients: Latency,
    /// WAN links between groups of servers. If several links match a pair of servers, the most
    /// specific link applies, which is the one that matches the fewest pairs.
    #[serde(default)]
    pub links: Vec<Link>,
    /// In `sim`, the unacknowledged bytes on one connection before its writer has to wait. In
    /// `sim-exec`, the size of a TCP segment.
    pub window_bytes: u64,
    /// Maximum time until one end detects that its connection is broken.
    pub notice_ms_max: u64,
    /// Whether the connections that `half-open` and `depose` leave behind never respond, as behind a
    /// stateful firewall. Otherwise, the end that has lost a connection responds with a reset.
    #[serde(default)]
    pub silent_half_open: bool,
}

/// Extra latency between two groups of servers for the whole run. It also applies to the clients
/// near those servers.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Link {
    pub servers: Vec<u16>,
    /// The servers at the other end; all other servers if empty.
    #[serde(default)]
    pub to: Vec<u16>,
    /// Added to the latencies of the network, half of it in each direction.
    pub round_trip_ms: u64,
}

impl Network {
    /// The round-trip time that links add between two locations. A location is a server id, or
    /// `None` for a client that is not near any server. Such a client counts among "all other
    /// servers" of a link whose `to` is empty.
    pub fn round_trip_ms(&self, a: Option<u16>, b: Option<u16>) -> u64 {
        let link = self.narrowest_links(a, b).next();
        link.map_or(0, |link| link.round_trip_ms)
    }

    /// Returns the most specific links between two locations: those that match the fewest pairs of
    /// servers.
    pub fn narrowest_links(&self, a: Option<u16>, b: Option<u16>) -> impl Iterator<Item = &Link> {
        let joins = move |link: &&Link| {
            let here = |place: Option<u16>| place.is_some_and(|id| link.servers.contains(&id));
            let there = |place: Option<u16>| match place {
                _ if link.to.is_empty() => !here(place),
                place => place.is_some_and(|id| link.to.contains(&id)),
            };
            here(a) && there(b) || here(b) && there(a)
        };
        let pairs = |link: &Link| match link.to.len() {
            0 => link.servers.len() * usize::from(u16::MAX),
            to => link.servers.len() * to,
        };
        let narrowest = self.links.iter().filter(joins).map(pairs).min();
        self.links
            .iter()
            .filter(joins)
            .filter(move |link| Some(pairs(link)) == narrowest)
    }
}

/// A distribution of latencies: `base + 0..=spread`, and in some cases `+ 0..=tail`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Latency {
    pub base_us: u64,
    pub spread_us: u64,
    /// The probability that the tail is added, in thousandths.
    pub tail_permille: u64,
    pub tail_us: u64,
}

impl Latency {
    /// The longest latency without the tail.
    pub fn usual_us(self) -> u64 {
        self.base_us.saturating_add(self.spread_us)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DiskLatency {
    /// The latency of writes and of all other operations except syncs.
    pub write: Latency,
    pub sync: Latency,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClockSkew {
    /// Maximum initial offset of a server's wall clock.
    pub wall_offset_ms_max: u64,
    /// Maximum initial drift of a server's clocks, in parts per million.
    pub drift_ppm_max: u64,
}

/// Serializes a seed as an integer, or as a string if it exceeds 2^63 - 1, the largest integer in
/// TOML.
mod seed_text {
    use serde::de::Error as _;
    use serde::{Deserialize, Deserializer, Serializer};

    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Seed {
        Number(u64),
        Text(String),
    }

    pub fn serialize<S: Serializer>(seed: &u64, to: S) -> Result<S::Ok, S::Error> {
        match i64::try_from(*seed) {
            Ok(number) => to.serialize_i64(number),
            Err(_) => to.serialize_str(&seed.to_string()),
        }
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
        let seed = match Seed::deserialize(from) {
            Ok(Seed::Number(number)) => Some(number),
            Ok(Seed::Text(text)) => text.parse().ok(),
            Err(_) => None,
        };
        seed.ok_or_else(|| D::Error::custom("must be an integer from 0 to 2^64 - 1"))
    }
}
