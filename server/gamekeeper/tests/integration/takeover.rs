//! The takeover, on files that `gamekeeper export` writes in Apache ZooKeeper's format. The tests
//! with ZooKeeper itself are in `ci/e2e/test_takeover.py`.

use crate::binary::{Server, Site, run};
use crate::data::create;
use crate::free_addr::free_addr;
use crate::operator::connect;
use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};

const TAKEOVER: &str = "gamekeeper.takeover=true\nsyncLimit=20";
const FENCE: &str = "version-2/log.7fffffffffffffff";

/// Creates a site with two exports, `old` and `new`. Only `new` contains the node `/new`.
async fn source() -> Site {
    let site = Site::new("");
    let server = site.start();
    let client = connect(&server).await;
    for name in ["old", "new"] {
        create(&client, &format!("/{name}")).await;
        let to = format!("{}/{name}", site.dir());
        assert_eq!(run(&["export", &site.cfg(), "--to", &to]).0, Some(0));
    }
    drop(server);
    site
}

fn data(site: &Site, name: &str) -> PathBuf {
    Path::new(&site.dir()).join("data").join(name)
}

fn names(dir: &Path) -> Vec<String> {
    let files = dir.read_dir().expect("is there");
    let mut names: Vec<_> = files
        .map(|file| file.expect("is there").file_name())
        .map(|name| name.display().to_string())
        .collect();
    names.sort();
    names
}

/// Copies an export into the site's `version-2`.
fn install(source: &Site, export: &str, site: &Site) {
    let from = Path::new(&source.dir()).join(export).join("version-2");
    let to = data(site, "version-2");
    fs::create_dir_all(&to).expect("makes a directory");
    for name in names(&from) {
        fs::copy(from.join(&name), to.join(&name)).expect("copies");
    }
}

fn apache_log(site: &Site) -> PathBuf {
    let dir = data(site, "version-2");
    let names = names(&dir);
    let log = names.iter().find(|name| name.starts_with("log."));
    dir.join(log.expect("there is a log"))
}

fn ensemble(lines: &str) -> [Site; 3] {
    let line = |id| format!("server.{id}={}:{}\n", free_addr(), free_addr().port());
    let servers = [1, 2, 3].map(line).concat();
    [1, 2, 3].map(|id| Site::member(id, &format!("{servers}{lines}")))
}

fn add_line(site: &Site, line: &str) {
    let text = fs::read_to_string(site.cfg()).expect("reads");
    fs::write(site.cfg(), format!("{text}{line}\n")).expect("writes");
}

/// Runs a server until it waits for its peers.
fn run_alone(site: &Site) {
    let mut server = site.spawn();
    while server.ask("ruok") != "imok" {}
    assert_eq!(server.signal("-TERM"), Some(0));
}

fn must_fail(arguments: &[&str], expected: &str) {
    let (code, text) = run(arguments);
    assert!(code == Some(2) && text.contains(expected), "{text}");
}

async fn has_node(server: &Server<'_>, path: &str) -> bool {
    server.wait();
    let client = connect(server).await;
    client.sync("/").await.expect("syncs");
    client.get(path, false).await.is_ok()
}

/// Gives server 1 the most recent data. Server 2 has only an old snapshot. Server 3 has old data
/// but a high accepted epoch, so its import gets the highest zxid, as a much later import would.
async fn install_with_a_lagging_server(sites: &[Site; 3]) {
    let source = source().await;
    install(&source, "new", &sites[0]);
    install(&source, "old", &sites[1]);
    fs::remove_file(apache_log(&sites[1])).expect("deletes");
    install(&source, "old", &sites[2]);
    fs::write(data(&sites[2], "version-2/acceptedEpoch"), "900000000").expect("writes");
}

#[tokio::test]
async fn the_most_recent_data_is_taken_over_once() {
    let sites = ensemble(TAKEOVER);
    install_with_a_lagging_server(&sites).await;
    let mut servers = sites.each_ref().map(Site::spawn);
    for server in &servers {
        assert!(has_node(server, "/new").await);
        assert!(data(server.site, FENCE).exists());
    }
    must_fail(&["undo-takeover", &sites[0].cfg()], "stop it first");
    for server in &mut servers {
        server.signal("-KILL");
        must_fail(&["undo-takeover", &server.site.cfg()], "joined an epoch");
    }
    // After Gamekeeper's directories are deleted, the servers must neither import ZooKeeper's
    // outdated files again nor bootstrap an empty tree.
    for site in &sites {
        fs::remove_dir_all(data(site, "gamekeeper")).expect("deletes");
    }
    let mut servers = sites.each_ref().map(Site::spawn);
    servers[0].logs("servers [1,2,3] have none");
    servers[0].signal("-KILL");
    must_fail(&["undo-takeover", &sites[0].cfg()], "may have joined");
}

