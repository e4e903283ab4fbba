//! Tests of starts and stops on real directories.

use crate::file_system::Dirs;
use crate::log_identity::{Identity, Stage};
use crate::{Host, LostLog, Tenure, check_log, is_log_lost, lock, mirrored, names};
use gamekeeper_io::DiskOp;
use std::fs;
use std::io;
use std::os::unix::fs::FileExt;
use tempfile::TempDir;

const ID_FILE: &str = "log-id";
const EXPECTED_FILE: &str = "expected-log";
const LOG: [&str; 4] = ["log.1", "mark", ID_FILE, "log-id.copy"];

fn dirs<const N: usize>() -> [TempDir; N] {
    std::array::from_fn(|_| tempfile::tempdir().expect("makes a directory"))
}

fn pair(dir: &TempDir, log: &TempDir) -> Dirs {
    Dirs::new(dir.path(), Some(log.path()))
}

fn start(dir: &TempDir, log: &TempDir) -> io::Result<Tenure> {
    Tenure::begin(&mut Host, &pair(dir, log), LostLog::Refuse)
}

/// Starts, syncs a file and replaces the epoch files as recovery does, and stops.
fn run(dir: &TempDir, log: &TempDir) {
    let mut tenure = start(dir, log).expect("has its log");
    let sync = DiskOp::Sync {
        file: "mark".into(),
    };
    let rename = DiskOp::Rename {
        from: "epoch.b.tmp".into(),
        to: "epoch.b".into(),
    };
    for op in [sync, rename] {
        tenure
            .observe(&mut Host, &op, true)
            .expect("only takes note");
    }
    tenure.end(&mut Host);
}

fn write(dir: &TempDir, name: &str, content: &str) {
    fs::write(dir.path().join(name), content).expect("writes");
}

fn fill(dir: &TempDir, log: &TempDir) {
    for (dir, name) in [(log, "log.1"), (log, "mark"), (dir, "epoch.a")] {
        write(dir, name, "");
    }
}

fn create(dir: &TempDir, log: &TempDir) {
    start(dir, log).expect("is empty");
    fill(dir, log);
}

fn move_files(names: &[&str], from: &TempDir, to: &TempDir) {
    for name in names {
        fs::rename(from.path().join(name), to.path().join(name)).expect("moves");
    }
}

#[track_caller]
fn assert_rejected(dir: &TempDir, log: &TempDir, expected: &str) {
    let error = start(dir, log).expect_err("is rejected").to_string();
    assert!(error.contains(expected), "{error}");
}

#[test]
fn a_moved_log_is_accepted_only_if_it_is_complete_and_belongs_to_this_server() {
    for (from, to) in [(0, 1), (1, 0), (1, 2)] {
        let all = dirs::<3>();
        let [other, aside] = dirs();
        let dir = &all[0];
        let from = &all[from];
        let to = &all[to];
        create(dir, from);
        create(&other, &other);
        move_files(&LOG, from, &aside);
        assert_rejected(dir, to, "the log is missing");
        move_files(&LOG, &other, to);
        assert_rejected(dir, to, "does not belong");
        move_files(&LOG, to, &other);
        move_files(&["log.1", ID_FILE], &aside, to);
        assert_rejected(dir, to, "incomplete");
        move_files(&["mark"], &aside, to);
        start(dir, to).expect("has its log");
        start(dir, to).expect("restarts");
    }
}

#[test]
fn the_copy_that_a_move_leaves_behind_is_rejected() {
    let [dir, old, new] = dirs();
    create(&dir, &old);
    for name in LOG {
        fs::copy(old.path().join(name), new.path().join(name)).expect("copies");
    }
    start(&dir, &new).expect("has its log");
    assert_rejected(&dir, &old, "outdated copy");
}

