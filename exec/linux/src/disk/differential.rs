//! Compares the disk models with what real file systems have kept after power cuts.
//!
//! `exec/ci/observe-disk.py` records the observations. Every observed state must be one that the
//! model can produce. No experiment shows that a state is impossible, so in the other direction
//! these tests check that no state of the model lacks synced data.

use super::choices::{Choices, Position};
use super::tests::{Machine, START};
use super::{DiskModel, InodeId, Kind, SyncScope, WHOLE_FILE};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::ops::Range;
use std::os::unix::fs::FileExt;

const EXT4: &str = include_str!("../../tests/disk/ext4.jsonl");
const XFS: &str = include_str!("../../tests/disk/xfs.jsonl");
const FILES: [&str; 4] = ["a", "b", "c", "d/a"];
const MARK_BYTES: usize = 8;

/// The contents of the files, by path.
pub(super) type State = BTreeMap<String, Vec<u8>>;

#[derive(Deserialize)]
struct Observation {
    name: String,
    calls: Vec<Call>,
    /// The contents are run-length encoded.
    states: Vec<BTreeMap<String, Vec<(u8, usize)>>>,
}

#[derive(Deserialize)]
pub(super) struct Call {
    call: Operation,
    #[serde(flatten)]
    arguments: Arguments,
}

#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Operation {
    Create,
    Write,
    Store,
    Replace,
    Truncate,
    Fallocate,
    Link,
    Rename,
    Unlink,
    Fsync,
    Fdatasync,
    Msync,
    Syncfs,
    WriteBack,
    /// Another program forces a journal commit, of which the model knows nothing.
    Commit,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Arguments {
    path: String,
    to: String,
    offset: u64,
    len: u64,
    value: u8,
    mode: String,
    keeps_size: bool,
}

impl Call {
    pub(super) fn data(&self) -> Vec<u8> {
        let len = self.arguments.len as usize;
        let mut data = vec![0; len];
        data[..MARK_BYTES].fill(self.arguments.value);
        data[len - MARK_BYTES..].fill(self.arguments.value);
        data
    }

    /// The bytes of its file that the call must make durable, according to POSIX.
    fn synced_bytes(&self) -> Option<Range<u64>> {
        let Arguments { offset, len, .. } = self.arguments;
        match (self.call, self.arguments.mode.as_str()) {
            (Operation::Fsync | Operation::Fdatasync | Operation::Syncfs, _) => Some(WHOLE_FILE),
            (Operation::Msync, _) | (Operation::Write, "dsync" | "sync") => {
                Some(offset..offset + len)
            }
            _ => None,
        }
    }

    fn execute(&self, machine: &Machine) {
        let Machine { disk, storage, .. } = machine;
        let Arguments { offset, len, .. } = self.arguments;
        let Arguments { path, to, .. } = &self.arguments;
        let inode = machine.open(path);
        match self.call {
            Operation::Write => storage.write(START, &inode, offset, &self.data()),
            Operation::Store => {
                let mirror = inode.contents().unwrap().mirror(true).unwrap();
                mirror.write_all_at(&self.data(), offset).unwrap();
                // The program then calls `munmap`.
                storage.notice_mapped_writes(START, &inode);
            }
            Operation::Replace => {
                let had_data = inode.size() > 0;
                storage.resize(START, &inode, 0);
                storage.write(START, &inode, 0, &self.data());
                if had_data {
                    storage.flush_replacement(START, &inode);
                }
            }
            Operation::Truncate => storage.resize(START, &inode, len),
            Operation::Fallocate => storage.allocate(START, &inode, len, self.arguments.keeps_size),
            Operation::Link => machine.set_entry(to, Some(&inode)),
            Operation::Rename => _ = machine.rename(path, to),
            Operation::Unlink => machine.set_entry(path, None),
            Operation::Syncfs => return disk.sync_all(0),
            Operation::WriteBack => storage.notice_mapped_writes(START, &inode),
            Operation::Create
            | Operation::Fsync
            | Operation::Fdatasync
            | Operation::Msync
            | Operation::Commit => {}
        }
        if let Some(bytes) = self.synced_bytes() {
            let is_data_only = self.call != Operation::Fsync && self.arguments.mode != "sync";
            disk.finish_sync(disk.begin_sync(
                SyncScope::Inode {
                    inode,
                    bytes,
                    is_data_only,
                },
                0,
            ));
        }
    }
}

/// Gives every sequence of answers in turn, depth first.
#[derive(Default)]
struct Enumeration {
    /// For each question so far, the current answer and those that remain.
    answers: Vec<Range<u64>>,
    asked: usize,
}

impl Enumeration {
    fn answer(&mut self, options: Range<u64>) -> u64 {
        if self.asked == self.answers.len() {
            self.answers.push(options);
        }
        self.asked += 1;
        self.answers[self.asked - 1].start
    }

    /// Moves to the next sequence. Returns false after the last.
    fn advance(&mut self) -> bool {
        self.asked = 0;
        while let Some(last) = self.answers.last_mut() {
            last.start += 1;
            if !last.is_empty() {
                return true;
            }
            self.answers.pop();
        }
        false
    }
}

impl Choices for Enumeration {
    fn commit(&mut self, least: u64, most: u64) -> u64 {
        self.answer(least..most + 1)
    }

    fn keeps_name(&mut self) -> bool {
        self.answer(0..2) == 1
    }

    fn ends_write_back(&mut self) -> bool {
        self.answer(0..2) == 1
    }

    fn kept_lengths(&mut self, lengths: &[Position]) -> usize {
        self.kept_writes(lengths)
    }

