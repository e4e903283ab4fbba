//! The links (connections) between this server and its peers.
//!
//! Every server dials an election link to every peer, and both ends send their [`Status`] on it. An
//! idle link is closed, because a half-open connection may look healthy forever.
//!
//! | module | content |
//! |---|---|
//! | this one | dialling, and the statuses of the peers |
//! | `link` | the state of one link |
//! | `trust` | which process is a peer |
//! | `recheck` | when the name of a disputed server id is resolved again |
//! | [`exclusion`] | which removed servers are no peers |
//!
//! Dialling one server never delays another (ZOOKEEPER-822). In ZooKeeper: `QuorumCnxManager`.

pub mod exclusion;
mod link;
mod recheck;
mod trust;

pub use trust::OwnEnsemble;

use super::config::ZabConfig;
use super::io::ZabOutput;
use super::messages::message::{LearnerInfo, Message};
use super::messages::status::Status;
use crate::base::identity::{Expectation, Identity};
use crate::base::problem::DuplicateProcess;
use crate::base::{
    Addresses, Inventory, LinkId, LinkKind, Mono, Output, Owner, ProcessId, ServerId, Zxid,
};
use exclusion::Removals;
use link::{Link, Standing, ip_of};
use recheck::Recheck;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use trust::{Comparison, Listed, Trust, is_leading_clone};

/// Maximum number of addresses that are tried for one peer.
const ADDRESSES_MAX: usize = 4;

/// How this server dials one peer.
#[derive(Clone, Debug)]
struct Dialler {
    /// The addresses to try, in order. Never empty.
    addresses: Vec<Arc<str>>,
    /// The one of `addresses` that is known only as the source of the peer's connection.
    source: Option<SocketAddr>,
    /// The number of consecutive failed dials.
    failures: usize,
    /// The election link that is up or being dialled, and its address.
    link: Option<(LinkId, Arc<str>)>,
    /// When to dial if there is no link.
    dial_at: Mono,
    /// A dial has failed or has returned a status.
    was_tried: bool,
    /// The last process that connected to this server with the peer's id. When a different process
    /// connects, this server redials immediately, because the peer has probably restarted.
    last_inbound: Option<ProcessId>,
    /// The last process that responded at one of the addresses. A peer that has not yet verified
    /// this server by dialling it may close every link from this server, so the value is kept after
    /// the link has closed.
    listed: Option<Listed>,
    /// True if the process that last responded at a configured address belongs to an ensemble, and
    /// every dial since has returned a status.
    has_data: bool,
    /// An election link to the addresses of a fresh answer that lacks the address of `link`. It
    /// replaces `link` once a peer responds, so a wrong record ends no link that works.
    challenger: Option<(LinkId, Arc<str>)>,
    recheck: Recheck,
    /// How many learner links to the peer have ended before it accepted them, since a leader last did.
    learner_failures: usize,
}

/// Where a dial connects.
enum Route {
    /// To what the address resolves to, or else to the cached addresses.
    Name,
    /// To a fresh answer, or to the other end of an election link.
    Known(Vec<SocketAddr>),
    /// To the source of the peer's own connection.
    Source(SocketAddr),
}

/// A learner whose first message has been held back.
pub struct WaitingLearner {
    pub link: LinkId,
    pub server: ServerId,
    pub info: LearnerInfo,
}

#[derive(Clone, Debug)]
pub struct Links {
    me: ServerId,
    /// Initial and maximum backoff before a redial, in ms.
    wait_ms: (u64, u64),
    serial: u64,
    trust: Trust,
    diallers: BTreeMap<ServerId, Dialler>,
    links: BTreeMap<LinkId, Link>,
    /// The latest status of each peer that belongs to this server's ensemble or to no ensemble yet.
    /// A peer is omitted if either server excludes the other as a removed member.
    peers: BTreeMap<ServerId, Arc<Status>>,
    /// The peer that last responded to a dial. Like the cached addresses, it outlives the dialler.
    reached: BTreeMap<ServerId, Identity>,
    removals: Removals,
    pub(super) excluded: BTreeSet<ServerId>,
    /// The statuses of the peers that exclude this server. A peer is omitted if its configuration
    /// is older than this server's.
    pub(super) excluded_by: Vec<Arc<Status>>,
    /// The last addresses of removed servers, for certificate checks.
    former: Addresses,
    /// The last [`Output::PeerAddresses`].
    reported: Addresses,
    /// The earliest `dial_at`, which is read far more often than it changes.
    dial_at: Option<Mono>,
}

