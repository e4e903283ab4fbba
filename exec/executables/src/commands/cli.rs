//! The command line of `sim-exec`: what it adds to that of every simulator.

use crate::commands::debug::DebugArgs;
use crate::commands::exec::ExecArgs;
use crate::commands::explore;
use crate::commands::export::ExportArgs;
use crate::commands::pack::PackArgs;
use crate::commands::system::{Executables, NAME};
use crate::run::history::JsonHistory;
use crate::spec::compose::{self, Project};
use crate::spec::container::Images;
use crate::spec::start_time::StartTime;
use anyhow::bail;
use gamekeeper_reports::cli::print_error;
use gamekeeper_reports::rundir::COMPOSE_PROJECT;
use gamekeeper_reports::rundir::archive::is_archive;
use gamekeeper_runner::cli::{self, Context, Extension, RecordedRun, Simulator, SystemOptions};
use std::path::PathBuf;
use std::process::ExitCode;

const EXAMPLES: &str =
    "  sim-exec run -- ./my-test                           Run a test under 50 thread schedules
  sim-exec zookeeper -- python3 worker.py             Test an application that uses ZooKeeper
  sim-exec --system db.toml --seed 0 --intensity 0    Try a system file without faults
  sim-exec --system db.toml sweep --seeds 0..100      Run 100 seeds, and group their failures
  sim-exec --system compose.yaml sweep --seeds 0..20  Do the same with a Compose file
  sim-exec --system db.toml explore --budget 5m       Try crashes and disk errors systematically
  sim-exec shrink runs/seed-7                         Shrink a failing run to a minimal scenario
  sim-exec amplify runs/seed-7 --out kept.toml        Turn it into a regression test
  sim-exec replay runs/seed-7 --strace s1             Print the system calls of a server
  sim-exec pack runs/seed-7                           Write an archive that replays elsewhere
  sim-exec debug runs/seed-7                          Open the failure in gdb
  sim-exec export runs/seed-7 --out bug               Write a bug report that needs no simulator
  sim-exec merge runs --out page                      Combine shards into an HTML page";

#[derive(clap::Args)]
struct Options {
    /// Run what this system file (TOML), Compose file (YAML) or packed run describes. Repeat the
    /// option to merge Compose files.
    #[arg(long, value_name = "FILE")]
    system: Vec<PathBuf>,
    /// Also inject kills and disk faults into an Antithesis set-up, which does not expect them.
    #[arg(long)]
    all_faults: bool,
    /// Start the clocks at this Unix time, instead of the system's `start_time`.
    #[arg(long, value_name = "SECONDS")]
    start_time: Option<u32>,
}

impl SystemOptions for Options {
    fn or(&self, outer: &Options) -> Options {
        let chosen = if self.system.is_empty() { outer } else { self };
        Options {
            system: chosen.system.clone(),
            all_faults: self.all_faults || outer.all_faults,
            start_time: self.start_time.or(outer.start_time),
        }
    }
}

impl Options {
    /// Opens the system that the options name, or else that of a recorded run.
    fn open(&self, run: Option<RecordedRun<'_>>) -> Result<Executables, String> {
        let recorded = run
            .as_ref()
            .map(|run| Project::read(run.dir))
            .transpose()?
            .flatten();
        if self.system.iter().any(|it| compose::is_compose_file(it)) {
            // The recorded scenario may have kills, whether or not the flag is repeated.
            let all_faults = self.all_faults || recorded.is_some_and(|it| it.all_faults);
            let project = Project::resolve(&self.system, all_faults)?;
            return Executables::open_project(project, Images::new());
        }
        if self.all_faults && recorded.is_none() {
            return Err("--all-faults applies only to Compose files; remove it".into());
        }
        let path = run
            .and_then(|run| run.outcome.system)
            .map(|it| PathBuf::from(it.path));
        match (&self.system[..], path, recorded) {
            ([path], ..) => Executables::open(path),
            ([_, _, ..], ..) => {
                Err("only Compose files can be merged; specify --system once".into())
            }
            ([], Some(path), _) if is_archive(&path) => Executables::open(&path),
            ([], _, Some(project)) => {
                let images = project.cached_images();
                Executables::open_project(project, images)
            }
            ([], Some(path), None) if compose::is_compose_file(&path) => Err(format!(
                "the run directory has no {COMPOSE_PROJECT}, which uploads omit; specify each Compose file with --system, and set its variables"
            )),
            ([], Some(path), None) => Executables::open(&path).map_err(|error| {
                format!("{error}; if the system file has moved, specify --system FILE")
            }),
            ([], None, None) => {
                Err("specify --system FILE (see --help); to simulate Gamekeeper, use `sim`".into())
            }
        }
    }
}

