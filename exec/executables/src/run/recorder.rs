//! Saves the disk of a server whenever the server stops or first sees a disk error, or else at
//! one requested time.

use crate::run::directory;
use crate::spec::machine::MachineSpec;
use gamekeeper_linux::disk::LoggedCall;
use gamekeeper_linux::kernel::Machine;
use gamekeeper_linux::kernel::hooks::Observer;
use gamekeeper_world::lock;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Mutex;

/// Why a state was saved.
#[derive(Clone, Copy, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "kebab-case")]
pub enum Occasion {
    PowerCut,
    Corruption,
    Kill,
    /// The server's processes have ended by themselves, or after `SIGTERM`.
    Exit,
    DiskError,
    /// The run has ended.
    End,
    /// The requested time has come.
    Snapshot,
}

/// How a server was last started.
#[derive(Clone)]
pub struct Launch {
    pub id: u16,
    pub ip: Ipv4Addr,
    pub node: MachineSpec,
    pub env: Vec<String>,
}

/// The disk of one server at one time.
pub struct State {
    /// The name of its directory, such as `02-s1-power-cut`.
    pub name: String,
    pub at_ns: u64,
    pub is_selected: bool,
    pub launch: Launch,
    /// The call that has failed, or at which the server was killed.
    pub call: Option<String>,
    /// All calls on the disk so far. Empty unless the state is selected.
    pub calls: Vec<LoggedCall>,
}

#[derive(Default)]
struct Recording {
    states: Vec<State>,
    /// By host name.
    launches: BTreeMap<String, Launch>,
    started_ns: BTreeMap<String, u64>,
    /// The hosts that have seen a disk error since their start.
    failing: BTreeSet<String>,
    has_taken_snapshots: bool,
    error: Option<String>,
}

/// Observes a run without affecting it.
pub struct Recorder {
    to: PathBuf,
    /// The numbers of the states to write, from 1. Empty for all.
    only: Vec<usize>,
    /// If set, the only states are those of the servers at this time.
    at_ns: Option<u64>,
    recording: Mutex<Recording>,
}

impl Recorder {
    pub fn new(to: PathBuf, only: Vec<usize>, at_ns: Option<u64>) -> Recorder {
        Recorder {
            to,
            only,
            at_ns,
            recording: Mutex::default(),
        }
    }

    /// Forgets all states, and removes their files.
    pub fn reset(&self) -> Result<(), String> {
        *lock(&self.recording) = Recording::default();
        directory::clear(&self.to)
    }

    pub fn observe_start(&self, id: u16, machine: &Machine, node: &MachineSpec, env: &[String]) {
        let launch = Launch {
            id,
            ip: machine.ip,
            node: node.clone(),
            env: env.into(),
        };
        let mut recording = lock(&self.recording);
        recording.launches.insert(machine.name.clone(), launch);
        recording
            .started_ns
            .insert(machine.name.clone(), machine.true_ns());
        recording.failing.remove(&machine.name);
    }

    /// Saves the state of each server once the requested time has passed. The caller must not have
    /// changed a disk at `now_ns` yet.
    pub fn advance_clock<'a>(&self, now_ns: u64, machines: impl Iterator<Item = &'a Machine>) {
        let is_due = self.at_ns.is_some_and(|at_ns| at_ns < now_ns);
        if is_due && !lock(&self.recording).has_taken_snapshots {
            lock(&self.recording).has_taken_snapshots = true;
            for machine in machines {
                self.save_at(machine, Occasion::Snapshot, None);
            }
        }
    }

    /// Saves the current state of a machine, if it is a server that has been started.
    pub fn save(&self, machine: &Machine, occasion: Occasion) {
        let started_ns = lock(&self.recording).started_ns.remove(&machine.name);
        let call = started_ns.and_then(|started_ns| {
            let disk = machine.disk();
            let log = disk.log.borrow();
            let call = log
                .calls
                .iter()
                .rfind(|it| it.awaits_kill && it.began_ns >= started_ns);
            call.map(LoggedCall::to_string)
        });
        self.save_at(machine, occasion, call);
    }

    fn save_at(&self, machine: &Machine, occasion: Occasion, call: Option<String>) {
        if self.at_ns.is_some() && occasion != Occasion::Snapshot {
            return;
        }
        let mut recording = lock(&self.recording);
        let Some(launch) = recording.launches.get(&machine.name).cloned() else {
            return;
        };
        let number = recording.states.len() + 1;
        let mut state = State {
            name: format!("{number:02}-{}-{occasion}", machine.label()),
            at_ns: self.at_ns.unwrap_or_else(|| machine.true_ns()),
            is_selected: self.only.is_empty() || self.only.contains(&number),
            launch,
            call,
            calls: Vec::new(),
        };
        if state.is_selected && recording.error.is_none() {
            let disk = machine.disk();
            disk.mark_unsynced_calls();
            state.calls = disk.log.borrow().calls.clone();
            let files = self.to.join(&state.name).join("files");
            let exported = std::fs::create_dir_all(&files).and_then(|()| disk.export(&files));
            recording.error = exported.map_err(directory::at(&files)).err();
        }
        recording.states.push(state);
    }

    /// Returns the states in order, or the first error in writing one.
    pub fn finish(&self) -> Result<Vec<State>, String> {
        let recording = std::mem::take(&mut *lock(&self.recording));
        recording.error.map_or(Ok(recording.states), Err)
    }
}

impl Observer for Recorder {
    fn needs_disk_log(&self) -> bool {
        true
    }

    /// Saves the state after the first error since the start, because a full disk fails many calls.
    fn observe_disk_error(&self, machine: &Machine, call: &str) {
        let is_first = lock(&self.recording).failing.insert(machine.name.clone());
        if is_first {
            self.save_at(machine, Occasion::DiskError, Some(call.into()));
        }
    }
}
