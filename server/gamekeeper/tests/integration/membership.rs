//! Changes of addresses and membership that are made by editing `zoo.cfg`: servers that move, and a
//! Kubernetes StatefulSet that is scaled.

use crate::binary::gamekeeper;
use crate::deployment::{
    Host, RECONFIG, assert_nodes, bootstrap, configure_all, hosts, kill_all, leader, lines,
    start_all, wait_until,
};
use crate::free_addr::free_addr;
use std::net::TcpStream;

/// Restarts the servers from the highest id down, each once the previous one is ready, as
/// Kubernetes does.
fn rolling_restart(hosts: &[Host]) {
    for host in hosts.iter().rev() {
        host.restart();
        host.wait_ready();
    }
}

/// Waits until every server uses the membership that its `zoo.cfg` lists.
fn wait_agreed(hosts: &[Host]) {
    for host in hosts {
        wait_until("the membership of the files", || {
            host.metric("quorum_size") == Some(hosts.len() as u64)
                && host.metric("membership_problems") == Some(0)
                && host.published_lines() == lines(hosts)
        });
    }
    hosts[0].wait_healthy();
}

#[test]
fn every_server_may_use_the_wildcard_address_in_its_own_line() {
    for settings in ["", RECONFIG] {
        let all = hosts::<3>();
        let wildcard = |host: &Host| format!("0.0.0.0:{}", host.quorum.port());
        for host in &all {
            let own = host.quorum.to_string();
            host.configure(&lines(&all).replace(&own, &wildcard(host)), settings);
        }
        start_all(&all);
        all[0].create("/data");
        rolling_restart(&all);
        kill_all(&all);
        start_all(&all);
        assert_nodes(&all, &["data"]);
        // All servers run on one host, where dialling a wildcard address works. The restarts would
        // thus succeed even if a wildcard address had been stored, so check the addresses directly.
        assert_eq!(all[0].published_lines(), lines(&all));
        kill_all(&all);
        for host in &all {
            assert!(all[0].stores(&host.quorum.to_string()));
            assert!(!all.iter().any(|other| other.stores(&wildcard(host))));
        }
    }
}

#[test]
fn one_or_all_servers_may_get_a_new_address_in_every_file() {
    for settings in ["", RECONFIG] {
        let mut all = hosts::<3>();
        bootstrap(&all, settings);
        for moved in [2..3, 0..3] {
            kill_all(&all);
            for host in &mut all[moved] {
                host.quorum = free_addr();
            }
            configure_all(&all, settings);
            start_all(&all);
            assert_nodes(&all, &["data"]);
            wait_until("the new addresses", || {
                all[0].published_lines() == lines(&all)
            });
        }
    }
}

#[test]
fn a_stateful_set_grows_from_three_to_five() {
    let all = hosts::<5>();
    bootstrap(&all[..3], "");
    configure_all(&all, "");
    // The new pods must be ready before any old one restarts with the new file.
    for new in &all[3..] {
        new.start();
        new.wait_ready();
        assert_eq!(new.nodes(), ["data"]);
        assert_eq!(new.metric("membership_problems"), Some(1));
        new.wait_log("zoo.cfg lists");
    }
    assert_eq!(all[0].metric("quorum_size"), Some(3));
    let (code, text) = all[0].run("status", &[]);
    assert!(code == Some(1) && text.contains("zoo.cfg lists"), "{text}");

    rolling_restart(&all[..3]);
    wait_agreed(&all);
    kill_all(&all[..2]);
    all[4].create("/later");
    assert_nodes(&all[2..], &["data", "later"]);
}

#[test]
fn a_stateful_set_shrinks_from_five_to_three() {
    let all = hosts::<5>();
    let kept = &all[..3];
    bootstrap(&all, "");
    kill_all(&all[3..]);
    configure_all(kept, "");
    rolling_restart(&kept[2..]);
    assert_eq!(kept[2].metric("quorum_size"), Some(5));
    assert_eq!(kept[2].metric("membership_problems"), Some(1));
    assert_eq!(kept[2].run("status", &[]).0, Some(1));

    rolling_restart(&kept[..2]);
    wait_agreed(kept);
    kept[0].kill();
    kept[1].create("/later");
    assert_nodes(&kept[1..], &["data", "later"]);
}

#[test]
fn a_stateful_set_grows_from_one_to_three() {
    let all = hosts::<3>();
    all[0].configure("", "");
    all[0].start();
    all[0].create("/data");
    configure_all(&all, "");
    // With the new file, the server does not serve alone.
    all[0].restart();
    all[0].wait_unready("is the only voter of its ensemble");
    assert!(!all[0].serves());
    start_all(&all[1..]);
    wait_agreed(&all);
    all[0].kill();
    assert_nodes(&all[1..], &["data"]);
}

