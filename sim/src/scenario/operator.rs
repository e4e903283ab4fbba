//! The operator of a scenario: the settings in the servers' configuration files, and a plan of
//! actions.
//!
//! Actions name their servers relative to the membership at the time when they run, so a plan fits
//! every cluster, and the shrinker can remove any action.

use gamekeeper_runner::plan::Target;
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Operator {
    /// `reconfigEnabled`. If this is set, the operator changes the membership with `reconfig`
    /// requests. Otherwise the operator edits the configuration files.
    pub reconfig_enabled: bool,
    /// `standaloneEnabled`.
    pub standalone_enabled: bool,
    /// Servers can rewrite their files after a `reconfig`.
    pub files_writable: bool,
    /// Each server's file has `0.0.0.0` in the server's own line.
    pub wildcard: bool,
    /// The servers that start with the previous release, which supports only the first feature
    /// level. An upgrade needs an initial member among them, so that the ensemble starts at that level.
    pub previous_release: Vec<u16>,
    /// After the final reads a majority is lost permanently, and the operator runs
    /// `gamekeeper recover`.
    pub recover: bool,
    #[serde(default)]
    pub divergence: Divergence,
    /// After the final reads, an empty server takes over a voter's name and id while the old process
    /// keeps running.
    #[serde(default)]
    pub twin: bool,
    /// If this is not 0, one disk fills up after the faults, and the operator never adds space. The
    /// clients then continue for this long.
    #[serde(default)]
    pub full_disk_ms: u64,
    /// Actions run one at a time, in this order.
    pub plan: Vec<PlannedAction>,
}

/// The unsafe operation with which the operator makes the servers diverge at the end of a run.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, strum::IntoStaticStr,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case", prefix = "diverge-by-")]
pub enum Divergence {
    #[default]
    None,
    /// Restores earlier images of a majority's disks.
    Rollback,
    /// Replaces a majority's machines with earlier clones, which take over their host names.
    Clone,
}

impl Divergence {
    /// The name in output.
    pub fn kind(self) -> &'static str {
        self.into()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlannedAction {
    /// Earliest start, in milliseconds after the start of the fault phase.
    pub at_ms: u64,
    pub action: Action,
}

#[derive(
    Clone,
    Copy,
    PartialEq,
    Eq,
    Debug,
    Serialize,
    Deserialize,
    strum::IntoStaticStr,
    strum::VariantNames,
)]
#[serde(tag = "kind", rename_all = "kebab-case", deny_unknown_fields)]
#[strum(serialize_all = "kebab-case")]
pub enum Action {
    /// Adds voters: spares, or removed servers with their old data.
    Add {
        count: u16,
        /// Whether a follower misses the change, keeps its old file, and returns after a failover.
        #[serde(default)]
        absentee: bool,
    },
    /// Removes the target and `count - 1` other voters.
    Remove {
        target: Target,
        count: u16,
        /// The servers are stopped before the change.
        #[serde(default)]
        stop_first: bool,
    },
    /// Turns a voter into an observer, or an observer into a voter.
    ChangeRole { target: Target },
    /// Starts a removed server with its old data and file, while all members restart.
    StartRemoved {
        /// Starts every removed server instead of one.
        #[serde(default)]
        all: bool,
    },
    /// Gives a server a new host name, and edits the files one at a time.
    Move { target: Target },
    /// Moves a server, and gives its old address to a server of another deployment before the
    /// other members' files are edited.
    ReuseAddress {
        target: Target,
        /// Whether the other server starts with a copy of the moved server's disk instead of an
        /// empty disk.
        #[serde(default)]
        restored: bool,
    },
    /// Stops a server and removes its DNS record, as for a pending pod. Meanwhile a server of another
    /// deployment has its IP address, which the peers have cached.
    ReuseIp { target: Target, stranger: Stranger },
    /// Stops all members, gives each a new host name, and starts them.
    MoveAll {},
    /// Replaces a disk and keeps the file. Prefers a server whose stale file lists only itself.
    ReplaceDisk { target: Target },
    /// Replaces the disk of each voter in turn, as soon as the previous voter passes the probe.
    ReplaceAllDisks {
        probe: HealthProbe,
        /// The leader restarts in the middle of each admission, so the new incarnation may be elected.
        #[serde(default)]
        failover: bool,
    },
    /// Starts a server several times without its `server.N` lines, and then corrects the file.
    Standalone {
        target: Target,
        starts: u16,
        /// The disk is replaced first.
        #[serde(default)]
        wipe: bool,
    },
    /// Restores copies of all disks as a second ensemble with its own files, on the same network.
    RestoreCopy {},
    /// Pauses a minority during an election. Later corrupts the leader's log and crashes the other
    /// voters, so that the corrupt server is the only peer that the paused servers can reach.
    CorruptCandidate {},
    /// Asks the leader to transfer the leadership to the target, which may be unfit to lead.
    Transfer { target: Target },
    /// Leaves little free space on the target's disk, or on all disks, and later restores it.
    LowDisk {
        target: Target,
        #[serde(default)]
        all: bool,
    },
    /// Installs the current release on this many members, in a rolling restart.
    Upgrade { count: u16 },
    /// Installs the previous release on this many members, in a rolling restart. It is skipped once
    /// the operator has tried to raise the feature level, or if the ensemble started at a higher one.
    Rollback { count: u16 },
    /// Asks the leader to raise the feature level, whether or not the upgrade is complete. Then
    /// upgrades the remaining machines, and asks again.
    RaiseLevel {
        /// By mistake, this many members are rolled back soon after the first request.
        #[serde(default)]
        rollbacks: u16,
    },
}