impl Links {
    pub fn new(config: &ZabConfig) -> Links {
        // The backoff must be shorter than `syncLimit`, because an empty server waits only that
        // long for an existing ensemble to contact it before it bootstraps.
        let (first_ms, longest_ms) = config.redial_wait_ms;
        let longest_ms = longest_ms.min(config.sync_limit_ms() / 2);
        Links {
            me: config.me,
            wait_ms: (first_ms.min(longest_ms).max(1), longest_ms.max(1)),
            serial: 0,
            trust: Trust::new(config),
            diallers: BTreeMap::new(),
            links: BTreeMap::new(),
            peers: BTreeMap::new(),
            reached: BTreeMap::new(),
            removals: Removals::default(),
            excluded: BTreeSet::new(),
            excluded_by: Vec::new(),
            former: Addresses::new(),
            reported: Addresses::new(),
            dial_at: None,
        }
    }

    pub fn configure(&mut self, ensemble: OwnEnsemble) {
        self.trust.configure(ensemble);
    }

    /// Sets the removed servers, and their last addresses.
    pub fn configure_removals(&mut self, removals: Removals, former: Addresses) {
        self.removals = removals;
        self.former = former;
    }

    /// See [`Removals::configuration`].
    pub fn configuration(&self) -> Zxid {
        self.removals.configuration
    }

    pub(super) fn add_to(&self, inventory: &mut Inventory) {
        // What `trust` remembers must outlive the links. It has a fixed capacity, or expires.
        #[rustfmt::skip]
        let Links {
            diallers, links, peers, excluded_by, me: _, wait_ms: _, serial: _, trust: _,
            removals: _, excluded: _, former: _, reported: _, dial_at: _, reached: _,
        } = self;
        inventory.add("links", Owner::Link, links.keys());
        let dialled = diallers
            .values()
            .flat_map(|dialler| dialler.link.iter().chain(&dialler.challenger));
        inventory.add("diallers", Owner::Link, dialled.map(|(link, _)| link));
        inventory.add("peers", Owner::Peer, peers.keys());
        let excluding = excluded_by.iter().map(|status| &status.replica.server);
        inventory.add("excluded_by", Owner::Peer, excluding);
    }

    // --- peer statuses ------------------------------------------------------------------------

    /// The status of a peer that is empty or belongs to this server's ensemble.
    pub fn peer(&self, server: ServerId) -> Option<&Status> {
        self.peers.get(&server).map(Arc::as_ref)
    }

    pub fn peers(&self) -> impl Iterator<Item = &Status> {
        self.peers.values().map(Arc::as_ref)
    }

    /// The trusted servers of other ensembles. The flag is true if the other server dialled the
    /// link.
    pub fn other_ensemble_peers(&self) -> impl Iterator<Item = (&Status, bool)> {
        self.links.iter().filter_map(|(id, link)| {
            let status = link.status.as_deref()?;
            let counts = link.is_trusted() && self.trust.is_other_ensemble(status);
            counts.then_some((status, !id.is_dialled()))
        })
    }

    /// The removed servers that are running and could catch up if they were added again.
    pub fn connected_but_excluded(&self) -> BTreeSet<ServerId> {
        self.links
            .values()
            .filter_map(|link| link.status.as_ref())
            .filter(|status| !self.trust.is_other_ensemble(status))
            .map(|status| status.replica.server)
            .filter(|id| self.excluded.contains(id))
            .collect()
    }

    /// True if this server has dialled the peer, and can therefore also open a learner link to it.
    pub fn can_dial(&self, server: ServerId) -> bool {
        self.dialled_peer(server).is_some()
    }

    /// True if the peer has dialled this server, and can therefore also open a learner link to it.
    pub fn is_dialled_by(&self, peer: &Status) -> bool {
        self.accepted(peer.replica.server)
            .filter_map(|(_, link)| link.status.as_ref())
            .any(|status| status.process == peer.process)
    }

    /// The servers that responded at a configured address and belong to an ensemble, including
    /// those that close every link to this server.
    pub fn listed_with_data(&self) -> impl Iterator<Item = ServerId> {
        self.diallers
            .iter()
            .filter_map(|(server, dialler)| dialler.has_data.then_some(*server))
    }

    /// The longest backoff before a redial, in ms.
    pub fn redial_ms_max(&self) -> u64 {
        self.wait_ms.1
    }

    /// True once a dial to every known server has either returned a status or failed.
    pub fn has_tried_all(&self) -> bool {
        self.diallers.values().all(|dialler| dialler.was_tried)
    }

    /// The duplicate processes that are connected.
    pub fn duplicates(&self) -> BTreeSet<DuplicateProcess> {
        let describe = |link: &Link| {
            let dialler = self.diallers.get(&link.peer);
            let answer = dialler.and_then(|dialler| dialler.recheck.latest());
            let member = self.dialled_peer(link.peer);
            Some(DuplicateProcess {
                is_member_reached: member.is_some(),
                is_leading_clone: member.is_some_and(|(_, member)| is_leading_clone(link, member)),
                server: link.peer,
                rejected: link.ip()?,
                trusted: dialler.and_then(|dialler| dialler.listed?.ip),
                answer: answer.map(|answer| {
                    // Name servers rotate their answers, which must not look like a new problem.
                    let ips: BTreeSet<IpAddr> = answer.addresses.iter().map(ip_of).collect();
                    (answer.name.clone(), ips.into_iter().collect())
                }),
            })
        };
        self.links
            .values()
            .filter(|link| link.standing == Standing::Duplicate)
            .filter_map(describe)
            .collect()
    }

