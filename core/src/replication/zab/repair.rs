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

#[cfg(test)]
mod tests {
    use super::super::message::Message;
    use super::super::test_cluster::TestCluster;
    use super::super::{Boot, LinkKind, ServerFile, Zab, ZabConfig, ZabInput, ZabOutput};
    use super::*;
    use crate::base::{EnsembleId, Incarnation, Output, ServerId};
    use crate::replication::log::StoreCommand;

    #[test]
    fn an_unrepaired_server_records_its_retirement_even_if_the_peer_has_left() {
        let me = ServerId(1);
        let peer = ServerId(2);
        let mut cluster = TestCluster::new(3, 0);
        cluster.start_all();
        cluster.wait(1_000);
        cluster.crash(me, 0, 0);
        let old = cluster.servers[&peer]
            .zab
            .as_ref()
            .expect("it runs")
            .status();
        let retires = Status {
            ensemble: Some(EnsembleId::new(99)),
            retired: old.ensemble.into_iter().collect(),
            ..old.clone()
        };
        let file = ServerFile::new(me, cluster.files[&me].clone());
        let config = ZabConfig {
            me,
            file,
            ..cluster.config.clone()
        };
        let intact = cluster.server(me).disk.recover(me, Incarnation::new(9));
        let unreadable = Boot {
            is_unrepaired: true,
            ..intact.clone()
        };
        let now = cluster.clock();
        let mut out = Vec::new();
        let mut zab = Zab::new(config.clone(), unreadable, now, &mut out);
        let link = out.iter().find_map(|output| match output {
            ZabOutput::Out(Output::Dial { link, to, .. }) if *to == peer => Some(*link),
            _ => None,
        });
        let link = link.expect("it dials");
        let kind = LinkKind::Election;
        let message = Message::Status(retires.into());
        zab.step(
            now,
            ZabInput::LinkUp {
                link,
                peer,
                kind,
                source: None,
            },
            &mut out,
        );
        zab.step(now, ZabInput::Message { link, message }, &mut out);
        zab.step(now, ZabInput::LinkDown { link }, &mut out);
        assert!(!out.contains(&StoreCommand::Repair.into()));

        let mut record = intact.epochs;
        record.is_retired = true;
        zab.reboot(config, intact, now, &mut out);
        assert!(out.contains(&StoreCommand::SaveEpochs(record).into()));
        assert_eq!(zab.status().state, PeerState::Unavailable);
    }
}
