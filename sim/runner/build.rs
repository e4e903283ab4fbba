//! Embeds the commit hash, which is recorded in run directories.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rustc-env=GAMEKEEPER_REVISION={}", revision());
}

/// Returns the revision from the environment, for builds without a checkout, or else from git. Also
/// triggers a rebuild after the next commit.
fn revision() -> String {
    println!("cargo:rerun-if-env-changed=GAMEKEEPER_REVISION");
    if let Ok(revision) = std::env::var("GAMEKEEPER_REVISION") {
        return revision;
    }
    let git = |args: &[&str]| {
        let output = Command::new("git").args(args).output().ok()?;
        let text = String::from_utf8(output.stdout).ok()?.trim().to_string();
        (output.status.success() && !text.is_empty()).then_some(text)
    };
    if let Some(log) = git(&["rev-parse", "--git-path", "logs/HEAD"])
        && Path::new(&log).exists()
    {
        println!("cargo:rerun-if-changed={log}");
    }
    git(&["rev-parse", "--short=12", "HEAD"]).unwrap_or_else(|| "unknown".into())
}
