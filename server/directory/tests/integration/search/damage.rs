//! Damage to durable files that the store must detect or tolerate (rows D10 to D14 of the fault
//! model).

use super::files::{Kind, has_number};
use super::machine::Machine;
use super::recorder::Recorder;
use gamekeeper_core::replication::log::testing::disk::Prng;
use gamekeeper_core::replication::log::testing::promises::MayLose;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Effect {
    ChangedByte,
    UnreadableSector,
    ZeroedTail,
    Removed,
}

#[derive(Debug)]
pub struct Damage {
    file: String,
    effect: Effect,
    offset: u64,
    may_lose: MayLose,
}

impl Damage {
    fn sample(machine: &Machine, rng: &mut Prng) -> Option<Damage> {
        use Effect::*;
        use Kind::*;
        let kind = rng.pick(&[
            Segment, Segment, Segment, Segment, Snapshot, Snapshot, Epochs, Epochs, Mark,
        ]);
        let names = kind.select(&machine.disk.files.durable_list());
        let newest = names.last()?.clone();
        let file = if kind != Epochs && rng.percent(50) {
            newest
        } else {
            rng.pick(&names)
        };
        let bytes = machine.disk.files.durable(&file)?;
        let last_used = bytes.iter().rposition(|byte| *byte != 0)? as u64;
        Some(Damage {
            file,
            effect: rng.pick(&[
                ChangedByte,
                ChangedByte,
                ChangedByte,
                UnreadableSector,
                ZeroedTail,
                Removed,
            ]),
            // The mark has a slot at each end, and padding between them.
            offset: if kind == Mark {
                rng.pick(&[1, last_used])
            } else {
                rng.below(last_used + 1)
            },
            may_lose: if kind == Epochs {
                MayLose::Epochs
            } else {
                MayLose::Entries
            },
        })
    }

    /// Samples damage that is detectable after any crash, and together with any other such damage.
    pub fn after_crash(machine: &Machine, rng: &mut Prng) -> Option<Damage> {
        let mut damage = Damage::sample(machine, rng)?;
        if damage.is_in_newest_segment(machine) && damage.effect != Effect::UnreadableSector {
            // Anything else could be a torn tail.
            damage.effect = Effect::ChangedByte;
            damage.offset = rng.below(machine.proven[&damage.file]);
        }
        // Without the second epoch file, a disk may look as if it had never been used.
        (damage.file != "epoch.b" || damage.effect != Effect::Removed).then_some(damage)
    }

    /// Samples damage to a disk that is recovered only once.
    pub fn for_copy(machine: &Machine, rng: &mut Prng) -> Option<Damage> {
        if machine.is_settled && rng.percent(70) {
            return Damage::to_settled_store(machine, rng);
        }
        if let Some(damage) = Damage::to_newest_snapshot(machine, rng)
            && rng.percent(80)
        {
            return Some(damage);
        }
        Damage::to_one_epoch_file(machine, rng)
    }

    /// Samples the only damage to a settled store. Its high-water mark covers the whole log, and
    /// its small records have two intact copies.
    fn to_settled_store(machine: &Machine, rng: &mut Prng) -> Option<Damage> {
        let mut damage = Damage::sample(machine, rng)?;
        damage.may_lose = match (Kind::of(&damage.file), damage.effect) {
            (Kind::Epochs, _) => MayLose::Nothing,
            (Kind::Mark, Effect::ChangedByte | Effect::UnreadableSector) => MayLose::Redundancy,
            (_, Effect::Removed) if damage.is_in_newest_segment(machine) => MayLose::NewestSegment,
            _ => MayLose::Entries,
        };
        Some(damage)
    }

    /// Corrupts the newest snapshot, so that recovery must read the log that the snapshot covers.
    fn to_newest_snapshot(machine: &Machine, rng: &mut Prng) -> Option<Damage> {
        let zxid = machine.promises.durable_snapshot();
        let names = Kind::Snapshot.select(&machine.disk.files.durable_list());
        let file = names.into_iter().rfind(|name| has_number(name, zxid.0))?;
        let is_redundant = machine.redundant_after.is_some_and(|after| zxid > after);
        Some(Damage {
            offset: rng.below(machine.disk.files.durable(&file)?.len() as u64),
            file,
            effect: Effect::ChangedByte,
            may_lose: if is_redundant {
                MayLose::Redundancy
            } else {
                MayLose::Entries
            },
        })
    }

    /// Corrupts one epoch file, which is harmless unless the other one was being written.
    fn to_one_epoch_file(machine: &Machine, rng: &mut Prng) -> Option<Damage> {
        let promises = &machine.promises;
        let is_redundant = promises.last_epochs() == promises.durable_epochs()
            && promises.may_lose == MayLose::Nothing;
        let file = rng.pick(&["epoch.a", "epoch.b"]);
        Some(Damage {
            offset: rng.below(machine.disk.files.durable(file)?.len() as u64),
            file: file.into(),
            effect: Effect::ChangedByte,
            may_lose: if is_redundant {
                MayLose::Nothing
            } else {
                MayLose::Epochs
            },
        })
    }

    fn is_in_newest_segment(&self, machine: &Machine) -> bool {
        Kind::Segment
            .select(&machine.disk.files.durable_list())
            .last()
            == Some(&self.file)
    }

    pub fn apply(self, machine: &mut Machine, recorder: &mut Recorder) {
        recorder.note(|| format!("{self:?}"));
        let files = &mut machine.disk.files;
        let byte = self.offset..self.offset + 1;
        match self.effect {
            Effect::ChangedByte => {
                _ = files.corrupt(&self.file, byte, |bytes| {
                    bytes[0] = bytes[0].wrapping_add(1)
                })
            }
            Effect::UnreadableSector => _ = files.make_unreadable(&self.file, byte),
            Effect::ZeroedTail => {
                _ = files.corrupt(&self.file, self.offset..u64::MAX, |bytes| bytes.fill(0))
            }
            Effect::Removed => {
                files.lose_files(|name| name == self.file);
                machine.promises.has_lost_file = true;
            }
        }
        machine.record_damage(self.may_lose);
        machine.damaged.insert(self.file);
    }
}
