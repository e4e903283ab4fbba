//! Host identifiers.

/// A host: a machine with an address, a disk and clocks.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct HostId(pub(super) u16);

impl HostId {
    /// The id of the *conductor*: the main task of a run, which starts hosts and injects faults.
    /// The conductor belongs to no simulated host, so faults do not affect it.
    pub const CONDUCTOR: HostId = HostId(0);

    pub(super) fn at(index: usize) -> HostId {
        HostId(u16::try_from(index).expect("there are fewer than 65536 hosts"))
    }

    /// The index of the host; the first host has index 1.
    pub fn index(self) -> usize {
        self.0.into()
    }
}
