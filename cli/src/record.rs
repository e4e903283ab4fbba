//! `zkcli record`: runs workloads against a live cluster and records what their clients observe.
//!
//! The run creates a root node with a random name, works below it, and deletes it at the end. Other
//! data is not touched, and because no other client knows the name, the history contains every
//! write below that node. Servers may be killed and restarted during the run.

use crate::arguments::{RecordArguments, ShellOptions};
use crate::history_file::HistoryFile;
use crate::hosts::{self, ConnectString, Host};
use crate::shell::{Failure, session::Session};
use crate::stop::until_stopped;
use anyhow::{anyhow, bail};
use gamekeeper_checker::history::{Start, StartNode, Value, World};
use gamekeeper_client::{Client, ClientConfig, ClientError, State};
use gamekeeper_protocol::{Acl, CreateMode, ErrorCode, Request, Response};
use gamekeeper_runtime::Runtime;
use gamekeeper_tokio::TokioRuntime;
use gamekeeper_workload::{
    Chroot, FinalReads, Recorder, Server, Stats, Stop, USERS, WorkloadSpec, convert,
    final_reads_below, run_below,
};
use std::fmt;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Timeout for connecting and creating the run's root node.
const OPEN_WAIT: Duration = Duration::from_secs(30);
/// Delay between retries.
const RETRY: Duration = Duration::from_millis(500);
/// How often records are written to the file.
const WRITE_EVERY: Duration = Duration::from_millis(200);
/// Timeout for the final reads of each server.
const FINAL_READS_MS: u64 = 60_000;
/// Maximum number of attempts to delete the run's root node.
const DELETE_TRIES: usize = 5;

#[derive(Debug)]
pub struct RecordSummary {
    pub records: u64,
    /// The run's root node and the error, if the node could not be deleted.
    pub not_deleted: Option<(String, String)>,
    pub stats: Stats,
    pub read: FinalReads,
}

impl fmt::Display for RecordSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Stats {
            ok,
            failed,
            unknown,
            timed_out: _,
            sessions,
        } = self.stats;
        write!(
            f,
            "{} records: {ok} operations ok, {failed} failed, {unknown} unknown, {sessions} sessions; {} servers read at the end",
            self.records,
            self.read.read.len()
        )?;
        if !self.read.missed.is_empty() {
            let missed: Vec<String> = self.read.missed.iter().map(u32::to_string).collect();
            write!(f, ", not read: {}", missed.join(", "))?;
        }
        if let Some((root_path, reason)) = &self.not_deleted {
            write!(f, "; could not delete {root_path}: {reason}")?;
        }
        Ok(())
    }
}

/// Runs the workloads and writes their history.
///
/// # Errors
///
/// The cluster does not respond, the chroot does not exist, or the file cannot be written.
pub async fn run(mut arguments: RecordArguments) -> anyhow::Result<RecordSummary> {
    let ConnectString { hosts, chroot } = ConnectString::parse(&arguments.hosts)?;
    if !arguments.chroot.is_empty() && !arguments.chroot.starts_with('/') {
        let chroot = &arguments.chroot;
        bail!("--chroot: {chroot:?} is not an absolute path, as in /tests");
    }
    // From here on, every path is absolute.
    arguments.chroot.insert_str(0, &chroot);
    arguments.hosts = Vec::from_iter(hosts.iter().map(Host::to_string)).join(",");
    let servers = hosts::resolve(&hosts).await?;
    let specs = specs(&arguments)?;
    let rt = TokioRuntime::new();
    let (root, start) = open_root(&rt, &servers, &arguments).await?;
    let world = if arguments.open {
        World::Open
    } else {
        World::Closed
    };
    let header = arguments.service.header(world, start);
    let mut file = HistoryFile::create(&arguments.out, header.clone())?;
    let clock = rt.clone();
    let recorder = Recorder::new(header, move || clock.now().mono.0);
    let stop = Stop::new();
    let work: Vec<_> = specs
        .into_iter()
        .map(|spec| {
            let key = key(arguments.seed, &spec);
            let rt = rt.clone();
            let root = root.clone();
            let servers = servers.clone();
            let recorder = recorder.clone();
            let stop = stop.clone();
            tokio::spawn(run_below(rt, spec, root, servers, key, recorder, stop))
        })
        .collect();
    let whole = async {
        until_stopped(Some(arguments.seconds)).await;
        stop.set();
        let mut stats = Stats::default();
        for clients in work {
            stats += clients.await.expect("clients do not panic");
        }
        let timeout_ms = arguments.session_timeout_ms;
        let read = final_reads_below(&rt, &root, &servers, &recorder, timeout_ms, FINAL_READS_MS);
        (stats, read.await)
    };
    let (stats, read) = record_until_done(&recorder, &mut file, whole).await?;
    let records = file.finish()?;
    Ok(RecordSummary {
        records,
        not_deleted: delete_root(&arguments, root.path()).await,
        stats,
        read,
    })
}

