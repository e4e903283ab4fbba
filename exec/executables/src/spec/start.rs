//! What a Compose file says about the first start of its services.

use gamekeeper_linux::kernel::Port;
use std::collections::BTreeSet;

/// How a run treats the time until its servers are up.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum FirstStart {
    /// The faults wait only for the set-up and for `ready`, as a system file declares them.
    Declared,
    /// The faults wait until every server is up, and the disks are then synced.
    Protected,
    /// The faults wait for nothing.
    WithFaults,
}

/// The rules for the first start of one machine.
#[derive(Clone, Default)]
pub struct StartRules {
    pub restart: RestartPolicy,
    /// The ports that the service or its image exposes.
    pub ports: BTreeSet<Port>,
    pub allowance: Allowance,
    /// Whether the machine is a server only because nothing says otherwise.
    pub may_be_job: bool,
}

/// The time that a health check allows for a start, in addition to the limit of the phase.
#[derive(Clone, Copy, Default)]
pub struct Allowance {
    /// `start_period`, which also applies after the faults.
    pub period_ms: u64,
    /// `start_period` plus `retries` times `interval`, after which `docker compose up` fails.
    pub total_ms: u64,
}

/// Docker's restart policies. `unless-stopped` equals `always`, because no user stops a service.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum RestartPolicy {
    #[default]
    No,
    OnFailure {
        restarts_max: Option<u64>,
    },
    Always,
}

impl RestartPolicy {
    /// True if a command that has been started `starts` times is restarted after this exit.
    pub fn restarts(self, has_failed: bool, starts: u64) -> bool {
        match self {
            RestartPolicy::No => false,
            RestartPolicy::OnFailure { restarts_max } => {
                has_failed && restarts_max.is_none_or(|max| starts <= max)
            }
            RestartPolicy::Always => true,
        }
    }
}
