//! Compose projects. A script stands in for Compose, and prints a file that is normalised already.
//! `exec/ci/compose.sh` uses the real one.
//!
//! Most servers here have no port and no health check, so the clients start 5 s after them.

mod action;
mod first_start;

use super::images::{Case, configuration, programs};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use tar::EntryType::Regular;

const RUN: &str = "--system compose.yaml --seed 1 --intensity 0 --out run";
const IDLE: &str = "sleep 1000";
const READY: &str = r#"echo '{"antithesis_setup": {"status": "complete"}}'; sleep 1000"#;

struct Project(Case);

fn service(script: &str, mut keys: Value) -> Value {
    keys["image"] = json!("./image.tar");
    keys["command"] = json!(["sh", "-c", script.replace('$', "$$")]);
    keys
}

fn volume(target: &str) -> Value {
    json!({"type": "volume", "source": "data", "target": target})
}

fn after(name: &str, condition: &str) -> Value {
    json!({name: {"condition": format!("service_{condition}")}})
}

impl Project {
    fn new(name: &str) -> Option<Project> {
        let case = Case::new(name, "image.tar", "")?;
        let layers = [programs().with(Regular, "data/initial", "from the image\n")];
        case.save(&layers, &configuration(&layers, Value::Null));
        case.write(
            "bin/docker-compose",
            "#!/bin/sh\n[ $1 = version ] || /bin/cat $2",
        );
        Some(Project(case))
    }

    fn define(&self, mut file: Value) {
        file["name"] = json!("test");
        file["x-sim"]["phases"] =
            json!({"warmup_ms": 1000, "faults_ms": 2000, "recovery_ms": 500, "finish_ms": 5000});
        self.0.write("compose.yaml", file.to_string());
    }

    /// Rebuilds the image with `config`, and with the program that `NAME.c` contains.
    fn add_program(&self, name: &str, config: Value) {
        let source = format!("{}/tests/compose/{name}.c", env!("CARGO_MANIFEST_DIR"));
        let program = self.0.0.join(name);
        let compiled = Command::new("cc")
            .args(["-w", "-pthread", &source, "-o"])
            .arg(&program)
            .status();
        assert!(compiled.unwrap().success());
        let layers = [programs().with(Regular, &format!("bin/{name}"), fs::read(program).unwrap())];
        self.0.save(&layers, &configuration(&layers, config));
    }

    fn bind(&self, source: &str, target: &str) -> Value {
        json!({"type": "bind", "source": self.0.0.join(source), "target": target, "bind": {}})
    }

    /// Defines a server, and a client whose test commands are these scripts.
    fn define_template(&self, commands: &[(&str, &str)]) {
        let _ = fs::remove_dir_all(self.0.0.join("main"));
        for (name, script) in commands {
            self.0
                .write(&format!("main/{name}"), format!("#!/bin/sh\n{script}"));
        }
        let volumes = [self.bind("main", "/opt/antithesis/test/v1/main")];
        self.define(json!({"services": {
            "db": service(IDLE, json!({})),
            "workload": service(READY, json!({"volumes": volumes})),
        }}));
    }

    fn expect(&self, args: &str, code: i32, text: &str) -> String {
        self.0.expect(args, code, text)
    }

    /// Returns the lines that the processes of the last run have printed.
    fn output(&self) -> Vec<String> {
        let trace = fs::read_to_string(self.0.0.join("run/trace.log")).unwrap();
        trace
            .lines()
            .filter_map(|line| line.split_once("| "))
            .map(|(_, text)| text.into())
            .collect()
    }

    /// Cuts the power of the first server with several seeds. Returns the last line of each run.
    fn last_lines_after_power_cuts(&self, note: &str) -> Vec<String> {
        let fault = "{ kind = 'kill', target = 'server 1', mode = 'power-cut' }";
        self.0.write(
            "cut.toml",
            format!("plan = [{{ at_ms = 1, for_ms = 1000, fault = {fault} }}]"),
        );
        let last_line = |seed| {
            self.expect(
                &format!("--system compose.yaml --scenario cut.toml --seed {seed} --out run"),
                0,
                note,
            );
            self.output().pop().unwrap()
        };
        (0..12).map(last_line).collect()
    }
}

