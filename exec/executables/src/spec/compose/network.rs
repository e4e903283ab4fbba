//! Gives the machines their names and addresses. All of them are in one network.

use super::keys::Unused;
use super::model::{Endpoint, File, Pool, parse_extra_host};
use super::service::HOSTNAME_BYTES_MAX;
use super::{Result, Service};
use std::collections::BTreeSet;
use std::net::Ipv4Addr;

/// The pool of a network that configures none. It is Docker's first, and contains none of the
/// simulator's own addresses.
const DEFAULT_POOL: &str = "172.18.0.0/16";

pub(super) fn connect(services: &mut [Service], file: &File, unused: &mut Unused) -> Result<()> {
    let networks = BTreeSet::from_iter(services.iter().flat_map(|it| it.spec.networks.keys()));
    if networks.len() > 1 {
        unused.add("several networks");
    }
    let mut taken = BTreeSet::new();
    for service in services.iter_mut() {
        let address = static_address(service).map_err(|it| service.blame(it))?;
        if let Some(address) = address.filter(|it| !taken.insert(*it)) {
            return Err(service.blame(format!(
                "another service has the address {address}; change one"
            )));
        }
        service.nodes[0].wiring.address = address;
    }
    for index in 0..services.len() {
        let aliases = aliases(&services[index], services);
        let service = &mut services[index];
        let extra_hosts = Vec::from_iter(
            service
                .spec
                .extra_hosts
                .iter()
                .filter_map(|it| parse_extra_host(it)),
        );
        let mut pool = free_addresses(service, file)?;
        for (number, node) in (1..).zip(&mut service.nodes) {
            let name = node.name.clone().unwrap_or_default();
            let wiring = &mut node.wiring;
            let mut hostname = service.spec.hostname.clone().unwrap_or(name.clone());
            hostname.truncate(hostname.floor_char_boundary(HOSTNAME_BYTES_MAX));
            let container = format!("{}-{}-{number}", file.name, service.name);
            // The first name is the one that a reverse lookup returns.
            wiring.aliases = [vec![hostname.clone(), name, container], aliases.clone()].concat();
            wiring.hostname = Some(hostname);
            wiring.extra_hosts = extra_hosts.clone();
            wiring.address = wiring.address.or_else(|| pool.find(|it| taken.insert(*it)));
            if wiring.address.is_none() {
                return Err(format!(
                    "the network of `{}` has no free address; enlarge its subnet",
                    service.name
                ));
            }
        }
    }
    Ok(())
}

fn endpoints(service: &Service) -> impl Iterator<Item = &Endpoint> {
    service.spec.networks.values().flatten()
}

fn static_address(service: &Service) -> Result<Option<Ipv4Addr>> {
    match Vec::from_iter(endpoints(service).filter_map(|it| it.ipv4_address))[..] {
        [] => Ok(None),
        [_] if service.nodes.len() > 1 => {
            Err("replicas cannot share an `ipv4_address`; remove it".into())
        }
        [address] if is_usable(address) => Ok(Some(address)),
        [address] => Err(format!(
            "a machine cannot have the address {address}; choose another"
        )),
        _ => Err("a machine has one address; remove the other `ipv4_address`".into()),
    }
}

fn is_usable(address: Ipv4Addr) -> bool {
    !(address.is_loopback()
        || address.is_unspecified()
        || address.is_multicast()
        || address.is_broadcast())
}

/// Returns the addresses that a service may be given: those of its first network with a subnet.
fn free_addresses(
    service: &Service,
    file: &File,
) -> Result<impl Iterator<Item = Ipv4Addr> + use<>> {
    let mut pools = service
        .spec
        .networks
        .keys()
        .filter_map(|it| file.networks.get(it))
        .flat_map(|it| &it.ipam.config);
    let range = |pool: &'_ Pool| pool.ip_range.clone().or(pool.subnet.clone());
    let text = pools.find_map(range).unwrap_or(DEFAULT_POOL.into());
    let parse = || {
        let (base, bits) = text.split_once('/')?;
        let host_mask = u32::MAX.checked_shr(bits.parse().ok()?)?;
        let first = base.parse::<Ipv4Addr>().ok()?.to_bits() & !host_mask;
        // The second address is that of Docker's gateway, and the last is for broadcasts.
        Some(first.checked_add(2)?..first + host_mask)
    };
    let range = parse().ok_or(format!(
        "`{text}` is not an IPv4 subnet; IPv6 is not simulated"
    ))?;
    Ok(range.map(Ipv4Addr::from_bits).filter(|it| is_usable(*it)))
}

/// Returns the names that all replicas of a service have.
fn aliases(service: &Service, all: &[Service]) -> Vec<String> {
    let linked = all
        .iter()
        .flat_map(|it| &it.spec.links)
        .filter_map(|it| it.split_once(':'))
        .filter(|(name, _)| *name == service.name);
    let mut aliases = vec![service.name.clone()];
    aliases.extend(service.spec.container_name.clone());
    aliases.extend(endpoints(service).flat_map(|it| it.aliases.clone()));
    aliases.extend(linked.map(|(_, alias)| alias.into()));
    aliases
}
