//! `gamekeeper recover`, after the loss of a majority.

use crate::deployment::{
    Host, RECONFIG, assert_nodes, bootstrap, configure_all, hosts, kill_all, lines, start_all,
};

#[track_caller]
fn recover(host: &Host, options: &[&str], expected_code: i32, expected_text: &str) {
    let (code, text) = host.run("recover", options);
    assert!(
        code == Some(expected_code) && text.contains(expected_text),
        "{code:?}: {text}"
    );
}

#[test]
fn recovery_is_rejected_while_a_quorum_is_reachable() {
    const REACHABLE: &str = "a quorum of the ensemble is reachable";
    let all = hosts::<3>();
    bootstrap(&all, "");
    recover(&all[0], &["--accept-loss"], 2, "stop the server first");
    all[0].kill();
    let before = all[0].files();
    recover(&all[0], &["--accept-loss"], 2, REACHABLE);
    // Server 2 alone has no leader, but it would form a quorum with a restarted server 1.
    all[2].kill();
    all[1].wait_unready("no leader");
    recover(&all[0], &["--accept-loss"], 2, REACHABLE);
    assert!(all[0].files() == before, "the files have changed");
}

#[test]
fn recovery_is_rejected_if_the_file_hides_a_running_majority() {
    let all = hosts::<3>();
    let replacements = hosts::<3>();
    bootstrap(&all, "");
    all[0].kill();
    let before = all[0].files();
    configure_all(&all[..1], "standaloneEnabled=false");
    recover(&all[0], &["--accept-loss"], 2, "zoo.cfg has no address");

    // The command listens for `syncLimit`, unless a member connects earlier.
    let wrong = lines(&all[..1]) + &lines(&replacements[1..]);
    all[0].configure(&wrong, "syncLimit=1000");
    recover(&all[0], &["--accept-loss"], 2, "is running and connects");
    for empty in &replacements[1..] {
        empty.configure(&wrong, "");
        empty.start();
        empty.wait_unready("bootstrap needs every voter");
    }
    recover(&all[0], &["--accept-loss"], 2, "is running and connects");
    assert!(all[0].files() == before, "the files have changed");
    all[1].create("/later");

    kill_all(&all);
    all[0].configure(&wrong, "");
    recover(&all[0], &["--accept-loss"], 0, "is retired");
}

#[test]
fn recovery_reports_the_loss_and_changes_nothing_until_it_is_accepted() {
    let all = hosts::<5>();
    bootstrap(&all, "");
    all[0].kill();
    all[1].create("/later");
    kill_all(&all[2..]);
    all[1].wait_unready("gamekeeper recover");
    let before = all[0].files();
    recover(&all[0], &[], 2, "Server 2: has a MORE RECENT log");
    all[1].kill();
    for text in [
        "Server 3: unreachable",
        "is lost, even if it was acknowledged",
        "again with --accept-loss",
    ] {
        recover(&all[0], &[], 1, text);
    }
    assert!(all[0].files() == before, "the files have changed");
}

#[test]
fn empty_servers_join_a_recovered_server_and_an_old_server_stops() {
    const RETIRED: &str = "has replaced this server's ensemble";
    for settings in ["", RECONFIG] {
        let all = hosts::<3>();
        let [survivor, replaced, old] = &all;
        bootstrap(&all, settings);
        survivor.kill();
        old.create("/lost");
        kill_all(&all);
        recover(survivor, &["--accept-loss"], 0, "is retired");
        survivor.start();
        survivor.wait_unready("is the only voter of its ensemble");
        replaced.wipe();
        replaced.start();
        survivor.create("/new");
        assert_nodes(&all[..2], &["data", "new"]);

        old.start();
        assert_eq!(old.wait_exit(), Some(1));
        old.wait_log(RETIRED);
        // The old server remembers that its ensemble is retired, and keeps its data.
        kill_all(&all);
        old.start();
        assert_eq!(old.wait_exit(), Some(1));
        old.wait_log(RETIRED);
        assert!(old.stores("/lost"));
        // The error advises an export before the directory is moved away.
        let (code, text) = old.run("export", &["--allow-outdated"]);
        assert_eq!(code, Some(0), "{text}");

        old.wipe();
        start_all(&all);
        survivor.wait_healthy();
        survivor.kill();
        assert_nodes(&all[1..], &["data", "new"]);
    }
}

