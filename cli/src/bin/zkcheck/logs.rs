//! `--log`: reads the transaction logs of ZooKeeper or Gamekeeper servers from their data directories.

use anyhow::{Context as _, anyhow, bail};
use clap::Args;
use gamekeeper_checker::txnlog::{self, Order, Server};
use gamekeeper_cli::console::print_error;
use std::fs::{self, File};
use std::io::BufReader;
use std::path::{Path, PathBuf};

/// The subdirectories that hold the files of Apache ZooKeeper and of Gamekeeper.
const SUBDIRECTORIES: [&str; 2] = ["version-2", "gamekeeper"];

#[derive(Args, Debug)]
pub struct LogArguments {
    /// Read the transaction logs in this `dataDir` of ZooKeeper or Gamekeeper to determine the outcome
    /// of requests without a response. Repeat the option for each server. Use `DIR,DIR` for a server
    /// with a separate `dataLogDir`.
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
        let mut servers = Vec::new();
        for directories in &self.servers {
            servers.extend(read(directories)?);
        }
        let orders = txnlog::orders(&servers);
        if let Some(zxid) = txnlog::first_divergence(&orders) {
            print_error(&format!(
                "zkcheck: the servers' logs contain {} different orders, from {zxid:#x} on: the ensemble lost transactions, or replicas differ (Apache ZooKeeper 3.8 has a known bug that causes this: ZOOKEEPER-4643)",
                orders.len()
            ));
        }
        Ok(orders)
    }
}

/// Reads the files of one server, from one directory or several separated by commas. After a
/// migration both products have a log there, and either can be the later one.
fn read(directories: &Path) -> anyhow::Result<[Server; 2]> {
    let mut apache = Server::default();
    let mut gamekeeper = Server::default();
    let mut logs = Vec::new();
    for path in list_files(directories)? {
        match zxid_of(&path) {
            Some(("log", number)) => logs.push((number, path)),
            Some(("snapshot", zxid)) => apache.snapshot(zxid),
            Some(_) | None => {}
        }
    }
    if logs.is_empty() {
        bail!(
            "{}: contains no `log.*` files; pass the dataDir of a server, or `DIR,DIR` with its dataLogDir",
            directories.display()
        );
    }
    logs.sort_unstable();
    for (number, path) in &logs {
        // The message of a `LogError` includes its source, which `context` would repeat.
        let named = |error: &dyn std::fmt::Display| anyhow!("{}: {error}", path.display());
        // Only Gamekeeper pads the number with zeros.
        if path.ends_with(format!("log.{number:016x}")) && number.leading_zeros() >= 4 {
            let bytes = fs::read(path).map_err(|error| named(&error))?;
            gamekeeper.segment(txnlog::read_segment(&bytes).map_err(|error| named(&error))?);
        } else if path.extension().is_none_or(|extension| extension != "tmp") {
            let file = File::open(path).map_err(|error| named(&error))?;
            apache.log(txnlog::read_log(BufReader::new(file)).map_err(|error| named(&error))?);
        }
    }
    Ok([apache, gamekeeper])
}

fn list_files(directories: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let text = directories.to_string_lossy();
    let parts: Vec<&Path> = if directories.exists() {
        vec![directories]
    } else {
        text.split(',').map(Path::new).collect()
    };
    let mut files = Vec::new();
    for part in parts {
        let mut inner = SUBDIRECTORIES.map(|name| part.join(name)).to_vec();
        inner.retain(|directory| directory.is_dir());
        if inner.is_empty() {
            inner.push(part.into());
        }
        for directory in inner {
            let named = || directory.display().to_string();
            for entry in fs::read_dir(&directory).with_context(named)? {
                files.push(entry.with_context(named)?.path());
            }
        }
    }
    Ok(files)
}

/// Parses the kind and zxid from a file name such as `log.100000001` or `snapshot.2f.gz`.
fn zxid_of(path: &Path) -> Option<(&str, i64)> {
    let mut parts = path.file_name()?.to_str()?.split('.');
    let kind = parts.next()?;
    let zxid = parts.next()?;
    Some((kind, i64::from_str_radix(zxid, 16).ok()?))
}