/// A server of another deployment that has a member's server id. It resolves none of the members' names.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Stranger {
    /// It is empty, and its file has the members' names and a wildcard line.
    SameNames,
    /// It is empty, and its file lists only itself, under a name of its own.
    Lone,
    /// It has a copy of the member's disk, and a file with other names.
    Restored,
}

impl Stranger {
    pub const ALL: [Stranger; 3] = [Stranger::SameNames, Stranger::Lone, Stranger::Restored];
}

/// What a rollout waits for before it continues with the next server.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum HealthProbe {
    /// The client port is open, so `ruok` and a TCP probe succeed.
    Port,
    /// `srvr` reports a `Mode`, as `zkServer.sh status` requires.
    Srvr,
    /// `/readyz` succeeds.
    Readyz,
}

impl HealthProbe {
    /// The probes that a voter passes only with its vote, whatever the faults.
    pub const STRICT: [HealthProbe; 2] = [HealthProbe::Srvr, HealthProbe::Readyz];
}

impl Action {
    /// The name in files and output.
    pub fn kind(&self) -> &'static str {
        self.into()
    }

    /// True if the action makes a leader create a configuration entry.
    pub(super) fn reconfigures(&self) -> bool {
        matches!(
            self,
            Action::Add { .. }
                | Action::Remove { .. }
                | Action::ChangeRole { .. }
                | Action::ReplaceDisk { .. }
                | Action::ReplaceAllDisks { .. }
                | Action::RaiseLevel { .. }
        )
    }

    pub fn target(&self) -> Option<Target> {
        match *self {
            Action::Remove { target, .. }
            | Action::ChangeRole { target }
            | Action::Move { target }
            | Action::ReuseAddress { target, .. }
            | Action::ReuseIp { target, .. }
            | Action::ReplaceDisk { target }
            | Action::Transfer { target }
            | Action::LowDisk { target, .. }
            | Action::Standalone { target, .. } => Some(target),
            _ => None,
        }
    }
}

impl Operator {
    /// True if the run ends with an operation for which every disk needs free space.
    pub(super) fn has_final_operation(&self) -> bool {
        self.recover || self.twin || self.divergence != Divergence::None
    }
}

impl fmt::Display for Operator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "zoo.cfg    reconfigEnabled={} standaloneEnabled={} writable={} wildcard={}",
            self.reconfig_enabled, self.standalone_enabled, self.files_writable, self.wildcard
        )?;
        let describe = |p: &PlannedAction| format!("{} at {} ms", p.action.kind(), p.at_ms);
        let mut actions: Vec<String> = self.plan.iter().map(describe).collect();
        actions.extend(self.recover.then(|| "recover at the end".into()));
        if self.divergence != Divergence::None {
            actions.push(format!("{} at the end", self.divergence.kind()));
        }
        actions.extend(self.twin.then(|| "twin at the end".into()));
        actions.extend((self.full_disk_ms > 0).then(|| "leave-disk-full at the end".into()));
        if actions.is_empty() {
            return Ok(());
        }

        writeln!(f, "operator   {}", actions.join(", "))
    }
}
