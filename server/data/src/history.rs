//! Selects a snapshot of Apache ZooKeeper and the transactions after it, and verifies that none is
//! missing.

use super::replay::State;
use super::zookeeper::{self, Log, LoggedTxn, Snapshot};
use super::{ReadOptions, at};
use anyhow::{anyhow, ensure};
use gamekeeper_core::base::Zxid;
use gamekeeper_core::replication::zab::status::Checksums;
use gamekeeper_core::service::database::Database;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use tracing::warn;

/// The files of one kind, in ascending order of the zxids in their names.
type Files = [(Zxid, PathBuf)];

const RESTORE_LOG: &str = "restore the missing log, or import the data of another server";

pub struct History {
    snapshot: Snapshot,
    /// The zxid in the snapshot's name.
    start: Zxid,
    txns: Vec<LoggedTxn>,
    /// The first zxid of each epoch in the log. The counter restarts with each epoch, so the zxids
    /// do not reveal whether the end of the previous epoch is missing.
    restarts: Vec<Zxid>,
    /// The highest zxid in the logs that were read, or in their names.
    log_end: Zxid,
    accept_loss: bool,
    is_incomplete: Cell<bool>,
}

/// The result of [`History::replay`].
pub struct Replayed<'a> {
    /// The state after the transaction `last`.
    pub state: State<'a>,
    pub last: Zxid,
    pub checksums: Checksums,
}

impl History {
    pub fn read(dir: &Path, log_dir: &Path, options: ReadOptions) -> anyhow::Result<History> {
        let files = |dir, prefix| zookeeper::files(dir, prefix).map_err(|error| at(dir, error));
        let snapshots = files(dir, "snapshot")?;
        let logs = files(log_dir, "log")?;
        let headers = || {
            let mut headers = Vec::new();
            for (named, path) in &logs {
                headers.extend(read_log(*named, path)?.txns.iter().map(|txn| txn.header));
            }
            Ok(headers)
        };
        let bound = options
            .until
            .map(|until| until.resolve(headers))
            .transpose()?;
        let mut unreadable = Vec::new();
        let found = choose_snapshot(&snapshots, bound, &mut unreadable);
        let Some((start, snapshot)) = found.or_else(|| empty_start(&logs)) else {
            let errors = unreadable
                .into_iter()
                .map(|(_, error)| error)
                .reduce(|all, error| anyhow!("{all:#}\n{error:#}"));
            return Err(errors.unwrap_or_else(|| match bound {
                Some(zxid) => {
                    let hint = "choose a later point, or use an older backup";
                    at(
                        dir,
                        format!("no snapshot was complete at zxid {zxid}: {hint}"),
                    )
                }
                None => at(dir, "no snapshot found"),
            }));
        };
        let mut history = History {
            snapshot,
            start,
            txns: Vec::new(),
            restarts: Vec::new(),
            log_end: Zxid::ZERO,
            accept_loss: options.accept_loss,
            is_incomplete: Cell::new(false),
        };
        if logs.is_empty() {
            let hint = "specify the dataLogDir with --from-logs";
            history.report_loss(at(log_dir, format!("no transaction log found: {hint}")))?;
        }
        let seen = history.read_logs(&logs, bound)?;
        // A snapshot from a leader contains transactions that this server has never logged. So the
        // log has a gap unless it contains the zxid of every later snapshot up to `bound`.
        let is_passed = |zxid: Zxid| zxid > start && bound.is_none_or(|bound| zxid <= bound);
        for (zxid, path) in snapshots.iter().filter(|(zxid, _)| is_passed(*zxid)) {
            if !history.txns.iter().any(|txn| txn.header.zxid == *zxid) {
                let error = unreadable.iter().find(|(other, _)| other == zxid);
                let error = error.map_or_else(
                    || at(path, "it may contain changes after the requested point"),
                    |(_, error)| anyhow!("{error:#}"),
                );
                history.report_loss(anyhow!(
                    "{error:#}, and the logs do not contain its zxid {zxid}: leave this snapshot in place, because \
                     it shows that the logs may have a gap. Import the data of another server"
                ))?;
            }
        }
        for (_, error) in unreadable {
            warn!(error = %format_args!("{error:#}"), "skipped an unreadable snapshot");
        }
        if let Some(until) = options.until {
            until.check_reached(seen)?;
            let last = history.last();
            let is_unlogged = |zxid: Zxid| zxid > last && (seen == last || zxid < seen);
            let has_gap = (seen != last && !is_next(last, seen))
                || snapshots.iter().any(|(zxid, _)| is_unlogged(*zxid));
            if (until.needs_successor() || bound != Some(last)) && has_gap {
                return Err(at(
                    log_dir,
                    format!(
                        "the transactions after zxid {last} are missing, and may be earlier than the requested \
                         point: {RESTORE_LOG}, or stop there with --until {last}"
                    ),
                ));
            }
        }
        Ok(history)
    }

