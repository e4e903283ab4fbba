//! `gamekeeper recover`: creates a new ensemble from one survivor after a majority is lost.

use crate::{host_config, print_line};
use anyhow::{anyhow, bail};
use gamekeeper_config::ZooCfg;
use gamekeeper_core::base::{EnsembleId, Epoch, ReplicaId, ServerId, Zxid};
use gamekeeper_core::members::{Configuration, KnownFiles};
use gamekeeper_core::replication::log::StoreConfig;
use gamekeeper_core::replication::zab::status::{PeerState, Position, Status};
use gamekeeper_core::replication::zab::{BootError, ServerFile};
use gamekeeper_core::server::recover::{RecoverError, force_new_ensemble};
use gamekeeper_data::{self as data, ServerData, StoreDirs};
use gamekeeper_directory::names::BEFORE_RECOVER_PREFIX;
use gamekeeper_runtime::{Listener, Runtime};
use gamekeeper_server::{probe, probe_accepted};
use gamekeeper_tokio::TokioRuntime;
use std::collections::BTreeMap;
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// The status of each queried server, or why there is none.
type Survey = BTreeMap<ServerId, Result<Arc<Status>, NoStatus>>;

struct NoStatus {
    reason: String,
    /// True if the address accepts connections, so the server may be running.
    is_listening: bool,
}

/// Reports what a recovery keeps and loses, and performs it if the loss is accepted.
///
/// # Errors
/// If the server is running, has no data, may be able to reach a quorum of its ensemble, cannot
/// check a member, or can reach a server with a more recent log. Nothing is changed in these cases.
pub async fn recover(
    cfg: &ZooCfg,
    store: StoreConfig,
    runtime: &TokioRuntime,
    accept_loss: bool,
) -> anyhow::Result<()> {
    if cfg.is_standalone() {
        bail!(BootError::RecoveredWithoutLine);
    }
    let (lock, mut data) = data::read_stopped(cfg, store).await?;
    let old = data
        .database
        .configuration()
        .cloned()
        .ok_or(RecoverError::NoEnsemble)?;
    let me = ReplicaId {
        server: cfg.me,
        incarnation: data.incarnation.unwrap_or(store.new_incarnation),
    };
    let survey = survey(cfg, runtime, &old, &data.files).await;
    report(&data, &old, &survey);
    check(me, position(&data), &old, &survey)?;
    check_complete(cfg.me, &old, &survey)?;
    check_inbound(cfg, runtime, old.ensemble, &survey).await?;
    if !accept_loss {
        print_line("Nothing was changed. Run the command again with --accept-loss to continue.");
        return Ok(());
    }
    let now_ms = runtime.now().wall_ms;
    let accepted = survey
        .values()
        .flatten()
        .filter(|status| status.ensemble == Some(old.ensemble))
        .map(|status| status.state.epoch())
        .fold(data.accepted, Epoch::max);
    let id = EnsembleId::new(rand::random());
    let record = force_new_ensemble(&mut data.database, me, accepted, id, now_ms)?;
    if data.is_partial {
        preserve_files(cfg, id)?;
    }
    drop(lock);
    data::replace(cfg, store, data.database, record).await?;
    print_line(&format!(
        "Created ensemble {id} in epoch {}, with server {} as its only voter. Ensemble {} is retired.",
        record.current, cfg.me, old.ensemble
    ));
    print_line(
        "Start this server. If zoo.cfg lists other voters, it serves once a majority of that list has joined: \
         start them with the same server.N lines and nothing but myid in their data directories. First save any \
         data of theirs with `gamekeeper export --allow-outdated`, because it may be the last copy of the lost writes.",
    );
    Ok(())
}

/// Keeps the original files where no server deletes them.
fn preserve_files(cfg: &ZooCfg, new: EnsembleId) -> anyhow::Result<()> {
    let dirs = StoreDirs::of(cfg).preserve(&format!("{BEFORE_RECOVER_PREFIX}{new}"));
    let dirs = dirs.map_err(|error| {
        anyhow!(
            "cannot create hard links to keep the corrupt or unreadable files: {error}. Use `gamekeeper export \
             --accept-loss` and `gamekeeper import` instead. The data was not changed"
        )
    })?;
    for dir in dirs {
        print_line(&format!(
            "Some data is corrupt or unreadable. The original files stay in {} until you remove them.",
            dir.display()
        ));
    }
    Ok(())
}

