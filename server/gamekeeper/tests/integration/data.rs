//! Data must survive operator mistakes and file corruption.

use crate::binary::{Server, Site, run, temp_dir};
use crate::operator::{MEMBERS, connect, ensemble, get};
use gamekeeper_client::Client;
use gamekeeper_core::proto::{Acl, CreateMode};
use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::net::SocketAddr;
use std::os::unix::fs::{PermissionsExt, chown, lchown, symlink};
use std::process::Command;
use std::time::Duration;

pub async fn create(client: &Client, path: &str) {
    let created = client.create(path, "data", CreateMode::default(), Acl::open());
    created.await.expect("creates");
}

/// For `find -perm`: any permission for the group or for others, in GNU's or in BSD's syntax.
const GROUP_OR_OTHERS: &str = if cfg!(target_os = "linux") {
    "/077"
} else {
    "+077"
};

/// The output of `find`.
fn find(arguments: &[&str]) -> String {
    let output = Command::new("find").args(arguments).output().expect("runs");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("text")
}

pub fn files(site: &Site) -> BTreeMap<String, Vec<u8>> {
    let dir = format!("{}/data/gamekeeper", site.dir());
    let files = fs::read_dir(dir).expect("is there").map(|file| {
        let path = file.expect("is there").path();
        let name = path.file_name().expect("has a name").to_string_lossy();
        (name.into_owned(), fs::read(&path).expect("reads"))
    });
    // Omit the two files that hold the log's id, because every start renews it.
    files
        .filter(|(name, _)| !name.starts_with("log-id") && !name.starts_with("expected-log"))
        .collect()
}

/// A stopped server whose log depends on a snapshot, which contains `/imported`.
async fn imported_site() -> Site {
    let source = Site::new("");
    let running = source.start();
    create(&connect(&running).await, "/imported").await;
    let backup = format!("{}/backup", source.dir());
    assert_eq!(run(&["export", &source.cfg(), "--to", &backup]).0, Some(0));
    let site = Site::new("");
    assert_eq!(run(&["import", &site.cfg(), "--from", &backup]).0, Some(0));
    assert_eq!(site.start().signal("-TERM"), Some(0));
    site
}

#[tokio::test]
async fn a_snapshot_that_a_repair_has_set_aside_is_corrupt_and_not_missing() {
    let site = imported_site().await;
    let dir = format!("{}/data/gamekeeper", site.dir());
    for name in files(&site).keys().filter(|name| name.starts_with("snap.")) {
        fs::rename(format!("{dir}/{name}"), format!("{dir}/corrupt.{name}")).expect("renames");
    }
    // A member would wait for a leader, but this server has the only copy.
    let text = String::from_utf8(site.fail().stderr).expect("text");
    assert!(text.contains("no other voter has the data"), "{text}");
}

#[tokio::test]
async fn a_server_does_not_start_while_files_are_missing() {
    let site = imported_site().await;
    let dir = format!("{}/data/gamekeeper", site.dir());
    let before = files(&site);
    let kinds = ["epoch.", "snap.", "log.", "mark"];
    for subset in 1..1 << kinds.len() {
        let mut missing = before.clone();
        missing.retain(|name, _| {
            let kind = kinds.iter().position(|kind| name.starts_with(kind));
            kind.is_some_and(|bit| subset & (1 << bit) != 0)
        });
        for name in missing.keys() {
            fs::remove_file(format!("{dir}/{name}")).expect("deletes");
        }
        let text = String::from_utf8(site.fail().stderr).expect("text");
        assert!(text.contains("missing"), "{subset}: {text}");
        for (name, bytes) in missing {
            fs::write(format!("{dir}/{name}"), bytes).expect("writes");
        }
        assert!(files(&site) == before, "the files have changed");
    }
    assert!(has_node(&site.start(), "/imported").await);
}

