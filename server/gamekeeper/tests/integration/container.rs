//! The container's entrypoint script, with its directories relocated. `ci/e2e/test_image.py` tests
//! the whole image.
#![cfg(target_os = "linux")]

use crate::binary::{BINARY, Site, temp_dir};
use crate::operator::{admin_site, connect, get};
use gamekeeper_testing::forms;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown, symlink};
use std::path::Path;
use std::process::{Command, Stdio};

const SCRIPT: &str = include_str!("../../../../packaging/entrypoint.sh");

const VARIABLES: [(&str, &str); 8] = [
    ("ZOO_MY_ID", "2"),
    ("ZOO_SERVERS", "server.1=a:1:2;2181 server.2=b:1:2;2181"),
    ("ZOO_TICK_TIME", "1000"),
    ("ZOO_MAX_CLIENT_CNXNS", "0"),
    ("ZOO_ADMINSERVER_ENABLED", "true"),
    ("ZOO_4LW_COMMANDS_WHITELIST", "srvr, stat"),
    ("ZOO_CFG_EXTRA", "admin.enableServer=false snapCount=9"),
    ("ZOO_LOG4J_PROP", "INFO"),
];

/// The entrypoint, with the configuration and the data in `dir`.
fn entrypoint(dir: &Path) -> Command {
    let script = SCRIPT.replace("=/etc/gamekeeper", "=/none/a");
    let script = script.replace("has_settings /conf", "false");
    let script = script.replace("=/var/lib/gamekeeper", "=/none/b");
    let script = script.replace(" in /data /datalog ", " in ");
    let script = script.replace("/proc/self/mountinfo", r#"<(echo "${MOUNTS:-}")"#);
    fs::write(dir.join("start"), script).expect("writes");
    let binaries = Path::new(BINARY).with_file_name("");
    let mut command = Command::new("bash");
    command
        .arg(dir.join("start"))
        .env_clear()
        .env("PATH", format!("{}:/usr/bin:/bin", binaries.display()))
        .envs([("ZOO_CONF_DIR", dir), ("ZOO_DATA_DIR", dir)])
        .env("ZOO_DATA_LOG_DIR", "");
    command
}

#[test]
fn entrypoint_accepts_the_zookeeper_image_variables_as_any_user() {
    // If the configuration directory is not writable, zoo.cfg goes into the data directory.
    for (conf, written) in [
        ("etc", "etc/zoo.cfg"),
        ("of-another-user", "data/generated/zoo.cfg"),
    ] {
        let dir = temp_dir();
        let at = |name: &str| format!("{}/{name}", dir.path().display());
        fs::create_dir(at("etc")).expect("makes a directory");
        let output = entrypoint(dir.path())
            .args(["gamekeeper", "check", "/conf/zoo.cfg"])
            .envs([("ZOO_CONF_DIR", at(conf)), ("ZOO_DATA_DIR", at("data"))])
            .envs(VARIABLES)
            .output()
            .expect("runs");
        let [out, err] =
            [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
        let cfg = at(written);
        assert_eq!(out, format!("{cfg}: the configuration is valid\n"));
        assert!(
            err.ends_with("gamekeeper: WARN: ZOO_LOG4J_PROP has no effect\n"),
            "{err}"
        );
        let lines = fs::read_to_string(cfg).expect("is written");
        let expected = format!(
            "dataDir={}\ntickTime=1000\ninitLimit=5\nsyncLimit=2\nautopurge.snapRetainCount=3\n\
             autopurge.purgeInterval=0\nmaxClientCnxns=0\nstandaloneEnabled=true\n\
             4lw.commands.whitelist=srvr, stat\nserver.1=a:1:2;2181\nserver.2=b:1:2;2181\n\
             admin.enableServer=false\nsnapCount=9\n",
            at("data")
        );
        assert_eq!(lines, expected);
    }
}

/// Returns the entrypoint's error if it stops before it has written anything. The server itself never
/// starts, because of an unknown option.
fn rejection(name: &str, value: &str) -> Option<String> {
    let dir = temp_dir();
    let value = value.replace("DATA", &dir.path().to_string_lossy());
    let output = entrypoint(dir.path())
        .args(["gamekeeper", "--unknown"])
        .env(name, value)
        .output()
        .expect("runs");
    let is_unchanged = dir.path().read_dir().expect("lists").count() == 1;
    is_unchanged.then(|| String::from_utf8_lossy(&output.stderr).into())
}

#[test]
fn a_data_volume_that_the_server_would_ignore_stops_it() {
    let anonymous = format!("1 1 0:0 /volumes/{:064}/_data DATA rw", 0);
    let named = "1 1 0:0 /volumes/data/_data DATA rw";
    assert_eq!(rejection("MOUNTS", &anonymous), None);
    for path in [
        "DATA/version-2",
        "/bitnami/zookeeper",
        "/var/lib/zookeeper/data",
    ] {
        let beside = |own: &str| rejection("MOUNTS", &format!("{own}\n2 1 0:0 /old {path} rw"));
        assert!(
            beside(&anonymous)
                .expect(path)
                .contains("would not write to the volume")
        );
        assert_eq!(beside(named), None);
    }
}

/// True if the generated configuration has no `dataLogDir`. `data` and `log` are the mounts of the
/// two directories, each a source directory and a file system type, or empty. Each of
/// `files` is `NAME` or `NAME=TEXT`. The variable `COMMAND` has arguments for the container's command.
fn is_log_with_data(data: &str, log: &str, files: &[&str], variables: &[(&str, &str)]) -> bool {
    let dir = temp_dir();
    let at = |name: &str| format!("{}/{name}", dir.path().display());
    let mut start = entrypoint(dir.path());
    let script = fs::read_to_string(at("start")).expect("reads");
    fs::write(at("start"), script.replace("/datalog", &at("log"))).expect("writes");
    for file in files {
        let (name, text) = file.split_once('=').unwrap_or((file, ""));
        let file = dir.path().join(name);
        fs::create_dir_all(file.with_file_name("")).expect("makes a directory");
        fs::write(file, text.replace("DIR/", &at(""))).expect("writes");
    }
    let mounts = [(data, "data"), (log, "log")].map(|(mount, name)| match mount.split_once(' ') {
        Some((source, kind)) => format!("1 1 0:0 {source} {} rw - {kind} a rw", at(name)),
        None => "1 1 0:0 / / rw - overlay a rw".into(),
    });
    let command = variables.iter().filter(|(name, _)| *name == "COMMAND");
    let output = start
        .arg("true")
        .args(command.map(|(_, value)| value))
        .envs([
            ("ZOO_DATA_DIR", at("data")),
            ("ZOO_DATA_LOG_DIR", at("log")),
        ])
        .env("MOUNTS", mounts.join("\n"))
        .envs(
            variables
                .iter()
                .map(|(name, value)| (name, value.replace("DIR/", &at("")))),
        )
        .output()
        .expect("runs");
    assert!(output.status.success(), "{output:?}");
    !fs::read_to_string(at("zoo.cfg"))
        .expect("is written")
        .contains("dataLogDir")
}

const NAMED: &str = "/volumes/data/_data ext4";

#[test]
fn a_new_log_goes_to_the_data_volume_if_that_lasts_longer() {
    let anonymous = &format!("/volumes/{:064}/_data ext4", 0);
    let empty_dir = "/kubelet/pods/1/volumes/kubernetes.io~empty-dir/a ext4";
    for (data, log, expected) in [
        (NAMED, "", true),
        (NAMED, anonymous, true),
        (NAMED, "/ tmpfs", true),
        (NAMED, empty_dir, true),
        ("/ xfs", anonymous, true),
        ("/of-the-host tmpfs", anonymous, true),
        (empty_dir, anonymous, true),
        (NAMED, NAMED, false),
        (NAMED, "/of-the-host tmpfs", false),
        (empty_dir, empty_dir, false),
        (anonymous, anonymous, false),
        ("/ tmpfs", anonymous, false),
        ("", NAMED, false),
    ] {
        assert_eq!(
            is_log_with_data(data, log, &[], &[]),
            expected,
            "{data}, {log}"
        );
    }
}

#[test]
fn the_operator_may_choose_the_directories_beside_a_single_volume() {
    for (name, value, expected) in [
        ("ZOO_DATA_LOG_DIR", "DIR/other", false),
        ("ZOO_CFG_EXTRA", "dataLogDir=DIR/log", false),
        ("ZOO_CFG_EXTRA", "dataDir=DIR/other", false),
        ("ZOO_CFG_EXTRA", "dataDir=DIR/data/below", true),
        ("ZOO_DATA_DIR", "DIR/data/below", true),
    ] {
        assert_eq!(
            is_log_with_data(NAMED, "", &[], &[(name, value)]),
            expected,
            "{name}={value}"
        );
    }
}

#[test]
fn stored_data_decides_where_the_log_is() {
    let segment = "data/gamekeeper/log.1";
    let joint = "data/gamekeeper/expected-log=1\nused\nDIR/data/gamekeeper\n";
    let separate = "data/gamekeeper/expected-log=1\nused\nDIR/log/gamekeeper\n";
    let exported = "data/version-2/log.1";
    let snapshot = "data/version-2/snapshot.1";
    let aside = |file: &str| file.replacen("gamekeeper", "before.1", 1);
    for (log, files, expected) in [
        (NAMED, &[segment, separate][..], true),
        (NAMED, &[segment, "log/gamekeeper/log.1"], true),
        (NAMED, &[joint], true),
        (NAMED, &[joint, "log/gamekeeper/log.1"], false),
        ("", &[separate], false),
        ("", &["data/version-2/snapshot"], false),
        ("", &["log/version-2/log"], false),
        ("", &[exported], true),
        ("", &["data/version-2/log.7fffffffffffffff"], false),
        ("", &["data/version-2/log.7ffffffffffffffe.taken"], false),
        ("", &[exported, "log/version-2/log.1"], false),
        (NAMED, &[exported], false),
        ("", &[exported, separate], false),
        ("", &[snapshot, &aside(joint)], true),
        ("", &[snapshot, &aside(separate)], false),
        (NAMED, &[snapshot, &aside(joint)], false),
        ("", &["data/myid", "data/before/epoch"], true),
        (
            "",
            &["data/gamekeeper/.lock", "data/gamekeeper/log-id"],
            true,
        ),
    ] {
        assert_eq!(
            is_log_with_data(NAMED, log, files, &[]),
            expected,
            "{files:?}"
        );
    }
}

#[test]
fn only_a_takeover_expects_the_log_of_zookeepers_snapshots_in_the_log_volume() {
    let snapshot = "data/version-2/snapshot.1";
    let import = [("COMMAND", "gamekeeper import /conf/zoo.cfg --accept-loss")];
    assert!(is_log_with_data(NAMED, "", &[snapshot], &import));
    assert!(!is_log_with_data(NAMED, NAMED, &[snapshot], &import));
    let kept = "data/kept/expected-log=1\nused\nDIR/data/gamekeeper\n";
    let takeover = [("ZOO_TAKEOVER", "true")];
    assert!(!is_log_with_data(NAMED, "", &[snapshot, kept], &takeover));
}

#[test]
fn the_members_of_another_image_stop_a_standalone_server() {
    for (name, value) in [
        ("ZOOKEEPER_SERVERS", "a:1:2;b:1:2"),
        ("ZOO_SERVERS", "a:1:2,b:1:2"),
        ("SERVER_COUNT", "3"),
    ] {
        assert!(
            rejection(name, value)
                .expect(name)
                .contains("several members")
        );
    }
    assert_eq!(rejection("ZOOKEEPER_SERVERS", "a:1:2;2181"), None);
}

#[test]
fn a_container_without_standalone_mode_or_members_lists_itself() {
    let dir = temp_dir();
    let output = entrypoint(dir.path())
        .args(["gamekeeper", "check", "/conf/zoo.cfg"])
        .env("ZOO_STANDALONE_ENABLED", "false")
        .output()
        .expect("runs");
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn the_takeover_variable_also_applies_to_a_mounted_configuration() {
    let site = Site::new("admin.enableServer=false");
    let dir = site.dir();
    let cfg = site.cfg();
    let mut command = entrypoint(dir.as_ref());
    command
        .args(["gamekeeper", &cfg])
        .env("ZOO_TAKEOVER", "true")
        .stderr(Stdio::piped());
    let mut server = site.run(&mut command);
    while !server.ask("ruok").contains("imok") {}
    assert!(fs::exists(format!("{dir}/data/version-2")).expect("looks"));
    server.logs("the takeover waits");
}

#[test]
fn the_server_id_comes_from_the_host_name_in_either_configuration_file() {
    let host = Command::new("uname").arg("-n").output().expect("runs");
    let host = String::from_utf8(host.stdout).expect("is UTF-8");
    let lines = format!("server.1=192.0.2.1:1:2\nserver.2={}:1:2\n", host.trim());
    let dir = temp_dir();
    let at = |name: &str| format!("{}/{name}", dir.path().display());
    fs::write(at("dynamic"), &lines).expect("writes");
    let spaced = lines.replace('=', " = ");
    for cfg in [
        lines,
        spaced,
        format!("dynamicConfigFile={}\n", at("dynamic")),
    ] {
        fs::write(at("zoo.cfg"), &cfg).expect("writes");
        let status = entrypoint(dir.path()).arg("true").status();
        assert!(status.expect("runs").success());
        let id = fs::read_to_string(at("myid")).expect("is written");
        assert_eq!(id, "2\n", "{cfg}");
        fs::remove_file(at("myid")).expect("deletes");
    }
}

/// Returns the server id that the entrypoint finds through `cfg`, or its error.
fn chosen_id(dir: &Path, cfg: &[u8]) -> Result<String, String> {
    fs::write(dir.join("zoo.cfg"), cfg).expect("writes");
    let output = entrypoint(dir).arg("true").output().expect("runs");
    let id = fs::read_to_string(dir.join("myid"));
    let _ = fs::remove_file(dir.join("myid"));
    id.map_err(|_| String::from_utf8_lossy(&output.stderr).into())
}

#[test]
fn the_entrypoint_finds_the_same_values_as_the_server() {
    let host = Command::new("uname").arg("-n").output().expect("runs");
    let host = String::from_utf8(host.stdout).expect("is UTF-8");
    let dir = temp_dir();
    let path = dir.path().display();
    let members = format!("\u{feff}server.2={}\\:1\\:2\r\n", host.trim());
    fs::write(dir.path().join("é"), members).expect("writes");
    let plain = format!("dynamicConfigFile={path}/\\u00e9\n");
    forms::assert_read_as(&plain, "2\n", |cfg| chosen_id(dir.path(), cfg));
    let continued = format!("a=1\rzookeeper.dynamicConfigFile : {path}/\\\n  ");
    let cfg = [continued.as_bytes(), b"\xe9\rb=\\\ndynamicConfigFile=c"].concat();
    assert_eq!(chosen_id(dir.path(), &cfg).as_deref(), Ok("2\n"));
    let script = format!("JVMFLAGS=-Dzookeeper.dynamicConfigFile={path}/é");
    fs::write(dir.path().join("java.env"), script).expect("writes");
    assert_eq!(chosen_id(dir.path(), b"").as_deref(), Ok("2\n"));
}

#[test]
fn a_directory_outside_ascii_is_escaped_unless_that_would_hide_data() {
    let dir = temp_dir();
    let start = || {
        entrypoint(dir.path())
            .args(["gamekeeper", "--unknown"])
            .env("ZOO_DATA_DIR", dir.path().join("é"))
            .env("ZOO_CFG_EXTRA", "superUser=東😀")
            .output()
            .expect("runs")
    };
    let cfg = dir.path().join("zoo.cfg");
    start();
    let lines = fs::read_to_string(&cfg).expect("is written");
    assert!(lines.contains("/\\u00e9\n"), "{lines}");
    assert!(lines.contains("=\\u6771\\ud83d\\ude00\n"), "{lines}");
    fs::remove_file(&cfg).expect("deletes");
    fs::create_dir_all(dir.path().join("Ã©/gamekeeper/log")).expect("makes a directory");
    let error = String::from_utf8(start().stderr).expect("is UTF-8");
    assert!(error.contains("/Ã© contains data"), "{error}");
    assert!(!cfg.exists());
}

/// Writes a script in place of `zkcli`, which prints its configuration and its other arguments.
fn install_fake_shell(dir: &Path) {
    let fake = dir.join("zkcli");
    fs::write(&fake, "#!/bin/sh\ncat \"$2\"; shift 2; echo \"$@\"").expect("writes");
    fs::set_permissions(&fake, fs::Permissions::from_mode(0o755)).expect("sets the mode");
}

#[test]
fn the_shell_gets_the_flags_of_a_script_in_each_form() {
    let dir = temp_dir();
    install_fake_shell(dir.path());
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).expect("sets the mode");
    let script = "A=-Da=é\nif true; then\n CLIENT_JVMFLAGS=$A\nfi\n";
    forms::assert_read_as(script, "a=\\u00e9\n\n", |bytes| {
        let path = dir.path().join("java.env");
        fs::write(&path, bytes).expect("writes");
        fs::set_permissions(path, fs::Permissions::from_mode(0o644)).expect("sets the mode");
        let output = entrypoint(dir.path())
            .arg("zkCli.sh")
            .env("PATH", format!("{}:/usr/bin:/bin", dir.path().display()))
            .output()
            .expect("runs");
        let [out, err] =
            [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).into());
        if output.status.success() {
            Ok(out)
        } else {
            Err(err)
        }
    });
}

#[test]
fn the_shell_keeps_its_jvm_flags_beside_a_configuration_file() {
    let dir = temp_dir();
    let file = format!("{}/client.properties", dir.path().display());
    fs::write(&file, "from=file\n").expect("writes");
    install_fake_shell(dir.path());
    let shell = |arguments: &[&str]| {
        let output = entrypoint(dir.path())
            .arg("zkCli.sh")
            .args(arguments)
            .env("PATH", format!("{}:/usr/bin:/bin", dir.path().display()))
            .env("CLIENT_JVMFLAGS", "-Dfrom=flag")
            .output();
        String::from_utf8(output.expect("runs").stdout).expect("is UTF-8")
    };
    assert_eq!(
        shell(&["-server", "a", "-client-configuration", &file, "ls", "/"]),
        "from=flag\nfrom=file\n-server a ls /\n"
    );
    assert_eq!(
        shell(&["get", "/a-client-configuration"]),
        "from=flag\nget /a-client-configuration\n"
    );
    assert_eq!(shell(&["-client-configuration", "/missing", "ls"]), "");
}

#[test]
#[ignore = "needs root; ci/check.sh runs it"]
fn an_entrypoint_run_as_root_follows_no_link_of_another_user() {
    const USER: u32 = 65_534;
    for command in [&["true"][..], &["zkServer.sh", "version"]] {
        let dir = temp_dir();
        let target = dir.path().join("target");
        let link = dir.path().join("link");
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).expect("sets the mode");
        fs::create_dir(&target).expect("makes a directory");
        symlink(&target, &link).expect("links");
        lchown(&link, Some(USER), None).expect("this test must run as root");
        let mut start = entrypoint(dir.path());
        // The host lacks the image's user.
        let script = fs::read_to_string(dir.path().join("start")).expect("reads");
        let script = script.replace("-user zookeeper", "-user nobody");
        let script = script.replace("-hR zookeeper", "-hR nobody");
        let script = script.replace("-w /logs", "-w /none");
        fs::write(dir.path().join("start"), script).expect("writes");
        let output = start.args(command).env("ZOO_DATA_DIR", &link).output();
        assert_eq!(target.metadata().expect("exists").uid(), 0, "{output:?}");
        assert_eq!(target.read_dir().expect("lists").count(), 0, "{output:?}");
    }
}

