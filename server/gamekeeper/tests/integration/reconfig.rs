//! `reconfig` requests: what they change on the servers, and which ones are rejected.

use crate::deployment::{
    Host, RECONFIG, assert_nodes, bootstrap, configure_all, hosts, kill_all, leader, lines,
    start_all, wait_for, wait_until,
};
use crate::free_addr::free_addr;
use gamekeeper_core::jute::{Reader, Record, Writer};
use gamekeeper_core::proto::{Acl, ErrorCode, OpCode, ReconfigRequest};
use std::fs::{self, Permissions};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;

fn observer_line(host: &Host) -> String {
    host.line().replace("participant", "observer")
}

#[test]
fn every_member_rewrites_its_files_and_a_removed_server_is_not_ready() {
    let all = hosts::<4>();
    bootstrap(&all[..3], RECONFIG);
    let original = all[1].read("conf/zoo.cfg");
    all[3].configure(&lines(&all), RECONFIG);
    all[3].start();
    all[1].reconfig(&all[3].line(), "");
    all[3].wait_ready();
    all[1].reconfig("", "1");
    all[0].wait_unready("was removed from the ensemble");
    all[1].create("/after-the-removal");
    all[0].restart();
    all[0].wait_unready("was removed from the ensemble");
    assert!(!all[0].serves() && !all[0].stores("after-the-removal"));

    let members = &all[1..];
    for host in members {
        host.wait_rewritten(&lines(members));
        let cfg = host.read("conf/zoo.cfg");
        assert!(
            !cfg.contains("\nserver.") && cfg.contains(RECONFIG),
            "{cfg}"
        );
    }
    assert_eq!(all[1].read("conf/zoo.cfg.bak"), original);
    kill_all(&all);
    start_all(&all[2..]);
    assert_nodes(&all[2..], &["after-the-removal", "data"]);
}

#[test]
fn read_only_files_cause_a_persistent_warning_and_the_ensemble_survives_a_restart() {
    const WARNING: &str = "could not be rewritten";
    let all = hosts::<4>();
    let set_modes = |directory, file| {
        for host in &all[..3] {
            for (name, mode) in [("conf", directory), ("conf/zoo.cfg", file)] {
                fs::set_permissions(host.path(name), Permissions::from_mode(mode))
                    .expect("owns it");
            }
        }
    };
    bootstrap(&all[..3], RECONFIG);
    let original = all[2].read("conf/zoo.cfg");
    set_modes(0o555, 0o444);
    all[3].configure(&lines(&all), RECONFIG);
    all[3].start();
    all[2].reconfig(&all[3].line(), "1,2");
    all[3].wait_ready();
    all[2].wait_log(WARNING);

    // Server 3 must find server 4, the only other voter, although its file does not list it.
    kill_all(&all);
    start_all(&all[2..]);
    assert_nodes(&all[2..], &["data"]);
    all[2].wait_log(WARNING);
    assert_eq!(all[2].metric("membership_problems"), Some(1));
    let (code, text) = all[2].run("status", &[]);
    assert!(code == Some(1) && text.contains(WARNING), "{text}");
    assert_eq!(all[2].read("conf/zoo.cfg"), original);

    set_modes(0o755, 0o644);
    all[2].wait_rewritten(&lines(&all[2..]));
    all[2].wait_healthy();
}

#[test]
fn status_reports_a_new_voter_that_cannot_vote_although_only_srvr_is_enabled() {
    let all = hosts::<4>();
    let settings = format!("{RECONFIG}\n4lw.commands.whitelist=srvr");
    bootstrap(&all[..3], &settings);
    // This host runs only `status`, with a file that never lists the new voter.
    let workstation = Host::new(1);
    workstation.configure(&lines(&all[..3]), &settings);
    workstation.wait_healthy();

    all[0].reconfig(&all[3].line(), "");
    let (code, text) = workstation.run("status", &[]);
    assert!(
        code == Some(1) && text.contains("server 4 cannot vote"),
        "{text}"
    );
    all[3].configure(&lines(&all), &settings);
    all[3].start();
    workstation.wait_healthy();
}

