//! The operator's `reconfig` requests, and the text in which their effect shows.

use super::config::{CLIENT_PORT, ELECTION_PORT, PEER_PORT};
use super::deployment::Roster;
use bytes::Bytes;
use gamekeeper_core::base::ServerId;
use gamekeeper_core::proto::ReconfigRequest;
use std::collections::BTreeMap;

/// A membership change that the operator makes with a `reconfig` request.
#[derive(Clone, Debug)]
pub struct Change {
    pub next: Roster,
    /// False if only addresses change, which a leader may also do by itself.
    pub changes_roles: bool,
    pub request: ReconfigRequest,
    /// The start of each line that the request must publish, up to the host.
    addresses: Vec<String>,
}

impl Change {
    pub fn new(
        current: &Roster,
        next: &Roster,
        hosts: &BTreeMap<ServerId, String>,
        is_incremental: bool,
    ) -> Change {
        let line = |id: ServerId| {
            let role = if next.voters.contains(&id) {
                "participant"
            } else {
                "observer"
            };
            format!(
                "server.{id}={}:{PEER_PORT}:{ELECTION_PORT}:{role};{CLIENT_PORT}",
                hosts[&id]
            )
        };
        let join = |parts: Vec<String>| (!parts.is_empty()).then(|| parts.join(","));
        let mut request = ReconfigRequest::default();
        if is_incremental {
            let differs = |id: &ServerId| {
                !current.contains(*id) || current.voters.contains(id) != next.voters.contains(id)
            };
            let leaving = current.members().filter(|id| !next.contains(*id));
            request.joining = join(next.members().filter(differs).map(line).collect());
            request.leaving = join(leaving.map(|id| id.to_string()).collect());
        } else {
            request.members = join(next.members().map(line).collect());
        }
        Change {
            next: next.clone(),
            changes_roles: current != next,
            request,
            addresses: if is_incremental {
                Vec::new()
            } else {
                next.members()
                    .map(|id| format!("server.{id}={}:", hosts[&id]))
                    .collect()
            },
        }
    }

    /// True if this text of `/zookeeper/config` has the requested members and addresses. A minority
    /// of the requested participants may still be observers.
    pub fn is_shown_by(&self, data: Option<Bytes>) -> bool {
        let text = String::from_utf8_lossy(data.as_deref().unwrap_or_default());
        // A sole member that knows no address of its own publishes nothing.
        let is_alone = text.is_empty() && self.next.members().count() == 1;
        is_alone
            || self.addresses.iter().all(|line| text.contains(line))
                && parse_config(data.clone()).is_some_and(|(roster, _)| {
                    roster.members().eq(self.next.members())
                        && roster.voters.is_subset(&self.next.voters)
                        && 2 * roster.voters.len() > self.next.voters.len()
                })
    }
}

/// The membership and version in the text of `/zookeeper/config`. The text of a sole member may be
/// empty.
pub fn parse_config(data: Option<Bytes>) -> Option<(Roster, i64)> {
    if data.as_ref().is_none_or(Bytes::is_empty) {
        return Some((Roster::default(), -1));
    }
    let mut roster = Roster::default();
    let mut version = None;
    for line in std::str::from_utf8(&data?).ok()?.lines() {
        let (key, value) = line.split_once('=')?;
        match key.strip_prefix("server.") {
            Some(id) if value.contains(":observer") => {
                _ = roster.observers.insert(ServerId(id.parse().ok()?))
            }
            Some(id) => _ = roster.voters.insert(ServerId(id.parse().ok()?)),
            None => version = i64::from_str_radix(value, 16).ok(),
        }
    }
    Some((roster, version?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reply_must_show_the_requested_membership() {
        let roster = |voters: &[u16]| Roster {
            voters: voters.iter().copied().map(ServerId).collect(),
            ..Roster::default()
        };
        let hosts = BTreeMap::from([(ServerId(1), "a".to_string())]);
        let change = Change::new(&roster(&[1, 2]), &roster(&[1]), &hosts, true);
        assert_eq!(change.request.leaving.as_deref(), Some("2"));
        let shows = |text: &'static str| change.is_shown_by(Some(Bytes::from(text)));
        assert!(shows("server.1=a:1:2:participant\nversion=5"));
        assert!(!shows(
            "server.1=a:1:2:participant\nserver.2=b:1:2:participant\nversion=1"
        ));
        assert!(!shows("server.1=a:1:2:observer\nversion=5"));
        assert!(!shows("the data of another node"));
    }
}