    /// True if transactions are missing, and the operator has accepted that.
    pub fn is_incomplete(&self) -> bool {
        self.is_incomplete.get()
    }

    /// True if the log ends before the snapshot begins. Either the log is an outdated copy, or the
    /// snapshot came from a leader and nothing has been written since. `state` is the result of
    /// [`History::replay`].
    pub fn has_outdated_log(&self, state: &State<'_>) -> bool {
        // A snapshot's zxid with counter 0 marks the start of an epoch and is never logged, so in
        // that case compare with the newest change in the tree.
        self.log_end < self.start
            && (self.start.counter() > 0 || self.log_end < state.newest_change())
    }

    /// Fails with `error`, unless the operator has accepted the loss.
    pub fn report_loss(&self, error: anyhow::Error) -> anyhow::Result<()> {
        ensure!(
            self.accept_loss,
            "{error:#}, or accept the loss with `gamekeeper import --accept-loss`. If you use other data or accept \
                 the loss, import the same files on every server: see \"Accepting a loss\" in \
                 docs/operating/stalled-migration.md"
        );
        warn!(error = %format_args!("{error:#}"), "importing incomplete data");
        self.is_incomplete.set(true);
        Ok(())
    }

    /// The time of the last transaction after the snapshot, in Unix ms.
    pub fn last_time_ms(&self) -> Option<i64> {
        self.txns.last().map(|txn| txn.header.time_ms)
    }

    fn last(&self) -> Zxid {
        self.txns.last().map_or(self.start, |txn| txn.header.zxid)
    }

    /// Adds the transactions after the snapshot, up to `bound`. Returns the last zxid that was
    /// read.
    fn read_logs(&mut self, logs: &Files, bound: Option<Zxid>) -> anyhow::Result<Zxid> {
        // Replay starts with the log file that should hold the first transaction after the
        // snapshot.
        let next = Zxid(self.start.0.saturating_add(1));
        let first = logs.iter().rposition(|(zxid, _)| *zxid <= next);
        let mut is_suspect = false;
        for (named, path) in &logs[first.unwrap_or(0)..] {
            let log = match read_log(*named, path) {
                Ok(log) => log,
                Err(error) => return self.report_loss(error).map(|()| self.last()),
            };
            if let Some(error) = log.corruption {
                let hint = "leave the file unchanged. Import the data of another server";
                self.report_loss(at(path, format!("{error}: {hint}")))?;
            }
            let end = log.txns.last().map(|txn| txn.header.zxid);
            self.log_end = self.log_end.max(end.unwrap_or(*named));
            for txn in log.txns {
                let last = self.last();
                let zxid = txn.header.zxid;
                let follows_suspect = std::mem::take(&mut is_suspect);
                // The snapshot already has this transaction. Gaps up to the snapshot's zxid are
                // normal on a server that received the snapshot from a leader.
                if zxid <= last {
                    continue;
                }
                if !is_next(last, zxid) && bound != Some(last) {
                    let error = format!("transactions between zxids {last} and {zxid} are missing");
                    self.report_loss(at(path, format!("{error}: {RESTORE_LOG}")))?;
                    return Ok(last);
                }
                if bound.is_some_and(|bound| zxid > bound) {
                    return Ok(zxid);
                }
                if zxid.0 != last.0 + 1 {
                    self.restarts.push(zxid);
                    // A new epoch begins here, so the zxids cannot show whether an incomplete
                    // previous log file has lost transactions. A matching digest would not rule out
                    // a loss either, because digests cover neither sessions nor the nodes below
                    // `/zookeeper`.
                    if follows_suspect {
                        self.report_loss(at(path, format!(
                            "the log file before zxid {zxid} is incomplete: use the data of the other voters (see \
                                 docs/operating/stalled-migration.md)"
                        )))?;
                    }
                }
                self.txns.push(txn);
            }
            is_suspect |= log.is_torn;
        }
        Ok(self.last())
    }

