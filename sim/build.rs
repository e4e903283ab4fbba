//! Collects the names of all probes (markers of rare code paths) in the sources of `core`, so that
//! a sweep can list those that no run reached.

use std::fs;
use std::path::{Path, PathBuf};

/// Calls whose first argument is the name of a probe. (`Transition::Elect` returns to the election
/// and reports its reason as a probe.)
const MARKS: [&str; 4] = ["Probe(", "Event::warning(", "Elect(", "probes.push("];
/// Statements in which every literal up to the semicolon is the name of a probe.
const LISTS: [&str; 1] = ["let probe ="];

fn main() {
    let sources = PathBuf::from("../core/src");
    println!("cargo:rerun-if-changed={}", sources.display());
    println!("cargo:rerun-if-changed=build.rs");
    let mut names = Vec::new();
    for file in files(&sources) {
        let text = fs::read_to_string(&file).expect("sources are readable");
        // Probes in tests do not count.
        let code = text.split("#[cfg(test)]\nmod tests").next().unwrap_or("");
        // Join the source into one line, so that the search does not depend on formatting.
        let code: String = code.split_whitespace().collect::<Vec<&str>>().join(" ");
        let code = code.replace("( ", "(").replace(" .", ".");
        for mark in MARKS {
            for after in code.split(mark).skip(1) {
                if let Some(name) = after.strip_prefix('"').and_then(|t| t.split('"').next()) {
                    names.push(name.to_string());
                }
            }
        }
        for mark in LISTS {
            for after in code.split(mark).skip(1) {
                let until = after.split(';').next().unwrap_or("");
                names.extend(until.split('"').skip(1).step_by(2).map(str::to_string));
            }
        }
    }
    names.sort();
    names.dedup();
    let list = format!("&{names:?}");
    let out =
        PathBuf::from(std::env::var("OUT_DIR").expect("cargo sets OUT_DIR")).join("probes.rs");
    fs::write(out, list).expect("the output directory is writable");
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).expect("the core has sources") {
        let path = entry.expect("sources are readable").path();
        if path.is_dir() {
            found.extend(files(&path));
        } else if path.extension().is_some_and(|e| e == "rs") {
            found.push(path);
        }
    }
    found
}
