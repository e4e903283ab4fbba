//! A backup that is known to be outdated fails, unless the operator consents.

use crate::binary::{run, temp_dir};
use crate::data::{create, start_all};
use crate::deployment::{Host, bootstrap, hosts, kill_all, lines, wait_until};
use crate::operator::{SUPER_DIGEST, connect, ensemble, get_as};
use std::fs;

/// Exports into a new directory. Returns the output, as an error if the export has failed.
fn export(cfg: &str, options: &[&str]) -> Result<String, String> {
    let to = temp_dir();
    let path = to.path().display().to_string();
    let (code, text) = run(&[&["export", cfg, "--to", &path], options].concat());
    let has_backup = to.path().join("version-2").exists();
    assert_eq!(code, Some(if has_backup { 0 } else { 2 }), "{text}");
    if has_backup { Ok(text) } else { Err(text) }
}

fn cfg(host: &Host) -> String {
    host.path("conf/zoo.cfg").display().to_string()
}

fn download(host: &Host) -> (u16, String) {
    let (status, _, body) = get_as("digest super:admin", host.admin, "/commands/snapshot");
    (status, String::from_utf8_lossy(&body).into_owned())
}

/// Retries, because an election may intervene on a slow machine.
fn wait_for_current_backups(host: &Host) {
    wait_until("an export without a warning", || {
        export(&cfg(host), &[]).is_ok_and(|text| !text.contains("may be up to"))
    });
    wait_until("a download", || download(host).0 == 200);
}

#[track_caller]
fn assert_needs_consent(cfg: &str, reason: &str) {
    let error = export(cfg, &[]).expect_err("is outdated");
    assert!(error.contains(reason), "{error}");
    assert!(error.contains("with --allow-outdated"), "{error}");
    for consent in ["--allow-outdated", "--accept-loss"] {
        let text = export(cfg, &[consent]).expect(consent);
        assert!(text.contains("the export may be up to"), "{text}");
    }
}

#[test]
fn a_server_without_a_quorum_gives_no_backup() {
    for (settings, answer) in [
        ("", "not currently serving"),
        ("readonlymode.enabled=true", "Mode: read-only"),
    ] {
        let all = hosts::<3>();
        bootstrap(&all, &format!("{SUPER_DIGEST}\n{settings}"));
        all.iter().for_each(wait_for_current_backups);
        kill_all(&all[1..]);
        wait_until(answer, || all[0].ask("srvr").contains(answer));
        assert_needs_consent(&cfg(&all[0]), "no quorum");
        let (status, text) = download(&all[0]);
        assert!(status == 503 && text.contains("--allow-outdated"), "{text}");
        // A point that the log has passed is complete, but a later one may not be.
        export(&cfg(&all[0]), &["--until", "0x100000001"]).expect("is in the log");
        export(&cfg(&all[0]), &["--until", "2999-01-01T00:00:00Z"]).expect_err("is outdated");

        // A rollback exports servers of which none serves.
        let text = export(&cfg(&all[1]), &[]).expect("no member serves");
        assert!(text.contains("the export may be up to"), "{text}");
    }
}

#[test]
fn an_observer_without_its_sole_voter_gives_no_backup() {
    let all = hosts::<2>();
    let [voter, observer] = &all;
    let lines = lines(&all[..1]) + &observer.line().replace("participant", "observer");
    for host in &all {
        host.configure(&lines, SUPER_DIGEST);
    }
    crate::deployment::start_all(&all);
    all.iter().for_each(wait_for_current_backups);
    voter.kill();
    wait_until("the loss", || !observer.ask("srvr").contains("Mode: "));
    assert_needs_consent(&cfg(observer), "no quorum");
    assert_eq!(download(observer).0, 503);
    export(&cfg(voter), &[]).expect("has every write");
}

#[tokio::test]
async fn a_stopped_server_gives_no_backup_while_its_peers_serve() {
    // These lines have no client ports, so only the peers' quorum ports can be asked.
    let sites = ensemble();
    let mut servers = start_all(&sites);
    let client = connect(&servers[0]).await;
    create(&client, "/old").await;
    servers[0].signal("-TERM");
    servers[1].wait();
    create(&connect(&servers[1]).await, "/recent").await;
    let cfg = sites[0].0.cfg();
    assert_needs_consent(&cfg, "is stopped while server");
    let text = export(&cfg, &["--allow-outdated"]).expect("has consent");
    assert!(text.contains("and 1 sessions"), "{text}");

    fs::remove_file(format!("{}/data/gamekeeper/log-id", sites[0].0.dir())).expect("deletes");
    fs::remove_file(format!("{}/data/gamekeeper/log-id.copy", sites[0].0.dir())).expect("deletes");
    let error = export(&cfg, &["--allow-outdated"]).expect_err("is corrupt");
    assert!(error.contains("--accept-loss"), "{error}");
}

#[test]
fn a_closed_port_does_not_count_as_a_stopped_server() {
    let all = hosts::<3>();
    bootstrap(&all, "");
    // In another container, the command reaches the peers but not its own server.
    let text = all[0].read("conf/zoo.cfg");
    let closed = crate::free_addr::free_addr().to_string();
    let elsewhere = all[0].path("conf/elsewhere.cfg").display().to_string();
    let text = text.replace(&all[0].clients.to_string(), &closed);
    fs::write(&elsewhere, text).expect("writes");
    let text = export(&elsewhere, &[]).expect("cannot be asked");
    assert!(text.contains("the export may be up to"), "{text}");
    all[0].kill();
    all[1].create("/recent");
    assert_needs_consent(&elsewhere, "is stopped while server");
}