#[test]
fn servers_with_unequal_lists_do_not_report_a_listed_address_as_unknown() {
    let all = hosts::<3>();
    all[0].configure("", "");
    all[0].start();
    all[0].create("/data");
    configure_all(&all, "");
    all[0].configure(&lines(&all[..2]), "");
    all.iter().for_each(Host::restart);
    for new in &all[1..] {
        new.wait_log("but the ensemble has");
        assert!(!new.ask("srvr").contains("no running server lists"));
    }
    configure_all(&all, "");
    all[0].restart();
    wait_agreed(&all);
    assert_nodes(&all, &["data"]);
}

#[test]
fn new_servers_do_not_bootstrap_beside_a_standalone_server_that_they_list() {
    let all = hosts::<3>();
    all[0].configure("", "");
    all[0].start();
    all[0].create("/data");
    configure_all(&all, "");
    all[1..].iter().for_each(Host::start);
    for new in &all[1..] {
        new.wait_unready("waits for servers [1]:");
    }
    all[0].restart();
    wait_agreed(&all);
    assert_nodes(&all, &["data"]);
}

#[test]
fn a_server_finds_a_leader_that_joined_while_it_was_down() {
    let all = hosts::<4>();
    let [first, second, absent, new] = &all;
    bootstrap(&all[..3], RECONFIG);
    absent.kill();
    new.configure(&lines(&all), RECONFIG);
    new.start();
    first.reconfig(&new.line(), "");
    wait_until("the new server to lead", || {
        new.wait_ready();
        let current = leader([first, second, new]);
        if current.id != new.id {
            current.restart();
        }
        current.id == new.id
    });
    new.create("/later");
    absent.start();
    absent.wait_ready();
    assert_nodes(&all, &["data", "later"]);
}

#[test]
fn a_new_server_finds_a_leader_that_its_file_does_not_name() {
    let all = hosts::<4>();
    bootstrap(&all[..3], RECONFIG);
    let leader = leader(&all[..3]);
    let new = &all[3];
    new.configure(&lines(&all).replace(&leader.line(), ""), RECONFIG);
    new.start();
    leader.reconfig(&new.line(), "");
    new.wait_ready();
    assert_nodes(&all, &["data"]);
}

#[test]
fn a_single_server_has_a_quorum_port_only_on_request() {
    for settings in ["", "reconfigEnabled=true"] {
        let all = hosts::<1>();
        bootstrap(&all, settings);
        let has_port = || TcpStream::connect(all[0].quorum).is_ok();
        assert!(!has_port());
        for is_standalone in [true, false, true] {
            configure_all(
                &all,
                &format!("{settings}\nstandaloneEnabled={is_standalone}"),
            );
            all[0].restart();
            assert_nodes(&all, &["data"]);
            all[0].wait_healthy();
            assert_eq!(has_port(), !is_standalone);
        }
    }
}

#[test]
fn a_server_that_may_not_be_standalone_does_not_start_without_members() {
    const SETTING: &str = "standaloneEnabled=false";
    const ERROR: &str = "remove the setting. To form an ensemble, add the server.N lines";
    let [host] = hosts::<1>();
    host.configure("", "");
    host.start();
    host.create("/data");
    host.kill();

    let flagged = gamekeeper(&["check"])
        .arg(host.path("conf/zoo.cfg"))
        .env("SERVER_JVMFLAGS", format!("-Dzookeeper.{SETTING}"))
        .output()
        .expect("runs");
    assert!(String::from_utf8_lossy(&flagged.stderr).contains(ERROR));
    for dynamic in ["", "dynamicConfigFile=/dev/null"] {
        host.configure("", &format!("{SETTING}\n{dynamic}"));
        host.start();
        assert_eq!(host.wait_exit(), Some(2));
        host.wait_log(ERROR);
    }

    let backup = host.path("backup").display().to_string();
    assert_eq!(host.run("export", &["--to", &backup]).0, Some(0));
    host.wipe();
    assert_eq!(host.run("import", &["--from", &backup]).0, Some(0));
    for (lines, settings) in [("", ""), (host.line().as_str(), SETTING)] {
        host.configure(lines, settings);
        host.restart();
        assert_eq!(host.nodes(), ["data"]);
    }
}

#[test]
fn new_servers_join_a_single_server_with_a_quorum_port_before_it_restarts() {
    let all = hosts::<3>();
    bootstrap(&all[..1], "standaloneEnabled=false");
    configure_all(&all, "");
    start_all(&all[1..]);
    assert_nodes(&all, &["data"]);
    rolling_restart(&all[..1]);
    wait_agreed(&all);
}
