//! A seeded search of the store, alone and inside a server; `docs/sim/store-search.md` has its commands.
//!
//! A *life* is one process, from its start to its crash, with random commands and faults. A *path*
//! is a sequence of lives on one disk, with one seed for each. The checks use only the store's
//! interface and `docs/internals/formats.md`, so that they do not share a mistake with the store.
//!
//! | module | content |
//! |---|---|
//! | `recorder` | the trace, and the decisions that shrinking can remove |
//! | `files` | file names and formats, and the check for leaked files |
//! | `directories` | the file system of a server's start and stop, and its faults |
//! | `machine` | what outlives a process: the disk, the settings and the promises |
//! | `faults` | which disk operations fail |
//! | `damage` | corruption of durable files |
//! | `server` | a server's start and stop, and the checks of its decision |
//! | `process` | a store and its disk operations in flight |
//! | `workload` | random commands |
//! | `life` | the schedule of a life, and the checks on copies of its disk |
//! | `corpus` | the machines from which the search continues |
//! | `shrink` | replaying and shrinking a path |

mod corpus;
mod damage;
mod directories;
mod faults;
mod files;
mod life;
mod machine;
mod process;
mod recorder;
mod server;
mod shrink;
mod workload;

use corpus::Corpus;
use gamekeeper_testing::size;
use machine::SERVER_BIT;
use recorder::Recorder;

const FIRST: &str = "STORE_SEARCH_FIRST";
const LIVES: &str = "STORE_SEARCH_LIVES";
const REPLAY: &str = "STORE_SEARCH_REPLAY";

/// One seed in this many also runs a life of a server.
const SEEDS_PER_SERVER_LIFE: u64 = 4;

fn read_variable(name: &str) -> Option<String> {
    std::env::var_os(name).map(|value| value.to_string_lossy().into_owned())
}

fn parse_number(name: &str, text: &str) -> u64 {
    text.parse()
        .unwrap_or_else(|_| panic!("{name} contains {text:?}; use a whole number, or unset it"))
}

fn read_number(name: &str) -> Option<u64> {
    read_variable(name).map(|text| parse_number(name, &text))
}

/// Replays a path. If it fails, prints its shrunk trace and panics.
fn check_path(path: &[u64]) {
    let Some(failure) = shrink::shrink(path) else {
        return;
    };
    println!("{}", failure.trace.join("\n"));
    let seeds: Vec<String> = path.iter().map(u64::to_string).collect();
    panic!(
        "broken promise: {}\n{}\nreplay: {REPLAY}={} cargo test -p gamekeeper-directory --test integration the_store_keeps_its_promises",
        failure.violation.promise,
        failure.violation.details,
        seeds.join(","),
    );
}

/// Runs one life on a machine of the corpus, after `count` earlier seeds. Panics if it fails.
fn run_life(corpus: &mut Corpus, seed: u64, count: u64) {
    let mut machine = corpus.choose(seed);
    if let Err(violation) = life::run(&mut machine, seed, &mut Recorder::default()) {
        println!(
            "found after {} lives, at seed {seed}: {}",
            count + 1,
            violation.promise
        );
        check_path(&machine.path);
        panic!(
            "the search is not deterministic: {:?} passes in a replay",
            machine.path
        );
    }
    corpus.insert(machine);
}

#[test]
fn the_store_keeps_its_promises() {
    if let Some(seeds) = read_variable(REPLAY) {
        let path: Vec<u64> = seeds
            .split(',')
            .map(|seed| parse_number(REPLAY, seed))
            .collect();
        return check_path(&path);
    }
    let first = read_number(FIRST).unwrap_or(0);
    let lives = read_number(LIVES).unwrap_or(size(1_000, 25_000));
    assert!(
        lives > 0,
        "{LIVES} is 0; use a positive number, or unset it"
    );
    let mut stores = Corpus::default();
    let mut servers = Corpus::default();
    for count in 0..lives {
        let seed = first.wrapping_add(count);
        run_life(&mut stores, seed & !SERVER_BIT, count);
        if seed.is_multiple_of(SEEDS_PER_SERVER_LIFE) {
            run_life(&mut servers, seed | SERVER_BIT, count);
        }
    }
    println!(
        "{lives} lives from seed {first} passed, with {} shapes, and those of servers with {}",
        stores.shape_count(),
        servers.shape_count()
    );
}

/// The sync of an epoch file fails, and the next process stops cleanly before it has replaced that file.
#[test]
fn a_manifest_lists_no_epoch_that_is_not_durable() {
    check_path(
        &[
            974000200152,
            974000200160,
            974000200216,
            974000200220,
            974000211704,
            974000213636,
            974000215984,
            974000233352,
        ]
        .map(|seed| seed | SERVER_BIT),
    );
    check_path(
        &[
            974000400016,
            974000400068,
            974000400104,
            974000405392,
            974000408948,
        ]
        .map(|seed| seed | SERVER_BIT),
    );
}

/// The sync of an append or of a truncation fails, the next process stops cleanly, and the power fails.
#[test]
fn a_manifest_outlasts_a_failed_sync_of_the_previous_process() {
    check_path(&[100000, 100012, 100052, 100148, 100940, 101580].map(|seed| seed | SERVER_BIT));
    check_path(&[200000, 200004, 200008, 200048, 200052].map(|seed| seed | SERVER_BIT));
}

#[test]
fn a_replay_reaches_the_same_disk_as_the_search() {
    let mut corpus = Corpus::default();
    for seed in (0..30).chain(SERVER_BIT..SERVER_BIT + 10) {
        let mut machine = corpus.choose(seed);
        let verdict = life::run(&mut machine, seed, &mut Recorder::default());
        let replayed = shrink::replay(&machine.path, &mut Recorder::tracing([].into()));
        assert_eq!(
            replayed.map(|machine| machine.disk.files),
            verdict.map(|()| machine.disk.files.clone())
        );
        corpus.insert(machine);
    }
}
