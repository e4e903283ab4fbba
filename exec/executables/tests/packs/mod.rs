//! `sim-exec pack`: what an archive preserves, and what happens if it is incomplete or corrupt.

use super::{IDLE, system};
use flate2::Compression;
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

const MATCHES: &str = "the fingerprint matches";
const CORRUPT: &str = "the archive is corrupt or truncated";
const GREETING: &str = "a greeting from the host";

/// A system file with its inputs, and a separate working directory.
struct Case {
    inputs: PathBuf,
    work: TempDir,
    cache: PathBuf,
}

impl Case {
    /// Records `run`, in which a check prints the file `greeting`, runs `script` and fails.
    fn record(name: &str, server: &str, script: &str) -> Option<Case> {
        let text = format!(
            "phases = {{ warmup_ms = 100, faults_ms = 100, recovery_ms = 100 }}\n\
             settings.file = ['greeting']\n{IDLE}{server}\n\
             [check]\ncommand = '''cd {{dir}}; cat {{file}}; {script}; false'''"
        );
        let (_, inputs) = system(name, &text)?;
        fs::create_dir(inputs.join("listed")).unwrap();
        fs::write(inputs.join("greeting"), format!("{GREETING}\n")).unwrap();
        for name in [&b"listed/secret"[..], b"listed/\xff", b"unused", b"twin"] {
            fs::write(inputs.join(OsStr::from_bytes(name)), "other text\n").unwrap();
        }
        fs::set_permissions(inputs.join("twin"), Permissions::from_mode(0o751)).unwrap();
        symlink("listed/../twin", inputs.join("link")).unwrap();
        symlink("loop", inputs.join("loop")).unwrap();
        symlink("nowhere", inputs.join("dangling")).unwrap();
        let work = TempDir::new().unwrap();
        symlink(inputs.join("system.toml"), work.path().join("system")).unwrap();
        let cache = work.path().join("cache");
        let case = Case {
            inputs,
            work,
            cache,
        };
        case.expect(
            "--system system --seed 1 --intensity 0 --out run",
            1,
            "check failed",
        );
        Some(case)
    }

    fn packed(name: &str) -> Option<Case> {
        let case = Case::record(name, "", ": listed/*; cat loop")?;
        case.expect("pack run", 0, "may include secrets");
        Some(case)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.work.path().join(name)
    }

