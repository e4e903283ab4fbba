//! Bootstrap, and the identity of ensembles and replicas: disks that are empty, copied, outdated or
//! from another ensemble.

use crate::deployment::{
    Host, RECONFIG, assert_nodes, bootstrap, configure_all, hosts, kill_all, lines, start_all,
    wait_until,
};
use std::io::ErrorKind;
use std::net::{TcpListener, TcpStream};

const CLAIMED: &str = "another ensemble lists it as a member";
const OTHER_ENSEMBLE: &str = "hold the data of another ensemble";

#[test]
fn bootstrap_needs_every_voter_with_the_same_list() {
    let all = hosts::<4>();
    let three = &all[..3];
    configure_all(three, "");
    three[..2].iter().for_each(Host::start);
    three[0].wait_unready("waits for servers [3]:");
    three[2].configure(&lines(&all), "");
    three[2].start();
    three[0].wait_unready("servers [3] list other ids or roles");
    assert!(!three.iter().any(Host::serves));
    three[2].configure(&lines(three), "");
    three[2].restart();
    three.iter().for_each(Host::wait_ready);
}

#[test]
fn a_server_that_may_not_bootstrap_only_joins() {
    const SETTING: &str = "gamekeeper.bootstrap=false";
    let all = hosts::<3>();
    configure_all(&all, SETTING);
    all.iter().for_each(Host::start);
    all.iter().for_each(|host| host.wait_unready(SETTING));
    kill_all(&all);
    bootstrap(&all, "");
    all[2].kill();
    all[2].wipe();
    all[2].configure(&lines(&all), SETTING);
    start_all(&all[2..]);
    assert_nodes(&all, &["data"]);
}

/// Grows an ensemble from one server to three with `reconfig`. Then server 1 is stopped and loses
/// its disk.
fn grown_ensemble_without_its_first_disk() -> [Host; 3] {
    let all = hosts::<3>();
    bootstrap(&all[..1], RECONFIG);
    for new in &all[1..] {
        new.configure(&format!("{}\n{}", all[0].line(), new.line()), RECONFIG);
        new.start();
        wait_until("the new server to catch up", || new.serves());
        all[0].reconfig(&new.line(), "");
        new.wait_ready();
    }
    all.iter()
        .for_each(|host| host.wait_rewritten(&lines(&all)));
    all[0].kill();
    all[0].wipe();
    all
}

#[test]
fn the_first_server_of_a_grown_ensemble_rejoins_after_losing_its_disk() {
    let all = grown_ensemble_without_its_first_disk();
    start_all(&all[..1]);
    assert_nodes(&all, &["data"]);

    // In a container, the original `zoo.cfg` with a single line is generated again. The server then
    // waits `syncLimit` ticks for its old ensemble before it bootstraps, so a large limit makes the
    // test independent of timing.
    all[0].kill();
    all[0].wipe();
    all[0].configure(&all[0].line(), &format!("{RECONFIG}\nsyncLimit=1000"));
    start_all(&all[..1]);
    all[0].create("/later");
    assert_nodes(&all, &["data", "later"]);
}

#[test]
fn a_server_that_bootstrapped_alone_stops_serving_when_its_ensemble_claims_it() {
    let all = grown_ensemble_without_its_first_disk();
    kill_all(&all);
    configure_all(&all[..1], RECONFIG);
    start_all(&all[..1]);
    start_all(&all[1..]);
    all[0].wait_unready(CLAIMED);
    assert!(!all[0].serves());
    assert_nodes(&all[1..], &["data"]);

    // After a restart, the server remembers that another ensemble lists it as a member, even though
    // its peers are down.
    all[0].signal("-TERM");
    all[0].wait_exit();
    kill_all(&all);
    all[0].start();
    all[0].wait_unready(CLAIMED);
}

#[test]
fn a_claim_by_a_leaderless_ensemble_ends_when_the_claiming_server_stops() {
    let all = grown_ensemble_without_its_first_disk();
    kill_all(&all);
    configure_all(&all[..1], RECONFIG);
    start_all(&all[..1]);
    all[1].start();
    all[0].wait_unready(CLAIMED);
    all[1].kill();
    all[0].wait_ready();
}

