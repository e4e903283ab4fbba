//! Corrupt logs in an ensemble, and backups that share their files with a server.

use crate::binary::run;
use crate::deployment::{Host, assert_nodes, bootstrap, hosts, kill_all, start_all, wait_until};
use std::fs;
use std::path::Path;

const NODES: [&str; 5] = ["data", "node-1", "node-2", "node-3", "node-4"];

/// Three stopped servers that have [`NODES`].
fn stopped_ensemble() -> [Host; 3] {
    let all = hosts();
    bootstrap(&all, "");
    for node in &NODES[1..] {
        all[0].create(&format!("/{node}"));
        // This waits until the record is durable everywhere, which the next record then proves.
        all.iter().for_each(|host| drop(host.nodes()));
    }
    kill_all(&all);
    all
}

/// Flips a bit in a record that differs between the servers. A second call undoes that.
fn flip(host: &Host) {
    let text = format!("node-{}", host.id);
    for (path, mut bytes) in host.files() {
        if let Some(at) = bytes
            .windows(text.len())
            .position(|window| window == text.as_bytes())
        {
            bytes[at - 1] ^= 1;
            fs::write(path, bytes).expect("writes");
        }
    }
}

#[test]
fn corrupt_servers_change_nothing_until_there_is_a_leader() {
    let all = stopped_ensemble();
    all.iter().for_each(flip);
    let before = all.each_ref().map(Host::files);
    all.iter().for_each(Host::start);
    for host in &all {
        host.wait_unready("corrupt or unreadable");
        assert!(std::net::TcpStream::connect(host.clients).is_err());
    }
    assert!(all.each_ref().map(Host::files) == before);

    kill_all(&all[1..]);
    all[1..].iter().for_each(flip);
    start_all(&all[1..]);
    all[0].wait_healthy();
    assert_nodes(&all, &NODES);
    wait_until("the corrupt files to be deleted", || {
        let files = fs::read_dir(all[0].path("data/gamekeeper")).expect("lists");
        let mut names = files.map(|file| file.expect("lists").file_name());
        !names.any(|name| name.to_string_lossy().starts_with("corrupt."))
    });
}

#[test]
fn dump_reports_a_corrupt_record() {
    let all = stopped_ensemble();
    let has_record = |bytes: &[u8]| bytes.windows(6).any(|window| window == b"node-1");
    let mut files = all[0].files().into_iter();
    let (segment, _) = files.find(|(_, bytes)| has_record(bytes)).expect("exists");
    let dump = || run(&["dump", &segment.to_string_lossy()]);
    let (code, text) = dump();
    assert!(code == Some(0) && text.contains("/node-1"), "{text}");

    flip(&all[0]);
    let (code, text) = dump();
    assert!(code == Some(2) && text.contains("is corrupt"), "{text}");
    assert!(
        !text.contains("node-1") && text.contains("/node-2"),
        "{text}"
    );
}

#[test]
fn a_recovered_server_keeps_the_records_after_a_corrupt_one() {
    let all = stopped_ensemble();
    flip(&all[1]);
    let mut originals = all[1].files();
    originals.retain(|path, _| !path.ends_with(".own-address"));
    let (code, text) = all[1].run("recover", &["--accept-loss"]);
    assert_eq!(code, Some(0), "{text}");
    all[0].wipe();
    all[2].wipe();
    start_all(&all);
    assert_nodes(&all, &NODES[..2]);
    kill_all(&all);
    let kept = text
        .split(' ')
        .find(|word| word.contains("before-recover."));
    let kept = Path::new(kept.expect("names the directory"));
    for (path, bytes) in originals {
        let link = kept.join(path.file_name().expect("is a file"));
        assert!(
            fs::read(link).is_ok_and(|linked| linked == bytes),
            "{path:?}"
        );
    }
}

#[test]
fn a_backup_of_hard_links_stays_unchanged_and_can_be_imported() {
    let live = hosts::<1>();
    let [backup] = hosts();
    let restored = hosts::<1>();
    bootstrap(&live, "");
    live[0].signal("-TERM");
    live[0].wait_exit();
    let to = backup.path("data/gamekeeper");
    fs::create_dir_all(&to).expect("creates");
    for file in fs::read_dir(live[0].path("data/gamekeeper")).expect("lists") {
        let file = file.expect("lists");
        fs::hard_link(file.path(), to.join(file.file_name())).expect("links");
    }
    let before = backup.files();
    start_all(&live);
    live[0].create("/later");
    assert!(backup.files() == before, "the backup has changed");

    restored[0].configure(&restored[0].line(), "");
    let (code, text) = restored[0].run("import", &["--from", &to.to_string_lossy()]);
    assert_eq!(code, Some(0), "{text}");
    start_all(&restored);
    assert_nodes(&restored, &["data"]);
}