/// Queries the status of the other servers. Their addresses come from `zoo.cfg`, from the stored
/// configuration (if its addresses are valid for this server; see "Restored copies" in
/// `docs/internals/zab.md`), and from the responses of the servers already queried.
async fn survey(
    cfg: &ZooCfg,
    runtime: &TokioRuntime,
    old: &Configuration,
    known: &KnownFiles,
) -> Survey {
    let mut file = ServerFile::new(cfg.me, cfg.members());
    file.reconfig_enabled = cfg.may_reconfigure;
    file.look_up(known);
    let mut addresses = file.addresses(Some(old));
    let host = host_config(cfg);
    let mut survey = Survey::new();
    while let Some((server, candidates)) = addresses.pop_first() {
        if server == cfg.me {
            continue;
        }
        for address in &candidates {
            if survey.get(&server).is_some_and(Result::is_ok) {
                break;
            }
            let status = probe(runtime, &host, server, address).await;
            if let Ok(status) = &status
                && status.ensemble == Some(old.ensemble)
            {
                let unknown = |(id, _): &(ServerId, _)| !survey.contains_key(id);
                for (id, relayed) in status.addresses.clone().into_iter().filter(unknown) {
                    addresses.entry(id).or_default().extend(relayed);
                }
            }
            let status = status.map_err(|error| NoStatus {
                reason: format!("{address}: {error}"),
                is_listening: is_listening(address, Duration::from_millis(host.connect_ms_max)),
            });
            let was_listening = matches!(survey.get(&server), Some(Err(old)) if old.is_listening);
            if status.is_ok() || !was_listening {
                survey.insert(server, status);
            }
        }
    }
    survey
}

/// Fails if the survey had no address for a member.
fn check_complete(me: ServerId, old: &Configuration, survey: &Survey) -> anyhow::Result<()> {
    let mut members = old.sides().flat_map(|members| members.keys());
    match members.find(|id| **id != me && !survey.contains_key(id)) {
        Some(server) => bail!(
            "cannot check whether server {server} is running, because zoo.cfg has no address for it. List every \
             member in zoo.cfg, including the lost ones, and run the command again. Remove their lines only \
             afterwards. Nothing was changed"
        ),
        None => Ok(()),
    }
}

/// Listens on the quorum port, and fails if a server of the old ensemble connects that the survey
/// has missed. The recovered server would stop that server, which may belong to a working quorum.
/// Running members redial within `syncLimit`.
async fn check_inbound(
    cfg: &ZooCfg,
    runtime: &TokioRuntime,
    old: EnsembleId,
    survey: &Survey,
) -> anyhow::Result<()> {
    let port = cfg.peer_addr;
    let failed = |error| {
        anyhow!(
            "cannot listen on {port} to check for running members: {error}. Run the command on the server's own \
             host, while the port is free. Nothing was changed"
        )
    };
    let mut listener = runtime.listen(port).await.map_err(failed)?;
    let wait = Duration::from_millis(cfg.sync_limit * u64::from(cfg.tick_ms));
    print_line(&format!(
        "Listening on {port} for {wait:?}, in case other members are running."
    ));
    let is_missed = |status: &Status| {
        let mut surveyed = survey.values().flatten();
        status.ensemble == Some(old) && !surveyed.any(|known| known.process == status.process)
    };
    let end = Instant::now() + wait;
    let mut probes = JoinSet::new();
    loop {
        let (ip, probed) = tokio::select! {
            () = sleep_until(end) => return Ok(()),
            Some(ended) = probes.join_next() => ended.expect("a probe does not panic"),
            accepted = listener.accept() => {
                let accepted = accepted.map_err(failed)?;
                let ip = accepted.addr.ip().to_canonical();
                let runtime = runtime.clone();
                let host = host_config(cfg);
                probes.spawn(async move { (ip, probe_accepted(&runtime, &host, accepted).await) });
                continue;
            }
        };
        let status = probed.map_err(|error| {
            anyhow!(
                "cannot check a server that connects from {ip}: {error}. Correct zoo.cfg or stop that server, \
                 and run the command again. Nothing was changed"
            )
        })?;
        if let Some(status) = status.filter(|status| is_missed(status)) {
            bail!(
                "server {} is running and connects from {ip}, but did not respond at its address in zoo.cfg, so \
                 it may be part of a quorum. Correct its server.N line or stop it, and run the command again. \
                 Nothing was changed",
                status.replica.server
            );
        }
    }
}

