//! `gamekeeper import` and `gamekeeper export`.

use crate::{encrypted, host_config};
use clap::{ArgAction, Args};
use gamekeeper_admin::status::{self, Service};
use gamekeeper_config::{ZooCfg, own_dir};
use gamekeeper_core::base::ServerId;
use gamekeeper_core::members::Member;
use gamekeeper_core::replication::log::StoreConfig;
use gamekeeper_core::replication::zab::status::PeerState;
use gamekeeper_data::{self as data, Freshness, Purpose, ReadOptions, Until, takeover};
use gamekeeper_server::probe;
use gamekeeper_tokio::TokioRuntime;
use gamekeeper_tokio::disk::DirectoryLock;
use std::path::PathBuf;
use tokio::task::JoinSet;

#[derive(Args)]
pub struct Import {
    /// The configuration file whose dataDir receives the data
    #[arg(value_name = "ZOO.CFG")]
    pub config: PathBuf,
    /// The dataDir or the snapshot file to import [default: the dataDir in ZOO.CFG]
    #[arg(long, value_name = "PATH")]
    from: Option<PathBuf>,
    /// The dataLogDir to import [default: --from if given, else as in ZOO.CFG]
    #[arg(long, value_name = "DIR")]
    from_logs: Option<PathBuf>,
    /// End all sessions, so that no client keeps a session whose more recent locks the data lacks.
    /// Pass false only if the data has every write, as in a migration from a stopped ZooKeeper
    #[arg(
        long,
        value_name = "BOOL",
        action = ArgAction::Set,
        num_args = 0..=1,
        require_equals = true,
        default_value_t = true,
        default_missing_value = "true"
    )]
    end_sessions: bool,
    /// Restore only the transactions up to a zxid (0x100000a2f) or a time
    /// (2026-03-01T09:30:00Z), inclusive
    #[arg(long, value_name = "ZXID|TIME")]
    until: Option<Until>,
    /// Import ZooKeeper's files although a takeover has fenced them, so that they lack every write
    /// since
    #[arg(long)]
    allow_outdated: bool,
    /// Import a Gamekeeper log up to its first corrupt transaction. Import Apache ZooKeeper's
    /// files even if their digests or snapshots show that transactions are missing. Also accept
    /// the directory of an import that has never joined an ensemble. Implies --allow-outdated
    #[arg(long)]
    accept_loss: bool,
}

impl Import {
    /// Imports the data, and returns a summary.
    pub async fn run(&self, cfg: &ZooCfg, store: StoreConfig) -> anyhow::Result<String> {
        let (from, logs) = match &self.from {
            Some(from) => (from, None),
            None => {
                takeover::check_flags(cfg)?;
                (&cfg.data_dir, cfg.log_dir.as_ref())
            }
        };
        let from_logs = self.from_logs.as_ref().or(logs).unwrap_or(from);
        let options = ReadOptions {
            until: self.until,
            accept_loss: self.accept_loss,
            allow_outdated: self.allow_outdated,
        };
        let purpose = Purpose::Manual {
            ends_sessions: self.end_sessions,
        };
        let import = data::import(cfg, store, from, from_logs, purpose, options);
        takeover::import_manually(cfg, options, import).await
    }
}

#[derive(Args)]
pub struct Export {
    /// The configuration file of the server
    #[arg(value_name = "ZOO.CFG")]
    pub config: PathBuf,
    /// The directory in which to create version-2 [default: the dataDir]
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,
    /// Export only the transactions up to a zxid (0x100000a2f) or a time
    /// (2026-03-01T09:30:00Z), inclusive, and no sessions
    #[arg(long, value_name = "ZXID|TIME")]
    until: Option<Until>,
    /// Export although the server has no quorum, is stopped while another member reports a leader,
    /// or has a stalled log, so that its files may lack acknowledged writes
    #[arg(long)]
    allow_outdated: bool,
    /// Stop before the first transaction that is corrupt or cannot be applied, and discard the
    /// rest and all sessions. Also accept imported data that has never joined an ensemble. Implies
    /// --allow-outdated
    #[arg(long)]
    accept_loss: bool,
}

impl Export {
    /// Exports the data, and returns a summary.
    pub async fn run(&self, cfg: &ZooCfg, store: StoreConfig) -> anyhow::Result<String> {
        let to = self.to.as_ref().unwrap_or(&cfg.data_dir);
        let options = ReadOptions {
            until: self.until,
            accept_loss: self.accept_loss,
            allow_outdated: self.allow_outdated,
        };
        data::export(cfg, store, to, options, assess_freshness).await
    }
}

/// Asks the server, or its peers if it is stopped, whether its files have the recent writes.
async fn assess_freshness(cfg: &ZooCfg) -> Freshness {
    // Only the lock shows whether the server runs. Its port is closed if this command runs in another
    // container, and another server may have taken the port of a stopped one.
    let is_running = DirectoryLock::is_held(&own_dir(&cfg.data_dir));
    if matches!(is_running, Ok(false)) {
        return match find_peer_with_leader(cfg).await {
            Some(peer) => Freshness::LeftBehind(peer),
            None => Freshness::Unknown("the server is stopped".into()),
        };
    }
    let mut service = status::ask_local(cfg).await;
    if service.is_err()
        && let Some(line) = cfg.member(cfg.me)
    {
        service = status::ask_member(cfg, cfg.me, line).await;
    }
    match service {
        Ok(Service::Writable(applied)) => Freshness::Current(applied),
        Ok(Service::WithoutQuorum) => Freshness::WithoutQuorum,
        Err(reason) => Freshness::Unknown(match is_running {
            Ok(_) => reason,
            Err(error) => format!("{reason}, and cannot test the lock file: {error}"),
        }),
    }
}

async fn find_peer_with_leader(cfg: &ZooCfg) -> Option<ServerId> {
    let mut questions = JoinSet::new();
    for (id, line) in cfg.members().0.into_iter().filter(|(id, _)| *id != cfg.me) {
        let cfg = cfg.clone();
        questions.spawn(async move { reports_leader(&cfg, id, &line).await.then_some(id) });
    }
    while let Some(answer) = questions.join_next().await {
        if let Some(id) = answer.expect("a question does not panic") {
            return Some(id);
        }
    }
    None
}

/// True if a peer reports a leader at one of its ports. Its client port may need a client's
/// certificate or be missing from its line, and its quorum port may be blocked.
async fn reports_leader(cfg: &ZooCfg, id: ServerId, line: &Member) -> bool {
    if let Ok(Service::Writable(_)) = status::ask_member(cfg, id, line).await {
        return true;
    }
    let Ok(runtime) = encrypted(cfg).map(TokioRuntime::with_tls) else {
        return false;
    };
    let status = probe(&runtime, &host_config(cfg), id, &line.name().into()).await;
    status.is_ok_and(|status| {
        matches!(
            status.state,
            PeerState::Leading { .. } | PeerState::Following { .. }
        )
    })
}
