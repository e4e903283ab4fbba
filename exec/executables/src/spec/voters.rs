//! The key `voters`, which promises that any majority of these servers answers the clients.

use crate::spec::machine::{MachineSpec, Role};
use std::collections::BTreeSet;

/// The number of voters that a majority can do without.
pub fn tolerated(voters: &BTreeSet<u16>) -> usize {
    voters.len().saturating_sub(1) / 2
}

/// Returns the ids of the servers that have these names or host names, or belong to such a group.
pub(super) fn resolve(names: &[String], machines: &[MachineSpec]) -> Result<BTreeSet<u16>, String> {
    let servers = Vec::from_iter(machines.iter().filter(|it| it.role == Role::Server));
    let labels = (1..)
        .zip(&servers)
        .map(|(id, it)| it.name.clone().unwrap_or_else(|| format!("s{id}")));
    let labels = Vec::from_iter(labels);
    let find = |name: &str| {
        let mut all = (1..).zip(&labels);
        all.find_map(|(id, label)| (label == name || format!("s{id}") == name).then_some(id))
    };
    let mut voters = BTreeSet::<u16>::new();
    for name in names {
        let ids = match find(name) {
            Some(id) => vec![id],
            None => Vec::from_iter((1..).map_while(|number| find(&format!("{name}-{number}")))),
        };
        if ids.is_empty() {
            return Err(format!(
                "there is no server `{name}`; use one of {}",
                labels.join(", ")
            ));
        }
        if !ids.into_iter().all(|id| voters.insert(id)) {
            return Err(format!("`{name}` repeats a server; list each one once"));
        }
    }
    if tolerated(&voters) == 0 {
        return Err(
            "fewer than three voters tolerate no failure; list more, or remove the key".into(),
        );
    }
    if voters
        .iter()
        .all(|id| servers[usize::from(*id) - 1].is_exempt)
    {
        return Err(
            "all of them are exempt from faults; allow faults on one, or remove the key".into(),
        );
    }
    Ok(voters)
}