    /// The servers that consider this process a duplicate.
    pub fn rejecting(&self) -> impl Iterator<Item = ServerId> {
        self.links
            .values()
            .filter_map(|link| link.rejects.then_some(link.peer))
    }

    /// The servers that are not peers because they have no address in common with this one.
    pub fn unrecognised(&self) -> impl Iterator<Item = ServerId> {
        self.trust
            .unrecognised()
            .filter(|server| !self.peers.contains_key(server))
    }

    /// The processes that have dialled in and are accepted although they have no address in common
    /// with this server.
    pub fn recognised(&self) -> Vec<ProcessId> {
        self.links
            .iter()
            .filter(|(id, _)| !id.is_dialled())
            .filter_map(|(_, link)| link.status.as_deref())
            .filter(|status| !self.trust.shares_address(status))
            .map(|status| status.process)
            .collect()
    }

    /// The election links that `server` has opened to this server.
    fn accepted(&self, server: ServerId) -> impl Iterator<Item = (&LinkId, &Link)> {
        self.links.iter().filter(move |(id, link)| {
            !id.is_dialled() && link.peer == server && link.kind == LinkKind::Election
        })
    }

    /// The serial number and the last status of the election link that this server has dialled to
    /// `server`. Returns `None` if that link has reached another ensemble or deployment.
    fn dialled_peer(&self, server: ServerId) -> Option<(u64, &Arc<Status>)> {
        let (id, _) = self.diallers.get(&server)?.link.as_ref()?;
        let link = &self.links[id];
        let status = link.status.as_ref()?;
        let is_peer = link.is_trusted() && !self.trust.is_other_ensemble(status);
        is_peer.then_some((link.serial, status))
    }

    // --- inputs ---------------------------------------------------------------------------------

    /// Records that a link is up. Returns false if it was closed while it was being dialled.
    pub fn up(
        &mut self,
        id: LinkId,
        peer: ServerId,
        kind: LinkKind,
        remote: SocketAddr,
        now: Mono,
    ) -> bool {
        if !id.is_dialled() {
            self.insert(id, peer, kind, now);
        }
        let Some(link) = self.links.get_mut(&id) else {
            return false;
        };
        link.remote = Some(remote);
        link.last_contact = now;
        true
    }

    /// Limits an excluded server to its newest election link, so that it cannot use up the links
    /// that this server accepts. Returns false if the new link `id` was closed, which happens if it
    /// is a learner link from an excluded server.
    pub fn limit_excluded(&mut self, id: LinkId, now: Mono, out: &mut Vec<ZabOutput>) -> bool {
        let Link { peer, kind, .. } = self.links[&id];
        if id.is_dialled() || !self.excluded.contains(&peer) {
            return true;
        }
        let closed = match kind {
            LinkKind::Learner => vec![id],
            LinkKind::Election => self
                .accepted(peer)
                .map(|(other, _)| *other)
                .filter(|other| *other != id)
                .collect(),
        };
        for link in closed {
            self.close(link, now, out);
        }
        kind == LinkKind::Election
    }

    /// Removes a link that has ended. Returns its kind if it was open.
    pub fn down(&mut self, id: LinkId, now: Mono) -> Option<LinkKind> {
        let link = self.links.remove(&id)?;
        let Some(dialler) = self.diallers.get_mut(&link.peer) else {
            return Some(link.kind);
        };
        dialler.challenger.take_if(|(own, _)| *own == id);
        if dialler.link.take_if(|(own, _)| *own == id).is_some() {
            let retries = dialler.learner_failures.saturating_sub(1);
            let rounds = retries.max(dialler.failures / dialler.addresses.len());
            let wait_ms = self.wait_ms.0.saturating_mul(1 << rounds.min(16));
            dialler.dial_at = now.plus_ms(wait_ms.min(self.wait_ms.1));
            if link.status.is_none() && !link.rejects {
                dialler.has_data = false;
                self.dial_failed(link.peer);
            } else if link.status.is_some() && link.standing == Standing::Unverified {
                self.trust.record_unrecognised(link.peer, now);
                self.dial_failed(link.peer);
            }
        }
        Some(link.kind)
    }

    /// Records that the peer is not at the dialled address, so a process that dials in may take its
    /// place.
    fn dial_failed(&mut self, server: ServerId) {
        if let Some(dialler) = self.diallers.get_mut(&server) {
            dialler.failures += 1;
            dialler.was_tried = true;
        }
        self.trust_accepted(server);
    }

