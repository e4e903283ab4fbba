//! `--log`: reads the transaction logs of ZooKeeper servers from their data directories.

use anyhow::{Context as _, anyhow, bail};
use clap::Args;
use gamekeeper_checker::txnlog::{self, Order, Server};
use gamekeeper_cli::console::print_error;
use std::fs::{self, File};
use std::io::BufReader;
use std::path::{Path, PathBuf};

/// The subdirectory that holds a server's files. All ZooKeeper versions so far use this name.
const VERSION: &str = "version-2";

#[derive(Args, Debug)]
pub struct LogArguments {
    /// Read the transaction logs in this ZooKeeper `dataDir` to determine the outcome of requests
    /// without a response. Repeat the option for each server. Use `DIR,DIR` for a server with a
    /// separate `dataLogDir`.
    #[arg(long = "log", value_name = "DIR")]
    servers: Vec<PathBuf>,
}

impl LogArguments {
    /// Returns the distinct sequences of transactions in the servers' logs. If there are several,
    /// prints the zxid at which they diverge.
    ///
    /// # Errors
    /// A directory or file cannot be read. The message names it.
    pub fn orders(&self) -> anyhow::Result<Vec<Order>> {
        let servers: anyhow::Result<Vec<Server>> = self
            .servers
            .iter()
            .map(|directories| read(directories))
            .collect();
        let orders = txnlog::orders(&servers?);
        if let Some(zxid) = txnlog::first_divergence(&orders) {
            print_error(&format!(
                "zkcheck: the servers' logs contain {} different orders, from {zxid:#x} on: the ensemble lost transactions, or replicas differ (Apache ZooKeeper 3.8 has a known bug that causes this: ZOOKEEPER-4643)",
                orders.len()
            ));
        }
        Ok(orders)
    }
}

/// Reads the files of one server, from one directory or several separated by commas.
fn read(directories: &Path) -> anyhow::Result<Server> {
    let mut server = Server::default();
    let mut logs = Vec::new();
    let mut snapshots = Vec::new();
    let text = directories.to_string_lossy();
    let parts: Vec<&Path> = if directories.exists() {
        vec![directories]
    } else {
        text.split(',').map(Path::new).collect()
    };
    for directory in parts {
        let inner = directory.join(VERSION);
        let directory = if inner.is_dir() { &inner } else { directory };
        let named = || directory.display().to_string();
        for entry in fs::read_dir(directory).with_context(named)? {
            let path = entry.with_context(named)?.path();
            match zxid_of(&path) {
                Some(("log", zxid)) => logs.push((zxid, path)),
                Some(("snapshot", zxid)) => snapshots.push(zxid),
                Some(_) | None => {}
            }
        }
    }
    if logs.is_empty() {
        bail!(
            "{text}: contains no `log.*` files; pass the dataDir of an Apache ZooKeeper server, or `DIR,DIR` \
             with its dataLogDir. Gamekeeper's log format is not supported"
        );
    }
    logs.sort_unstable();
    for (_, path) in &logs {
        // The message of a `LogError` includes its source, which `context` would repeat.
        let named = |error: &dyn std::fmt::Display| anyhow!("{}: {error}", path.display());
        let file = File::open(path).map_err(|error| named(&error))?;
        server.log(txnlog::read_log(BufReader::new(file)).map_err(|error| named(&error))?);
    }
    snapshots.into_iter().for_each(|zxid| server.snapshot(zxid));
    Ok(server)
}

/// Parses the kind and zxid from a file name such as `log.100000001` or `snapshot.2f.gz`.
fn zxid_of(path: &Path) -> Option<(&str, i64)> {
    let mut parts = path.file_name()?.to_str()?.split('.');
    let kind = parts.next()?;
    let zxid = parts.next()?;
    Some((kind, i64::from_str_radix(zxid, 16).ok()?))
}
