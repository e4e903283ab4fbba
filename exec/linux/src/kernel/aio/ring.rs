//! The completion ring of an AIO context. It is mapped into the process, and libaio, MariaDB and
//! Seastar read it there to save system calls.

use crate::disk::{Kind, PAGE_BYTES, Time};
use crate::kernel::abi::{self, AioRing, IoEvent};
use crate::kernel::{CPUS, Kernel};
use crate::vfs::Location;
use bytemuck::Pod;
use std::cell::Cell;
use std::mem::offset_of;

const MAGIC: u32 = 0xa10a_10a1;

/// The kernel adds events at the tail. The head exists only in the shared memory, because both
/// `io_getevents` and the process advance it.
pub(super) struct Ring {
    pub(super) file: Location,
    slots: u32,
    tail: Cell<u32>,
}

fn offset_of_slot(slot: u32) -> u64 {
    (size_of::<AioRing>() + slot as usize * size_of::<IoEvent>()) as u64
}

impl Ring {
    /// Creates a ring with as much spare capacity as Linux gives (`ioctx_alloc`, `aio_setup_ring`).
    pub(super) fn new(kernel: &Kernel, requests: u32) -> Ring {
        let now = kernel.now();
        let least = requests.max(4 * CPUS) * 2 + 2;
        let bytes = offset_of_slot(least).next_multiple_of(PAGE_BYTES);
        let slots = ((bytes as usize - size_of::<AioRing>()) / size_of::<IoEvent>()) as u32;
        let header = AioRing {
            slots,
            magic: MAGIC,
            compatible_features: 1,
            header_bytes: size_of::<AioRing>() as u32,
            ..Default::default()
        };
        let file = kernel.fs.create_unnamed(now, b"[aio]");
        file.resize(now, bytes);
        file.write(now, 0, &abi::encode(header));
        Ring {
            file,
            slots,
            tail: Cell::new(0),
        }
    }

    fn read<T: Pod>(&self, offset: u64) -> T {
        let Kind::File(contents) = &self.file.inode.kind else {
            unreachable!("a ring is a file")
        };
        abi::decode_padded(&contents.borrow().read(offset, size_of::<T>() as u64))
    }

    fn head(&self) -> u32 {
        self.read::<AioRing>(0).head % self.slots
    }

    /// The number of events that have not been consumed.
    fn len(&self) -> u32 {
        (self.tail.get() + self.slots - self.head()) % self.slots
    }

    /// How many more events fit. One slot stays empty, or else a full ring would look empty.
    pub(super) fn free(&self) -> u32 {
        self.slots - 1 - self.len()
    }

    pub(super) fn push(&self, now: Time, event: IoEvent) {
        self.file
            .write(now, offset_of_slot(self.tail.get()), &abi::encode(event));
        self.tail.update(|tail| (tail + 1) % self.slots);
        self.file.write(
            now,
            offset_of!(AioRing, tail) as u64,
            &abi::encode(self.tail.get()),
        );
    }

    /// Returns the oldest event without consuming it.
    pub(super) fn first(&self) -> Option<IoEvent> {
        let head = self.head();
        (head != self.tail.get()).then(|| self.read(offset_of_slot(head)))
    }

    pub(super) fn consume_first(&self, now: Time) {
        let head = (self.head() + 1) % self.slots;
        self.file
            .write(now, offset_of!(AioRing, head) as u64, &abi::encode(head));
    }
}
