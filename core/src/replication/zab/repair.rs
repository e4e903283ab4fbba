//! Decides when a server whose files are corrupt or unreadable may repair them.
//!
//! A repair ends the server's incarnation, so a majority that repaired could never elect a leader
//! again, even if the errors were transient. The server therefore writes nothing, and is
//! unavailable, until the others have shown that they do not need it.

use super::election::may_follow;
use super::local_state::LocalState;
use super::status::{PeerState, Status};
use crate::base::{Mono, Zxid};

/// True if a status that has just arrived shows that the peers can replace this server's data.
pub(super) fn may_repair(local: &LocalState, status: &Status, now: Mono) -> bool {
    // By then, a leader whose quorum depended on this server's previous process has stepped down.
    let conclusive_at = (local.started_at).plus_ms(2 * local.config.quorum_timeout_ms());
    let leads = matches!(status.state, PeerState::Leading { .. })
        && local.peer(status.replica) == Some(status)
        && may_follow(local, status);
    // A bootstrap needs every voter, so the first leader cannot precede the repair.
    let has_import = |server| {
        local.links.peer(server).is_some_and(|peer| {
            peer.ensemble.is_none()
                && matches!(peer.state, PeerState::Looking { position, .. } if position.last > Zxid::ZERO)
        })
    };
    let is_imported =
        local.ensemble().is_none() && local.config.file.roles().has_majority(has_import);
    now >= conclusive_at && (leads || is_imported)
}
