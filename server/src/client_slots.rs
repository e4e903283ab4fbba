//! Limits on client connections and on the memory that holds their unread responses.
//!
//! Each connection occupies a slot. The slot is released only when the socket and its buffered
//! responses are gone, which may be after the state machine has closed the connection. No client
//! address can use all the memory: an address gets no large responses while its unread bytes exceed
//! the memory that is still free.

use crate::config::HostConfig;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Size of the address table above which addresses without a connection are removed.
const ADDRS_KEPT_MAX: usize = 4096;

/// A count of unread bytes, shared by the table and by every slot that contributes to it.
type Unread = Arc<AtomicUsize>;

#[derive(Default)]
pub(crate) struct ClientSlots {
    all: Unread,
    by_addr: BTreeMap<IpAddr, Unread>,
}

pub(crate) struct ClientSlot {
    /// Limit on the unread bytes of all clients together.
    unread_max: usize,
    unread: AtomicUsize,
    of_addr: Unread,
    of_all: Unread,
}

/// The number of slots that share a counter. The table holds the one other reference.
fn taken(slots: &Unread) -> usize {
    Arc::strong_count(slots) - 1
}

impl ClientSlots {
    /// Takes a connection slot for a client at `addr`.
    ///
    /// # Errors
    /// Describes the connection limit that was reached.
    pub(crate) fn take(
        &mut self,
        addr: IpAddr,
        config: &HostConfig,
    ) -> Result<Arc<ClientSlot>, String> {
        let (max, max_per_addr) = (config.clients_max, config.clients_per_addr_max);
        if self.by_addr.len() > ADDRS_KEPT_MAX {
            self.by_addr.retain(|_, slots| taken(slots) > 0);
        }
        let of_addr = self.by_addr.entry(addr.to_canonical()).or_default();
        if taken(of_addr) >= max_per_addr {
            return Err(format!(
                "its address already has {max_per_addr} connections (maxClientCnxns)"
            ));
        }
        if taken(&self.all) >= max {
            return Err(format!("the server already has {max} client connections"));
        }
        Ok(Arc::new(ClientSlot {
            unread_max: config.clients_backlog_bytes_max,
            unread: AtomicUsize::new(0),
            of_addr: of_addr.clone(),
            of_all: self.all.clone(),
        }))
    }
}

impl ClientSlot {
    pub(crate) fn set_unread(&self, bytes: usize) {
        let before = self.unread.load(Relaxed);
        if bytes != before {
            self.unread.store(bytes, Relaxed);
            for sum in [&self.of_addr, &self.of_all] {
                sum.fetch_add(bytes.wrapping_sub(before), Relaxed);
            }
        }
    }

    /// Whether the client's address may accumulate more unread bytes.
    pub(crate) fn has_capacity(&self) -> bool {
        let free = self.unread_max.saturating_sub(self.of_all.load(Relaxed));
        self.of_addr.load(Relaxed) < free
    }
}

impl Drop for ClientSlot {
    fn drop(&mut self) {
        self.set_unread(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gamekeeper_core::base::ServerId;

    fn config() -> HostConfig {
        let nowhere = ([127, 0, 0, 1], 0).into();
        HostConfig::new(ServerId(1), nowhere, None, "")
    }

    #[test]
    fn one_address_can_use_only_half_of_the_memory() {
        let (mut slots, mut config) = (ClientSlots::default(), config());
        config.clients_backlog_bytes_max = 1000;
        let mut take = |last| {
            slots
                .take([10, 0, 0, last].into(), &config)
                .expect("is free")
        };
        let (greedy, other): (Vec<_>, _) = ((0..100).map(|_| take(1)).collect(), take(2));
        for slot in greedy.iter().cycle().take(1000) {
            if slot.has_capacity() {
                slot.set_unread(slot.unread.load(Relaxed) + 10);
            }
        }
        assert_eq!(greedy[0].of_all.load(Relaxed), 500);
        assert!(!greedy[0].has_capacity() && other.has_capacity());
        drop(greedy);
        assert_eq!(other.of_all.load(Relaxed), 0);
        assert_eq!(taken(&slots.all), 1);
    }
}
