//! Backups that are copies of a data directory, and restores to an earlier point.

use crate::binary::{BINARY, Site, run};
use crate::data::{create, files, has_node, start_all};
use crate::deployment::wait_until;
use crate::operator::{connect, ensemble};
use gamekeeper_core::proto::Stat;
use nix::unistd::Uid;
use std::fs;
use std::process::Command;

/// Imports into a new server, and returns the dump of its snapshot, or else the error.
fn restore(arguments: &[&str]) -> Result<String, String> {
    let site = Site::new("");
    let (code, text) = run(&[&["import", &site.cfg()], arguments].concat());
    if code != Some(0) {
        return Err(text);
    }
    let snapshot = files(&site)
        .into_keys()
        .find(|name| name.starts_with("snap."));
    let snapshot = snapshot.expect("an import writes a snapshot");
    Ok(run(&[
        "dump",
        &format!("{}/data/gamekeeper/{snapshot}", site.dir()),
    ])
    .1)
}

fn count_nodes(dump: &str) -> usize {
    dump.matches(r#""path":"/n"#).count()
}

#[tokio::test]
async fn a_restore_stops_at_any_retained_zxid_or_time() {
    let site = Site::new("snapCount=2\nautopurge.snapRetainCount=3");
    let mut server = site.start();
    let client = connect(&server).await;
    let mut stats: Vec<Stat> = Vec::new();
    let snapshots = || {
        let names = fs::read_dir(format!("{}/data/gamekeeper", site.dir())).expect("lists");
        let names = names.map(|file| file.expect("lists").file_name().display().to_string());
        names.filter(|name| name.starts_with("snap.") && !name.ends_with(".tmp"))
    };
    while snapshots().count() < 2 {
        let path = format!("/n{}", stats.len());
        create(&client, &path).await;
        stats.push(client.get(&path, false).await.expect("reads").1);
    }
    assert_eq!(server.signal("-TERM"), Some(0));
    let from = format!("{}/data", site.dir());
    let before = files(&site);
    let until = |point: &str| restore(&["--from", &from, "--until", point]);
    for index in [0, stats.len() / 2, stats.len() - 1] {
        let Stat { czxid, ctime, .. } = stats[index];
        let dump = until(&czxid.to_string()).expect("restores");
        assert_eq!(count_nodes(&dump), index + 1);
        assert!(!dump.contains("timeout_ms"), "a session is open: {dump}");
        let time = jiff::Timestamp::from_millisecond(ctime).expect("is valid");
        let expected = stats.iter().take_while(|stat| stat.ctime <= ctime).count();
        assert_eq!(
            count_nodes(&until(&time.to_string()).expect("restores")),
            expected
        );
    }
    for (point, expected) in [
        ("0x7000000000000000", "the log ends at"),
        ("2001-01-01T00:00:00Z", "the log begins at"),
    ] {
        let error = until(point).expect_err(point);
        assert!(error.contains(expected), "{error}");
    }
    let to = format!("{}/backup", site.dir());
    let first = stats[0].czxid.to_string();
    let (code, text) = run(&["export", &site.cfg(), "--to", &to, "--until", &first]);
    assert_eq!(code, Some(0), "{text}");
    assert_eq!(count_nodes(&restore(&["--from", &to]).expect("imports")), 1);
    assert!(files(&site) == before, "the files have changed");

    // The log of an imported server does not reach back before the import.
    let new = Site::new("");
    assert_eq!(run(&["import", &new.cfg(), "--from", &from]).0, Some(0));
    let from = format!("{}/data", new.dir());
    let error = restore(&["--from", &from, "--until", &first]).expect_err("is too early");
    assert!(error.contains("oldest usable snapshot"), "{error}");
}

#[tokio::test]
async fn a_copy_of_a_members_directory_starts_a_new_ensemble() {
    let sites = ensemble();
    let mut servers = start_all(&sites);
    create(&connect(&servers[0]).await, "/data").await;
    assert!(has_node(&servers[1], "/data").await);
    let from = format!("{}/data/gamekeeper", sites[1].0.dir());
    // A leader can apply a write before its own log has it.
    let has_write = |file: fs::DirEntry| {
        let bytes = fs::read(file.path()).unwrap_or_default();
        file.file_name().to_string_lossy().starts_with("log.")
            && String::from_utf8_lossy(&bytes).contains("/data")
    };
    wait_until("the write to be logged", || {
        fs::read_dir(&from).expect("lists").flatten().any(has_write)
    });
    servers[1].signal("-KILL");
    let site = Site::new("");
    let (code, text) = run(&["import", &site.cfg(), "--from", &from]);
    assert_eq!(code, Some(0), "{text}");
    assert!(has_node(&site.start(), "/data").await);
}

#[tokio::test]
async fn an_incomplete_or_ambiguous_copy_is_rejected() {
    let logs = crate::binary::temp_dir();
    let logs = logs.path().display().to_string();
    let site = Site::new(&format!("dataLogDir={logs}"));
    create(&connect(&site.start()).await, "/n").await;
    let from = format!("{}/data", site.dir());
    let error = restore(&["--from", &from]).expect_err("has no log");
    assert!(error.contains("--from-logs"), "{error}");
    let complete = ["--from", &from, "--from-logs", &logs];
    assert_eq!(count_nodes(&restore(&complete).expect("imports")), 1);
    assert_eq!(run(&["export", &site.cfg()]).0, Some(0));
    let error = restore(&complete).expect_err("has two histories");
    assert!(error.contains("specify one of them"), "{error}");
    let exported = restore(&["--from", &format!("{from}/version-2")]);
    assert_eq!(count_nodes(&exported.expect("imports")), 1);
}

#[tokio::test]
async fn an_export_needs_no_access_to_the_parents_of_the_working_directory() {
    let site = Site::new("");
    create(&connect(&site.start()).await, "/data").await;
    // The export must work even without search (execute) permission on the parent of its working
    // directory. Root can search any directory, so give the data to another user, to whom the
    // export then switches.
    let chown = if Uid::effective().is_root() {
        "chown -R 65534 data"
    } else {
        "true"
    };
    let script = format!(
        "mkdir work && mv data work && cd work && echo dataDir=data > zoo.cfg && {chown} && chmod 755 . && \
         chmod 0 .. && '{BINARY}' export zoo.cfg; code=$?; chmod 700 '{}'; exit $code",
        site.dir()
    );
    let mut shell = Command::new("sh");
    let output = shell.args(["-c", &script]).current_dir(site.dir()).output();
    let output = output.expect("runs");
    assert!(output.status.success(), "{output:?}");
}

#[tokio::test]
async fn a_time_in_a_corrupt_part_of_the_log_is_rejected() {
    let site = Site::new("");
    let mut server = site.start();
    let client = connect(&server).await;
    for path in ["/n1", "/n-corrupt"] {
        create(&client, path).await;
    }
    let intact = client.get("/n1", false).await.expect("reads").1.czxid;
    let lost = client.get("/n-corrupt", false).await.expect("reads").1;
    let time = jiff::Timestamp::from_millisecond(lost.ctime).expect("is valid");
    // Append more records, because corruption in the last record would look like a torn write.
    for n in 0..20 {
        create(&client, &format!("/later{n}")).await;
    }
    assert_eq!(server.signal("-TERM"), Some(0));
    let from = format!("{}/data/gamekeeper", site.dir());
    let log = files(&site)
        .into_keys()
        .rfind(|name| name.starts_with("log."));
    let log = format!("{from}/{}", log.expect("there is a log"));
    let mut bytes = fs::read(&log).expect("reads");
    let at = bytes.windows(10).position(|window| window == b"/n-corrupt");
    bytes[at.expect("is logged")..][..512].fill(0);
    fs::write(&log, bytes).expect("writes");
    let until = |point: &str| restore(&["--from", &from, "--until", point]);
    let error = until(&time.to_string()).expect_err("lacks a write");
    assert!(error.contains("incomplete or corrupt"), "{error}");
    let dump = until(&intact.to_string()).expect("restores");
    assert_eq!(count_nodes(&dump), 1);
}

#[tokio::test]
async fn the_advised_export_saves_the_log_of_a_lost_data_directory() {
    let site = Site::new("");
    let cfg = site.cfg();
    let text = fs::read_to_string(&cfg).expect("reads");
    fs::write(&cfg, format!("{text}\ndataLogDir={}/log\n", site.dir())).expect("writes");
    let server = site.start();
    create(&connect(&server).await, "/saved").await;
    drop(server);
    for lost in ["data/gamekeeper", "data"] {
        fs::remove_dir_all(format!("{}/{lost}", site.dir())).expect("deletes");
        let (_, text) = run(&[&cfg]);
        assert!(text.contains("--to DIR --accept-loss"), "{text}");
        let to = format!("{}/saved-{lost}", site.dir());
        let (code, text) = run(&["export", &cfg, "--to", &to, "--accept-loss"]);
        assert!(
            code == Some(0) && text.contains("exported 5 nodes"),
            "{text}"
        );
    }
}
