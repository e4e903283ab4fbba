//! Checks open histories (`world = open`), in which only some of the clients were recorded.
//!
//! There is no tree to replay, because any change may come from an unrecorded client. Instead, the
//! Stats that clients saw for each path are compared in zxid order: some sequence of unrecorded
//! writes must be able to lead from each Stat to the next.
//!
//! | property | what is checked |
//! |---|---|
//! | P1 P3 P4 P5 P8 P14 | everything that needs only zxids and times (`replay::times`, `replay::expiry`) |
//! | P2 | the version after a set |
//! | P7 | all reads of a node with the same mzxid return the same data |
//! | P9 | a node exists at every zxid between its creation and a later read that shows it |
//! | P11 P12 | notifications against the watches of their connection |
//! | P13 | after its recorded close, a session has no writes and no ephemeral nodes |
//! | P16 | a multi succeeds or fails as a whole |
//! | P17 | every Stat against the one before, and against the recorded writes in between |
//! | P18 | all reads of a node at the same zxid show the same state |
//! | P19 | every recorded write has its own zxid, whose counter is not 0 |

use crate::history::{ErrorCode, Op, Path, Reply, Stat, SubReply, Value};
use crate::replay::prepared_history::{PreparedHistory, Request, RequestIndex, Role};
use crate::verdict::{Property, Violation};
use rustc_hash::{FxHashMap, FxHashSet};

/// Servers change nodes below this path without transactions.
const SYSTEM: &str = "/zookeeper";

/// A node as a response shows it.
#[derive(Clone, Copy)]
struct NodeSeen<'h> {
    path: &'h str,
    /// None if the node did not exist.
    stat: Option<Stat>,
    /// None if the response does not show the data; `Some(None)` if the data is null.
    data: Option<Option<&'h Value>>,
}

/// The last state of a path that a client saw, with the zxid and the request that show it.
#[derive(Clone, Copy)]
struct Seen<'h> {
    zxid: i64,
    by: RequestIndex,
    node: NodeSeen<'h>,
}

/// A child list that a client read.
struct Listing<'h> {
    zxid: i64,
    by: RequestIndex,
    names: FxHashSet<&'h str>,
}

/// A violation by the request that is being checked.
struct Finding {
    property: Property,
    /// The other request involved.
    other: Option<RequestIndex>,
    reason: String,
}

struct PartialChecker<'c, 'h> {
    prepared: &'c PreparedHistory<'h>,
    seen: FxHashMap<&'h str, Seen<'h>>,
    listed: FxHashMap<&'h str, Listing<'h>>,
    /// The data of a path by mzxid, and a request that shows it.
    bytes: FxHashMap<(&'h str, i64), (Option<&'h Value>, RequestIndex)>,
    /// The recorded write at each zxid, and the paths that it created or set.
    wrote: FxHashMap<i64, (RequestIndex, FxHashSet<&'h str>)>,
    /// The zxids of recorded sets of a path, and of recorded changes of its children; sorted.
    sets: FxHashMap<&'h str, Vec<i64>>,
    children: FxHashMap<&'h str, Vec<i64>>,
    /// The recorded close of each session, by id.
    closed: FxHashMap<i64, (i64, RequestIndex)>,
}

/// Checks everything but notifications, times and sessions.
///
/// # Errors
/// The first violation.
pub fn check(prepared: &PreparedHistory<'_>) -> Result<(), Box<Violation>> {
    let mut placed: Vec<(RequestIndex, &Request<'_>)> = (0..)
        .zip(&prepared.requests)
        .filter(|(_, request)| {
            request.zxid > 0 && matches!(request.role, Role::Transaction | Role::Read)
        })
        .collect();
    placed.sort_by_key(|(_, request)| (request.zxid, request.role == Role::Read));
    let mut checker = PartialChecker {
        prepared,
        seen: FxHashMap::default(),
        listed: FxHashMap::default(),
        bytes: FxHashMap::default(),
        wrote: FxHashMap::default(),
        sets: FxHashMap::default(),
        children: FxHashMap::default(),
        closed: FxHashMap::default(),
    };
    for &(number, request) in &placed {
        if request.role == Role::Transaction {
            let recorded = checker.record_write(number, request);
            recorded.map_err(|wrong| checker.violation(number, wrong))?;
        }
    }
    for &(number, request) in &placed {
        let checked = checker.check_reply(number, request);
        checked.map_err(|wrong| checker.violation(number, wrong))?;
    }
    Ok(())
}

/// An operation and its response.
type Part<'h> = (&'h Op, &'h SubReply);

fn parts<'h>(request: &Request<'h>) -> Vec<Part<'h>> {
    match (request.op, request.reply) {
        (Op::Multi { ops }, Some(Ok(Reply::Multi(results)))) => {
            if results.iter().all(Result::is_ok) {
                ops.iter().zip(results).collect()
            } else {
                Vec::new()
            }
        }
        (op, Some(reply)) => vec![(op, reply)],
        (_, None) => Vec::new(),
    }
}

