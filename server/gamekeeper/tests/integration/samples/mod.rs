//! The data directories and exports in `samples/`, which earlier commits have written.

mod content;
mod conversion;
mod damage;

use crate::binary::temp_dir;
use crate::deployment::{Host, lines, start_all};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../samples");

/// A server starts on this format and all later ones.
const FIRST_SERVED_FORMAT: u32 = 4;

/// An archive `data-directory/format-N-COMMIT/CASE.tar.gz`.
struct Sample {
    archive: PathBuf,
    format: u32,
}

fn list(dir: impl AsRef<Path>) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).expect("lists");
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("lists").path()).collect();
    paths.sort();
    paths
}

fn unpack(archive: &Path, to: &Path, options: &[&str]) {
    let mut tar = Command::new("tar");
    tar.args(["--no-same-owner", "-xzf"]).arg(archive);
    let status = tar.args(options).current_dir(to).status();
    assert!(status.expect("runs").success());
}

/// Checks the wanted samples concurrently, each in a thread that is named after it.
fn check_samples(is_wanted: impl Fn(&Sample) -> bool, check: impl Fn(&Sample) + Sync) {
    let mut checked = 0;
    for dir in list(format!("{SAMPLES}/data-directory")) {
        let name = dir.file_name().expect("has a name").to_string_lossy();
        let format = name.split('-').nth(1).expect("has a format");
        let format = format.parse().expect("a number");
        let samples = list(&dir)
            .into_iter()
            .map(|archive| Sample { archive, format });
        thread::scope(|scope| {
            for sample in samples.filter(&is_wanted) {
                checked += 1;
                let check = &check;
                let thread = thread::Builder::new().name(sample.archive.display().to_string());
                let started = thread.spawn_scoped(scope, move || check(&sample));
                started.expect("starts");
            }
        });
    }
    assert!(checked > 0);
}

impl Sample {
    fn is_case(&self, case: &str) -> bool {
        self.archive.ends_with(format!("{case}.tar.gz"))
    }

    fn needs_conversion(&self) -> bool {
        self.format < FIRST_SERVED_FORMAT
    }

    /// Unpacks each server of the sample on a host of its own.
    fn install(&self, settings: &str) -> Vec<Host> {
        let is_ensemble = self.is_case("ensemble");
        let count = if is_ensemble { 3 } else { 1 };
        let hosts: Vec<Host> = (1..=count).map(Host::new).collect();
        let members = if is_ensemble {
            lines(&hosts)
        } else {
            String::new()
        };
        for host in &hosts {
            let options = ["--strip-components=1", &host.id.to_string()];
            unpack(&self.archive, &host.path(""), &options);
            let mut settings = settings.to_string();
            if host.path("logs").exists() {
                settings += &format!("\ndataLogDir={}", host.path("logs").display());
            }
            if self.is_case("takeover") {
                fs::remove_file(host.path("data/myid")).expect("removes");
                settings += "\ngamekeeper.takeover=true";
            }
            host.configure(&members, &settings);
        }
        hosts
    }
}

/// What the clients had written when this host's server stopped.
fn read_content(host: &Host) -> Vec<String> {
    host.read("content").lines().map(String::from).collect()
}

/// What the clients had written when the last server stopped.
fn read_final_content(hosts: &[Host]) -> Vec<String> {
    let contents = hosts.iter().map(read_content);
    contents.max_by_key(Vec::len).expect("has a host")
}

/// The content of all files below a host's `dataDir` and `dataLogDir`.
fn read_files(host: &Host) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    let mut pending = vec![host.path("data"), host.path("logs")];
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(list(&path));
        } else if path.exists() {
            files.insert(path.clone(), fs::read(path).expect("reads"));
        }
    }
    files
}

/// Returns the content of a host's export, or the output of a failed one.
fn export(host: &Host, options: &[&str]) -> Result<Vec<String>, String> {
    let to = temp_dir();
    let path = to.path().display().to_string();
    match host.run("export", &[&["--to", &path], options].concat()) {
        (Some(0), _) => Ok(content::of_export(to.path())),
        (_, text) => Err(text),
    }
}

/// Imports into a new server, and asserts that it stores and serves exactly this content.
fn assert_imports(options: &[&str], expected: &[String]) {
    let host = Host::new(1);
    host.configure("", "");
    let (code, text) = host.run("import", &[options, &["--end-sessions=false"]].concat());
    assert_eq!(code, Some(0), "{text}");
    host.start();
    host.wait_ready();
    assert_eq!(export(&host, &[]).expect("exports"), expected);
    assert_eq!(content::of_server(&host), content::keep_visible(expected));
}

#[test]
fn export_and_import_read_every_write_and_change_no_file() {
    check_samples(
        |_| true,
        |sample| {
            for host in sample.install("") {
                let before = read_files(&host);
                let expected = read_content(&host);
                assert_eq!(export(&host, &[]).expect("exports"), expected);
                let from = host.path("data/gamekeeper").display().to_string();
                let logs = host.path("logs").display().to_string();
                let mut options = vec!["--from", &from];
                if host.path("logs").exists() {
                    options.extend(["--from-logs", &logs]);
                }
                assert_imports(&options, &expected);
                assert!(read_files(&host) == before, "a file has changed");
            }
        },
    );
}

#[test]
fn servers_start_on_the_samples_that_need_no_conversion() {
    check_samples(
        |sample| !sample.needs_conversion(),
        |sample| {
            let hosts = sample.install("");
            start_all(&hosts);
            let expected = read_final_content(&hosts);
            for host in &hosts {
                assert_eq!(content::of_server(host), content::keep_visible(&expected));
            }
        },
    );
}

#[test]
fn every_export_is_imported_whole() {
    let archives = list(format!("{SAMPLES}/export"));
    assert!(!archives.is_empty());
    for archive in archives {
        let host = Host::new(1);
        unpack(&archive, &host.path(""), &[]);
        let from = host.path("").display().to_string();
        assert_imports(&["--from", &from], &read_content(&host));
    }
}
