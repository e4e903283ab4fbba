//! The table of servers: each with its disk and its latest process.

use super::closes::Closes;
use super::committed_log::CommittedLog;
use super::disk::DiskHistory;
use super::observation::{Fact, Observation};
use super::process::Process;
use super::rollout::FirstDials;
use crate::setup::deployment::Deployment;
use gamekeeper_core::base::event::{Notice, Role};
use gamekeeper_core::base::{Epoch, Event, Limit, Offender, ServerId};
use gamekeeper_core::server::Output;
use gamekeeper_reports::rundir::Evidence;
use gamekeeper_reports::rundir::normalize;
use std::fmt;
use std::ops::{Index, IndexMut};

pub struct Servers {
    /// Indexed by the server id, from 1.
    all: Vec<ServerModel>,
    /// How often a running server has stopped serving.
    pub role_losses: u64,
}

pub struct ServerModel {
    pub id: ServerId,
    pub process: Process,
    pub disk: DiskHistory,
    pub closes: Closes,
    /// Some process has served clients since the disk was last replaced.
    pub has_served: bool,
    /// The number of snapshots received from leaders.
    pub snapshots_installed: u64,
    /// The reason for the latest halt, if the server has not served clients since, and has the same disk.
    halted: Option<String>,
}

impl Servers {
    pub(super) fn new(count: usize) -> Servers {
        Servers {
            all: (1..)
                .map(ServerId)
                .map(ServerModel::new)
                .take(count)
                .collect(),
            role_losses: 0,
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = &ServerModel> {
        self.all.iter()
    }

    pub(super) fn tick(&mut self, now_ns: u64, log: &CommittedLog) {
        for server in &mut self.all {
            server.closes.tick(now_ns, &server.process, log);
        }
    }

    /// The running leader with the latest epoch, and that epoch.
    pub fn leadership(&self) -> Option<(ServerId, Epoch)> {
        self.iter()
            .filter_map(|server| Some((server.id, server.led_epoch()?)))
            .max_by_key(|(_, epoch)| *epoch)
    }

    pub fn leader(&self) -> Option<ServerId> {
        self.leadership().map(|(leader, _)| leader)
    }

    /// Applies a fact about one process.
    #[inline(always)]
    pub(super) fn apply(
        &mut self,
        seen: &Observation<'_>,
        deployment: &Deployment,
        log: &CommittedLog,
        is_in_other_ensemble: bool,
    ) {
        let by = seen.by();
        let server = &mut self[by.server];
        server.process.apply(seen);
        server.disk.apply(seen, &server.process.io);
        server.closes.apply(seen, &server.process);
        match seen.fact {
            Fact::Started(setup) => {
                let replacement = deployment
                    .replacement
                    .filter(|replacement| replacement.server == by.server);
                server.process = Process::new(
                    by.process,
                    setup.clone(),
                    replacement.map(|replacement| replacement.probe),
                );
                if replacement.is_some() {
                    let serving = self.iter().filter(|peer| peer.serves()).map(|peer| peer.id);
                    let sync_limit_ms = setup.config.zab.sync_limit_ms();
                    self[by.server].process.first_dials =
                        FirstDials::new(serving.collect(), sync_limit_ms);
                }
            }
            Fact::Exited | Fact::Killed => {
                for peer in &mut self.all {
                    peer.process.first_dials.abandon(by.server);
                }
            }
            Fact::Sent { link, message, .. } => {
                if let Some(peer) = server.process.links.recent_peer(link) {
                    let applied = self[peer].process.reported.applied;
                    self[by.server].process.sync.send(peer, applied, message);
                }
            }
            Fact::Event(Event::Halted { reason, .. }) => server.halted = Some(reason.clone()),
            // Elections and commits of another ensemble are not progress for the clients.
            _ if is_in_other_ensemble => {}
            Fact::Event(event) => {
                let served = server.serves();
                server.report(by.at_ns, event);
                if served && !server.serves() {
                    self.role_losses += 1;
                }
            }
            Fact::Output(_, output) => {
                if let Some(learner) = dropped_learner(output) {
                    let backlog = log.bytes_after(server.process.sync.last_sent_to(learner));
                    let bytes_max = server.process.config().zab.limits.sync_backlog_bytes;
                    if backlog > Some(bytes_max) {
                        let sync = &mut self[learner].process.sync;
                        sync.overloads += 1;
                        sync.overloaded_ns = Some(by.at_ns);
                    }
                }
            }
            _ => {}
        }
    }
}

/// The learner that a leader disconnects for its backlog with this output.
pub fn dropped_learner(output: &Output) -> Option<ServerId> {
    match output {
        Output::Event(Event::Notice(Notice::LimitExceeded(
            Limit::LearnerBacklog,
            Offender::Peer(learner),
        ))) => Some(*learner),
        _ => None,
    }
}

impl Index<ServerId> for Servers {
    type Output = ServerModel;

    #[inline]
    fn index(&self, server: ServerId) -> &ServerModel {
        &self.all[usize::from(server.0) - 1]
    }
}

impl IndexMut<ServerId> for Servers {
    #[inline]
    fn index_mut(&mut self, server: ServerId) -> &mut ServerModel {
        &mut self.all[usize::from(server.0) - 1]
    }
}

impl ServerModel {
    fn new(id: ServerId) -> ServerModel {
        ServerModel {
            id,
            process: Process::default(),
            disk: DiskHistory::default(),
            closes: Closes::default(),
            has_served: false,
            snapshots_installed: 0,
            halted: None,
        }
    }

    /// `None` if the server is not running.
    pub fn role(&self) -> Option<Role> {
        self.process.reported.role
    }

    pub fn serves(&self) -> bool {
        self.role().is_some_and(Role::serves)
    }

    /// The leader and the epoch in which the server serves.
    pub fn leadership(&self) -> Option<(ServerId, Epoch)> {
        match self.role()? {
            Role::Leading { epoch } => Some((self.id, epoch)),
            Role::Following { leader, epoch } | Role::Observing { leader, epoch } => {
                Some((leader, epoch))
            }
            _ => None,
        }
    }

    pub fn led_epoch(&self) -> Option<Epoch> {
        match self.role()? {
            Role::Leading { epoch } => Some(epoch),
            _ => None,
        }
    }

    /// Forgets what concerns only the disk that has been replaced.
    pub(super) fn replace_disk(&mut self) {
        self.disk.was_damaged = false;
        self.has_served = false;
        self.halted = None;
    }

    /// Describes the server as a line of a report.
    pub fn status(&self) -> Evidence {
        Evidence {
            cause: self.halted.as_deref().map(normalize),
            ..format!("server {} (start {}): {self}", self.id, self.process.number).into()
        }
    }

    fn report(&mut self, at_ns: u64, event: &Event) {
        let leads =
            self.led_epoch().is_some() || self.role() == Some(Role::Electing { leader: self.id });
        let reported = &mut self.process.reported;
        match *event {
            Event::Role(role) => {
                if leads {
                    reported.led_ns = Some(at_ns);
                }
                reported.role = Some(role);
                if let Role::Electing { leader } = role {
                    reported.chosen = Some(leader);
                    reported.elections += 1;
                }
                if role.serves() {
                    self.halted = None;
                    self.has_served = true;
                }
            }
            Event::Recovered { snapshot, .. } => {
                reported.applied = Some(snapshot);
                reported.digest = None;
            }
            Event::Applied { zxid, digest } | Event::SnapshotInstalled { zxid, digest } => {
                reported.applied = Some(zxid);
                reported.digest = Some(digest);
                self.snapshots_installed +=
                    u64::from(matches!(event, Event::SnapshotInstalled { .. }));
            }
            Event::Configuration(ref last) => {
                reported.configuration = Some(last.clone());
                reported.configured_ns = at_ns;
            }
            Event::Notice(Notice::DigestMismatch(_)) => reported.has_logged_mismatch = true,
            _ => {}
        }
    }
}

impl fmt::Display for ServerModel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.role() {
            None => write!(f, "not running"),
            Some(Role::Recovering) => write!(f, "recovering"),
            Some(Role::Looking) => write!(f, "looking for a leader"),
            Some(Role::Electing { leader }) => {
                write!(
                    f,
                    "in discovery or synchronisation (leader: server {leader})"
                )
            }
            Some(Role::Leading { epoch }) => write!(f, "leading epoch {epoch}"),
            Some(Role::Following { leader, epoch }) => {
                write!(f, "following server {leader} in epoch {epoch}")
            }
            Some(Role::Observing { leader, epoch }) => {
                write!(f, "observing server {leader} in epoch {epoch}")
            }
            Some(Role::Halted) => write!(f, "halted"),
        }?;
        if let Some(zxid) = self.process.reported.applied {
            write!(f, ", last applied zxid {zxid}")?;
        }
        match &self.halted {
            Some(reason) => write!(f, "; halted before: {reason}"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gamekeeper_core::base::Zxid;

    #[test]
    fn status_is_a_plain_sentence() {
        let mut server = ServerModel::new(ServerId(1));
        assert_eq!(server.to_string(), "not running");
        server.report(0, &Event::Role(Role::Looking));
        server.report(
            0,
            &Event::Applied {
                zxid: Zxid::ZERO,
                digest: 0,
            },
        );
        assert_eq!(
            server.to_string(),
            "looking for a leader, last applied zxid 0x0"
        );
    }
}