    fn kept_writes(&mut self, writes: &[Position]) -> usize {
        self.answer(0..writes.len() as u64 + 1) as usize
    }

    fn stale_sector(&mut self) -> Option<Vec<u8>> {
        None
    }
}

fn run(model: DiskModel, calls: &[Call]) -> Machine {
    let machine = Machine::new(model);
    machine.create("d", Kind::directory());
    machine.disk.sync_all(0);
    calls.iter().for_each(|call| call.execute(&machine));
    machine
}

pub(super) fn state_of(machine: &Machine) -> State {
    FILES
        .iter()
        .filter_map(|path| Some((path.to_string(), machine.read(path)?)))
        .collect()
}

/// Returns the machine after each power cut that can follow the calls.
pub(super) fn power_cuts(model: DiskModel, calls: &[Call]) -> impl Iterator<Item = Machine> {
    let mut choices = Some(Enumeration::default());
    std::iter::from_fn(move || {
        let machine = run(model, calls);
        machine.disk.lose_power_with(0, choices.as_mut()?);
        choices.take_if(|choices| !choices.advance());
        Some(machine)
    })
}

fn parse(observations: &str) -> impl Iterator<Item = Observation> {
    observations
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
}

fn assert_within(model: DiskModel, observations: &str) {
    let mut count = 0;
    let mut outside = Vec::new();
    for Observation {
        name,
        calls,
        states,
    } in parse(observations)
    {
        count += states.len();
        let decode = |runs: &[(u8, usize)]| {
            runs.iter()
                .flat_map(|(byte, count)| vec![*byte; *count])
                .collect()
        };
        let mut unseen = BTreeMap::from_iter(states.iter().map(|encoded| {
            (
                State::from_iter(
                    encoded
                        .iter()
                        .map(|(path, runs)| (path.clone(), decode(runs))),
                ),
                encoded,
            )
        }));
        let mut cuts = power_cuts(model, &calls);
        while !unseen.is_empty()
            && let Some(machine) = cuts.next()
        {
            unseen.remove(&state_of(&machine));
        }
        outside.extend(unseen.values().map(|state| format!("{name}: {state:?}")));
    }
    println!(
        "{} of {count} observed states are outside the model {model}",
        outside.len()
    );
    assert!(count > 0 && outside.is_empty(), "{}", outside.join("\n"));
}

#[test]
fn recorded_states_of_ext4_are_within_both_models() {
    assert_within(DiskModel::Ext4, EXT4);
    assert_within(DiskModel::Posix, EXT4);
}

#[test]
fn recorded_states_of_xfs_are_within_posix() {
    assert_within(DiskModel::Posix, XFS);
}

#[test]
#[ignore = "exec/ci/disk-model.sh supplies the observations"]
fn new_observations_are_within_their_model() {
    let variable = |name| std::env::var(name).expect(name);
    let model = serde_json::from_value(variable("DISK_MODEL").into()).unwrap();
    assert_within(
        model,
        &std::fs::read_to_string(variable("OBSERVATIONS")).unwrap(),
    );
}

/// The bytes of one inode that have been synced and not changed since, by offset.
type Promised = BTreeMap<usize, u8>;

/// Derives from the calls alone which bytes each file must keep.
fn promised_bytes(calls: &[Call]) -> BTreeMap<InodeId, Promised> {
    let machine = run(DiskModel::Posix, &[]);
    let mut files: BTreeMap<InodeId, Promised> = BTreeMap::new();
    for call in calls {
        call.execute(&machine);
        for (path, data) in state_of(&machine) {
            let promised = files.entry(machine.find(&path).unwrap().id).or_default();
            let is_target = path == call.arguments.path;
            if is_target && call.call == Operation::Replace {
                promised.clear();
            }
            promised.retain(|offset, byte| data.get(*offset) == Some(byte));
            if let Some(bytes) = call.synced_bytes()
                && (is_target || call.call == Operation::Syncfs)
            {
                let marks = data.into_iter().enumerate().filter(|(_, byte)| *byte != 0);
                promised.extend(marks.filter(|(offset, _)| bytes.contains(&(*offset as u64))));
            }
        }
    }
    files
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored no_power_cut_loses_synced_data_or_names"]
fn no_power_cut_loses_synced_data_or_names() {
    for Observation { name, calls, .. } in parse(EXT4) {
        let promised = promised_bytes(&calls);
        let changes_name = |it: &&Call| {
            matches!(
                it.call,
                Operation::Create | Operation::Link | Operation::Rename | Operation::Unlink
            )
        };
        let syncs_names = |it: &&Call| it.call == Operation::Syncfs || it.arguments.path == ".";
        let unsynced = Vec::from_iter(
            calls
                .iter()
                .rev()
                .take_while(|it| !syncs_names(it))
                .filter(changes_name),
        );
        for model in [DiskModel::Ext4, DiskModel::Posix] {
            let id_of = |machine: &Machine, path| machine.find(path).map(|inode| inode.id);
            let before = run(model, &calls);
            for after in power_cuts(model, &calls) {
                for path in FILES {
                    let is_changed = unsynced
                        .iter()
                        .any(|it| it.arguments.path == path || it.arguments.to == path);
                    if !is_changed && !path.contains('/') {
                        assert_eq!(
                            id_of(&after, path),
                            id_of(&before, path),
                            "{name}, {model}: {path}"
                        );
                    }
                    let Some((id, data)) = id_of(&after, path).zip(after.read(path)) else {
                        continue;
                    };
                    for (offset, byte) in &promised[&id] {
                        assert_eq!(
                            data.get(*offset),
                            Some(byte),
                            "{name}, {model}: {path} at {offset}"
                        );
                    }
                }
            }
        }
    }
}
