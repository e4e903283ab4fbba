//! Decides which process is a peer.
//!
//! **A member is the process that its name resolves to now, and every link to its server id serves
//! that process.** The evidence is the election link that this server has dialled:
//!
//! * The process that responds on it is trusted, and any other with that id is a duplicate.
//! * While the id is disputed, a fresh answer decides whether that link still leads to the name
//!   ([`Recheck`](super::recheck::Recheck)). A lookup that fails decides nothing.
//! * Without such a link, a process that has dialled in is trusted once a dial has failed, because the
//!   member may have moved. A known duplicate is not, and neither is any process with the data of a
//!   member that has been cloned.
//!
//! A name or an IP address can lead to a server of another deployment. Two processes whose lists of
//! server addresses have no entry in common therefore ignore each other until each has responded at
//! an address that the other lists.

use super::link::{Link, Standing};
use crate::base::{Addresses, EnsembleId, LinkId, Mono, ProcessId, ReplicaId, ServerId};
use crate::replication::zab::config::ZabConfig;
use crate::replication::zab::messages::status::Status;
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;

/// How many duplicate processes are remembered.
const DUPLICATES_MAX: usize = 64;

/// What this server's own files say about the ensemble to which it belongs.
#[derive(Clone, Debug)]
pub struct OwnEnsemble {
    /// `None` while this server is empty.
    pub id: Option<EnsembleId>,
    /// The addresses from `zoo.cfg` and from the configuration in the log.
    pub addresses: Addresses,
    /// The deployment to which `zoo.cfg` is known to belong.
    pub deployment: Option<ProcessId>,
    /// True if this server's own line has a wildcard address, so that all `addresses` may be outdated.
    pub has_wildcard_line: bool,
}

/// The process that last responded at one of a peer's addresses.
#[derive(Clone, Copy, Debug)]
pub(super) struct Listed {
    pub process: ProcessId,
    pub replica: ReplicaId,
    pub ip: Option<IpAddr>,
}

/// What follows from comparing an inbound process with the one that this server has dialled.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Comparison {
    Keep,
    /// The peer may have restarted, and the dialled link may be dead.
    Redial,
    /// The inbound process has just been superseded.
    Reject,
}

#[derive(Clone, Debug)]
pub(super) struct Trust {
    process: ProcessId,
    /// How long this server may take to verify an inbound process by dialling the peer's address,
    /// in ms. After that time, the process is trusted without verification.
    verify_ms: u64,
    ensemble: OwnEnsemble,
    /// Known duplicates: processes that used a peer's server id while another process responded at
    /// that peer's address. A duplicate is trusted again only once it responds at that address.
    duplicates: VecDeque<ProcessId>,
    /// The members of which a clone has been seen alive. A clone that restarts, at any address, while the
    /// member is unreachable would otherwise cast the member's vote.
    cloned: VecDeque<ReplicaId>,
    /// For each server, the last time that a link was closed because the two ends had no address in
    /// common.
    unrecognised: BTreeMap<ServerId, Mono>,
}

impl Trust {
    pub fn new(config: &ZabConfig) -> Trust {
        Trust {
            process: config.process,
            verify_ms: config.leader_timeout_ms(),
            ensemble: OwnEnsemble {
                id: None,
                addresses: Addresses::new(),
                deployment: None,
                has_wildcard_line: false,
            },
            duplicates: VecDeque::new(),
            cloned: VecDeque::new(),
            unrecognised: BTreeMap::new(),
        }
    }

    pub fn configure(&mut self, ensemble: OwnEnsemble) {
        self.ensemble = ensemble;
    }

    pub fn is_empty(&self) -> bool {
        self.ensemble.id.is_none()
    }

    pub fn addresses(&self) -> &Addresses {
        &self.ensemble.addresses
    }

    // --- other deployments ----------------------------------------------------------------------

    pub fn is_other_ensemble(&self, status: &Status) -> bool {
        status.is_outside_of(self.ensemble.id)
    }

    /// True if, for at least one server id, the sender reports an address that this server's file
    /// or log also lists for that id. The relation is symmetric.
    pub fn shares_address(&self, status: &Status) -> bool {
        status.addresses.iter().any(|(server, theirs)| {
            let ours = self.addresses().get(server);
            ours.is_some_and(|ours| theirs.iter().any(|address| ours.contains(address)))
        })
    }