/// True if the address accepts a TCP connection. A failed status probe cannot distinguish a paused
/// server from a lost host, because with TLS the probe times out in both cases.
fn is_listening(address: &str, timeout: Duration) -> bool {
    address
        .to_socket_addrs()
        .into_iter()
        .flatten()
        .any(|addr| TcpStream::connect_timeout(&addr, timeout).is_ok())
}

fn position(data: &ServerData) -> Position {
    Position {
        current: data.current,
        last: data.database.last_zxid(),
    }
}

/// True if a peer's log is more recent than this server's. A peer that has repaired corruption
/// reports zero as its current epoch, so the epoch of its last zxid is used if that is higher. The
/// same adjustment has already been applied to `own`.
fn is_more_recent(peer: Position, own: Position) -> bool {
    let current = peer.current.max(peer.last.epoch());
    Position { current, ..peer } > own
}

/// The last zxid that a peer's imported data had in its old ensemble.
fn last_imported(status: &Status) -> Option<Zxid> {
    let last = status.origin.as_ref().map(|origin| origin.position.last);
    last.filter(|last| *last != Zxid::ZERO)
}

fn report(data: &ServerData, old: &Configuration, survey: &Survey) {
    let last = data.database.last_zxid();
    let tree = data.database.tree();
    let own = position(data);
    print_line(&format!("Ensemble {} has {}.", old.ensemble, old.roles()));
    print_line(&format!(
        "This server has {} nodes, up to zxid {last}.",
        tree.node_count()
    ));
    for (server, status) in survey {
        let state = match status
            .as_deref()
            .map(|status| (status.ensemble, status.state))
        {
            Err(error) if error.is_listening => format!("sends no status ({})", error.reason),
            Err(error) => format!("unreachable ({})", error.reason),
            Ok((Some(other), _)) if other != old.ensemble => format!("belongs to ensemble {other}"),
            Ok((_, PeerState::Unavailable)) => "running, and waiting for its disk".into(),
            Ok((None, _)) => match status.as_deref().ok().and_then(last_imported) {
                Some(zxid) => format!("holds an import up to zxid {zxid}"),
                None => "empty".into(),
            },
            Ok((_, PeerState::Looking { position, .. })) if is_more_recent(position, own) => {
                format!("has a MORE RECENT log, up to zxid {}", position.last)
            }
            Ok((_, PeerState::Looking { position, .. })) => {
                format!("has a log up to zxid {}", position.last)
            }
            Ok((_, PeerState::Suspecting { .. } | PeerState::LostQuorum { .. })) => {
                "running, and waiting for its leader or its quorum".into()
            }
            Ok(_) => "has a leader".into(),
        };
        print_line(&format!("Server {server}: {state}"));
    }
    print_line(&format!(
        "Every write after zxid {last} is lost, even if it was acknowledged. {} sessions end, and their {} ephemeral \
         nodes are deleted. Unreachable servers may have the last copy of those writes, and must stay stopped until \
         you have exported their data and moved it away.",
        data.database.sessions().len(),
        tree.ephemeral_count()
    ));
}