#[test]
fn a_running_server_moves_to_its_new_ports() {
    let mut all = hosts::<3>();
    bootstrap(&all, RECONFIG);
    let moved = usize::from(leader(&all).id - 1);
    let other = (moved + 1) % 3;
    let old = [all[moved].clients, all[moved].quorum];
    all[moved].clients = free_addr();
    all[moved].quorum = free_addr();
    all[other].reconfig(&all[moved].line(), "");
    wait_until("the new client port", || all[moved].serves());
    for addr in old {
        wait_until("the old port to close", || {
            TcpStream::connect(addr).is_err()
        });
    }
    all.iter()
        .for_each(|host| host.wait_rewritten(&lines(&all)));

    // With the third server down, `other` and `moved` must connect to form a quorum. Restarting
    // `other` tests the port that `moved` rebound while running. Restarting `moved` tests the port
    // in its rewritten file.
    all[(moved + 2) % 3].kill();
    for restarted in [other, moved] {
        all[restarted].restart();
        assert_eq!(all[other].nodes(), ["data"]);
        assert_eq!(all[moved].nodes(), ["data"]);
    }
}

#[test]
fn malformed_and_duplicate_addresses_are_rejected_before_they_are_proposed() {
    let all = hosts::<3>();
    bootstrap(&all, RECONFIG);
    for joining in [
        "6=[[zk6]:2888:3888:observer;2181",
        "6=zk6]:2888:3888:observer;2181",
        "6=zk6:70000:3888:observer;2181",
        "6=zk6:0:3888:observer;2181",
        "6=zk6:2888:3888:observer;2181\nensemble=1",
        "6=zk6:2888:3888:observer;2181,7=zk6:2888:3888:observer;2181",
        "32768=zk6:2888:3888:observer;2181",
        &all[0].line().replace("server.1", "server.6"),
    ] {
        let result = all[0].try_reconfig(joining, "");
        assert_eq!(result, Err(ErrorCode::BadArguments), "{joining}");
    }
    assert_eq!(
        all[0].try_reconfig("", "1,2,3"),
        Err(ErrorCode::BadArguments)
    );
    kill_all(&all);
    assert!(!all.iter().any(|host| host.stores("zk6")));
    start_all(&all);
    assert_eq!(all[0].published_lines(), lines(&all));
}

/// Pravega's operator uses `skipACL`, starts each pod as an observer from a dynamic file, and keeps
/// the volumes of the pods that it removes.
#[test]
fn the_steps_of_pravegas_operator_scale_up_down_and_up_again() {
    let all = hosts::<3>();
    let first = &all[0];
    let start = |host: &Host, lines: &str| {
        let dynamic = host.path("conf/dynamic");
        fs::write(&dynamic, lines).expect("writes");
        host.configure(
            &format!("dynamicConfigFile={}", dynamic.display()),
            RECONFIG,
        );
        host.start();
        wait_until("the pod to serve", || host.serves());
    };
    let scale_up = || {
        for new in &all[1..] {
            first.reconfig(&observer_line(new), "");
            start(new, &first.published_lines());
            first.reconfig("", &new.id.to_string());
            first.reconfig(&new.line(), "");
            new.wait_ready();
        }
        all.iter()
            .for_each(|host| host.wait_rewritten(&lines(&all)));
    };
    start(first, &first.line());
    first.create("/a");
    scale_up();
    for old in all[1..].iter().rev() {
        first.reconfig("", &old.id.to_string());
        old.kill();
    }
    first.create("/b");
    scale_up();
    first.kill();
    assert_nodes(&all[1..], &["a", "b"]);
}

/// A connection on which the test chooses the xids. Its methods return `None` once the server has
/// closed it.
struct Connection(TcpStream);

/// The id and the password of a session.
#[derive(Default)]
struct Session(i64, Vec<u8>);

impl Connection {
    /// Sends the connect request, without waiting for the response.
    fn open(host: &Host, session: &Session) -> Option<Connection> {
        let mut connection = Connection(TcpStream::connect(host.clients).ok()?);
        connection.send(|out| {
            out.int(0);
            out.long(0);
            out.int(60_000);
            out.long(session.0);
            out.buffer(Some(&session.1));
        })?;
        Some(connection)
    }

    fn send(&mut self, body: impl FnOnce(&mut Writer)) -> Option<()> {
        let mut out = Writer::new();
        out.framed(body);
        self.0.write_all(&out.finish()).ok()
    }

    fn receive(&mut self) -> Option<Vec<u8>> {
        let mut length = [0; 4];
        self.0.read_exact(&mut length).ok()?;
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        self.0.read_exact(&mut frame).ok().map(|()| frame)
    }

    fn session(&mut self) -> Option<Session> {
        let frame = self.receive()?;
        let mut response = Reader::new(&frame[8..]);
        Some(Session(
            response.long().ok()?,
            response.slice().ok()??.to_vec(),
        ))
    }

    /// The xid and the error code of the next reply.
    fn reply(&mut self) -> Option<(i32, i32)> {
        let frame = self.receive()?;
        let int_at = |at: usize| Reader::new(&frame[at..]).int().expect("a header");
        Some((int_at(0), int_at(12)))
    }
}

