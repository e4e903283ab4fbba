//! The machines from which the search continues. The corpus keeps one machine of each *shape*: the
//! set of its unusual features. A rare shape is continued about as often as a common one, so the
//! faults that a bug needs do not have to coincide in one seed.

use super::files::Kind;
use super::machine::Machine;
use gamekeeper_core::replication::log::testing::disk::Prng;
use gamekeeper_core::replication::log::testing::promises::MayLose;
use gamekeeper_io::simulated::Key;
use std::collections::{BTreeMap, BTreeSet};

const PATH_LIVES_MAX: usize = 12;
const NEW_MACHINE_PERCENT: u64 = 10;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Feature {
    HasSnapshot,
    /// The newest snapshot and the log hold the same entries.
    RedundantSnapshot,
    MayLoseData,
    Settled,
    NeedsRemount,
    SeparateLog,
    InterruptedRenewal,
    OnlyVisible(Kind),
    OnlyDurable(Kind),
    UnsyncedContent(Kind),
    Damaged(Kind),
}

type Shape = BTreeSet<Feature>;

fn shape_of(machine: &Machine) -> Shape {
    let files = &machine.disk.files;
    if machine.disk.needs_remount {
        // No process can change such a disk, so one of them is enough.
        return Shape::from([Feature::NeedsRemount]);
    }
    let mut shape = Shape::new();
    if machine.promises.may_lose > MayLose::Nothing {
        shape.insert(Feature::MayLoseData);
    }
    if let Some(directories) = &machine.directories {
        shape.extend(
            directories
                .dirs
                .are_separate()
                .then_some(Feature::SeparateLog),
        );
        shape.extend(
            directories
                .was_interrupted
                .then_some(Feature::InterruptedRenewal),
        );
    }
    if machine.is_settled {
        shape.insert(Feature::Settled);
    }
    if machine.has_local_snapshot {
        shape.insert(Feature::RedundantSnapshot);
    }
    for (name, _) in files.list().into_iter().chain(files.durable_list()) {
        let kind = Kind::of(&name);
        if matches!(kind, Kind::Temporary | Kind::SetAside) {
            continue;
        }
        shape.extend(match (files.visible(&name).ok(), files.durable(&name)) {
            (_, None) => Some(Feature::OnlyVisible(kind)),
            (None, _) => Some(Feature::OnlyDurable(kind)),
            (visible, durable) => (visible != durable).then_some(Feature::UnsyncedContent(kind)),
        });
        if kind == Kind::Snapshot {
            shape.insert(Feature::HasSnapshot);
        }
        if machine.damaged.contains(&name) {
            shape.insert(Feature::Damaged(kind));
        }
    }
    shape
}

#[derive(Default)]
pub struct Corpus {
    /// The machines, in the order in which their shapes were found.
    machines: Vec<Machine>,
    indexes: BTreeMap<Shape, usize>,
}

impl Corpus {
    pub fn shape_count(&self) -> usize {
        self.machines.len()
    }

    /// Returns the machine on which the life `seed` runs.
    pub fn choose(&self, seed: u64) -> Machine {
        let mut rng = Prng(Key::new(seed, "corpus").word());
        if self.machines.is_empty() || rng.percent(NEW_MACHINE_PERCENT) {
            return Machine::new(seed);
        }
        // Prefer the shapes that were found first, which are the simplest.
        let index_max = rng.below(self.machines.len() as u64);
        self.machines[rng.below(index_max + 1) as usize].clone()
    }

    /// Replaces the machine of the same shape, unless the path has reached its maximum length.
    pub fn insert(&mut self, machine: Machine) {
        if machine.path.len() >= PATH_LIVES_MAX {
            return;
        }
        let index = *self
            .indexes
            .entry(shape_of(&machine))
            .or_insert(self.machines.len());
        match self.machines.get_mut(index) {
            Some(kept) => *kept = machine,
            None => self.machines.push(machine),
        }
    }
}