/// Rejects a recovery that would create a second ensemble beside a working one.
fn check(me: ReplicaId, own: Position, old: &Configuration, survey: &Survey) -> anyhow::Result<()> {
    let statuses = || survey.values().flatten();
    if let Some(status) = statuses().find(|status| status.retired.contains(&old.ensemble)) {
        bail!(
            "server {} has already been recovered. This server may have the last copy of writes that it lacks: save \
             them with `gamekeeper export --allow-outdated`. Then move this server's data away and start it, so that \
             it joins",
            status.replica.server
        );
    }
    // The zxids of different histories are not comparable, so any import may be the newer data.
    if let Some(status) = statuses().find(|status| last_imported(status).is_some()) {
        bail!(
            "server {} holds imported data, which a recovery would discard. If that data is older than this \
             server's, stop that server and run the command again. If it is newer, for example because Apache \
             ZooKeeper has run since this server last served clients, save this server's data with `gamekeeper \
             export --allow-outdated`, because it may be the last copy. Then move its directory `gamekeeper` aside, \
             and run `gamekeeper import --allow-outdated --from` with a copy of the other server's source. Nothing \
             was changed",
            status.replica.server
        );
    }
    let members = || statuses().filter(|status| status.ensemble == Some(old.ensemble));
    let is_undecided = |status: &&Arc<Status>| {
        matches!(
            status.state,
            PeerState::Suspecting { .. } | PeerState::LostQuorum { .. }
        )
    };
    if let Some(status) = members().find(is_undecided) {
        bail!(
            "server {} has just lost its leader or its quorum, and does not report its log yet: run the command \
             again after syncLimit ticks. Nothing was changed",
            status.replica.server
        );
    }
    let has_leader = members().any(|status| {
        !matches!(
            status.state,
            PeerState::Looking { .. } | PeerState::Unavailable
        )
    });
    let is_reachable = |voter| voter == me || members().any(|status| status.replica == voter);
    // The other servers may have an earlier configuration, in which they form a quorum without this
    // server.
    let has_own_quorum = |status: &Arc<Status>| {
        let present = members().filter(|peer| status.voters.contains(&peer.replica.server));
        present.count() > status.voters.len() / 2
    };
    if has_leader
        || old.is_quorum(is_reachable) && !old.is_sole_voter(me)
        || members().any(has_own_quorum)
    {
        let remedy = "start this server instead. If the servers still elect no leader, stop all of them and run \
                      the command again. Nothing was changed";
        bail!("a quorum of the ensemble is reachable: {remedy}");
    }
    let is_unknown = |status: &Result<Arc<Status>, NoStatus>| match status {
        Ok(status) => {
            status.state == PeerState::Unavailable && !status.is_outside_of(Some(old.ensemble))
        }
        Err(error) => error.is_listening,
    };
    if let Some((server, _)) = survey.iter().find(|(_, status)| is_unknown(status)) {
        bail!(
            "server {server} accepts connections but does not report its log, so it may be part of a quorum. It \
             may be loading its data, be paused, or have another version or other TLS settings: wait for it or \
             stop it, and run the command again. If another process has its address, correct the address in \
             zoo.cfg. Nothing was changed"
        );
    }
    // A more recent log may contain a configuration in which the reachable servers are a quorum.
    let is_ahead = |status: &&Arc<Status>| matches!(status.state, PeerState::Looking { position, .. } if is_more_recent(position, own));
    if let Some(status) = members().find(is_ahead) {
        bail!(
            "server {} has a more recent log: start this server, and if no leader is elected, stop that server \
             and run the command there. To discard its log instead, stop it and run the command here again. \
             Nothing was changed",
            status.replica.server
        );
    }
    let claims = |status: &&Arc<Status>| {
        status.members.contains(&me.server) && status.state.established_epoch().is_some()
    };
    match statuses().find(claims) {
        Some(status) => bail!(
            "server {} leads an ensemble that lists this server, whose directory may be the last copy of its own data. \
             To keep that data, stop that ensemble or, if it belongs to another deployment, correct its address in \
             zoo.cfg, and run the command again. To join that ensemble instead, save the data with `gamekeeper \
             export --allow-outdated`, move it away, and start this server. Nothing was changed",
            status.replica.server
        ),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repaired_log_is_compared_by_its_last_zxid() {
        let at = |current, counter| Position {
            current: Epoch(current),
            last: Zxid::new(Epoch(2), counter),
        };
        assert!(is_more_recent(at(0, 6), at(2, 5)));
        assert!(!is_more_recent(at(0, 5), at(2, 5)));
        assert!(is_more_recent(at(3, 4), at(2, 5)));
    }
}
