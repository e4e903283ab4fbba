//! Attributes the batches of a close to their session, which Gamekeeper's log does not name.

use crate::history::{History, Txn, TxnKind};
use crate::replay::changes::creates_of;
use crate::replay::observations::each_part;
use crate::replay::prepared_history::{PreparedHistory, Role, prepare};

/// Sets the session of each batch of deletes to the closing session that owns its first node.
pub fn attribute(txns: &mut [Txn], history: &History) {
    let is_batch = |txn: &Txn| matches!(txn.kind, TxnKind::CloseBatch(_));
    if !txns.iter().any(is_batch) {
        return;
    }
    // The check reports a malformed history.
    let Ok(prepared) = prepare(history) else {
        return;
    };
    let mut closing = Vec::new();
    for txn in txns {
        match &txn.kind {
            TxnKind::CloseBatch(batch) => match batch.paths.first() {
                None => closing.push(txn.session),
                Some(path) => {
                    let created = |id: &&i64| last_created(&prepared, **id, path, txn.zxid);
                    txn.session = closing.iter().max_by_key(created).copied().unwrap_or(0);
                }
            },
            TxnKind::Close => closing.retain(|&session| session != txn.session),
            _ => {}
        }
    }
}

/// Returns the last zxid before `zxid` at which a session created a node. A create without a response
/// counts as the start of the history.
fn last_created(prepared: &PreparedHistory<'_>, id: i64, path: &str, zxid: i64) -> Option<i64> {
    let session = prepared.index_of_session(id);
    let initial = prepared
        .history
        .header
        .start
        .nodes()
        .iter()
        .filter(|node| *node.path == *path && node.stat.ephemeral_owner == id)
        .map(|node| node.stat.czxid);
    prepared
        .requests
        .iter()
        .filter(|request| request.session == session && request.zxid < zxid)
        .filter(|request| match request.role {
            Role::Indeterminate => creates_of(request.op, path).next().is_some(),
            _ => each_part(request).iter().any(|(_, reply)| {
                reply
                    .created_path()
                    .is_some_and(|created| **created == *path)
            }),
        })
        .map(|request| request.zxid.max(prepared.start_zxid))
        .chain(initial)
        .max()
}
