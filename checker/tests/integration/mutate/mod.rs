//! Mutators, each of which changes a valid history so that it violates exactly one property.
//!
//! A mutator searches for the places where one small change violates its property, chooses one at
//! random and changes it. It returns None if there is no such place. It avoids nodes that
//! indeterminate writes may have changed, because such a write might explain the mutation.

mod node;
mod order;
mod persistent_watch;
mod read;
pub mod watch;

pub use crate::rng::Rng;
use gamekeeper_checker::Property;
use gamekeeper_checker::history::{read as read_history, *};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Mutates a history so that it violates one property. Returns None if no record is suitable.
pub type Mutator = fn(&Run<'_>, &mut Rng) -> Option<History>;

/// One or two mutators per property.
pub const MUTATORS: [(Property, &str, Mutator); 25] = [
    (
        Property::LinearizableWrites,
        "a write is sent after a later one completed",
        order::sent_too_late,
    ),
    (
        Property::ConditionalWrites,
        "a write succeeds despite a wrong expected version",
        order::wrong_version,
    ),
    (
        Property::SessionFifo,
        "two writes of a session are reordered",
        order::out_of_order,
    ),
    (
        Property::ReadYourWrites,
        "a read misses a write of its own session",
        order::before_own_write,
    ),
    (
        Property::MonotonicReads,
        "a read sees an older state than the previous read",
        order::back_in_time,
    ),
    (
        Property::OneOrder,
        "a read misses a write that was in flight",
        read::misses_in_flight_write,
    ),
    (
        Property::NoFutureReads,
        "a read sees data that was never written",
        read::invented,
    ),
    (
        Property::NoFutureReads,
        "a read sees a write that was not sent yet",
        order::seen_too_early,
    ),
    (
        Property::SyncThenRead,
        "a read after sync misses an earlier completed write",
        order::stale_after_sync,
    ),
    (
        Property::Durability,
        "a read misses an earlier completed write",
        read::misses_completed_write,
    ),
    (
        Property::WatchBeforeData,
        "a notification comes after newer data",
        watch::too_late,
    ),
    (
        Property::WatchOneShot,
        "a notification comes twice",
        watch::twice,
    ),
    (
        Property::WatchNotSpurious,
        "a notification has no watch",
        watch::without_watch,
    ),
    (
        Property::WatchNotSpurious,
        "a notification has the wrong type",
        watch::of_another_type,
    ),
    (
        Property::EphemeralsEnd,
        "an ephemeral is seen after its session closed",
        node::left_behind,
    ),
    (
        Property::NoEarlyExpiry,
        "an ephemeral is gone while its session writes",
        node::gone_early,
    ),
    (
        Property::SequentialNames,
        "a sequential node has the number of another",
        node::duplicate_number,
    ),
    (
        Property::MultiAtomic,
        "a read misses a part of a multi",
        read::misses_part_of_multi,
    ),
    (
        Property::MultiAtomic,
        "one part of a multi fails alone",
        node::part_fails,
    ),
    (
        Property::StatArithmetic,
        "a Stat has a wrong field",
        node::miscounts,
    ),
    (
        Property::ReplicasAgree,
        "two sessions read different data at one zxid",
        read::differs_from_other_read,
    ),
    (
        Property::ZxidSanity,
        "a transaction at the start of an epoch",
        order::start_of_epoch,
    ),
    (
        Property::ZxidSanity,
        "two transactions at one zxid",
        order::duplicate_zxid,
    ),
    (
        Property::AccessControl,
        "a read of a world-readable node is denied",
        node::denied,
    ),
    (
        Property::AccessControl,
        "a forbidden read is allowed",
        node::allowed,
    ),
];

/// Mutators for histories with persistent watches, which the simulator's clients do not use.
pub const PERSISTENT_WATCH_MUTATORS: [(Property, &str, Mutator); 5] = [
    (
        Property::WatchBeforeData,
        "a persistent watch is notified after newer data",
        persistent_watch::too_late,
    ),
    (
        Property::WatchOneShot,
        "a persistent watch skips a change",
        persistent_watch::skipped,
    ),
    (
        Property::WatchOneShot,
        "a persistent watch is notified twice",
        persistent_watch::twice,
    ),
    (
        Property::WatchNotSpurious,
        "a persistent watch is notified without a change",
        persistent_watch::without_change,
    ),
    (
        Property::WatchNotSpurious,
        "a recursive watch is notified of a child list change",
        persistent_watch::child_list_change,
    ),
];

/// Mutators for histories in which clients reconnect with watches.
pub const RECONNECT_MUTATORS: [(Property, &str, Mutator); 1] = [(
    Property::NoFutureReads,
    "watches are re-registered at a future zxid",
    watch::future_set_watches,
)];

/// Loads simulator runs with their servers' log: the stored fixtures or, with `RUNS=DIR`, a
/// directory of history files or run directories.
pub fn runs() -> Vec<(PathBuf, History)> {
    let kept = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/runs");
    let directory = std::env::var_os("RUNS").map_or(kept, PathBuf::from);
    let mut files: Vec<PathBuf> = std::fs::read_dir(&directory)
        .unwrap_or_else(|error| panic!("{}: {error}", directory.display()))
        .filter_map(|entry| entry.ok().map(|entry| entry.path()))
        .map(|path| {
            if path.is_dir() {
                path.join("history.jsonl")
            } else {
                path
            }
        })
        .filter(|path| path.extension().is_some_and(|end| end == "jsonl") && path.exists())
        .collect();
    files.sort();
    let run = |path: PathBuf| {
        let file = std::fs::File::open(&path)
            .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let history = read_history(std::io::BufReader::new(file));
        let history = history.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        (path, history)
    };
    files.into_iter().map(run).collect()
}

/// A request of a run.
pub struct Invocation<'h> {
    pub invoke: usize,
    pub done: usize,
    pub process: u32,
    pub session: i64,
    pub call: u64,
    pub ret: u64,
    pub zxid: i64,
    pub op: &'h Op,
    /// None if there was no response.
    pub result: Option<&'h Result<Reply, ErrorCode>>,
}