    /// Trusts the processes that have dialled in as `server`, except for known duplicates.
    fn trust_accepted(&mut self, server: ServerId) {
        let listed = self
            .diallers
            .get(&server)
            .and_then(|dialler| dialler.listed);
        for link in self.links.values_mut().filter(|link| link.peer == server) {
            self.trust.presume(link, listed);
        }
    }

    /// Records a heartbeat if a trusted link repeats its status. Returns false if the status has
    /// changed.
    pub fn record_heartbeat(&mut self, id: LinkId, status: &Arc<Status>, now: Mono) -> bool {
        let link = self.links.get_mut(&id).expect("the link is open");
        let is_repeated = link.is_trusted() && link.status.as_ref() == Some(status);
        if is_repeated {
            link.last_contact = now;
        }
        is_repeated
    }

    /// Handles a status that has arrived on an election link.
    pub fn received(
        &mut self,
        id: LinkId,
        status: Arc<Status>,
        now: Mono,
        out: &mut Vec<ZabOutput>,
    ) {
        let is_other_ensemble = self.trust.is_other_ensemble(&status);
        if self.is_challenger(id) {
            // Do not wait to be recognised, as another dial does. Even an empty server of another
            // deployment could then displace the member, and two leaders could follow (bug 336).
            if is_other_ensemble || self.trust.is_undecided(&status) {
                return self.close(id, now, out);
            }
            self.promote_challenger(id, status.process, now, out);
        }
        let link = self.links.get_mut(&id).expect("the link is open");
        let server = link.peer;
        let identity = status.identity();
        let process = status.process;
        let replica = status.replica;
        let has_data = status.ensemble.is_some();
        // Keep the link open if the sender is the sole voter of another ensemble. Such a server
        // stops serving when it sees that this ensemble lists it as a member, but it may resume
        // when the link closes (see `LocalState::check_peers`).
        let may_redial = status.voters.len() > 1 || self.peers.contains_key(&server);
        let dialler = self.diallers.get_mut(&server);
        let was_trusted = link.is_trusted();
        let listed = dialler.as_ref().and_then(|dialler| dialler.listed);
        link.standing = self
            .trust
            .judge(id, link, &status, dialler.is_some(), listed, now);
        let is_first = link.status.replace(status).is_none();
        link.last_contact = now;
        link.rejects = false;
        let Some(dialler) = dialler else { return };
        if id.is_dialled() {
            let ip = link.ip();
            dialler.listed = Some(Listed {
                process,
                replica,
                ip,
            });
            if listed.and_then(|before| before.ip) != ip {
                dialler.recheck.forget_answer_without(ip);
            }
            let dialled = dialler
                .link
                .as_ref()
                .zip(self.trust.addresses().get(&server));
            if dialled.is_some_and(|((_, address), configured)| configured.contains(address)) {
                dialler.has_data = has_data;
            }
            if !link.is_trusted() {
                return;
            }
            dialler.was_tried = true;
            let has_other_addresses = dialler.addresses.len() > 1;
            if !is_other_ensemble {
                dialler.failures = 0;
                self.reached.insert(server, identity);
            } else if !was_trusted {
                self.dial_failed(server);
            } else {
                self.trust_accepted(server);
                if has_other_addresses {
                    self.close(id, now, out);
                } else if may_redial {
                    // Another ensemble responded, but the host name may now resolve to the real
                    // peer.
                    self.redial(server, now, out);
                }
            }
        } else if is_first && !is_other_ensemble {
            // The peer has connected, so it is running. Redial it now, because a dial that began
            // while it was down may take seconds to time out.
            let is_new = dialler.last_inbound.replace(process) != Some(process);
            let pending = dialler.link.as_ref().map(|(id, _)| &self.links[id]);
            // Two servers that reject each other's links must not redial in a tight loop.
            let may_repeat = self.trust.unrecognised().all(|other| other != server);
            if pending.map_or(is_new || may_repeat, |link| is_new && !link.is_up()) {
                self.redial(server, now, out);
            }
        }
    }

    /// Records that the other end of an election link considers this process a duplicate.
    pub fn rejected(&mut self, id: LinkId, now: Mono) {
        let link = self.links.get_mut(&id).expect("the link is open");
        link.status = None;
        link.last_contact = now;
        link.rejects = true;
    }

    /// Keeps a learner's first message until [`Links::take_learners`].
    pub fn hold_learner_info(&mut self, id: LinkId, info: LearnerInfo) {
        let link = self.links.get_mut(&id).expect("the link is open");
        link.learner_peer = Some(info.process);
        link.waiting = Some(info);
    }

    /// Removes and returns each waiting learner whose process is the one that this server trusts
    /// for the learner's server id.
    pub fn take_learners(&mut self) -> Vec<WaitingLearner> {
        let mut learners = Vec::new();
        for (id, link) in &mut self.links {
            let trusted = self.peers.get(&link.peer).map(|status| status.process);
            let info = link.waiting.take_if(|info| Some(info.process) == trusted);
            learners.extend(info.map(|info| WaitingLearner {
                link: *id,
                server: link.peer,
                info,
            }));
        }
        learners
    }

