//! Forbids macros, types and crates that would make runs nondeterministic.
//!
//! Most are also forbidden by the `clippy.toml` of each crate; this test finds those that clippy
//! cannot name.

use std::fs;
use std::path::{Path, PathBuf};

/// Crates whose code runs in the simulator.
const INSIDE: [&str; 10] = [
    "runtime/io",
    "runtime",
    "protocol",
    "core",
    "client",
    "server",
    "sim",
    "harness/runner",
    "sim/workload",
    "harness/world",
];

/// The forbidden words, with the reason.
const FORBIDDEN: [(&str, &str); 14] = [
    (
        "select!",
        "an unbiased choice depends on a process-global counter: use race or poll_fn",
    ),
    (
        "HashMap",
        "iteration order differs between runs: use BTreeMap",
    ),
    (
        "HashSet",
        "iteration order differs between runs: use BTreeSet",
    ),
    ("ahash", "its seed depends on an address or on the build"),
    ("foldhash", "its seed depends on an address or on the build"),
    (
        "FuturesUnordered",
        "its order depends on wakeups: use a VecDeque and poll_fn",
    ),
    ("tokio::spawn", "use the Runtime trait"),
    ("tokio::time", "use the Runtime trait"),
    ("tokio::net", "use the Runtime trait"),
    ("tokio::fs", "use the Runtime trait"),
    ("tokio::task", "use the Runtime trait"),
    ("tokio::process", "use the Runtime trait"),
    (
        "tokio::{",
        "a grouped import hides forbidden paths: write one `use` per item",
    ),
    ("thread_rng", "derive random streams from the seed"),
];

/// True for binaries, which do not run in the simulator. The admin server is part of a binary.
fn is_outside(path: &Path) -> bool {
    let file = path.file_name().and_then(|name| name.to_str());
    path.components().any(|part| part.as_os_str() == "bin")
        || matches!(file, Some("main.rs" | "admin.rs"))
}

fn sources(directory: &Path, into: &mut Vec<PathBuf>) {
    let entries = fs::read_dir(directory).unwrap_or_else(|error| panic!("{directory:?}: {error}"));
    for entry in entries {
        let path = entry.expect("the directory is readable").path();
        if path.is_dir() {
            sources(&path, into);
        } else if path.extension().is_some_and(|end| end == "rs") && !is_outside(&path) {
            into.push(path);
        }
    }
}

#[test]
fn simulated_crates_use_nothing_that_breaks_replay() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut files = Vec::new();
    for directory in INSIDE {
        sources(&root.join(directory).join("src"), &mut files);
    }
    assert!(files.len() > 50, "only {} files found", files.len());
    let mut found = Vec::new();
    for file in &files {
        let text = fs::read_to_string(file).expect("the file is readable");
        for (number, line) in (1..).zip(text.lines()) {
            let code = line.split("//").next().unwrap_or_default();
            found.extend(
                FORBIDDEN
                    .iter()
                    .filter(|(word, _)| code.contains(word))
                    .map(|(word, why)| format!("{}:{number}: {word}: {why}", file.display())),
            );
        }
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}
