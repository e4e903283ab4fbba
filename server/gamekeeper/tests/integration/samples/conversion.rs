//! A server refuses to start on an earlier format, and prints commands that work when pasted.

use super::{Sample, check_samples, content, read_content, read_files, read_final_content, unpack};
use crate::binary::gamekeeper;
use crate::deployment::{Host, start_all};
use std::fs;
use std::process::Command;

/// Returns the commands in a refusal.
fn find_commands(text: &str) -> Vec<String> {
    assert!(text.contains("nothing was changed"), "{text}");
    let commands = text.lines().filter_map(|line| line.strip_prefix("    "));
    commands.map(String::from).collect()
}

/// Starts a server, which must exit without a change to its files. Returns the commands that it prints.
fn refuse(host: &Host) -> Vec<String> {
    let before = read_files(host);
    host.start();
    assert_eq!(host.wait_exit(), Some(2));
    assert!(read_files(host) == before, "a file has changed");
    find_commands(&host.read("log"))
}

/// Runs a command in a shell. Returns its output, as an error if it has failed.
fn paste(command: &str) -> Result<String, String> {
    let output = Command::new("sh").args(["-c", command]).output();
    let output = output.expect("runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() {
        Ok(text)
    } else {
        Err(text)
    }
}

/// Starts converted servers, and asserts that they have all that the clients wrote, except for the sessions.
fn assert_converted(hosts: &[Host]) {
    start_all(hosts);
    let expected = content::keep_persistent(&read_final_content(hosts));
    for host in hosts {
        let served = content::of_server(host);
        assert_eq!(content::keep_persistent(&served), expected);
        assert!(!served.iter().any(|line| line.contains("/ephemeral ")));
    }
}

#[test]
fn the_printed_command_converts_a_standalone_server() {
    check_samples(
        |sample| sample.needs_conversion() && !sample.is_case("ensemble"),
        |sample| {
            let hosts = sample.install("");
            let [command] = refuse(&hosts[0]).try_into().expect("one command");
            let output = paste(&command).expect("converts");
            assert!(!output.contains("may not overtake"), "{output}");
            assert!(!output.contains("predates the takeover"), "{output}");
            assert_converted(&hosts);
        },
    );
}

fn parse_zxid(output: &str) -> u64 {
    let (_, rest) = output.split_once("up to zxid 0x").expect(output);
    let (digits, _) = rest.split_once(' ').expect(output);
    u64::from_str_radix(digits, 16).expect(output)
}

#[test]
fn the_printed_commands_convert_an_ensemble_with_a_lagging_follower() {
    check_samples(
        |sample| sample.needs_conversion() && sample.is_case("ensemble"),
        |sample| {
            let hosts = sample.install("gamekeeper.bootstrap=false");
            let commands: Vec<_> = hosts.iter().map(refuse).collect();
            let export =
                |commands: &Vec<String>| parse_zxid(&paste(&commands[0]).expect("exports"));
            let zxids: Vec<u64> = commands.iter().map(export).collect();
            let mut by_zxid: Vec<_> = zxids.into_iter().zip(&hosts).collect();
            by_zxid.sort_by_key(|(zxid, _)| *zxid);
            let (lagging, latest) = (by_zxid[0].1, by_zxid[2].1);
            assert!(read_content(lagging).len() < read_content(latest).len());

            for (host, commands) in hosts.iter().zip(&commands) {
                let before = read_files(host);
                paste(&commands[1]).expect_err("needs the chosen export");
                assert!(read_files(host) == before, "a file has changed");
                let from = latest.path("data/export-conversion.1");
                let to = host.path("data/latest-conversion.1");
                assert!(
                    host.read("log")
                        .contains(&format!("is in {}", to.display()))
                );
                paste(&format!("cp -R {} {}", from.display(), to.display())).expect("copies");
                paste(&commands[1]).expect("restores");
            }
            assert_converted(&hosts);
        },
    );
}

#[test]
fn the_printed_command_works_without_a_configuration_file_in_any_directory() {
    let is_wanted = |sample: &Sample| sample.format == 3 && sample.is_case("stopped");
    check_samples(is_wanted, |sample| {
        let host = Host::new(1);
        let dir = host.path("it's a \"$HOME\" `dir`; *");
        fs::create_dir(&dir).expect("makes a directory");
        unpack(&sample.archive, &dir, &["--strip-components=1"]);
        // An interrupted conversion may have left an outdated export.
        fs::create_dir_all(dir.join("data/export-conversion.1/version-2/old")).expect("makes it");
        let output = gamekeeper(&[]).current_dir(&dir).output().expect("runs");
        let commands = find_commands(&String::from_utf8_lossy(&output.stderr));
        paste(&commands[0]).expect("converts");

        fs::remove_dir_all(host.path("data")).expect("removes");
        for name in ["data", "content"] {
            fs::rename(dir.join(name), host.path(name)).expect("moves");
        }
        host.configure("", "");
        assert_converted(&[host]);
    });
}