    // --- disputed server ids --------------------------------------------------------------------

    /// The links that claim `server`'s id for another process than the one that last responded at
    /// its address.
    fn rival_links(&self, server: ServerId) -> impl Iterator<Item = (LinkId, &Link)> {
        let listed = self
            .diallers
            .get(&server)
            .and_then(|dialler| Some(dialler.listed?.process));
        let is_rival = move |link: &Link| match link.kind {
            LinkKind::Election => link.standing == Standing::Duplicate,
            LinkKind::Learner => link.learner_peer.zip(listed).is_some_and(|(a, b)| a != b),
        };
        self.links
            .iter()
            .filter(move |(_, link)| link.peer == server && is_rival(link))
            .map(|(id, link)| (*id, link))
    }

    /// Resolves the names of the disputed server ids again. Called once per tick.
    pub fn recheck_names(&mut self, tick_ms: u64, now: Mono, out: &mut Vec<ZabOutput>) {
        for server in self.diallers.keys().copied().collect::<Vec<_>>() {
            let has_rival = self.rival_links(server).next().is_some();
            let is_superseded = |(_, link): (_, &Link)| link.standing == Standing::Superseded;
            let may_have_rival = self.accepted(server).any(is_superseded);
            let dialler = self.diallers.get_mut(&server).expect("just seen");
            let dialled = dialler.link.as_ref();
            // A process that rejects this one sends no status, so no rival can be compared with it.
            let is_rejected = dialled.is_some_and(|(id, _)| self.links[id].rejects);
            if !has_rival && !is_rejected {
                if !may_have_rival {
                    dialler.recheck = Recheck::default();
                }
                continue;
            }
            let Some((link, used)) = dialled.filter(|(id, _)| self.links[id].is_up()) else {
                continue;
            };
            // An address that comes later in the list does not outrank the one in use.
            let rank = dialler.addresses.iter().position(|address| address == used);
            let names = &dialler.addresses[..=rank.unwrap_or(0)];
            if let Some(address) = dialler.recheck.poll(*link, names, tick_ms, now) {
                let resolve = Output::Resolve {
                    link: *link,
                    peer: server,
                    address,
                };
                out.push(resolve.into());
            }
        }
    }

    /// Handles the answer for the dialled link `id`. Returns the learner links that must end, because
    /// the name no longer resolves to their process.
    pub fn resolved(
        &mut self,
        id: LinkId,
        server: ServerId,
        addresses: Vec<SocketAddr>,
        now: Mono,
        out: &mut Vec<ZabOutput>,
    ) -> Vec<LinkId> {
        let dialler = self.diallers.get_mut(&server);
        let answer = dialler.and_then(|dialler| dialler.recheck.finish(id, addresses));
        // If the link has ended meanwhile, the next dial may have had a later answer.
        let (Some(answer), Some(trusted)) = (answer, self.links.get(&id).and_then(Link::ip)) else {
            return Vec::new();
        };
        let ips: Vec<IpAddr> = answer.addresses.iter().map(ip_of).collect();
        if !ips.contains(&trusted) {
            if let Some((earlier, _)) = self.diallers[&server].challenger {
                if !self.links[&earlier].rejects {
                    return Vec::new();
                }
                self.close(earlier, now, out);
            }
            let name = answer.name;
            let kind = LinkKind::Election;
            let link = self.dial(
                server,
                kind,
                name.clone(),
                Route::Known(answer.addresses),
                now,
                out,
            );
            let dialler = self.diallers.get_mut(&server).expect("just seen");
            dialler.challenger = Some((link, name));
            return Vec::new();
        }
        if let Some((outdated, _)) = self.diallers[&server].challenger {
            self.close(outdated, now, out);
        }
        if self.dialled_peer(server).is_none() {
            return Vec::new();
        }
        self.remember_address(server, out);
        let is_named = |link: &Link| {
            link.ip()
                .is_some_and(|ip| ip != trusted && ips.contains(&ip))
        };
        self.rival_links(server)
            .filter(|(_, link)| link.kind == LinkKind::Learner && !is_named(link))
            .map(|(id, _)| id)
            .collect()
    }

    fn is_challenger(&self, id: LinkId) -> bool {
        let dialler = self.diallers.get(&self.links[&id].peer);
        dialler.is_some_and(|dialler| {
            dialler
                .challenger
                .as_ref()
                .is_some_and(|(own, _)| *own == id)
        })
    }

    /// Makes the challenger `id`, on which `process` has responded, the dialled link.
    fn promote_challenger(
        &mut self,
        id: LinkId,
        process: ProcessId,
        now: Mono,
        out: &mut Vec<ZabOutput>,
    ) {
        let server = self.links[&id].peer;
        let dialler = self.diallers.get_mut(&server).expect("it has a challenger");
        let former = std::mem::replace(&mut dialler.link, dialler.challenger.take());
        if dialler
            .listed
            .is_none_or(|listed| listed.process != process)
        {
            dialler.recheck.record_change();
        }
        if let Some((former, _)) = former {
            self.close(former, now, out);
        }
        self.remember_address(server, out);
    }