#[test]
fn a_copy_of_a_directory_does_not_run_under_another_id() {
    let all = hosts::<2>();
    write_standalone(&all[0], "/data");
    all[1].copy_disk_of(&all[0]);
    for lines in [String::new(), lines(&all)] {
        all[1].configure(&lines, "");
        all[1].start();
        assert_eq!(all[1].wait_exit(), Some(1));
        all[1].wait_log("belongs to server 1");
    }
}

/// Makes the stopped sole voter `all[0]`, which has the node `/data`, server 3 of three. Then does what
/// its error says.
fn grow_under_a_new_id(mut all: [Host; 3]) {
    let start_with_ids = |all: &mut [Host; 3], ids: [u16; 3]| {
        for (host, id) in all.iter_mut().zip(ids) {
            host.id = id;
            std::fs::write(host.path("data/myid"), id.to_string()).expect("writes");
        }
        configure_all(all, "");
        all.iter().for_each(Host::start);
    };
    start_with_ids(&mut all, [3, 2, 1]);
    assert_eq!(all[0].wait_exit(), Some(1));
    let log = all[0].read("log");
    assert!(log.contains("One server must keep this directory and that id: write 1 to"));
    assert!(!log.contains("move"));
    all[2].wait_unready("waits for servers [3]:");
    kill_all(&all);
    start_with_ids(&mut all, [1, 2, 3]);
    assert_nodes(&all, &["data"]);
}

#[test]
fn a_standalone_server_under_a_new_id_is_told_how_to_keep_its_data() {
    let all = hosts::<3>();
    write_standalone(&all[0], "/data");
    grow_under_a_new_id(all);
}

#[test]
fn a_sole_voter_with_imported_data_under_a_new_id_is_told_how_to_keep_it() {
    let [source] = hosts::<1>();
    write_standalone(&source, "/data");
    let from = source.path("data").display().to_string();
    let all = hosts::<3>();
    configure_all(&all[..1], "standaloneEnabled=false");
    assert_eq!(all[0].run("import", &["--from", &from]).0, Some(0));
    all[0].start();
    assert_nodes(&all[..1], &["data"]);
    all[0].kill();
    grow_under_a_new_id(all);
}

/// Runs the server standalone and creates a node.
fn write_standalone(host: &Host, path: &str) {
    host.configure("", "");
    host.start();
    host.create(path);
    host.kill();
}

fn assert_standalone_nodes(host: &Host, expected: &str) {
    host.configure("", "");
    host.restart();
    assert_eq!(host.nodes(), [expected]);
}

#[test]
fn standalone_data_does_not_replace_the_data_of_an_ensemble() {
    let all = hosts::<3>();
    bootstrap(&all, "");
    all[0].kill();
    all[0].wipe();
    // Each start raises the epoch, so the standalone log would win an election in the ensemble.
    (0..5).for_each(|_| write_standalone(&all[0], "/standalone"));
    configure_all(&all, "");
    kill_all(&all);
    all[0].start();
    start_all(&all[1..]);
    all[0].wait_unready(CLAIMED);
    all[1].wait_log(OTHER_ENSEMBLE);
    all[1].create("/later");
    assert!(!all[0].serves());
    assert_nodes(&all[1..], &["data", "later"]);

    // `recover`, which the error message suggests, returns the standalone data to service.
    kill_all(&all);
    configure_all(&all[..1], "standaloneEnabled=false");
    let (code, text) = all[0].run("recover", &["--accept-loss"]);
    assert_eq!(code, Some(0), "{text}");
    all[0].start();
    assert_eq!(all[0].nodes(), ["standalone"]);
}

#[test]
fn standalone_servers_with_data_do_not_form_an_ensemble() {
    let all = hosts::<3>();
    for host in &all {
        write_standalone(host, &format!("/only-{}", host.id));
    }
    configure_all(&all, "");
    all.iter().for_each(Host::start);
    all.iter()
        .for_each(|host| host.wait_unready(OTHER_ENSEMBLE));
    assert!(!all.iter().any(Host::serves));
    for host in &all {
        assert_standalone_nodes(host, &format!("only-{}", host.id));
    }
}