/// Returns the path that an operation affected, including the number of a sequential node.
fn subject<'h>((op, result): Part<'h>) -> Option<&'h str> {
    result
        .as_ref()
        .ok()
        .and_then(Reply::created_path)
        .or(op.path())
        .map(|path| &**path)
}

/// The mzxid in the response to a write.
fn written_at(result: &SubReply) -> Option<i64> {
    match result {
        Ok(Reply::Created { stat, .. } | Reply::Stat(stat)) => Some(stat.mzxid),
        Ok(_) | Err(_) => None,
    }
}

fn parent(path: &str) -> Option<&str> {
    if path == "/" {
        return None;
    }
    let end = path.rfind('/')?;
    Some(&path[..end.max(1)])
}

/// True if the results of a multi show that it succeeded or failed as a whole; see [`SubReply`].
fn is_atomic_result(results: &[SubReply], parts: usize) -> bool {
    let ok = |result: &SubReply| matches!(result, Err(ErrorCode::OK));
    let failed = results
        .iter()
        .position(|result| !ok(result))
        .unwrap_or(parts);
    let mut after = results.iter().skip(failed + 1);
    results.len() == parts
        && (results.iter().all(Result::is_ok)
            || results.get(failed).is_some_and(Result::is_err)
                && after.all(|result| *result == Err(ErrorCode::RUNTIME_INCONSISTENCY)))
}

