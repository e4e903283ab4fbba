//! What each feature needs of a scenario file, so that the feature takes effect and a correct server
//! can pass.
//!
//! A file that names a feature and contradicts one of its needs is rejected. A seed does not generate
//! such a feature.

use super::feature::Feature;
use super::limits::{TIMEOUT_TICKS_MAX, TIMEOUT_TICKS_MIN};
use super::operator_plan::{names_servers, pins_clients};
use super::profile::{self, PRODUCTION_SESSION_MS, QUANTUM, TICK_MS_MAX};
use super::types::{PeerLinks, Scenario};
use gamekeeper_runner::scenario::ScenarioFile;
use gamekeeper_workload::WorkloadKind;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

const VOTERS: &str = "cluster.voters";
const TICK: &str = "timing.tick_ms";
const SESSION: &str = "timing.session_timeout_ms";
const WINDOW: &str = "network.window_bytes";
const FAULT_PHASE: &str = "phases.faults_ms";

#[derive(Clone, PartialEq, Eq, Debug)]
enum Need {
    /// The feature generates this key.
    Unset(&'static str),
    /// If the file sets this number, it must be in the range.
    Within(String, RangeInclusive<u64>),
    /// The operator must leave the ensemble alone.
    NoOperator,
    /// Every client must be able to use every server.
    UnpinnedClients,
    /// If the file has its own workloads, one must be of this kind.
    Client(WorkloadKind),
    /// The intensity must allow faults.
    Faults,
}

/// A key of a scenario file that contradicts a feature.
pub(super) struct Conflict {
    pub key: String,
    /// What to do with the key in order to keep the feature.
    pub remedy: String,
}

impl Need {
    fn find_conflict(&self, scenario: &Scenario, file: &ScenarioFile) -> Option<Conflict> {
        let remove = |key: &str| Conflict {
            key: key.into(),
            remedy: "remove the key".into(),
        };
        let operator = &scenario.settings.operator;
        match self {
            Need::Unset(key) => file.has_key(key).then(|| remove(key)),
            Need::Within(key, range) => {
                file.value(key).filter(|value| !range.contains(value))?;
                let allowed = match (*range.start(), *range.end()) {
                    (min, u64::MAX) => format!("at least {min}"),
                    (min, max) if min == max => min.to_string(),
                    (min, max) => format!("between {min} and {max}"),
                };
                Some(Conflict {
                    key: key.clone(),
                    remedy: format!("remove the key, set it to {allowed}"),
                })
            }
            Need::NoOperator if operator.recover => Some(remove("operator.recover")),
            Need::NoOperator => (!operator.plan.is_empty()).then(|| remove("operator.plan")),
            Need::UnpinnedClients => pins_clients(scenario).then(|| Conflict {
                key: "workloads".into(),
                remedy: "remove their `servers`".into(),
            }),
            Need::Client(kind) => {
                let has_kind = scenario
                    .settings
                    .workloads
                    .iter()
                    .any(|workload| workload.kind == *kind);
                (file.has_key("workloads") && !has_kind).then(|| Conflict {
                    key: "workloads".into(),
                    remedy: format!("add one of the kind `{}`", kind.name()),
                })
            }
            Need::Faults => (scenario.intensity_permille == 0).then(|| Conflict {
                key: "intensity_permille".into(),
                remedy: "raise the intensity above 0".into(),
            }),
        }
    }
}

impl Feature {
    /// Lists the keys of the file that contradict this feature. `scenario` has the file's values.
    pub(super) fn conflicts(self, scenario: &Scenario, file: &ScenarioFile) -> Vec<Conflict> {
        let conflict = |need: &Need| need.find_conflict(scenario, file);
        self.needs().iter().filter_map(conflict).collect()
    }

    /// True if a seed may add this feature to the file.
    pub(super) fn is_generated_for(self, scenario: &Scenario, file: &ScenarioFile) -> bool {
        if file.is_empty() {
            return true;
        }
        // These would work, but the run would no longer be the one that the file describes.
        let changes_story = match self {
            Feature::SingleServer => names_servers(scenario, file),
            _ => self.is_incident() && file.has_key("plan"),
        };
        let asks_for_operator = file.has_key("operator") && !file.has_key("operator.plan");
        let is_unwanted = changes_story || asks_for_operator && self.excludes_operator();
        !is_unwanted && self.conflicts(scenario, file).is_empty()
    }

    /// True if one run cannot have both features.
    pub(super) fn excludes(self, other: Feature) -> bool {
        use Feature::{Costly, Production};
        // Seeds generate this pair: the limits on work replace those of production.
        if let (Production, Costly) | (Costly, Production) = (self, other) {
            return false;
        }
        let others = other.needs();
        let is_contradicted = |need: &Need| {
            others.iter().any(|other| match (need, other) {
                (Need::Within(key, a), Need::Within(other_key, b)) => {
                    key == other_key && (a.end() < b.start() || b.end() < a.start())
                }
                _ => false,
            })
        };
        profile::conflict(self, other) || self.needs().iter().any(is_contradicted)
    }

