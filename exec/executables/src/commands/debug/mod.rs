//! `sim-exec debug`: opens a process of a recorded run in gdb.
//!
//! A first replay, the *survey*, lists the processes, from which `choice` selects one. `stub`
//! translates gdb's requests for a `session`, which controls further replays through their `agent`.

mod agent;
mod choice;
mod moment;
mod session;
mod stub;

use crate::commands::export::check_replay;
use crate::commands::output::print;
use crate::commands::system::Executables;
use crate::run::replay_options::{DebugLink, ReplayOptions};
use agent::{Agent, Cause, Role};
use choice::Selection;
use gamekeeper_linux::source::Tree;
use gamekeeper_reports::cli::print_error;
use gamekeeper_reports::rundir::{commit_line, commit_of};
use gamekeeper_reports::timeline::seconds;
use gamekeeper_runner::{Keep, rundir};
use gamekeeper_world::lock;
use session::{DIVERGED, POLL_INTERVAL, Replayer, Session};
use signal_hook::consts::SIGINT;
use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::path::{Component, Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};
use std::{io, thread};

const EXIT_USAGE: u8 = 2;

#[derive(clap::Args)]
pub struct DebugArgs {
    /// The run directory, or an archive from `pack`.
    #[arg(value_name = "RUN")]
    pub run: PathBuf,
    /// Debug a process on this machine, such as s1 or its name.
    #[arg(long, value_name = "HOST")]
    machine: Option<String>,
    /// Debug the process with this name or pid.
    #[arg(long, value_name = "NAME|PID")]
    process: Option<String>,
    /// Stop at this virtual time, in seconds, or at the first instruction of a later process.
    #[arg(long, value_name = "TIME", value_parser = gamekeeper_reports::cli::time)]
    at: Option<u64>,
    /// Print the path of a private Unix socket and wait there for an IDE, instead of starting gdb.
    #[arg(long, conflicts_with_all = ["gdb", "gdb_args"])]
    listen: bool,
    /// Start this debugger, such as rust-gdb.
    #[arg(long, value_name = "BINARY", default_value = "gdb")]
    gdb: PathBuf,
    /// Pass these arguments to gdb, such as: -batch -ex backtrace.
    #[arg(last = true)]
    gdb_args: Vec<OsString>,
}

impl DebugArgs {
    /// Debugs the run, and returns the exit code.
    ///
    /// # Errors
    ///
    /// If a replay differs from the recording, or gdb cannot be started.
    pub fn debug(&self, system: &Executables) -> Result<u8, String> {
        let recorded = rundir::read(system, &self.run)?;
        let host = self.machine.as_ref().map(|it| system.spec.find_host(it));
        let selection = Selection {
            host: host.transpose()?,
            process: self.process.clone(),
            at_ns: self.at,
        };
        let loops = Arc::new(OnceLock::new());
        let replay = &|role: Role| {
            let loops = loops.clone();
            let options = ReplayOptions {
                debug: Some(DebugLink {
                    loops,
                    create_agent: Arc::new(move || Agent::new(role.clone())),
                }),
                ..ReplayOptions::default()
            };
            system.simulate_on_new_thread(&recorded.scenario, Keep::Everything, options)
        };
        let commit = commit_line(commit_of(&recorded.revision));
        print(&format!(
            "verdict    {}\n{commit}\n",
            recorded.outcome.verdict
        ))?;
        let lifetimes = Arc::new(Mutex::default());
        let survey = replay(Role::Survey(lifetimes.clone()))?;
        check_replay(system, &self.run, &recorded, &survey)?;
        let lifetimes = lock(&lifetimes);
        let (process, at_ns) = match selection.choose(&lifetimes, &survey) {
            Ok(chosen) => chosen,
            Err(list) => {
                list.lines().for_each(print_error);
                return Ok(EXIT_USAGE);
            }
        };
        thread::scope(|scope| {
            let replayer = Replayer {
                process,
                calls: survey.outcome.events,
                spawn: Box::new(move |role| scope.spawn(move || replay(role))),
            };
            let mut session = Session::open(replayer, at_ns).map_err(|_| DIVERGED)?;
            let mut place = format!("{process} at {} s", seconds(session.halt.now_ns));
            if session.halt.cause == Cause::End {
                place += &format!(", just before it {}", process.fate);
            }
            print(&format!("debugging  {place}\n"))?;
            let code = self.serve(&mut session, system.spec.source().tree())?;
            let run = session.finish()?;
            check_replay(system, &self.run, &recorded, &run)?;
            let fingerprint = run.outcome.fingerprint;
            print(&format!(
                "replay     the fingerprint {fingerprint} matches\n"
            ))?;
            Ok(code)
        })
    }

