//! `db.autocreate=false` and the file `initialize`.

use crate::deployment::{
    Host, assert_nodes, bootstrap, configure_all, hosts, kill_all, lines, start_all, wait_until,
};
use std::{fs, thread, time::Duration};

const SETTING: &str = "db.autocreate=false";
const FILE: &str = "data/initialize";

fn initialize(host: &Host) {
    fs::write(host.path(FILE), "").expect("writes");
}

fn has_file(host: &Host) -> bool {
    host.path(FILE).exists()
}

/// Asserts that no server serves or has lost its file after ten ticks.
#[track_caller]
fn assert_waiting(all: &[Host], with_file: &[Host]) {
    thread::sleep(Duration::from_secs(1));
    assert!(!all.iter().any(Host::serves) && with_file.iter().all(has_file));
}

#[test]
fn an_empty_ensemble_needs_the_file_on_every_voter_and_only_once() {
    let all = hosts::<3>();
    configure_all(&all, SETTING);
    // Server 3 would write the first configuration.
    all[1..].iter().for_each(initialize);
    all.iter().for_each(Host::start);
    all[0].wait_unready(SETTING);
    all[2].wait_unready("waits for servers [1]");
    assert_waiting(&all, &all[1..]);

    kill_all(&all);
    initialize(&all[0]);
    start_all(&all);
    wait_until("the files to be deleted", || !all.iter().any(has_file));

    kill_all(&all);
    for host in &all {
        fs::remove_dir_all(host.path("data/gamekeeper")).expect("deletes");
        host.start();
    }
    all.iter().for_each(|host| host.wait_unready(SETTING));
}

#[test]
fn a_single_server_needs_the_file_in_either_directory() {
    let [host] = hosts();
    let flags = format!("JVMFLAGS=-Dzookeeper.{SETTING}");
    fs::write(host.path("conf/java.env"), flags).expect("writes");
    for (lines, dir) in [(String::new(), "data"), (host.line(), "wal")] {
        let log_dir = host.path(dir);
        let is_standalone = lines.is_empty();
        let settings = format!(
            "dataLogDir={}\nstandaloneEnabled={is_standalone}",
            log_dir.display()
        );
        host.wipe();
        host.configure(&lines, &settings);
        host.start();
        host.wait_unready(SETTING);
        let file = log_dir.join("initialize");
        fs::write(&file, "").expect("writes");
        host.restart();
        host.create("/data");
        assert!(!file.exists());
        host.restart();
        assert_eq!(host.nodes(), ["data"]);
        host.kill();
    }
}

#[test]
fn the_file_never_overrides_a_forbidden_bootstrap() {
    let all = hosts::<3>();
    configure_all(&all, SETTING);
    let forbidden = "gamekeeper.bootstrap=false";
    all[0].configure(&lines(&all), &format!("{SETTING}\n{forbidden}"));
    all.iter().for_each(initialize);
    all.iter().for_each(Host::start);
    all[0].wait_unready(forbidden);
    all[2].wait_unready("waits for servers [1]");
    assert_waiting(&all, &all);
}

#[test]
fn an_observer_and_a_replaced_disk_need_no_file() {
    let all = hosts::<4>();
    let observer = all[3].line().replace("participant", "observer");
    for host in &all {
        host.configure(&(lines(&all[..3]) + &observer), SETTING);
    }
    all[..3].iter().for_each(initialize);
    start_all(&all);
    all[0].create("/data");
    all[2].kill();
    all[2].wipe();
    start_all(&all[2..3]);
    assert_nodes(&all, &["data"]);
}

#[test]
fn a_restore_needs_no_file() {
    let source = hosts::<1>();
    bootstrap(&source, "");
    let backup = source[0].path("backup").display().to_string();
    assert_eq!(source[0].run("export", &["--to", &backup]).0, Some(0));
    for importing in [1, 3] {
        let all = hosts::<3>();
        configure_all(&all, SETTING);
        for host in &all[..importing] {
            assert_eq!(host.run("import", &["--from", &backup]).0, Some(0));
        }
        start_all(&all);
        assert_nodes(&all, &["data"]);
    }
}

#[test]
fn a_file_beside_data_is_deleted_even_without_a_quorum_or_the_setting() {
    let all = hosts::<3>();
    bootstrap(&all, "");
    kill_all(&all);
    initialize(&all[0]);
    all[0].start();
    wait_until("the file to be deleted", || !has_file(&all[0]));
}

#[test]
fn a_takeover_needs_no_file() {
    let source = hosts::<1>();
    bootstrap(&source, "");
    let all = hosts::<3>();
    configure_all(&all, &format!("{SETTING}\ngamekeeper.takeover=true"));
    for host in &all {
        let data = host.path("data").display().to_string();
        assert_eq!(source[0].run("export", &["--to", &data]).0, Some(0));
    }
    start_all(&all);
    assert_nodes(&all, &["data"]);
}
