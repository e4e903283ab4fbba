//! The build script of the crates that report their version. It sets these variables for `env!`:
//!
//! | variable | value |
//! |---|---|
//! | `GAMEKEEPER_REVISION` | the commit, or `unknown` |
//! | `GAMEKEEPER_VERSION` | the text of `--version`: the package's version and the commit |
//! | `GAMEKEEPER_BUILT_ON` | the build date, in the format of Apache ZooKeeper |
//!
//! A build without a git checkout takes the commit from the environment variable
//! `GAMEKEEPER_REVISION`. So that builds are reproducible, the date is `SOURCE_DATE_EPOCH` or else
//! that of the commit. The current time is used only if neither is known.

use std::env;
use std::path::Path;
use std::process::Command;
use std::time::UNIX_EPOCH;

fn main() {
    println!("cargo:rerun-if-env-changed=GAMEKEEPER_REVISION");
    println!("cargo:rerun-if-env-changed=SOURCE_DATE_EPOCH");
    let revision = env::var("GAMEKEEPER_REVISION").unwrap_or_else(|_| revision_from_git());
    let seconds = env::var("SOURCE_DATE_EPOCH").ok();
    let seconds = seconds.or_else(|| git(&["log", "-1", "--format=%ct"]));
    let seconds = seconds.and_then(|seconds| seconds.parse().ok());
    let seconds = seconds.unwrap_or_else(|| UNIX_EPOCH.elapsed().unwrap_or_default().as_secs());
    let version = env!("CARGO_PKG_VERSION");
    println!("cargo:rustc-env=GAMEKEEPER_REVISION={revision}");
    println!("cargo:rustc-env=GAMEKEEPER_VERSION={version} (commit {revision})");
    println!("cargo:rustc-env=GAMEKEEPER_BUILT_ON={}", date(seconds));
}

/// Returns the current commit, and triggers a rebuild after the next one.
fn revision_from_git() -> String {
    if let Some(log) = git(&["rev-parse", "--git-path", "logs/HEAD"])
        && Path::new(&log).exists()
    {
        println!("cargo:rerun-if-changed={log}");
    }
    git(&["rev-parse", "--short=12", "HEAD"]).unwrap_or_else(|| "unknown".into())
}

fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").args(args).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?.trim().to_string();
    (output.status.success() && !text.is_empty()).then_some(text)
}

/// Formats a Unix time as in `2024-02-12 22:16 UTC`.
fn date(seconds: u64) -> String {
    let mut year = 1970_u64;
    let mut month = 1;
    let mut days = seconds / 86_400;
    loop {
        let is_leap =
            year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400));
        let length = match month {
            2 => 28 + u64::from(is_leap),
            4 | 6 | 9 | 11 => 30,
            _ => 31,
        };
        if days < length {
            break;
        }
        days -= length;
        year += month / 12;
        month = month % 12 + 1;
    }
    let day = days + 1;
    let hour = seconds / 3_600 % 24;
    let minute = seconds / 60 % 60;
    format!("{year}-{month:02}-{day:02} {hour:02}:{minute:02} UTC")
}
