//! Machines with container images, which these tests build from a few of the host's programs.

use super::{IDLE, system};
use flate2::Compression;
use flate2::write::GzEncoder;
use ruzstd::encoding::{CompressionLevel, compress_to_vec};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;
use tar::EntryType::{self, Directory, Link, Regular, Symlink};

const RUN: &str = "--system system.toml --seed 1 --intensity 0 --out run";
/// Follows from an image that has been loaded, and has no command.
const LOADED: &str = "the image has no command";

#[derive(Default)]
pub struct Tar(Vec<u8>);

impl Tar {
    /// Adds an entry of the user 7, without checking its name. `data` is the target of a link.
    pub fn with(mut self, kind: EntryType, name: &str, data: impl AsRef<[u8]>) -> Tar {
        let mut data = data.as_ref();
        let mut header = tar::Header::new_gnu();
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        if kind != Regular {
            header
                .set_link_name_literal(std::mem::take(&mut data))
                .unwrap();
        }
        header.set_entry_type(kind);
        header.set_mode(0o755);
        header.set_uid(7);
        header.set_size(data.len() as u64);
        header.set_cksum();
        self.0.extend_from_slice(header.as_bytes());
        self.0.extend_from_slice(data);
        self.0.resize(self.0.len().next_multiple_of(512), 0);
        self
    }
}

pub fn programs() -> Tar {
    let script =
        "for p in /bin/sh /bin/cat /bin/mv /bin/rm /bin/sleep /bin/sync; do echo $p; ldd $p; done";
    let output = Command::new("sh").args(["-c", script]).output().unwrap();
    let output = String::from_utf8(output.stdout).unwrap();
    let paths = BTreeSet::from_iter(output.split_whitespace().filter(|it| it.starts_with('/')));
    paths.into_iter().fold(Tar::default(), |tar, path| {
        tar.with(Regular, path, fs::read(path).unwrap())
    })
}

fn digest(data: &[u8]) -> String {
    let hex = String::from_iter(
        Sha256::digest(data)
            .iter()
            .map(|byte| format!("{byte:02x}")),
    );
    format!("sha256:{hex}")
}

pub fn configuration(layers: &[Tar], config: Value) -> Value {
    let ids = Vec::from_iter(layers.iter().map(|it| digest(&it.0)));
    json!({"os": "linux", "architecture": "amd64", "config": config, "rootfs": {"diff_ids": ids}})
}

pub struct Case(pub PathBuf);

impl Case {
    pub fn new(name: &str, image: &str, keys: &str) -> Option<Case> {
        let case = Case(system(name, IDLE)?.1);
        case.write("system.toml", format!(
            "phases = {{ warmup_ms = 500, faults_ms = 500, recovery_ms = 500 }}\n[[server]]\nimage = '{image}'\n{keys}"
        ));
        Some(case)
    }

