//! Runs the C programs in `conformance/` natively and in the simulator, and compares their output.
//! The real kernel is the oracle: no expected output is stored.

#![cfg(all(target_os = "linux", target_arch = "x86_64"))]

mod common;

use gamekeeper_reports::rundir::Verdict;
use gamekeeper_runner::plan::{Fault, PlannedFault, Target};
use gamekeeper_runner::{Keep, System};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{self, Command, Stdio};

const SEEDS: [u64; 3] = [1, 2, 3];

/// The phases are short because no faults are injected. `finish_ms` is long, because virtual time
/// is cheap.
const PHASES: &str = "[phases]\nwarmup_ms = 1\nfaults_ms = 1\nrecovery_ms = 1\nfinish_ms = 9000000";

/// The commands of a simulated server and client. `{program}` is the compiled binary.
struct Placement {
    server: &'static str,
    client: &'static str,
    /// Whether the server is paused from 1 s to 2 s.
    has_pause: bool,
}

const ONE_MACHINE: Placement = Placement {
    server: "exec sleep 86400",
    client: "exec {program}",
    has_pause: false,
};
const TWO_MACHINES: Placement = Placement {
    server: "exec {program} serve",
    client: "exec {program} connect s1",
    has_pause: false,
};
const PAUSED_SERVER: Placement = Placement {
    server: "{program} && exec sleep 86400",
    client: "exec sleep 9",
    has_pause: true,
};

/// A directory that is removed unless the test fails.
struct Scratch(PathBuf);

impl Drop for Scratch {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            fs::remove_dir_all(&self.0).unwrap();
        }
    }
}

/// Returns the lines of the client and then those of the server, because the two run concurrently.
fn by_side<'a>(lines: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut lines: Vec<String> = lines.map(String::from).collect();
    lines.sort_by_key(|line| line.starts_with("server "));
    lines
}

fn compile(family: &str, program: &Path) {
    let source = format!(
        "{}/tests/conformance/{family}.c",
        env!("CARGO_MANIFEST_DIR")
    );
    let status = Command::new("cc")
        .args(["-std=gnu11", "-w", "-pthread", &source, "-lrt", "-o"])
        .arg(program)
        .status()
        .expect("the conformance suite needs a C compiler named `cc`");
    assert!(status.success(), "{source} does not compile");
}

fn run_natively(program: &Path, directory: &Path) -> Vec<String> {
    let output = Command::new("/bin/sh")
        .args(["-c", "ulimit -c 0; exec \"$0\""])
        .arg(program)
        .current_dir(directory)
        .env_clear()
        .env("PATH", "/usr/bin:/bin")
        .stderr(Stdio::inherit())
        .output()
        .unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(
        output.status.success() && !text.is_empty() && !text.contains("BROKEN CASE"),
        "the native run has failed ({}):\n{text}",
        output.status
    );
    by_side(text.lines())
}

/// Lists the lines that differ, case by case.
fn differences(native: &[String], simulated: &[String]) -> String {
    let mut names: Vec<_> = native
        .iter()
        .chain(simulated)
        .map(|it| case_of(it))
        .collect();
    names.sort_unstable();
    names.dedup();
    let mut text = String::new();
    for name in names {
        let [mut native, mut simulated] =
            [native, simulated].map(|lines| lines.iter().filter(|line| case_of(line) == name));
        while let pair = [native.next(), simulated.next()]
            && pair != [None, None]
        {
            let [native, simulated] = pair.map(|line| line.map_or("nothing", String::as_str));
            if native != simulated {
                text += &format!("   native: {native}\nsimulated: {simulated}\n");
            }
        }
    }
    text
}

fn case_of(line: &str) -> &str {
    line.split(':').next().unwrap_or_default()
}

fn check(name: &str, family: &str, placement: Placement) {
    let directory = format!("conformance-{name}-{}", process::id());
    let scratch = Scratch(Path::new(env!("CARGO_TARGET_TMPDIR")).join(directory));
    let [file, program, native] = ["system.toml", "program", "native"].map(|it| scratch.0.join(it));
    fs::create_dir_all(&native).unwrap();
    let Placement { server, client, .. } = placement;
    let text = format!(
        "{PHASES}\n[[server]]\ncommand = '{server}'\n[[client]]\ncommand = '{client}'\nwait = true\n"
    );
    fs::write(&file, text.replace("{program}", "\"{dir}/program\"")).unwrap();
    let Some(system) = common::open(&file) else {
        return;
    };
    compile(family, &program);
    let native = run_natively(&program, &native);
    for seed in SEEDS {
        let mut scenario = system.generate(seed, 0);
        if placement.has_pause {
            let target = Target::Server(1);
            scenario.plan = vec![PlannedFault::new(1000, 1000, Fault::Pause { target })];
            scenario.phases.faults_ms = 4000;
            scenario.settings.pauses_interrupt = true;
        }
        let run = system.run(&scenario, Keep::Everything);
        let output = run.trace.lines().filter_map(|line| line.split_once(" | "));
        let simulated = by_side(output.map(|(_, line)| line));
        let verdict = run.outcome.verdict;
        assert!(
            verdict == Verdict::Valid && simulated == native,
            "{family}.c with seed {seed}: {verdict:?}\n{}",
            differences(&native, &simulated)
        );
    }
}

macro_rules! families {
    ($($family:ident),*) => {$(
        #[test]
        fn $family() {
            check(stringify!($family), stringify!($family), ONE_MACHINE);
        }
    )*};
}

families!(
    aio, files, inotify, interfaces, limits, locks, machine, mappings, names, options, paths,
    pipes, pointers, polling, processes, segments, signals, spinning, tcp, threads, timers, udp,
    unix
);

#[test]
fn ipv6() {
    let addresses = fs::read_to_string("/proc/net/if_inet6").unwrap_or_default();
    if addresses.contains(&format!("{:032x} ", 1)) {
        check("ipv6", "ipv6", ONE_MACHINE);
    } else {
        eprintln!("skipped: the real kernel has no address ::1 to compare with");
    }
}

#[test]
fn tcp_between_machines() {
    check("tcp-between-machines", "tcp", TWO_MACHINES);
}

#[test]
fn udp_between_machines() {
    check("udp-between-machines", "udp", TWO_MACHINES);
}

#[test]
fn pauses() {
    check("pauses", "pauses", PAUSED_SERVER);
}
