//! Finds the files and the process of the Apache ZooKeeper server that a takeover replaces.

use super::is_fence;
use crate::{APACHE_DIR, at};
use anyhow::bail;
use gamekeeper_config::ZooCfg;
use gamekeeper_core::base::Zxid;
use gamekeeper_runtime::Runtime;
use gamekeeper_tokio::TokioRuntime;
use std::collections::BTreeSet;
use std::fs::{self, Metadata};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tracing::info;

/// The interval at which the takeover checks whether ZooKeeper has stopped.
const RETRY: Duration = Duration::from_millis(50);

type Listener = <TokioRuntime as Runtime>::Listener;

/// ZooKeeper's directory for snapshots and epochs.
pub fn dir(cfg: &ZooCfg) -> PathBuf {
    cfg.data_dir.join(APACHE_DIR)
}

/// ZooKeeper's directory for transaction logs.
pub fn log_dir(cfg: &ZooCfg) -> PathBuf {
    let root = cfg.log_dir.as_ref().unwrap_or(&cfg.data_dir);
    root.join(APACHE_DIR)
}

/// A snapshot or transaction log of ZooKeeper.
struct DataFile {
    zxid: Zxid,
    path: PathBuf,
    metadata: Metadata,
}

/// ZooKeeper's files that are named `PREFIX.ZXID`, in ascending order of their zxids.
fn files(dir: &Path, prefix: &str) -> anyhow::Result<Vec<DataFile>> {
    let entries = match dir.read_dir() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(|error| at(dir, error))?,
    };
    let mut files = Vec::new();
    for entry in entries {
        let path = entry.map_err(|error| at(dir, error))?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let mut parts = name.split('.');
        if !is_fence(&name)
            && parts.next() == Some(prefix)
            && let Some(Ok(zxid)) = parts.next().map(|hex| u64::from_str_radix(hex, 16))
        {
            let metadata = path.metadata().map_err(|error| at(&path, error))?;
            files.push(DataFile {
                zxid: Zxid(zxid),
                path,
                metadata,
            });
        }
    }
    files.sort_by_key(|file| (file.zxid, file.metadata.len()));
    Ok(files)
}

/// True if there is a transaction log. Snapshots without a log are not taken over, because they
/// lack the most recent writes, and the log is probably missing only because `dataLogDir` is wrong.
pub fn has_log(cfg: &ZooCfg) -> anyhow::Result<bool> {
    Ok(!files(&log_dir(cfg), "log")?.is_empty())
}

/// The highest zxid in the snapshots' file names, or zero if there is none. Zxids with counter 0
/// are skipped, because they mark the start of an epoch and are not transactions.
pub fn last_snapshot(cfg: &ZooCfg) -> anyhow::Result<Zxid> {
    let mut zxids = files(&dir(cfg), "snapshot")?
        .into_iter()
        .map(|file| file.zxid);
    Ok(zxids.rfind(|zxid| zxid.counter() > 0).unwrap_or_default())
}

/// True if there is a transaction log or a snapshot.
pub fn has_files(cfg: &ZooCfg) -> anyhow::Result<bool> {
    Ok(has_log(cfg)? || !files(&dir(cfg), "snapshot")?.is_empty())
}

/// Text that changes when ZooKeeper stores a transaction, a snapshot or an epoch, but not when it
/// purges old files or when the files are copied. The newest log is checksummed, because logs are
/// preallocated and a write need not change their size.
pub fn fingerprint(cfg: &ZooCfg) -> anyhow::Result<String> {
    let mut text = String::new();
    if let Some(log) = files(&log_dir(cfg), "log")?.pop() {
        let checksum = compute_checksum(&log.path).map_err(|error| at(&log.path, error))?;
        text += &format!("log.{:x} {checksum:08x}\n", log.zxid.0);
    }
    if let Some(snapshot) = files(&dir(cfg), "snapshot")?.pop() {
        text += &format!(
            "snapshot.{:x} {}\n",
            snapshot.zxid.0,
            snapshot.metadata.len()
        );
    }
    let epoch = super::read_text(&dir(cfg).join("currentEpoch"))?.unwrap_or_default();
    Ok(format!("{text}currentEpoch {}\n", epoch.trim()))
}