    /// True if a process that has responded to a dial may belong to another deployment.
    pub fn is_undecided(&self, status: &Status) -> bool {
        // A status that declares this server's ensemble retired is trusted even without a common
        // address, because stopping by mistake is safer than running two ensembles.
        let own = self.ensemble.id;
        let retires = own.is_some_and(|own| status.retired.contains(&own));
        // A sender with no address in common is trusted only once its status lists this process in
        // `recognised`. The first status on a link is inconclusive, because the sender does not
        // know yet which process has dialled it.
        !retires && !self.shares_address(status) && !status.recognised.contains(&self.process)
    }

    /// The links to servers of another deployment. They dial this server if it now has the IP address
    /// that one of their members used to have. The ensemble id does not distinguish them from real
    /// peers, because this server's disk may be a restored copy of one of their disks.
    ///
    /// A peer belongs to this deployment if it shares an address with this server, or is `listed`: has
    /// responded at an address that this server dials. A server that cannot rely on its addresses also
    /// accepts a deployment id: its own if it has a wildcard line, and that of such a peer if it is empty.
    /// Other servers do not, because a copy that was renamed by rolling restarts keeps the id.
    pub fn foreign_links(
        &self,
        links: &BTreeMap<LinkId, Link>,
        listed: impl Fn(ServerId) -> Option<ProcessId>,
    ) -> Vec<LinkId> {
        if self.addresses().len() <= 1 {
            return Vec::new();
        }
        let related: Vec<&Status> = links
            .values()
            .filter_map(|link| {
                let status = link.status.as_deref()?;
                let is_listed = listed(link.peer) == Some(status.process);
                (is_listed || self.shares_address(status)).then_some(status)
            })
            .collect();
        let is_accepted = |deployment: ProcessId| {
            let id = Some(deployment);
            match self.ensemble.id {
                Some(_) => self.ensemble.has_wildcard_line && self.ensemble.deployment == id,
                None => related.iter().any(|peer| peer.deployment == id),
            }
        };
        let is_unrelated = |status: &Arc<Status>| {
            related.iter().all(|peer| peer.process != status.process)
                && !status.deployment.is_some_and(is_accepted)
        };
        links
            .iter()
            .filter(|(_, link)| link.status.as_ref().is_some_and(is_unrelated))
            .map(|(id, _)| *id)
            .collect()
    }

    pub fn record_unrecognised(&mut self, server: ServerId, now: Mono) {
        self.unrecognised.insert(server, now);
    }

    pub fn unrecognised(&self) -> impl Iterator<Item = ServerId> {
        self.unrecognised.keys().copied()
    }

    /// Forgets an unrecognised server once there was time for `dials` more, each after `backoff_ms`.
    pub fn expire(&mut self, dials: u64, backoff_ms: u64, now: Mono) {
        let remember_ms = dials * (backoff_ms + self.verify_ms);
        self.unrecognised
            .retain(|_, at| now < at.plus_ms(remember_ms));
    }

    // --- duplicates -----------------------------------------------------------------------------

    /// The standing of the link `id` after `status` has arrived on it. `can_verify` is false if this
    /// server knows no address of the peer.
    pub fn judge(
        &mut self,
        id: LinkId,
        link: &Link,
        status: &Status,
        can_verify: bool,
        listed: Option<Listed>,
        now: Mono,
    ) -> Standing {
        let is_overdue = link.opened_at.plus_ms(self.verify_ms) <= now;
        match link.standing {
            Standing::Unverified if id.is_dialled() && self.is_undecided(status) => {
                Standing::Unverified
            }
            _ if id.is_dialled() => Standing::Trusted,
            Standing::Superseded | Standing::Duplicate => {
                // At the member's own address, this may be a late status of its previous process.
                if listed.is_some_and(|member| {
                    member.replica == status.replica && member.ip != link.ip()
                }) {
                    remember(&mut self.cloned, status.replica);
                }
                Standing::Duplicate
            }
            Standing::Unverified if self.duplicates.contains(&status.process) => {
                Standing::Superseded
            }
            Standing::Unverified if can_verify && !is_overdue => Standing::Unverified,
            Standing::Unverified if self.may_be_duplicate(link, status, listed) => {
                Standing::Superseded
            }
            Standing::Unverified | Standing::Trusted => Standing::Trusted,
        }
    }

