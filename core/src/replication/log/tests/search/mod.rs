//! A seeded search of the store alone; `docs/sim/store-search.md` has its commands.
//!
//! A *life* is one process, from its start to its crash, with random commands and faults. A *path*
//! is a sequence of lives on one disk, with one seed for each. The checks use only the store's
//! interface and `docs/internals/formats.md`, so that they do not share a mistake with the store.
//!
//! | module | content |
//! |---|---|
//! | `recorder` | the trace, and the decisions that shrinking can remove |
//! | `files` | file names and formats, and the check for leaked files |
//! | `machine` | what outlives a process: the disk, the settings and the promises |
//! | `faults` | which disk operations fail |
//! | `damage` | corruption of durable files |
//! | `process` | a store and its disk operations in flight |
//! | `workload` | random commands |
//! | `life` | the schedule of a life, and the checks on copies of its disk |
//! | `corpus` | the machines from which the search continues |
//! | `shrink` | replaying and shrinking a path |

mod corpus;
mod damage;
mod faults;
mod files;
mod life;
mod machine;
mod process;
mod recorder;
mod shrink;
mod workload;

use corpus::Corpus;
use gamekeeper_testing::size;
use recorder::Recorder;

const FIRST: &str = "STORE_SEARCH_FIRST";
const LIVES: &str = "STORE_SEARCH_LIVES";
const REPLAY: &str = "STORE_SEARCH_REPLAY";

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
        "broken promise: {}\n{}\nreplay: {REPLAY}={} cargo test -p gamekeeper-core --lib the_store_keeps_its_promises",
        failure.violation.promise,
        failure.violation.details,
        seeds.join(","),
    );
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
    let mut corpus = Corpus::default();
    for count in 0..lives {
        let seed = first.wrapping_add(count);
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
    println!(
        "{lives} lives from seed {first} passed, with {} shapes",
        corpus.shape_count()
    );
}

#[test]
fn a_replay_reaches_the_same_disk_as_the_search() {
    let mut corpus = Corpus::default();
    for seed in 0..30 {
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