/// Performs a renewal in place, and stops after `halves` half writes of a copy.
fn interrupt_renewal(dirs: &Dirs, new: &str, mut halves: usize) {
    let plan = Identity::read(&Host, dirs).plan_renewal(dirs, new, Stage::Used, None);
    for step in plan.expect("reads") {
        let content = mirrored::encode(&step.sections);
        for copy in mirrored::write_order(&Host, step.dir, step.name) {
            let file = fs::File::options().write(true).open(step.dir.join(copy));
            let written = &content[..content.len() * halves.min(2) / 2];
            file.and_then(|file| file.write_all_at(written, 0))
                .expect("writes");
            halves = halves.saturating_sub(2);
        }
    }
}

#[test]
fn three_interrupted_renewals_do_not_block_the_next_start() {
    /// Five steps write two copies each.
    const HALVES: usize = 20;
    let [dir, log] = dirs();
    create(&dir, &log);
    for case in (0..HALVES.pow(3)).step_by(7) {
        let points = [
            case % HALVES,
            case / HALVES % HALVES,
            case / HALVES / HALVES,
            HALVES,
        ];
        for (nth, halves) in points.into_iter().enumerate() {
            let new = nth.to_string().repeat(16);
            interrupt_renewal(&pair(&dir, &log), &new, halves);
            let identity = Identity::read(&Host, &pair(&dir, &log));
            assert!(
                identity.matching_ids().expect("reads").is_some(),
                "{points:?}"
            );
        }
    }
}

#[test]
fn an_interrupted_renewal_keeps_both_ids_until_the_expected_one_is_durable() {
    let [dir, log] = dirs();
    mirrored::write(&mut Host, log.path(), ID_FILE, &["1\n2\n".into()]).expect("writes");
    mirrored::write(
        &mut Host,
        dir.path(),
        EXPECTED_FILE,
        &["2\nused\n/\n".into()],
    )
    .expect("writes");
    let dirs = pair(&dir, &log);
    let plan = Identity::read(&Host, &dirs).plan_renewal(&dirs, "3", Stage::Used, None);
    let steps = plan.expect("reads");
    assert_eq!(steps[0].sections, ["1\n2\n"]);
    assert!(steps[1].sections[0].starts_with("2\nused\n"));
}

#[test]
fn a_copy_from_before_a_start_or_a_stop_is_rejected_at_the_same_path() {
    for is_stop in [false, true] {
        for name in &[ID_FILE, EXPECTED_FILE].map(mirrored::copy_names).concat() {
            let [dir, log] = dirs();
            create(&dir, &log);
            let tenure = start(&dir, &log).expect("has its log");
            let copied = if name.starts_with(ID_FILE) {
                &log
            } else {
                &dir
            };
            let copy = fs::read_to_string(copied.path().join(name)).expect("reads");
            if is_stop {
                tenure.end(&mut Host);
            } else {
                start(&dir, &log).expect("restarts");
            }
            write(copied, name, &copy);
            assert_rejected(&dir, &log, "outdated copy");
        }
    }
}

#[test]
fn a_damaged_copy_is_repaired_and_hides_no_leftover() {
    for name in &[ID_FILE, EXPECTED_FILE].map(mirrored::copy_names).concat() {
        let [dir, aside] = dirs();
        create(&dir, &dir);
        run(&dir, &dir);
        write(&dir, "log.2", "");
        let whole = fs::read_to_string(dir.path().join(name)).expect("reads");
        for length in 0..whole.len() {
            write(&dir, name, &whole[..length]);
            assert_rejected(&dir, &dir, "it is a leftover");
        }
        move_files(&["log.2", name], &dir, &aside);
        start(&dir, &dir).expect("has the other copy");
        let copies = mirrored::read(&Host, dir.path(), name.trim_end_matches(".copy"));
        assert_eq!(copies.expect("reads").len(), 2);
    }
}

#[test]
fn only_the_last_segment_of_a_clean_stop_is_required() {
    let [dir, log, aside] = dirs();
    create(&dir, &log);
    write(&log, "log.2", "");
    run(&dir, &log);
    move_files(&["log.2"], &log, &aside);
    assert_rejected(&dir, &log, "log.2 is missing");
    move_files(&["log.2"], &aside, &log);
    move_files(&["log.1"], &log, &aside);
    write(&log, "log.2.json", "a dump");
    start(&dir, &log).expect("has the end of its log");
}