#[tokio::test]
async fn the_log_directory_may_be_an_alias_of_the_data_directory() {
    let site = Site::new("");
    create(&connect(&site.start()).await, "/data").await;
    let alias = format!("{}/alias", site.dir());
    std::os::unix::fs::symlink(format!("{}/data", site.dir()), &alias).expect("links");
    let cfg = fs::read_to_string(site.cfg()).expect("reads");
    fs::write(site.cfg(), format!("{cfg}\ndataLogDir={alias}\n")).expect("writes");
    assert!(has_node(&site.start(), "/data").await);
}

#[tokio::test]
async fn a_log_without_its_id_is_exported_only_if_loss_is_accepted() {
    let site = Site::new("");
    let mut server = site.start();
    create(&connect(&server).await, "/data").await;
    assert_eq!(server.signal("-TERM"), Some(0));
    for name in ["log-id", "log-id.copy"] {
        fs::remove_file(format!("{}/data/gamekeeper/{name}", site.dir())).expect("deletes");
    }
    let cfg = site.cfg();
    let to = format!("{}/saved", site.dir());
    let export = ["export", &cfg, "--to", &to, "--accept-loss"];
    let (code, text) = run(&export[..4]);
    assert!(code == Some(2) && text.contains("--accept-loss"), "{text}");
    let (code, text) = run(&export);
    assert!(code == Some(0) && text.contains("does not match"), "{text}");
}

#[tokio::test]
async fn only_copy_of_corrupt_files_is_left_untouched() {
    let site = Site::new("");
    let cfg = site.cfg();
    let mut server = site.start();
    let client = connect(&server).await;
    for n in 0..50 {
        create(&client, &format!("/n{n}")).await;
    }
    assert_eq!(server.signal("-TERM"), Some(0));
    let files_before = files(&site);
    let (log, bytes) = files_before
        .iter()
        .filter(|(name, _)| name.starts_with("log."))
        .max_by_key(|(_, bytes)| bytes.len())
        .expect("there is a log");
    let mut corrupt = bytes.clone();
    // The rest of the file is zeroes.
    let written = bytes.iter().rposition(|byte| *byte != 0);
    let middle = written.expect("it has records") / 2;
    corrupt[middle..middle + 8].fill(0xff);
    let path = format!("{}/data/gamekeeper/{log}", site.dir());
    fs::write(path, corrupt).expect("writes");
    let corrupt = files(&site);

    for _ in 0..2 {
        let (code, text) = run(&[&cfg]);
        assert_eq!(code, Some(1), "{text}");
        assert!(text.contains("no other voter has the data"), "{text}");
        assert!(files(&site) == corrupt, "the files have changed");
    }
    let to = format!("{}/saved", site.dir());
    let export = ["export", &cfg, "--to", &to, "--accept-loss"];
    let (code, text) = run(&export[..4]);
    assert!(code == Some(2) && text.contains("--accept-loss"), "{text}");
    assert_eq!(run(&export).0, Some(0));
    let new = Site::new("");
    let import = new.cfg();
    assert_eq!(run(&["import", &import, "--from", &to]).0, Some(0));
    let server = new.start();
    let client = connect(&server).await;
    assert!(client.get("/n0", false).await.is_ok());
    assert!(client.get("/n49", false).await.is_err());
}

#[tokio::test]
async fn disk_usage_is_bounded_across_writes_and_restarts() {
    let site = Site::new("snapSizeLimitInKb=2000\nautopurge.snapRetainCount=3");
    let mut counts = Vec::new();
    for _ in 0..4 {
        let mut server = site.start();
        let client = connect(&server).await;
        // The create fails after the first iteration, because the node exists.
        let created = client.create("/n", "", CreateMode::default(), Acl::open());
        let _ = created.await;
        for _ in 0..20 {
            let value = vec![b'x'; 900_000];
            client.set("/n", value, -1).await.expect("writes");
        }
        server.signal("-KILL");
        let files = files(&site);
        counts.push(files.len());
        // The bound allows for three snapshots, the log written after each of them, and one log
        // segment that begins before the oldest.
        let bytes: usize = files.values().map(Vec::len).sum();
        assert!(bytes < 30 << 20, "{bytes} bytes");
    }
    assert!(counts[3] <= counts[1] + 1, "{counts:?}");
}