#[test]
#[ignore = "needs root; ci/check.sh runs it"]
fn an_entrypoint_run_as_root_sources_only_what_no_other_user_can_write() {
    for (setup, expected) in [
        ("true", "1000"),
        ("chown 1000 . java.env", "1000"),
        ("chmod 600 java.env", "0"),
        ("chmod 600 java.env; chmod 1777 .", "0"),
        ("chmod 600 java.env; chown 1000 .", ""),
        ("chmod 600 java.env; chmod 775 .", ""),
        ("chmod 620 java.env", ""),
        ("chmod 0 java.env; chown 1000 java.env", ""),
        (
            "chmod 600 java.env; install -o 1000 /dev/null zookeeper-env.sh",
            "",
        ),
        (
            "chmod 600 java.env; install -do 1000 a; mv java.env a; ln -s a/java.env",
            "",
        ),
    ] {
        let dir = temp_dir();
        let script = format!("chmod 755 .; umask 22; echo 'id -u >&2' > java.env; {setup}");
        let status = Command::new("sh")
            .args(["-ec", &script])
            .current_dir(&dir)
            .status();
        assert!(
            status.expect("runs").success(),
            "this test must run as root"
        );
        let output = entrypoint(dir.path())
            .args(["gamekeeper", "--version"])
            .output()
            .expect("runs");
        let text = String::from_utf8(output.stderr).expect("is UTF-8");
        assert_eq!(
            output.status.success(),
            !expected.is_empty(),
            "{setup}: {text}"
        );
        if expected.is_empty() {
            assert!(
                text.starts_with("gamekeeper: user 1000 cannot read"),
                "{setup}: {text}"
            );
        } else {
            assert_eq!(text.trim(), expected, "{setup}");
        }
    }
}

