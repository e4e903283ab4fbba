//! What the runner asks of the system that it tests.

use crate::plan::{CrashPoint, Fault, PlannedFault, generate};
use crate::scenario::{Problems, Scenario, program};
use crate::shrink::Shrinker;
use gamekeeper_rundir::{Cluster, Outcome, Verdict};
use gamekeeper_world::Panic;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt::{Debug, Display};

pub trait System: Sync + Sized {
    /// What scenarios say of this system alone. A run prints it with the rest of its scenario.
    type Settings: Clone + PartialEq + Debug + Display + Serialize + DeserializeOwned + Send + Sync;

    /// Everything that a seed decides, but the faults.
    fn draw(&self, seed: u64) -> Scenario<Self::Settings>;

    /// The smallest ensemble that is drawn: whether a file is valid must not depend on the seed.
    fn smallest_cluster(&self) -> Cluster;

    /// Changes drawn values so that they fit those that a file sets.
    fn adjust(&self, _scenario: &mut Scenario<Self::Settings>, _is_set: &dyn Fn(&str) -> bool) {}

    /// Adds every setting outside of its limits, and those that this ensemble cannot have.
    fn check(&self, scenario: &Scenario<Self::Settings>, cluster: Cluster, problems: &mut Problems);

    /// Adds the values with which a correct system would fail. Scenarios of older run directories may have some.
    fn check_sense(&self, _: &Scenario<Self::Settings>, _: Cluster, _: &mut Problems) {}

    fn subject(&self, scenario: &Scenario<Self::Settings>) -> Subject;

    /// Whose runs it can repeat.
    fn name(&self) -> String {
        program()
    }

    /// Runs a scenario and judges the run. It must be the same again each time.
    fn run(&self, scenario: &Scenario<Self::Settings>, keep: Keep) -> Run;

    /// Why the history of an invalid run is invalid.
    fn explain(&self, _run: &Run) -> Option<Explanation> {
        None
    }

    /// Tries smaller settings, by [`Shrinker::try_with`].
    fn shrink(&self, _shrinker: &mut Shrinker<'_, Self>) {}

    /// What a sweep reports as missing if no run had it.
    fn milestones(&self) -> Milestones {
        Milestones::default()
    }

    /// Generates the faults of a scenario whose other parts are complete.
    fn plan(&self, scenario: &Scenario<Self::Settings>) -> Vec<PlannedFault> {
        generate::generate(scenario, &self.subject(scenario))
    }

    /// Everything that a seed decides.
    fn generate(&self, seed: u64, intensity_permille: u32) -> Scenario<Self::Settings> {
        let mut scenario = self.draw(seed);
        scenario.intensity_permille = intensity_permille;
        self.adjust(&mut scenario, &|_| false);
        scenario.plan = self.plan(&scenario);
        scenario
    }
}

/// What the nemesis has to know of the system that it disturbs.
#[derive(Clone, Copy, Debug)]
pub struct Subject {
    /// How many voters may have damaged disks, or stay away in the end.
    pub tolerated: u16,
    /// How long after a program has ended by itself it is started again.
    pub restart_ms: u64,
    /// After this time without an answer from its followers, a leader gives up.
    pub leader_timeout_ms: u64,
    /// After this time without a word from the leader, its followers look for another one.
    pub silence_ms: u64,
    /// True: power failures are most of the faults of machines. They hit crash points, several times in a row, and in
    /// half of the runs all servers in the end. Of programs that do not let go of their thread nothing else hits the
    /// middle of their work.
    pub loses_power_often: bool,
    /// Where it can be killed.
    pub crash_points: &'static [CrashPoint],
    /// Which faults are drawn for it. A file may plan the others, too.
    pub is_drawn: fn(&Fault) -> bool,
}

/// Names of rare code paths and of messages.
#[derive(Clone, Debug, Default)]
pub struct Milestones {
    pub probes: Vec<String>,
    pub messages: Vec<String>,
}

/// What is kept of a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Keep {
    Outcome,
    /// Also history, events and log.
    Everything,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Run {
    pub outcome: Outcome,
    /// What clients observed, in the checker's format.
    pub history: Vec<u8>,
    /// What servers reported, one JSON object per line.
    pub events: Vec<u8>,
    /// The log of the simulated world.
    pub trace: String,
}

impl Run {
    /// A run in which nothing has happened yet.
    pub fn new(seed: u64) -> Run {
        Run {
            outcome: Outcome::new(seed),
            history: Vec::new(),
            events: Vec::new(),
            trace: String::new(),
        }
    }
}

/// Why a history is invalid.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Explanation {
    pub words: String,
    /// A smaller history with the same violation, in the checker's format, if one was found.
    pub reduced: Option<Vec<u8>>,
}

/// The verdict of a run that a panic has ended.
pub fn panicked(panic: Panic) -> Verdict {
    let place = match panic.task.is_empty() {
        true => panic.location,
        false => format!("{} ({})", panic.location, panic.task),
    };
    Verdict::Invalid {
        property: "panic".into(),
        records: vec![panic.message],
        place: Some(place),
    }
}
