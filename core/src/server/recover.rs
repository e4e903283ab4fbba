//! Disaster recovery: turns the data of one surviving server into a new ensemble.
//!
//! In etcd: `--force-new-cluster`.

use crate::base::limits::EPOCH_MAX;
use crate::base::{EnsembleId, Epoch, ReplicaId, SessionId, Zxid};
use crate::replication::log::EpochRecord;
use crate::service::database::Database;
use crate::txn::{Txn, TxnHeader};
use thiserror::Error;

/// The minimum increase of the epoch. The lost servers may have had later epochs, and clients
/// reject a server whose zxid is below one that they have seen. The jump is small because the epoch
/// of a later import, which is derived from the wall clock, must still exceed the new epoch.
const EPOCH_JUMP: u32 = 10;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum RecoverError {
    #[error("this server holds no data of an ensemble: run the command on another survivor")]
    NoEnsemble,
    #[error("the epochs are exhausted: export the data, and import it on every server")]
    EpochsExhausted,
}

/// Makes `survivor` the only member of the new ensemble `id`, and closes every session, because a client may believe
/// that it holds a lock whose creation was lost. `database` must have the whole log applied, and
/// `accepted` is the greatest epoch that is known to have been accepted.
///
/// The caller installs the database as a snapshot, which is the atomic step, and then saves the returned record.
///
/// # Errors
/// See [`RecoverError`]. The database is unchanged.
pub fn force_new_ensemble(
    database: &mut Database,
    survivor: ReplicaId,
    accepted: Epoch,
    id: EnsembleId,
    time_ms: i64,
) -> Result<EpochRecord, RecoverError> {
    let old = database.configuration().ok_or(RecoverError::NoEnsemble)?;
    let known = accepted.max(database.last_zxid().epoch());
    let below_an_import = Epoch::of_import(time_ms).0.saturating_sub(EPOCH_JUMP);
    let epoch = Epoch(known.0.saturating_add(EPOCH_JUMP).max(below_an_import));
    if epoch.0 >= EPOCH_MAX {
        return Err(RecoverError::EpochsExhausted);
    }
    let first = old.successor(Zxid::new(epoch, 1), id, survivor);
    apply(
        database,
        first.zxid,
        SessionId::NONE,
        Txn::Configuration(first.into()),
        time_ms,
    );
    close_sessions(database, time_ms);
    Ok(EpochRecord {
        accepted: epoch,
        current: epoch,
        server: Some(survivor.server),
        incarnation: Some(survivor.incarnation),
        ensemble: Some(id),
        is_sole_voter: true,
        ..EpochRecord::default()
    })
}

/// Closes every session, with one transaction each. The zxids continue from the database's last
/// zxid, and move to the next epoch only if the counter overflows.
pub fn close_sessions(database: &mut Database, time_ms: i64) {
    let sessions = database.sessions().iter().map(|(id, _)| id).collect();
    close_each(database, sessions, time_ms);
}

/// Like [`close_sessions`], but closes only the sessions whose ephemeral nodes a leader had begun to
/// delete in batches. The log marks such a session with a timeout of 0.
pub fn finish_closing_sessions(database: &mut Database, time_ms: i64) {
    let closing = database
        .sessions()
        .iter()
        .filter(|(_, timeout_ms)| *timeout_ms == 0);
    let closing = closing.map(|(id, _)| id).collect();
    close_each(database, closing, time_ms);
}

fn close_each(database: &mut Database, sessions: Vec<SessionId>, time_ms: i64) {
    for session in sessions {
        let next = Zxid(database.last_zxid().0 + 1);
        let zxid = Zxid::new(next.epoch(), next.counter().max(1));
        apply(
            database,
            zxid,
            session,
            Txn::CloseSession { paths: None },
            time_ms,
        );
    }
}

fn apply(database: &mut Database, zxid: Zxid, session: SessionId, txn: Txn, time_ms: i64) {
    let header = TxnHeader {
        session,
        cxid: 0,
        zxid,
        time_ms,
    };
    let applied = database.apply_txn(zxid, header, txn);
    applied.expect("these transactions apply to every state");
}