#[test]
fn compose_file_is_read_however_it_was_saved() {
    let Some(project) = Project::new("compose-saved") else {
        return;
    };
    project.define(json!({"services": {"db": service(IDLE, json!({}))}}));
    let plain = fs::read_to_string(project.0.0.join("compose.yaml")).unwrap();
    project.0.write("normalised.json", &plain);
    let stub = "#!/bin/sh\n[ $1 = version ] || /bin/cat normalised.json";
    project.0.write("bin/docker-compose", stub);
    for bytes in super::inputs::saved_forms(&format!("{plain}\n")) {
        fs::write(project.0.0.join("compose.yaml"), bytes).unwrap();
        project.expect(RUN, 0, "valid");
    }
    // This is how Compose rejects an env file in UTF-16.
    let stub = r#"#!/bin/sh
        [ $1 = version ] || { printf %s 'unexpected character in variable name "A\x00=\x00"' >&2; exit 1; }"#;
    project.0.write("bin/docker-compose", stub);
    project.expect(RUN, 2, "UTF-16");
}

#[test]
fn services_start_in_the_order_of_their_dependencies() {
    let Some(project) = Project::new("compose-order") else {
        return;
    };
    let healthcheck = json!({"test": ["CMD-SHELL", "test -e /up"]});
    project.define(json!({"services": {
        "app": service("echo app $$ {id} $HOSTNAME; sleep 1000", json!({
            "depends_on": after("migrate", "completed_successfully"),
            "deploy": {"replicas": 2},
            "init": true,
            "hostname": "same",
        })),
        "db": service("sleep 3; echo db $$; : >/up; sleep 1000", json!({"healthcheck": healthcheck})),
        "migrate": service("sleep 1; echo migrate", json!({"depends_on": after("db", "healthy")})),
    }}));
    let printed = project.expect(RUN, 0, "servers    app-1, app-2, db\nset-up     migrate\n");
    assert!(printed.contains("only crashes and health were checked"));
    assert_eq!(
        project.output(),
        ["db 1", "migrate", "app 7 {id} same", "app 7 {id} same"]
    );

    project.define(json!({"services": {
        "app": service(IDLE, json!({"depends_on": after("db", "healthy")})),
        "db": service(IDLE, json!({"healthcheck": healthcheck})),
    }}));
    project.expect(RUN, 1, "db: the health command has not succeeded");
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored volume_of_one_server_loses_only_its_unsynced_writes"]
fn volume_of_one_server_loses_only_its_unsynced_writes() {
    let Some(project) = Project::new("compose-volume") else {
        return;
    };
    let writer = "cd /data; test -e synced && exec sleep 1000
        echo synced >synced; sync; sleep 5.5; echo unsynced >>synced; sleep 1000";
    // The client reads while the server is down, and mounts the volume elsewhere.
    let reader = "cd /mnt/v; sleep 0.2; echo client >own; sleep 1.3; cd -P ..; echo $PWD $(cat v/initial v/own v/synced)";
    let mut file = json!({
        "x-sim": {"clients": ["reader"]},
        "services": {
            "db": service(writer, json!({"volumes": [volume("/data")]})),
            "reader": service(reader, json!({"volumes": [volume("/mnt/v")]})),
        },
    });
    project.define(file.clone());
    let lines = project.last_lines_after_power_cuts("valid");
    let kept = "/mnt from the image client synced";
    assert!(lines.iter().all(|it| it.starts_with(kept)), "{lines:?}");
    assert!(lines.iter().any(|it| it == kept), "{lines:?}");
    project.expect("export run --out out", 0, "exported");
    assert_eq!(
        fs::read(project.0.0.join("out/02-db-end/files/data/own")).unwrap(),
        b"client\n"
    );

    file["services"]["other"] = service(IDLE, json!({"volumes": [volume("/data")]}));
    project.define(file);
    let lines = project.last_lines_after_power_cuts("servers db, other, so it loses nothing");
    assert!(
        lines.iter().all(|it| it.ends_with("synced unsynced")),
        "{lines:?}"
    );
}

#[test]
fn bind_mounts_are_shared_and_never_change_the_host() {
    let Some(project) = Project::new("compose-binds") else {
        return;
    };
    project.0.write("tree/db/file", "real\n");
    let mut parent = project.bind("tree", "/tree");
    parent["read_only"] = json!(true);
    let writer = "echo changed >>/db/file; mv /db/file /db/moved; : >/new/file; sleep 1000";
    let reader = "sleep 0.5; rm /tree/db/moved 2>/dev/null; echo /tree/db/* $(cat /tree/db/*)";
    project.define(json!({
        "x-sim": {"clients": ["reader"]},
        "services": {
            "db": service(writer, json!({"volumes": [project.bind("tree/db", "/db"), project.bind("new", "/new")]})),
            "reader": service(reader, json!({"volumes": [parent]})),
        },
    }));
    project.expect(RUN, 0, "valid");
    assert_eq!(project.output(), ["/tree/db/moved real changed"]);
    assert_eq!(
        fs::read(project.0.0.join("tree/db/file")).unwrap(),
        b"real\n"
    );
    assert!(!project.0.0.join("new").exists());
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored writes_of_a_client_do_not_sync_the_names_of_the_server"]
fn writes_of_a_client_do_not_sync_the_names_of_the_server() {
    let Some(project) = Project::new("compose-journal") else {
        return;
    };
    let writer = "cd /data; test -e /started && exec sleep 1000
        : >/started; sync; sleep 5.2; mv initial renamed; sleep 1000";
    let reader = "cd /data; sleep 0.5; echo x >log; sleep 1; echo *";
    project.define(json!({
        "x-sim": {"clients": ["reader"]},
        "services": {
            "db": service(writer, json!({"volumes": [volume("/data")]})),
            "reader": service(reader, json!({"volumes": [volume("/data")]})),
        },
    }));
    let lines = BTreeSet::from_iter(project.last_lines_after_power_cuts("valid"));
    assert_eq!(Vec::from_iter(lines), ["initial log", "log renamed"]);
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored program_in_a_volume_survives_the_power_cut_of_its_server"]
fn program_in_a_volume_survives_the_power_cut_of_its_server() {
    let Some(project) = Project::new("compose-mapping") else {
        return;
    };
    let writer = "test -e /data/initial && cat /bin/sh >/data/initial && sync && mv /data/initial /data/sh; sync; sleep 1000";
    let reader = "sleep 0.5; /data/sh -c 'sleep 2; echo alive'";
    project.define(json!({
        "x-sim": {"clients": ["reader"]},
        "services": {
            "db": service(writer, json!({"volumes": [volume("/data")]})),
            "reader": service(reader, json!({"volumes": [volume("/data")]})),
        },
    }));
    assert_eq!(project.last_lines_after_power_cuts("valid")[0], "alive");
}

#[test]
fn part_of_a_bind_mount_is_no_mount_point_for_its_writer() {
    let Some(project) = Project::new("compose-parts") else {
        return;
    };
    project.0.write("tree/out/file", "");
    let writer = "cd /tree/out; cd -P ..; echo $PWD >new; mv new out/file; sleep 5.2; mv out moved; sleep 1000";
    let reader = "sleep 0.5; cd /part; cat file; cd -P ..; echo $PWD";
    project.define(json!({
        "x-sim": {"clients": ["reader"]},
        "services": {
            "db": service(writer, json!({"volumes": [project.bind("tree", "/tree")]})),
            "reader": service(reader, json!({"volumes": [project.bind("tree/out", "/part")]})),
        },
    }));
    project.expect(RUN, 0, "valid");
    assert_eq!(project.output(), ["/tree", "/"]);
}

#[test]
fn services_see_one_directory_through_nested_bind_mounts() {
    let Some(project) = Project::new("compose-nesting") else {
        return;
    };
    project.0.write("tree/out/log", "old\n");
    let whole = json!({"volumes": [project.bind("tree", "/tree")]});
    let part = json!({"volumes": [project.bind("tree/out", "/out")]});
    project.define(json!({
        "x-sim": {"clients": ["whole", "part"]},
        "services": {
            "db": service("echo new >/tree/out/log; sleep 1000", whole.clone()),
            "whole": service("sleep 0.5; cat /tree/out/log", whole),
            "part": service("sleep 0.5; cat /out/log", part),
        },
    }));
    project.expect(RUN, 0, "valid");
    assert_eq!(project.output(), ["new", "new"]);
}

#[test]
fn paths_resolve_through_mounts_as_on_linux() {
    let Some(project) = Project::new("compose-mounts") else {
        return;
    };
    for path in ["one/sub/file", "two/file", "three/file", "file"] {
        project.0.write(path, "");
    }
    project.add_program("mounts", Value::Null);
    let parse = |line: &str| match Vec::from_iter(line.split(' '))[..] {
        ["tmpfs", target, _] => json!({"type": "tmpfs", "target": target}),
        [source, target, access] => {
            let mut mount = project.bind(source, target);
            mount["read_only"] = json!(access == "ro");
            mount
        }
        _ => panic!("`{line}` is not a mount"),
    };
    let volumes = Vec::from_iter(include_str!("mounts.txt").lines().map(parse));
    let server = service("/bin/mounts; sleep 1000", json!({"volumes": volumes}));
    project.define(json!({"services": {"db": server}}));
    project.expect(RUN, 0, "valid");
    assert_eq!(project.output(), ["0 failures"]);
}

#[test]
fn missing_bind_source_is_an_empty_directory() {
    let Some(project) = Project::new("compose-missing-bind") else {
        return;
    };
    project.0.write("conf/file", "");
    let mut volumes = [
        project.bind("conf/keys", "/keys"),
        project.bind("conf", "/conf"),
    ];
    for mount in &mut volumes {
        mount["read_only"] = json!(true);
    }
    let script = "cd /keys && test ! -w . && echo * /conf/*; sleep 1000";
    project.define(json!({"services": {"db": service(script, json!({"volumes": volumes}))}}));
    project.expect(RUN, 0, "the bind source conf/keys does not exist");
    assert_eq!(project.output(), ["* /conf/file /conf/keys"]);
    assert!(!project.0.0.join("conf/keys").exists());

    volumes[0]["bind"]["create_host_path"] = json!(false);
    project.define(json!({"services": {"db": service(script, json!({"volumes": volumes}))}}));
    project.expect(RUN, 2, "create it, or remove its mount");
}

#[test]
fn init_forwards_a_signal_to_the_command() {
    let Some(project) = Project::new("compose-init") else {
        return;
    };
    let client = "trap 'echo forwarded' TERM; kill -KILL 1; kill -TERM 1; echo alive";
    project.define(json!({
        "x-sim": {"clients": ["client"]},
        "services": {
            "db": service(IDLE, json!({})),
            "client": service(client, json!({"init": true})),
        },
    }));
    project.expect(RUN, 0, "valid");
    assert_eq!(project.output(), ["forwarded", "alive"]);
}

#[test]
fn test_commands_of_a_service_that_has_exited_are_missed() {
    let Some(project) = Project::new("compose-exited") else {
        return;
    };
    project.0.write("a/parallel_driver_a", "#!/bin/sh\ntrue");
    project.0.write("b/anytime_b", "#!/bin/sh\nfalse");
    let template =
        |source| json!({"volumes": [project.bind(source, "/opt/antithesis/test/v1/main")]});
    project.define(json!({"services": {
        "db": service(&format!("sleep 1; {READY}"), json!({})),
        "verifier": service("true", template("b")),
        "workload": service(IDLE, template("a")),
    }}));
    project.expect(RUN, 3, "`main/anytime_b` could not run, because verifier");
}

#[test]
fn keys_are_applied_or_listed_or_rejected() {
    let Some(project) = Project::new("compose-keys") else {
        return;
    };
    let mounting = |source| json!({"volumes": [project.bind(source, "/mounted")]});
    for (keys, code, text) in [
        (
            json!({"ports": [{"target": 80}], "restart": "always"}),
            0,
            "not applied in the simulator: ports\n",
        ),
        (
            json!({"privileged": true}),
            2,
            "service `db`: `privileged` is not simulated",
        ),
        (
            json!({"deploy": {"mode": "global"}}),
            2,
            "`deploy.mode` is not simulated",
        ),
        (json!({"deploy": {"replicas": 51}}), 2, "1 to 50 servers"),
        (mounting("/dev/null"), 2, "is a socket, a device"),
        (mounting("/run/missing.sock"), 2, "is a socket, a device"),
        (
            json!({"labels": {"com.antithesis.exclude_from_faults": "fire"}}),
            2,
            "`fire` is not one of",
        ),
    ] {
        project.define(json!({"services": {"db": service(IDLE, keys)}}));
        project.expect(RUN, code, text);
    }
    project
        .define(json!({"x-sim": {"client_s": []}, "services": {"db": service(IDLE, json!({}))}}));
    project.expect(RUN, 2, "`x-sim`: unknown field `client_s`");
    project.define(json!({"services": {"db": {"build": {"context": "."}}}}));
    let printed = project.expect(RUN, 2, "compose.yaml build db` builds it");
    assert!(printed.contains("image `test-db`"), "{printed}");
}

#[test]
fn one_error_lists_all_rejected_keys_before_any_image_is_needed() {
    let Some(project) = Project::new("compose-rejections") else {
        return;
    };
    let socket = project.bind("/run/docker.sock", "/run/docker.sock");
    project.define(json!({
        "services": {
            "a": {"privileged": true, "tty": true, "ipc": "host"},
            "b": {"cap_add": ["CHOWN", "NET_ADMIN"], "ipc": "host", "volumes": [socket]},
        },
        "volumes": {"data": {"driver": "nfs", "external": true}},
    }));
    for text in [
        "service `a`: `ipc: host`, `privileged` are not simulated",
        "service `b`: `cap_add: NET_ADMIN`, `ipc: host`, the mount of /run/docker.sock",
        "volume `data`: `volumes.driver` is not simulated",
    ] {
        project.expect(RUN, 2, text);
    }
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored read_only_service_writes_only_to_its_mounts_also_after_a_power_cut"]
fn read_only_service_writes_only_to_its_mounts_also_after_a_power_cut() {
    let Some(project) = Project::new("compose-read-only") else {
        return;
    };
    let script = "echo $(for path in /new /etc/hosts /data/new /tmp/new /dev/shm/new; do
        true 2>/dev/null >>$path && echo $path; done); sleep 1000";
    let keys = json!({"read_only": true, "volumes": [volume("/data")], "tmpfs": ["/tmp"]});
    project.define(json!({"services": {"db": service(script, keys)}}));
    for line in project.last_lines_after_power_cuts("valid") {
        assert_eq!(line, "/data/new /tmp/new /dev/shm/new");
    }
}

#[test]
fn private_file_belongs_to_each_of_its_services_and_its_mode_is_an_input() {
    let Some(project) = Project::new("compose-private") else {
        return;
    };
    project.0.write("key", "secret\n");
    let set_mode =
        |mode| fs::set_permissions(project.0.0.join("key"), fs::Permissions::from_mode(mode));
    let mut key = project.bind("key", "/key");
    key["read_only"] = json!(true);
    let script = "test -O /key && cat /key; sleep 1000";
    let reader = |user| service(script, json!({"user": user, "volumes": [key]}));
    project.define(json!({"services": {"a": reader("7"), "b": reader("8")}}));
    set_mode(0o600).unwrap();
    project.expect(RUN, 0, "valid");
    assert_eq!(project.output(), ["secret", "secret"]);
    project.expect("pack run", 2, "only their owner may read");
    project.expect("pack run --include key", 0, "verified");
    set_mode(0o640).unwrap();
    project.expect("replay run.simpack", 0, "the fingerprint matches");
    project.expect("pack run", 2, "mode:key has changed");
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored certificate_error_suggests_today_whose_date_all_later_commands_share"]
fn certificate_error_suggests_today_whose_date_all_later_commands_share() {
    const EARLIER: &str = "--start-time 1750000000";
    let Some(project) = Project::new("compose-today") else {
        return;
    };
    let check = "echo x509: certificate has expired or is not yet valid; exit 1";
    let mut file = json!({
        "x-sim": {"check": "check"},
        "services": {"db": service(IDLE, json!({})), "check": service(check, json!({}))},
    });
    project.define(file.clone());
    project.expect(RUN, 1, "set `start_time: today`");
    file["x-sim"]["start_time"] = json!("today");
    project.define(file);
    assert!(
        !project
            .expect(RUN, 1, "--start-time")
            .contains("start_time")
    );

    let sweep = "--system compose.yaml sweep --seeds 0..2 --intensity 0 --shard";
    project.expect(&format!("{sweep} 0/2 {EARLIER}"), 1, EARLIER);
    project.expect(&format!("{sweep} 0/2 --resume"), 1, EARLIER);
    project.expect(&format!("{sweep} 1/2"), 1, EARLIER);
    project.expect("merge runs", 1, EARLIER);
    project.expect("shrink runs/seed-1 --out small.toml", 0, "small.toml");
    let shrunk = fs::read_to_string(project.0.0.join("small.toml")).unwrap();
    assert!(shrunk.contains("start_time = 1750000000"), "{shrunk}");
    project.expect(&format!("{sweep} 1/2"), 1, "check failed");
    project.expect("merge runs", 2, "different versions of the date");
}

#[test]
fn replay_needs_no_compose_and_only_one_private_file_has_passwords() {
    const PASSWORD: &str = "hunter2";
    let Some(project) = Project::new("compose-replay") else {
        return;
    };
    let keys = json!({"environment": {"PASSWORD": PASSWORD}, "secrets": [{"source": "key"}]});
    project.define(json!({
        "services": {"db": service("sleep 1.5; test $PASSWORD != $(cat /run/secrets/key) && sleep 1000", keys)},
        "secrets": {"key": {"content": PASSWORD}},
    }));
    project.expect(
        "--system compose.yaml sweep --seeds 0..1 --intensity 0 --html page",
        1,
        "server crashed",
    );
    for name in ["compose.yaml", "bin/docker-compose", "image.tar"] {
        fs::remove_file(project.0.0.join(name)).unwrap();
    }
    let directories =
        ["runs", "runs/seed-0", "page"].map(|it| fs::read_dir(project.0.0.join(it)).unwrap());
    let mut files = Vec::from_iter(
        directories
            .into_iter()
            .flatten()
            .map(|it| it.unwrap().path()),
    );
    files.retain(|it| fs::read_to_string(it).is_ok_and(|text| text.contains(PASSWORD)));
    assert_eq!(files, [project.0.0.join("runs/seed-0/compose.json")]);
    assert_eq!(
        files[0].metadata().unwrap().permissions().mode() & 0o777,
        0o600
    );
    assert!(
        !project
            .expect("merge runs --junit", 1, "testsuite")
            .contains(PASSWORD)
    );
    project.expect("replay runs/seed-0", 1, "the fingerprint matches");
    project.expect("pack runs/seed-0", 0, "image      ./image.tar");
    fs::remove_dir_all(project.0.0.join("cache")).unwrap();
    project.expect("replay runs/seed-0.simpack", 1, "the fingerprint matches");
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored test_commands_overlap_only_as_documented"]
fn test_commands_overlap_only_as_documented() {
    let Some(project) = Project::new("compose-templates") else {
        return;
    };
    let script = |name: &str| format!("echo +{name}; sleep 0.6; echo -{name}");
    let kinds = [
        "first",
        "parallel_driver",
        "serial_driver",
        "singleton_driver",
        "anytime",
        "eventually",
        "finally",
    ];
    let commands = kinds.map(|kind| (format!("{kind}_a"), script(kind)));
    project.define_template(
        &commands
            .each_ref()
            .map(|(name, script)| (name.as_str(), script.as_str())),
    );
    let mut seen = Vec::new();
    for seed in 0..16 {
        project.expect(
            &RUN.replace("--seed 1", &format!("--seed {seed}")),
            0,
            "clients    workload",
        );
        let output = project.output();
        assert_eq!(output[..2], ["+first", "-first"]);
        let count = |line: &str| output.iter().filter(|it| *it == line).count();
        assert_eq!(count("+eventually") + count("+finally"), 1, "{output:?}");
        let other_drivers = count("+parallel_driver") + count("+serial_driver");
        assert!(count("+singleton_driver") == 0 || count("+singleton_driver") + other_drivers == 1);
        let mut drivers = Vec::new();
        let mut has_ended = false;
        for line in &output {
            let (sign, kind) = line.split_at(1);
            assert!(
                !has_ended || sign == "-" && !kind.ends_with("driver"),
                "{output:?}"
            );
            has_ended |= matches!(kind, "eventually" | "finally");
            match (sign, kind) {
                ("+", "parallel_driver") => {
                    assert!(drivers.iter().all(|it| *it == kind), "{output:?}")
                }
                ("+", "serial_driver" | "finally") => assert!(drivers.is_empty(), "{output:?}"),
                _ => {}
            }
            if kind.ends_with("driver") && sign == "+" {
                drivers.push(kind);
                seen.extend((drivers.len() > 1).then(|| "overlap".to_string()));
            } else if kind.ends_with("driver") {
                drivers.pop();
            }
            seen.push(kind.into());
        }
    }
    for kind in kinds.iter().chain(&["overlap"]) {
        assert!(seen.iter().any(|it| it == kind), "no run has {kind}");
    }
}

#[test]
fn template_that_fails_or_cannot_run_is_not_valid() {
    let Some(project) = Project::new("compose-commands") else {
        return;
    };
    let driver = ("parallel_driver_a", "true");
    for (commands, code, text) in [
        (
            &[("serial_driver_a", "echo why; exit 4")][..],
            1,
            "`main/serial_driver_a` exited with code 4",
        ),
        (&[driver, ("eventually_a", IDLE)], 1, "invalid: timeout"),
        (&[("first_a", "true")], 3, "needs a driver"),
        (
            &[("parallel_driver_a", IDLE), ("finally_a", "false")],
            3,
            "`main/finally_a` cannot run",
        ),
        (
            &[driver, ("paralel_driver_b", "false")],
            0,
            "`main/paralel_driver_b` never runs",
        ),
    ] {
        project.define_template(commands);
        project.expect(RUN, code, text);
    }
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored antithesis_setup_has_kills_only_on_request_and_honours_exclusions"]
fn antithesis_setup_has_kills_only_on_request_and_honours_exclusions() {
    let Some(project) = Project::new("compose-faults") else {
        return;
    };
    let labels = json!({"com.antithesis.exclude_from_faults": "kill"});
    project.define(json!({"services": {
        "db": service(IDLE, json!({"init": true})),
        "proxy": service(IDLE, json!({"labels": labels})),
    }}));
    let sweep = "--system compose.yaml sweep --seeds 0..13";
    let has_kills = |results: &str| {
        let printed = project.expect(&format!("merge {results} --json"), 0, "faults");
        let summary: Value = serde_json::from_str(printed.lines().next().unwrap()).unwrap();
        let faults = summary["faults"].as_object().unwrap();
        faults.keys().any(|kind| kind.contains("kill"))
    };
    project.expect(sweep, 0, "kills and disk faults were off");
    assert!(!has_kills("runs"));
    project.expect("--system compose.yaml explore", 2, "add --all-faults");
    let printed = project.expect(
        &format!("{sweep} --all-faults --out all"),
        0,
        "db, proxy (no faults)",
    );
    assert!(
        has_kills("all") && !printed.contains("were off"),
        "{printed}"
    );
}

#[test]
fn section_of_an_included_file_is_rejected() {
    let Some(project) = Project::new("compose-include") else {
        return;
    };
    project.define(json!({"include": ["a/outer.yaml"], "services": {}}));
    project
        .0
        .write("a/outer.yaml", "include: [{path: [inner.yaml]}]");
    project.0.write("a/inner.yaml", "x-sim: {check: check}");
    project.expect(RUN, 2, "a/inner.yaml; move it to the including file");
}

#[test]
fn start_period_extends_the_limit_for_operations() {
    let Some(project) = Project::new("compose-slow-recovery") else {
        return;
    };
    let script = format!(
        "{}; op read null ok; while op read null fail; do sleep 9; done",
        super::liveness::OP
    );
    let health = json!({"test": ["CMD", "sh", "-c", ":"], "start_period": "30s"});
    project.define(json!({"services": {"db": service(&script, json!({"healthcheck": health}))}}));
    project.expect(RUN, 1, "plus 30000 ms (`start_period`) of the last fault");
}

#[test]
fn voters_are_the_replicas_of_a_service() {
    let Some(project) = Project::new("compose-voters") else {
        return;
    };
    project.define(json!({
        "x-sim": {"voters": ["db"]},
        "services": {"db": service(IDLE, json!({"deploy": {"replicas": 3}}))},
    }));
    project
        .0
        .write("outage.toml", "plan = []\nminority_outage = 'pause'");
    let args = "--system compose.yaml --seed 1 --scenario outage.toml";
    project.expect(args, 0, "the failover check was skipped");
}