/// A session can reuse an xid, because kazoo restarts its xids at 1 on every connection.
#[test]
fn a_later_write_with_the_same_xid_does_not_get_the_reconfig_reply() {
    let all = hosts::<3>();
    bootstrap(&all, &format!("{RECONFIG}\nsyncLimit=1000\ntickTime=4000"));
    let leader = leader(&all);
    let followers = || all.iter().filter(|host| host.id != leader.id);
    let request = ReconfigRequest {
        joining: Some(observer_line(&Host::new(9))),
        version: -1,
        ..ReconfigRequest::default()
    };
    let joint_entries = || leader.read("log").matches("entering joint").count();
    let (mut old, session) = wait_for("a session", || {
        let mut connection = Connection::open(leader, &Session::default())?;
        connection.session().map(|session| (connection, session))
    });

    let before = joint_entries();
    followers().for_each(|host| host.signal("-STOP"));
    let sent = old.send(|out| {
        out.int(1);
        out.int(OpCode::Reconfig as i32);
        request.write(out);
    });
    sent.expect("is open");
    wait_until("the proposal", || joint_entries() > before);
    let mut new = Connection::open(leader, &session).expect("connects");
    let sent = new.send(|out| {
        out.int(1);
        out.int(OpCode::Create as i32);
        out.string("/data");
        out.buffer(None);
        out.records(Some(&Acl::open()));
        out.int(0);
    });
    sent.expect("is open");
    // Once the leader has replied to `ruok`, it has also read the requests on `new`, which was
    // opened earlier.
    leader.ask("ruok");
    followers().for_each(|host| host.signal("-CONT"));

    assert_eq!(new.session().map(|resumed| resumed.0), Some(session.0));
    assert_eq!(new.reply(), Some((1, ErrorCode::NodeExists as i32)));
    wait_until("the end of the change", || {
        leader.published_lines().contains("server.9=")
    });
    let sent = new.send(|out| {
        out.int(2);
        out.int(OpCode::CloseSession as i32);
    });
    sent.expect("is open");
    assert_eq!(new.reply(), Some((2, 0)), "there is no second reply");
}

#[test]
fn a_follower_that_has_moved_its_quorum_port_can_lead() {
    let mut all = hosts::<3>();
    bootstrap(&all, RECONFIG);
    let old_leader = usize::from(leader(&all).id - 1);
    // Move the follower with the highest id, because with equal logs it wins the next election.
    let moved = if old_leader == 2 { 1 } else { 2 };
    all[moved].quorum = free_addr();
    all[old_leader].reconfig(&all[moved].line(), "");
    all.iter()
        .for_each(|host| host.wait_rewritten(&lines(&all)));
    all[old_leader].kill();
    assert_eq!(all[moved].nodes(), ["data"]);
}

#[test]
fn one_outdated_file_does_not_revert_the_address_of_another_server() {
    let mut all = hosts::<3>();
    bootstrap(&all, RECONFIG);
    let outdated = lines(&all);
    all[0].quorum = free_addr();
    all[1].reconfig(&all[0].line(), "");
    all.iter()
        .for_each(|host| host.wait_rewritten(&lines(&all)));
    kill_all(&all);
    all[2].configure(
        &format!("{outdated}{}\n", observer_line(&Host::new(4))),
        RECONFIG,
    );
    start_all(&all);
    // Poll, because server 1 may publish the outdated `server.N` line until it has caught up.
    wait_until("the current address", || {
        all[0].published_lines() == lines(&all)
    });
    assert_eq!(all[0].dynamic_file(), Some(lines(&all)));
}

/// Behind NAT, a server's own line differs from the line that its peers have for it.
#[test]
fn a_reconfig_preserves_the_lines_of_unaffected_servers_in_each_file() {
    let all = hosts::<4>();
    let view = |own: &Host, hosts: &[Host]| -> String {
        let line = |host: &Host| {
            let is_remote = host.id != own.id && host.id < 4;
            let name = if is_remote {
                "=localhost"
            } else {
                "=127.0.0.1"
            };
            host.line().replace("=127.0.0.1", name) + "\n"
        };
        hosts.iter().map(line).collect()
    };
    for host in &all[..3] {
        host.configure(&view(host, &all[..3]), RECONFIG);
    }
    start_all(&all[..3]);
    all[0].reconfig(&all[3].line(), "");
    for host in &all[..3] {
        host.wait_rewritten(&view(host, &all));
    }
}

