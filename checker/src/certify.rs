//! Verifies the certificate of a valid verdict, independently of the search.
//!
//! The verifier takes the order of all writes and checks the definition of consistency rule by
//! rule, using a small tree of its own. It shares only the history types with the rest of the
//! checker. A rejected certificate is a bug in the checker and says nothing about the service.
//!
//! | rule | requirement |
//! |---|---|
//! | form | every completed write has exactly one position, that of its zxid |
//! | W1 | a write that returned before another was called comes before it |
//! | W2 | the writes of a session come in the order sent, and none after its end |
//! | W3 | the tree reproduces the response to every write |
//! | R1 | the tree at each read's zxid reproduces the response to that read |
//! | R2 | no session sees an older state than before |
//! | R3 | no read sees a write that had not been called yet |
//! | R4 | a read after a sync sees every write that completed before the sync was sent |
//!
//! ACLs, identities, watches and the time of session expiry are not verified.

use crate::certificate::{Effect, Step};
use crate::history::{
    Body, ErrorCode, History, Op, Path, Record, Reply, ServerDeletion, SessionEvent, Start, Stat,
    SubReply, SyncGuarantee, Value, is_selected_by,
};
use rustc_hash::FxHashMap;
use std::collections::BTreeSet;

/// Why a certificate is not a proof.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rejection {
    /// The name of the rule in the table at the top of this module, such as `W1`.
    pub rule: &'static str,
    /// Index of the record that violates the rule.
    pub record: usize,
    pub reason: String,
}

impl std::fmt::Display for Rejection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let rule = self.rule;
        let line = self.record + 1;
        let reason = &self.reason;
        write!(f, "{rule} fails at record {line}: {reason}")
    }
}

/// Rejects the certificate for violating `rule` at `record`, unless the condition `holds`.
fn require(holds: bool, rule: &'static str, record: usize, why: &str) -> Result<(), Rejection> {
    if holds {
        return Ok(());
    }
    Err(Rejection {
        rule,
        record,
        reason: why.into(),
    })
}

/// Checks that `order` contains every write that took effect and explains every response.
///
/// # Errors
/// The first violated rule.
pub fn certify(history: &History, order: &[Step]) -> Result<(), Rejection> {
    let requests = pair_requests(history);
    let numbers: FxHashMap<usize, usize> = requests
        .iter()
        .enumerate()
        .map(|(at, request)| (request.invoke, at))
        .collect();
    let is_read =
        |request: &Invocation<'_>| !request.op.is_transaction() && request.depends_on_tree();
    let mut reads: Vec<usize> = (0..requests.len())
        .filter(|&number| is_read(&requests[number]))
        .collect();
    reads.sort_by_key(|&number| requests[number].zxid());
    let mut check = Check::new(history);
    let mut reads = reads.into_iter().peekable();
    let mut placed = vec![false; requests.len()];
    for step in order {
        while let Some(number) = reads.next_if(|&number| requests[number].zxid() < step.zxid) {
            check.read(&requests[number], number)?;
        }
        match &step.effect {
            Effect::Request(record) => {
                let number = numbers.get(record).copied().filter(|&number| {
                    requests[number].op.is_transaction()
                        && !std::mem::replace(&mut placed[number], true)
                });
                let why = "the request is not a write, or appears twice in the order";
                require(number.is_some(), "form", *record, why)?;
                let number = number.unwrap_or_default();
                check.write(&requests[number], number, step.zxid)?;
            }
            Effect::End(session) => {
                check.advance(step.zxid, 0)?;
                check.end(*session, step.zxid)?;
            }
            Effect::CloseBatch { session, paths } => {
                check.advance(step.zxid, 0)?;
                check.close_batch(*session, paths, step.zxid)?;
            }
            Effect::DeleteContainer(path) => {
                check.advance(step.zxid, 0)?;
                let is_deletable = check
                    .tree
                    .nodes
                    .get(&**path)
                    .is_some_and(|node| node.server_deletion.is_some() && node.children == 0);
                let why = "the servers cannot have deleted the node";
                require(is_deletable, "form", 0, why)?;
                check.tree.remove(path, step.zxid);
            }
        }
    }
    reads.try_for_each(|number| check.read(&requests[number], number))?;
    let missing = requests.iter().zip(placed).find(|(request, placed)| {
        request.op.is_transaction() && request.depends_on_tree() && !placed
    });
    let record = missing.map(|(request, _)| request.invoke);
    let why = "the write completed but is missing from the order";
    require(record.is_none(), "form", record.unwrap_or_default(), why)
}