/// Makes ZooKeeper's files durable. ZooKeeper does not fsync its snapshots, so a power failure could
/// otherwise change the [`fingerprint`], which would discard an intact import.
pub fn sync_files(cfg: &ZooCfg) -> anyhow::Result<()> {
    let data = [files(&dir(cfg), "snapshot")?, files(&log_dir(cfg), "log")?];
    let paths = data.into_iter().flatten().map(|file| file.path);
    for path in paths.chain([dir(cfg).join("currentEpoch"), dir(cfg), log_dir(cfg)]) {
        // Skip a file that cannot be opened, because the import cannot depend on it.
        if let Ok(file) = fs::File::open(&path) {
            file.sync_all().map_err(|error| at(&path, error))?;
        }
    }
    Ok(())
}

fn compute_checksum(path: &Path) -> io::Result<u32> {
    let mut file = flate2::CrcReader::new(fs::File::open(path)?);
    io::copy(&mut file, &mut io::sink())?;
    Ok(file.crc().sum())
}

/// Waits up to `syncLimit` ticks until ZooKeeper's ports are free and no process writes to its log.
/// Returns the bound ports.
pub async fn wait_until_stopped(cfg: &ZooCfg) -> anyhow::Result<Vec<Listener>> {
    let timeout = Duration::from_millis(cfg.sync_limit * u64::from(cfg.tick_ms));
    let deadline = Instant::now() + timeout;
    let mut is_logged = false;
    loop {
        let reason = match bind_ports(cfg).await {
            Ok(ports) => match find_writer(cfg)? {
                None => return Ok(ports),
                Some(pid) => format!("process {pid} writes to {}", log_dir(cfg).display()),
            },
            Err((addr, error)) if error.kind() == io::ErrorKind::AddrInUse => {
                format!("the address {addr} is in use")
            }
            Err((addr, error)) => bail!("cannot listen on {addr}: {error}"),
        };
        if Instant::now() >= deadline {
            let hint = "stop Apache ZooKeeper, and start this server again";
            bail!("cannot take over, because {reason}: {hint}");
        }
        if !std::mem::replace(&mut is_logged, true) {
            info!(%reason, "waiting for Apache ZooKeeper to stop");
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Binds the client ports, the quorum port and the election port.
async fn bind_ports(cfg: &ZooCfg) -> Result<Vec<Listener>, (SocketAddr, io::Error)> {
    let mut addrs = BTreeSet::from([cfg.client_addr]);
    addrs.extend(cfg.client_tls.as_ref().and_then(|tls| tls.addr));
    if let Some(line) = cfg.member(cfg.me) {
        let election = SocketAddr::new(cfg.peer_addr.ip(), line.election_port);
        addrs.extend([cfg.peer_addr, election]);
    }
    let runtime = TokioRuntime::new();
    let mut ports = Vec::new();
    for addr in addrs {
        ports.push(runtime.listen(addr).await.map_err(|error| (addr, error))?);
    }
    Ok(ports)
}

/// The id of a process that has one of ZooKeeper's logs open for writing, such as a ZooKeeper
/// server on other ports. Misses processes whose `/proc` entries this process cannot read.
pub fn find_writer(cfg: &ZooCfg) -> anyhow::Result<Option<String>> {
    let identity = |file: &Metadata| (file.dev(), file.ino());
    let logs = files(&log_dir(cfg), "log")?;
    let logs: BTreeSet<_> = logs.iter().map(|file| identity(&file.metadata)).collect();
    let list = |dir: &Path| dir.read_dir().into_iter().flatten().flatten();
    let is_writing = |descriptor: &Path| {
        // Check the name first, because other files may be on an unresponsive file system.
        let target = fs::read_link(descriptor).unwrap_or_default();
        let name = target.file_name().unwrap_or_default().to_string_lossy();
        // The permission bits of the link in `/proc` show whether the file is open for writing.
        name.starts_with("log.")
            && descriptor
                .symlink_metadata()
                .is_ok_and(|link| link.mode() & 0o200 != 0)
            && descriptor
                .metadata()
                .is_ok_and(|file| logs.contains(&identity(&file)))
    };
    let writer = list(Path::new("/proc"))
        .find(|process| list(&process.path().join("fd")).any(|fd| is_writing(&fd.path())));
    Ok(writer.map(|process| process.file_name().to_string_lossy().into_owned()))
}
