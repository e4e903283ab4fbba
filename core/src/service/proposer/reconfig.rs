//! Validates a client's reconfig request, with the checks in ZooKeeper's order.
//!
//! In ZooKeeper: `PrepRequestProcessor` (case `OpCode.reconfig`) and `ReconfigCommand`.

use super::backlog::Backlog;
use crate::base::limits::{MEMBERS_MAX, RECONFIG_BYTES_MAX};
use crate::base::{Incarnation, Mono, ServerId, Zxid};
use crate::members::{Configuration, Member, Members, Roles};
use crate::proto::{ErrorCode, ReconfigRequest};
use crate::service::forwarding::{ForwardedRequest, ForwardedWrite};
use std::collections::{BTreeMap, BTreeSet};

/// How long a request waits for removed servers to catch up, in ms.
const WAIT_MS: u64 = 2_000;

/// The membership settings from the server's configuration.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MemberConfig {
    /// Minimum number of voters after a `reconfig`: 2, or 1 without `standaloneEnabled`.
    pub voters_min: usize,
    /// `reconfigEnabled`. [`Server::new`](crate::server::Server::new) sets this field and the next.
    pub(crate) may_change: bool,
    /// True if the server has no server lines.
    pub(crate) is_standalone: bool,
}

/// The next log entry for a `reconfig` request.
#[derive(Debug)]
pub enum Draft {
    /// The joint configuration, which is the request's transaction.
    Joint(Configuration),
    /// A configuration that adds the request's removed servers as observers, because they
    /// cannot catch up otherwise. The request waits until they have caught up.
    Observers(Configuration),
    /// None yet. The request waits until this leader has applied the end of the previous
    /// reconfiguration, which a follower with a faster disk may already have reported.
    Later,
}

/// A request that waits after its [`Draft::Observers`] or [`Draft::Later`]. Other connections are not delayed.
#[derive(Debug)]
struct Wait {
    returning: Vec<ServerId>,
    until: Mono,
    /// The server that forwarded the request.
    origin: ServerId,
    /// The request, and the later writes of its connection. Their server limits their number.
    writes: Vec<ForwardedWrite>,
}

/// What a leader needs in order to decide on `reconfig` requests.
#[derive(Debug)]
pub struct Reconfigs {
    config: MemberConfig,
    /// See [`Update::Synced`](crate::committed_log::Update::Synced).
    pub synced: BTreeMap<ServerId, Incarnation>,
    pub excluded: BTreeSet<ServerId>,
    waits: Vec<Wait>,
}

impl Reconfigs {
    pub fn new(config: MemberConfig) -> Reconfigs {
        Reconfigs {
            config,
            synced: BTreeMap::new(),
            excluded: BTreeSet::new(),
            waits: Vec::new(),
        }
    }

    /// Decides on a request. `current` is the last configuration that was proposed, and `applied`
    /// the last one that was applied.
    ///
    /// # Errors
    /// Why the request is rejected.
    pub fn draft(
        &self,
        request: &ReconfigRequest,
        current: Option<&Configuration>,
        applied: Option<&Configuration>,
    ) -> Result<Draft, ErrorCode> {
        if !self.config.may_change {
            return Err(ErrorCode::ReconfigDisabled);
        }
        if self.config.is_standalone {
            return Err(ErrorCode::Unimplemented);
        }
        let (current, applied) = current.zip(applied).ok_or(ErrorCode::Unimplemented)?;
        if current.is_joint() || self.waits.iter().any(|wait| !wait.returning.is_empty()) {
            return Err(ErrorCode::ReconfigInProgress);
        }
        let joint = joint(&self.config, request, current, &self.synced)?;
        let roles = joint.roles();
        let returns = |id| {
            self.excluded.contains(&id) && current.was_removed(id) && current.member(id).is_none()
        };
        if !roles.has_majority(|id| self.synced.contains_key(&id) || returns(id)) {
            Err(ErrorCode::NewConfigNoQuorum)
        } else if !joint.may_succeed(current, applied) {
            if applied.is_joint() {
                // Only after all checks, because the caller reports `NoAuth` for any draft.
                Ok(Draft::Later)
            } else {
                Err(ErrorCode::ReconfigInProgress)
            }
        } else if roles.voters.into_iter().any(returns) {
            Ok(Draft::Observers(current.with_former_members_of(&joint)))
        } else {
            Ok(Draft::Joint(joint))
        }
    }

