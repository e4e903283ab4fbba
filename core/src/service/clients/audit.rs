//! The audit log: one line for each write by this server's clients, and for each ephemeral node
//! that is deleted with its session. For an expired session, the leader writes the line.
//!
//! The format is ZooKeeper's (`AuditHelper`, `AuditEvent`): tab-separated `key=value` pairs. With
//! the digest scheme, any client can claim the name `bob` with an arbitrary password. Such a user
//! is logged as `?bob`, unless the node's ACL contains exactly that identity or the client is a
//! superuser.

use super::conn::Conn;
use super::request_queue::Waiting;
use crate::base::event::Notice;
use crate::base::text::is_unprintable;
use crate::base::{Event, Outbox, Output, SessionId, work};
use crate::base::{Inventory, Owner};
use crate::proto::{
    Acl, CreateOp, CreateRequest, ErrorCode, EventType, Id, MultiOp, MultiResult, OpCode, Response,
    WriteRequest, perms,
};
use crate::service::auth;
use crate::service::database::AppliedTxn;
use crate::service::forwarding::ForwardedWrite;
use crate::service::tree::{DataTree, path};
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;

/// Maximum logged length of a digest user name, which any client can choose. `NAME_BYTES_MAX`
/// applies to all other names. Names are repeated in every line of a multi. Each name is truncated
/// separately, so that a long name cannot displace the others.
const DIGEST_NAME_BYTES_MAX: usize = 48;
const NAME_BYTES_MAX: usize = 256;

#[derive(Debug, Default)]
pub struct Audit {
    /// The user that this server runs as. `None` disables the log.
    server: Option<String>,
    /// Each session's orphaned writes (see [`Orphan`]), oldest first.
    orphans: BTreeMap<SessionId, VecDeque<Orphan>>,
}

/// A write that was forwarded to the leader, and whose connection has been removed since. Without
/// this record, a client could evade the audit log by provoking a disconnection right after a
/// write.
#[derive(Debug)]
pub struct Orphan {
    pub addr: IpAddr,
    pub write: Arc<ForwardedWrite>,
}

impl Audit {
    pub fn new(server: Option<String>) -> Audit {
        let orphans = BTreeMap::new();
        Audit { server, orphans }
    }

    /// Keeps the writes in flight of a connection that is being removed.
    pub fn adopt_writes(&mut self, conn: &mut Conn) {
        if self.server.is_none() {
            return;
        }
        let session = conn.session_id();
        for request in conn.queue.passed() {
            if let Waiting::Write(write) = &request.waiting {
                let addr = conn.addr.ip();
                let write = write.clone();
                let orphans = self.orphans.entry(session).or_default();
                orphans.push_back(Orphan { addr, write });
            }
        }
    }

    /// Removes and returns the session's oldest orphaned write, if `is_applied` is true for it.
    pub fn take_orphan(
        &mut self,
        session: SessionId,
        is_applied: impl Fn(&ForwardedWrite) -> bool,
    ) -> Option<Orphan> {
        let orphans = self.orphans.get_mut(&session)?;
        orphans.pop_front_if(|orphan| is_applied(&orphan.write))
    }

    /// Drops the orphaned writes of a session that has moved or ended, because the leader rejects
    /// them.
    pub fn forget(&mut self, session: SessionId) {
        self.orphans.remove(&session);
    }

    /// Drops all orphaned writes. Called once the outcome of every write that was forwarded to an
    /// earlier leader is known.
    pub fn forget_all(&mut self) {
        self.orphans.clear();
    }

