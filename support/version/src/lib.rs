//! Macros that expand to the commit and the build date, as a `&'static str`.
//!
//! A commit or a checkout recompiles only the crate that calls one of them, so call them in a
//! `main.rs` where possible. A build script would recompile the library of its package too.
//!
//! A build without a git checkout takes the commit from the environment variable
//! `GAMEKEEPER_REVISION`. So that builds are reproducible, the date is `SOURCE_DATE_EPOCH` or else
//! that of the commit. The current time is used only if neither is known.

use proc_macro::TokenStream;
use std::env;
use std::path::PathBuf;
use std::process::Command;
use std::time::UNIX_EPOCH;

/// The variables whose change recompiles the caller. `.cargo/config.toml` sets the first one.
const VARIABLES: [&str; 3] = [
    "GAMEKEEPER_CHECKOUT",
    "GAMEKEEPER_REVISION",
    "SOURCE_DATE_EPOCH",
];

/// Expands to the commit, or to `unknown`.
#[proc_macro]
pub fn commit(_: TokenStream) -> TokenStream {
    expand(&read_commit())
}

/// Like [`commit!`], followed by `-modified` if a tracked file differs from the commit. That is up to
/// date only in a `main.rs`, which is recompiled after every edit that changes the binary.
#[proc_macro]
pub fn working_tree(_: TokenStream) -> TokenStream {
    let status = [
        "--no-optional-locks",
        "status",
        "--porcelain",
        "--untracked-files=no",
    ];
    let mut text = read_commit();
    if env::var_os("GAMEKEEPER_REVISION").is_none() && git(&status).is_some() {
        text += "-modified";
    }
    expand(&text)
}

/// Expands to the text of `--version`: the workspace's version and the commit.
#[proc_macro]
pub fn version(_: TokenStream) -> TokenStream {
    let version = env!("CARGO_PKG_VERSION");
    expand(&format!("{version} (commit {})", read_commit()))
}

/// Expands to the build date, in the format of Apache ZooKeeper.
#[proc_macro]
pub fn built_on(_: TokenStream) -> TokenStream {
    let seconds = env::var("SOURCE_DATE_EPOCH").ok();
    let seconds = seconds.or_else(|| git(&["log", "-1", "--format=%ct"]));
    let seconds = seconds.and_then(|seconds| seconds.parse().ok());
    let seconds = seconds.unwrap_or_else(|| UNIX_EPOCH.elapsed().unwrap_or_default().as_secs());
    expand(&date(seconds))
}

/// Returns a block with the value `text`. Its unused constants make Cargo watch the variables and
/// files from which the text derives, and add nothing to the binary.
fn expand(text: &str) -> TokenStream {
    let mut inputs = String::new();
    for name in VARIABLES {
        inputs += &format!("const _: Option<&str> = option_env!({name:?});");
    }
    for file in head_files() {
        inputs += &format!("const _: &[u8] = include_bytes!({file:?});");
    }
    let block = format!("{{ {inputs} {text:?} }}");
    block.parse().expect("the block is valid Rust")
}

fn read_commit() -> String {
    let commit = env::var("GAMEKEEPER_REVISION").ok();
    let commit = commit.or_else(|| git(&["rev-parse", "--short=12", "HEAD"]));
    commit.unwrap_or_else(|| "unknown".into())
}

/// Returns the files that git writes when `HEAD` moves. Which of them exist depends on how the
/// repository stores references, and on whether it keeps a reflog.
fn head_files() -> Vec<PathBuf> {
    let branch = git(&["symbolic-ref", "HEAD"]);
    ["HEAD", "logs/HEAD", "reftable/tables.list"]
        .into_iter()
        .chain(branch.as_deref())
        .filter_map(|name| git(&["rev-parse", "--git-path", name]))
        .filter_map(|path| Some(caller_dir()?.join(path)))
        .filter(|path| path.is_file())
        .collect()
}

/// Returns the directory of the package that calls the macro.
fn caller_dir() -> Option<PathBuf> {
    env::var_os("CARGO_MANIFEST_DIR").map(PathBuf::from)
}

fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git")
        .current_dir(caller_dir()?)
        .args(args)
        .output()
        .ok()?;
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
