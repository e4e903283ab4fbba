//! The level of the server's log, which the operator can change while the server runs.

use gamekeeper_config::{AuditTarget, ZooCfg};
use std::net::SocketAddr;
use std::sync::OnceLock;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::{Registry, reload};

static HANDLE: OnceLock<reload::Handle<LevelFilter, Registry>> = OnceLock::new();

/// Returns the filter for the process's subscriber.
pub fn filter(level: LevelFilter) -> reload::Layer<LevelFilter, Registry> {
    let (filter, handle) = reload::Layer::new(level);
    HANDLE.get_or_init(|| handle);
    filter
}

pub fn current() -> String {
    LevelFilter::current().to_string()
}

/// Sets the level with this name until the process ends.
pub fn set(name: &str, cfg: &ZooCfg, client: SocketAddr) -> Result<(), String> {
    let level = match &*name.to_lowercase() {
        "error" => LevelFilter::ERROR,
        "warn" => LevelFilter::WARN,
        "info" => LevelFilter::INFO,
        "debug" => LevelFilter::DEBUG,
        _ => {
            return Err(format!(
                "unknown level {name:?}: use ?level=error, warn, info or debug"
            ));
        }
    };
    if cfg.audit == Some(AuditTarget::ServerLog) && level < LevelFilter::INFO {
        let hint = "use info or debug, or set gamekeeper.auditFile";
        return Err(format!(
            "level {level} would suppress the audit log: {hint}"
        ));
    }
    // Log the change while the more verbose level is in effect: before a switch to a quieter level,
    // and otherwise after the switch.
    let report = || tracing::warn!(addr = %client, new_level = %level, "log level changed");
    let is_quieter = level < LevelFilter::current();
    is_quieter.then(report);
    let handle = HANDLE.get().ok_or("the log is not open")?;
    handle.reload(level).map_err(|error| error.to_string())?;
    (!is_quieter).then(report);
    Ok(())
}
