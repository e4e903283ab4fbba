//! Schedules the lookups of a peer's name while two processes claim its server id.

use super::link::ip_of;
use crate::base::{LinkId, Mono};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// The interval between two lookups. It also precedes the first one, by when a process that is alive
/// has sent its status.
const INTERVAL_TICKS: u64 = 2;

/// Each change of the trusted process after the first doubles the interval, at most this often. Name
/// servers that disagree would otherwise cause an election every few ticks.
const DOUBLINGS_MAX: u32 = 2;

/// A successful lookup.
#[derive(Clone, Debug)]
pub(super) struct Answer {
    pub name: Arc<str>,
    pub addresses: Vec<SocketAddr>,
}

/// The lookups for one server id, from the moment at which it became disputed.
#[derive(Clone, Debug, Default)]
pub(super) struct Recheck {
    next_at: Option<Mono>,
    /// The lookup in progress: the dialled link that it checks, and the name.
    pending: Option<(LinkId, Arc<str>)>,
    lookups: usize,
    changes: u32,
    latest: Option<Answer>,
}

impl Recheck {
    /// Returns the name to resolve, if a lookup for the dialled `link` is due. The `names` take turns.
    pub fn poll(
        &mut self,
        link: LinkId,
        names: &[Arc<str>],
        tick_ms: u64,
        now: Mono,
    ) -> Option<Arc<str>> {
        let doublings = self.changes.saturating_sub(1).min(DOUBLINGS_MAX);
        let interval_ms = (INTERVAL_TICKS * tick_ms) << doublings;
        let next_at = *self.next_at.get_or_insert(now.plus_ms(interval_ms));
        if now < next_at || self.pending.is_some() {
            return None;
        }
        let name = names[self.lookups % names.len()].clone();
        self.lookups += 1;
        self.next_at = Some(now.plus_ms(interval_ms));
        self.pending = Some((link, name.clone()));
        Some(name)
    }

    /// Ends the lookup for `link`. Returns `None` if it has failed, or was not asked for.
    pub fn finish(&mut self, link: LinkId, addresses: Vec<SocketAddr>) -> Option<Answer> {
        let (_, name) = self.pending.take_if(|(pending, _)| *pending == link)?;
        if addresses.is_empty() {
            return None;
        }
        self.latest = Some(Answer { name, addresses });
        self.latest.clone()
    }

    /// Records that an answer has led to another process.
    pub fn record_change(&mut self) {
        self.changes = self.changes.saturating_add(1);
    }

    /// Forgets an answer that lacks `ip`, to which a later dial's own lookup has led.
    pub fn forget_answer_without(&mut self, ip: Option<IpAddr>) {
        let has_ip = |answer: &Answer| answer.addresses.iter().any(|a| Some(ip_of(a)) == ip);
        self.latest.take_if(|answer| !has_ip(answer));
    }

    pub fn latest(&self) -> Option<&Answer> {
        self.latest.as_ref()
    }
}
