//! The command line of `zkcli`.

use clap::{Args, Parser, Subcommand, ValueEnum};
use gamekeeper_checker::history::{Header, Start, SyncGuarantee, World};
use gamekeeper_workload::WorkloadKind;
use std::ffi::OsString;
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  zkcli -server zk1:2181                    open a shell
  zkcli -server zk1:2181 ls /               run one command
  zkcli --json get /zookeeper/config        print the response as JSON
  zkcli record --hosts zk1:2181,zk2:2181,zk3:2181 --seconds 60 --out history.jsonl
                                            run workloads and record them for zkcheck
  zkcli proxy --listen 127.0.0.1:3181=zk1:2181 --out history.jsonl
                                            record your own clients";

/// Run ZooKeeper shell commands, or record the history of a live ensemble. Without a command, read
/// commands from standard input.
#[derive(Parser, Debug)]
#[command(name = "zkcli", version = gamekeeper_version::version!(), disable_help_subcommand = true)]
#[command(override_usage = "zkcli [-server host:port] [OPTIONS] [COMMAND]")]
#[command(after_help = format!("Shell commands:\n{}\n\n{EXAMPLES}", crate::shell::commands::help().trim_end()))]
pub struct Arguments {
    #[command(flatten)]
    pub shell: ShellOptions,
    #[command(subcommand)]
    pub command: Option<Command>,
}

/// Options of the shell. ZooKeeper's single-dash spellings work too: see [`accept_single_dashes`].
#[derive(Args, Debug, Clone)]
pub struct ShellOptions {
    /// Connect to `host[:port][,host[:port]][/chroot]`. The default port is 2181, and all paths
    /// are relative to the chroot.
    #[arg(long, default_value = "localhost:2181")]
    pub server: String,
    /// Request this session timeout, in milliseconds.
    #[arg(long, default_value_t = 30_000, value_parser = clap::value_parser!(u32).range(1..=3_600_000))]
    pub timeout: u32,
    /// Allow connecting to a read-only server that has lost contact with the quorum.
    #[arg(short)]
    pub read_only: bool,
    /// Keep trying to connect for the whole session timeout, instead of trying each address once.
    #[arg(long)]
    pub waitforconnection: bool,
    /// Connect with TLS, using this client configuration file. Its properties
    /// zookeeper.ssl.trustStore.location and zookeeper.ssl.keyStore.location name the PEM files.
    #[arg(long, value_name = "FILE")]
    pub client_configuration: Option<PathBuf>,
    /// Print responses as JSON, one per line, and errors as `{"error": "…"}` on standard error.
    #[arg(long)]
    pub json: bool,
}

/// Rewrites ZooKeeper's single-dash options, such as `-server`, to the `--server` form that the
/// parser expects. Arguments after the command are not changed.
pub fn accept_single_dashes(arguments: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut arguments: Vec<OsString> = arguments.collect();
    let mut index = 1;
    while let Some(argument) = arguments.get_mut(index) {
        let text = argument.to_string_lossy().into_owned();
        if !text.starts_with('-') {
            break;
        }
        let name = text.trim_start_matches('-');
        let has_value = ["server", "timeout", "client-configuration"].contains(&name);
        if has_value || name == "waitforconnection" {
            *argument = format!("--{name}").into();
        }
        index += 1 + usize::from(has_value);
    }
    arguments
}

#[derive(Subcommand, Debug)]
pub enum Command {
    /// Run workloads against a cluster and record what their clients observe.
    Record(RecordArguments),
    /// Proxy the connections of existing clients and record their traffic.
    Proxy(ProxyArguments),
    /// Run a shell command.
    #[command(external_subcommand)]
    Shell(Vec<String>),
}

/// What the checker needs to know about the servers.
#[derive(Args, Debug, Clone)]
pub struct ServiceArguments {
    /// Name the server implementation, which determines what `sync` and session timeouts guarantee.
    #[arg(long, value_enum, default_value_t = Service::Zookeeper)]
    pub service: Service,
    /// Specify the servers' tickTime, in milliseconds.
    #[arg(long, default_value_t = 2000, value_parser = clap::value_parser!(u64).range(1..=3_600_000))]
    pub tick_ms: u64,
    /// Specify the servers' syncLimit, in ticks. The checker uses it to detect sessions that expire
    /// too early; a larger value detects fewer violations.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    pub sync_limit: u64,
    /// Declare that the servers' disks may fill up, so that QuotaExceeded is a valid result of any
    /// write that grows the data.
    #[arg(long)]
    pub low_disk: bool,
}