#[test]
fn other_users_cannot_read_data_logs_and_exports() {
    let dir = temp_dir();
    let [log, audit, backup] =
        ["log", "audit", "backup"].map(|at| format!("{}/{at}", dir.path().display()));
    let lines = format!("dataLogDir={log}\naudit.enable=true\ngamekeeper.auditFile={audit}");
    let site = Site::new(&lines);
    // Create directories and a file that other users can read, as earlier versions did.
    let data = format!("{}/data/gamekeeper", site.dir());
    for dir in [&data, &log] {
        fs::create_dir_all(dir).expect("makes a directory");
    }
    fs::write(format!("{data}/snap.old.tmp"), "").expect("writes");
    let _server = site.start();
    let cfg = site.cfg();
    assert_eq!(run(&["export", &cfg, "--to", &backup]).0, Some(0));
    let log = format!("{log}/gamekeeper");
    let open = find(&[&data, &log, &audit, &backup, "-perm", GROUP_OR_OTHERS]);
    assert_eq!(open, "");
}

#[test]
fn export_to_a_world_writable_directory_stays_private() {
    let site = Site::new("");
    let _server = site.start();
    let cfg = site.cfg();
    let shared = format!("{}/shared", site.dir());
    fs::create_dir(&shared).expect("makes a directory");
    let export = || run(&["export", &cfg, "--to", &shared]);
    fs::set_permissions(&shared, Permissions::from_mode(0o777)).expect("is its owner");
    let (code, text) = export();
    assert!(
        code == Some(2) && text.contains("other users can"),
        "{text}"
    );
    // The export succeeds in a sticky directory like /tmp.
    fs::set_permissions(&shared, Permissions::from_mode(0o1777)).expect("is its owner");
    let (code, text) = export();
    assert_eq!(code, Some(0), "{text}");
    let found = find(&[&shared, "-mindepth", "1", "-maxdepth", "1"]);
    assert_eq!(found.lines().count(), 1, "{found}");
    let open = find(&[&format!("{shared}/version-2"), "-perm", GROUP_OR_OTHERS]);
    assert_eq!(open, "");
}

#[test]
fn a_directory_that_cannot_be_listed_is_not_reported_as_empty() {
    let site = Site::new("");
    let data = format!("{}/data", site.dir());
    fs::create_dir(&data).expect("makes a directory");
    // Make the listing fail with a symbolic link loop, because removing permissions has no effect
    // if the test runs as root.
    symlink("gamekeeper", format!("{data}/gamekeeper")).expect("links");
    let (code, text) = run(&["export", &site.cfg(), "--to", &site.dir()]);
    assert_eq!(code, Some(2));
    assert!(text.contains("cannot list the directory"), "{text}");
}

#[tokio::test]
#[ignore = "needs root; ci/check.sh runs it"]
async fn commands_run_as_root_preserve_data_ownership() {
    let site = Site::new("");
    let [data, backup] = ["data", "backup"].map(|at| format!("{}/{at}", site.dir()));
    fs::create_dir(&data).expect("makes a directory");
    let nobody = 65_534;
    chown(&data, Some(nobody), Some(nobody)).expect("this test must run as root");
    let misowned = || find(&[&data, "!", "-uid", &nobody.to_string()]);
    assert_eq!(site.start().signal("-TERM"), Some(0));
    assert_eq!(misowned(), "");
    let cfg = site.cfg();
    assert_eq!(run(&["export", &cfg, "--to", &backup]).0, Some(0));
    let inside = format!("{data}/exports/first");
    assert_eq!(run(&["export", &cfg, "--to", &inside]).0, Some(0));
    import(&site, &backup);
    assert_eq!(misowned(), "");
    site.start();
}