#[derive(clap::Subcommand)]
enum Command {
    /// Run a command, such as an existing test, under many thread schedules.
    ///
    /// The command needs no system file. It sees the current directory, PATH and the variables of
    /// --env, and its writes stay in the simulator. A run is invalid if the command fails or
    /// deadlocks. Results, run directories and exit codes are those of `sweep`.
    Run(crate::commands::run::Arguments),
    /// Test an application that uses ZooKeeper, in any language.
    ///
    /// Copies of the command connect to three Gamekeeper servers, whose connect string is in
    /// SIM_SERVERS. The copies are partitioned, paused, killed and restarted, and lose replies. They
    /// see the current directory, and their writes stay in the simulator. The command must keep
    /// running, and print operations or assertions. The binary `gamekeeper` must be beside sim-exec or
    /// on PATH. Results, run directories and exit codes are those of `sweep`.
    Zookeeper(crate::commands::zookeeper::Arguments),
    /// Try kills, power cuts and disk errors at every place where a server changes its disk.
    ///
    /// The search lists these sites in fault-free runs and in recoveries. Each trial injects a fault
    /// at one of them, lets the system recover and work, and restarts it once more. Results, run
    /// directories and exit codes are those of `sweep`; untried states do not affect the exit code.
    Explore {
        #[command(flatten)]
        options: Options,
        #[command(flatten)]
        args: explore::Arguments,
    },
    /// Replay a run up to a time, run a command inside one machine, and end.
    ///
    /// All other processes are paused, and no further fault begins. The command has the environment
    /// of the machine's own command, and no input. Exit code: that of the command, or 2 after an error.
    Exec {
        #[command(flatten)]
        options: Options,
        #[command(flatten)]
        args: ExecArgs,
    },
    /// Write a run and every file that it has looked up to an archive, which replays elsewhere.
    ///
    /// Every command that takes a run directory accepts the archive, and then sees no file of the
    /// host. An input that only its owner may read needs --include. The contents are listed, and may
    /// include secrets. Replaying an archive runs its programs, and is no sandbox. Exit code: 0
    /// whatever the verdict, and 2 if an input has changed or is private, or a replay differs from
    /// the recorded run.
    Pack {
        #[command(flatten)]
        options: Options,
        #[command(flatten)]
        args: PackArgs,
    },
    /// Open a run in gdb, which can run it forwards and backwards.
    ///
    /// gdb starts in the process that failed, just before it dies, or else at the last event that
    /// the verdict cites. Debugging never changes the run: the other machines wait, and writes are
    /// rejected. `monitor time` prints the virtual time. Exit code: 0 whatever the verdict, 1 if gdb
    /// fails, and 2 if the process is ambiguous or the replay differs from the recorded run.
    Debug {
        #[command(flatten)]
        options: Options,
        #[command(flatten)]
        args: DebugArgs,
    },
    /// Write a bug report for a run, which its reader can examine without the simulator.
    ///
    /// The report has a README, and a numbered state for each crash, exit or first disk error of a
    /// server, and for the end of the run. A state has the server's files, the calls that led to
    /// them, and the acknowledged operations. Unless the server runs from an image, a script starts
    /// it on a copy of the files. An input that only its owner may read needs --include. Exit code: 0
    /// whatever the verdict, and 2 if an input is private or the replay differs from the recorded run.
    Export {
        #[command(flatten)]
        options: Options,
        #[command(flatten)]
        args: ExportArgs,
    },
}

impl Extension<Executables, Options> for Command {
    fn execute(&self, context: &Context<'_, Executables, Options>) -> anyhow::Result<u8> {
        match self {
            Command::Run(args) => args.run(),
            Command::Zookeeper(args) => args.run(),
            Command::Explore { options, args } => args.explore(&mut context.open(options, None)?),
            Command::Exec { options, args } => args
                .exec(&context.open(options, Some(&args.run))?, &args.run)
                .map_err(anyhow::Error::msg),
            Command::Pack { options, args } => {
                let system = context.open(options, Some(&args.run))?;
                args.pack(&system).map(|()| 0).map_err(anyhow::Error::msg)
            }
            Command::Debug { options, args } => args
                .debug(&context.open(options, Some(&args.run))?)
                .map_err(anyhow::Error::msg),
            Command::Export { options, args } => {
                let system = context.open(options, Some(&args.run))?;
                args.export(&system).map(|()| 0).map_err(anyhow::Error::msg)
            }
        }
    }
}

/// Reports the files that have appeared or vanished since a run, because a new run might use them.
fn print_ignored_entries(names: &[String]) {
    const NAMED_MAX: usize = 5;
    if names.is_empty() {
        return;
    }
    let mut list = names[..names.len().min(NAMED_MAX)].join(", ");
    if names.len() > NAMED_MAX {
        list += &format!(" and {} more", names.len() - NAMED_MAX);
    }
    print_error(&format!(
        "listings   as recorded, although {list} appeared or vanished; with --scenario, the current listings apply"
    ));
}

/// Runs `sim-exec` with the arguments of this process.
pub fn main() -> ExitCode {
    let simulator = Simulator {
        name: NAME,
        summary: "Test unmodified Linux executables under simulated crashes, partitions and disk faults",
        examples: EXAMPLES,
        interpreter: &JsonHistory,
        reports_states: false,
    };
    cli::main::<_, Options, Command>(&simulator, &|options, run| {
        if options.start_time.is_some() && run.is_some() {
            bail!("a recorded run keeps its date; remove --start-time");
        }
        let dir = run
            .as_ref()
            .filter(|run| run.is_replayed)
            .map(|run| run.dir);
        let mut system = options.open(run).map_err(anyhow::Error::msg)?;
        if let Some(dir) = dir {
            print_ignored_entries(&system.pin_listings(dir).map_err(anyhow::Error::msg)?);
        }
        if let Some(seconds) = options.start_time {
            system.spec.start_time = Some(StartTime::CommandLine(seconds));
        }
        if system.compose.is_some() && options.system.is_empty() {
            system.is_recorded = true;
            print_error(
                "project    as recorded; with --system, the current files, variables and images apply",
            );
        }
        for line in system.compose.iter().flat_map(|it| &it.summary) {
            print_error(line);
        }
        Ok(system)
    })
}