    fn expect(&self, args: &str, code: i32, text: &str) -> String {
        let output = Command::new(env!("CARGO_BIN_EXE_sim-exec"))
            .current_dir(&self.work)
            .env("SIM_EXEC_CACHE", &self.cache)
            .args(args.split(' '))
            .output()
            .unwrap();
        let printed =
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert_eq!(output.status.code(), Some(code), "{args}: {printed}");
        assert!(printed.contains(text), "{args}: no `{text}` in {printed}");
        printed
    }
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored every_command_accepts_an_archive_without_the_original_files"]
fn every_command_accepts_an_archive_without_the_original_files() {
    let script = "stat -c '%N %a %s %Y %i' link twin listed; cat link loop dangling missing twin/x listed/?; \
                  ls -i listed; cat /proc/self/maps; echo done";
    let Some(case) = Case::record("pack-commands", "", script) else {
        return;
    };
    case.expect("pack run", 0, "/twin\n");
    assert_eq!(
        case.path("run.simpack").metadata().unwrap().mode() & 0o777,
        0o600
    );
    fs::remove_dir_all(&case.inputs).unwrap();
    fs::remove_dir_all(&case.cache).unwrap();
    fs::remove_dir_all(case.path("run")).unwrap();
    fs::create_dir(&case.inputs).unwrap();
    fs::write(case.inputs.join("missing"), "has appeared").unwrap();
    let printed = case.expect("replay run.simpack", 1, MATCHES);
    assert!(!printed.contains("changed "), "{printed}");
    case.expect("report run.simpack", 0, "check failed");
    case.expect("export run.simpack --out bug", 0, "exported");
    assert_eq!(
        fs::read_to_string(case.path("bug/system/greeting"))
            .unwrap()
            .trim(),
        GREETING
    );
    case.expect("shrink run.simpack --runs 3", 0, "runs/shrunk-run");
    case.expect("pack runs/shrunk-run --out renamed", 0, "verified");
    fs::remove_file(case.path("run.simpack")).unwrap();
    case.expect("replay renamed", 1, MATCHES);
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored archive_has_the_inputs_of_a_cached_setup_and_needs_no_cache"]
fn archive_has_the_inputs_of_a_cached_setup_and_needs_no_cache() {
    let setup = "setup = 'cat {dir}/link; echo {dir}/listed/*'";
    let Some(mut case) = Case::record("pack-setup", setup, "true") else {
        return;
    };
    case.expect("pack run", 0, "/twin\n");
    fs::remove_dir_all(&case.inputs).unwrap();
    case.expect("replay run.simpack", 1, MATCHES);
    case.cache = "/proc/not-writable".into();
    case.expect("replay run.simpack", 1, MATCHES);
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored run_of_a_command_is_packed_with_its_directory"]
fn run_of_a_command_is_packed_with_its_directory() {
    let Some(case) = Case::record("pack-test", "", "true") else {
        return;
    };
    fs::write(
        case.path("test.sh"),
        "ls; echo more >> data; cat data; false",
    )
    .unwrap();
    fs::write(case.path("data"), GREETING).unwrap();
    case.expect("run --seeds 1..2 -- sh test.sh", 1, GREETING);
    case.expect("pack runs/seed-1 --out test.simpack", 0, "/data\n");
    fs::remove_dir_all(case.path("runs")).unwrap();
    fs::remove_file(case.path("data")).unwrap();
    case.expect("replay test.simpack", 1, MATCHES);
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored replay_sees_the_recorded_listings_until_an_input_changes"]
fn replay_sees_the_recorded_listings_until_an_input_changes() {
    let script = "echo .* * listed/*; cat __pycache__/a.pyc optional";
    let Some(case) = Case::record("pack-neighbours", "setup = 'echo {dir}/*'", script) else {
        return;
    };
    fs::create_dir(case.inputs.join("__pycache__")).unwrap();
    for name in [".notes.swp", "listed/new", "__pycache__/a.pyc"] {
        fs::write(case.inputs.join(name), "unrelated").unwrap();
    }
    for name in ["unused", "link"] {
        fs::remove_file(case.inputs.join(name)).unwrap();
    }
    let printed = case.expect("replay run", 1, MATCHES);
    assert!(
        printed.contains("unused, listed/new appeared or vanished"),
        "{printed}"
    );
    case.expect("export run --out bug", 0, "exported");
    let include = format!("pack run --include {}", case.inputs.display());
    case.expect(&include, 0, "listed/new\n");
    case.expect("pack run", 0, "verified");
    case.expect("replay run.simpack", 1, MATCHES);

    let listings = fs::read_to_string(case.path("run/listings.json")).unwrap();
    fs::write(
        case.path("run/listings.json"),
        listings.replace("unused", ".."),
    )
    .unwrap();
    case.expect("replay run", 2, "is not a file name");
    fs::write(case.path("run/listings.json"), listings).unwrap();

    fs::write(case.inputs.join("optional"), "").unwrap();
    case.expect("pack run", 2, "optional has changed");
    case.expect("export run --out other", 2, "optional has changed");
    case.expect("replay run", 1, "listed/ differs");
}

#[test]
fn fix_that_adds_a_file_is_seen_by_amplify_and_with_another_system_file() {
    let script = "case $(echo listed/*) in *fix*) exit 0;; esac";
    let Some(case) = Case::record("pack-added-fix", "", script) else {
        return;
    };
    let text = fs::read_to_string(case.path("system")).unwrap();
    let other = case.inputs.join("other.toml");
    let replay = format!("replay run --system {}", other.display());
    fs::write(&other, text.replace("false", "true")).unwrap();
    case.expect(&replay, 0, "proves no fix");

    fs::write(case.inputs.join("listed/fix"), "").unwrap();
    fs::write(&other, &text).unwrap();
    case.expect(&replay, 1, MATCHES);
    fs::write(&other, text.replace("false", "exit 1")).unwrap();
    case.expect(&replay, 0, "other.toml differs");
    case.expect("amplify run --budget 1s", 3, "no candidate failed");
}

#[test]
fn changed_input_is_not_packed() {
    let Some(case) = Case::record("pack-changed", "", "stat -c %a twin") else {
        return;
    };
    case.expect("pack run --out system", 2, "is an input");
    fs::write(case.path("notes"), "text").unwrap();
    case.expect("pack run --out notes", 2, "is not a packed run");
    let twin = File::open(case.inputs.join("twin")).unwrap();
    twin.set_permissions(Permissions::from_mode(0o700)).unwrap();
    case.expect("pack run", 2, "the replay differs");
    fs::write(case.inputs.join("greeting"), "new").unwrap();
    case.expect("pack run", 2, "greeting has changed");
    assert!(!case.path("run.simpack").exists());
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored path_that_was_not_recorded_does_not_pass_for_missing"]
fn path_that_was_not_recorded_does_not_pass_for_missing() {
    let Some(case) = Case::packed("pack-unrecorded") else {
        return;
    };
    let read = |file: &str, code, text| {
        fs::write(case.path("other.toml"), format!("settings.file = '{file}'")).unwrap();
        case.expect(
            "--system run.simpack --scenario other.toml --intensity 0",
            code,
            text,
        );
    };
    read("unused", 3, "the archive has no record of");
    read("listed/secret", 3, "the archive has no record of");
    read("*", 3, "the archive has no record of");
    case.expect(
        "exec run.simpack -- ls",
        127,
        "the archive has no record of",
    );
    read("listed/absent", 1, "No such file");
    symlink(&case.inputs, case.path("inputs")).unwrap();
    case.expect("pack run --include inputs", 0, "/unused\n");
    read("listed/secret", 1, "other text");
}

#[test]
fn truncated_or_corrupt_archive_is_rejected() {
    let Some(case) = Case::packed("pack-corrupt") else {
        return;
    };
    let bytes = fs::read(case.path("run.simpack")).unwrap();
    for at in [0, 1, 300, bytes.len() / 2, bytes.len() - 5] {
        let mut flipped = bytes.clone();
        flipped[at] ^= 0x55;
        for bad in [&bytes[..at], &flipped] {
            fs::write(case.path("bad.simpack"), bad).unwrap();
            let printed = case.expect("replay bad.simpack", 2, CORRUPT);
            assert_eq!(printed.lines().count(), 1, "{printed}");
        }
    }
}

/// Copies an archive with valid checksums, and replaces `old` in its names and texts.
fn forge(from: &Path, to: &Path, old: &str, new: &str) {
    let mut archive = tar::Archive::new(MultiGzDecoder::new(File::open(from).unwrap()));
    let to = File::create(to).unwrap();
    let member = || GzEncoder::new(&to, Compression::none());
    let mut builder = tar::Builder::new(member());
    for entry in archive.entries().unwrap() {
        let mut entry = entry.unwrap();
        let name = String::from_utf8_lossy(&entry.path_bytes()).replace(old, new);
        let mut data = Vec::new();
        entry.read_to_end(&mut data).unwrap();
        if let Ok(text) = str::from_utf8(&data) {
            data = text.replace(old, new).into();
        }
        if name.starts_with("manifest") {
            std::mem::replace(builder.get_mut(), member())
                .finish()
                .unwrap();
        }
        let mut header = tar::Header::new_old();
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.set_size(data.len() as u64);
        header.set_cksum();
        builder.append(&header, &data[..]).unwrap();
    }
    builder.into_inner().unwrap().finish().unwrap();
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored hostile_archive_is_rejected"]
fn hostile_archive_is_rejected() {
    let Some(case) = Case::packed("pack-hostile") else {
        return;
    };
    fs::remove_dir_all(&case.cache).unwrap();
    for (old, new, error) in [
        ("run/version", "run/../version", "unexpected entry"),
        ("contents/", "contents/../../", "unexpected entry"),
        ("/greeting\"", "/../greeting\"", "invalid path"),
        ("/greeting\",\"", "/greeting\",\"../", "invalid hash"),
        ("\"secret\"", "\"../secret\"", "invalid name"),
        ("\"len\":", "\"len\":1", "unexpected entry"),
        (
            GREETING,
            &GREETING.to_uppercase(),
            "does not match its hash",
        ),
        ("manifest-2", "manifest-3", "use the version of sim-exec"),
    ] {
        forge(&case.path("run.simpack"), &case.path("bad"), old, new);
        case.expect("replay bad", 2, error);
    }
    case.expect("replay run.simpack", 1, MATCHES);
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored corrupt_cache_is_reported_and_repaired"]
fn corrupt_cache_is_reported_and_repaired() {
    let Some(case) = Case::packed("pack-cache") else {
        return;
    };
    for entry in fs::read_dir(case.cache.join("contents")).unwrap() {
        let path = entry.unwrap().path();
        fs::write(&path, vec![0; path.metadata().unwrap().len() as usize]).unwrap();
    }
    assert!(
        case.expect("replay run.simpack", 1, MATCHES)
            .contains("is corrupt")
    );
    assert!(
        !case
            .expect("replay run.simpack", 1, MATCHES)
            .contains("is corrupt")
    );
}