/// The reply to a request.
#[derive(Clone, Copy)]
struct Completion<'h> {
    time: u64,
    zxid: i64,
    result: &'h SubReply,
}

/// A request and its reply.
struct Invocation<'h> {
    invoke: usize,
    /// The session id, or 0 if the request was sent without a session.
    session: i64,
    call: u64,
    op: &'h Op,
    reply: Option<Completion<'h>>,
    /// The send time of the session's last sync that completed before this request, or 0 if there
    /// is none.
    synced: u64,
}

impl Invocation<'_> {
    fn zxid(&self) -> i64 {
        self.reply.map_or(0, |reply| reply.zxid)
    }

    /// True if the response depends on the tree.
    fn depends_on_tree(&self) -> bool {
        let Some(Completion { zxid, result, .. }) = self.reply else {
            return false;
        };
        let decided = result.as_ref().err().is_none_or(is_decided_by_tree);
        decided && (zxid > 0 || !self.op.manages_watches())
    }
}

fn is_decided_by_tree(code: &ErrorCode) -> bool {
    let decided = [
        ErrorCode::NO_NODE,
        ErrorCode::NO_AUTH,
        ErrorCode::BAD_VERSION,
        ErrorCode::NO_CHILDREN_FOR_EPHEMERALS,
        ErrorCode::NODE_EXISTS,
        ErrorCode::NOT_EMPTY,
    ];
    decided.contains(code)
}

/// A client's session and pending requests.
#[derive(Default)]
struct Client {
    session: i64,
    open: Vec<(i32, usize)>,
}

fn pair_requests(history: &History) -> Vec<Invocation<'_>> {
    let mut records: Vec<(usize, &Record)> = history.records.iter().enumerate().collect();
    records.sort_by_key(|(_, record)| record.time);
    let mut requests: Vec<Invocation<'_>> = Vec::new();
    let mut clients: FxHashMap<u32, Client> = FxHashMap::default();
    // The last completed sync of each session: its request number and the time it was sent.
    let mut syncs: FxHashMap<i64, (usize, u64)> = FxHashMap::default();
    for (invoke, record) in records {
        let client = clients.entry(record.process).or_default();
        let mut complete = |xid: i32| {
            let at = client.open.iter().position(|(open, _)| *open == xid)?;
            Some(client.open.remove(at).1)
        };
        match &record.body {
            Body::Invoke { session, xid, op } => {
                client.open.push((*xid, requests.len()));
                let is_unknown = *session == 0;
                requests.push(Invocation {
                    invoke,
                    session: if is_unknown { client.session } else { *session },
                    call: record.time,
                    op,
                    reply: None,
                    synced: 0,
                });
            }
            Body::Return { xid, zxid, result } => {
                let Some(number) = complete(*xid) else {
                    continue;
                };
                let request = &mut requests[number];
                request.reply = Some(Completion {
                    time: record.time,
                    zxid: *zxid,
                    result,
                });
                let sync = syncs.entry(request.session).or_default();
                if sync.0 < number {
                    request.synced = sync.1;
                }
                if matches!(request.op, Op::Sync { .. }) && result.is_ok() {
                    *sync = (*sync).max((number, request.call));
                }
            }
            Body::Indeterminate { xid } => drop(complete(*xid)),
            Body::Session(SessionEvent::Connected { session, .. }) => {
                client.session = *session;
                for (_, number) in &client.open {
                    let known = &mut requests[*number].session;
                    *known = if *known == 0 { *session } else { *known };
                }
            }
            Body::Session(SessionEvent::Expired { .. } | SessionEvent::Abandoned { .. }) => {
                client.session = 0;
            }
            Body::Session(_) | Body::Notify { .. } | Body::Ping { .. } | Body::Final => {}
        }
    }
    requests
}

