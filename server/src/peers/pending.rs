//! Connections to the quorum port that have not completed the hello.
//!
//! Any host can open such connections, and a flood of them must not lock out a member. A new
//! connection is therefore always admitted, and an old one is evicted if a limit is exceeded. For
//! the per-address limit, that is the oldest connection from the same address. For the total limit,
//! it is the oldest connection from a non-member's address, if there is one.

use super::shared::Shared;
use gamekeeper_core::base::{Mono, ServerId};
use gamekeeper_runtime::Runtime;
use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::oneshot;

const PENDING_MAX: usize = 512;

const PENDING_PER_ADDR_MAX: usize = 128;

/// Minimum interval between DNS lookups of the members' names, ms.
const RESOLVE_MS: u64 = 10_000;

type Members = BTreeMap<ServerId, Vec<SocketAddr>>;

#[derive(Default)]
pub(crate) struct PendingLinks {
    /// The pending connections, oldest first. Dropping a sender closes its connection.
    links: VecDeque<(IpAddr, oneshot::Sender<Infallible>)>,
    /// The members' addresses, resolved only when the number of links nears the limit.
    members: Arc<Mutex<Members>>,
    resolved_at: Option<Mono>,
}

impl PendingLinks {
    /// Adds a connection, which stays pending while the returned receiver exists. When the receiver
    /// completes, the caller must close the connection.
    pub(crate) fn add(&mut self, addr: IpAddr) -> oneshot::Receiver<Infallible> {
        self.links.retain(|(_, link)| !link.is_closed());
        let (link, closed) = oneshot::channel();
        self.links.push_back((addr, link));
        let same = |(other, _): &(IpAddr, _)| *other == addr;
        let oldest = if self.links.iter().filter(|link| same(link)).count() > PENDING_PER_ADDR_MAX {
            self.links.iter().position(same)
        } else if self.links.len() > PENDING_MAX {
            let members = lock(&self.members);
            let is_member = |addr: &IpAddr| {
                members
                    .values()
                    .flatten()
                    .any(|member| member.ip().to_canonical() == *addr)
            };
            let non_member = self.links.iter().position(|(addr, _)| !is_member(addr));
            non_member.or(Some(0))
        } else {
            None
        };
        if let Some(oldest) = oldest {
            self.links.remove(oldest);
        }
        closed
    }

    /// Resolves the members' addresses if eviction may need them soon.
    pub(crate) fn resolve_members<R: Runtime>(&mut self, shared: &Shared<R>) {
        let now = shared.runtime.now().mono;
        let fresh = self
            .resolved_at
            .is_some_and(|at| now < at.plus_ms(RESOLVE_MS));
        if self.links.len() < PENDING_MAX / 2 || fresh {
            return;
        }
        self.resolved_at = Some(now);
        let peers = shared.peers().clone();
        for (&member, name) in peers
            .iter()
            .filter_map(|(id, names)| Some((id, names.first()?)))
        {
            let runtime = shared.runtime.clone();
            let name = name.clone();
            let members = self.members.clone();
            shared.runtime.spawn("resolve", async move {
                if let Ok(addrs) = runtime.resolve(&name).await {
                    lock(&members).insert(member, addrs);
                }
            });
        }
    }
}

fn lock(members: &Mutex<Members>) -> MutexGuard<'_, Members> {
    members.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::oneshot::error::TryRecvError;

    #[test]
    fn non_members_cannot_lock_out_a_member() {
        let mut pending = PendingLinks::default();
        let member = SocketAddr::from(([10, 0, 0, 1], 2888));
        lock(&pending.members).insert(ServerId(1), vec![member]);
        let mut from_member = pending.add(member.ip());
        let mut non_members: Vec<_> = (0..10_000_u32)
            .map(|n| pending.add(IpAddr::from(n.to_be_bytes())))
            .collect();
        let open = |link: &mut oneshot::Receiver<_>| link.try_recv() == Err(TryRecvError::Empty);
        assert!(open(&mut from_member));
        let still_open = non_members.iter_mut().map(open).filter(|open| *open);
        assert_eq!(still_open.count(), PENDING_MAX - 1);
    }
}