    /// Trusts a link's process although it has not responded at its address, unless it may be a known
    /// duplicate.
    pub fn presume(&self, link: &mut Link, listed: Option<Listed>) {
        let status = link.status.as_ref();
        if status.is_some_and(|status| !self.may_be_duplicate(link, status, listed)) {
            link.standing = Standing::Trusted;
        }
    }

    fn may_be_duplicate(&self, link: &Link, status: &Status, listed: Option<Listed>) -> bool {
        let is_elsewhere = listed.is_none_or(|member| member.ip != link.ip());
        self.duplicates.contains(&status.process)
            || is_elsewhere && self.cloned.contains(&status.replica)
    }

    /// Compares the process on an inbound `link` with the one that has responded on the dialled link
    /// with this serial number.
    pub fn compare(
        &mut self,
        link: &mut Link,
        dialled: ProcessId,
        dialled_serial: u64,
        is_excluded: bool,
    ) -> Comparison {
        let Some(status) = &link.status else {
            return Comparison::Keep;
        };
        if status.process == dialled {
            link.standing = Standing::Trusted;
            self.duplicates.retain(|process| *process != dialled);
            return Comparison::Keep;
        }
        if self.is_other_ensemble(status) {
            link.standing = Standing::Unverified;
            return Comparison::Keep;
        }
        if link.is_rejected() {
            return Comparison::Keep;
        }
        if link.serial > dialled_serial {
            link.standing = Standing::Unverified;
            return Comparison::Redial;
        }
        link.standing = Standing::Superseded;
        // An excluded server could have sent the process id of a member.
        if !is_excluded {
            remember(&mut self.duplicates, status.process);
        }
        Comparison::Reject
    }

    /// Selects the latest status of each peer, from its links and the `previous` selection. The
    /// process on the link that this server dialled takes precedence. Without such a link, the process
    /// on the newest trusted inbound link is used.
    pub fn select(
        &self,
        links: &BTreeMap<LinkId, Link>,
        previous: &BTreeMap<ServerId, Arc<Status>>,
    ) -> BTreeMap<ServerId, Arc<Status>> {
        let mut trusted: Vec<(bool, u64, &Arc<Status>)> = Vec::new();
        for (id, link) in links {
            if let Some(status) = &link.status
                && link.is_trusted()
                && !self.is_other_ensemble(status)
            {
                trusted.push((id.is_dialled(), link.serial, status));
            }
        }
        trusted.sort_by_key(|(is_dialled, serial, _)| (*is_dialled, *serial));
        let chosen = trusted
            .iter()
            .map(|(.., status)| (status.replica.server, Arc::clone(status)));
        let mut peers: BTreeMap<_, _> = chosen.collect();
        let all = links.values().filter_map(|link| link.status.as_ref());
        for status in all.chain(previous.values()) {
            if let Some(chosen) = peers.get_mut(&status.replica.server)
                && chosen.process == status.process
                && chosen.sequence < status.sequence
            {
                *chosen = status.clone();
            }
        }
        peers.retain(|_, status| {
            !self.is_other_ensemble(status) && !has_leading_clone(links, status)
        });
        peers
    }
}

fn remember<T: PartialEq>(known: &mut VecDeque<T>, duplicate: T) {
    known.retain(|other| *other != duplicate);
    if known.len() == DUPLICATES_MAX {
        known.pop_front();
    }
    known.push_back(duplicate);
}

/// True if a duplicate leads with a copy of this process's disk. Both have one vote, so the servers
/// that trust this process must not elect a second leader with it.
fn has_leading_clone(links: &BTreeMap<LinkId, Link>, status: &Status) -> bool {
    links.values().any(|link| is_leading_clone(link, status))
}

/// True if the process on this link is such a duplicate.
pub(super) fn is_leading_clone(link: &Link, status: &Status) -> bool {
    link.standing == Standing::Duplicate
        && link.status.as_ref().is_some_and(|clone| {
            clone.replica == status.replica
                && clone.process != status.process
                && clone.state.is_leader()
        })
}