impl<'h> Invocation<'h> {
    /// True for a completed write.
    pub fn is_write(&self) -> bool {
        self.op.is_transaction() && self.is_placed()
    }

    /// True for a read whose reply has a zxid. A sync does not count as a read.
    pub fn is_read(&self) -> bool {
        !self.op.is_transaction() && !self.is_sync() && self.is_placed()
    }

    pub fn is_sync(&self) -> bool {
        matches!(self.op, Op::Sync { .. })
    }

    fn is_placed(&self) -> bool {
        let decided = |code: &ErrorCode| (-111..=-101).contains(&code.0);
        self.zxid > 0
            && self
                .result
                .is_some_and(|result| result.as_ref().err().is_none_or(decided))
    }

    pub fn path(&self) -> &'h str {
        self.op.path().map_or("", |path| path)
    }

    /// The Stat in the response.
    pub fn stat(&self) -> Option<&'h Stat> {
        self.result?.as_ref().ok()?.stat()
    }

    /// Returns the greatest zxid in the Stat of the response.
    pub fn newest(&self) -> Option<i64> {
        self.stat()
            .map(|stat| stat.czxid.max(stat.mzxid).max(stat.pzxid))
    }
}

/// A valid history, prepared for the mutators.
pub struct Run<'h> {
    pub history: &'h History,
    /// All requests, in the order sent.
    pub requests: Vec<Invocation<'h>>,
    /// Requests of each session, in the order sent.
    pub sessions: BTreeMap<i64, Vec<usize>>,
    /// The completed transactions by zxid.
    pub writes: BTreeMap<i64, usize>,
    /// Paths that indeterminate writes may have changed.
    ambiguous: BTreeSet<&'h str>,
}

