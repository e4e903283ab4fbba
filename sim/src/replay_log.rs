//! Prints the servers' own `tracing` log during a single run.

use gamekeeper_reports::timeline::seconds;
use std::fmt;
use tracing::{Level, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::layer::SubscriberExt;

/// What a run shows in addition to the outcome.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, clap::Args)]
pub struct Inspection {
    /// Print the servers' own log with virtual time, at this level: error, warn, info or debug.
    #[arg(long, value_name = "LEVEL", num_args = 0..=1, default_missing_value = "info")]
    pub log: Option<Level>,
}

/// Begins a line with the virtual time and the server's name.
struct VirtualTime;

impl FormatTime for VirtualTime {
    fn format_time(&self, line: &mut Writer<'_>) -> fmt::Result {
        let (now_ns, host) = gamekeeper_world::current_host().ok_or(fmt::Error)?;
        write!(line, "{:>12}  {host}", seconds(now_ns))
    }
}

/// A subscriber that writes to standard output. Create it outside the run's thread, because every
/// hash map that a thread creates changes the keys of its later ones, such as the executor's.
pub fn subscriber(level: Level) -> impl Subscriber + Send + Sync {
    let lines = tracing_subscriber::fmt::layer()
        .with_timer(VirtualTime)
        .with_target(false)
        .with_ansi(false);
    let servers = Targets::new().with_target("gamekeeper_server", level);
    tracing_subscriber::registry().with(lines).with(servers)
}
