//! The first start of a Compose project: restart policies, readiness, jobs and the sync.

use super::{IDLE, Project, RUN, after, service, volume};
use serde_json::{Value, json};
use std::fs;

/// Returns the whole seconds that the first start of the last run has taken.
fn start_s(project: &Project) -> u64 {
    let json = fs::read(project.0.0.join("run/outcome.json")).unwrap();
    let outcome: Value = serde_json::from_slice(&json).unwrap();
    outcome["setup_ns"].as_u64().unwrap() / 1_000_000_000
}

fn health(script: &str) -> Value {
    json!({"healthcheck": {"test": ["CMD-SHELL", script], "interval": "1ms"}})
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored server_is_up_when_other_machines_can_reach_its_exposed_ports"]
fn server_is_up_when_other_machines_can_reach_its_exposed_ports() {
    let Some(project) = Project::new("start-ports") else {
        return;
    };
    project.add_program("listen", json!({"ExposedPorts": {"80/tcp": {}}}));
    let serve = "listen tcp 0.0.0.0 80 1000";
    let udp = json!({"ports": [{"target": 53, "protocol": "udp"}]});
    for (script, keys, seconds, note) in [
        (
            format!("listen tcp 127.0.0.1 80 8; {serve}"),
            json!({}),
            8,
            "listened on 80/tcp",
        ),
        (
            format!("listen tcp 0.0.0.0 81 8; {serve}"),
            json!({}),
            8,
            "listened on 80/tcp",
        ),
        (
            format!("{serve} & sleep 2; listen udp 0.0.0.0 53 1000"),
            udp,
            2,
            "on 53/udp, 80/tcp",
        ),
        (
            format!("sleep 2; {serve}"),
            json!({"expose": ["90-92"]}),
            7,
            "listened on 80/tcp",
        ),
        (
            format!("listen tcp 127.0.0.1 80 8; {serve}"),
            health("true"),
            8,
            "valid",
        ),
        (
            "listen tcp 127.0.0.1 80 1000".into(),
            health("true"),
            30,
            "valid",
        ),
        (IDLE.into(), health("true"), 0, "valid"),
        (IDLE.into(), json!({}), 60, "listened neither on 80/tcp"),
    ] {
        project.define(json!({"services": {"db": service(&script, keys)}}));
        project.expect(RUN, 0, note);
        assert_eq!(start_s(&project), seconds, "{script}");
    }
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored only_a_clean_exit_without_any_sign_of_a_server_is_a_job"]
fn only_a_clean_exit_without_any_sign_of_a_server_is_a_job() {
    let Some(project) = Project::new("start-jobs") else {
        return;
    };
    project.add_program("listen", Value::Null);
    let file = |script, keys| json!({"services": {"a": service(script, keys), "db": service(IDLE, json!({}))}});
    for (script, keys, code, text) in [
        ("sleep 1000 & sleep 4", json!({}), 0, "a counted as a job"),
        (
            "test ! -e /done && sleep 6 && : >/done",
            json!({}),
            1,
            "if it must run only once",
        ),
        ("sleep 30", json!({"expose": [80]}), 0, "a counted as a job"),
        (
            "true",
            json!({"restart": "on-failure"}),
            0,
            "a counted as a job",
        ),
        ("true", json!({"restart": "always"}), 1, "still exits after"),
        ("false", json!({}), 1, "Docker would not restart it"),
        ("true", health("true"), 1, "server cannot start"),
        (
            "listen tcp 127.0.0.1 80 0",
            json!({}),
            1,
            "server cannot start",
        ),
        (
            "listen udp 0.0.0.0 53 0",
            json!({}),
            1,
            "server cannot start",
        ),
    ] {
        project.define(file(script, keys));
        project.expect(RUN, code, text);
    }
    let mut file = file("echo once", json!({}));
    project.define(file.clone());
    // The power cut names the job, and hits the server instead.
    project.last_lines_after_power_cuts("kill 1");
    assert_eq!(project.output(), ["once"]);
    project.expect("--system compose.yaml sweep --seeds 0..13", 0, "valid 13");
    file["x-sim"] = json!({"servers": ["a"]});
    project.define(file);
    project.expect(RUN, 1, "server cannot start");
    project.define(json!({"services": {"a": service("true", json!({}))}}));
    project.expect(RUN, 3, "no server is left");
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored restart_policy_limits_the_attempts_of_servers_and_jobs"]
fn restart_policy_limits_the_attempts_of_servers_and_jobs() {
    let Some(project) = Project::new("start-restarts") else {
        return;
    };
    let fail = "read n </count; echo $((n + 1)) >/count; test 0$n -ge 12 || exit 1";
    for (keys, code) in [
        (json!({"restart": "unless-stopped"}), 0),
        (json!({"restart": "on-failure:12"}), 0),
        (json!({"restart": "on-failure:11"}), 1),
        (
            json!({"restart": "always", "deploy": {"restart_policy": {"condition": "none"}}}),
            1,
        ),
        (json!({"restart": "sometimes"}), 2),
    ] {
        let text = ["valid", "would not restart", "not a restart policy"][code as usize];
        project
            .define(json!({"services": {"db": service(&format!("{fail}; {IDLE}"), keys.clone())}}));
        project.expect(RUN, code, text);
        project.define(json!({"services": {
            "db": service(IDLE, json!({"depends_on": after("job", "completed_successfully")})),
            "job": service(fail, keys),
        }}));
        project.expect(RUN, code, text);
    }
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored start_period_extends_the_limit_from_the_start_of_its_service"]
fn start_period_extends_the_limit_from_the_start_of_its_service() {
    let Some(project) = Project::new("start-period") else {
        return;
    };
    for (period, code, text) in [("10s", 0, "valid"), ("2s", 1, "plus 2003 ms")] {
        let mut db = service("sleep 65; : >/up; sleep 1000", health("test -e /up"));
        db["healthcheck"]["start_period"] = json!(period);
        db["depends_on"] = after("job", "completed_successfully");
        project.define(json!({"services": {"db": db, "job": service("sleep 40", json!({}))}}));
        project.expect(RUN, code, text);
    }
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored faults_interrupt_or_undo_the_first_start_only_on_request"]
fn faults_interrupt_or_undo_the_first_start_only_on_request() {
    let Some(project) = Project::new("start-faults") else {
        return;
    };
    let script = "test -e /begun || { : >/begun; sync; sleep 3; echo complete >/state; }
        echo state $(cat /state); : >/up; sleep 1000";
    project.define(json!({"services": {"db": service(script, json!({}))}}));
    let lines = project.last_lines_after_power_cuts("db counted as up after 5 s");
    assert_eq!(lines, ["state complete"; 12]);

    project.define(json!({
        "x-sim": {"first_start_faults": true},
        "services": {
            "db": service(script, health("test -e /up")),
            "job": service("true", json!({"depends_on": after("db", "healthy")})),
        },
    }));
    let lines = project.last_lines_after_power_cuts("job counted as a job");
    assert_eq!(lines, ["state"; 12]);
}

#[test]
fn dependency_has_a_head_start_but_is_not_awaited() {
    let Some(project) = Project::new("start-order") else {
        return;
    };
    for (delay_s, code, text) in [(0.1, 0, "valid"), (2.0, 1, "would not restart it")] {
        let mut keys = json!({"volumes": [volume("/data")]});
        let db = service(
            &format!("sleep {delay_s}; : >/data/up; {IDLE}"),
            keys.clone(),
        );
        keys["depends_on"] = after("db", "started");
        let app = service(&format!("test -e /data/up && {IDLE}"), keys);
        project.define(json!({"services": {"app": app, "db": db}}));
        project.expect(RUN, code, text);
    }
}

#[test]
fn reopening_a_port_does_not_prolong_the_first_start() {
    let Some(project) = Project::new("start-reopen") else {
        return;
    };
    project.add_program("listen", Value::Null);
    let reopen = "for n in 1 2 3 4 5; do listen tcp 0.0.0.0 80 3; sleep 1; done; sleep 1000";
    project.define(json!({"services": {
        "db": service(reopen, json!({"expose": [80]})),
        "worker": service(IDLE, json!({})),
    }}));
    project.expect(RUN, 0, "valid");
    assert_eq!(start_s(&project), 5);
}

#[test]
fn open_input_keeps_a_service_running() {
    let Some(project) = Project::new("start-input") else {
        return;
    };
    for key in ["tty", "stdin_open"] {
        for (is_set, code, text) in [(true, 0, "valid"), (false, 3, "no server is left")] {
            project
                .define(json!({"services": {"shell": service("exec sh", json!({key: is_set}))}}));
            project.expect(RUN, code, text);
        }
    }
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored slow_server_has_the_default_retries_and_a_start_period_after_a_kill"]
fn slow_server_has_the_default_retries_and_a_start_period_after_a_kill() {
    let Some(project) = Project::new("start-slow") else {
        return;
    };
    let keys = json!({"healthcheck": {"test": ["CMD-SHELL", "test -s /up"]}});
    let mut db = service(": >/up; sleep 70; echo >/up; sleep 1000", keys);
    project.0.write("kill.toml", "plan = [{ at_ms = 1, for_ms = 1, fault = { kind = 'kill', target = 'server 1', mode = 'power-cut' } }]");
    let run = "--system compose.yaml --scenario kill.toml --seed 1 --out run";
    for (period, code, text) in [("1s", 1, "server unhealthy"), ("20s", 0, "valid")] {
        db["healthcheck"]["start_period"] = json!(period);
        project.define(json!({"services": {"db": db}}));
        project.expect(run, code, text);
    }
}

#[test]
fn after_the_first_start_a_restart_policy_excuses_a_clean_exit() {
    let Some(project) = Project::new("start-over") else {
        return;
    };
    for (restart, script, extension, code, text) in [
        ("always", "sleep 1.1", json!({}), 0, "code 0 with `restart`"),
        ("no", "sleep 1.1", json!({}), 1, "server crashed"),
        ("always", "sleep 1.1; exit 1", json!({}), 1, "stops_after"),
        (
            "no",
            "test -e /a && sleep 99; : >/a; sleep 1.1",
            json!({"stops_after": ["anything"]}),
            0,
            "excused",
        ),
        (
            "no",
            IDLE,
            json!({"allow_panics": true}),
            2,
            "set `stops_after`",
        ),
    ] {
        let mut db = service(script, health("true"));
        db["restart"] = json!(restart);
        project.define(json!({"services": {"db": db}, "x-sim": {"services": {"db": extension}}}));
        project.expect(RUN, code, text);
    }
}
