//! No command shares a private input unasked, or destroys a file that it cannot make again.

use super::identity::BRIEF;
use super::{IDLE, system};
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::PathBuf;
use std::process::Command;
use tempfile::TempDir;

const RECORDING: &str = "{\"type\":\"header\",\"version\":1}\n";

/// A home directory with the mode 700, in which commands run in `project`.
struct Home(TempDir);

impl Home {
    fn new(name: &str) -> Option<Home> {
        system(name, IDLE)?;
        let home = Home(TempDir::new().unwrap());
        fs::create_dir(home.path("project")).unwrap();
        home.set_mode("", 0o700);
        Some(home)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().canonicalize().unwrap().join(name)
    }

    fn mode(&self, name: &str) -> u32 {
        self.path(name).metadata().unwrap().permissions().mode() & 0o777
    }

    fn set_mode(&self, name: &str, mode: u32) {
        fs::set_permissions(self.path(name), Permissions::from_mode(mode)).unwrap();
    }

    fn write(&self, name: &str, mode: u32, text: &str) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), text).unwrap();
        self.set_mode(name, mode);
    }

    /// Runs a shell script in which `sim` is `sim-exec`, and returns its output.
    #[track_caller]
    fn expect(&self, script: &str, code: i32, text: &str) -> String {
        let output = Command::new("sh")
            .arg("-c")
            .arg(format!("umask 022; sim() {{ \"$0\" \"$@\"; }}; {script}"))
            .arg(env!("CARGO_BIN_EXE_sim-exec"))
            .current_dir(self.path("project"))
            .env("HOME", self.path(""))
            .env("SIM_EXEC_CACHE", "")
            .output()
            .unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{script}: {printed}");
        assert!(printed.contains(text), "{script}: {printed}");
        printed
    }

    /// Requires that `pack` and `export` ask for exactly these files, and leave nothing. Returns the
    /// options that they suggest.
    #[track_caller]
    fn expect_rejection(&self, arguments: &str, names: &[&str]) -> String {
        let options = names
            .iter()
            .map(|name| format!(" --include {}", self.path(name).display()));
        let options = String::from_iter(options);
        for command in ["pack {} --out out/run.simpack", "export {} --out out"] {
            let command = format!("sim {}", command.replace("{}", arguments));
            self.expect(&command, 2, &format!("by adding{options}\n"));
            self.expect("echo $(ls -A out).; rm -r out", 0, ".sim-output.\n");
        }
        options
    }
}

#[test]
fn private_inputs_of_a_test_are_shared_only_if_they_are_included() {
    let Some(home) = Home::new("privacy-test") else {
        return;
    };
    let private = [
        (".aws/credentials", 0o644),
        (".config/token", 0o400),
        (".npmrc", 0o644),
        ("project/.env", 0o600),
        ("project/keys/a/key", 0o644),
    ];
    let public = [
        ("lib/tool", 0o644),
        ("project/data", 0o644),
        ("project/team", 0o640),
    ];
    for (name, mode) in private.iter().chain(&public) {
        home.write(name, *mode, "# text\n");
    }
    home.write("project/lock", 0o600, "");
    for directory in [".aws", "project/keys", "project"] {
        home.set_mode(directory, 0o700);
    }
    fs::create_dir(home.path("project/links")).unwrap();
    symlink("../../.config/token", home.path("project/links/token")).unwrap();
    let inputs =
        "~/.aws/credentials links/token ~/.npmrc .env keys/a/key ~/lib/tool data team lock";
    let test = format!("sh -c 'for file in {inputs}; do : <$file; done; exit 1'");
    home.expect(&format!("sim run --seeds 0..1 -- {test}"), 1, "invalid");

    let options = home.expect_rejection("runs/seed-0", &private.map(|(name, _)| name));
    // Neither a link in an included directory nor a common prefix admits a file.
    home.write(".npm", 0o644, "text");
    let some =
        "runs/seed-0 --include links --include keys/../keys --include ~/.aws --include ~/.npm";
    home.expect_rejection(some, &[".config/token", ".npmrc", "project/.env"]);
    home.expect(
        "sim export runs/seed-0 --out bug --include typo",
        2,
        "--include typo: ",
    );

    home.expect(
        &format!("sim pack runs/seed-0 --out all.simpack{options}"),
        0,
        "/.npmrc\n",
    );
    home.expect(
        &format!("sim export runs/seed-0 --out bug{options}"),
        0,
        "exported",
    );
    assert_eq!(home.mode("project/all.simpack"), 0o600);
    assert_eq!(home.mode("project/bug"), 0o700);
    home.expect("sim export all.simpack --out again", 2, &options);
}

