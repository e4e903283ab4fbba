//! What a scenario for executables has in addition to the parts that every simulator shares.

use crate::run::sites::SiteFault;
use crate::spec::faults::Theme;
use crate::spec::start_time::StartTime;
use crate::spec::system::SystemSpec;
use gamekeeper_linux::disk::DiskModel;
use gamekeeper_linux::schedule::Schedule;
use gamekeeper_runner::SystemParams;
use gamekeeper_runner::plan::{CrashPoint, Direction, Fault, KillMode, Target};
use gamekeeper_runner::scenario::{MS_MAX, Scenario};
use gamekeeper_world::random::fork;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// The timeouts that the generated faults assume. They are typical of replicated systems.
const STEP_DOWN_MS: u64 = 2_000;
pub(super) const ELECTION_TIMEOUT_MS: u64 = 1_000;

/// The part of a scenario that is specific to executables.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Settings {
    pub disk_model: DiskModel,
    /// The maximum time by which a sleep or a timeout of a system call is late.
    #[serde(default)]
    pub timer_slack_us: u32,
    /// Whether pauses interrupt system calls as `SIGSTOP` does. A paused virtual machine does not.
    pub pauses_interrupt: bool,
    /// Whether TCP doubles its wait after each lost retransmission, as on Linux.
    pub tcp_backoff: bool,
    /// The Unix time at the start, in seconds, if it comes from the calendar or the command line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_time: Option<u32>,
    /// Has no effect if the scenario has a plan.
    #[serde(default)]
    pub theme: Theme,
    /// The value of each key in the system file's `[settings]`.
    #[serde(
        default,
        rename = "settings",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    pub values: BTreeMap<String, serde_json::Value>,
    /// Faults at exact calls, instead of a plan.
    #[serde(default)]
    pub site_faults: Vec<SiteFault>,
    /// For how long after the fault phase these faults may last, because each waits for a recovery.
    #[serde(default)]
    pub overtime_ms: u32,
    /// A last fault, which follows the recovery and lasts until a majority of the voters has answered.
    pub minority_outage: MinorityOutage,
    /// Set if the system file has a `[test]`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<Schedule>,
}

/// How a minority of the voters becomes unavailable.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, strum::Display, strum::VariantArray,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum MinorityOutage {
    None,
    Crash,
    PowerCut,
    Pause,
    Isolate,
}

impl MinorityOutage {
    pub fn is_planned(self) -> bool {
        self != MinorityOutage::None
    }

    /// The fault for one server of the minority.
    pub fn fault(self, target: Target) -> Option<Fault> {
        let kill = |mode| Fault::Kill { target, mode };
        Some(match self {
            MinorityOutage::None => return None,
            MinorityOutage::Crash => kill(KillMode::Crash),
            MinorityOutage::PowerCut => kill(KillMode::PowerLoss),
            MinorityOutage::Pause => Fault::Pause { target },
            MinorityOutage::Isolate => Fault::Isolate {
                target,
                direction: Direction::Both,
            },
        })
    }
}

impl Settings {
    /// The Unix time at the start, in seconds. `None` stands for the default date.
    pub fn start_time_in(&self, spec: &SystemSpec) -> Option<u32> {
        self.start_time.or(spec.start_time.map(StartTime::seconds))
    }

    /// The chosen settings, each as `name = value`.
    pub fn assignments(&self) -> impl Iterator<Item = String> {
        self.values
            .iter()
            .map(|(name, value)| format!("{name} = {value}"))
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(schedule) = &self.schedule {
            return writeln!(f, "schedule   {schedule}");
        }
        if self.site_faults.is_empty() {
            writeln!(f, "theme      {}", self.theme)?;
        }
        for fault in &self.site_faults {
            writeln!(f, "site fault {fault}")?;
        }
        if self.minority_outage.is_planned() {
            let manner = self.minority_outage;
            writeln!(f, "outage     of a minority, after the recovery: {manner}")?;
        }
        writeln!(f, "timeouts   up to {} µs late", self.timer_slack_us)?;
        if self.tcp_backoff {
            writeln!(f, "tcp        retransmissions back off")?;
        }
        if self.pauses_interrupt {
            writeln!(f, "pauses     interrupt system calls")?;
        }
        for assignment in self.assignments() {
            writeln!(f, "setting    {assignment}")?;
        }
        writeln!(f, "disk model {}", self.disk_model)
    }
}

/// Leaves time for two slow recoveries between site faults.
pub fn allow_overtime(scenario: &mut Scenario<Settings>) {
    const RESTART_MS: u64 = 10_000;
    let recovery_ms = scenario.phases.recovery_ms.min(MS_MAX);
    scenario.settings.overtime_ms = 2 * (RESTART_MS + recovery_ms) as u32;
}

/// True if the plan has time for an outage to which the promise of `voters` applies.
pub fn may_plan_long_outage(scenario: &Scenario<Settings>, spec: &SystemSpec) -> bool {
    !spec.voters.is_empty()
        && !scenario.plan.is_empty()
        && scenario.phases.faults_ms >= spec.phases.recovery_limit_ms
}

/// The time from the start of the warm-up after which there is no fault but a [`MinorityOutage`].
pub fn faults_end_ms(scenario: &Scenario<Settings>) -> u64 {
    scenario.phases.warmup_ms + scenario.phases.faults_ms + u64::from(scenario.settings.overtime_ms)
}

pub fn params(scenario: &Scenario<Settings>) -> SystemParams {
    SystemParams {
        tolerated: scenario.cluster.tolerated(),
        restart_ms: fork(scenario.seed, "restart").log_range(20, 1_500),
        step_down_ms: STEP_DOWN_MS,
        election_timeout_ms: ELECTION_TIMEOUT_MS,
        loses_power_often: true,
        crash_points: &[
            CrashPoint::AfterUnsyncedMessage,
            CrashPoint::AmongDiskOperations,
            CrashPoint::DuringSync,
            CrashPoint::RareDiskOperations,
            CrashPoint::DuringStall,
        ],
    }
}

/// Removes every fault from a scenario.
pub fn clear_faults(scenario: &mut Scenario<Settings>) {
    scenario.plan.clear();
    scenario.settings.site_faults.clear();
    scenario.settings.minority_outage = MinorityOutage::None;
}