impl<'h> PartialChecker<'_, 'h> {
    fn violation(&self, number: RequestIndex, finding: Finding) -> Box<Violation> {
        let of = |number| self.prepared.request(number).records();
        let mut indices: Vec<u32> = finding.other.into_iter().flat_map(of).collect();
        indices.extend(of(number));
        self.prepared
            .violation(finding.property, &indices, finding.reason)
    }

    /// Records the effect of a write.
    fn record_write(&mut self, number: RequestIndex, request: &Request<'h>) -> Result<(), Finding> {
        let zxid = request.zxid;
        if zxid & 0xffff_ffff == 0 {
            let reason = format!(
                "{zxid:#x} is the start of an epoch and cannot be the zxid of a transaction"
            );
            return Err(Finding {
                property: Property::ZxidSanity,
                other: None,
                reason,
            });
        }
        if let (Op::Multi { ops }, Some(Ok(Reply::Multi(results)))) = (request.op, request.reply)
            && !is_atomic_result(results, ops.len())
        {
            let reason = "a multi was partially applied".to_string();
            return Err(Finding {
                property: Property::MultiAtomic,
                other: None,
                reason,
            });
        }
        let session = self
            .prepared
            .sessions
            .get(request.session as usize)
            .map_or(0, |session| session.id);
        let close_op = matches!(request.op, Op::Close);
        if !close_op && let Some(&(close, by)) = self.closed.get(&session) {
            let reason =
                format!("session {session:#x} was closed at {close:#x} and wrote at {zxid:#x}");
            return Err(Finding {
                property: Property::EphemeralsEnd,
                other: Some(by),
                reason,
            });
        }
        if close_op && session != 0 && matches!(request.reply, Some(Ok(_))) {
            self.closed.insert(session, (zxid, number));
        }
        let mut wrote = FxHashSet::default();
        let parts = parts(request);
        for &part in parts.iter().filter(|(_, result)| result.is_ok()) {
            let (Some(path), op) = (subject(part), part.0) else {
                continue;
            };
            match op {
                Op::Create { .. } => drop(wrote.insert(path)),
                Op::Set { version, .. } => {
                    wrote.insert(path);
                    self.sets.entry(path).or_default().push(zxid);
                    if let (Ok(Reply::Stat(stat)), true) = (part.1, *version != -1)
                        && stat.version != version.wrapping_add(1)
                        && (*version, stat.version) != (-2, 0)
                    {
                        let left = stat.version;
                        let reason =
                            format!("a set of {path} at version {version} returned version {left}");
                        return Err(Finding {
                            property: Property::ConditionalWrites,
                            other: None,
                            reason,
                        });
                    }
                }
                _ => {}
            }
            if let (Op::Create { .. } | Op::Delete { .. }, Some(parent)) = (op, parent(path)) {
                self.children.entry(parent).or_default().push(zxid);
            }
            if let (Op::Create { .. } | Op::Set { .. }, Some(written)) = (op, written_at(part.1))
                && written != zxid
            {
                let reason =
                    format!("{path} was written at {zxid:#x}, but its Stat says {written:#x}");
                return Err(Finding {
                    property: Property::StatArithmetic,
                    other: None,
                    reason,
                });
            }
            let set_later = |op: &Op| matches!(op, Op::Set { path: set, .. } if **set == *path);
            if let (Op::Create { data, .. }, Ok(Reply::Path(_))) = part
                && !parts.iter().any(|(op, _)| set_later(op))
            {
                self.bytes.insert((path, zxid), (data.as_ref(), number));
            }
        }
        match self.wrote.insert(zxid, (number, wrote)) {
            Some((other, _)) => {
                let reason = format!("two requests completed with the same zxid {zxid:#x}");
                Err(Finding {
                    property: Property::ZxidSanity,
                    other: Some(other),
                    reason,
                })
            }
            None => Ok(()),
        }
    }

    /// Checks the response to a request, in the order of zxids.
    fn check_reply(&mut self, number: RequestIndex, request: &Request<'h>) -> Result<(), Finding> {
        let zxid = request.zxid;
        if let (
            Op::Children { path, .. },
            Some(Ok(Reply::Names(names) | Reply::NamesStat { names, .. })),
        ) = (request.op, request.reply)
        {
            let names = names.iter().map(|name: &Path| &**name).collect();
            self.listed.insert(
                path,
                Listing {
                    zxid,
                    by: number,
                    names,
                },
            );
        }
        let shown = nodes_shown_by(zxid, parts(request));
        shown
            .into_iter()
            .try_for_each(|shown| self.check_node(zxid, number, shown))
    }

    fn check_node(
        &mut self,
        zxid: i64,
        by: RequestIndex,
        node: NodeSeen<'h>,
    ) -> Result<(), Finding> {
        let NodeSeen { path, stat, data } = node;
        let wrong = |property, other, why: &str| {
            Err(Finding {
                property,
                other,
                reason: format!("{path} at {zxid:#x}: {why}"),
            })
        };
        let before = self.seen.insert(path, Seen { zxid, by, node });
        if let Some(before) = before.as_ref().filter(|before| before.zxid == zxid) {
            let other_bytes =
                data.is_some() && before.node.data.is_some() && data != before.node.data;
            if before.node.stat != stat || other_bytes {
                let why = "two clients saw different states at the same zxid";
                return wrong(Property::ReplicasAgree, Some(before.by), why);
            }
        }
        let Some(stat) = stat else { return Ok(()) };
        if [stat.czxid, stat.mzxid, stat.pzxid]
            .iter()
            .any(|&zxid| zxid > 0 && zxid & 0xffff_ffff == 0)
        {
            let why = "its Stat refers to the start of an epoch, which is not a transaction";
            return wrong(Property::ZxidSanity, None, why);
        }
        if stat.mzxid < stat.czxid || stat.mzxid > zxid || stat.pzxid > zxid {
            let why = "its Stat has zxids that are impossible at that point";
            return wrong(Property::StatArithmetic, None, why);
        }
        if let Some(&(close, by)) = self.closed.get(&stat.ephemeral_owner)
            && close <= zxid
        {
            let why = "it is ephemeral, and its session had already been closed";
            return wrong(Property::EphemeralsEnd, Some(by), why);
        }
        for written in [stat.czxid, stat.mzxid] {
            if let Some((other, paths)) = self.wrote.get(&written)
                && !paths.contains(path)
            {
                let why = "its czxid or mzxid refers to a write that did not create or set it";
                return wrong(Property::StatArithmetic, Some(*other), why);
            }
        }
        if let Some(data) = data {
            let known = *self.bytes.entry((path, stat.mzxid)).or_insert((data, by));
            if known.0 != data {
                let why = "two different values were read for the same write";
                return wrong(Property::NoFutureReads, Some(known.1), why);
            }
        }
        let listing = parent(path).and_then(|parent| self.listed.get(parent));
        let name = path.rsplit('/').next().unwrap_or_default();
        if let Some(listing) = listing
            && stat.czxid <= listing.zxid
            && !listing.names.contains(name)
        {
            let why = "it is missing from a child list that was read after its creation";
            return wrong(Property::Durability, Some(listing.by), why);
        }
        let Some(before) = before else { return Ok(()) };
        let Some(old) = before.node.stat else {
            let why = "it was reported missing after its creation";
            return if stat.czxid <= before.zxid {
                wrong(Property::Durability, Some(before.by), why)
            } else {
                Ok(())
            };
        };
        match self.between(path, (before.zxid, &old), (zxid, &stat)) {
            Some(why) => wrong(Property::StatArithmetic, Some(before.by), why),
            None => Ok(()),
        }
    }

    /// Checks whether some sequence of writes can lead from one Stat of a path to the next. Returns
    /// the reason if that is impossible, and None otherwise.
    fn between(
        &self,
        path: &str,
        (before, old): (i64, &Stat),
        (zxid, new): (i64, &Stat),
    ) -> Option<&'static str> {
        if old.czxid != new.czxid {
            return (new.czxid <= before)
                .then_some("it was created while a different node existed at that path");
        }
        let grown = |new: i32, old: i32| i64::from(new.wrapping_sub(old));
        let recorded = |changes: &FxHashMap<&str, Vec<i64>>| {
            let changes = changes.get(path).map_or(&[][..], Vec::as_slice);
            let upto = |zxid: i64| changes.partition_point(|&change| change <= zxid);
            (upto(zxid) - upto(before)) as i64
        };
        let wrote = old.mzxid != new.mzxid;
        let children = old.pzxid != new.pzxid;
        let sets = grown(new.version, old.version);
        let changes = grown(new.cversion, old.cversion);
        if sets < recorded(&self.sets) || changes < recorded(&self.children) {
            return Some(
                "since it was last seen, its version or cversion has grown by less than the number of recorded changes",
            );
        }
        if grown(new.aversion, old.aversion) < 0
            || wrote != (sets != 0)
            || children != (changes != 0)
        {
            return Some("its versions do not follow from those seen before");
        }
        if wrote && new.mzxid <= before || children && new.pzxid <= before {
            return Some("its Stat refers to a change that an earlier response should have shown");
        }
        let fixed = (old.ctime, old.ephemeral_owner) == (new.ctime, new.ephemeral_owner);
        let data = wrote || (old.mtime, old.data_length) == (new.mtime, new.data_length);
        let counted = children || old.num_children == new.num_children;
        (!(fixed && data && counted)).then_some("its Stat changed without a write")
    }
}