#[test]
fn own_files_of_a_run_need_no_consent() {
    let Some(home) = Home::new("privacy-own") else {
        return;
    };
    home.expect("umask 077; sim run --seeds 0..1 -- false", 1, "invalid");
    home.expect("sim pack runs/seed-0", 0, "verified");
    home.expect("sim export runs/seed-0 --out bug", 0, "exported");
    assert_eq!(home.mode("project/bug"), 0o755);
    // A copy is the user's file.
    let copy = "cp runs/test-*.toml mine.toml; sim --system mine.toml --seed 0 --out run";
    home.expect(copy, 1, "invalid");
    home.expect_rejection("run", &["project/mine.toml"]);
}

#[test]
fn export_finds_a_private_file_that_only_the_replay_reads() {
    let Some(home) = Home::new("privacy-replay") else {
        return;
    };
    let server = "[[server]]\ncommand = 'cp {dir}/key .; sleep 1000'";
    home.write("project/system.toml", 0o644, &format!("{BRIEF}{server}"));
    home.write("project/key", 0o600, "text");
    home.expect(
        "sim --system system.toml --seed 0 --intensity 0 --out run",
        0,
        "valid",
    );
    home.expect("sed -i '/  key$/d' run/inputs.sha256", 0, "");
    home.expect_rejection("run", &["project/key"]);
}

#[test]
fn output_replaces_no_recording_and_no_input() {
    let Some(home) = Home::new("privacy-outputs") else {
        return;
    };
    let system = format!("{BRIEF}{IDLE}[check]\ncommand = 'false'");
    home.write("project/system.toml", 0o644, &system);
    home.write("project/plan.toml", 0o644, "plan = []");
    home.write("project/recording", 0o600, RECORDING);
    let run = "sim --system system.toml --seed 0 --scenario";
    home.expect(&format!("{run} plan.toml --out run"), 1, "check failed");
    home.expect("sim pack run", 0, "verified");
    let links = "ln plan.toml hard.toml; ln run/scenario.toml own.toml; ln -s recording soft";
    home.expect(links, 0, "");
    let contents = || home.expect("cksum recording *.toml run.simpack run/*", 0, "");
    let before = contents();
    for command in ["report", "shrink", "amplify", "pack"] {
        for (out, why) in [
            ("soft", "exists, and is not"),
            ("own.toml", "is an input"),
            ("run/../run/history.jsonl", "is an input"),
        ] {
            home.expect(&format!("sim {command} run --out {out}"), 2, why);
        }
        let archive = format!("sim {command} run.simpack --out ./run.simpack");
        home.expect(&archive, 2, "is an input");
    }
    for command in ["shrink", "amplify"] {
        let arguments = "--system system.toml --scenario plan.toml --out hard.toml";
        home.expect(&format!("sim {command} {arguments}"), 2, "is an input");
    }
    home.expect(
        &format!("{run} run/scenario.toml --out run"),
        2,
        "is an input",
    );
    assert_eq!(contents(), before);

    home.expect("ln -f recording run/history.jsonl", 0, "");
    home.expect(&format!("{run} plan.toml --out run"), 1, "check failed");
    let recording = fs::read_to_string(home.path("project/recording"));
    assert_eq!(recording.unwrap(), RECORDING);

    let twice = "sim report run --out run/page.html && sim report run --out run/page.html";
    home.expect(twice, 0, "run/page.html");
    home.expect("sim report run --out /dev/stdout | cat", 0, "<!doctype");
    let redirected = "{ echo first; sim report run --out /dev/stdout; } >log; cat log";
    home.expect(redirected, 0, "first\n<!doctype");
}