/// Checks that a session's reads, visited in zxid order, are also in the order in which they were
/// sent. Reads at the same zxid may be visited in any order.
#[derive(Default)]
struct ReadOrder {
    /// The zxid of the last read visited.
    at: i64,
    /// The greatest request number among all reads visited.
    latest: usize,
    /// The greatest request number among the reads with a zxid below `at`.
    before: usize,
}

impl ReadOrder {
    /// Adds read `number` at zxid `at`, which must not be below the previous read's zxid. Returns
    /// false if a read that was sent later has a smaller zxid.
    fn follows(&mut self, at: i64, number: usize) -> bool {
        if at > self.at {
            self.at = at;
            self.before = self.before.max(self.latest);
        }
        self.latest = self.latest.max(number);
        number >= self.before
    }
}

#[derive(Default)]
struct Session {
    ended: bool,
    /// The servers have begun to close the session in batches.
    is_closing: bool,
    /// The request number of the session's last write, plus one.
    written: usize,
    /// The session's reads, by zxid.
    reads: ReadOrder,
}

/// The state after a prefix of the order.
struct Check {
    tree: Tree,
    sync: SyncGuarantee,
    /// The tolerance for comparing two times, in nanoseconds.
    tolerance: u64,
    /// The latest invocation time of the writes applied so far.
    last_invoked: u64,
    /// The send time of the latest sync that preceded one of the reads checked so far, and that
    /// read's record. A write that completed before this time must already have been applied.
    synced: (u64, usize),
    /// The zxid of the last write applied; initially the zxid of the start state.
    last: i64,
    sessions: FxHashMap<i64, Session>,
}

impl Check {
    fn new(history: &History) -> Self {
        Check {
            tree: Tree {
                may_miscount_children: history.header.sync != SyncGuarantee::Quorum,
                ..Tree::new(&history.header.start)
            },
            sync: history.header.sync,
            tolerance: history.header.clock_tolerance_ns(),
            last_invoked: 0,
            synced: (0, 0),
            last: history.header.start.zxid(),
            sessions: FxHashMap::default(),
        }
    }

    /// Advances to the next write of the order, and checks that its `zxid` is valid there.
    fn advance(&mut self, zxid: i64, record: usize) -> Result<(), Rejection> {
        let follows = zxid > self.last && zxid & 0xffff_ffff != 0;
        let why = "the zxid is invalid at this position";
        require(follows, "form", record, why)?;
        self.last = zxid;
        self.tree.undo.clear();
        Ok(())
    }

    fn end(&mut self, session: i64, zxid: i64) -> Result<(), Rejection> {
        let known = self.sessions.entry(session).or_default();
        let again = std::mem::replace(&mut known.ended, true);
        require(!again, "form", 0, "a session ends twice")?;
        self.tree.end(session, zxid);
        Ok(())
    }

    fn close_batch(&mut self, session: i64, paths: &[Path], zxid: i64) -> Result<(), Rejection> {
        let why = "only Gamekeeper closes a session in batches";
        require(self.sync == SyncGuarantee::Quorum, "form", 0, why)?;
        self.sessions.entry(session).or_default().is_closing = true;
        for path in paths {
            let is_owned = self.tree.ephemerals.contains(&(session, path.to_string()));
            require(
                is_owned,
                "form",
                0,
                "the closing session does not own the node",
            )?;
            self.tree.remove(path, zxid);
        }
        Ok(())
    }

