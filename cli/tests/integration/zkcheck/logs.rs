//! Tests `--log`, which reads the servers' data directories.

use crate::handwritten::*;
use crate::log_file::file;
use std::fs;
use std::path::Path;
use std::process::Command;

fn zkcheck(directory: &Path, arguments: &[&str]) -> (i32, String, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_zkcheck"));
    let output = command
        .current_dir(directory)
        .args(arguments)
        .output()
        .unwrap();
    let [printed, error_line] =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    (output.status.code().unwrap(), printed, error_line)
}

/// The history has an indeterminate set that no client observed, so only the log reveals it. The
/// test covers a `dataDir` with a `version-2` subdirectory, a directory that holds the logs
/// directly, and a separate `dataLogDir`.
#[test]
fn command_reads_server_data_directories() {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("logs");
    let write = |name: &str, bytes: &[u8]| {
        let path = directory.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    };
    let lines = [
        Indeterminate {
            session: 1,
            time: (1, 2),
            op: crate::op::set("/x", "lost", -1),
        },
        create(2, (10, 11), "/y/new", 6),
    ];
    let mut json = Vec::new();
    gamekeeper_checker::history::write(&mut json, &history(start(), &lines)).unwrap();
    write("history.jsonl", &json);
    write("third-party.tsv", b"#\n0\t1\t2\tw\tk\t1\t-\t-\t5\n");
    let log = |third: i64| {
        file(&[
            (1, 1, 5, 5, vec![]),
            (2, 2, 6, 1, vec![]),
            (third, 1, 7, 5, vec![]),
        ])
    };
    write("one/version-2/log.5", &log(9));
    write("two/log.5", &log(9));
    write("three/logs/version-2/log.5", &log(9));
    write("three/data/version-2/snapshot.4", b"");
    write("torn/log.5", &log(8));
    write("strange/log.5", &file(&[(77, 1, 5, 5, vec![])]));
    write("bad/log.5", b"{}");
    let checked = |arguments: &[&str]| zkcheck(&directory, arguments);

    let (_, without, _) = checked(&["--json", "history.jsonl"]);
    assert!(without.contains(r#""resolved":0"#), "{without}");
    for server in ["one", "two", "three/logs,three/data"] {
        let (code, printed, error_line) =
            checked(&["--json", "--log", server, "--log", "one", "history.jsonl"]);
        assert_eq!((code, error_line.as_str()), (0, ""), "{printed}");
        assert!(printed.contains(r#""resolved":1"#), "{printed}");
    }

    let (code, printed, error_line) = checked(&["--log", "one", "--log", "torn", "history.jsonl"]);
    assert_eq!(code, 0, "{printed}");
    assert!(
        error_line.contains("2 different orders, from 0x7 on"),
        "{error_line}"
    );

    let rejected: [(&[&str], &str); 5] = [
        (
            &["--log", "three/data", "history.jsonl"],
            "three/data: contains no `log.*`",
        ),
        (&["--log", "nowhere", "history.jsonl"], "nowhere: "),
        (
            &["--log", "bad", "history.jsonl"],
            "bad/log.5: is not a ZooKeeper transaction log",
        ),
        (
            &["--log", "strange", "history.jsonl"],
            "none of its sessions",
        ),
        (
            &["--log", "one", "third-party.tsv"],
            "third-party.tsv: is not a ZooKeeper history",
        ),
    ];
    for (arguments, named) in rejected {
        let (code, printed, error_line) = checked(arguments);
        assert_eq!((code, printed.as_str()), (2, ""), "{error_line}");
        assert_eq!(error_line.lines().count(), 1, "{error_line}");
        assert!(error_line.contains(named), "{error_line}");
    }
}
