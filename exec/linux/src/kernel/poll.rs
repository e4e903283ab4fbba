//! Waiting for several descriptors: `poll`, `select` and epoll.

use super::abi::{EpollEvent, PollFd, TimeValue};
use super::descriptors::{COUNTER_MAX, Object, OpenFile};
use super::edges::{Edges, Place};
use super::task::{Task, Wait, optional, zero_at_deadline};
use super::time::Deadline;
use super::{Failure, Result, fail};
use libc::*;
use nix::errno::Errno;
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};

/// The events that are reported even if they were not requested.
const ALWAYS: i32 = EPOLLERR | EPOLLHUP;
const DESCRIPTORS_MAX: u64 = 1 << 20;

/// The state of an open file.
#[derive(Clone, Copy, Default)]
pub(super) struct Readiness {
    /// `EPOLLIN` and so on, which have the same values as `POLLIN` and so on.
    events: i32,
    /// Counters of the events for a reader and for a writer.
    arrivals: u64,
    drains: u64,
}

impl Readiness {
    pub(super) fn new(events: &[(i32, bool)], arrivals: u64, drains: u64) -> Readiness {
        let mut events = events
            .iter()
            .filter(|(_, is_set)| *is_set)
            .fold(0, |all, (bit, _)| all | bit);
        for (event, alias) in [(EPOLLIN, EPOLLRDNORM), (EPOLLOUT, EPOLLWRNORM)] {
            events |= if events & event != 0 { alias } else { 0 };
        }
        Readiness {
            events,
            arrivals,
            drains,
        }
    }
}

/// An epoll instance. Like Linux, it reports interests in the order in which they became ready.
#[derive(Default)]
pub(super) struct Epoll {
    interests: RefCell<Vec<Interest>>,
    /// Counts the changes to the interests, for an edge-triggered instance that watches this one.
    changes: Cell<u64>,
    /// The last position in the ready list.
    tail: Rc<Cell<u64>>,
}

struct Interest {
    fd: i32,
    /// The interest ends when the open file is dropped, which may be after `fd` is closed (`epoll(7)`).
    file: Weak<OpenFile>,
    /// `None` after a report with `EPOLLONESHOT`.
    events: Option<i32>,
    data: u64,
    /// The state at the last report, for `EPOLLET`.
    reported: Option<Readiness>,
    place: Rc<Place>,
}

/// Registers `place` with a file, so that each `wanted` event adds it to the ready list.
fn watch(file: &OpenFile, wanted: i32, place: &Rc<Place>) {
    let watch = |for_reader: &Edges, for_writer: &Edges| {
        if wanted & (EPOLLIN | EPOLLRDNORM | EPOLLRDHUP) != 0 {
            for_reader.watch(place);
        }
        if wanted & (EPOLLOUT | EPOLLWRNORM) != 0 {
            for_writer.watch(place);
        }
    };
    match &file.object {
        Object::Pipe(end) => watch(&end.pipe.arrivals, &end.pipe.drains),
        Object::Socket(socket) => watch(&socket.incoming.arrivals, &socket.outgoing().drains),
        Object::Counter(counter) => watch(&counter.additions, &counter.reads),
        Object::Timer(counter, _) => watch(&counter.additions, &counter.reads),
        Object::Inotify(instance) => watch(&instance.arrivals, &Edges::default()),
        // These kinds of files are enqueued only when `epoll_wait` finds them ready.
        Object::Node(_) | Object::Output(_) | Object::Signals(_) | Object::Epoll(_) => {}
    }
}

impl Epoll {
    /// True if `file` is this instance, or one that this instance watches.
    fn reaches(&self, file: &Epoll) -> bool {
        let is_below = |interest: &Interest| match interest.file.upgrade().as_deref() {
            Some(OpenFile {
                object: Object::Epoll(inner),
                ..
            }) => inner.reaches(file),
            _ => false,
        };
        std::ptr::eq(self, file) || self.interests.borrow().iter().any(is_below)
    }
}

impl Task {
    fn readiness(&self, file: &OpenFile) -> Readiness {
        match &file.object {
            Object::Node(_) => Readiness::new(&[(EPOLLIN | EPOLLOUT, true)], 0, 0),
            Object::Output(_) => Readiness::new(&[(EPOLLOUT, true)], 0, 0),
            Object::Inotify(instance) => instance.readiness(),
            Object::Pipe(end) => end.readiness(),
            Object::Socket(socket) => socket.readiness(),
            Object::Counter(counter) => {
                let value = counter.value.get();
                let events = [(EPOLLIN, value > 0), (EPOLLOUT, value < COUNTER_MAX)];
                Readiness::new(&events, counter.additions.count(), counter.reads.count())
            }
            Object::Timer(counter, _) => Readiness::new(
                &[(EPOLLIN, counter.value.get() > 0)],
                counter.additions.count(),
                0,
            ),
            Object::Signals(set) => {
                let events = [(EPOLLIN, self.pending_signals() & set.get() != 0)];
                Readiness::new(&events, self.kernel.signals_sent.get(), 0)
            }
            Object::Epoll(epoll) => {
                let interests = epoll.interests.borrow();
                let is_ready = interests
                    .iter()
                    .any(|interest| self.report(interest).is_some());
                let edges = interests
                    .iter()
                    .filter_map(|interest| interest.file.upgrade())
                    .map(|file| self.readiness(&file))
                    .map(|it| it.arrivals.wrapping_add(it.drains))
                    .fold(epoll.changes.get() << 32, u64::wrapping_add);
                Readiness::new(&[(EPOLLIN, is_ready)], edges, 0)
            }
        }
    }

