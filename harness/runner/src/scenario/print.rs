//! The text form of a scenario that is printed before a run.

use super::types::{Latency, Scenario};
use crate::build_info;
use gamekeeper_reports::rundir::{counted, counts};
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

impl<S> Scenario<S> {
    /// Two lines that identify the run: its seed and intensity, and the size of the cluster.
    pub fn headline(&self) -> String {
        let cluster = self.cluster.describe();
        let seed = self.seed;
        let intensity = permille(self.intensity_permille);
        format!("scenario   seed {seed}, intensity {intensity}\ncluster    {cluster}")
    }
}

impl<S: fmt::Display> fmt::Display for Scenario<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.headline())?;
        write!(f, "{}", self.settings)?;
        writeln!(
            f,
            "network    peers {}, clients {}, window_bytes {}",
            latency(self.network.peers),
            latency(self.network.clients),
            self.network.window_bytes
        )?;
        for link in &self.network.links {
            let to = if link.to.is_empty() {
                "all others".into()
            } else {
                format!("{:?}", link.to)
            };
            let servers = &link.servers;
            let round_trip_ms = link.round_trip_ms;
            writeln!(
                f,
                "link       servers {servers:?} to {to}: {round_trip_ms} ms extra round-trip time"
            )?;
        }
        writeln!(
            f,
            "disk       write {}, sync {}; clock offset {} ms, drift {} ppm",
            latency(self.disk.write),
            latency(self.disk.sync),
            self.clock.wall_offset_ms_max,
            self.clock.drift_ppm_max
        )?;
        writeln!(
            f,
            "phases     warm-up {} ms, faults {} ms, then restart {}, recovery within {} ms",
            self.phases.warmup_ms,
            self.phases.faults_ms,
            if self.phases.has_bare_quorum() {
                "only f + 1 voters"
            } else {
                "all servers"
            },
            self.phases.recovery_ms
        )?;
        let mut kinds = BTreeMap::new();
        for planned in &self.plan {
            let kind = match planned.trigger {
                Some(_) => "triggered".into(),
                None => planned.fault.kind().to_string(),
            };
            *kinds.entry(kind).or_default() += 1;
        }
        let faults = counted(self.plan.len() as u64, "fault");
        write!(f, "plan       {faults}: {}", counts(&kinds))
    }
}

/// Formats thousandths as a decimal number.
pub fn permille(value: u32) -> String {
    let text = format!("{}.{:03}", value / 1000, value % 1000);
    text.trim_end_matches('0').trim_end_matches('.').to_string()
}

fn latency(latency: Latency) -> String {
    format!("{}..{} us", latency.base_us, latency.usual_us())
}

/// Quotes a path as one word of a shell command.
pub fn quoted(path: &str) -> String {
    // Quoting fails only for a NUL byte, which no path contains.
    shlex::try_quote(path).map_or_else(|_| path.to_string(), |word| word.into_owned())
}

/// The name of this binary, as cargo knows it.
pub fn binary_name() -> String {
    let path = std::env::args_os().next().unwrap_or_default();
    let name = Path::new(&path).file_stem();
    name.map_or_else(String::new, |name| name.to_string_lossy().into_owned())
}

/// The name or path by which this binary was started, quoted for a shell.
pub fn started_name() -> String {
    let path = std::env::args_os().next().unwrap_or_default();
    quoted(&path.to_string_lossy())
}

/// The command that runs this binary again from the current directory. In the workspace that has
/// built the binary, the command also rebuilds it.
pub fn own_command() -> String {
    if !build_info::is_in_own_workspace() {
        return started_name();
    }
    let path = std::env::args_os().next().unwrap_or_default();
    let is_example = Path::new(&path)
        .parent()
        .is_some_and(|dir| dir.ends_with("examples"));
    let kind = if is_example { "example" } else { "bin" };
    let cargo_run = build_info::cargo("run");
    format!("{cargo_run} --{kind} {} --", binary_name())
}
