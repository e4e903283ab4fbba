//! The container's entrypoint script, with its directories relocated.

use crate::binary::{BINARY, Site, temp_dir};
use std::fs;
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
    ("ZOO_LOG_DIR", "/logs"),
];

#[test]
fn entrypoint_accepts_the_zookeeper_image_variables_as_any_user() {
    // If the configuration directory is not writable, zoo.cfg goes into the data directory.
    for (conf, written) in [("etc", "etc"), ("of-another-user", "data")] {
        let dir = temp_dir();
        let at = |name: &str| format!("{}/{name}", dir.path().display());
        fs::create_dir(at("etc")).expect("makes a directory");
        let script = SCRIPT.replace("/etc/gamekeeper", &at(conf));
        let script = script.replace("/var/lib/gamekeeper", &at("data"));
        fs::write(at("start"), script).expect("writes");
        let cfg = format!("{}/zoo.cfg", at(conf));
        let output = Command::new("sh")
            .args([&at("start"), BINARY, "check", &cfg])
            .envs(VARIABLES)
            .output()
            .expect("runs");
        let [out, err] =
            [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
        let cfg = format!("{}/zoo.cfg", at(written));
        assert_eq!(out, format!("{cfg}: the configuration is valid\n"));
        assert_eq!(
            err,
            format!("{}: ZOO_LOG_DIR has no effect here\n", at("start"))
        );
        let lines = fs::read_to_string(cfg).expect("is written");
        let expected = format!(
            "dataDir={}\nclientPort=2181\ntickTime=1000\nmaxClientCnxns=0\n\
             4lw.commands.whitelist=srvr, stat\nserver.1=a:1:2;2181\nserver.2=b:1:2;2181\n\
             admin.enableServer=false\nsnapCount=9\n",
            at("data")
        );
        assert_eq!(lines, expected);
    }
}

#[test]
fn the_takeover_variable_also_applies_to_a_mounted_configuration() {
    let site = Site::new("");
    let (dir, cfg) = (site.dir(), site.cfg());
    fs::write(format!("{dir}/start"), SCRIPT).expect("writes");
    let mut command = Command::new("sh");
    command
        .args([&format!("{dir}/start"), BINARY, &cfg])
        .envs([("ZOO_CONF_DIR", &dir), ("ZOO_DATA_DIR", &dir)])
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
    fs::write(at("start"), SCRIPT).expect("writes");
    fs::write(at("dynamic"), &lines).expect("writes");
    for cfg in [lines, format!("dynamicConfigFile={}\n", at("dynamic"))] {
        fs::write(at("zoo.cfg"), &cfg).expect("writes");
        let status = Command::new("sh")
            .args([&at("start"), "true"])
            .envs([("ZOO_CONF_DIR", dir.path()), ("ZOO_DATA_DIR", dir.path())])
            .status();
        assert!(status.expect("runs").success());
        let id = fs::read_to_string(at("myid")).expect("is written");
        assert_eq!(id, "2\n", "{cfg}");
        fs::remove_file(at("myid")).expect("deletes");
    }
}