    /// Returns the events to report for an interest, if there are any.
    fn report(&self, interest: &Interest) -> Option<Readiness> {
        let wanted = interest.events?;
        let mut now = self.readiness(&*interest.file.upgrade()?);
        now.events &= wanted | ALWAYS;
        let is_new = interest.reported.is_none_or(|before| {
            now.arrivals != before.arrivals && now.events & !(EPOLLOUT | EPOLLWRNORM) != 0
                || now.drains != before.drains && now.events & (EPOLLOUT | ALWAYS) != 0
        });
        (now.events != 0 && (is_new || wanted & EPOLLET == 0)).then_some(now)
    }

    /// The `wanted` events that a file has, and those that are always reported.
    pub(super) fn ready_events(&self, file: &OpenFile, wanted: i32) -> i32 {
        self.readiness(file).events & (wanted | ALWAYS)
    }

    /// The requested events that a descriptor has, for `poll` and `select`.
    fn events_of(&self, fd: i32, wanted: i32) -> i32 {
        match self.file_for_io(fd) {
            // A negative descriptor disables its entry (`poll(2)`).
            _ if fd < 0 => 0,
            Ok(file) => self.ready_events(&file, wanted),
            Err(_) => POLLNVAL.into(),
        }
    }

    /// The result of one attempt of `poll` or `select`. A pending signal interrupts these calls
    /// even if their timeout is zero (`do_poll`).
    fn ready_count(&self, ready: u64) -> Result {
        match ready {
            0 if self.has_signal() => Err(Failure::Interrupted),
            0 => fail(Errno::EAGAIN),
            _ => Ok(ready),
        }
    }

    pub(super) async fn sys_poll(&self, address: u64, count: u64, deadline: Deadline) -> Result {
        if count > DESCRIPTORS_MAX {
            return fail(Errno::EINVAL);
        }
        let mut entries = self.read_array::<PollFd>(address, count)?;
        let attempt = || {
            let mut ready = 0;
            for entry in &mut entries {
                entry.ready = self.events_of(entry.fd, entry.wanted.into()) as u16;
                ready += u64::from(entry.ready != 0);
            }
            self.ready_count(ready)
        };
        let ready = zero_at_deadline(self.wait(Wait::Io, deadline, attempt).await)?;
        self.write_bytes(address, bytemuck::cast_slice(&entries))?;
        Ok(ready)
    }

    /// Implements `select` and `pselect6`. `sets` are the addresses of the sets for reading,
    /// writing and exceptions. `timeout` is the address of a time that `to_ns` converts, and that
    /// receives the remaining time.
    pub(super) async fn sys_select<T: TimeValue>(
        &self,
        count: i32,
        sets: [u64; 3],
        timeout: u64,
        to_ns: fn(T) -> std::result::Result<u64, Errno>,
    ) -> Result {
        // `POLLIN_SET`, `POLLOUT_SET` and `POLLEX_SET` in `fs/select.c`.
        const WANTED: [i32; 3] = [EPOLLIN | ALWAYS, EPOLLOUT | EPOLLERR, EPOLLPRI];
        if count as u64 > DESCRIPTORS_MAX {
            return fail(Errno::EINVAL);
        }
        let deadline = match timeout {
            0 => Deadline::Never,
            _ => self.kernel.deadline_in(to_ns(self.read(timeout)?)?),
        };
        let read = |set: u64| {
            self.read_bytes(
                set,
                if set == 0 {
                    0
                } else {
                    (count as u64).div_ceil(64) * 8
                },
            )
        };
        let requested = [read(sets[0])?, read(sets[1])?, read(sets[2])?];
        let mut results = requested.clone();
        let attempt = || {
            let mut ready = 0;
            for ((requested, result), wanted) in requested.iter().zip(&mut results).zip(WANTED) {
                result.fill(0);
                for fd in 0..(count as usize).min(requested.len() * 8) {
                    let bit = requested[fd / 8] & 1 << (fd % 8);
                    if bit != 0 && self.readiness(&*self.file(fd as i32)?).events & wanted != 0 {
                        result[fd / 8] |= bit;
                        ready += 1;
                    }
                }
            }
            self.ready_count(ready)
        };
        let ready = zero_at_deadline(self.wait(Wait::Io, deadline, attempt).await);
        self.write_optional(
            optional(timeout),
            T::from_ns(deadline.remaining_ns(&self.kernel)),
        )?;
        let ready = ready?;
        sets.iter()
            .zip(&results)
            .try_for_each(|(set, result)| self.write_bytes(*set, result))?;
        Ok(ready)
    }