    /// Logs an applied transaction. If this server forwarded the request, `write` holds it and its
    /// client's address. Transactions that the leader initiated, such as session expiry, are logged
    /// only by the leader.
    pub fn applied(
        &self,
        write: Option<(IpAddr, &ForwardedWrite)>,
        leads: bool,
        applied: &AppliedTxn,
        tree: &DataTree,
        outbox: &mut Outbox,
    ) {
        let Some(server) = &self.server else {
            return;
        };
        // The leader initiates session expiry, and the batched deletes for a session with many
        // ephemeral nodes.
        let by_leader = match applied.kind {
            OpCode::CloseSession => applied.header.cxid == 0,
            OpCode::Multi => applied.header.session == SessionId::NONE,
            _ => false,
        };
        if write.is_none() && !(leads && by_leader) {
            return;
        }
        let users = write.map(|(addr, write)| (addr, Users::of(write)));
        let by = |guard: &str| match &users {
            Some((addr, users)) => {
                let users = users.text(tree, guard);
                format!("{users}\tip={}", addr.to_canonical())
            }
            None => server.clone(),
        };
        let ended = by_leader || applied.closed_session.is_some();
        let deleted = applied
            .events
            .iter()
            .filter(|event| ended && event.kind == EventType::NodeDeleted);
        let operation = "ephemeralZNodeDeletionOnSessionCloseOrExpire";
        let deleted = deleted.map(|event| line(operation, &event.path, "", true));
        let written = write.map_or_else(Vec::new, |(_, write)| {
            lines(&write.request, &applied.result)
        });
        let session = applied.header.session;
        for (guard, what) in deleted.chain(written) {
            let line = format!("session={session}\tuser={}\t{what}", by(guard));
            tree.meter().charge(work::AUDIT_RECORD + line.len());
            outbox.push(Output::Event(Event::Notice(Notice::Audited(line))));
        }
    }

    pub(crate) fn add_to(&self, inventory: &mut Inventory) {
        let Audit { orphans, server: _ } = self;
        inventory.add("audit.orphans", Owner::Session, orphans.keys());
    }
}

/// The identities of a write, with their names as the log shows them.
struct Users<'a> {
    names: Vec<(&'a Id, String)>,
    is_super: bool,
}

impl Users<'_> {
    fn of(write: &ForwardedWrite) -> Users<'_> {
        let (supers, others): (Vec<&Id>, Vec<&Id>) =
            write.identities.iter().partition(|id| id.scheme == "super");
        let name = |id: &Id| match &*id.scheme {
            // A comma would start another name in the list.
            "digest" => sanitise(
                &id.id
                    .split(':')
                    .next()
                    .unwrap_or_default()
                    .replace(',', "?"),
            ),
            _ => sanitise(&id.id),
        };
        Users {
            names: others.into_iter().map(|id| (id, name(id))).collect(),
            is_super: !supers.is_empty(),
        }
    }

    /// Formats the user list of one audit line. A digest user gets the prefix `?`, unless the ACL
    /// of the node at `guard` contains that identity or the client is a superuser.
    fn text(&self, tree: &DataTree, guard: &str) -> String {
        let acl = tree.get(guard).map(|node| node.acl());
        let is_listed = |id| acl.is_some_and(|acl| acl.perms_of(id, tree.meter()).is_some());
        let mut text = String::new();
        for (at, (id, name)) in self.names.iter().enumerate() {
            let is_claimed = id.scheme == "digest" && !self.is_super && !is_listed(id);
            text.extend((at > 0).then_some(','));
            text.extend(is_claimed.then_some('?'));
            let bytes_max = if id.scheme == "digest" {
                DIGEST_NAME_BYTES_MAX
            } else {
                NAME_BYTES_MAX
            };
            text.push_str(&name[..name.floor_char_boundary(bytes_max)]);
            text.extend((name.len() > bytes_max).then_some("..."));
        }
        text
    }
}

/// An audit line in two parts: the path of the node whose ACL is used to verify digest user names,
/// and the description of the operation.
type Line<'a> = (&'a str, String);

