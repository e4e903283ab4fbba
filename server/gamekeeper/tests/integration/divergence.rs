//! Servers that hold different trees at one zxid.

use crate::deployment::{
    Host, assert_nodes, bootstrap, hosts, kill_all, start_all, wait_for, wait_until,
};
use crate::operator::get;

const COUNT: &str = "digest_mismatches_count";

/// Rolls back servers 2 and 3, so that they reuse the zxid at which server 1 created `/orphan`.
/// Returns `None` if an additional election has given them another epoch.
fn diverged_ensemble() -> Option<[Host; 3]> {
    let all = hosts::<3>();
    let backups = hosts::<2>();
    bootstrap(&all, "");
    kill_all(&all);
    for (host, backup) in all[1..].iter().zip(&backups) {
        backup.copy_disk_of(host);
    }
    start_all(&all);
    all[0].create("/orphan");
    // The other two servers are a quorum, so server 1 can reply before it has logged the write.
    wait_until("server 1 to log the write", || all[0].stores("/orphan"));
    let last = last_zxid(&all[0])?;
    kill_all(&all);
    for (host, backup) in all[1..].iter().zip(&backups) {
        host.wipe();
        host.copy_disk_of(backup);
    }
    start_all(&all[1..]);
    // These writes fail because the node exists, but they consume zxids.
    loop {
        all[1].create("/data");
        let reused = last_zxid(&all[1]).filter(|zxid| zxid >> 32 == last >> 32)?;
        if reused > last {
            start_all(&all[..1]);
            return Some(all);
        }
    }
}

fn last_zxid(host: &Host) -> Option<u64> {
    let srvr = host.ask("srvr");
    let hex = srvr
        .lines()
        .find_map(|line| line.strip_prefix("Zxid: 0x"))?;
    u64::from_str_radix(hex, 16).ok()
}

#[test]
fn divergence_is_reported_until_the_server_is_wiped() {
    let all = std::iter::repeat_with(diverged_ensemble).flatten().next();
    let all = all.expect("the attempts do not end");
    let reports = |host: &&Host| host.metric(COUNT) > Some(0);
    let learner = wait_for("a mismatch", || all.iter().find(reports));
    learner.wait_log("digest mismatch");
    assert!(get(learner.admin, "/metrics").1.contains(COUNT));
    wait_until("status to fail", || {
        let (code, text) = all[1].run("status", &[]);
        code == Some(1) && text.contains("differs from that of leader")
    });

    // Every server stays ready, and keeps its data.
    all.iter().for_each(Host::wait_ready);
    all[1].create("/data/c");
    assert_nodes(&all[..1], &["data", "orphan"]);
    assert_nodes(&all[1..], &["data"]);

    all[0].kill();
    all[0].wipe();
    start_all(&all[..1]);
    assert_nodes(&all, &["data"]);
    all[1].wait_healthy();
    assert_eq!(all[0].metric(COUNT), Some(0));
}