    fn write(
        &mut self,
        request: &Invocation<'_>,
        number: usize,
        zxid: i64,
    ) -> Result<(), Rejection> {
        let record = request.invoke;
        self.advance(zxid, record)?;
        let close = matches!(request.op, Op::Close);
        let session = self.sessions.entry(request.session).or_default();
        if request.session != 0 {
            let why = "the write is ordered before an earlier write of its session, or after the session's end";
            let follows =
                number >= session.written && (close || !(session.ended || session.is_closing));
            require(follows, "W2", record, why)?;
            session.written = number + 1;
        }
        if let Some(reply) = request.reply {
            let why = "the reply has a different zxid";
            require(reply.zxid == zxid, "form", record, why)?;
            let ret = reply.time.saturating_add(self.tolerance);
            let why = "the write completed before a write ordered earlier was invoked";
            require(ret >= self.last_invoked, "W1", record, why)?;
            let seen = session.reads.latest.max(session.reads.before);
            let why = "a later read of the same session did not see the write";
            require(request.session == 0 || number >= seen, "R2", record, why)?;
            let (synced, read) = self.synced;
            let why =
                "a read after sync missed a write that had completed before the sync was sent";
            let is_exempt = self.sync != SyncGuarantee::Quorum;
            require(is_exempt || ret >= synced, "R4", read, why)?;
        }
        self.last_invoked = self.last_invoked.max(request.call);
        let Some(Completion { result, .. }) = request.reply else {
            // An indeterminate write may have failed without effect.
            let _ = self.tree.attempt(request.op, request.session, zxid);
            return Ok(());
        };
        if close && result.is_ok() {
            session.ended = true;
        }
        let is_match = self
            .tree
            .replies(request.op, (request.session, zxid), result);
        require(is_match, "W3", record, "the model responds differently")
    }

    fn read(&mut self, request: &Invocation<'_>, number: usize) -> Result<(), Rejection> {
        let record = request.invoke;
        let Completion {
            time: ret,
            zxid,
            result,
        } = request.reply.unwrap_or(Completion {
            time: 0,
            zxid: 0,
            result: &Ok(Reply::Done),
        });
        let why = "the read completed before a write that it saw was invoked";
        let last_invoked = ret.saturating_add(self.tolerance) >= self.last_invoked;
        require(last_invoked, "R3", record, why)?;
        if request.session != 0 {
            let session = self.sessions.entry(request.session).or_default();
            let follows = session.reads.follows(zxid, number);
            let why = "the read sees an older state than its session had read or written";
            require(follows && number >= session.written, "R2", record, why)?;
        }
        if !matches!(request.op, Op::Sync { .. }) {
            self.synced = self.synced.max((request.synced, record));
        }
        self.tree.undo.clear();
        let is_match = self
            .tree
            .replies(request.op, (request.session, zxid), result);
        require(is_match, "R1", record, "the model responds differently")
    }
}

#[derive(Clone, Default)]
struct Node {
    data: Option<Value>,
    czxid: i64,
    mzxid: i64,
    pzxid: i64,
    /// Wall-clock times are taken from the first response that shows them.
    ctime: Option<i64>,
    mtime: Option<i64>,
    version: i32,
    aversion: i32,
    creates: i32,
    children: i32,
    owner: i64,
    server_deletion: Option<ServerDeletion>,
}

const CONFIG: &str = "/zookeeper/config";

/// True for the nodes whose data the servers generate, and which are therefore not checked.
fn is_written_by_servers(path: &str) -> bool {
    path == CONFIG || path.starts_with("/zookeeper/quota/") && path.ends_with("/zookeeper_stats")
}

#[derive(Default)]
struct Tree {
    nodes: FxHashMap<String, Node>,
    names: FxHashMap<String, BTreeSet<String>>,
    ephemerals: BTreeSet<(i64, String)>,
    /// The old nodes at the paths that the current write has changed.
    undo: Vec<(String, Option<Node>)>,
    /// Whether the service may reject any delete with NotEmpty (see `KnownBug`).
    may_miscount_children: bool,
}

/// The parent's path and the name; None for the root.
fn split(path: &str) -> Option<(&str, &str)> {
    if path == "/" {
        return None;
    }
    let (parent_path, name) = path.rsplit_once('/')?;
    Some((
        if parent_path.is_empty() {
            "/"
        } else {
            parent_path
        },
        name,
    ))
}

fn expect(wanted: i32, version: i32) -> Result<(), ErrorCode> {
    if wanted == -1 || wanted == version {
        Ok(())
    } else {
        Err(ErrorCode::BAD_VERSION)
    }
}