#[tokio::test]
async fn a_server_without_files_delays_the_takeover_but_rejoins_later() {
    let source = source().await;
    let sites = ensemble(TAKEOVER);
    install(&source, "new", &sites[0]);
    install(&source, "new", &sites[1]);
    let [mut first, _second, third] = sites.each_ref().map(Site::spawn);
    first.logs("servers [3] have taken over no files");
    drop(third);
    install(&source, "old", &sites[2]);
    assert!(has_node(&sites[2].spawn(), "/new").await);
    first.wait();
    for dir in ["gamekeeper", "version-2"] {
        fs::remove_dir_all(data(&sites[2], dir)).expect("deletes");
    }
    assert!(has_node(&sites[2].spawn(), "/new").await);
}

#[tokio::test]
async fn the_most_recent_data_wins_after_manual_imports() {
    let sites = ensemble("syncLimit=20");
    install_with_a_lagging_server(&sites).await;
    fs::remove_dir_all(data(&sites[1], "version-2")).expect("deletes");
    for site in [&sites[0], &sites[2]] {
        assert_eq!(run(&["import", &site.cfg()]).0, Some(0));
    }
    for server in &sites.each_ref().map(Site::spawn) {
        assert!(has_node(server, "/new").await);
    }
}

#[tokio::test]
async fn undo_restores_both_directories() {
    let [site, ..] = ensemble(TAKEOVER);
    install(&source().await, "new", &site);
    let log = apache_log(&site);
    let logs = data(&site, "logs/version-2");
    fs::create_dir_all(&logs).expect("makes a directory");
    fs::rename(&log, logs.join(log.file_name().expect("has a name"))).expect("moves");
    let dirs = ["", "version-2", "logs", "logs/version-2"];
    let list = || dirs.map(|dir| names(&data(&site, dir)));
    let before = list();
    // zoo.cfg lacks `dataLogDir`, so the server finds no log. It must import nothing, so that the
    // operator can still correct zoo.cfg.
    run_alone(&site);
    assert!(!data(&site, "gamekeeper/origin").exists());
    must_fail(&["undo-takeover", &site.cfg()], "no transaction log here");
    add_line(&site, &format!("dataLogDir={}/data/logs", site.dir()));
    let (_, text) = run(&["check", &site.cfg()]);
    assert!(text.contains("nodes can be taken over"), "{text}");
    run_alone(&site);
    assert!(data(&site, "gamekeeper/origin").exists());
    assert!(data(&site, "logs").join(FENCE).exists());
    for _ in 0..2 {
        assert_eq!(run(&["undo-takeover", &site.cfg()]).0, Some(0));
        assert_eq!(list(), before);
    }
}

#[tokio::test]
async fn a_crash_before_the_epoch_files_are_created_does_not_prevent_the_takeover() {
    let [site, ..] = ensemble(TAKEOVER);
    install(&source().await, "new", &site);
    let log = apache_log(&site);
    let aside = data(&site, "aside");
    fs::rename(&log, &aside).expect("moves");
    let mut server = site.spawn();
    while !data(&site, "gamekeeper/epoch.b").exists() {
        server.ask("ruok");
    }
    server.signal("-KILL");
    for name in ["gamekeeper/epoch.a", "gamekeeper/epoch.b"] {
        fs::remove_file(data(&site, name)).expect("removes");
    }
    fs::rename(&aside, &log).expect("moves");
    run_alone(&site);
    assert!(data(&site, "gamekeeper/origin").exists());
}

#[tokio::test]
async fn corrupt_epoch_files_prevent_the_takeover_even_without_a_log() {
    let [site, ..] = ensemble(TAKEOVER);
    install(&source().await, "old", &site);
    let own = data(&site, "gamekeeper");
    fs::create_dir(&own).expect("makes a directory");
    for name in ["epoch.a", "epoch.b"] {
        fs::write(own.join(name), "corrupt").expect("writes");
    }
    must_fail(&["undo-takeover", &site.cfg()], "joined an epoch");
    must_fail(&[&site.cfg()], "already has data");
    assert_eq!(names(&own), ["epoch.a", "epoch.b"]);
}

