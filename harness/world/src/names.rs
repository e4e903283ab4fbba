//! The name service. Lookups can be slow or fail, and each host learns of a moved name at a time of
//! its own, as with DNS caches.

use super::host_id::HostId;
use super::hosts::World;
use gamekeeper_io::simulated::Key;
use gamekeeper_io::time::NS_PER_MS;
use std::collections::{BTreeMap, BTreeSet};

/// How the name servers respond, ordered from the best to the worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Lookups {
    #[default]
    Prompt,
    /// Each lookup succeeds after a random time of at most this many milliseconds.
    Slow(u64),
    /// Each lookup fails after this many milliseconds.
    Failing(u64),
}

/// A name that has changed its address. Until its lag ends, a host gets the old answer or none.
struct Move {
    old: Option<HostId>,
    at_ns: u64,
    lag_ns_max: u64,
    key: Key,
}

impl Move {
    fn is_unknown_to(&self, host: HostId, now_ns: u64) -> bool {
        let key = self.key.and(host.index() as u64);
        !key.and(0).chance(250) && now_ns < self.at_ns + key.and(1).upto(self.lag_ns_max)
    }
}

#[derive(Default)]
pub(super) struct Names {
    /// Host names that resolve in addition to the names of the hosts themselves.
    aliases: BTreeMap<String, HostId>,
    moves: BTreeMap<String, Move>,
    /// The hosts for which no alias resolves.
    outsiders: BTreeSet<HostId>,
    pub(super) lookups: Lookups,
}

impl Names {
    /// The answer that `host` gets for an alias.
    pub(super) fn answer(&self, host: HostId, name: &str, now_ns: u64) -> Option<HostId> {
        match self.moves.get(name) {
            _ if self.outsiders.contains(&host) => None,
            Some(moved) if moved.is_unknown_to(host, now_ns) => {
                let keeps_old = moved.key.and(host.index() as u64).and(2).chance(500);
                if keeps_old { moved.old } else { None }
            }
            Some(_) | None => self.aliases.get(name).copied(),
        }
    }

    fn set(&mut self, name: &str, host: Option<HostId>) -> Option<HostId> {
        self.moves.remove(name);
        match host {
            Some(host) => self.aliases.insert(name.to_string(), host),
            None => self.aliases.remove(name),
        }
    }
}

impl World {
    /// Makes `name` resolve to a host, for all hosts immediately. With `None` the name no longer resolves.
    pub fn set_alias(&self, name: &str, host: Option<HostId>) {
        self.inner.with(|state, _| state.names.set(name, host));
    }

    /// Like [`World::set_alias`], but each host learns of it up to `lag_ms_max` later.
    pub fn move_alias(&self, name: &str, host: Option<HostId>, lag_ms_max: u64) {
        let key = Key::new(self.inner.config.seed, "names");
        self.inner.with(|state, env| {
            let moved = Move {
                old: state.names.set(name, host),
                at_ns: env.now_ns,
                lag_ns_max: lag_ms_max * NS_PER_MS,
                key: key.and(env.now_ns).and(state.names.moves.len() as u64),
            };
            state.names.moves.insert(name.to_string(), moved);
        });
    }

    /// Makes no alias resolve for `host`, as if it were in another DNS domain.
    pub fn hide_aliases_from(&self, host: HostId) {
        self.inner
            .with(|state, _| state.names.outsiders.insert(host));
    }

    /// The names for which `host` still gets a stale answer, or none.
    pub fn lagging_names(&self, host: HostId) -> Vec<String> {
        self.inner.with(|state, env| {
            let moves = state.names.moves.iter();
            moves
                .filter(|(_, moved)| moved.is_unknown_to(host, env.now_ns))
                .map(|(name, _)| name.clone())
                .collect()
        })
    }

    pub fn set_lookups(&self, lookups: Lookups) {
        self.inner.with(|state, _| state.names.lookups = lookups);
    }
}