    pub fn write(&self, name: &str, data: impl AsRef<[u8]>) {
        let path = self.0.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, data).unwrap();
        fs::set_permissions(path, Permissions::from_mode(0o755)).unwrap();
    }

    /// Writes `image.tar` as `docker save` does.
    pub fn save(&self, layers: &[Tar], configuration: &Value) {
        let names = Vec::from_iter((0..layers.len()).map(|index| format!("{index}/layer.tar")));
        let manifest = json!([{"Config": "config.json", "Layers": names}]);
        let mut tar = Tar::default()
            .with(Regular, "manifest.json", manifest.to_string())
            .with(Regular, "config.json", configuration.to_string());
        for (name, layer) in names.iter().zip(layers) {
            tar = tar.with(Regular, name, &layer.0);
        }
        self.write("image.tar", tar.0);
    }

    /// Runs `sim-exec`, and returns its output.
    pub fn expect(&self, args: &str, code: i32, text: &str) -> String {
        let output = Command::new(env!("CARGO_BIN_EXE_sim-exec"))
            .current_dir(&self.0)
            .env("SIM_EXEC_CACHE", self.0.join("cache"))
            .env("PATH", self.0.join("bin"))
            .args(args.split(' '))
            .output()
            .unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(
            output.status.code() == Some(code) && printed.contains(text),
            "{args}: {}, expected `{text}` in\n{printed}",
            output.status
        );
        printed
    }

    /// Runs a script at the end of the recorded run.
    fn inspect(&self, script: &str, text: &str) {
        self.write("script", script);
        self.expect("exec run -- sh /sim/script", 0, text);
    }
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored layers_and_configuration_apply_and_the_digest_is_an_input"]
fn layers_and_configuration_apply_and_the_digest_is_an_input() {
    let Some(case) = Case::new("image", "image.tar", "env.B = 'own'") else {
        return;
    };
    let lower = programs()
        .with(Regular, "etc/passwd", "app:x:7:8::/home/app:/bin/sh\n")
        .with(Regular, "app/removed", "")
        .with(Regular, "app/opaque/old", "")
        .with(Regular, "app/kept", "")
        .with(Symlink, "up", "../..");
    let upper = Tar::default()
        .with(Directory, "app", "")
        .with(Regular, "app/.wh.removed", "")
        .with(Regular, "app/opaque/new", "")
        .with(Regular, "app/opaque/.wh..wh..opq", "")
        .with(Link, "etc/link", "app/kept")
        .with(Regular, "up/escaped", "");
    let layers = [lower, upper];
    let mut config = configuration(
        &layers,
        json!({
            "Entrypoint": ["sh", "-c"],
            "Cmd": ["echo $A $B $HOME $PWD * */* /esc* >kept; sleep 100"],
            "Env": ["A={id}", "B=image"],
            "User": "app",
            "WorkingDir": "/app",
            "Healthcheck": {"Test": ["CMD-SHELL", ": >healthy"]},
        }),
    );
    case.save(&layers, &config);
    case.expect(RUN, 0, "valid");
    case.inspect(
        "set -e; test -O kept; test -e healthy; test ! -w /etc; read line </etc/link; echo $line",
        "{id} own /home/app /app kept opaque opaque/new /escaped",
    );
    assert!(!case.0.join("escaped").exists());
    case.expect("pack run", 0, "image.tar");
    config["config"]["Env"] = json!([]);
    case.save(&layers, &config);
    case.expect("pack run", 2, "image:image.tar has changed");
    fs::remove_dir_all(case.0.join("cache")).unwrap();
    case.expect("replay run.simpack", 0, "the fingerprint matches");
}

