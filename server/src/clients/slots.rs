//! Limits on client connections.
//!
//! Each connection occupies a slot. The slot is released only when its buffered responses are
//! gone, which may be after the state machine has closed the connection. The socket stays open until
//! the client's close is read, by when the client may have connected again. Sockets therefore have
//! slots of their own, and twice as many as far as the file descriptors allow.
//!
//! The last slots are a reserve for addresses that have few connections, so that a few hosts
//! cannot lock out all others. No connection is ever evicted.

use crate::config::HostConfig;
use gamekeeper_core::base::Limit;
use gamekeeper_core::base::fair_queue::client_key;
use gamekeeper_core::base::limits::CLIENTS_MAX;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

/// The cleanup interval: whenever the table has grown by this many groups, the groups without
/// connections are removed.
const GROUPS_ADDED_MAX: usize = 4096;

/// A host gets a slot from the reserve only if the number of free slots exceeds this multiple of
/// the slots that the host already has.
const FREE_PER_TAKEN: usize = 16;

/// The file descriptors that clients cannot use. Unauthenticated connections can occupy 816 of them:
/// 512 on the quorum port, 128 on each HTTP port, and 48 with monitoring commands. The others
/// remain for the log, snapshots and peers.
const FILES_RESERVED: usize = 1024;

/// The number of slots.
fn slots_max(config: &HostConfig) -> usize {
    let wanted = match config.clients_max {
        usize::MAX => CLIENTS_MAX,
        set => set,
    };
    wanted.min(client_files_max(config))
}

fn client_files_max(config: &HostConfig) -> usize {
    config.files_max - FILES_RESERVED.min(config.files_max / 2)
}

/// The number of slots in the reserve. An operator who lifts the limit per address expects many
/// clients behind one address, which then gets all of `maxCnxns`, or else nearly all slots.
fn slots_reserved(config: &HostConfig) -> usize {
    let max = slots_max(config);
    if config.clients_per_addr_max != usize::MAX {
        max / 4
    } else if config.clients_max == max {
        0
    } else {
        max / 64
    }
}

/// Clients whose slots are counted together.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Group {
    Address(IpAddr),
    /// An IPv4 address or an IPv6 /64 prefix.
    Host(IpAddr),
    /// An IPv4 address or an IPv6 /48 prefix. This group counts only slots taken from the reserve.
    Site(IpAddr),
}

/// The number of slots of a group, as the references that the table and those slots hold.
type Counter = Arc<()>;

pub(crate) struct ClientSlots {
    max: usize,
    reserved: usize,
    max_per_addr: usize,
    all: Counter,
    groups: BTreeMap<Group, Counter>,
    /// The size of `groups` after its last cleanup.
    groups_kept: usize,
}

pub(crate) struct ClientSlot {
    /// The groups toward which this slot counts.
    _counters: Vec<Counter>,
}

/// The number of slots that share a counter. The table holds the one other reference.
fn taken(slots: &Counter) -> usize {
    Arc::strong_count(slots) - 1
}

impl ClientSlots {
    /// Creates the slots of the connections that are served, or still have output.
    pub(crate) fn of_connections(config: &HostConfig) -> ClientSlots {
        ClientSlots {
            max: slots_max(config),
            reserved: slots_reserved(config),
            max_per_addr: config.clients_per_addr_max,
            all: Counter::default(),
            groups: BTreeMap::new(),
            groups_kept: 0,
        }
    }

    /// Creates the slots of all open sockets.
    pub(crate) fn of_sockets(config: &HostConfig) -> ClientSlots {
        let connections = ClientSlots::of_connections(config);
        ClientSlots {
            max: connections
                .max
                .saturating_mul(2)
                .min(client_files_max(config)),
            max_per_addr: connections.max_per_addr.saturating_mul(2),
            ..connections
        }
    }