impl Tree {
    fn new(start: &Start) -> Self {
        let mut tree = Tree::default();
        let always = [
            ("/", 1),
            ("/zookeeper", 2),
            ("/zookeeper/quota", 0),
            (CONFIG, 0),
        ];
        for (path, children) in always {
            let node = Node {
                data: Some("".into()),
                children,
                ..Node::default()
            };
            tree.put(path, Some(node));
        }
        for given in start.nodes() {
            let stat = &given.stat;
            let time = |time: i64| (time != i64::MIN).then_some(time);
            let node = Node {
                data: given.data.clone(),
                czxid: stat.czxid,
                mzxid: stat.mzxid,
                pzxid: stat.pzxid,
                ctime: time(stat.ctime),
                mtime: time(stat.mtime),
                version: stat.version,
                aversion: stat.aversion,
                creates: stat.cversion.wrapping_add(stat.num_children) / 2,
                children: stat.num_children,
                owner: stat.ephemeral_owner,
                server_deletion: given.server_deletion,
            };
            tree.put(&given.path, Some(node));
        }
        tree
    }

    fn get(&self, path: &str) -> Result<&Node, ErrorCode> {
        self.nodes.get(path).ok_or(ErrorCode::NO_NODE)
    }

    fn put(&mut self, path: &str, node: Option<Node>) {
        let owner = |node: &Option<Node>| node.as_ref().map_or(0, |node| node.owner);
        let exists = node.is_some();
        let owned = owner(&node);
        let old = match node {
            Some(node) => self.nodes.insert(path.into(), node),
            None => self.nodes.remove(path),
        };
        if owner(&old) != owned {
            self.ephemerals.remove(&(owner(&old), path.into()));
            self.ephemerals
                .extend((owned != 0).then(|| (owned, path.into())));
        }
        if old.is_some() != exists
            && let Some((parent_path, name)) = split(path)
        {
            let names = self.names.entry(parent_path.into()).or_default();
            if exists {
                names.insert(name.into())
            } else {
                names.remove(name)
            };
        }
        self.undo.push((path.into(), old));
    }

    fn change(&mut self, path: &str, change: impl FnOnce(&mut Node)) {
        if let Some(node) = self.nodes.get_mut(path) {
            self.undo.push((path.into(), Some(node.clone())));
            change(node);
        }
    }

    fn undo_write(&mut self) {
        for (path, old) in std::mem::take(&mut self.undo).into_iter().rev() {
            self.put(&path, old);
        }
        self.undo.clear();
    }

    fn remove(&mut self, path: &str, zxid: i64) {
        if self.nodes.contains_key(path) {
            self.put(path, None);
            self.change(
                split(path).map_or("/", |(parent_path, _)| parent_path),
                |parent| {
                    parent.children -= 1;
                    parent.pzxid = zxid;
                },
            );
        }
    }

    /// Returns the ephemeral nodes of a session, sorted by path.
    fn owned_by(&self, session: i64) -> impl Iterator<Item = &str> {
        self.ephemerals
            .range((session, String::new())..)
            .take_while(move |(owner, _)| *owner == session)
            .map(|(_, path)| path.as_str())
    }

    /// Ends a session: deletes its ephemeral nodes.
    fn end(&mut self, session: i64, zxid: i64) {
        let owned: Vec<String> = self.owned_by(session).map(String::from).collect();
        owned.iter().for_each(|path| self.remove(path, zxid));
    }