#[test]
fn a_path_in_the_configuration_is_no_option_of_a_command() {
    let dir = temp_dir();
    fs::write(dir.path().join("zoo.cfg"), "dynamicConfigFile=-ewplanted\n").expect("writes");
    let output = entrypoint(dir.path())
        .arg("true")
        .current_dir(&dir)
        .output();
    assert!(!dir.path().join("planted").exists(), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_admin_server_reveals_session_ids_only_at_an_address_that_the_operator_chose() {
    for (address, expected) in [("", 0), ("127.0.0.1", 4)] {
        let (site, admin) = admin_site(&format!("admin.serverAddress={address}"));
        let server = site.run(
            entrypoint(site.dir().as_ref())
                .arg("gamekeeper")
                .stderr(Stdio::piped()),
        );
        server.wait();
        let client = connect(&server).await;
        client.get("/", true).await.expect("reads");
        let cons = server.ask("cons");
        let hex = cons
            .split(',')
            .find_map(|field| field.strip_prefix("sid=0x"))
            .expect("is listed");
        let id = (u64::from_str_radix(hex, 16).expect("is a number") as i64).to_string();
        let (_, index) = get(admin, "/commands");
        let revealing = index
            .split('"')
            .filter(|link| link.starts_with("/commands/"))
            .map(|path| get(admin, path).1)
            .filter(|page| page.contains(&id) || page.contains(hex));
        assert_eq!(revealing.count(), expected);
    }
}