#[tokio::test]
async fn nothing_changes_while_zookeeper_may_be_running() {
    let election = free_addr();
    let lines = format!(
        "server.1={}:{}\nserver.2=127.0.0.1:1:2\n{TAKEOVER}\nsyncLimit=1",
        free_addr(),
        election.port()
    );
    let site = Site::member(1, &lines);
    install(&source().await, "new", &site);
    for addr in [site.clients, election] {
        let _zookeeper = TcpListener::bind(addr).expect("is free");
        must_fail(&[&site.cfg()], &format!("{addr} is in use"));
    }
    let _zookeeper = File::options().append(true).open(apache_log(&site));
    let expected = format!("process {} writes", std::process::id());
    must_fail(&[&site.cfg()], &expected);
    assert!(!data(&site, FENCE).exists() && !data(&site, "gamekeeper").exists());
}

#[tokio::test]
async fn an_import_is_repeated_if_zookeeper_wrote_afterwards() {
    let source = source().await;
    let [site, ..] = ensemble(TAKEOVER);
    install(&source, "old", &site);
    let origin = || {
        run_alone(&site);
        fs::read_to_string(data(&site, "gamekeeper/origin")).expect("reads")
    };
    let old = origin();
    install(&source, "new", &site);
    add_line(&site, "gamekeeper.takeover=false");
    must_fail(&[&site.cfg()], "the takeover is unfinished");
    add_line(&site, TAKEOVER);
    assert_ne!(origin(), old);
}

#[tokio::test]
async fn a_second_takeover_does_not_serve_the_data_of_the_first() {
    let source = source().await;
    let site = Site::new(TAKEOVER);
    install(&source, "old", &site);
    for _ in 0..2 {
        assert!(has_node(&site.spawn(), "/old").await);
    }
    fs::remove_dir_all(data(&site, "version-2")).expect("deletes");
    assert!(has_node(&site.spawn(), "/old").await);
    install(&source, "new", &site);
    must_fail(
        &[&site.cfg()],
        "may have run since. Each may have the last copy",
    );
    must_fail(&["import", &site.cfg()], "That may be the last copy");
    fs::remove_dir_all(data(&site, "gamekeeper")).expect("deletes");
    assert!(has_node(&site.spawn(), "/new").await);
}

#[tokio::test]
async fn a_configuration_that_cannot_take_over_is_rejected_before_the_fence() {
    let source = source().await;
    let [forbidden, ..] = ensemble(&format!("{TAKEOVER}\ngamekeeper.bootstrap=false"));
    let [growing, ..] = ensemble(&format!("{TAKEOVER}\nreconfigEnabled=true"));
    let next = "server.1=a:1:2:participant\nserver.4=d:1:2:participant\nversion=100000005\n";
    fs::write(format!("{}.dynamic.next", growing.cfg()), next).expect("writes");
    for (site, expected) in [
        (forbidden, "remove gamekeeper.bootstrap"),
        (growing, "adds voters"),
        (Site::member(1, TAKEOVER), "ran in an ensemble"),
    ] {
        install(&source, "new", &site);
        must_fail(&["check", &site.cfg()], expected);
        must_fail(&[&site.cfg()], expected);
        assert!(!data(&site, FENCE).exists());
    }
}

#[tokio::test]
async fn undo_with_the_majority_undone_flag_keeps_all_files() {
    let site = Site::new(TAKEOVER);
    install(&source().await, "new", &site);
    let before = names(&data(&site, "version-2"));
    assert!(has_node(&site.spawn(), "/new").await);
    let own = names(&data(&site, "gamekeeper"));
    must_fail(&["undo-takeover", &site.cfg()], "--majority-undone");
    for _ in 0..2 {
        let (code, text) = run(&["undo-takeover", &site.cfg(), "--majority-undone"]);
        assert_eq!(code, Some(0), "{text}");
        assert_eq!(names(&data(&site, "version-2")), before);
        assert_eq!(names(&data(&site, "gamekeeper.undone.1")), own);
    }
    assert!(has_node(&site.spawn(), "/new").await);
    fs::remove_dir_all(data(&site, "version-2")).expect("deletes");
    must_fail(&["undo-takeover", &site.cfg()], "has joined an epoch");
}