#[test]
fn a_server_does_not_write_an_address_that_it_cannot_bind_into_its_file() {
    let all = hosts::<3>();
    bootstrap(&all, RECONFIG);
    all[2].reconfig(&all[0].line().replace("=127.0.0.1", "=203.0.113.77"), "");
    all[0].wait_log("cannot listen at the reconfigured address");
    assert_eq!(all[0].dynamic_file(), None);
    all[0].restart();
    assert_eq!(all[0].nodes(), ["data"]);
}

#[test]
fn a_server_does_not_write_a_port_that_is_in_use_into_its_file() {
    let all = hosts::<3>();
    bootstrap(&all, RECONFIG);
    let other_process = TcpListener::bind(free_addr()).expect("binds");
    let busy = other_process.local_addr().expect("is bound").to_string();
    let line = all[0].line().replace(&all[0].clients.to_string(), &busy);
    all[2].reconfig(&line, "");
    all[0].wait_log("cannot listen at the reconfigured address");
    all[1].wait_rewritten(&format!("{line}\n{}", lines(&all[1..])));
    assert_eq!(all[0].dynamic_file(), None);
    all[0].restart();
    assert_eq!(all[0].nodes(), ["data"]);
}

#[test]
fn an_edited_address_is_reported_and_kept_until_a_reconfig_publishes_it() {
    for host in ["3=127.0.0.1", "3=0.0.0.0"] {
        let mut all = hosts::<3>();
        bootstrap(&all, RECONFIG);
        all[2].quorum = free_addr();
        all[0].reconfig(&all[2].line(), "");
        let published = lines(&all);
        all[2].wait_rewritten(&published);
        all[2].kill();
        all[2].quorum = free_addr();
        all[2].configure(&lines(&all).replace("3=127.0.0.1", host), RECONFIG);
        for _ in 0..2 {
            all[2].restart();
            wait_until("the conflict", || {
                all[0]
                    .run("status", &[])
                    .1
                    .contains("different addresses for servers [3]")
            });
            assert_eq!(all[2].dynamic_file(), None);
            assert_eq!(all[0].published_lines(), published);
        }
        all[0].reconfig(&all[2].line(), "");
        all[0].wait_rewritten(&lines(&all));
        all[0].wait_healthy();
    }
}

#[test]
fn voters_that_every_file_omits_are_still_published() {
    let all = hosts::<5>();
    bootstrap(&all, RECONFIG);
    kill_all(&all);
    let kept = &all[..3];
    configure_all(kept, RECONFIG);
    start_all(kept);
    assert_eq!(all[0].published_lines().matches(":participant").count(), 5);
    all[0].wait_log("reconfig -remove");
    all[0].reconfig("", "4,5");
    all[2].kill();
    assert_nodes(&all[..2], &["data"]);
}

#[test]
fn a_returning_member_adopts_its_reconfigured_address_after_all_other_files_were_edited() {
    let mut all = hosts::<3>();
    bootstrap(&all, RECONFIG);
    all[2].kill();
    all[2].quorum = free_addr();
    all[0].reconfig(&all[2].line(), "");
    kill_all(&all);
    all[0].clients = free_addr();
    for host in &all[..2] {
        host.configure(&lines(&all), RECONFIG);
    }
    start_all(&all[..2]);
    wait_until("the edit", || all[0].published_lines() == lines(&all));
    all[2].start();
    wait_until("the new port", || TcpStream::connect(all[2].quorum).is_ok());
}

/// No file has a usable address for a new server, so only the request supplies one.
#[test]
fn a_request_that_replaces_every_member_keeps_its_addresses() {
    let all = hosts::<6>();
    let (old, new) = all.split_at(3);
    bootstrap(old, RECONFIG);
    for host in new {
        let own = host.line().replacen("127.0.0.1", "0.0.0.0", 1);
        host.configure(&(lines(old) + &own), RECONFIG);
    }
    start_all(new);
    new[0].reconfig(&lines(new).trim().replace('\n', ","), "1,2,3");
    assert_eq!(new[0].published_lines(), lines(new));

    new[0].wait_healthy();
    kill_all(&all);
    start_all(new);
    assert_nodes(new, &["data"]);
}

#[test]
fn a_server_with_a_conflicting_file_still_opens_its_reconfigured_ports() {
    let mut all = hosts::<3>();
    bootstrap(&all, RECONFIG);
    all[1].configure(&lines(&all).replace("1=127.0.0.1", "1=localhost"), RECONFIG);
    all[1].restart();
    all[1].wait_ready();
    all[1].clients = free_addr();
    all[0].reconfig(&all[1].line(), "");
    wait_until("the new client port", || all[1].serves());
}