#[test]
#[ignore = "needs root; ci/check.sh runs it"]
fn commands_run_as_root_follow_no_link_of_another_user() {
    const USER: u32 = 65_534;
    // The directories of the user, the link that the user has planted, and the owner of its target.
    let cases: [(&[&str], &str, u32); 5] = [
        (&["data"], "data/gamekeeper", 0),
        (&["data"], "data/gamekeeper", USER - 1),
        (&["data", "log"], "log/gamekeeper", 0),
        (&["log"], "log/gamekeeper", 0),
        (&[], "data", 0),
    ];
    let source = Site::new("");
    let backup = format!("{}/backup", source.dir());
    assert_eq!(source.start().signal("-TERM"), Some(0));
    assert_eq!(run(&["export", &source.cfg(), "--to", &backup]).0, Some(0));
    for (owned, link, target_owner) in cases {
        let site = Site::new("");
        let path = |name: &str| format!("{}/{name}", site.dir());
        let cfg = site.cfg();
        let text = fs::read_to_string(&cfg).expect("reads");
        fs::write(&cfg, format!("{text}\ndataLogDir={}\n", path("log"))).expect("writes");
        for dir in ["data", "log", "target"] {
            if dir != link {
                fs::create_dir(path(dir)).expect("makes a directory");
            }
        }
        for dir in owned {
            chown(path(dir), Some(USER), Some(USER)).expect("this test must run as root");
        }
        chown(path("target"), Some(target_owner), None).expect("changes the owner");
        symlink(path("target"), path(link)).expect("links");
        lchown(path(link), Some(USER), Some(USER)).expect("changes the owner");
        let state = || find(&[&path("target"), "-printf", "%p %m\n"]);
        let before = state();
        for command in [&["import", &cfg, "--from", &backup][..], &[&cfg]] {
            let (code, text) = run(command);
            assert_eq!(code, Some(2), "{link}: {text}");
            assert_eq!(state(), before, "{link}: {text}");
        }
    }
}

#[tokio::test]
async fn a_member_of_an_ensemble_does_not_start_alone() {
    let sites = ensemble();
    for server in &mut start_all(&sites) {
        server.signal("-TERM");
    }
    let cfg = sites[0].0.cfg();
    let text = fs::read_to_string(&cfg).expect("reads");
    let alone: Vec<&str> = text.lines().filter(|l| !l.starts_with("server.")).collect();
    fs::write(&cfg, alone.join("\n")).expect("writes");
    let (code, text) = run(&[&cfg]);
    assert!(
        code == Some(1) && text.contains("belongs to an ensemble with voters=[0,2,1001]"),
        "{text}"
    );
}

pub fn start_all(sites: &[(Site, SocketAddr)]) -> Vec<Server<'_>> {
    let servers: Vec<Server<'_>> = sites.iter().map(|(site, _)| site.spawn()).collect();
    servers.iter().for_each(Server::wait);
    servers
}

/// Takes a backup and then writes more data, some of it in a later epoch.
async fn run_with_backup(sites: &[(Site, SocketAddr)]) -> String {
    let backup = format!("{}/backup", sites[0].0.dir());
    for part in ["/before", "/after"] {
        let mut servers = start_all(sites);
        let client = connect(&servers[0]).await;
        create(&client, part).await;
        if part == "/before" {
            let cfg = sites[0].0.cfg();
            assert_eq!(run(&["export", &cfg, "--to", &backup]).0, Some(0));
        }
        for n in 0..20 {
            create(&client, &format!("{part}{n}")).await;
        }
        for server in &mut servers {
            server.signal("-TERM");
        }
    }
    backup
}

/// The exit code and output of `gamekeeper status`.
fn status(sites: &[(Site, SocketAddr)]) -> (Option<i32>, String) {
    let dir = sites[0].0.dir();
    let mut text = fs::read_to_string(format!("{dir}/zoo.cfg")).expect("reads");
    for (id, (site, _)) in MEMBERS.into_iter().zip(sites) {
        let line = text
            .lines()
            .find(|line| line.starts_with(&format!("server.{id}=")));
        let line = line.expect("is there").to_string();
        text = text.replace(&line, &format!("{line};{}", site.clients.port()));
    }
    let cfg = format!("{dir}/status.cfg");
    fs::write(&cfg, text).expect("writes");
    run(&["status", &cfg])
}

