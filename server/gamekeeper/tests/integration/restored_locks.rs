//! After a restore, no lock has two holders, and fencing tokens do not go back.

use crate::binary::{Site, run};
use crate::data::create;
use crate::operator::connect;
use gamekeeper_core::proto::{Acl, CreateMode};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

/// An epoch that the clock does not reach, so that only a directory can lead an import above it.
const LATE_EPOCH: u64 = 50_000_000;

/// A killed server with one session, which owns `/lock`, and with an export in `backup`.
async fn source() -> Site {
    let site = Site::new("");
    let server = site.start();
    let client = connect(&server).await;
    let mode = CreateMode {
        ephemeral: true,
        sequential: false,
    };
    let created = client.create("/lock", "", mode, Acl::open());
    created.await.expect("creates");
    drop(server);
    export(&site, "backup", &[]);
    site
}

fn path(site: &Site, name: &str) -> PathBuf {
    Path::new(&site.dir()).join(name)
}

fn export(site: &Site, name: &str, options: &[&str]) {
    let to = format!("{}/{name}", site.dir());
    let (code, text) = run(&[&["export", &site.cfg(), "--to", &to], options].concat());
    assert_eq!(code, Some(0), "{text}");
}

/// Returns the output, as an error if the import has failed.
fn import(site: &Site, from: &Path, options: &[&str]) -> Result<String, String> {
    let from = from.display().to_string();
    // The options come first, so that they could swallow the positional argument.
    let (code, text) = run(&[&["import"], options, &[&site.cfg(), "--from", &from]].concat());
    if code == Some(0) { Ok(text) } else { Err(text) }
}

#[tokio::test]
async fn an_import_ends_the_sessions_unless_told_otherwise() {
    let source = source().await;
    for from in ["backup", "data"] {
        for (options, is_kept) in [
            (&[][..], false),
            (&["--end-sessions"], false),
            (&["--end-sessions=true"], false),
            (&["--end-sessions=false"], true),
        ] {
            let site = Site::new("");
            let text = import(&site, &path(&source, from), options).expect("imports");
            assert_eq!(text.contains("and 1 sessions"), is_kept, "{text}");
            assert_eq!(text.contains("anyone can compute"), is_kept, "{text}");
            let server = site.start();
            let lock = connect(&server).await.get("/lock", false).await;
            assert_eq!(lock.is_ok(), is_kept, "{options:?}");
        }
    }
}

#[tokio::test]
async fn the_sessions_of_a_cut_copy_cannot_be_kept() {
    const KEEP: &str = "--end-sessions=false";
    let source = source().await;
    let site = Site::new("");
    for cut in ["--until=2999-01-01T00:00:00Z", "--accept-loss"] {
        export(&source, cut, &[cut]);
        let exported = path(&source, cut).join("version-2");
        let mut files = exported.read_dir().expect("lists").flatten();
        let snapshot =
            files.find(|file| file.file_name().to_string_lossy().starts_with("snapshot"));
        let snapshot = snapshot.expect("has a snapshot").path();
        // ZooKeeper can start from the export too.
        let (_, dump) = run(&["dump", &snapshot.display().to_string()]);
        assert!(
            dump.contains("/zookeeper") && !dump.contains("/lock"),
            "{dump}"
        );
        for (from, options) in [
            (&path(&source, "data"), &[KEEP, cut][..]),
            (&path(&source, cut), &[KEEP]),
            (&snapshot, &[KEEP]),
        ] {
            let error = import(&site, from, options).expect_err(cut);
            assert!(error.contains("without --end-sessions=false"), "{error}");
            assert!(!path(&site, "data/gamekeeper").exists());
        }
    }
}

#[tokio::test]
async fn a_cut_does_not_count_once_zookeeper_has_continued() {
    let source = source().await;
    export(&source, "cut", &["--until", "0x100000001"]);
    take_token(&source).await;
    export(&source, "continued", &[]);
    let marker = |dir| path(&source, dir).join("version-2/gamekeeper-cut");
    fs::copy(marker("cut"), marker("continued")).expect("copies");
    let continued = path(&source, "continued");
    import(&Site::new(""), &continued, &["--end-sessions=false"]).expect("has later writes");
}

