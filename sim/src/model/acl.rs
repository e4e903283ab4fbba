//! ZooKeeper's rule for read access. It shares no code with the server's, so that a check does not
//! inherit its bugs.

use gamekeeper_core::proto::{Acl, Id, perms};
use std::net::IpAddr;

/// True if a client with this identity may read a znode with this ACL.
pub fn may_read(acl: &[Acl], identity: &Id) -> bool {
    let grants = |entry: &Acl| entry.perms & perms::READ != 0 && is_match(&entry.id, identity);
    acl.is_empty() || identity.scheme == "super" || acl.iter().any(grants)
}

fn is_match(entry: &Id, identity: &Id) -> bool {
    match (&*entry.scheme, &*identity.scheme) {
        ("world", _) => entry.id == "anyone",
        ("ip", "ip") => is_in_network(&identity.id, &entry.id),
        ("sasl", "sasl") if identity.id == "super" => true,
        _ => entry == identity,
    }
}

/// `network` is an address, optionally followed by `/` and the length of a prefix.
fn is_in_network(address: &str, network: &str) -> bool {
    let Some((base, prefix_bits)) = network.split_once('/') else {
        return address
            .parse::<IpAddr>()
            .is_ok_and(|ip| network.parse() == Ok(ip));
    };
    let common_bits = match (address.parse(), base.parse()) {
        (Ok(IpAddr::V4(a)), Ok(IpAddr::V4(b))) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        (Ok(IpAddr::V6(a)), Ok(IpAddr::V6(b))) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        _ => return false,
    };
    prefix_bits
        .parse()
        .is_ok_and(|bits: u32| bits <= common_bits)
}