#[test]
fn power_cut_keeps_only_the_synced_changes_to_an_image() {
    let keys = "setup = 'rm /d/a'\ncommand = '''cd /d; test -e b || exec sleep 100
        rm b; echo new >>synced; sync; rm c; echo new >>unsynced; : >created; : >last; sleep 100'''";
    let Some(case) = Case::new("image-power", "image.tar", keys) else {
        return;
    };
    let files = ["d/a", "d/b", "d/c", "d/synced", "d/unsynced"];
    let layers = [files
        .iter()
        .fold(programs(), |tar, name| tar.with(Regular, name, "old"))];
    case.save(&layers, &configuration(&layers, Value::Null));
    case.write("cut.toml", "plan = [{ at_ms = 1, for_ms = 1, fault = { kind = 'kill', target = 'server 1', mode = 'power-cut' } }]");
    // The seed decides how much a power cut loses.
    let loses_all = |seed| {
        case.expect(
            &format!("--system system.toml --scenario cut.toml --seed {seed} --out run"),
            0,
            "valid",
        );
        fs::read_to_string(case.0.join("run/trace.log"))
            .unwrap()
            .contains("loses the removal of `/d/c`")
    };
    assert!((0..20).any(loses_all));
    case.inspect(
        "cd /d; printf :; for f in *; do read line <$f; printf '%s ' $f=$line; done; echo .",
        ":c=old synced=oldnew unsynced=old .",
    );

    case.expect("export run --out out", 0, "exported");
    let state = case.0.join("out/01-s1-power-cut");
    assert_eq!(fs::read(state.join("files/d/synced")).unwrap(), b"oldnew\n");
    assert!(!state.join("open.sh").exists());
    let readme = fs::read_to_string(case.0.join("out/README.md")).unwrap();
    assert!(readme.contains("    sha256:"), "{readme}");
}

#[test]
fn bad_images_are_rejected_with_a_remedy() {
    let Some(case) = Case::new("image-errors", "image.tar", "") else {
        return;
    };
    case.expect(RUN, 2, "create it with `docker save");
    let one = |kind, name, data: &str| Tar::default().with(kind, name, data);
    for (layer, error) in [
        (one(Regular, "a/../../b", ""), "contains `..`"),
        (
            one(Link, "a", "../../../../../../etc/passwd"),
            "not a link to a file of the image",
        ),
        (
            one(Symlink, "a", "/etc").with(Link, "b", "a/passwd"),
            "not a link to a file of the image",
        ),
        (
            one(Directory, "a", "").with(Link, "a/b", "a"),
            "not a link to a file of the image",
        ),
        (
            one(Symlink, "a", "a").with(Regular, "a/b", ""),
            "not in a directory",
        ),
    ] {
        let layers = [layer];
        case.save(&layers, &configuration(&layers, Value::Null));
        case.expect(RUN, 2, error);
    }
    let layers = [one(Regular, "etc/passwd", "text").with(Regular, "b", "text")];
    let mut config = configuration(&layers, Value::Null);
    // In a header, in the data, and between two entries.
    for len in [100, 514, 1024] {
        case.save(&[Tar(layers[0].0[..len].into())], &config);
        case.expect(RUN, 2, "the image is corrupt");
    }
    case.save(&layers, &config);
    case.expect(RUN, 2, LOADED);
    case.write(
        &digest(b"text").replace("sha256:", "cache/contents/"),
        "next",
    );
    case.expect(RUN, 2, "run the command again");
    case.expect(RUN, 2, LOADED);
    config["architecture"] = json!("arm64");
    case.save(&layers, &config);
    case.expect(RUN, 2, "--platform linux/amd64");
}

#[test]
fn oci_layout_may_have_several_platforms_and_compressed_layers() {
    let Some(case) = Case::new("image-layout", "oci", "") else {
        return;
    };
    let path = |data: &[u8]| digest(data).replace("sha256:", "oci/blobs/sha256/");
    let describe = |data: &[u8]| json!({"mediaType": "application/octet-stream", "digest": digest(data), "size": data.len()});
    let blob = |data: &[u8]| {
        case.write(&path(data), data);
        describe(data)
    };
    let layers = ["a", "b"].map(|name| Tar::default().with(Regular, name, "text"));
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    gzip.write_all(&layers[0].0).unwrap();
    let frames = Vec::from_iter(
        layers[1]
            .0
            .chunks(600)
            .map(|it| compress_to_vec(it, CompressionLevel::Fastest)),
    );
    let skippable_frame = &b"\x50\x2a\x4d\x18\x01\0\0\0x"[..];
    let config = configuration(&layers, Value::Null).to_string();
    let manifest = json!({
        "schemaVersion": 2,
        "config": blob(config.as_bytes()),
        "layers": [blob(&gzip.finish().unwrap()), blob(&frames.join(skippable_frame))],
    });
    let mut foreign = describe(b"");
    foreign["platform"] = json!({"os": "linux", "architecture": "arm64"});
    let index =
        json!({"schemaVersion": 2, "manifests": [foreign, blob(manifest.to_string().as_bytes())]});
    case.write(
        "oci/index.json",
        json!({"schemaVersion": 2, "manifests": [blob(index.to_string().as_bytes())]}).to_string(),
    );
    case.expect(RUN, 2, LOADED);
    case.write(&path(config.as_bytes()), config + " ");
    case.expect(RUN, 2, "does not match its digest");
}

/// `exec/ci/docker.sh` tests the loading of images with a real engine.
#[test]
fn podman_is_asked_if_docker_is_missing() {
    let Some(case) = Case::new("image-engine", "app:1", "") else {
        return;
    };
    case.expect(RUN, 2, "pull or build it");
    case.save(&[], &configuration(&[], Value::Null));
    let id = digest(b"");
    case.write(
        "bin/podman",
        format!("#!/bin/sh\ncase $1 in image) echo {id};; save) /bin/cat image.tar;; esac"),
    );
    case.expect(RUN, 2, LOADED);
    fs::remove_file(case.0.join("image.tar")).unwrap();
    case.expect(RUN, 2, LOADED);
}

#[test]
fn process_that_ignores_its_stop_signal_is_killed() {
    let Some(case) = Case::new("image-grace", "image.tar", "command = ['sleep', '1000']") else {
        return;
    };
    let layers = [programs()];
    case.save(&layers, &configuration(&layers, Value::Null));
    case.write(
        "stop.toml",
        "plan = [{ at_ms = 1, fault = { kind = 'terminate', target = 'server 1' } }]",
    );
    case.expect(
        &format!("{RUN} --scenario stop.toml"),
        0,
        "stops by SIGTERM 1",
    );
}