    /// Ensures that no later dial falls back to the address of a rejected process.
    fn remember_address(&self, peer: ServerId, out: &mut Vec<ZabOutput>) {
        let dialler = &self.diallers[&peer];
        if let Some((link, address)) = dialler.link.clone()
            && let Some(remote) = self.links[&link].remote
        {
            let is_spare = |other: &&SocketAddr| {
                let is_rejected =
                    |(_, link): (_, &Link)| link.is_rejected() && link.ip() == Some(ip_of(other));
                **other != remote && !self.accepted(peer).any(is_rejected)
            };
            let mut remotes = vec![remote];
            if let Some(answer) = dialler
                .recheck
                .latest()
                .filter(|answer| answer.name == address)
            {
                remotes.extend(answer.addresses.iter().filter(is_spare));
            }
            let remember = Output::RememberAddress {
                peer,
                address,
                remotes,
            };
            out.push(remember.into());
        }
    }

    // --- verifying and dialling -------------------------------------------------------------------

    fn close_other_deployments(&mut self, now: Mono, out: &mut Vec<ZabOutput>) {
        let listed = |server| Some(self.diallers.get(&server)?.listed?.process);
        for link in self.trust.foreign_links(&self.links, listed) {
            self.trust.record_unrecognised(self.links[&link].peer, now);
            self.close(link, now, out);
        }
    }

    /// Decides which process to trust for each server id, updates the peers' addresses, and starts
    /// the dials that are due. Called after every change.
    pub fn reconcile(&mut self, now: Mono, out: &mut Vec<ZabOutput>) {
        // The dialler must have time to try all addresses of a server, and return to the same one.
        self.trust.expire(ADDRESSES_MAX as u64, self.wait_ms.1, now);
        self.close_other_deployments(now, out);
        for server in self.diallers.keys().copied().collect::<Vec<_>>() {
            self.verify(server, now, out);
        }
        self.select_peers();
        self.update_diallers(now, out);
        for server in self.diallers.keys().copied().collect::<Vec<_>>() {
            let dialler = &self.diallers[&server];
            if dialler.link.is_none() && dialler.dial_at <= now {
                let address = dialler.addresses[dialler.failures % dialler.addresses.len()].clone();
                let route = dialler
                    .source
                    .filter(|source| source.to_string() == *address)
                    .map_or(Route::Name, Route::Source);
                let kind = LinkKind::Election;
                let link = self.dial(server, kind, address.clone(), route, now, out);
                self.diallers.get_mut(&server).expect("just seen").link = Some((link, address));
            }
        }
        self.dial_at = self
            .diallers
            .values()
            .filter(|d| d.link.is_none())
            .map(|dialler| dialler.dial_at)
            .min();
    }

    /// Compares the processes that have dialled in as `server` with the one that responds at its
    /// address.
    fn verify(&mut self, server: ServerId, now: Mono, out: &mut Vec<ZabOutput>) {
        let Some((serial, dialled)) = self.dialled_peer(server) else {
            return;
        };
        let dialled = dialled.process;
        let is_excluded = self.excluded.contains(&server);
        let accepted: Vec<LinkId> = self.accepted(server).map(|(id, _)| *id).collect();
        for id in accepted {
            let link = self.links.get_mut(&id).expect("just seen");
            match self.trust.compare(link, dialled, serial, is_excluded) {
                Comparison::Keep => {}
                Comparison::Redial => return self.redial(server, now, out),
                Comparison::Reject => {
                    let message = Message::Duplicate;
                    out.push(ZabOutput::Send { link: id, message });
                }
            }
        }
    }

    /// Selects the trusted processes, without those that exclude this server or that it excludes.
    fn select_peers(&mut self) {
        let mut peers = self.trust.select(&self.links, &self.peers);
        self.excluded = self.removals.excluded(&peers, |id| self.is_known(id));
        self.excluded.remove(&self.me);
        peers.retain(|server, _| !self.excluded.contains(server));
        let excludes_me = |status: &Status| status.excluded.contains(&self.me);
        self.excluded_by = peers
            .values()
            .filter(|peer| excludes_me(peer) && peer.configuration >= self.removals.configuration)
            .cloned()
            .collect();
        peers.retain(|_, status| !excludes_me(status));
        self.peers = peers;
    }

    /// True if this server trusts what `server` reports about other servers. If peers are
    /// identified by certificates, it trusts only the servers in its `zoo.cfg` or its membership,
    /// because a relayed address determines which certificate is valid for a server id.
    fn is_known(&self, server: ServerId) -> bool {
        !self.removals.identifies_peers
            || self.trust.addresses().contains_key(&server)
            || self.removals.members.contains(&server)
    }