    /// Checks that the log does not skip `end`, the last transaction in a fuzzy snapshot.
    fn check_logged(&self, end: Zxid) -> anyhow::Result<()> {
        let is_passed = self.start < end && end < self.last() && end.counter() > 0;
        if is_passed && !self.txns.iter().any(|txn| txn.header.zxid == end) {
            return self.report_loss(anyhow!(
                "the snapshot contains zxid {end}, but the log skips that transaction: {RESTORE_LOG}"
            ));
        }
        Ok(())
    }

    /// The first zxid from which the replayed state is known to be exact. At an earlier zxid, the
    /// state may include later changes that the fuzzy snapshot captured. `end` is the
    /// [`snapshot_end`].
    fn first_exact(&self, end: Zxid) -> Zxid {
        if self.snapshot.digest.is_some() || self.start.counter() == 0 {
            return end;
        }
        // Without a digest, the snapshot may have ended after `end`, because a delete or an ACL
        // change need not leave its zxid in the snapshot.
        let next_epoch = self.restarts.iter().find(|zxid| **zxid > end);
        let next_epoch = next_epoch.and_then(|zxid| epoch_start(*zxid));
        next_epoch.unwrap_or(self.last()).max(end)
    }

    /// Chooses the zxids from `first` on at which the voters compare their content: for each power
    /// of two, the last two zxids whose counters are multiples of it. Voters whose logs end close
    /// to each other therefore have a recent zxid in common.
    fn choose_compared(&self, first: Zxid) -> BTreeSet<Zxid> {
        let logged = self
            .txns
            .iter()
            .map(|txn| txn.header.zxid)
            .flat_map(|zxid| epoch_start(zxid).into_iter().chain([zxid]));
        let start = Some(self.start).filter(|start| start.counter() > 0);
        let newest_first = start.into_iter().chain(logged).rev();
        let mut chosen = BTreeSet::new();
        let mut multiples = [0_u64; u32::BITS as usize + 1];
        for zxid in newest_first.take_while(|zxid| *zxid >= first) {
            let exponent = zxid.counter().trailing_zeros() as usize;
            multiples[..=exponent]
                .iter_mut()
                .for_each(|seen| *seen += 1);
            if multiples[exponent] <= 2 {
                chosen.insert(zxid);
            }
        }
        chosen
    }

    /// Applies the transactions to the snapshot.
    ///
    /// A digest that differs from ZooKeeper's is usually only a warning, as it is in ZooKeeper,
    /// because some ZooKeeper bugs cause a permanent mismatch. A mismatch is an error if it first
    /// appears at a point where a log file may be missing.
    pub fn replay(&self) -> anyhow::Result<Replayed<'_>> {
        let mut state = State::of_snapshot(&self.snapshot, &self.txns);
        let end = snapshot_end(&self.snapshot, &state);
        self.check_logged(end)?;
        let compared = self.choose_compared(self.first_exact(end));
        let mut checksums = Checksums::new();
        let mut record = |zxid, state: &State<'_>| {
            if compared.contains(&zxid) {
                checksums.insert(zxid, state.checksum());
            }
        };
        record(self.start, &state);
        let mut is_verified = match self.snapshot.digest {
            Some(digest) if digest.zxid == self.start => Some(state.has_digest(digest.value)),
            // The zxid in the snapshot's name marks the start of an epoch, so the digest may be
            // outdated.
            Some(digest) if digest.zxid < self.start => {
                state.has_digest(digest.value).then_some(true)
            }
            Some(_) => None,
            None => (self.start == Zxid::ZERO).then_some(true),
        };
        let mut restart = None;
        for txn in &self.txns {
            let zxid = txn.header.zxid;
            if let Some(start) = epoch_start(zxid) {
                record(start, &state);
            }
            state.apply(&txn.header, &txn.txn);
            record(zxid, &state);
            if self.restarts.binary_search(&zxid).is_ok() {
                restart = Some(zxid);
            }
            // The record in an export's log has no digest, but the snapshot has one for that zxid.
            let of_snapshot = self.snapshot.digest.filter(|digest| digest.zxid == zxid);
            let Some(digest) = txn.digest.or(of_snapshot.map(|digest| digest.value)) else {
                continue;
            };
            let is_equal = state.has_digest(digest);
            if let Some(zxid) = restart.take()
                && is_verified == Some(true)
                && !is_equal
            {
                self.report_loss(anyhow!(
                    "ZooKeeper's digests stop matching the data, so transactions before zxid {zxid} are probably \
                     missing: {RESTORE_LOG}"
                ))?;
            }
            is_verified = Some(is_equal);
        }
        // A fuzzy snapshot may contain some of the transactions applied while it was written. The
        // log must contain the rest.
        let last = self.last();
        let newest = snapshot_end(&self.snapshot, &state);
        if newest > last {
            let hint = "specify the newest dataLogDir with --from-logs, or import the data of another server";
            self.report_loss(anyhow!(
                "the log ends at zxid {last}, but must reach {newest}: {hint}"
            ))?;
        } else if is_verified == Some(false) {
            warn!(
                zxid = %last,
                "the data does not match ZooKeeper's digest; ZooKeeper's replicas may have diverged"
            );
        }
        Ok(Replayed {
            state,
            last: last.max(newest),
            checksums,
        })
    }
}

