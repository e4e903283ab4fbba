//! What a server reports to health probes: the `Mode` of `srvr`, and the readiness of `/readyz`.
//!
//! A rollout destroys the next disk as soon as a probe passes, so these predicates affect whether the
//! ensemble keeps its quorum. The admin server and the simulator both call them.

use super::Server;
use crate::base::event::Role;
use crate::base::{Mono, Now, Problem};
use crate::replication::zab::Zab;

/// The maximum time after startup, in ms, during which a follower reports that it is not ready
/// because a voter has not connected to it yet. Without the delay, a rolling restart that changes
/// IP addresses could leave a majority whose members cannot reach each other.
const DNS_CACHE_MS_MAX: u64 = 90_000;

/// A server's role in ZooKeeper's terms.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mode {
    Standalone,
    Leader,
    Follower,
    Observer,
    ReadOnly,
}

impl Mode {
    /// The name that `srvr` prints.
    pub fn name(self) -> &'static str {
        match self {
            Mode::Standalone => "standalone",
            Mode::Leader => "leader",
            Mode::Follower => "follower",
            Mode::Observer => "observer",
            Mode::ReadOnly => "read-only",
        }
    }
}

impl Server {
    /// True if this server serves clients, possibly in read-only mode.
    pub fn is_serving(&self) -> bool {
        self.role().serves() || self.clients().is_read_only()
    }

    /// The role that monitoring shows. A server that suspects its leader or its quorum counts as
    /// looking, because an ensemble would otherwise appear to have two leaders.
    pub fn reported_role(&self) -> Role {
        if self.zab().is_some_and(Zab::is_suspecting) {
            Role::Looking
        } else {
            self.role()
        }
    }

    /// True if ZooKeeper would run in standalone mode: this server is the only member, and either has
    /// no `server.N` line or `standaloneEnabled` is set.
    pub fn is_standalone(&self) -> bool {
        let roles = self.roles();
        let is_enabled = self.config.service.members.voters_min > 1;
        roles.voters.len() + roles.observers.len() == 1
            && (is_enabled || self.members().0.is_empty())
    }

    /// True if [`Server::roles`] lists this server as a participant, whether admitted or not.
    pub fn is_participant(&self) -> bool {
        self.roles().voters.contains(&self.config.zab.me)
    }

    /// True if this server is a participant, and does not know that its admission is committed.
    ///
    /// A new server that has caught up is an observer until the ensemble lists it. It must pass its
    /// probes, because the operator waits for them before the reconfiguration.
    pub fn awaits_admission(&self) -> bool {
        match self.role() {
            Role::Following { .. } => false,
            Role::Observing { .. } => self.is_participant(),
            // A new incarnation can win an election under the joint configuration of its admission.
            Role::Leading { .. }
            | Role::Recovering
            | Role::Looking
            | Role::Electing { .. }
            | Role::Halted => self.zab().is_some_and(Zab::may_need_admission),
        }
    }

    /// The `Mode` of `srvr`; `None` while this server does not serve clients, suspects that it has no
    /// quorum, or awaits admission.
    pub fn mode(&self) -> Option<Mode> {
        let mode = match self.reported_role() {
            Role::Leading { .. } if self.is_standalone() => Mode::Standalone,
            Role::Leading { .. } => Mode::Leader,
            Role::Following { .. } => Mode::Follower,
            Role::Observing { .. } => Mode::Observer,
            _ if self.clients().is_read_only() => Mode::ReadOnly,
            Role::Recovering | Role::Looking | Role::Electing { .. } | Role::Halted => return None,
        };
        (!self.awaits_admission()).then_some(mode)
    }

    /// Checks readiness. In a rolling restart, the next server may be restarted once this one is ready.
    ///
    /// # Errors
    ///
    /// Why this server is not ready. A server without a quorum keeps its role for a while, but
    /// it is not ready, because its clients get no responses.
    pub fn readiness(&self, now: Now) -> Result<(), String> {
        let zab = if self.role().serves() {
            self.zab()
        } else {
            None
        };
        let is_fatal = |problem: &Problem| {
            zab.is_none()
                || matches!(
                    problem,
                    Problem::Removed | Problem::Rejoining | Problem::AwaitsAdmission
                )
        };
        let why = if self.statistics.disk_full {
            "the disk is full: this server is waiting for free space"
        } else if self.role() == Role::Recovering {
            "this server is loading its data"
        } else if let Some(problem) = self.problems(now).into_iter().find(is_fatal) {
            return Err(problem.to_string());
        } else if !zab.is_some_and(|zab| zab.has_quorum_contact(now))
            || self.clients().rejects_handshakes()
        {
            "this server is not in contact with a quorum"
        } else if self.awaits_admission() {
            "this server serves clients, but cannot vote until the leader admits its new incarnation"
        } else if self.mode() == Some(Mode::Follower)
            && now.mono < Mono(0).plus_ms(DNS_CACHE_MS_MAX)
            && let Some(voter) = zab.and_then(|zab| zab.one_way_voters().next())
        {
            return Err(format!(
                "server {voter} has not connected to this server yet: its DNS cache may have an old address"
            ));
        } else {
            return Ok(());
        };
        Err(why.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{DiskDone, DiskError, DiskOp, DiskRequest, DiskValue, Input, ServerId};
    use crate::members::Members;
    use crate::server::{Machine, Outbox, Output, ServerConfig};

    #[test]
    fn server_with_a_full_disk_is_not_ready_and_reports_why() {
        let members = Members::default();
        let mut server = Server::new(ServerConfig::new(ServerId(1), members, 1000, 1));
        let now = Now::default();
        let mut out = Outbox::new();
        server.start(now, &mut out);
        while let Some(output) = out.pop() {
            if let Output::Disk(DiskRequest { token, op, .. }) = output {
                let result = match op {
                    DiskOp::List => Ok(DiskValue::Listing(Vec::new())),
                    _ => Err(DiskError::NoSpace),
                };
                server.step(now, Input::Disk(DiskDone { token, result }), &mut out);
            }
        }
        let why = server.readiness(now).expect_err("it cannot write");
        assert!(why.contains("the disk is full"), "{why}");
    }
}
