//! Protocol tests written as scripts: `testdata/*.txt`.
//!
//! Lines that begin with `#` explain the scenario. Every other line is a command, followed by an
//! indented transcript of what the servers sent and did. `GAMEKEEPER_REWRITE=1` regenerates the
//! indented lines; review the diff before you commit it.
//!
//! | command | effect |
//! |---|---|
//! | `ensemble VOTERS OBSERVERS ENTRIES` | creates a cluster that keeps ENTRIES delivered entries in memory |
//! | `start`, `crash`, `wipe`, `lose-epochs`, `snapshot` IDS | applies the action to each server |
//! | `confirm` IDS | makes each of these leaders confirm its leadership with a quorum |
//! | `reconfig LEADER VOTERS…` | asks the leader to change the set of voters to VOTERS |
//! | `reconfig-enabled` | enables `reconfig`; must precede `start` |
//! | `propose ID [N]` | proposes transactions on a leader |
//! | `pause-disk`, `resume-disk` IDS | pauses or resumes the disk operations of these servers |
//! | `disconnect A B`, `reconnect` | partitions A from B until `reconnect` |
//! | `mute A B` | blocks messages from A to B until `reconnect` |
//! | `break A B`, `break-election A B` | closes every link between A and B, or only the election link |
//! | `run` | runs until only timeouts are pending |
//! | `wait MS` | runs for MS milliseconds of virtual time |
//! | `logs` | prints every server's log |

use super::cluster::TestCluster;
use super::disk::Disk;
use crate::base::ServerId;
use crate::replication::zab::LinkKind;
use std::path::Path;

fn ids(words: &[&str]) -> Vec<ServerId> {
    let id = |word: &&str| ServerId(word.parse().expect("a server id"));
    words.iter().map(id).collect()
}

fn ensemble(words: &[&str]) -> TestCluster {
    let number = |i: usize| -> u8 { words[i].parse().expect("a number") };
    let mut cluster = TestCluster::new(number(0), number(1));
    cluster.config.history_entries_max = usize::from(number(2));
    cluster.logging = true;
    cluster.terse = true;
    cluster
}

fn run_on_server(cluster: &mut TestCluster, command: &str, id: ServerId) {
    match command {
        "start" => cluster.start(id),
        "crash" => cluster.crash(id, 0, 0),
        "wipe" => cluster.corrupt(id, |disk| *disk = Disk::default()),
        "lose-epochs" => cluster.corrupt(id, |disk| disk.epochs = None),
        "snapshot" => cluster.snapshot(id),
        "confirm" => cluster.confirm(id),
        "pause-disk" => drop(cluster.paused_disks.insert(id)),
        "resume-disk" => drop(cluster.paused_disks.remove(&id)),
        _ => panic!("unknown command {command:?}"),
    }
}

fn run_command(cluster: &mut TestCluster, command: &str, words: &[&str]) {
    match command {
        "propose" => {
            let times = words.get(1).map_or(1, |n| n.parse().expect("a number"));
            for _ in 0..times {
                cluster.must_propose(ids(words)[0]);
            }
        }
        "disconnect" => {
            let a = ids(words)[0];
            let b = ids(words)[1];
            cluster.partitions.extend([(a, b), (b, a)]);
        }
        "mute" => drop(cluster.partitions.insert((ids(words)[1], ids(words)[0]))),
        "reconnect" => cluster.partitions.clear(),
        "reconfig-enabled" => cluster.reconfig_enabled = true,
        "reconfig" => {
            let roles = ids(&words[1..]).into_iter().map(|id| (id, false)).collect();
            assert!(
                cluster.reconfigure(ids(words)[0], &roles),
                "reconfig rejected"
            );
        }
        "break" | "break-election" => {
            let a = ids(words)[0];
            let b = ids(words)[1];
            for (link, end) in cluster.servers[&a].ends.clone() {
                if end.peer == b && (command == "break" || end.kind == LinkKind::Election) {
                    cluster.break_link(a, link, (0, 0));
                }
            }
        }
        "run" => cluster.run_until_idle(),
        "wait" => cluster.wait(words[0].parse().expect("milliseconds")),
        "logs" => {
            for id in cluster.ids() {
                let disk = &cluster.servers[&id].disk;
                let log = disk.logged();
                let epochs = disk.epochs.unwrap_or_default();
                let log: Vec<_> = log.iter().map(|entry| entry.zxid).collect();
                cluster.log_line(|| {
                    format!("s{id} {:?}/{:?} {log:?}", epochs.accepted, epochs.current)
                });
            }
        }
        _ => ids(words)
            .into_iter()
            .for_each(|id| run_on_server(cluster, command, id)),
    }
}

/// Runs the commands of a script and returns it with the resulting output.
fn run_script(text: &str) -> String {
    let mut cluster = TestCluster::new(1, 0);
    let mut output = String::new();
    for line in text.lines() {
        if line.starts_with("    ") {
            continue;
        }
        output.push_str(line);
        output.push('\n');
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[0] {
            "ensemble" => cluster = ensemble(&words[1..]),
            command => run_command(&mut cluster, command, &words[1..]),
        }
        for line in cluster.transcript.drain(..) {
            output.push_str("    ");
            output.push_str(&line);
            output.push('\n');
        }
    }
    output
}

#[allow(clippy::disallowed_methods, clippy::disallowed_types)] // Reads and writes the scripts.
fn check_script(name: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("src/replication/zab/tests/testdata")
        .join(name);
    let text = std::fs::read_to_string(&path).expect("the script exists");
    let output = run_script(&text);
    if std::env::var("GAMEKEEPER_REWRITE").is_ok_and(|on| on == "1") {
        std::fs::write(&path, output).expect("can write the script");
        return;
    }
    for (at, (old, new)) in text.lines().zip(output.lines()).enumerate() {
        assert_eq!(old, new, "{name}, line {}", at + 1);
    }
    assert_eq!(
        text.lines().count(),
        output.lines().count(),
        "{name} has a different number of lines"
    );
}

macro_rules! scripts {
    ($($name:ident)*) => {$(
        #[test]
        fn $name() {
            check_script(concat!(stringify!($name), ".txt"));
        }
    )*};
}

scripts! {
    bootstrap
    broadcast
    an_uncommitted_tail_is_truncated
    a_learner_behind_gets_a_diff
    a_learner_far_behind_gets_a_snapshot
    an_entry_of_a_skipped_epoch_is_truncated
    a_joining_server_finds_the_leader
    an_observer_gets_only_what_is_committed
    a_voter_without_its_epochs_is_admitted_again
    a_voter_with_a_new_disk_is_admitted_again
    a_leader_removes_itself
    a_deposed_leader_is_not_confirmed
    a_leader_crashes_before_it_is_established
    a_late_learner_gets_the_epoch
    a_minority_waits
    a_peer_that_is_ahead_makes_no_candidate
    a_failed_disk_blocks_no_majority
    a_lost_vote_delays_no_election
}
