//! The executor for the tasks of one kernel.
//!
//! The world's own executor drops the tasks of a killed host at some later time. A power cut has to
//! stop all processes before it is applied to the disk, so a kernel owns its tasks.

use gamekeeper_world::lock;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Wake, Waker};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct TaskId(u64);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum TaskKind {
    /// Serves a thread, and does not run while the machine is paused.
    Thread,
    /// Work of the kernel itself, such as a timer.
    Background,
    /// Serves a thread that never runs again.
    Frozen,
}

struct Slot {
    kind: TaskKind,
    waker: Waker,
    /// `None` while the task runs.
    future: Option<Pin<Box<dyn Future<Output = ()>>>>,
}

struct Ready {
    queue: Mutex<VecDeque<TaskId>>,
    conductor: Waker,
}

struct TaskWaker(TaskId, Arc<Ready>);

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        let mut queue = lock(&self.1.queue);
        if queue.is_empty() {
            self.1.conductor.wake_by_ref();
        }
        if !queue.contains(&self.0) {
            queue.push_back(self.0);
        }
    }
}

/// Runs tasks in the order in which they were woken.
pub(super) struct Executor {
    tasks: RefCell<BTreeMap<TaskId, Slot>>,
    ready: Arc<Ready>,
    spawned: Cell<u64>,
    is_paused: Cell<bool>,
}

impl Executor {
    pub(super) fn new(conductor: Waker) -> Executor {
        let queue = Mutex::default();
        Executor {
            tasks: RefCell::default(),
            ready: Arc::new(Ready { queue, conductor }),
            spawned: Cell::new(0),
            is_paused: Cell::new(false),
        }
    }

    pub(super) fn spawn(
        &self,
        kind: TaskKind,
        future: Pin<Box<dyn Future<Output = ()>>>,
    ) -> TaskId {
        let id = TaskId(self.spawned.replace(self.spawned.get() + 1));
        let waker = Waker::from(Arc::new(TaskWaker(id, self.ready.clone())));
        waker.wake_by_ref();
        let future = Some(future);
        self.tasks.borrow_mut().insert(
            id,
            Slot {
                kind,
                waker,
                future,
            },
        );
        id
    }

    pub(super) fn spawn_background(&self, future: impl Future<Output = ()> + 'static) -> TaskId {
        self.spawn(TaskKind::Background, Box::pin(future))
    }

    /// Drops a task. A task that cancels itself is dropped when it next waits.
    pub(super) fn cancel(&self, id: TaskId) {
        // Dropping a task closes its files, which must happen outside of the borrow.
        let slot = self.tasks.borrow_mut().remove(&id);
        drop(slot);
    }

    /// Drops the tasks that serve threads.
    pub(super) fn cancel_threads(&self) {
        let is_thread = |_: &TaskId, slot: &mut Slot| slot.kind != TaskKind::Background;
        let threads: Vec<_> = self.tasks.borrow_mut().extract_if(.., is_thread).collect();
        drop(threads);
    }

    pub(super) fn clear(&self) {
        drop(self.tasks.take());
    }

    pub(super) fn wake(&self, id: TaskId) {
        if let Some(slot) = self.tasks.borrow().get(&id) {
            slot.waker.wake_by_ref();
        }
    }

    pub(super) fn wake_all(&self) {
        self.tasks
            .borrow()
            .values()
            .for_each(|slot| slot.waker.wake_by_ref());
    }

    pub(super) fn set_paused(&self, is_paused: bool) {
        self.is_paused.set(is_paused);
        self.wake_all();
    }

    pub(super) fn freeze(&self) {
        for slot in self.tasks.borrow_mut().values_mut() {
            if slot.kind == TaskKind::Thread {
                slot.kind = TaskKind::Frozen;
            }
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        lock(&self.ready.queue).is_empty()
    }

    pub(super) fn run_next(&self) -> bool {
        let Some(id) = lock(&self.ready.queue).pop_front() else {
            return false;
        };
        // A paused task loses its wake-up here, so `set_paused` wakes all tasks.
        let may_run = |slot: &&mut Slot| match slot.kind {
            TaskKind::Thread => !self.is_paused.get(),
            TaskKind::Background => true,
            TaskKind::Frozen => false,
        };
        let take = |slot: &mut Slot| Some((slot.future.take()?, slot.waker.clone()));
        let task = self
            .tasks
            .borrow_mut()
            .get_mut(&id)
            .filter(may_run)
            .and_then(take);
        if let Some((mut future, waker)) = task {
            if future
                .as_mut()
                .poll(&mut Context::from_waker(&waker))
                .is_ready()
            {
                self.cancel(id);
            } else if let Some(slot) = self.tasks.borrow_mut().get_mut(&id) {
                assert!(slot.future.is_none(), "task ids are not reused");
                slot.future = Some(future);
            }
        }
        true
    }
}

/// A condition variable for asynchronous tasks.
#[derive(Default)]
pub(super) struct WaitQueue(RefCell<Vec<Waker>>);

impl WaitQueue {
    pub(super) fn listen(&self, waker: &Waker) {
        let mut listeners = self.0.borrow_mut();
        if !listeners.iter().any(|known| known.will_wake(waker)) {
            listeners.push(waker.clone());
        }
    }

    pub(super) fn notify_all(&self) {
        self.0.borrow_mut().drain(..).for_each(Waker::wake);
    }
}