/// Returns the node states that a response shows. For a multi, these are the states after its last
/// part. If several parts refer to one path, the last of those parts determines the state.
fn nodes_shown_by(zxid: i64, parts: Vec<Part<'_>>) -> Vec<NodeSeen<'_>> {
    let mut all: Vec<NodeSeen<'_>> = Vec::new();
    // Nodes created (1) and deleted (-1) by the parts after the current one.
    let mut later: Vec<(&str, i32)> = Vec::new();
    // Nodes that a later part created without returning a Stat. Earlier parts with the same path
    // are skipped, because they describe a previous node at that path.
    let mut created = Vec::new();
    for part in parts.into_iter().rev() {
        let Some(path) = subject(part) else {
            continue;
        };
        match part {
            (Op::Create { .. }, Ok(_)) => later.push((path, 1)),
            (Op::Delete { .. }, Ok(_)) => later.push((path, -1)),
            (_, _) => {}
        }
        if path.starts_with(SYSTEM) || created.contains(&path) {
            continue;
        }
        let shown = |stat, data| Some(NodeSeen { path, stat, data });
        let there = |stat: &Stat, data| shown(Some(after(*stat, zxid, path, &later)), data);
        let shown = match part {
            (Op::Delete { .. }, Ok(_)) => shown(None, None),
            (Op::Create { .. }, Err(_)) => None,
            (Op::Create { .. }, Ok(Reply::Path(_))) => {
                created.push(path);
                None
            }
            (_, Err(ErrorCode::NO_NODE)) => shown(None, None),
            (Op::Create { data, .. }, Ok(Reply::Created { stat, .. }))
            | (Op::Set { data, .. }, Ok(Reply::Stat(stat))) => there(stat, Some(data.as_ref())),
            (_, Ok(Reply::Data { data, stat })) => there(stat, Some(data.as_ref())),
            (_, Ok(Reply::Created { .. })) => None,
            (_, Ok(reply)) => reply.stat().and_then(|stat| there(stat, None)),
            (_, _) => None,
        };
        if let Some(shown) = shown.filter(|shown| all.iter().all(|other| other.path != shown.path))
        {
            all.push(shown);
        }
    }
    all
}

/// Updates the Stat of `path` for the children that `later` parts of the multi at `zxid` created or
/// deleted.
fn after(mut stat: Stat, zxid: i64, path: &str, later: &[(&str, i32)]) -> Stat {
    for (_, more) in later
        .iter()
        .filter(|(child, _)| parent(child) == Some(path))
    {
        stat.pzxid = zxid;
        stat.cversion = stat.cversion.wrapping_add(1);
        stat.num_children = stat.num_children.wrapping_add(*more);
    }
    stat
}