impl<'h> Run<'h> {
    pub fn of(history: &'h History) -> Self {
        let mut requests: Vec<Invocation<'h>> = Vec::new();
        let mut open: BTreeMap<(u32, i32), usize> = BTreeMap::new();
        for (index, record) in history.records.iter().enumerate() {
            let process = record.process;
            let time = record.time;
            match &record.body {
                Body::Invoke { session, xid, op } => {
                    open.insert((process, *xid), requests.len());
                    requests.push(Invocation {
                        invoke: index,
                        done: index,
                        process,
                        session: *session,
                        call: time,
                        ret: u64::MAX,
                        zxid: 0,
                        op,
                        result: None,
                    });
                }
                Body::Return { xid, zxid, result } => {
                    let request = &mut requests[open[&(process, *xid)]];
                    request.done = index;
                    request.ret = time;
                    request.zxid = *zxid;
                    request.result = Some(result);
                }
                _ => {}
            }
        }
        let mut run = Run {
            history,
            sessions: BTreeMap::new(),
            writes: BTreeMap::new(),
            ambiguous: BTreeSet::new(),
            requests: Vec::new(),
        };
        for (number, request) in requests.iter().enumerate() {
            run.sessions
                .entry(request.session)
                .or_default()
                .push(number);
            if request.is_write() {
                run.writes.insert(request.zxid, number);
            } else if request.result.is_none() {
                run.ambiguous.extend(
                    request
                        .op
                        .parts()
                        .iter()
                        .filter(|op| op.is_transaction())
                        .filter_map(Op::path)
                        .map(|path| &**path),
                );
            }
        }
        run.sessions.remove(&0);
        run.requests = requests;
        run
    }

    /// Returns the requests that satisfy `filter`, in the order sent.
    pub fn select(&self, filter: impl Fn(&Invocation<'h>) -> bool) -> Vec<&Invocation<'h>> {
        self.requests
            .iter()
            .filter(|request| filter(request))
            .collect()
    }

    /// True if no indeterminate write can have affected a path.
    pub fn is_unambiguous(&self, path: &str) -> bool {
        let related = |ambiguous: &&str| {
            path.starts_with(*ambiguous)
                || ambiguous
                    .rsplit_once('/')
                    .is_some_and(|(parent, _)| parent == path)
        };
        !self.ambiguous.iter().any(related)
    }

    /// The greatest zxid that a session had seen before its request at `index`.
    pub fn position(&self, session: i64, index: usize) -> i64 {
        self.sessions[&session][..index]
            .iter()
            .map(|&number| &self.requests[number])
            .filter(|request| request.is_write() || request.is_read() || request.is_sync())
            .map(|request| request.zxid)
            .max()
            .unwrap_or(0)
    }

    /// Other sessions' reads of the same path at the same zxid.
    pub fn peer_reads<'a>(
        &'a self,
        read: &'a Invocation<'h>,
    ) -> impl Iterator<Item = &'a Invocation<'h>> {
        self.requests.iter().filter(|twin| {
            twin.is_read()
                && (twin.zxid, twin.path()) == (read.zxid, read.path())
                && twin.session != read.session
        })
    }

    /// True if no other session read the same path at the same zxid.
    pub fn is_alone(&self, read: &Invocation<'h>) -> bool {
        self.peer_reads(read).next().is_none()
    }

    /// Returns the history with a different response to one request.
    pub fn with_reply(
        &self,
        request: &Invocation<'_>,
        zxid: i64,
        response: &Result<Reply, ErrorCode>,
    ) -> History {
        let mut history = self.history.clone();
        if let Body::Return {
            zxid: place,
            result,
            ..
        } = &mut history.records[request.done].body
        {
            *place = zxid;
            *result = response.clone();
        }
        history
    }

    /// Returns the history with all records of a process delayed, starting at record `from`.
    pub fn delaying(&self, process: u32, from: usize, by: u64) -> History {
        let mut history = self.history.clone();
        for record in history.records[from..]
            .iter_mut()
            .filter(|record| record.process == process)
        {
            record.time += by;
            if let Body::Ping { sent } = &mut record.body {
                *sent += by;
            }
        }
        history.records.sort_by_key(|record| record.time);
        history
    }
}
