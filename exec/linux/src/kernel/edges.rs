//! The readiness events of an open file, from which epoll derives edge-triggered notifications and
//! the order in which it reports files.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};

/// The position of an interest (an entry of epoll's interest list) in the ready list of its epoll
/// instance.
pub(super) struct Place {
    /// The last position that the instance has assigned.
    tail: Rc<Cell<u64>>,
    /// `None` while the interest is not in the list.
    pub(super) position: Cell<Option<u64>>,
}

impl Place {
    pub(super) fn new(tail: &Rc<Cell<u64>>, position: Option<u64>) -> Rc<Place> {
        assert!(
            position <= Some(tail.get()),
            "the instance has assigned the position"
        );
        let tail = tail.clone();
        let position = Cell::new(position);
        Rc::new(Place { tail, position })
    }

    /// Appends the interest to the list, unless it is already there.
    pub(super) fn enqueue(&self) {
        if self.position.get().is_none() {
            self.tail.update(|tail| tail + 1);
            self.position.set(Some(self.tail.get()));
        }
    }
}

/// The events for the readers, or for the writers, of an open file.
#[derive(Default)]
pub(super) struct Edges {
    count: Cell<u64>,
    watchers: RefCell<Vec<Weak<Place>>>,
}

impl Edges {
    pub(super) fn count(&self) -> u64 {
        self.count.get()
    }

    /// Records an event.
    pub(super) fn add(&self) {
        self.count.update(|count| count + 1);
        let watchers = self.watchers.borrow();
        watchers
            .iter()
            .filter_map(Weak::upgrade)
            .for_each(|place| place.enqueue());
    }

    /// Enqueues `place` at each later event.
    pub(super) fn watch(&self, place: &Rc<Place>) {
        let mut watchers = self.watchers.borrow_mut();
        watchers.retain(|watcher| watcher.strong_count() > 0);
        watchers.push(Rc::downgrade(place));
    }

    /// Takes over the event count and the watchers of `from`. Used when a socket's buffer is
    /// replaced by another.
    pub(super) fn inherit(&self, from: &Edges) {
        self.count.update(|count| count + from.count());
        self.watchers.borrow_mut().extend(from.watchers.take());
    }
}