#[test]
fn a_snapshot_in_the_log_directory_is_rejected() {
    let [dir, log] = dirs();
    create(&dir, &log);
    write(&log, "snap.1", "");
    assert_rejected(&dir, &log, "which belong in");
}

#[test]
fn files_that_differ_from_those_of_the_last_clean_stop_are_rejected() {
    let changes: [&[&str]; 5] = [
        &["log.9"],
        &["snap.9"],
        &["mark"],
        &["log.1"],
        &["epoch.a", "epoch.b"],
    ];
    for changed in changes {
        let [dir, log] = dirs();
        create(&dir, &log);
        write(&dir, "epoch.b", "");
        run(&dir, &log);
        write(&dir, "epoch.a", "corrupt");
        lock(dir.path(), Some(log.path())).expect("the other epoch file is intact");
        for name in changed {
            write(if names::is_log(name) { &log } else { &dir }, name, "other");
        }
        assert_rejected(&dir, &log, "last stopped");
    }
}

#[test]
fn an_id_that_is_damaged_in_both_copies_is_no_match() {
    for name in [ID_FILE, EXPECTED_FILE] {
        let [dir] = dirs();
        create(&dir, &dir);
        for copy in mirrored::copy_names(name) {
            write(&dir, &copy, "garbage");
        }
        assert_rejected(&dir, &dir, "in both copies");
        // Every read of a directory fails.
        fs::remove_file(dir.path().join(name)).expect("removes");
        fs::create_dir(dir.path().join(name)).expect("creates");
        assert_rejected(&dir, &dir, "so that it rejoins");
        let dirs = pair(&dir, &dir);
        let plan = Identity::read(&Host, &dirs).plan_renewal(&dirs, "1", Stage::Used, None);
        assert!(plan.is_err(), "the renewal would drop the unreadable id");
        let error = check_log(dir.path(), None).expect_err("is rejected");
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }
}

#[test]
fn a_log_is_not_lost_because_an_id_is_unreadable() {
    for name in [ID_FILE, EXPECTED_FILE] {
        let [dir, log, mistyped] = dirs();
        create(&dir, &log);
        for copy in mirrored::copy_names(name) {
            write(if name == ID_FILE { &log } else { &dir }, &copy, "garbage");
        }
        assert!(!is_log_lost(dir.path(), Some(mistyped.path())));
    }
}

#[test]
fn a_single_directory_needs_its_ids_too() {
    let [dir, aside] = dirs();
    create(&dir, &dir);
    move_files(&[EXPECTED_FILE, "expected-log.copy"], &dir, &aside);
    assert_rejected(&dir, &dir, "does not belong");
    for names in [[ID_FILE, "log-id.copy"], ["epoch.a", "log.1"]] {
        move_files(&names, &dir, &aside);
        assert_rejected(&dir, &dir, "and its copy are missing");
    }
}

#[test]
fn a_symbolic_link_is_rejected() {
    let [dir, log] = dirs();
    create(&dir, &log);
    std::os::unix::fs::symlink("epoch.a", dir.path().join("snap.1")).expect("links");
    assert_rejected(&dir, &log, "symbolic link");
}

#[test]
fn an_incomplete_import_blocks_the_start_and_can_be_repeated() {
    let [dir, log] = dirs();
    let import = || Tenure::begin_import(&mut Host, &pair(&dir, &log));
    for _ in 0..2 {
        let tenure = import().expect("may import");
        assert!(!log.path().join("log.1").exists() && !dir.path().join("snap.1").exists());
        assert_rejected(&dir, &log, "did not finish");
        write(&log, "log.1", "");
        write(&dir, "snap.1", "");
        tenure.end(&mut Host);
        assert_rejected(&dir, &log, "did not finish");
    }
    fill(&dir, &log);
    import().expect_err("the import is complete");
    start(&dir, &log).expect("has its data");
}
