//! Validates a client's reconfig request, with the checks in ZooKeeper's order.
//!
//! In ZooKeeper: `PrepRequestProcessor` (case `OpCode.reconfig`) and `ReconfigCommand`.

use crate::base::limits::{MEMBERS_MAX, RECONFIG_BYTES_MAX};
use crate::base::{Incarnation, ServerId, Zxid};
use crate::members::{Configuration, Fingerprint, Member, Members, Roles};
use crate::proto::{ErrorCode, ReconfigRequest};
use std::collections::BTreeMap;

/// The membership settings from the server's configuration.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MemberConfig {
    /// Minimum number of voters after a `reconfig`: 2, or 1 without `standaloneEnabled`.
    pub voters_min: usize,
    /// `reconfigEnabled`. [`Server::new`](crate::server::Server::new) sets this field and `file`.
    pub(crate) may_change: bool,
    /// The fingerprint of the server lines at the start of the process.
    pub(crate) file: Option<Fingerprint>,
}

impl MemberConfig {
    pub(super) fn is_standalone(&self) -> bool {
        self.file == Some(Members::default().fingerprint())
    }
}

/// Drafts the joint configuration that a request asks for. `current` must be committed or differ
/// from the committed one in addresses only. `synced` are the replicas that are caught up.
///
/// # Errors
/// Why the request is rejected.
pub fn draft(
    config: &MemberConfig,
    request: &ReconfigRequest,
    current: &Configuration,
    synced: &BTreeMap<ServerId, Incarnation>,
) -> Result<Configuration, ErrorCode> {
    if request.version != -1 && Zxid::from_wire(request.version) != current.version {
        return Err(ErrorCode::BadVersion);
    }
    let texts = [&request.joining, &request.leaving, &request.members];
    if texts.into_iter().flatten().map(String::len).sum::<usize>() > RECONFIG_BYTES_MAX {
        return Err(ErrorCode::BadArguments);
    }
    let (roles, mut given) = parse(current, request).ok_or(ErrorCode::BadArguments)?;
    let count = roles.voters.len() + roles.observers.len();
    if roles.voters.len() < config.voters_min.max(1) || count > MEMBERS_MAX {
        return Err(ErrorCode::BadArguments);
    }
    let mut joint = current.joint(&roles, synced);
    for (id, line) in &mut given.0 {
        let member = joint
            .members
            .get_mut(id)
            .expect("every listed server is in the joint configuration");
        // A script may copy a member's line from that member's own file, where the host is a
        // wildcard.
        if let Some(old) = member.line.as_ref().filter(|_| line.is_wildcard()) {
            line.host.clone_from(&old.host);
        }
        let has_no_port = line.port == 0 || line.client_addresses().any(|(_, port)| *port == 0);
        if has_no_port || line.is_wildcard() && !line.observes {
            return Err(ErrorCode::BadArguments);
        }
        member.is_requested |= member.line.as_ref() != Some(line);
        member.line = Some(line.clone());
    }
    let lines = joint.members.iter();
    let lines = Members(
        lines
            .filter_map(|(id, member)| Some((*id, member.line.clone()?)))
            .collect(),
    );
    if lines.conflicts().iter().any(|id| given.0.contains_key(id)) {
        return Err(ErrorCode::BadArguments);
    }
    if !current.may_change_to(&roles, synced) {
        return Err(ErrorCode::NewConfigNoQuorum);
    }
    Ok(joint)
}

/// Parses the requested roles and server lines. Returns `None` if the request is malformed.
fn parse(current: &Configuration, request: &ReconfigRequest) -> Option<(Roles, Members)> {
    fn parts(text: &Option<String>) -> impl Iterator<Item = &str> {
        text.as_deref().unwrap_or_default().split([',', '\n'])
    }
    if request.members.is_some() {
        let all = Members::parse(parts(&request.members))?;
        return Some((all.roles(), all));
    }
    let members = current.members.iter();
    let mut observes: BTreeMap<_, _> = members.map(|(id, member)| (*id, member.observes)).collect();
    for leaving in parts(&request.leaving)
        .map(str::trim)
        .filter(|id| !id.is_empty())
    {
        observes.remove(&ServerId(leaving.parse().ok()?));
    }
    let joining = Members::parse(parts(&request.joining))?;
    let names_client = |member: &Member| member.client_addresses().next().is_some();
    if !joining.0.values().all(names_client) {
        return None;
    }
    observes.extend(joining.0.iter().map(|(id, line)| (*id, line.observes)));
    Some((observes.into_iter().collect(), joining))
}