#[test]
fn standalone_servers_that_no_client_has_used_form_an_ensemble() {
    let all = hosts::<3>();
    all.iter().for_each(|host| host.configure("", ""));
    start_all(&all);
    kill_all(&all);
    bootstrap(&all, "");
}

#[test]
fn restored_copies_never_contact_the_original_ensemble() {
    for settings in ["", RECONFIG] {
        let production = hosts::<3>();
        let staging = hosts::<3>();
        bootstrap(&production, settings);
        kill_all(&production);
        for (copy, original) in staging.iter().zip(&production) {
            copy.copy_disk_of(original);
        }
        let listen = |host: &Host| TcpListener::bind(host.quorum).expect("is free");
        let decoys = production.each_ref().map(listen);
        configure_all(&staging, settings);
        start_all(&staging);
        staging[0].create("/staging");
        for host in &staging {
            assert_eq!(host.published_lines(), lines(&staging));
        }
        kill_all(&staging);
        start_all(&staging);
        for decoy in decoys {
            decoy.set_nonblocking(true).expect("is a socket");
            let dialled = decoy.accept().map(drop).map_err(|error| error.kind());
            assert_eq!(dialled, Err(ErrorKind::WouldBlock), "{settings}");
        }

        // The ports may stay open briefly: a child process that another test has forked inherits
        // the listeners until it calls `exec`.
        let is_free = |host: &Host| TcpStream::connect(host.quorum).is_err();
        wait_until("the ports to close", || production.iter().all(is_free));
        start_all(&production);
        production[0].create("/production");
        assert_nodes(&production, &["data", "production"]);
        assert_nodes(&staging, &["data", "staging"]);
    }
}

#[test]
fn a_second_process_with_a_copied_disk_is_rejected() {
    let all = hosts::<3>();
    let copy = Host::new(3);
    bootstrap(&all, "");
    all[2].signal("-STOP");
    copy.copy_disk_of(&all[2]);
    all[2].signal("-CONT");
    all.iter().for_each(Host::wait_ready);
    copy.configure(&(lines(&all[..2]) + &copy.line()), "");
    copy.start();
    copy.wait_unready("reject this process");
    all[1].wait_log("rejected a second process with server id 3");
    let (code, text) = all[0].run("status", &[]);
    assert!(code == Some(1) && text.contains("second process"), "{text}");

    // The original server 3 can still vote: without server 1, the write needs it for a quorum.
    all[0].kill();
    all[2].create("/later");
    assert_nodes(&all[1..], &["data", "later"]);
    assert!(!copy.serves());
}

#[test]
fn a_server_whose_data_disk_is_not_mounted_leaves_its_log_alone() {
    let [host] = hosts::<1>();
    host.configure("", &format!("dataLogDir={}", host.path("wal").display()));
    host.start();
    host.create("/data");
    host.kill();
    let rename = |from, to| std::fs::rename(host.path(from), host.path(to)).expect("renames");
    rename("data", "unmounted");
    host.wipe();
    host.start();
    assert_ne!(host.wait_exit(), Some(0));
    host.wait_log("is the disk of dataDir mounted?");
    rename("data", "mountpoint");
    rename("unmounted", "data");
    host.start();
    assert_eq!(host.nodes(), ["data"]);
}

#[test]
fn a_server_does_not_start_with_the_log_of_another_data_directory() {
    let [host] = hosts::<1>();
    host.configure("", &format!("dataLogDir={}", host.path("wal").display()));
    let rename = |from, to| std::fs::rename(host.path(from), host.path(to)).expect("renames");
    // Simulate a start with neither volume mounted, which leaves files under both mount points.
    host.start();
    host.create("/stale");
    host.kill();
    rename("wal", "mountpoint");
    host.wipe();
    host.start();
    host.create("/data");
    host.kill();
    rename("wal", "unmounted");
    rename("mountpoint", "wal");
    host.start();
    assert_ne!(host.wait_exit(), Some(0));
    host.wait_log("are the right disks mounted?");
    rename("wal", "mountpoint");
    rename("unmounted", "wal");
    host.start();
    assert_eq!(host.nodes(), ["data"]);
}