    /// The source addresses of peers that have dialled in and list themselves with a wildcard
    /// address. This may be the only way to reach a voter whose address is missing from every
    /// `zoo.cfg`.
    fn source_addresses(&self) -> BTreeMap<ServerId, SocketAddr> {
        let address = |(id, status): (&ServerId, &Arc<Status>)| {
            let own = status.file.0.get(id).filter(|own| own.is_wildcard())?;
            let is_its = |link: &&Link| {
                link.status
                    .as_ref()
                    .is_some_and(|s| s.process == status.process)
            };
            let source = self
                .accepted(*id)
                .map(|(_, link)| link)
                .find(is_its)?
                .ip()?;
            Some((*id, SocketAddr::new(source, own.port)))
        };
        self.peers.iter().filter_map(address).collect()
    }

    /// Updates the addresses to dial for each peer. They are tried in this order: the configured
    /// addresses, those that the peer reports for itself, those that other peers relay, and the
    /// source address of the peer's own connection.
    fn update_diallers(&mut self, now: Mono, out: &mut Vec<ZabOutput>) {
        let mut all = self.trust.addresses().clone();
        let stated = self
            .peers
            .iter()
            .filter_map(|(id, status)| status.addresses.get_key_value(id));
        // A removed server must find the leader too, which adds it again only if it is connected.
        let relayed = self
            .peers
            .values()
            .chain(&self.excluded_by)
            .filter(|status| self.is_known(status.replica.server))
            .flat_map(|status| &status.addresses);
        for (server, addresses) in stated.chain(relayed) {
            for address in addresses {
                add_address(&mut all, *server, address);
            }
        }
        let mut sources = self.source_addresses();
        sources.retain(|server, source| {
            // An empty server would follow any ensemble that reaches it by mistake. A server with data
            // has only its own as peers, and needs the source while their names do not resolve.
            let is_usable = !self.trust.is_empty() || !all.contains_key(server);
            is_usable && add_address(&mut all, *server, &source.to_string().into())
        });
        all.remove(&self.me);
        for (server, addresses) in &all {
            let dialler = self.diallers.entry(*server).or_insert_with(|| Dialler {
                addresses: Vec::new(),
                source: None,
                failures: 0,
                link: None,
                dial_at: now,
                was_tried: false,
                last_inbound: None,
                listed: None,
                has_data: false,
                challenger: None,
                recheck: Recheck::default(),
                learner_failures: 0,
            });
            if dialler.addresses != *addresses {
                dialler.addresses.clone_from(addresses);
            }
            dialler.source = sources.get(server).copied();
        }
        // A link that works stays open even if its address is no longer known.
        self.diallers.retain(|server, dialler| {
            all.contains_key(server) || dialler.link.is_some() || dialler.challenger.is_some()
        });
        for server in &self.excluded {
            if let Some(former) = self.former.get(server) {
                all.entry(*server).or_insert_with(|| former.clone());
            }
        }
        if all != self.reported {
            self.reported = all.clone();
            out.push(Output::PeerAddresses(all).into());
        }
    }

    /// Closes the link to a server's address and resets the backoff, so that the next dial starts
    /// immediately with the first address.
    fn redial(&mut self, server: ServerId, now: Mono, out: &mut Vec<ZabOutput>) {
        let dialler = self.diallers.get_mut(&server).expect("it has an address");
        dialler.failures = 0;
        dialler.dial_at = now;
        if let Some((link, _)) = dialler.link.take() {
            self.close(link, now, out);
        }
    }

    /// Handles a learner link that has ended before `leader` accepted it. If it never came up, the
    /// leader may have moved, and if it has failed before, a retry would fail as quickly. The election
    /// link is then closed, so that the next attempt waits for the backoff of its redial.
    pub fn learner_link_failed(
        &mut self,
        leader: ServerId,
        was_up: bool,
        now: Mono,
        out: &mut Vec<ZabOutput>,
    ) {
        let Some(dialler) = self.diallers.get_mut(&leader) else {
            return;
        };
        dialler.learner_failures += 1;
        if let Some((link, _)) = dialler.link
            && (!was_up || dialler.learner_failures > 1)
        {
            self.close(link, now, out);
        }
    }

    pub fn learner_link_accepted(&mut self) {
        for dialler in self.diallers.values_mut() {
            dialler.learner_failures = 0;
        }
    }

    /// Opens a learner link at the IP address of the election link, because another lookup could lead
    /// to another process. `None` if there is no such link.
    pub fn dial_leader(
        &mut self,
        leader: ServerId,
        now: Mono,
        out: &mut Vec<ZabOutput>,
    ) -> Option<LinkId> {
        let process = self.dialled_peer(leader)?.1.process;
        let (election, address) = self.diallers[&leader].link.clone()?;
        let remote = self.links[&election].remote?;
        let route = Route::Known(vec![remote]);
        let id = self.dial(leader, LinkKind::Learner, address, route, now, out);
        self.links.get_mut(&id)?.learner_peer = Some(process);
        Some(id)
    }