    /// Applies one operation. Returns the path created, changed or read.
    fn execute(&mut self, op: &Op, (session, zxid): (i64, i64)) -> Result<String, ErrorCode> {
        let path = op.path().map_or("/", |path| &**path);
        match op {
            Op::Create {
                data,
                ephemeral,
                server_deletion,
                sequential,
                ..
            } => {
                let (parent_path, name) = split(path).ok_or(ErrorCode::NODE_EXISTS)?;
                let parent = self.get(parent_path)?;
                let path = if *sequential {
                    format!("{path}{:010}", parent.creates)
                } else {
                    path.to_string()
                };
                if self.nodes.contains_key(&path) || name.is_empty() && !sequential {
                    return Err(ErrorCode::NODE_EXISTS);
                }
                if parent.owner != 0 {
                    return Err(ErrorCode::NO_CHILDREN_FOR_EPHEMERALS);
                }
                let created = Node {
                    data: data.clone(),
                    czxid: zxid,
                    mzxid: zxid,
                    pzxid: zxid,
                    owner: if *ephemeral { session } else { 0 },
                    server_deletion: *server_deletion,
                    ..Node::default()
                };
                self.put(&path, Some(created));
                self.change(parent_path, |parent| {
                    parent.creates = parent.creates.wrapping_add(1);
                    parent.children += 1;
                    parent.pzxid = zxid;
                });
                return Ok(path);
            }
            Op::Delete { version, .. } => {
                let node = self.get(path)?;
                expect(*version, node.version)?;
                if node.children > 0 {
                    return Err(ErrorCode::NOT_EMPTY);
                }
                self.remove(path, zxid);
            }
            Op::Set { data, version, .. } => {
                expect(*version, self.get(path)?.version)?;
                self.change(path, |node| {
                    node.version = node.version.wrapping_add(1);
                    node.mzxid = zxid;
                    node.mtime = None;
                    node.data.clone_from(data);
                });
            }
            Op::SetAcl { version, .. } => {
                expect(*version, self.get(path)?.aversion)?;
                self.change(path, |node| node.aversion = node.aversion.wrapping_add(1));
            }
            Op::Check { version, .. } => expect(*version, self.get(path)?.version)?,
            Op::Exists { .. }
            | Op::Get { .. }
            | Op::Children { .. }
            | Op::GetAcl { .. }
            | Op::AllChildrenNumber { .. } => {
                self.get(path)?;
            }
            Op::Close => self.end(session, zxid),
            Op::Sync { .. } | Op::AddWatch { .. } | Op::RemoveWatches { .. } => {}
            Op::CheckWatches { .. } | Op::Ephemerals { .. } | Op::WhoAmI => {}
            Op::Multi { .. } => return Err(ErrorCode::MARSHALLING_ERROR),
        }
        Ok(path.to_string())
    }

    /// Applies an indeterminate request atomically.
    fn attempt(&mut self, op: &Op, session: i64, zxid: i64) -> Result<(), ErrorCode> {
        let done = op
            .parts()
            .iter()
            .try_for_each(|op| self.execute(op, (session, zxid)).map(drop));
        if done.is_err() {
            self.undo_write();
        }
        done
    }

    /// Applies a completed request. Returns false if the model responds differently. ACLs are not
    /// checked.
    fn replies(&mut self, op: &Op, by: (i64, i64), result: &SubReply) -> bool {
        match (op, result) {
            (_, Err(ErrorCode::NO_AUTH)) => true,
            (Op::Delete { .. }, Err(ErrorCode::NOT_EMPTY)) if self.may_miscount_children => true,
            (Op::Multi { ops }, Ok(Reply::Multi(results))) => self.multi(ops, by, results),
            (Op::Multi { .. }, Err(code)) => self.attempt(op, by.0, by.1) == Err(*code),
            (Op::Ephemerals { prefix }, Ok(Reply::Paths(paths))) => {
                self.has_ephemerals(by.0, prefix, paths)
            }
            (op, result) => match (self.execute(op, by), result) {
                (Ok(path), Ok(reply)) => self.shows(&path, reply),
                // In a failed multi, the parts that precede the failing part report the code OK.
                (Ok(_), Err(reported)) => *reported == ErrorCode::OK,
                (Err(code), reported) => *reported == Err(code),
            },
        }
    }