    /// Serves one connection, and returns the exit code.
    fn serve(&self, session: &mut Session, archive: Option<&Tree>) -> Result<u8, String> {
        let directory = tempfile::Builder::new()
            .prefix("sim-exec-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir()
            .map_err(socket_error)?;
        let path = directory.path().join("gdb");
        let listener = UnixListener::bind(&path).map_err(socket_error)?;
        let mut commands = Vec::new();
        if let Some(archive) = archive {
            let sources = directory.path().join("sources");
            copy_sources(archive, &sources).map_err(socket_error)?;
            commands.push(format!("directory {}", sources.display()));
        }
        commands.push(format!("target remote {}", path.display()));
        if self.listen {
            for command in &commands {
                print(&format!("connect    {command}\n"))?;
            }
            let (socket, _) = listener.accept().map_err(socket_error)?;
            return stub::serve(session, &socket).map(|()| 0);
        }
        // The terminal sends Ctrl-C to this process too, but it is meant for gdb.
        let has_gdb_exited = Arc::new(AtomicBool::new(false));
        signal_hook::flag::register_conditional_default(SIGINT, has_gdb_exited.clone())
            .map_err(|error| format!("cannot install a signal handler: {error}"))?;
        let code = self.run_gdb(session, &listener, &commands);
        has_gdb_exited.store(true, Relaxed);
        code
    }

    #[expect(clippy::disallowed_methods, reason = "gdb starts in real time")]
    fn run_gdb(
        &self,
        session: &mut Session,
        listener: &UnixListener,
        commands: &[String],
    ) -> Result<u8, String> {
        let gdb_error = |error| {
            let name = self.gdb.display();
            format!("cannot run {name}: {error}; install it, or specify --gdb or --listen")
        };
        listener.set_nonblocking(true).map_err(socket_error)?;
        let mut gdb = Command::new(&self.gdb)
            .args(["-quiet", "-ex", "set remotetimeout 600"])
            // The stub would reject the call's writes, but gdb explains this setting better.
            .args(["-ex", "set may-call-functions off"])
            .args(commands.iter().flat_map(|command| ["-ex", command]))
            .args(&self.gdb_args)
            .spawn()
            .map_err(gdb_error)?;
        let served = loop {
            match listener.accept() {
                Ok((socket, _)) => break stub::serve(session, &socket),
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => {
                    break Err(socket_error(error));
                }
                Err(_) if matches!(gdb.try_wait(), Ok(None)) => thread::sleep(POLL_INTERVAL),
                Err(_) => {
                    break Err("gdb has exited without connecting; check its arguments".into());
                }
            }
        };
        let status = gdb.wait().map_err(gdb_error)?;
        served.map(|()| u8::from(!status.success()))
    }
}

/// Copies the source files of an archive below `to`, because gdb reads them only from real files.
fn copy_sources(archive: &Tree, to: &Path) -> io::Result<()> {
    const EXTENSIONS: [&str; 13] = [
        "S", "c", "cc", "cpp", "cxx", "go", "h", "hh", "hpp", "inc", "rs", "s", "zig",
    ];
    fs::create_dir(to)?;
    for (path, hash) in &archive.index.hashes {
        let is_source = EXTENSIONS
            .iter()
            .any(|it| path.extension() == Some(it.as_ref()));
        if is_source && hash.is_some() {
            let names = path
                .components()
                .filter(|it| matches!(it, Component::Normal(_)));
            let copy = to.join(PathBuf::from_iter(names));
            fs::create_dir_all(copy.parent().unwrap_or(to))?;
            io::copy(&mut archive.open(path)?, &mut fs::File::create(copy)?)?;
        }
    }
    Ok(())
}

fn socket_error(error: io::Error) -> String {
    format!("cannot listen for gdb: {error}; set TMPDIR to a writable directory with a short path")
}