#[tokio::test]
async fn export_and_import_reject_imported_data_that_never_joined_an_ensemble() {
    let [site, ..] = ensemble(TAKEOVER);
    let other = Site::new("");
    install(&source().await, "new", &site);
    run_alone(&site);
    let cfg = site.cfg();
    let to = format!("{}/back", site.dir());
    let from = data(&site, "gamekeeper").display().to_string();
    must_fail(&["export", &cfg, "--to", &to], "never joined");
    must_fail(&["import", &other.cfg(), "--from", &from], "never joined");
    let (code, text) = run(&["export", &cfg, "--to", &to, "--accept-loss"]);
    assert_eq!(code, Some(0), "{text}");
}

#[tokio::test]
async fn a_manual_import_is_kept_unless_zookeeper_wrote_afterwards() {
    let source = source().await;
    let from = format!("{}/old", source.dir());
    let [kept, outdated] = ["new", "old"].map(|export| {
        let site = Site::new(TAKEOVER);
        install(&source, export, &site);
        assert_eq!(run(&["import", &site.cfg(), "--from", &from]).0, Some(0));
        site
    });
    must_fail(&[&kept.cfg()], "this manual import may lack writes");
    fs::remove_dir_all(data(&kept, "gamekeeper")).expect("deletes");
    let accepted = run(&["import", &kept.cfg(), "--from", &from, "--accept-loss"]);
    assert_eq!(accepted.0, Some(0));
    assert!(!has_node(&kept.spawn(), "/new").await);
    assert!(data(&kept, FENCE).exists());
    install(&source, "new", &outdated);
    must_fail(&[&outdated.cfg()], "changed since this manual import");
    must_fail(&[&outdated.cfg()], "is the last copy of that data");
    fs::remove_dir_all(data(&outdated, "gamekeeper")).expect("deletes");
    assert!(has_node(&outdated.spawn(), "/new").await);
}

#[tokio::test]
async fn a_failed_import_is_discarded_once_the_logs_are_moved_away() {
    let [site, ..] = ensemble(TAKEOVER);
    install(&source().await, "new", &site);
    // Make the import fail: a directory is in the place of the file `origin` that it writes.
    let obstacle = data(&site, "gamekeeper/origin");
    fs::create_dir_all(&obstacle).expect("makes a directory");
    must_fail(&[&site.cfg()], "The import failed");
    fs::remove_dir(obstacle).expect("deletes");
    fs::remove_file(apache_log(&site)).expect("deletes");
    site.spawn().logs("found no transaction log");
    let (_, text) = run(&["export", &site.cfg(), "--to", &site.dir()]);
    assert!(text.contains("contains no data"), "{text}");
}

#[tokio::test]
async fn the_fence_in_the_log_directory_outlives_the_data_directory() {
    let site = Site::new(TAKEOVER);
    install(&source().await, "new", &site);
    let log = apache_log(&site);
    let logs = data(&site, "logs/version-2");
    fs::create_dir_all(&logs).expect("makes a directory");
    fs::rename(&log, logs.join(log.file_name().expect("has a name"))).expect("moves");
    add_line(&site, &format!("dataLogDir={}/data/logs", site.dir()));
    assert!(has_node(&site.spawn(), "/new").await);
    for dir in ["gamekeeper", "version-2", "logs/gamekeeper"] {
        fs::remove_dir_all(data(&site, dir)).expect("deletes");
    }
    must_fail(&["undo-takeover", &site.cfg()], "may have joined");
    must_fail(&["check", &site.cfg()], MISSING);
}

#[tokio::test]
async fn a_voter_that_ran_without_its_log_cannot_undo_after_losing_its_data() {
    let [site, ..] = ensemble(TAKEOVER);
    install(&source().await, "new", &site);
    let log = apache_log(&site);
    let aside = data(&site, "aside");
    fs::rename(&log, &aside).expect("moves");
    run_alone(&site);
    fs::remove_dir_all(data(&site, "gamekeeper")).expect("deletes");
    // Imitate an operator who moves `log.*` back. That pattern also matches the fence file that the
    // failed import left behind.
    fs::rename(&aside, &log).expect("moves");
    fs::write(data(&site, FENCE), "fenced\n").expect("writes");
    must_fail(&["undo-takeover", &site.cfg()], "may have joined");
}

