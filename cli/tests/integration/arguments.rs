//! Tests the exit codes and error messages of the binary's command line.

use std::net::TcpListener;
use std::os::unix::fs::MetadataExt;
use std::process::{Command, Output};

fn zkcli(args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_zkcli"))
        .args(args)
        .output()
        .expect("the binary runs")
}

/// Asserts exit code 2, empty standard output, and one line on standard error that contains `word`.
fn fails_with(args: &[&str], word: &str) {
    let output = zkcli(args);
    let text = String::from_utf8(output.stderr).expect("standard error is UTF-8");
    assert_eq!(output.status.code(), Some(2), "{args:?}: {text}");
    assert_eq!(text.lines().count(), 1, "{args:?}: {text}");
    assert!(text.contains(word), "{args:?}: {text}");
    assert!(output.stdout.is_empty(), "{args:?}");
}

#[test]
fn usage_errors_exit_with_2_and_print_one_line() {
    fails_with(&["dance"], "dance");
    fails_with(&["get"], "get [-s] [-w] [-b] [-x] path");
    fails_with(&["-server", "nowhere:x", "ls", "/"], "nowhere:x");
    fails_with(
        &["-client-configuration", "file", "ls", "/"],
        "cannot read file",
    );
    fails_with(&["record"], "--hosts");
    fails_with(&["record", "--hosts", "127.0.0.1:1"], "--out");
    let record = |more: &[&'static str], word| {
        let args = ["record", "--hosts", "127.0.0.1:1", "--out", "/nowhere/h"];
        fails_with(&[&args, more].concat(), word);
    };
    record(&["--workload", "mix,tango"], "tango");
    record(&["--workload", "mix,mix"], "twice");
    record(&["--clients", "0"], "--clients");
    record(&["--seconds", "-1"], "-1");
    record(&["--chroot", "here"], "absolute");
    record(&["--service", "etcd"], "etcd");
    // An unwritable output file is reported before any server is contacted.
    record(&[], "/nowhere/h: ");
}

#[test]
fn recording_is_private_and_is_never_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("history.jsonl");
    let out = path.to_str().unwrap();
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = server.local_addr().unwrap().to_string();
    let route = format!("127.0.0.1:0={server}");
    let proxy = ["proxy", "--listen", &route, "--seconds", "1", "--out", out];
    assert_eq!(zkcli(&proxy).status.code(), Some(0));
    assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o600);
    let recorded = std::fs::read(&path).unwrap();
    fails_with(&proxy, "exists, and is not empty");
    let record = ["record", "--hosts", &server, "--out", out];
    fails_with(&record, "exists, and is not empty");
    assert_eq!(std::fs::read(&path).unwrap(), recorded);
}

#[test]
fn invalid_hosts_are_named() {
    for (hosts, named) in [("nowhere", "nowhere"), ("127.0.0.1:99999", "99999")] {
        fails_with(&["record", "--hosts", hosts, "--out", "/nowhere/h"], named);
    }
}

#[test]
fn help_lists_the_commands() {
    let output = zkcli(&["--help"]);
    assert_eq!(output.status.code(), Some(0));
    let text = String::from_utf8(output.stdout).expect("help is text");
    assert!(text.starts_with("Run ZooKeeper shell commands"), "{text}");
    for command in ["record", "proxy", "ls", "get", "quit"] {
        let begins = |line: &str| line.split_whitespace().next() == Some(command);
        assert!(text.lines().any(begins), "{command}: {text}");
    }
}

#[cfg(target_os = "linux")]
#[test]
fn failed_write_of_the_output_is_an_error() {
    let full = || std::fs::File::create("/dev/full").expect("the device exists");
    let [zkcli, zkcheck] = [env!("CARGO_BIN_EXE_zkcli"), env!("CARGO_BIN_EXE_zkcheck")];
    for (binary, argument) in [
        (zkcli, "--help"),
        (zkcli, "version"),
        (zkcheck, "--version"),
        (zkcheck, "properties"),
    ] {
        let mut command = Command::new(binary);
        let output = command.arg(argument).stdout(full()).output().unwrap();
        let text = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{argument}: {text}");
        assert!(text.contains("standard output: No space"), "{text}");
        let status = command.stderr(full()).status().unwrap();
        assert_eq!(status.code(), Some(2), "{argument}");
    }
}