fn specs(arguments: &RecordArguments) -> anyhow::Result<Vec<WorkloadSpec>> {
    let mut specs = Vec::new();
    for &kind in &arguments.workload {
        let spec = WorkloadSpec {
            clients: arguments.clients,
            timeout_ms: arguments.session_timeout_ms,
            ..WorkloadSpec::moderate(kind)
        };
        spec.check().map_err(anyhow::Error::msg)?;
        if specs.contains(&spec) {
            bail!("--workload: {kind:?} is listed twice");
        }
        specs.push(spec);
    }
    Ok(specs)
}

/// Derives the seed of a workload's random number generators from the seed of the run.
fn key(seed: u64, spec: &WorkloadSpec) -> [u8; 32] {
    let mut key = [0; 32];
    key[..8].copy_from_slice(&seed.to_le_bytes());
    key[8] = spec.kind as u8;
    key
}

/// Writes records to the file until `work` is done.
///
/// # Errors
///
/// The file cannot be written; `work` is dropped.
async fn record_until_done<T>(
    recorder: &Recorder,
    file: &mut HistoryFile,
    work: impl Future<Output = T>,
) -> anyhow::Result<T> {
    let mut work = std::pin::pin!(work);
    loop {
        let done = tokio::time::timeout(WRITE_EVERY, work.as_mut()).await;
        for record in recorder.take().records {
            file.push(&record);
        }
        file.flush()?;
        if let Ok(done) = done {
            return Ok(done);
        }
    }
}

/// Creates the run's root node. Also returns the initial state of the nodes visible to the run.
async fn open_root(
    rt: &TokioRuntime,
    servers: &[Server],
    arguments: &RecordArguments,
) -> anyhow::Result<(Chroot, Start)> {
    let chroot = arguments.chroot.trim_end_matches('/');
    // Check the file first, so that a failure leaves no node behind.
    HistoryFile::check_writable(&arguments.out)?;
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    let stamp = since.unwrap_or_default().as_millis();
    // The root's name must be unique, because the checker assumes that no other client writes below
    // that node.
    let nonce = RandomState::new().build_hasher().finish();
    let root_path = format!("{chroot}/gamekeeper-{stamp:x}-{nonce:016x}");
    let create = create_root(rt, servers, chroot, &root_path, arguments);
    let Ok(start) = tokio::time::timeout(OPEN_WAIT, create).await else {
        let hosts = &arguments.hosts;
        let seconds = OPEN_WAIT.as_secs();
        bail!("--hosts: none of {hosts} accepted a session and a write within {seconds} s");
    };
    Ok((Chroot::new(&root_path), start?))
}