    fn multi(&mut self, ops: &[Op], by: (i64, i64), results: &[SubReply]) -> bool {
        let is_done = |result: &SubReply| matches!(result, Ok(_) | Err(ErrorCode::OK));
        let Some(failed) = results.iter().position(|result| !is_done(result)) else {
            let mut parts = ops.iter().zip(results);
            return ops.len() == results.len()
                && parts.all(|(op, result)| result.is_ok() && self.replies(op, by, result));
        };
        let fits = |(part, result): (usize, &SubReply)| match part.cmp(&failed) {
            std::cmp::Ordering::Less => *result == Err(ErrorCode::OK),
            std::cmp::Ordering::Equal => true,
            std::cmp::Ordering::Greater => *result == Err(ErrorCode::RUNTIME_INCONSISTENCY),
        };
        let mut parts = ops.iter().zip(results).take(failed + 1);
        let is_match = ops.len() == results.len()
            && results.iter().enumerate().all(fits)
            && parts.all(|(op, result)| match result {
                Err(code) if *code != ErrorCode::OK && !is_decided_by_tree(code) => true,
                result => self.replies(op, by, result),
            });
        self.undo_write();
        is_match
    }

    /// True if the response agrees with the current node.
    fn shows(&mut self, path: &str, reply: &Reply) -> bool {
        match reply {
            Reply::Done | Reply::Identities(_) => true,
            Reply::Number(number) => usize::try_from(*number) == Ok(self.count_descendants(path)),
            Reply::Path(created) => **created == *path,
            Reply::Created {
                path: created,
                stat,
            } => **created == *path && self.has_stat(path, stat),
            Reply::Stat(stat) | Reply::Acl { stat, .. } => self.has_stat(path, stat),
            Reply::Data { data, stat } => {
                let same = |node: &Node| node.data == *data;
                let same = is_written_by_servers(path) || self.nodes.get(path).is_some_and(same);
                same && self.has_stat(path, stat)
            }
            Reply::Names(names) => self.has_names(path, names),
            Reply::NamesStat { names, stat } => {
                self.has_names(path, names) && self.has_stat(path, stat)
            }
            Reply::Multi(_) | Reply::Paths(_) => false,
        }
    }

    fn count_descendants(&self, path: &str) -> usize {
        let prefix = format!("{}/", path.trim_end_matches('/'));
        self.names
            .iter()
            .filter(|(parent, _)| *parent == path || parent.starts_with(&prefix))
            .map(|(_, names)| names.len())
            .sum()
    }

    fn has_ephemerals(&self, session: i64, prefix: &str, seen: &[Path]) -> bool {
        let mut seen: Vec<&str> = seen.iter().map(|path| &**path).collect();
        seen.sort_unstable();
        let owned = self.owned_by(session);
        owned.filter(|path| is_selected_by(prefix, path)).eq(seen)
    }

    fn has_names(&self, path: &str, seen: &[Path]) -> bool {
        let names: BTreeSet<&str> = seen.iter().map(|name| &**name).collect();
        let known = self.names.get(path).into_iter().flatten();
        names.len() == seen.len() && names.into_iter().eq(known.map(String::as_str))
    }

    fn has_stat(&mut self, path: &str, seen: &Stat) -> bool {
        if is_written_by_servers(path) {
            return true;
        }
        let Some(node) = self.nodes.get_mut(path) else {
            return false;
        };
        for (version, seen) in [
            (&mut node.version, seen.version),
            (&mut node.aversion, seen.aversion),
        ] {
            // Newer servers skip from version -2 to 0, because -1 means "any version" in a request.
            if (*version, seen) == (-1, 0) {
                *version = 0;
            }
        }
        let length = node.data.as_ref().map_or(0, |data| data.bytes().len());
        let kind = node.server_deletion.map_or(0, ServerDeletion::owner);
        *seen
            == Stat {
                czxid: node.czxid,
                mzxid: node.mzxid,
                pzxid: node.pzxid,
                ctime: *node.ctime.get_or_insert(seen.ctime),
                mtime: *node.mtime.get_or_insert(seen.mtime),
                version: node.version,
                aversion: node.aversion,
                cversion: node.creates.wrapping_mul(2).wrapping_sub(node.children),
                num_children: node.children,
                data_length: length as i32,
                // Some servers report an encoding of the node's kind as the owner of containers and
                // TTL nodes.
                ephemeral_owner: if node.server_deletion.is_some() && seen.ephemeral_owner == kind {
                    kind
                } else {
                    node.owner
                },
            }
    }
}