#[derive(ValueEnum, Debug, Clone, Copy, PartialEq, Eq)]
pub enum Service {
    /// A quorum confirms each sync, and a write renews its session at the leader.
    Gamekeeper,
    /// The leader alone confirms each sync, and it renews the sessions that followers report as
    /// active.
    Zookeeper,
}

/// Maximum drift between the clocks of the recorder and the servers: ten times that of a poor
/// quartz oscillator.
const CLOCK_DRIFT_PPM: u64 = 1000;

impl ServiceArguments {
    pub fn header(&self, world: World, start: Start) -> Header {
        Header {
            clock_error_ns: 0,
            world,
            sync: match self.service {
                Service::Gamekeeper => SyncGuarantee::Quorum,
                Service::Zookeeper => SyncGuarantee::Leader,
            },
            tick_ms: self.tick_ms,
            sync_limit: self.sync_limit,
            timeout_ms_min: 2 * self.tick_ms,
            timeout_ms_max: 20 * self.tick_ms,
            clock_drift_ppm: CLOCK_DRIFT_PPM,
            low_disk_until_ns: if self.low_disk { u64::MAX } else { 0 },
            start,
            ..Header::default()
        }
    }
}

/// Arguments of `zkcli record`.
#[derive(Args, Debug, Clone)]
pub struct RecordArguments {
    /// Connect to these servers (host:port,host:port). At the end of the run, the data is read back
    /// from each of them.
    #[arg(long)]
    pub hosts: String,
    /// Write the history to this file, which must be missing or empty. It gets the mode 600.
    #[arg(long)]
    pub out: PathBuf,
    /// Run these workloads: any of mix, register, lock, sessions, watches, multi, acls.
    #[arg(long, value_delimiter = ',', default_value = "mix,register,lock,sessions,watches,multi,acls", value_parser = parse_workload)]
    pub workload: Vec<WorkloadKind>,
    /// Run this many clients per workload.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub clients: u32,
    /// Run for this many seconds, or until SIGINT or SIGTERM.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub seconds: u64,
    /// Seed the clients' random choices with this number.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Create the run's root node below this existing node.
    #[arg(long, default_value = "/")]
    pub chroot: String,
    /// Request this session timeout, in milliseconds.
    #[arg(long, default_value_t = 6000, value_parser = clap::value_parser!(u32).range(100..=3_600_000))]
    pub session_timeout_ms: u32,
    /// Assume that other clients may also write below the run's root node. By default, the checker
    /// assumes that only recorded clients do.
    #[arg(long)]
    pub open: bool,
    #[command(flatten)]
    pub service: ServiceArguments,
}

/// Arguments of `zkcli proxy`.
#[derive(Args, Debug, Clone)]
pub struct ProxyArguments {
    /// Listen on an address and forward to a server, as in 127.0.0.1:3181=h1:2181. Repeat this
    /// option for each server.
    #[arg(long, required = true)]
    pub listen: Vec<String>,
    /// Write the history to this file, which must be missing or empty. It gets the mode 600.
    #[arg(long)]
    pub out: PathBuf,
    /// Record for this many seconds (default: until SIGINT or SIGTERM).
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=31_536_000))]
    pub seconds: Option<u64>,
    /// Assume that all writing clients use this proxy. The proxy reads the tree before it accepts
    /// the first client, and the checker assumes that only recorded clients change it.
    #[arg(long)]
    pub exclusive: bool,
    /// Read the tree with the credentials in this file: one USER:PASSWORD per line (digest scheme).
    #[arg(long, requires = "exclusive")]
    pub auth_file: Option<PathBuf>,
    #[command(flatten)]
    pub service: ServiceArguments,
}

fn parse_workload(name: &str) -> Result<WorkloadKind, String> {
    let found = WorkloadKind::RECORDED
        .into_iter()
        .find(|kind| kind.name() == name);
    found.ok_or_else(|| {
        let names = WorkloadKind::RECORDED.map(WorkloadKind::name);
        format!("expected one of {}", names.join(", "))
    })
}

/// Condenses the parser's error message to one line, without the usage text.
pub fn parse_error_line(text: &str) -> String {
    let lines: Vec<&str> = text
        .lines()
        .map(str::trim)
        .take_while(|line| !line.starts_with("Usage:") && !line.starts_with("For more"))
        .filter(|line| !line.is_empty())
        .collect();
    let joined = lines.join(" ").replace(" tip: ", "; ");
    let message = joined.strip_prefix("error: ").unwrap_or(&joined);
    format!("{message} (see --help)")
}
