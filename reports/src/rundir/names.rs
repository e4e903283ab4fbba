//! The names under which reports show machines.

use crate::timeline::{Actor, printable};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The machines that have a name, by their host names such as `s1` and `c2`. The trace and the
/// history always use host names.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct MachineNames(BTreeMap<String, String>);

impl MachineNames {
    pub fn insert(&mut self, machine: Actor, name: String) {
        self.0.insert(machine.to_string(), name);
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn get(&self, host: &str) -> Option<&str> {
        self.0.get(host).map(String::as_str)
    }

    /// Returns the name of an actor, or else a form such as `s1` or `process 4`.
    pub fn label(&self, actor: Actor) -> String {
        let host = actor.to_string();
        self.get(&host).map_or(host, printable)
    }

    /// Returns the name of a server, or else its host name.
    pub fn server_label(&self, id: u16) -> String {
        self.label(Actor::Server(id))
    }

    /// Returns the name of a server, or else `server N`, for use in a sentence.
    pub fn describe_server(&self, id: u16) -> String {
        let name = self.get(&Actor::Server(id).to_string());
        name.map_or_else(|| format!("server {id}"), printable)
    }

    /// Formats a list of names, in which a server without a name has its id: `[1, proxy]`.
    pub fn describe_servers(&self, ids: &[u16]) -> String {
        let names = ids.iter().map(|id| {
            let name = self.get(&Actor::Server(*id).to_string());
            name.map_or_else(|| id.to_string(), printable)
        });
        format!("[{}]", Vec::from_iter(names).join(", "))
    }

    /// Returns the host name of the machine with this name.
    pub fn find_host(&self, name: &str) -> Option<&str> {
        let (host, _) = self.0.iter().find(|(_, known)| *known == name)?;
        Some(host)
    }

    /// Returns the id of the server with this name.
    pub fn find_server(&self, name: &str) -> Option<u16> {
        self.find_host(name)?.strip_prefix('s')?.parse().ok()
    }
}
