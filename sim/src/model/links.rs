//! The links of one process to other servers.

use super::messages::{LinkMessage, MessageKind};
use super::observation::{Fact, Observation};
use gamekeeper_core::base::{LinkId, LinkKind, ServerId};
use gamekeeper_core::server::{Input, Output};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub struct Link {
    pub peer: ServerId,
    /// False while the link is being dialled, and if that has failed.
    pub was_up: bool,
    pub is_closed: bool,
    /// The link connects a learner with its leader.
    replicates: bool,
    /// The last status that has arrived, and when.
    pub status: Option<LinkMessage>,
    status_ns: Option<u64>,
    /// The address, if this process has dialled the link.
    address: Option<Arc<str>>,
}

impl Link {
    fn new(peer: ServerId, address: Option<Arc<str>>) -> Link {
        Link {
            peer,
            was_up: false,
            is_closed: false,
            replicates: false,
            status: None,
            status_ns: None,
            address,
        }
    }

    pub fn is_open(&self) -> bool {
        self.was_up && !self.is_closed
    }
}

/// A closed link stays in the table until the next step, so that checks can see what has closed.
#[derive(Default)]
pub struct Links {
    all: BTreeMap<LinkId, Link>,
    closed: Vec<LinkId>,
    /// The addresses that the process has dialled successfully.
    pub reached: BTreeSet<Arc<str>>,
    /// The sender of the first status that has arrived.
    pub first_peer: Option<ServerId>,
    /// When each peer was last heard on a link between a learner and its leader.
    heard_ns: BTreeMap<ServerId, u64>,
}

impl Links {
    pub fn get(&self, link: LinkId) -> Option<&Link> {
        self.all.get(&link)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Link> {
        self.all.values()
    }

    /// The other end of a link that is open.
    pub fn peer(&self, link: LinkId) -> Option<ServerId> {
        Some(self.get(link).filter(|link| link.is_open())?.peer)
    }

    /// The other end of a link that has been open during this step.
    pub fn recent_peer(&self, link: LinkId) -> Option<ServerId> {
        Some(self.get(link).filter(|link| link.was_up)?.peer)
    }

    /// True if a link has ended during this step.
    pub fn has_closed_any(&self) -> bool {
        !self.closed.is_empty()
    }

    /// True if bytes have arrived from `peer`, as a learner or as the leader, at or after this time.
    pub fn has_heard(&self, peer: ServerId, since_ns: u64) -> bool {
        self.heard_ns.get(&peer).is_some_and(|ns| *ns >= since_ns)
    }

    /// True if both election links to `peer`, the dialled and the accepted one, are open and have
    /// delivered a status at or after this time.
    pub fn is_connected(&self, peer: ServerId, since_ns: u64) -> bool {
        let has_link = |is_dialled| {
            self.all.iter().any(|(id, link)| {
                id.is_dialled() == is_dialled
                    && link.peer == peer
                    && link.is_open()
                    && link.status_ns >= Some(since_ns)
            })
        };
        has_link(true) && has_link(false)
    }

    #[inline(always)]
    pub(super) fn apply(&mut self, seen: &Observation<'_>) {
        if let Fact::Received { link, .. } | Fact::Input(&Input::LinkActive { link }) = seen.fact
            && let Some(link) = self.all.get(&link).filter(|link| link.replicates)
        {
            self.heard_ns.insert(link.peer, seen.at_ns);
        }
        match seen.fact {
            Fact::StepBegan(_) => {
                while let Some(link) = self.closed.pop() {
                    self.all.remove(&link);
                }
            }
            Fact::Output(
                _,
                Output::Dial {
                    link, to, address, ..
                },
            ) => {
                self.all
                    .insert(*link, Link::new(*to, Some(address.clone())));
            }
            Fact::Input(&Input::LinkUp {
                link, peer, kind, ..
            }) => {
                let link = self.all.entry(link).or_insert(Link::new(peer, None));
                link.was_up = true;
                link.replicates = kind == LinkKind::Learner;
                self.reached.extend(link.address.clone());
            }
            Fact::Received { link, message, .. } if message.is(MessageKind::Status) => {
                if let Some(link) = self.all.get_mut(&link) {
                    link.status = Some(message.clone());
                    link.status_ns = Some(seen.at_ns);
                    self.first_peer.get_or_insert(link.peer);
                }
            }
            Fact::Input(Input::LinkDown { link }) | Fact::Output(_, Output::LinkClose { link }) => {
                self.all
                    .entry(*link)
                    .and_modify(|link| link.is_closed = true);
                self.closed.push(*link);
            }
            Fact::Killed => self.reached.clear(),
            _ => {}
        }
    }
}
