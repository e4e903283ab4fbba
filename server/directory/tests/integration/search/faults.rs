//! Decides which disk operations fail (rows D5 to D7 of the fault model).

use super::files::{Kind, written_file};
use gamekeeper_core::base::disk::DiskOp;
use gamekeeper_core::replication::log::testing::disk::{Fault, Prng, is_write};

const TARGET_PERCENT: u64 = 50;

/// The failure rate of one kind of operation.
#[derive(Clone, Copy)]
struct Rate {
    percent: u64,
    fault: Fault,
}

impl Rate {
    /// Samples a rate that is usually zero, so that one kind of fault does not hide the others.
    fn sample(rng: &mut Prng, percents: &[u64]) -> Rate {
        Rate {
            percent: if rng.percent(35) {
                rng.pick(percents)
            } else {
                0
            },
            fault: rng.pick(&[Fault::Io, Fault::NoSpace, Fault::NoSpace]),
        }
    }
}

/// The faults of one phase of a life.
pub struct Faults {
    create: Rate,
    write: Rate,
    sync: Rate,
    truncate: Rate,
    rename: Rate,
    delete: Rate,
    sync_dir: Rate,
    read: Rate,
    /// If set, only writes to files of this kind fail. That reaches the late steps of a job, which a high
    /// rate for all files would prevent.
    target: Option<Kind>,
    /// The probability that a fault also hits the next operation.
    burst_percent: u64,
    previous: Option<Fault>,
}

impl Faults {
    pub fn sample(rng: &mut Prng) -> Faults {
        Faults {
            create: Rate::sample(rng, &[5, 20]),
            write: Rate::sample(rng, &[3, 10, 40]),
            sync: Rate::sample(rng, &[3, 10, 30]),
            truncate: Rate::sample(rng, &[50, 100]),
            rename: Rate::sample(rng, &[10, 30]),
            delete: Rate::sample(rng, &[30, 90]),
            sync_dir: Rate::sample(rng, &[5, 25]),
            read: Rate::sample(rng, &[5, 50]),
            target: rng
                .percent(15)
                .then_some(rng.pick(&[Kind::Segment, Kind::Epochs, Kind::Mark])),
            burst_percent: rng.pick(&[0, 0, 40, 75]),
            previous: None,
        }
    }

    /// Faults that hit only the writes to files of one kind.
    pub fn aimed_at(target: Kind, rng: &mut Prng) -> Faults {
        let mut faults = Faults::sample(rng);
        faults.target = Some(target);
        faults
    }

    pub fn choose(&mut self, op: &DiskOp, rng: &mut Prng) -> Option<Fault> {
        let rate = match op {
            DiskOp::Create { .. } => self.create,
            DiskOp::Write { .. } => self.write,
            DiskOp::Sync { .. } => self.sync,
            DiskOp::Truncate { .. } => self.truncate,
            DiskOp::Rename { .. } => self.rename,
            DiskOp::Delete { .. } => self.delete,
            DiskOp::SyncDir => self.sync_dir,
            DiskOp::Read { .. } | DiskOp::Space => self.read,
            DiskOp::List => Rate {
                percent: 1,
                fault: Fault::Io,
            },
        };
        let burst = if self.previous.is_some() && rng.percent(self.burst_percent) {
            self.previous
        } else {
            None
        };
        let percent = match self.target {
            None => rate.percent,
            Some(kind) if written_file(op).map(Kind::of) == Some(kind) => TARGET_PERCENT,
            Some(_) => 0,
        };
        self.previous = rng.percent(percent).then_some(rate.fault).or(burst);
        self.previous
            .map(|fault| if is_write(op) { fault } else { Fault::Io })
    }
}