    pub(super) fn excludes_operator(self) -> bool {
        self.needs().contains(&Need::NoOperator)
    }

    pub(super) fn depends_on_voters(self) -> bool {
        let is_about_voters = |need: &Need| matches!(need, Need::Within(key, _) if key == VOTERS);
        self.needs().iter().any(is_about_voters)
    }

    pub(super) fn allows_tick(self, tick_ms: u64) -> bool {
        let forbids = |need: &Need| matches!(need, Need::Within(key, ms) if key == TICK && !ms.contains(&tick_ms));
        !self.needs().iter().any(forbids)
    }

    fn needs(self) -> Vec<Need> {
        let clients = || vec![Need::Unset("workloads"), at_least(FAULT_PHASE, 5_000)];
        let ensemble = || vec![at_least(VOTERS, 2)];
        let groups = match self {
            Feature::Production => vec![production()],
            Feature::ShortTick => vec![ticks(20..=100), ordinary_latencies()],
            Feature::LongTick => vec![ticks(500..=TICK_MS_MAX)],
            Feature::Wan => vec![
                vec![Need::Unset("network.links"), at_least(WINDOW, 1 << 18)],
                ensemble(),
                large_flow_limits(),
            ],
            Feature::SlowFsync => vec![
                vec![at_least("disk.sync.base_us", 20_000)],
                large_flow_limits(),
            ],
            Feature::LargeValues => vec![
                vec![at_least(WINDOW, 10 << 10), Need::Unset("network.links")],
                clients(),
                production_sizes(|key| !UNRELATED_TO_LOAD.contains(&key)),
            ],
            Feature::BusyUplink => vec![
                vec![
                    within("peer_links.bytes_per_s", profile::UPLINK_BYTES_PER_S),
                    within(QUANTUM, 64..=4 << 10),
                    within(WINDOW, 2 << 10..=16 << 10),
                ],
                ensemble(),
                clients(),
                ordinary_latencies(),
                large_flow_limits(),
            ],
            Feature::Idle | Feature::Busy => vec![clients()],
            Feature::Bursts => vec![
                vec![
                    at_least("sizes.conn_requests_max", 100),
                    at_least("sizes.conn_bytes_max", 64 << 10),
                    at_least("sizes.budget_bytes", 4 << 20),
                    within(WINDOW, 2 << 10..=1 << 18),
                    Need::Unset("network.links"),
                ],
                clients(),
            ],
            Feature::LongFault | Feature::NameOutage | Feature::Restarts | Feature::Overload => {
                vec![faults(1_000)]
            }
            Feature::Calm => vec![faults(1_000), vec![Need::NoOperator]],
            Feature::EarlyFaults => vec![
                faults(1),
                vec![
                    exactly("phases.warmup_ms", 1),
                    exactly("start.epoch", 0),
                    exactly("start.counter", 0),
                ],
            ],
            Feature::LeaderDoesNotServe => {
                vec![ensemble(), vec![Need::NoOperator, Need::UnpinnedClients]]
            }
            Feature::SingleServer => vec![vec![
                exactly(VOTERS, 1),
                exactly("cluster.observers", 0),
                Need::NoOperator,
            ]],
            Feature::Stalls => vec![
                vec![
                    at_least("timing.sync_limit", 10),
                    at_least("timing.init_limit", 18),
                    within("sizes.proposals_max", 1..=4),
                ],
                ensemble(),
                faults(1_000),
                ordinary_latencies(),
            ],
            Feature::Costly => vec![
                vec![
                    within("sizes.step_work", 16 << 10..=64 << 10),
                    exactly("sizes.request_work_max", super::limits::REQUEST_WORK_MIN),
                    exactly("sizes.proposal_bytes_max", 32 << 10),
                    at_least("sizes.budget_bytes", 2 << 20),
                    at_least(WINDOW, 1 << 18),
                ],
                clients(),
            ],
            Feature::Pacing => vec![
                vec![
                    within("sizes.congested_event_bytes", 1..=512),
                    within("sizes.unpaced_event_bytes", 128..=1024),
                    within("sizes.step_work", 1 << 9..=1 << 12),
                ],
                clients(),
            ],
            Feature::FanOut => vec![
                vec![
                    within("sizes.event_bytes_max", 256 << 10..=1 << 20),
                    within("sizes.congested_event_bytes", 16 << 10..=64 << 10),
                    within("sizes.step_work", 1 << 9..=1 << 12),
                    within("sizes.conn_requests_max", 4..=32),
                    at_least("sizes.budget_bytes", 2 << 20),
                    within(WINDOW, 2 << 10..=4 << 10),
                ],
                clients(),
                ordinary_latencies(),
            ],
            Feature::Snapshots => vec![
                vec![
                    exactly("sizes.snapshot_every_txns", 1),
                    within("sizes.snapshot_chunk_bytes", 64..=128),
                    exactly("sizes.history_entries_max", 1),
                ],
                ensemble(),
                faults(1_000),
                ordinary_latencies(),
            ],
            Feature::DoubleFailover => {
                vec![vec![exactly(VOTERS, 3), Need::NoOperator], faults(20_000)]
            }
            Feature::Absence => vec![vec![exactly(VOTERS, 5), Need::NoOperator], faults(10_000)],
            Feature::ShortEpochs => vec![
                vec![
                    within("sizes.epoch_txns_max", 10..=80),
                    at_least("sizes.snapshot_chunk_bytes", 4 << 10),
                ],
                ordinary_latencies(),
            ],
            Feature::Lag => vec![ensemble(), faults(1_000)],
            // A standalone server has no quorum to lose, and cannot lose its log.
            Feature::ReadOnlyMode => vec![ensemble(), vec![Need::Client(WorkloadKind::ReadOnly)]],
            Feature::UnmountedLogs => vec![ensemble()],
            Feature::ReadErrors | Feature::WideCorruption => Vec::new(),
        };
        groups.concat()
    }
}

fn within(key: &str, range: RangeInclusive<u64>) -> Need {
    Need::Within(key.into(), range)
}

fn exactly(key: &str, value: u64) -> Need {
    within(key, value..=value)
}

fn at_least(key: &str, min: u64) -> Need {
    within(key, min..=u64::MAX)
}

/// The needs of a feature that changes the fault plan.
fn faults(phase_ms_min: u64) -> Vec<Need> {
    let phase = at_least(FAULT_PHASE, phase_ms_min);
    vec![Need::Unset("plan"), Need::Faults, phase]
}

/// A tick in this range, and a session timeout that a server with such a tick grants.
fn ticks(ms: RangeInclusive<u64>) -> Vec<Need> {
    let session_ms = TIMEOUT_TICKS_MIN * ms.start()..=TIMEOUT_TICKS_MAX * ms.end();
    vec![within(TICK, ms), within(SESSION, session_ms)]
}

/// The latencies of a LAN and of a fast disk.
fn ordinary_latencies() -> Vec<Need> {
    let mut needs = vec![Need::Unset("network.links")];
    for latency in [
        "network.peers",
        "network.clients",
        "disk.write",
        "disk.sync",
    ] {
        needs.push(within(&format!("{latency}.base_us"), 0..=4_000));
        needs.push(within(&format!("{latency}.spread_us"), 0..=8_000));
    }
    needs
}

/// The sizes whose values matter little for throughput.
const UNRELATED_TO_LOAD: [&str; 3] = ["snapshots_kept", "drain_limit", "expiry_check_ms"];

/// The limits that [`profile::raise_flow_limits`] raises.
fn large_flow_limits() -> Vec<Need> {
    const OF_STORAGE: [&str; 4] = [
        "segment_bytes",
        "snapshot_every_txns",
        "history_entries_max",
        "history_bytes_max",
    ];
    let mut needs =
        production_sizes(|key| !UNRELATED_TO_LOAD.contains(&key) && !OF_STORAGE.contains(&key));
    needs.push(at_least("sizes.segment_bytes", 1 << 18));
    needs
}

/// At least the production value of each selected size.
fn production_sizes(is_selected: fn(&str) -> bool) -> Vec<Need> {
    let selected = sizes_by_key()
        .into_iter()
        .filter(|(key, _)| is_selected(key));
    Vec::from_iter(selected.map(|(key, value)| at_least(&format!("sizes.{key}"), value)))
}

fn sizes_by_key() -> BTreeMap<String, u64> {
    serde_json::to_value(profile::production_sizes())
        .and_then(serde_json::from_value)
        .expect("every size is a number")
}

fn production() -> Vec<Need> {
    let defaults = profile::production().zab;
    let mut needs = vec![
        exactly(TICK, defaults.tick_ms),
        exactly("timing.init_limit", defaults.init_limit),
        exactly("timing.sync_limit", defaults.sync_limit),
        exactly("timing.finalize_wait_ms", defaults.finalize_wait_ms),
        exactly("timing.notify_wait_ms_min", defaults.redial_wait_ms.0),
        exactly("timing.notify_wait_ms_max", defaults.redial_wait_ms.1),
        within(SESSION, PRODUCTION_SESSION_MS),
        exactly(QUANTUM, PeerLinks::default().quantum_bytes),
    ];
    needs.extend(
        sizes_by_key()
            .into_iter()
            .map(|(key, value)| exactly(&format!("sizes.{key}"), value)),
    );
    needs
}