/// The zxid that marks the start of an epoch, if `zxid` is the epoch's first transaction.
fn epoch_start(zxid: Zxid) -> Option<Zxid> {
    (zxid.counter() == 1).then(|| Zxid::new(zxid.epoch(), 0))
}

/// The last transaction that is known to have been applied before the snapshot was complete.
pub fn snapshot_end(snapshot: &Snapshot, state: &State<'_>) -> Zxid {
    let recorded = snapshot.digest.map_or(Zxid::ZERO, |digest| digest.zxid);
    recorded.max(state.newest_change())
}

/// Returns the newest readable snapshot that contains no transaction after `bound`.
fn choose_snapshot(
    snapshots: &Files,
    bound: Option<Zxid>,
    unreadable: &mut Vec<(Zxid, anyhow::Error)>,
) -> Option<(Zxid, Snapshot)> {
    let is_early = |zxid: Zxid| bound.is_none_or(|bound| zxid <= bound);
    let candidates = snapshots.iter().rev().filter(|(zxid, _)| is_early(*zxid));
    for (age, (zxid, path)) in candidates.enumerate() {
        match Snapshot::read(path) {
            Ok(snapshot) => {
                // A digest records the zxid at which a fuzzy snapshot ended. Without one, the
                // snapshot is known to end by `bound` only if a later snapshot starts by then.
                let has_ended = match snapshot.digest {
                    Some(digest) => is_early(digest.zxid),
                    None => age > 0 || *zxid == Zxid::ZERO,
                };
                if has_ended || bound.is_none() {
                    return Some((*zxid, snapshot));
                }
            }
            Err(error) => unreadable.push((*zxid, at(path, error))),
        }
    }
    None
}

/// Returns an empty snapshot if the log begins with the very first transaction. A standalone
/// ZooKeeper 3.4 has no snapshot until it has logged enough transactions (ZOOKEEPER-3056).
fn empty_start(logs: &Files) -> Option<(Zxid, Snapshot)> {
    let (first, _) = logs.first()?;
    (*first == Zxid(1)).then(|| {
        let empty = Snapshot::parse(zookeeper::snapshot_of(&Database::new()).into());
        (Zxid::ZERO, empty.expect("an export is intact"))
    })
}

fn read_log(named: Zxid, path: &Path) -> anyhow::Result<Log> {
    let log = zookeeper::read_log(path).map_err(|error| at(path, error))?;
    match log.txns.first().map(|txn| txn.header.zxid) {
        Some(zxid) if zxid != named => Err(at(
            path,
            format!("the log begins at zxid {zxid}, but its name says {named}: {RESTORE_LOG}"),
        )),
        Some(_) | None => Ok(log),
    }
}

/// True if ZooKeeper can log `zxid` directly after `last`. The first transaction of a leader has
/// the counter 1. A standalone server only ever increments the zxid.
fn is_next(last: Zxid, zxid: Zxid) -> bool {
    zxid.0 == last.0 + 1 || zxid.epoch() > last.epoch() && zxid.counter() == 1
}

#[cfg(test)]
mod tests;