fn import(site: &Site, backup: &str) {
    let dir = site.dir();
    fs::rename(format!("{dir}/data/gamekeeper"), format!("{dir}/old")).expect("moves");
    let (code, text) = run(&["import", &format!("{dir}/zoo.cfg"), "--from", backup]);
    assert_eq!(code, Some(0), "{text}");
}

pub async fn has_node(server: &Server<'_>, path: &str) -> bool {
    let client = connect(server).await;
    client.sync("/").await.expect("syncs");
    client.get(path, false).await.is_ok()
}

#[tokio::test]
async fn an_import_replaces_the_data_of_all_servers() {
    let sites = ensemble();
    let backup = run_with_backup(&sites).await;
    sites.iter().for_each(|(site, _)| import(site, &backup));
    let mut servers = start_all(&sites);
    create(&connect(&servers[0]).await, "/new").await;
    for server in &servers {
        assert!(has_node(server, "/before").await && has_node(server, "/new").await);
        assert!(!has_node(server, "/after").await);
    }
    // One server returns with its old disk, which holds a different history.
    servers[2].signal("-TERM");
    let dir = sites[2].0.dir();
    fs::remove_dir_all(format!("{dir}/data/gamekeeper")).expect("deletes");
    fs::rename(format!("{dir}/old"), format!("{dir}/data/gamekeeper")).expect("moves");
    let mut back = sites[2].0.spawn();
    // Give the server time to join, which it must not do. On a slow machine this wait may be too
    // short to expose a bug, but it cannot make the test fail.
    std::thread::sleep(Duration::from_secs(1));
    assert_ne!(get(sites[2].1, "/readyz").0, 200, "its data would be lost");
    back.signal("-TERM");
    fs::remove_dir_all(format!("{dir}/data/gamekeeper")).expect("deletes");
    let back = sites[2].0.start();
    assert!(has_node(&back, "/new").await && !has_node(&back, "/after").await);
}

#[tokio::test]
async fn an_import_on_one_server_does_not_roll_back_the_ensemble() {
    let sites = ensemble();
    let backup = run_with_backup(&sites).await;
    import(&sites[2].0, &backup);
    let servers = start_all(&sites);
    for server in &servers {
        assert!(has_node(server, "/after").await);
    }
    while get(sites[2].1, "/readyz").0 != 200 {}
}

#[test]
fn a_server_with_a_new_disk_votes_again() {
    let sites = ensemble();
    let mut servers = start_all(&sites);
    servers[2].signal("-TERM");
    let (code, text) = status(&sites);
    assert!(
        code == Some(1) && text.contains("Connection refused"),
        "{text}"
    );
    let data = format!("{}/data", sites[2].0.dir());
    fs::remove_dir_all(format!("{data}/gamekeeper")).expect("deletes");
    let _back = sites[2].0.start();
    while get(sites[2].1, "/readyz").0 != 200 {}
    crate::deployment::wait_until("a healthy status", || {
        let (code, text) = status(&sites);
        code == Some(0) && text.contains(": leader, 0x")
    });
}

#[tokio::test]
async fn the_last_server_may_import_after_the_others_have_started() {
    let sites = ensemble();
    let backup = run_with_backup(&sites).await;
    sites[..2]
        .iter()
        .for_each(|(site, _)| import(site, &backup));
    let [_imported, _too, mut forgotten] = [0, 1, 2].map(|n| sites[n].0.spawn());
    // Give the imported servers time to find the server with the old data. On a slow machine this
    // wait may be too short to expose a bug, but it cannot make the test fail.
    std::thread::sleep(Duration::from_millis(500));
    assert!(
        sites.iter().all(|(_, http)| get(*http, "/readyz").0 != 200),
        "the ensemble serves the old data"
    );
    forgotten.signal("-TERM");
    import(&sites[2].0, &backup);
    let server = sites[2].0.start();
    assert!(has_node(&server, "/before").await && !has_node(&server, "/after").await);
}
