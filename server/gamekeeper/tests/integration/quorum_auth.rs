//! Password authentication between servers.

use crate::deployment::{Host, assert_nodes, bootstrap, hosts, lines};
use std::fs;

const STEPS: [&str; 3] = ["enableSasl", "learnerRequireSasl", "serverRequireSasl"];

/// Writes a server's `jaas.conf` and `zoo.cfg`, and enables the first `steps` settings in `STEPS`.
fn configure(host: &Host, lines: &str, steps: usize, password: &str) {
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
    let jaas = format!(
        "QuorumServer {{ {module} user_zk=\"{password}\"; }};\n\
         QuorumLearner {{ {module} username=\"zk\" password=\"{password}\"; }};"
    );
    let path = host.path("conf/jaas.conf");
    fs::write(&path, jaas).expect("writes");
    let mut settings = format!("java.security.auth.login.config={}", path.display());
    for key in &STEPS[..steps] {
        settings += &format!("\nquorum.auth.{key}=true");
    }
    host.configure(lines, &settings);
}

#[test]
fn quorum_auth_rollout_keeps_availability_and_then_rejects_unauthenticated_peers() {
    let all = hosts::<4>();
    let members = &all[..3];
    let stranger = &all[3];
    bootstrap(members, "");
    let mut nodes = vec!["data".to_string()];
    for steps in 1..=STEPS.len() {
        for host in members {
            configure(host, &lines(members), steps, "the right password");
            host.restart();
            members.iter().for_each(Host::wait_ready);
            let name = format!("step-{steps}-{}", host.id);
            host.create(&format!("/{name}"));
            nodes.push(name);
        }
    }
    let nodes: Vec<&str> = nodes.iter().map(String::as_str).collect();
    assert_nodes(members, &nodes);

    stranger.configure(&lines(&all), "");
    stranger.start();
    stranger.wait_log("requires authentication");
    members[0].wait_log("server 4 did not authenticate");
    configure(stranger, &lines(&all), 3, "the wrong password");
    stranger.restart();
    stranger.wait_log("closed the connection during authentication");
    assert!(!stranger.serves() && !stranger.stores("step-1-1"));
    configure(stranger, &lines(&all), 3, "the right password");
    stranger.restart();
    assert_nodes(&all, &nodes);

    // `recover` authenticates too, and therefore finds the running quorum.
    members[0].kill();
    let (_, text) = members[0].run("recover", &[]);
    assert!(
        text.contains("leader") && !text.contains("authenticat"),
        "{text}"
    );
}