    /// Takes a connection slot for a client at `addr`.
    ///
    /// # Errors
    /// The connection limit that was reached.
    pub(crate) fn take(&mut self, addr: IpAddr) -> Result<Arc<ClientSlot>, Limit> {
        if self.groups.len() > self.groups_kept + GROUPS_ADDED_MAX {
            self.groups.retain(|_, slots| taken(slots) > 0);
            self.groups_kept = self.groups.len();
        }
        let addr = addr.to_canonical();
        let site = match addr {
            IpAddr::V4(_) => addr,
            IpAddr::V6(addr) => Ipv6Addr::from_bits(addr.to_bits() >> 80 << 80).into(),
        };
        let (addr, host, site) = (
            Group::Address(addr),
            Group::Host(client_key(addr)),
            Group::Site(site),
        );
        let count = |group| self.groups.get(&group).map_or(0, taken);
        let free = self.max.saturating_sub(taken(&self.all));
        let is_reserve = free <= self.reserved;
        if count(addr) >= self.max_per_addr {
            return Err(Limit::AddressConnections);
        }
        if free == 0 {
            return Err(Limit::Connections);
        }
        if is_reserve && (count(host) * FREE_PER_TAKEN >= free || count(site) >= free) {
            return Err(Limit::ReservedConnections);
        }
        let mut join = |group| self.groups.entry(group).or_default().clone();
        let mut counters = vec![self.all.clone(), join(addr), join(host)];
        counters.extend(is_reserve.then(|| join(site)));
        Ok(Arc::new(ClientSlot {
            _counters: counters,
        }))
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

    /// Lets each address take as many of 300 slots as it can. Returns true if the address `other`
    /// can still take two slots.
    fn leaves_slots(
        greedy: impl Iterator<Item = IpAddr>,
        per_addr_max: usize,
        other: &str,
    ) -> bool {
        let mut config = config();
        config.clients_max = 300;
        config.clients_per_addr_max = per_addr_max;
        let mut slots = ClientSlots::of_connections(&config);
        let mut held = Vec::new();
        for addr in greedy {
            held.extend(std::iter::from_fn(|| slots.take(addr).ok()));
        }
        assert!(held.len() >= 225, "only a quarter is reserved");
        let other = other.parse().expect("an address");
        let taken = [(); 2].map(|()| slots.take(other));
        taken.iter().all(Result::is_ok)
    }

    #[test]
    fn a_few_addresses_or_prefixes_cannot_take_all_slots() {
        let v4 = |count| (0..count).map(|n| IpAddr::from([10, 0, 0, n]));
        assert!(leaves_slots(v4(20), 60, "10.0.1.1"));
        assert!(leaves_slots(v4(1), 299, "10.0.1.1"));
        let hosts = (0..1000).map(|n| IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, n]));
        assert!(leaves_slots(hosts, 60, "2001:db8:0:1::1"));
        let subnets = (0..1000).map(|n| IpAddr::from([0x2001, 0xdb8, 0, n, 0, 0, 0, 1]));
        assert!(leaves_slots(subnets, 60, "2001:db8:1::1"));
    }

    #[test]
    fn an_unlimited_address_gets_max_cnxns_but_not_the_reserved_files() {
        for (files_max, clients_max, expected, admits_other) in [
            (4096, usize::MAX, 3024, true),
            (4096, 5000, 3024, true),
            (4096, 1000, 1000, false),
            (1024, usize::MAX, 504, true),
            (65_536, usize::MAX, 16_128, true),
            (65_536, 20_000, 20_000, false),
        ] {
            let mut config = config();
            config.files_max = files_max;
            config.clients_max = clients_max;
            let mut slots = ClientSlots::of_connections(&config);
            let mut take = |last| slots.take([10, 0, 0, last].into()).ok();
            let held: Vec<_> = std::iter::from_fn(|| take(1)).collect();
            assert_eq!((held.len(), take(2).is_some()), (expected, admits_other));
        }
    }
}
