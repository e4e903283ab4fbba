//! Writes the audit log. `gamekeeper_core::service::clients::audit` formats its records.
//!
//! Every successful write is recorded, or counted as lost if the disk is full. Any client, even one
//! without permissions, can cause rejected writes, so their records are rate-limited and truncated.

use anyhow::Context as _;
use gamekeeper_admin::environment::user;
use gamekeeper_config::{AuditTarget, ZooCfg};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::mem::take;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tracing::{error, info, warn};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};

/// Number of rejected writes that are recorded per address and [`PERIOD`]. After that, a rejected
/// write is recorded only if its count is a power of two: the 128th, 256th, 512th and so on.
const REJECTED_RECORDS_MAX: u64 = 100;
const PERIOD: Duration = Duration::from_secs(60);
/// Maximum number of addresses tracked individually. Further addresses share one counter.
const ADDRESSES_MAX: usize = 100;
/// Maximum length of the record of a rejected write, whose path can be as long as a request.
const REJECTED_BYTES_MAX: usize = 1000;

/// A shared handle to the audit log. Holds `None` if auditing is disabled.
#[derive(Clone)]
pub struct AuditLog(Arc<Mutex<Option<Log>>>);

struct Log {
    /// `None` if records go to the server's log.
    file: Option<File>,
    /// The number of records lost since the last successful write to the file.
    lost: u64,
    period: Instant,
    /// The number of rejected writes in this period, by address.
    rejected: BTreeMap<String, u64>,
}

impl AuditLog {
    pub fn open(cfg: &ZooCfg) -> anyhow::Result<AuditLog> {
        let log = match &cfg.audit {
            None => None,
            Some(target) => Some(Log::new(open(target)?)),
        };
        Ok(AuditLog(Arc::new(Mutex::new(log))))
    }

    /// Reopens the file, for log rotation.
    pub fn reopen(&self, cfg: &ZooCfg) {
        if let (Some(log), Some(target)) = (&mut *self.log(), &cfg.audit) {
            match open(target) {
                Ok(file) => log.file = file,
                Err(error) => {
                    warn!(error = %format_args!("{error:#}"), "cannot reopen the audit log; keeping the old file")
                }
            }
        }
    }

    fn log(&self) -> MutexGuard<'_, Option<Log>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn write(&self, line: &str) {
        if let Some(log) = &mut *self.log()
            && let Some(line) = log.rate_limit(line)
        {
            log.append(&line);
        }
    }

    /// Records an operation of the server itself, such as its start.
    pub fn server(&self, operation: &str, result: &str) {
        let user = user();
        self.write(&format!(
            "user={user}\toperation={operation}\tresult={result}"
        ));
    }
}

fn open(target: &AuditTarget) -> anyhow::Result<Option<File>> {
    let AuditTarget::File(path) = target else {
        return Ok(None);
    };
    let file = File::options().create(true).append(true).open(path);
    file.map(Some)
        .with_context(|| format!("gamekeeper.auditFile={}", path.display()))
}

/// Formats a record as `tracing` would.
fn record(line: &str) -> String {
    let mut time = String::new();
    let written = SystemTime.format_time(&mut Writer::new(&mut time));
    written.expect("writing to a string succeeds");
    format!("{time}  INFO audit: {line}\n")
}

impl Log {
    fn new(file: Option<File>) -> Log {
        Log {
            file,
            lost: 0,
            period: Instant::now(),
            rejected: BTreeMap::new(),
        }
    }

    /// Applies rate limiting and truncation. Returns the line to write, if any.
    fn rate_limit<'a>(&mut self, line: &'a str) -> Option<Cow<'a, str>> {
        let end = "\tresult=failure";
        let Some(what) = line.strip_suffix(end) else {
            return Some(line.into());
        };
        if self.period.elapsed() >= PERIOD {
            self.period = Instant::now();
            self.rejected.clear();
        }
        let mut address = what.split('\t').find(|field| field.starts_with("ip="));
        if self.rejected.len() >= ADDRESSES_MAX {
            address = address.filter(|address| self.rejected.contains_key(*address));
        }
        let count = self.rejected.entry(address.unwrap_or("").to_string());
        let count = count.and_modify(|count| *count += 1).or_insert(1);
        let what = &what[..what.floor_char_boundary(REJECTED_BYTES_MAX)];
        match *count {
            ..=REJECTED_RECORDS_MAX => Some(format!("{what}{end}").into()),
            count if count.is_power_of_two() => Some(format!("{what}{end}\tcount={count}").into()),
            _ => None,
        }
    }

    fn append(&mut self, line: &str) {
        let Some(file) = &mut self.file else {
            info!(target: "audit", "{line}");
            return;
        };
        let mut text = record(line);
        if self.lost > 0 {
            // The last record may have been written partially.
            let gap = format!("operation=auditLog\tresult=failure\tlost={}", self.lost);
            text = format!("\n{}{text}", record(&gap));
        }
        match file.write_all(text.as_bytes()) {
            Ok(()) if self.lost > 0 => {
                let lost = take(&mut self.lost);
                warn!(lost, "audit log writes have resumed; records were lost");
            }
            Ok(()) => {}
            Err(error) => {
                if self.lost == 0 {
                    error!(%error, "cannot write the audit log; records are being lost");
                }
                self.lost += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[cfg_attr(not(target_os = "linux"), ignore = "needs /dev/full")]
    #[test]
    fn records_lost_to_a_full_disk_are_counted_in_the_next_record() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("audit");
        let full = File::options().append(true).open("/dev/full");
        let mut log = Log::new(Some(full.expect("is there")));
        log.append("first");
        log.append("second");
        log.file = open(&AuditTarget::File(path.clone())).expect("opens");
        log.append("third");
        log.append("fourth");
        let text = fs::read_to_string(path).expect("reads");
        let lines: Vec<&str> = text
            .lines()
            .filter_map(|line| line.split_once(" audit: "))
            .map(|(_, line)| line)
            .collect();
        let gap = "operation=auditLog\tresult=failure\tlost=2";
        assert_eq!(lines, [gap, "third", "fourth"]);
    }

    #[test]
    fn rejected_writes_are_rate_limited_per_address() {
        let mut log = Log::new(None);
        let long = "x".repeat(1 << 20);
        let rejected = |ip: &str| format!("user=a\tip={ip}\tznode=/{long}\tresult=failure");
        let mut bytes = 0;
        let mut last = None;
        for _ in 0..1 << 10 {
            last = log.rate_limit(&rejected("10.0.0.1")).map(Cow::into_owned);
            bytes += last.as_ref().map_or(0, String::len);
        }
        assert!(bytes < 200_000, "{bytes}");
        let last = last.expect("a power of two");
        assert!(last.ends_with("\tresult=failure\tcount=1024"), "{last}");
        assert!(log.rate_limit(&rejected("10.0.0.2")).is_some());
        let done = "user=a\tip=10.0.0.1\tznode=/a\tresult=success";
        assert_eq!(log.rate_limit(done).as_deref(), Some(done));
        for ip in 0..100_000 {
            log.rate_limit(&format!("ip={ip}\tresult=failure"));
        }
        assert!(log.rejected.len() <= ADDRESSES_MAX + 1);
    }
}