#[test]
fn old_servers_stop_although_they_have_no_address_in_common_with_the_recovered_one() {
    let all = hosts::<3>();
    let replacements = hosts::<3>();
    bootstrap(&all, "");
    kill_all(&all);
    let own = all[0].line().replacen("127.0.0.1", "localhost", 1);
    assert_ne!(own, all[0].line());
    let lines = [own, replacements[1].line(), replacements[2].line()];
    all[0].configure(&lines.join("\n"), "");
    recover(&all[0], &["--accept-loss"], 0, "is retired");
    all[0].start();
    all[0].wait_unready("is the only voter of its ensemble");
    for old in &all[1..] {
        old.start();
        assert_eq!(old.wait_exit(), Some(1));
    }
}

#[test]
fn a_shrink_to_one_server_needs_a_recovery() {
    let all = hosts::<3>();
    bootstrap(&all, "");
    kill_all(&all);
    let kept = &all[..1];
    configure_all(kept, "standaloneEnabled=false");
    kept[0].start();
    kept[0].wait_unready("gamekeeper recover");
    kept[0].kill();
    configure_all(&all, "");
    recover(&kept[0], &["--accept-loss"], 0, "is retired");
    configure_all(kept, "standaloneEnabled=false");
    start_all(kept);
    assert_nodes(kept, &["data"]);
}

#[test]
fn recovery_is_rejected_if_a_reachable_server_knows_a_later_membership() {
    let all = hosts::<5>();
    bootstrap(&all[..3], RECONFIG);
    all[0].kill();
    configure_all(&all, RECONFIG);
    all[3..].iter().for_each(Host::start);
    all[3..]
        .iter()
        .for_each(|host| assert_eq!(host.nodes(), ["data"]));
    all[1].reconfig(&format!("{},{}", all[3].line(), all[4].line()), "");
    assert_nodes(&all[1..], &["data"]);
    kill_all(&all[1..3]);
    all[3..]
        .iter()
        .for_each(|host| host.wait_unready("no leader"));
    recover(&all[0], &["--accept-loss"], 2, "has a more recent log");
}

#[test]
fn recovery_is_rejected_if_the_survivor_missed_a_disk_replacement() {
    let all = hosts::<5>();
    bootstrap(&all, "");
    all[0].kill();
    all[1].kill();
    all[1].wipe();
    start_all(&all[1..2]);
    assert_nodes(&all[1..], &["data"]);
    kill_all(&all[3..]);
    for host in &all[1..3] {
        host.wait_unready("no leader");
    }
    recover(&all[0], &["--accept-loss"], 2, "has a more recent log");
}

#[test]
fn recovery_is_rejected_while_a_server_accepts_connections_but_sends_no_status() {
    let all = hosts::<3>();
    bootstrap(&all, "");
    all[1].signal("-STOP");
    all[0].kill();
    all[2].kill();
    recover(
        &all[0],
        &["--accept-loss"],
        2,
        "server 2 accepts connections",
    );
    all[1].kill();
    recover(&all[0], &["--accept-loss"], 0, "is retired");
}

#[test]
fn a_server_that_has_not_joined_its_ensemble_exports_nothing() {
    let all = hosts::<3>();
    configure_all(&all, "");
    all[0].start();
    all[0].wait_log("recovery complete");
    let backup = all[0].path("backup");
    let (code, text) = all[0].run("export", &["--to", &backup.display().to_string()]);
    assert!(
        code == Some(2) && text.contains("contains no transactions"),
        "{text}"
    );
    assert!(!backup.join("version-2").exists());
}

#[test]
fn a_recovered_server_needs_a_quorum_port() {
    const NEEDS_LINE: &str = "needs its own server.N line";
    let all = hosts::<3>();
    bootstrap(&all, "");
    kill_all(&all);
    all[0].configure("", "");
    recover(&all[0], &["--accept-loss"], 2, NEEDS_LINE);
    configure_all(&all[..1], "");
    recover(&all[0], &["--accept-loss"], 2, "standaloneEnabled=false");
    configure_all(&all, "");
    recover(&all[0], &["--accept-loss"], 0, "is retired");
    all[0].configure("", "");
    all[0].start();
    assert_eq!(all[0].wait_exit(), Some(1));
    all[0].wait_log(NEEDS_LINE);
}

#[test]
fn recovery_does_not_discard_the_import_of_another_server() {
    let all = hosts::<3>();
    bootstrap(&all, "");
    kill_all(&all);
    let backup = tempfile::tempdir().expect("makes a directory");
    let path = backup.path().to_str().expect("is UTF-8");
    assert_eq!(all[1].run("export", &["--to", path]).0, Some(0));
    all[1].wipe();
    assert_eq!(all[1].run("import", &["--from", path]).0, Some(0));
    all[1].start();
    all[1].wait_unready("bootstrap needs every voter");
    recover(
        &all[0],
        &["--accept-loss"],
        2,
        "server 2 holds imported data",
    );
}