/// Retries until the node exists or a server rejects the create.
async fn create_root(
    rt: &TokioRuntime,
    servers: &[Server],
    chroot: &str,
    root_path: &str,
    arguments: &RecordArguments,
) -> anyhow::Result<Start> {
    loop {
        let addrs = servers.iter().map(|server| server.addr).collect();
        let config = ClientConfig::new(addrs, arguments.session_timeout_ms);
        let (client, _) = Client::open(rt, config, ());
        match try_create_root(&client, chroot, root_path).await {
            Ok(start) => {
                // A failure to close the session is harmless.
                let _ = client.close().await;
                return Ok(start);
            }
            Err(ClientError::Server(code)) => {
                return Err(match code {
                    ErrorCode::NoNode => anyhow!("--chroot: {chroot:?} does not exist"),
                    other => anyhow!("--chroot: cannot create {root_path:?}: {other:?}"),
                });
            }
            Err(_) => tokio::time::sleep(RETRY).await,
        }
    }
}

async fn try_create_root(
    client: &Client,
    chroot: &str,
    root_path: &str,
) -> Result<Start, ClientError> {
    let State::Connected { .. } = client.ready().await else {
        return Err(ClientError::Closed);
    };
    let created = client.create(root_path, "", CreateMode::default(), Acl::open());
    match created.await {
        // If the node exists, an earlier attempt created it, and the response was lost.
        Ok(_) | Err(ClientError::Server(ErrorCode::NodeExists)) => {}
        Err(error) => return Err(error),
    }
    let mut nodes = Vec::new();
    // The checker needs to know only that the ancestors exist, so their data and ACLs are not read.
    for (end, _) in chroot.match_indices('/').skip(1) {
        nodes.push(read_node(client, &chroot[..end]).await?.1);
    }
    if !chroot.is_empty() {
        nodes.push(read_node(client, chroot).await?.1);
    }
    let (zxid, node) = read_node(client, root_path).await?;
    nodes.push(node);
    Ok(Start::Nodes { zxid, nodes })
}

/// Reads a node's stat. Also returns the zxid of the read.
async fn read_node(client: &Client, path: &str) -> Result<(i64, StartNode), ClientError> {
    let exists = Request::exists(path, false);
    let (zxid, response) = client.submit(exists).await?;
    let Response::Exists { stat } = response else {
        return Err(ClientError::Closed);
    };
    let node = StartNode {
        path: path.into(),
        data: Some(Value::from("")),
        stat: convert::stat(&stat),
        acl: gamekeeper_checker::history::Acl::open().to_vec(),
        server_deletion: None,
    };
    Ok((zxid.to_wire(), node))
}

/// Deletes the run's root node. On failure, returns its path and the error.
async fn delete_root(arguments: &RecordArguments, root_path: &str) -> Option<(String, String)> {
    let gone = Failure::of(ClientError::Server(ErrorCode::NoNode), root_path);
    let mut not_deleted = None;
    for _ in 0..DELETE_TRIES {
        match try_delete(arguments, root_path).await {
            Ok(()) => return None,
            Err(error) if error == gone => return None,
            Err(Failure::Rejected(reason) | Failure::Usage(reason)) => not_deleted = Some(reason),
        }
        // The failure may be transient: a session may still be expiring, or Apache ZooKeeper may
        // have checked the delete against the old ACL just after that ACL was replaced.
        tokio::time::sleep(RETRY).await;
    }
    not_deleted.map(|reason| (root_path.to_owned(), reason))
}

async fn try_delete(arguments: &RecordArguments, root_path: &str) -> Result<(), Failure> {
    let options = ShellOptions {
        server: arguments.hosts.clone(),
        timeout: arguments.session_timeout_ms,
        read_only: false,
        waitforconnection: true,
        client_configuration: None,
        json: false,
    };
    let session = Session::open(&options, Arc::new(|_| ()))?;
    let deleted = async {
        for (user, password) in USERS {
            let added = session
                .add_auth("digest", format!("{user}:{password}"))
                .await;
            added.map_err(|error| Failure::of(error, root_path))?;
        }
        // A node's ACL may forbid deleting its children.
        for path in session.subtree(root_path, false).await? {
            let request = Request::set_acl(&path, Acl::open(), -1);
            session.ask(&path, request).await?;
        }
        session.delete_subtree(root_path).await
    };
    let deleted = deleted.await;
    // A failure to close the session is harmless.
    let _ = session.client.close().await;
    deleted
}