#[tokio::test]
async fn a_sole_voter_does_not_take_over_an_outdated_log() {
    let source = source().await;
    let quorum = free_addr();
    let line = format!("server.1={quorum}:{}", free_addr().port());
    let site = Site::member(1, &format!("{line}\nstandaloneEnabled=false\n{TAKEOVER}"));
    install(&source, "new", &site);
    // Rename the exported snapshot so that it looks like one received from a leader. Unlike an
    // exported snapshot, a received one is named after its last transaction.
    let [exported, received] =
        [2, 3].map(|counter| data(&site, &format!("version-2/snapshot.10000000{counter}")));
    fs::rename(exported, received).expect("renames");
    let header = fs::read(apache_log(&site)).expect("reads")[..16].to_vec();
    fs::remove_file(apache_log(&site)).expect("deletes");
    fs::write(data(&site, "version-2/log.1"), header).expect("writes");
    must_fail(&["check", &site.cfg()], "the log ends before the snapshot");
}

#[tokio::test]
async fn a_voter_whose_epoch_files_were_lost_cannot_undo() {
    let source = source().await;
    let [grafted, repaired, _] = ensemble(TAKEOVER);
    for site in [&grafted, &repaired] {
        install(&source, "new", site);
        // Kill the server. After a clean stop, it would reject the files that this test changes
        // below, instead of repairing them.
        let mut server = site.spawn();
        server.logs("role changed");
        server.signal("-KILL");
    }
    fs::remove_file(data(&grafted, "version-2/currentEpoch")).expect("deletes");
    must_fail(
        &["undo-takeover", &grafted.cfg()],
        "currentEpoch is missing",
    );
    for name in ["gamekeeper/epoch.a", "gamekeeper/epoch.b"] {
        let file = data(&repaired, name);
        fs::write(&file, vec![0; fs::read(&file).expect("reads").len()]).expect("writes");
    }
    repaired.spawn().logs("role changed");
    must_fail(&["undo-takeover", &repaired.cfg()], "joined an epoch");
}

#[tokio::test]
async fn the_undo_does_not_return_a_corrupt_log_to_zookeeper() {
    let [site, ..] = ensemble(TAKEOVER);
    install(&source().await, "new", &site);
    fs::write(apache_log(&site), [7; 100]).expect("writes");
    let cfg = site.cfg();
    must_fail(&[&cfg], "The takeover is unfinished");
    must_fail(&["undo-takeover", &cfg], "are corrupt");
    must_fail(&["undo-takeover", &cfg, "--majority-undone"], "are corrupt");
    assert!(data(&site, FENCE).exists());
    assert_eq!(run(&["undo-takeover", &cfg, "--accept-loss"]).0, Some(0));
}

#[tokio::test]
async fn an_import_warns_if_it_predates_the_takeover() {
    let site = Site::new(TAKEOVER);
    install(&source().await, "new", &site);
    assert!(has_node(&site.spawn(), "/new").await);
    fs::remove_dir_all(data(&site, "gamekeeper")).expect("deletes");
    let (code, text) = run(&["import", &site.cfg(), "--allow-outdated"]);
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("predates the takeover"), "{text}");
}

#[tokio::test]
async fn the_import_of_a_source_that_was_taken_over_needs_consent() {
    let source = source().await;
    let site = Site::new(TAKEOVER);
    install(&source, "new", &site);
    let apache = data(&site, "version-2");
    let snapshot = names(&apache).pop().expect("there is a snapshot");
    let snapshot = apache.join(snapshot);
    let mut server = site.spawn();
    server.logs("replace any script that backs it up or deletes it");
    server.wait();
    drop(server);
    let is_rejected = |from: &Path, logs: &Path| {
        let [from, logs] = [from, logs].map(|path| path.display().to_string());
        let new = Site::new("");
        let cfg = new.cfg();
        let import = ["import", &cfg, "--from", &from, "--from-logs", &logs];
        let (code, text) = run(&import);
        if code == Some(0) {
            return false;
        }
        assert!(text.contains("with --allow-outdated"), "{text}");
        assert!(!data(&new, "gamekeeper").exists());
        let (_, text) = run(&[&import[..], &["--allow-outdated", "--end-sessions=false"]].concat());
        assert!(text.contains("and 1 sessions"), "{text}");
        true
    };
    let own = data(&site, "gamekeeper");
    assert!(!is_rejected(&own, &own));
    fs::remove_dir_all(own).expect("deletes");
    for from in [&data(&site, ""), &apache, &snapshot] {
        assert!(is_rejected(from, from), "{}", from.display());
    }
    // A `dataLogDir`, or a copy of only `log.*`, has the fence without the marker file.
    fs::remove_file(apache.join("gamekeeper-takeover-finished")).expect("deletes");
    assert!(is_rejected(&Path::new(&source.dir()).join("new"), &apache));
    fs::write(data(&site, FENCE), "fenced\n").expect("writes");
    assert!(!is_rejected(&apache, &apache));
}

