//! What clients take: connections, and memory for what they have not read.
//!
//! A slot is held until its socket and its unread bytes are gone, also after the machine has closed the
//! connection. No address can take all the memory: it gets no long answers while it leaves more unread
//! than is free for the others.

use crate::config::HostConfig;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Size of the table of addresses at which those without a connection are removed.
const ADDRS_KEPT_MAX: usize = 4096;

/// Unread bytes. Besides the table each slot has a reference.
type Unread = Arc<AtomicUsize>;

#[derive(Default)]
pub(crate) struct ClientSlots {
    all: Unread,
    by_addr: BTreeMap<IpAddr, Unread>,
}

pub(crate) struct ClientSlot {
    /// Limit for all clients.
    unread_max: usize,
    unread: AtomicUsize,
    of_addr: Unread,
    of_all: Unread,
}

fn taken(slots: &Unread) -> usize {
    Arc::strong_count(slots) - 1
}

impl ClientSlots {
    /// # Errors
    /// Why there is none for this address.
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
                "{max_per_addr} from its address are open (maxClientCnxns)"
            ));
        }
        if taken(&self.all) >= max {
            return Err(format!("{max} are open"));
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

    /// May its client leave more unread?
    pub(crate) fn has_room(&self) -> bool {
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
    fn many_clients_of_one_address_leave_half_of_the_memory_to_others() {
        let (mut slots, mut config) = (ClientSlots::default(), config());
        config.clients_backlog_bytes_max = 1000;
        let mut take = |last| {
            slots
                .take([10, 0, 0, last].into(), &config)
                .expect("is free")
        };
        let (greedy, other): (Vec<_>, _) = ((0..100).map(|_| take(1)).collect(), take(2));
        for slot in greedy.iter().cycle().take(1000) {
            if slot.has_room() {
                slot.set_unread(slot.unread.load(Relaxed) + 10);
            }
        }
        assert_eq!(greedy[0].of_all.load(Relaxed), 500);
        assert!(!greedy[0].has_room() && other.has_room());
        drop(greedy);
        assert_eq!(other.of_all.load(Relaxed), 0);
        assert_eq!(taken(&slots.all), 1);
    }
}
