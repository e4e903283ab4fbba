//! The commit and the Cargo profile from which the running binary was built.

use std::env;
use std::path::Path;
use std::sync::OnceLock;

/// The Cargo profile of the nightly run, which copies its binary between jobs.
const NIGHTLY_PROFILE: &str = "checked";

static COMMIT: OnceLock<&str> = OnceLock::new();

/// Sets the commit that `--version`, run directories and sweeps report. A simulator calls this first
/// in its `main`, because a library that contained the commit would be recompiled after each one.
pub fn set_commit(commit: &'static str) {
    COMMIT.set(commit).expect("the commit is set only once");
}

/// Returns the commit, or `unknown` if the binary has set none.
pub fn commit() -> &'static str {
    COMMIT.get().copied().unwrap_or("unknown")
}

/// Returns the version and the commit, for `--version`.
pub fn version() -> String {
    format!("{} (commit {})", env!("CARGO_PKG_VERSION"), commit())
}

/// Returns a command such as `cargo run --release`, with the profile of the running binary, so that
/// the command reuses its build. The exception is the nightly run's profile `checked`, which takes its
/// reader minutes to build: `quick` has the same fingerprints and overflow checks.
pub fn cargo(subcommand: &str) -> String {
    cargo_in_profile(subcommand, env!("GAMEKEEPER_PROFILE_DIR"))
}

/// Returns whether `cargo run` in the current directory builds this binary. It does not if the binary
/// is installed, or was started from another directory.
pub fn is_in_own_workspace() -> bool {
    let (Ok(binary), Ok(directory)) = (env::current_exe(), env::current_dir()) else {
        return false;
    };
    is_built_in(&directory, &binary, env!("GAMEKEEPER_PROFILE_DIR"))
}

fn is_built_in(directory: &Path, binary: &Path, profile_dir: &str) -> bool {
    // Cargo keeps this file in the directory of each profile. Examples are one level below.
    let mut parents = binary.ancestors().skip(1).take(2);
    let is_cargo_output = parents.any(|parent| parent.join(".cargo-lock").exists());
    directory.join("Cargo.toml").is_file()
        && (profile_dir == NIGHTLY_PROFILE || is_cargo_output && binary.starts_with(directory))
}

fn cargo_in_profile(subcommand: &str, profile_dir: &str) -> String {
    match profile_dir {
        "debug" => format!("cargo {subcommand}"),
        "release" => format!("cargo {subcommand} --release"),
        NIGHTLY_PROFILE => cargo_in_profile(subcommand, "quick"),
        profile => format!("cargo {subcommand} --profile {profile}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_workspace_of_a_binary_rebuilds_it() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        for file in [
            "ours/Cargo.toml",
            "ours/target/debug/.cargo-lock",
            "theirs/Cargo.toml",
        ] {
            std::fs::create_dir_all(root.join(file).parent().unwrap()).unwrap();
            std::fs::write(root.join(file), "").unwrap();
        }
        for (directory, binary, profile, expected) in [
            ("ours", "ours/target/debug/sim", "debug", true),
            ("ours", "ours/target/debug/examples/lock", "debug", true),
            ("ours", "ours/runs/nightly/build/sim", "checked", true),
            ("ours", "usr/bin/sim", "dist", false),
            ("theirs", "ours/target/debug/sim", "debug", false),
            ("theirs", "theirs/unpacked/bin/sim", "dist", false),
            ("", "ours/target/debug/sim", "debug", false),
            ("", "ours/runs/nightly/build/sim", "checked", false),
        ] {
            let is_built = is_built_in(&root.join(directory), &root.join(binary), profile);
            assert_eq!(is_built, expected, "{binary} in `{directory}`");
        }
    }

    #[test]
    fn commands_name_the_running_profile() {
        assert_eq!(cargo_in_profile("run", "debug"), "cargo run");
        assert_eq!(cargo_in_profile("run", "release"), "cargo run --release");
        for profile in ["quick", "checked"] {
            assert_eq!(
                cargo_in_profile("run", profile),
                "cargo run --profile quick"
            );
        }

        // The path ends in PROFILE/build/PACKAGE/HASH/out/BINARY.
        let binary = std::env::current_exe().unwrap();
        let profile_dir = binary.iter().nth_back(5).unwrap().to_str().unwrap();
        assert_eq!(cargo("run"), cargo_in_profile("run", profile_dir));
    }
}