    /// The removed servers that `draft` adds.
    pub fn returning(&self, draft: &Configuration) -> Vec<ServerId> {
        self.excluded
            .iter()
            .copied()
            .filter(|id| draft.member(*id).is_some())
            .collect()
    }

    /// Postpones a request while the applied configuration is joint, and while these servers catch up.
    pub fn begin_wait(
        &mut self,
        origin: ServerId,
        request: ForwardedWrite,
        returning: Vec<ServerId>,
        now: Mono,
    ) {
        self.waits.push(Wait {
            returning,
            until: now.plus_ms(WAIT_MS),
            origin,
            writes: vec![request],
        });
    }

    /// Postpones a write if it follows a waiting request on its connection. Returns true if it does.
    pub fn try_postpone(&mut self, origin: ServerId, write: &ForwardedWrite) -> bool {
        let precedes =
            |wait: &&mut Wait| wait.origin == origin && wait.writes[0].id.conn == write.id.conn;
        let wait = self.waits.iter_mut().find(precedes);
        wait.map(|wait| wait.writes.push(write.clone())).is_some()
    }

    /// Drops the postponed requests if their server is one that will resend them.
    pub fn cancel_wait(&mut self, resends: impl Fn(ServerId) -> bool) {
        self.waits.retain(|wait| !resends(wait.origin));
    }

    /// Returns the postponed requests to the front of the `backlog` once they need not wait or
    /// the time is over.
    pub fn review_wait(
        &mut self,
        now: Mono,
        applied: Option<&Configuration>,
        backlog: &mut Backlog,
    ) {
        let is_synced = |id: &ServerId| self.synced.contains_key(id);
        let is_over = |wait: &Wait| {
            wait.until <= now
                || !applied.is_some_and(Configuration::is_joint)
                    && wait.returning.iter().all(is_synced)
        };
        while let Some(index) = self.waits.iter().rposition(is_over) {
            let wait = self.waits.remove(index);
            for write in wait.writes.into_iter().rev() {
                backlog.push_front((wait.origin, ForwardedRequest::Write(write.into())));
            }
        }
    }

    /// The time at which the first wait ends at the latest; `None` if no request waits.
    pub fn deadline(&self) -> Option<Mono> {
        self.waits.first().map(|wait| wait.until)
    }
}

/// Drafts the joint configuration that a request asks for.
///
/// # Errors
/// Why the request is rejected.
fn joint(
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
        if line.is_wildcard()
            && let Some(old) = &member.line
        {
            line.host.clone_from(&old.host);
        }
        let has_no_port = line.port == 0 || line.client_addresses().any(|(_, port)| *port == 0);
        if has_no_port || line.is_wildcard() && !line.observes {
            return Err(ErrorCode::BadArguments);
        }
        member.is_requested |= member.line.as_ref() != Some(line);
        member.line = Some(line.clone());
    }
    let lines = Members(
        joint
            .members
            .iter()
            .filter_map(|(id, member)| Some((*id, member.line.clone()?)))
            .collect(),
    );
    if lines.conflicts().iter().any(|id| given.0.contains_key(id)) {
        return Err(ErrorCode::BadArguments);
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
    let mut observes: BTreeMap<_, _> = current
        .members
        .iter()
        .map(|(id, member)| (*id, member.observes))
        .collect();
    for leaving in parts(&request.leaving)
        .map(str::trim_ascii)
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