/// Starts the server, and returns the zxid of a new write.
async fn take_token(site: &Site) -> u64 {
    let server = site.start();
    let client = connect(&server).await;
    create(&client, "/token").await;
    client.get("/token", false).await.expect("reads").1.czxid.0
}

fn site_with_log_dir() -> Site {
    let site = Site::new("");
    let text = fs::read_to_string(site.cfg()).expect("reads");
    fs::write(site.cfg(), format!("{text}dataLogDir={}/log\n", site.dir())).expect("writes");
    site
}

fn write(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().expect("has a parent")).expect("makes a directory");
    fs::write(path, text).expect("writes");
}

#[tokio::test]
async fn a_second_restore_overtakes_what_was_moved_aside() {
    let source = source().await;
    let backup = path(&source, "backup");
    export(&source, "late", &[]);
    let late = path(&source, "late");
    write(
        &late.join("version-2/acceptedEpoch"),
        &LATE_EPOCH.to_string(),
    );
    // Each case keeps only one trace of the first restore.
    for (kept, aside) in [
        ("data/gamekeeper", "data/before.1"),
        ("log/gamekeeper", "log/any name"),
        ("data/gamekeeper", "data/.before-restore/time/gamekeeper"),
        ("export/version-2", "data/kept/version-2"),
        ("export/version-2", "log/only-the-log"),
        ("data/gamekeeper", "linked"),
    ] {
        let site = site_with_log_dir();
        import(&site, &late, &[]).expect("imports");
        let before = take_token(&site).await;
        assert!(before >> 32 > LATE_EPOCH);
        export(&site, "export", &[]);
        let aside = path(&site, aside);
        fs::create_dir_all(aside.parent().expect("has a parent")).expect("makes a directory");
        fs::rename(path(&site, kept), &aside).expect("moves");
        if aside.ends_with("only-the-log") {
            for name in ["acceptedEpoch", "currentEpoch"] {
                fs::remove_file(aside.join(name)).expect("deletes");
            }
        } else if aside.ends_with("linked") {
            symlink(&aside, path(&site, "data/before")).expect("links");
        }
        for dir in ["data/gamekeeper", "log/gamekeeper"] {
            let _moved = fs::remove_dir_all(path(&site, dir));
        }
        let text = import(&site, &backup, &[]).expect("imports");
        assert!(!text.contains("WARN"), "{text}");
        assert!(take_token(&site).await > before, "{}", aside.display());
    }
}

#[tokio::test]
async fn a_restore_overtakes_the_elections_that_a_zookeeper_has_missed() {
    let source = source().await;
    for name in ["acceptedEpoch", "currentEpoch"] {
        let site = Site::new("");
        let file = path(&site, "data/before/version-2").join(name);
        write(&file, &LATE_EPOCH.to_string());
        import(&site, &path(&source, "backup"), &[]).expect("imports");
        let epoch = take_token(&site).await >> 32;
        assert!(epoch > LATE_EPOCH + 10, "{name}: {epoch}");
    }
}

#[tokio::test]
async fn an_unusable_epoch_only_warns() {
    let source = source().await;
    let site = Site::new("");
    let data = path(&site, "data");
    let unusable = [
        ("corrupt", "epoch.a", "garbage"),
        ("text", "currentEpoch", "garbage"),
        ("exhausted", "acceptedEpoch", "2147483646"),
        ("huge", "acceptedEpoch", "99999999999999999999"),
        (
            "dated",
            "log.20260301093000",
            "some text that is longer than a header",
        ),
    ];
    for (dir, name, text) in unusable {
        write(&data.join(dir).join(name), text);
    }
    write(
        &data.join("exhausted/currentEpoch"),
        &LATE_EPOCH.to_string(),
    );
    symlink(&data, data.join("loop")).expect("links");
    let pipe = Command::new("mkfifo").arg(data.join("epoch.a")).status();
    assert!(pipe.expect("runs").success());
    let text = import(&site, &path(&source, "backup"), &[]).expect("imports");
    for (dir, ..) in unusable {
        assert!(text.contains(&format!("data/{dir}\"")), "{dir}: {text}");
    }
    let epoch = take_token(&site).await >> 32;
    assert!(
        (LATE_EPOCH + 1..LATE_EPOCH + 100).contains(&epoch),
        "{epoch}"
    );
}