fn lines<'a>(request: &'a WriteRequest, result: &'a Result<Response, ErrorCode>) -> Vec<Line<'a>> {
    let done = result.is_ok();
    match (request, result) {
        (
            WriteRequest::Create(request),
            Ok(Response::Create { path } | Response::Create2 { path, .. }),
        ) => {
            vec![created(request, path, done)]
        }
        (WriteRequest::Create(request), _) => vec![created(request, &request.path, done)],
        (WriteRequest::Delete(request), _) => vec![line("delete", &request.path, "", done)],
        (WriteRequest::SetData(request), _) => vec![line("setData", &request.path, "", done)],
        (WriteRequest::SetAcl(request), _) => {
            let acl = auth::redact(request.acl.as_deref().unwrap_or_default());
            let acl: Vec<String> = acl.iter().map(entry).collect();
            let acl = format!("\tacl={}", acl.join(","));
            vec![line("setAcl", &request.path, &acl, done)]
        }
        (WriteRequest::Multi(ops), Ok(Response::Multi(results)))
            if !matches!(results.first(), Some(MultiResult::Error { .. })) =>
        {
            ops.iter()
                .zip(results)
                .filter_map(|(op, result)| part(op, result))
                .collect()
        }
        (WriteRequest::Multi(_), _) => {
            let line = "operation=multiOperation\tresult=failure";
            vec![(path::ROOT, line.to_string())]
        }
        (WriteRequest::CloseSession, _) => Vec::new(),
        (WriteRequest::Reconfig(_), _) => vec![line("reconfig", path::CONFIG, "", done)],
    }
}

/// The line for one operation of a successful multi.
fn part<'a>(op: &'a MultiOp, result: &'a MultiResult) -> Option<Line<'a>> {
    match (op, result) {
        (
            MultiOp::Create(request),
            MultiResult::Create { path } | MultiResult::Create2 { path, .. },
        ) => Some(created(request, path, true)),
        (MultiOp::Delete(request), _) => Some(line("delete", &request.path, "", true)),
        (MultiOp::SetData(request), _) => Some(line("setData", &request.path, "", true)),
        (MultiOp::Create(_) | MultiOp::Check(_), _) => None,
    }
}

fn created<'a>(request: &CreateRequest, path: &'a str, done: bool) -> Line<'a> {
    let mode = request.mode().unwrap_or_default();
    let kind = match (request.op, mode.ephemeral, mode.sequential) {
        (CreateOp::CreateContainer, ..) => "container",
        (CreateOp::CreateTtl { .. }, _, false) => "persistent_with_ttl",
        (CreateOp::CreateTtl { .. }, _, true) => "persistent_sequential_with_ttl",
        (_, false, false) => "persistent",
        (_, false, true) => "persistent_sequential",
        (_, true, false) => "ephemeral",
        (_, true, true) => "ephemeral_sequential",
    };
    line("create", path, &format!("\tznode_type={kind}"), done)
}

fn line<'a>(operation: &str, path: &'a str, more: &str, done: bool) -> Line<'a> {
    // Use the parent's ACL, because the client itself chose the ACL of a node that it has just
    // created or changed with setAcl.
    let guard = match operation {
        "setData" => path,
        _ => path::parent(path).unwrap_or(path),
    };
    let path = sanitise(path);
    let result = if done { "success" } else { "failure" };
    let text = format!("operation={operation}\tznode={path}{more}\tresult={result}");
    (guard, text)
}

fn entry(acl: &Acl) -> String {
    let mut text = sanitise(&format!("{}:{}:", acl.id.scheme, acl.id.id));
    for (bit, letter) in [
        (perms::CREATE, 'c'),
        (perms::DELETE, 'd'),
        (perms::READ, 'r'),
        (perms::WRITE, 'w'),
        (perms::ADMIN, 'a'),
    ] {
        if acl.perms & bit != 0 {
            text.push(letter);
        }
    }
    text
}

/// Replaces unprintable characters, so that clients cannot forge log lines through names they choose.
fn sanitise(text: &str) -> String {
    text.replace(is_unprintable, "?")
}