    fn dial(
        &mut self,
        to: ServerId,
        kind: LinkKind,
        address: Arc<str>,
        route: Route,
        now: Mono,
        out: &mut Vec<ZabOutput>,
    ) -> LinkId {
        let (resolved, expectation) = match route {
            Route::Name => (Vec::new(), self.expectation(to)),
            Route::Known(resolved) => (resolved, None),
            Route::Source(source) => (vec![source], self.expectation(to)),
        };
        let link = LinkId::dialled(self.serial + 1);
        self.insert(link, to, kind, now);
        let dial = Output::Dial {
            link,
            to,
            kind,
            address,
            resolved,
            expectation: expectation.map(Box::new),
        };
        out.push(dial.into());
        link
    }

    /// The processes that a guessed address of `server` may lead to, if any is known. Both are needed,
    /// because the inbound process may be a replacement or a duplicate, and only a dial can tell.
    fn expectation(&self, server: ServerId) -> Option<Expectation> {
        let reached = self.reached.get(&server).copied();
        let inbound = self
            .accepted(server)
            .filter(|(_, link)| !link.is_rejected())
            .filter_map(|(_, link)| Some((link.serial, link.status.as_deref()?)))
            .filter(|(_, status)| !self.trust.is_other_ensemble(status))
            .max_by_key(|(serial, _)| *serial)
            .map(|(_, status)| status.process);
        (reached.is_some() || inbound.is_some()).then_some(Expectation { reached, inbound })
    }

    fn insert(&mut self, id: LinkId, peer: ServerId, kind: LinkKind, now: Mono) {
        self.serial += 1;
        let link = Link::new(peer, kind, self.serial, now);
        self.links.insert(id, link);
    }

    /// The time at which [`Links::reconcile`] must be called to start the next dial.
    pub fn deadline(&self) -> Option<Mono> {
        self.dial_at
    }

    // --- sending and closing ----------------------------------------------------------------------

    /// Sends this server's status on every election link that is up, and a rejection to duplicates.
    pub fn broadcast(&self, status: &Arc<Status>, out: &mut Vec<ZabOutput>) {
        for (id, link) in &self.links {
            if link.kind == LinkKind::Election && link.is_up() {
                let message = if link.is_rejected() {
                    Message::Duplicate
                } else {
                    Message::Status(status.clone())
                };
                out.push(ZabOutput::Send { link: *id, message });
            }
        }
    }

    /// Sends this server's status on one election link, unless its process is rejected.
    pub fn resend(&self, id: LinkId, status: &Arc<Status>, out: &mut Vec<ZabOutput>) {
        if self.links.get(&id).is_some_and(|link| !link.is_rejected()) {
            let message = Message::Status(status.clone());
            out.push(ZabOutput::Send { link: id, message });
        }
    }

    /// The server and the kind of an open link.
    pub fn peer_and_kind(&self, id: LinkId) -> Option<(ServerId, LinkKind)> {
        self.links.get(&id).map(|link| (link.peer, link.kind))
    }

    /// The election links on which nothing has arrived for `timeout_ms`.
    pub fn idle_links(&self, now: Mono, timeout_ms: u64) -> Vec<LinkId> {
        let is_idle = |link: &Link| link.is_up() && link.last_contact.plus_ms(timeout_ms) <= now;
        self.ids(|_, link| link.kind == LinkKind::Election && is_idle(link))
    }

    /// The learner links that other servers opened at `before` or earlier.
    pub fn learner_links_before(&self, before: Mono) -> Vec<LinkId> {
        self.ids(|id, link| {
            link.kind == LinkKind::Learner && !id.is_dialled() && link.opened_at <= before
        })
    }

    fn ids(&self, is_wanted: impl Fn(LinkId, &Link) -> bool) -> Vec<LinkId> {
        self.links
            .iter()
            .filter(|(id, link)| is_wanted(**id, link))
            .map(|(id, _)| *id)
            .collect()
    }

    pub fn close(&mut self, link: LinkId, now: Mono, out: &mut Vec<ZabOutput>) {
        if self.down(link, now).is_some() {
            out.push(Output::LinkClose { link }.into());
        }
    }

    pub fn close_all(&mut self, out: &mut Vec<ZabOutput>) {
        self.diallers.clear();
        self.peers.clear();
        for link in std::mem::take(&mut self.links).into_keys() {
            out.push(Output::LinkClose { link }.into());
        }
    }
}

/// Appends an address of `server`. Returns false if it is known already, or if there are too many.
fn add_address(all: &mut Addresses, server: ServerId, address: &Arc<str>) -> bool {
    let known = all.entry(server).or_default();
    let is_added = known.len() < ADDRESSES_MAX && !known.contains(address);
    if is_added {
        known.push(address.clone());
    }
    is_added
}
