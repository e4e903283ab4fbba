//! Raising the feature level, and the data directories that each release has written.

use crate::binary::{Site, run};
use crate::deployment::{
    Host, assert_nodes, bootstrap, hosts, kill_all, leader, lines, start_all, wait_for, wait_until,
};
use crate::free_addr::free_addr;
use crate::operator::{EPHEMERAL, SUPER_DIGEST, get_as};
use gamekeeper_client::{Client, ClientConfig, ClientError};
use gamekeeper_core::base::FeatureLevel;
use gamekeeper_core::proto::{Acl, CreateMode, Id, perms};
use gamekeeper_core::replication::log::HEADERS_BYTES_MAX;
use gamekeeper_tokio::TokioRuntime;
use std::collections::BTreeSet;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::slice;

const LATEST: u32 = FeatureLevel::LATEST.0;

/// The archives of data directories, named `VERSION-level-N.tar.gz`. They are never replaced.
const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/releases");

/// The status and the whole text of the response to a request to raise the feature level.
fn raise_as(password: &str, host: &Host, level: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(host.admin).expect("connects");
    let request = format!(
        "POST /commands/raise_feature_level?level={level} HTTP/1.0\r\n\
         Authorization: digest super:{password}\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).expect("sends");
    let mut text = String::new();
    stream.read_to_string(&mut text).expect("receives");
    (text[9..12].parse().expect("a status"), text)
}

#[track_caller]
fn wait_response(host: &Host, level: u32, status: u16, text: &str) {
    wait_until(text, || {
        let response = raise_as("admin", host, &level.to_string());
        response.0 == status && response.1.contains(text)
    });
}

/// Bootstraps an ensemble while its observer is stopped, so that it starts at the first level.
fn bootstrap_at_first_level(voters: &[Host], observer: &Host) {
    let lines = lines(voters) + &observer.line().replace("participant", "observer");
    for host in voters.iter().chain([observer]) {
        host.configure(&lines, &format!("{SUPER_DIGEST}\nstandaloneEnabled=false"));
    }
    start_all(voters);
    voters[0].create("/data");
}

#[test]
fn a_new_ensemble_starts_at_the_latest_level() {
    let all = hosts::<3>();
    bootstrap(&all, "");
    for host in &all {
        assert_eq!(host.metric("feature_level"), Some(LATEST.into()));
    }
}

#[test]
fn super_user_raises_the_feature_level_on_the_leader_once_all_members_are_in_sync() {
    let all = hosts::<4>();
    let [voters @ .., observer] = &all;
    bootstrap_at_first_level(voters, observer);
    observer.start();
    assert_nodes(&all, &["data"]);
    let leader = leader(&all);
    let follower = voters
        .iter()
        .find(|host| host.id != leader.id)
        .expect("exists");
    let latest = LATEST.to_string();
    let path = format!("/commands/raise_feature_level?level={latest}");
    assert_eq!(get_as("digest super:admin", leader.admin, &path).0, 405);
    assert_eq!(raise_as("wrong", leader, &latest).0, 403);
    assert_eq!(raise_as("admin", leader, "latest").0, 400);
    wait_response(follower, LATEST, 409, "is not the leader");
    wait_response(
        leader,
        LATEST + 1,
        409,
        "not supported by the release on servers [1,2,3,4]",
    );
    follower.kill();
    wait_until("its absence", || leader.metric("learners") == Some(2));
    wait_response(leader, LATEST, 409, "is not in sync with server");
    assert_eq!(leader.metric("feature_level"), Some(1));

    follower.start();
    wait_response(leader, LATEST, 200, "the feature level is");
    wait_response(follower, LATEST, 200, "the feature level is");
    wait_response(leader, 1, 409, "cannot be lowered");
    kill_all(&all);
    start_all(&all);
    assert_nodes(&all, &["data"]);
    for host in &all {
        assert_eq!(host.metric("feature_level"), Some(LATEST.into()));
    }
}

/// Lists every node with its data and its stat, as a client sees them. State that clients cannot
/// see is covered by the snapshot's digest, which the server verifies. The listing is stored in the
/// fixtures, so its format must not change.
fn listing(host: &Host) -> String {
    let listed = host.request(async |client| {
        let mut text = String::new();
        let mut paths = BTreeSet::from(["/fixture".to_string()]);
        while let Some(path) = paths.pop_first() {
            let (data, s) = client.get(&path, false).await?;
            let data = String::from_utf8_lossy(data.as_deref().unwrap_or_default());
            let longs = [
                s.czxid.to_wire(),
                s.mzxid.to_wire(),
                s.pzxid.to_wire(),
                s.ctime,
                s.mtime,
                s.owner.0,
            ];
            let ints = [s.version, s.cversion, s.aversion];
            text += &format!("{path} {data} {longs:?} {ints:?}\n");
            let children = client.children(&path, false).await?;
            paths.extend(children.iter().map(|child| format!("{path}/{child}")));
        }
        Ok(text)
    });
    listed.expect("lists")
}

fn tar(arguments: &[&str], host: &Host) {
    let status = Command::new("tar")
        .args(arguments)
        .current_dir(host.path("data"))
        .status();
    assert!(status.expect("runs").success());
}

#[test]
fn the_files_of_every_release_are_read() {
    let mut levels = BTreeSet::new();
    for entry in fs::read_dir(FIXTURES).expect("lists") {
        let archive = entry.expect("lists").path().display().to_string();
        let [host] = hosts::<1>();
        tar(&["--no-same-owner", "-xzf", &archive], &host);
        host.configure("", "");
        host.start();
        assert_eq!(listing(&host), host.read("data/listing"), "{archive}");
        let level = wait_for("the level", || host.metric("feature_level"));
        assert!(archive.ends_with(&format!("-level-{level}.tar.gz")));
        levels.insert(level as u32);
    }
    assert_eq!(levels, (1..=LATEST).collect(), "run write_fixtures");
}

/// Creates nodes whose stats differ in every field, in a session that outlives any test.
async fn populate(host: &Host, root: &str) -> Result<(), ClientError> {
    let config = ClientConfig::new(vec![host.clients], 3_600_000);
    let (client, _events) = Client::open(&TokioRuntime::new(), config, ());
    let path = |name: &str| format!("{root}{name}");
    for name in ["", "/unchanged", "/set", "/acl", "/deleted"] {
        let path = path(name);
        let mode = CreateMode::default();
        client
            .create(&path, path.clone(), mode, Acl::open())
            .await?;
    }
    client
        .create(&path("/ephemeral"), "", EPHEMERAL, Acl::open())
        .await?;
    client.set(&path("/set"), "changed", 0).await?;
    let readable = Acl {
        perms: perms::READ | perms::ADMIN,
        id: Id::anyone(),
    };
    client.set_acl(&path("/acl"), vec![readable], 0).await?;
    client.delete(&path("/deleted"), 0).await?;
    assert!(client.delete(&path("/deleted"), 0).await.is_err());
    // Dropping the client would close its session.
    std::mem::forget(client);
    Ok(())
}

#[test]
#[ignore = "adds this release's fixtures to the repository"]
fn write_fixtures() {
    for level in 1..=LATEST {
        let version = env!("CARGO_PKG_VERSION");
        let archive = format!("{FIXTURES}/{version}-level-{level}.tar.gz");
        assert!(!fs::exists(&archive).expect("looks"), "{archive} exists");
        let [host, observer] = hosts::<2>();
        bootstrap_at_first_level(slice::from_ref(&host), &observer);
        // The first nodes end up in a snapshot, and the others only in the log.
        for (root, snap_count) in [("/fixture", 4), ("/fixture/logged", 100_000)] {
            let settings =
                format!("{SUPER_DIGEST}\nmaxSessionTimeout=3600000\nsnapCount={snap_count}");
            host.configure("", &settings);
            host.restart();
            host.wait_ready();
            wait_response(&host, level, 200, "the feature level is");
            let runtime = tokio::runtime::Runtime::new().expect("starts");
            runtime.block_on(populate(&host, root)).expect("writes");
            let is_written = || snap_count > 4 || host.metric("cnt_snapshottime") > Some(3);
            wait_until("snapshots", || !listing(&host).is_empty() && is_written());
        }
        fs::write(host.path("data/listing"), listing(&host)).expect("writes");
        host.kill();
        tar(
            &[
                "--owner=0",
                "--group=0",
                "-czf",
                &archive,
                "gamekeeper",
                "listing",
            ],
            &host,
        );
    }
}

#[derive(PartialEq)]
enum Format {
    Earlier,
    Later,
}

/// Lets `change` edit the directory of a stopped server, and asserts that every command that cannot
/// read its format fails with `expected` and changes no file. A takeover is configured, and has data
/// to import.
fn assert_rejected_untouched(format: Format, expected: &str, change: impl FnOnce(&str)) {
    let lines = format!(
        "standaloneEnabled=false\nserver.1={}:{}",
        free_addr(),
        free_addr().port()
    );
    let site = Site::member(1, &lines);
    assert_eq!(site.start().signal("-TERM"), Some(0));
    let dir = format!("{}/data/gamekeeper", site.dir());
    let cfg = site.cfg();
    assert_eq!(run(&["export", &cfg]).0, Some(0));
    let settings = fs::read_to_string(&cfg).expect("reads");
    fs::write(&cfg, settings + "\ngamekeeper.takeover=true\n").expect("writes");
    change(&dir);
    // Locking the directory would undo both of these changes.
    fs::remove_file(format!("{dir}/.lock")).expect("removes");
    fs::set_permissions(&dir, fs::Permissions::from_mode(0o755)).expect("sets");
    let files = || -> BTreeSet<_> {
        let entries = fs::read_dir(&dir).expect("lists").flatten();
        entries
            .map(|file| (file.path(), fs::read(file.path()).expect("reads")))
            .collect()
    };
    let before = files();
    let export = format!("{}/export", site.dir());
    let other = Site::new("");
    for command in [
        &["check", &cfg][..],
        &["undo-takeover", &cfg],
        &["undo-takeover", &cfg, "--majority-undone"],
        &["import", &cfg],
        &[&cfg],
        &["recover", &cfg, "--accept-loss"],
        &["export", &cfg, "--to", &export, "--accept-loss"],
        &["import", &other.cfg(), "--from", &dir, "--accept-loss"],
    ] {
        if format == Format::Earlier && command.iter().any(|word| ["--to", "--from"].contains(word))
        {
            continue;
        }
        let (code, text) = run(command);
        assert!(
            code != Some(0) && text.contains(expected),
            "{command:?}: {text}"
        );
        assert!(files() == before, "{command:?} has changed a file");
        let mode = fs::metadata(&dir).expect("exists").permissions().mode();
        assert_eq!(mode & 0o777, 0o755, "{command:?}");
    }
}

/// Gives an epoch file another format version and length, with a valid checksum.
fn set_format(file: &str, format: u8, length: usize) {
    let mut bytes = fs::read(file).expect("reads");
    bytes.resize(length, 0);
    let (body, crc) = bytes.split_last_chunk_mut().expect("has a checksum");
    body[8] = format;
    *crc = crc32fast::hash(body).to_le_bytes();
    fs::write(file, bytes).expect("writes");
}

#[test]
fn a_file_of_a_later_release_is_rejected_untouched() {
    assert_rejected_untouched(Format::Later, "format version 99", |dir| {
        set_format(&format!("{dir}/epoch.b"), 99, 124)
    });
}

#[test]
fn earlier_formats_are_rejected_untouched() {
    for (format, length) in [(1, 40), (2, 52), (3, 124)] {
        let expected = format!("format version {format}, which only `gamekeeper export`");
        assert_rejected_untouched(Format::Earlier, &expected, |dir| {
            set_format(&format!("{dir}/epoch.a"), format, length);
            set_format(&format!("{dir}/epoch.b"), format, length);
        });
    }
}

/// Returns an intact snapshot file of generation 0 and zxid 1, whose body has this version.
fn snapshot_file(version: u32) -> Vec<u8> {
    let crc = |bytes: &[u8]| crc32fast::hash(bytes).to_le_bytes();
    let mut header = b"GKSNAP1\0".to_vec();
    header.extend(1_u32.to_le_bytes());
    header.extend(0_u64.to_le_bytes());
    header.extend(1_u64.to_le_bytes());
    let header_crc = crc(&header);
    header.extend(header_crc);
    let mut body = b"\0\0\0\x31\x01GKSB".to_vec();
    body.extend(version.to_be_bytes());
    // The checksum must lie beyond the part of a file that is read for its headers.
    body.resize(HEADERS_BYTES_MAX, 0);
    let mut trailer = b"SNPEND1\0".to_vec();
    trailer.extend((body.len() as u64).to_le_bytes());
    trailer.extend(crc(&body));
    let trailer_crc = crc(&[&header[..], &trailer[..]].concat());
    trailer.extend(trailer_crc);
    [header, body, trailer].concat()
}

#[test]
fn earlier_snapshot_versions_are_rejected_untouched() {
    let name = "snap.0000000000000000.0000000000000001";
    for version in [1, 2] {
        let expected =
            format!("{name} has format version {version}, which only `gamekeeper export`");
        assert_rejected_untouched(Format::Earlier, &expected, |dir| {
            fs::write(format!("{dir}/{name}"), snapshot_file(version)).expect("writes");
        });
    }
}
