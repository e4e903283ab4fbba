//! The specification of a workload, as plain data.

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

/// What the clients of a workload do; `kinds` has a file for each.
#[derive(
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Debug,
    Serialize,
    Deserialize,
    IntoStaticStr,
    strum::VariantArray,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum WorkloadKind {
    /// All operations on a small shared tree, pipelined.
    Mix,
    /// Compare-and-set on one znode.
    Register,
    /// A lock of ephemeral sequential nodes.
    Lock,
    /// Short sessions with ephemeral nodes.
    Sessions,
    /// One-shot watches of all kinds.
    Watches,
    /// Transactions of several operations, some of which fail.
    Multi,
    /// Digest identities and protected nodes.
    Acls,
    /// The whole protocol, with weights and timing that depend on the seed. Gamekeeper only.
    Swarm,
    /// Long pipelines of reads between two writes.
    Bursts,
    /// Recursive watchers of a subtree that changes in bulk.
    Caches,
    /// Sets up watches, an ephemeral node and credentials, stays idle, and then verifies them.
    Standby,
    /// Changes the nodes that standbys watch. Gamekeeper only.
    Changes,
    /// Only reads.
    Reader,
    /// Only reads, each after a `sync`.
    SyncReader,
    /// A client that also accepts servers in read-only mode. It is not recorded in the history.
    ReadOnly,
    /// Logins with DIGEST-MD5, which are not recorded in the history. The servers must know
    /// [`SASL_USERS`](crate::SASL_USERS).
    Logins,
    /// `reconfig` requests from one client. Gamekeeper only.
    Members,
    /// Nodes that only one client uses, with quotas. Gamekeeper only, because other servers do not
    /// enforce quotas by default.
    Private,
    /// Malformed, oversized and forbidden requests. Gamekeeper only, and not recorded in the
    /// history.
    Hostile,
    /// Searches for the most expensive request. Gamekeeper only, and not recorded in the history.
    Costly,
    /// Reads long pipelines slowly through a proxy, and pings. Not recorded in the history.
    Slow,
}

impl WorkloadKind {
    /// The workloads that can run against any ZooKeeper implementation.
    pub const RECORDED: [WorkloadKind; 7] = [
        WorkloadKind::Mix,
        WorkloadKind::Register,
        WorkloadKind::Lock,
        WorkloadKind::Sessions,
        WorkloadKind::Watches,
        WorkloadKind::Multi,
        WorkloadKind::Acls,
    ];

    /// True if the history has the requests and sessions of these clients. Most of the others
    /// misbehave on purpose.
    pub fn is_recorded(self) -> bool {
        use WorkloadKind::*;
        !matches!(self, ReadOnly | Logins | Hostile | Costly | Slow)
    }

    /// True if these clients keep writing after they have set up their znodes.
    pub fn writes(self) -> bool {
        use WorkloadKind::*;
        !matches!(self, Reader | SyncReader | ReadOnly | Members)
    }

    /// The name in scenario files.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// One workload of a run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WorkloadSpec {
    pub kind: WorkloadKind,
    pub clients: u32,
    /// Maximum number of operations per client; 0 means until the client is stopped.
    pub ops_max: u64,
    /// Shortest pause of a client between two steps.
    pub think_ms_min: u32,
    /// Longest pause of a client between two steps.
    pub think_ms_max: u32,
    /// Longest value written. A value may exceed this to hold the label that makes it unique.
    pub value_bytes_max: u32,
    /// How many keys the clients share.
    pub keys: u32,
    /// Maximum number of requests in flight per client.
    pub pipeline: u32,
    /// The session timeout to request.
    pub timeout_ms: u32,
    /// The probability, in permille, that a client moves its session to another server before a
    /// step.
    pub roam_permille: u32,
    /// The longest pause of a client after it has tried every server.
    pub backoff_ms_max: u32,
    /// The share of the sessions that request between a quarter and one and a half times the usual
    /// timeout, in percent.
    pub varied_timeout_percent: u32,
    /// The size of the buffer in which the proxy of a `slow` client holds responses.
    pub proxy_bytes: u32,
    /// How much a second connection from a `slow` client's address sends without reading.
    pub neighbour_bytes: u32,
}

impl WorkloadSpec {
    /// A workload in which each client performs about ten operations per second.
    pub fn moderate(kind: WorkloadKind) -> WorkloadSpec {
        WorkloadSpec {
            kind,
            clients: 3,
            ops_max: 0,
            think_ms_min: 20,
            think_ms_max: 300,
            value_bytes_max: 64,
            keys: 4,
            pipeline: 4,
            timeout_ms: 6000,
            roam_permille: 0,
            backoff_ms_max: 500,
            varied_timeout_percent: 20,
            proxy_bytes: 0,
            neighbour_bytes: 0,
        }
    }

    /// # Errors
    ///
    /// A one-line message that names the invalid field.
    pub fn check(&self) -> Result<(), String> {
        let wrong = |what: &str| Err(format!("workload {:?}: {what}", self.kind));
        if self.clients == 0 || self.clients > CLIENTS_MAX {
            return wrong("clients must be 1 to 1000");
        }
        if self.keys == 0 || self.keys > KEYS_MAX {
            return wrong("keys must be 1 to 10000");
        }
        if self.pipeline == 0 || self.pipeline > PIPELINE_MAX {
            return wrong("pipeline must be 1 to 512");
        }
        if self.think_ms_min > self.think_ms_max {
            return wrong("think_ms_min must not exceed think_ms_max");
        }
        if self.think_ms_max == 0 {
            return wrong("think_ms_max must not be 0");
        }
        if self.value_bytes_max > VALUE_BYTES_MAX {
            return wrong("value_bytes_max must not exceed 1000000");
        }
        if self.timeout_ms == 0 {
            return wrong("timeout_ms must not be 0");
        }
        if self.roam_permille > 1000 {
            return wrong("roam_permille must not exceed 1000");
        }
        Ok(())
    }
}

pub const CLIENTS_MAX: u32 = 1000;
pub const KEYS_MAX: u32 = 10_000;
/// The maximum pipeline depth, which is below the client's limit of outstanding requests.
pub const PIPELINE_MAX: u32 = 512;
/// The maximum value size. A value must fit into a frame together with its path and header.
pub const VALUE_BYTES_MAX: u32 = 1_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moderate_specs_are_valid_and_errors_name_the_field() {
        for kind in WorkloadKind::RECORDED {
            WorkloadSpec::moderate(kind).check().expect("valid");
        }
        let absurd = WorkloadSpec {
            keys: 0,
            ..WorkloadSpec::moderate(WorkloadKind::Mix)
        };
        assert!(absurd.check().unwrap_err().contains("keys"));
    }
}
