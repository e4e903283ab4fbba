//! Checks that the disk on which `sim` runs Gamekeeper's server is at least as harsh as the ext4
//! model: [`Store::lose_power`] must produce every state that the ext4 model enumerates.

use super::DiskModel;
use super::differential::{Call, State, power_cuts, state_of};
use gamekeeper_io::simulated::{Error, Key, Store};
use serde_json::json;
use std::collections::BTreeSet;

const RANDOM_PROGRAMS: usize = 100;
const RANDOM_STEPS: u64 = 6;
/// A [`Store`] can only be sampled, and each further unsynced change makes its states rarer.
const UNSYNCED_CHANGES_MAX: usize = 2;
const SAMPLES_MAX: u64 = 200_000;

/// A disk operation of the server. Changes of contents apply to the file `a`.
#[derive(Clone, Copy, Debug)]
enum Step {
    Create(&'static str),
    Write {
        offset: u64,
        len: u64,
    },
    /// The server preallocates by writing zeros, not with `fallocate`.
    Preallocate {
        offset: u64,
        len: u64,
    },
    Truncate(u64),
    Sync,
    Rename(&'static str, &'static str),
    Delete(&'static str),
    SyncDir,
}

use Step::{Create, Delete, Preallocate, Rename, Sync, SyncDir, Truncate, Write};

const fn write(offset: u64, len: u64) -> Step {
    Write { offset, len }
}

/// Leaves a durable file with data in the last two sectors of its first page.
const PROLOGUE: [Step; 4] = [Create("a"), write(3500, 400), Sync, SyncDir];

const STEPS: [Step; 16] = [
    write(3500, 200),
    write(3880, 60),
    write(3900, 100),
    write(3900, 400),
    write(4200, 50),
    Preallocate {
        offset: 3900,
        len: 600,
    },
    Truncate(0),
    Truncate(3504),
    Truncate(4204),
    Sync,
    SyncDir,
    Create("a"),
    Create("b"),
    Rename("a", "b"),
    Rename("b", "a"),
    Delete("a"),
];

impl Step {
    /// The system call that `TokioDisk` makes. `value` distinguishes the data of different writes.
    fn call(self, value: u8) -> Call {
        let call = match self {
            Create(path) => json!({"call": "create", "path": path}),
            Write { offset, len } => {
                json!({"call": "write", "path": "a", "offset": offset, "len": len, "value": value})
            }
            Preallocate { offset, len } => return write(offset, len).call(0),
            Truncate(len) => json!({"call": "truncate", "path": "a", "len": len}),
            Sync => json!({"call": "fdatasync", "path": "a"}),
            Rename(path, to) => json!({"call": "rename", "path": path, "to": to}),
            Delete(path) => json!({"call": "unlink", "path": path}),
            SyncDir => json!({"call": "fsync", "path": "."}),
        };
        serde_json::from_value(call).unwrap()
    }

    fn apply(self, call: &Call, store: &mut Store) -> Result<(), Error> {
        match self {
            Create(name) => store.create(name),
            Write { offset, .. } | Preallocate { offset, .. } => {
                store.write("a", offset, call.data().into())
            }
            Truncate(len) => store.truncate("a", len),
            Sync => store.sync("a"),
            Rename(from, to) => store.rename(from, to),
            Delete(name) => store.delete(name),
            SyncDir => {
                store.sync_dir();
                Ok(())
            }
        }
    }
}

fn state_after_power_loss(mut store: Store, seed: u64) -> State {
    store.lose_power(Key::new(seed, "power loss"));
    let read = |(name, _): (String, u64)| (name.clone(), store.visible(&name).unwrap().to_vec());
    store.list().into_iter().map(read).collect()
}

/// Runs the prologue and the steps on both models. Skips the steps that fail.
fn assert_as_harsh(steps: &[Step]) {
    let mut store = Store::default();
    let mut calls = Vec::new();
    for (value, step) in (1..).zip(PROLOGUE.iter().chain(steps)) {
        let call = step.call(value);
        if step.apply(&call, &mut store).is_ok() {
            calls.push(call);
        }
    }
    let cuts = power_cuts(DiskModel::Ext4, &calls);
    let mut unseen = BTreeSet::from_iter(cuts.map(|machine| state_of(&machine)));
    for seed in 0..SAMPLES_MAX {
        unseen.remove(&state_after_power_loss(store.clone(), seed));
        if unseen.is_empty() {
            return;
        }
    }
    let unseen = Vec::from_iter(unseen.iter().map(run_lengths));
    panic!("after {steps:?}, only the ext4 model leaves {unseen:?}");
}

fn run_lengths(state: &State) -> Vec<(&String, Vec<(u8, usize)>)> {
    let encode = |data: &[u8]| {
        data.chunk_by(u8::eq)
            .map(|run| (run[0], run.len()))
            .collect()
    };
    state
        .iter()
        .map(|(name, data)| (name, encode(data)))
        .collect()
}

#[test]
fn every_pair_of_operations_loses_as_much_as_on_ext4() {
    for first in STEPS {
        for second in STEPS {
            assert_as_harsh(&[first, second]);
        }
    }
}

#[test]
fn random_programs_lose_as_much_as_on_ext4() {
    let program = |seed| {
        let key = Key::new(seed, "program");
        let step = |nth| STEPS[key.and(nth).below(STEPS.len() as u64) as usize];
        Vec::from_iter((0..RANDOM_STEPS).map(step))
    };
    let can_be_sampled = |steps: &Vec<Step>| {
        let is_change =
            |step: &&Step| matches!(step, Write { .. } | Preallocate { .. } | Truncate(_));
        steps
            .split(|step| matches!(step, Sync))
            .all(|batch| batch.iter().filter(is_change).count() <= UNSYNCED_CHANGES_MAX)
    };
    for steps in (0..)
        .map(program)
        .filter(can_be_sampled)
        .take(RANDOM_PROGRAMS)
    {
        assert_as_harsh(&steps);
    }
}