#[tokio::test]
async fn a_takeover_keeps_the_sessions() {
    let site = Site::new(TAKEOVER);
    install(&source().await, "new", &site);
    site.spawn().logs("nodes and 1 sessions");
}

#[tokio::test]
async fn consent_to_a_fenced_source_accepts_no_corruption() {
    let site = Site::new(TAKEOVER);
    install(&source().await, "new", &site);
    assert_eq!(site.start().signal("-TERM"), Some(0));
    let log = apache_log(&site);
    let mut bytes = fs::read(&log).expect("reads");
    // This byte belongs to the first record's checksum.
    bytes[23] ^= 1;
    fs::write(log, bytes).expect("writes");
    let new = Site::new("");
    let cfg = new.cfg();
    let from = data(&site, "version-2").display().to_string();
    let import = |consent| ["import", &cfg, "--from", &from, consent];
    must_fail(&import("--allow-outdated"), "corrupt");
    assert_eq!(run(&import("--accept-loss")).0, Some(0));
}

#[tokio::test]
async fn only_changed_log_content_repeats_the_import() {
    let [site, ..] = ensemble(TAKEOVER);
    install(&source().await, "new", &site);
    let log = apache_log(&site);
    let mut bytes = fs::read(&log).expect("reads");
    run_alone(&site);
    let is_due = |bytes: &[u8]| {
        fs::write(&log, bytes).expect("writes");
        run(&["check", &site.cfg()]).1.contains("can be taken over")
    };
    assert!(!is_due(&bytes));
    // This byte belongs to the database id in the header, which the import ignores.
    bytes[15] ^= 1;
    assert!(is_due(&bytes));
}

fn remove_takeover_setting(site: &Site) {
    let text = fs::read_to_string(site.cfg()).expect("reads");
    fs::write(site.cfg(), text.replace("gamekeeper.takeover=true", "")).expect("writes");
}

const MISSING: &str = "the takeover has finished, but its data is missing";

#[tokio::test]
async fn a_sole_voter_stops_if_only_the_fence_was_moved_and_warns_if_only_the_fence_was_deleted() {
    let site = Site::new(TAKEOVER);
    install(&source().await, "new", &site);
    assert_eq!(site.start().signal("-TERM"), Some(0));
    let elsewhere = Path::new(&site.dir()).join("elsewhere");
    fs::rename(data(&site, "gamekeeper"), &elsewhere).expect("moves");
    must_fail(&[&site.cfg()], MISSING);
    remove_takeover_setting(&site);
    must_fail(&[&site.cfg()], MISSING);

    fs::rename(&elsewhere, data(&site, "gamekeeper")).expect("moves");
    fs::remove_dir_all(data(&site, "version-2")).expect("deletes");
    let mut server = site.spawn();
    server.logs("Deleting version-2 resets nothing");
    assert!(has_node(&server, "/new").await);
}

#[tokio::test]
async fn voters_that_have_only_the_fence_create_no_empty_ensemble() {
    let sites = ensemble(TAKEOVER);
    install_with_a_lagging_server(&sites).await;
    let servers = sites.each_ref().map(Site::spawn);
    servers.iter().for_each(Server::wait);
    drop(servers);
    for site in &sites {
        fs::remove_dir_all(data(site, "gamekeeper")).expect("deletes");
        run_alone(site);
        remove_takeover_setting(site);
    }
    let mut servers = sites.each_ref().map(Site::spawn);
    servers[2].logs(MISSING);
    servers[2].logs("servers [1,2,3] have none");
}

#[tokio::test]
async fn a_backup_is_after_the_takeover_even_if_zookeeper_had_a_large_epoch() {
    let site = Site::new(TAKEOVER);
    install(&source().await, "new", &site);
    fs::write(data(&site, "version-2/currentEpoch"), "3600000").expect("writes");
    let backup = format!("{}/backup", site.dir());
    let server = site.start();
    create(&connect(&server).await, "/after").await;
    assert_eq!(run(&["export", &site.cfg(), "--to", &backup]).0, Some(0));
    drop(server);
    fs::remove_dir_all(data(&site, "gamekeeper")).expect("deletes");
    let (code, text) = run(&["import", &site.cfg(), "--from", &backup]);
    assert!(code == Some(0) && !text.contains("predates"), "{text}");
    assert!(has_node(&site.spawn(), "/after").await);
}