    pub(super) fn sys_epoll_ctl(
        &self,
        epoll_fd: i32,
        operation: i32,
        fd: i32,
        event: u64,
    ) -> Result {
        let instance = self.file(epoll_fd)?;
        let file = self.file(fd)?;
        let epoll = match (&instance.object, &file.object) {
            // Regular files and directories do not support epoll (`epoll_ctl(2)`).
            (_, Object::Node(_)) => return fail(Errno::EPERM),
            _ if Rc::ptr_eq(&instance, &file) => return fail(Errno::EINVAL),
            (Object::Epoll(outer), Object::Epoll(inner)) if inner.reaches(outer) => {
                return fail(Errno::ELOOP);
            }
            (Object::Epoll(epoll), _) => epoll,
            _ => return fail(Errno::EINVAL),
        };
        let mut interests = epoll.interests.borrow_mut();
        interests.retain(|interest| interest.file.strong_count() > 0);
        let index = interests
            .iter()
            .position(|it| it.fd == fd && it.file.as_ptr() == Rc::as_ptr(&file));
        let new = |position: Option<u64>| -> Result<Interest> {
            let EpollEvent { events, data } = self.read(event)?;
            if operation == EPOLL_CTL_MOD && events & EPOLLEXCLUSIVE != 0 {
                return fail(Errno::EINVAL);
            }
            let interest = Interest {
                fd,
                file: Rc::downgrade(&file),
                events: Some(events),
                data,
                reported: None,
                place: Place::new(&epoll.tail, position),
            };
            watch(&file, events, &interest.place);
            self.report(&interest).inspect(|_| interest.place.enqueue());
            Ok(interest)
        };
        match (operation, index) {
            (EPOLL_CTL_ADD, None) => interests.push(new(None)?),
            (EPOLL_CTL_ADD, Some(_)) => return fail(Errno::EEXIST),
            (EPOLL_CTL_MOD, Some(index)) => {
                let old = &interests[index];
                interests[index] = new(old.events.and(old.place.position.get()))?;
            }
            (EPOLL_CTL_DEL, Some(index)) => drop(interests.remove(index)),
            (EPOLL_CTL_MOD | EPOLL_CTL_DEL, None) => return fail(Errno::ENOENT),
            _ => return fail(Errno::EINVAL),
        }
        epoll
            .changes
            .update(|count| count + u64::from(operation != EPOLL_CTL_DEL));
        self.kernel.waiters.notify_all();
        Ok(0)
    }

    pub(super) async fn sys_epoll_wait(
        &self,
        fd: i32,
        address: u64,
        capacity: i32,
        deadline: Deadline,
    ) -> Result {
        let file = self.file(fd)?;
        let (Object::Epoll(epoll), 1..) = (&file.object, capacity) else {
            return fail(Errno::EINVAL);
        };
        let attempt = || {
            let mut interests = epoll.interests.borrow_mut();
            let mut ready = Vec::new();
            let mut events = Vec::new();
            for interest in interests.iter_mut() {
                if let Some(readiness) = self.report(interest) {
                    interest.place.enqueue();
                    ready.push((interest, readiness));
                } else {
                    interest.place.position.set(None);
                }
            }
            ready.sort_by_key(|(interest, _)| interest.place.position.get());
            for (interest, readiness) in ready.into_iter().take(capacity as usize) {
                assert!(
                    interest.events.is_some(),
                    "a one-shot interest is reported once"
                );
                events.push(EpollEvent {
                    events: readiness.events,
                    data: interest.data,
                });
                interest.reported = Some(readiness);
                interest
                    .events
                    .take_if(|events| *events & EPOLLONESHOT != 0);
                // A level-triggered interest moves to the end of the list (`ep_send_events`).
                interest.place.position.set(None);
                if interest.events.is_some_and(|events| events & EPOLLET == 0) {
                    interest.place.enqueue();
                }
            }
            self.write_bytes(address, bytemuck::cast_slice(&events))?;
            if events.is_empty() {
                fail(Errno::EAGAIN)
            } else {
                Ok(events.len() as u64)
            }
        };
        self.end_call_at_pause();
        zero_at_deadline(self.wait(Wait::Io, deadline, attempt).await)
    }
}
