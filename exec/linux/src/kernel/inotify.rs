//! inotify: notifications of changes to files and directories.
//!
//! An event goes to the watches on the file, and to those on the directory through which the file
//! was reached. Unlike in Linux, `execve` and transfers through a named pipe have no events, and a
//! mapping or a working directory does not delay `IN_CLOSE` or `IN_DELETE_SELF`.

use super::abi::{self, InotifyEvent};
use super::descriptors::{Buffers, Object, OpenFile};
use super::edges::Edges;
use super::executor::WaitQueue;
use super::files::NodeFile;
use super::paths::At;
use super::poll::Readiness;
use super::task::Task;
use super::{Result, check_flags, fail};
use crate::disk::{Inode, InodeId, Volume};
use crate::vfs::{Entry, Location};
use libc::*;
use nix::errno::Errno;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::{Rc, Weak};

/// The default of `fs.inotify.max_queued_events`.
const QUEUED_EVENTS_MAX: usize = 16_384;

/// An inotify instance.
pub(super) struct Inotify {
    watches: RefCell<BTreeMap<InodeId, Watch>>,
    last_watch: Cell<i32>,
    /// The unread events, as `read` returns them.
    queue: RefCell<VecDeque<Vec<u8>>>,
    /// Whether the queue contains `IN_Q_OVERFLOW`.
    has_overflowed: Cell<bool>,
    pub(super) arrivals: Edges,
    waiters: Rc<WaitQueue>,
}

#[derive(Clone, Copy)]
struct Watch {
    id: i32,
    mask: u32,
}

#[derive(Clone, Copy, Default)]
struct Notice<'a> {
    mask: u32,
    /// Pairs the two events of a rename.
    cookie: u32,
    /// Empty for an event of the watched inode itself.
    name: &'a [u8],
    /// Whether `IN_EXCL_UNLINK` suppresses the event.
    is_unlinked: bool,
}

impl Notice<'_> {
    fn new(mask: u32) -> Self {
        Notice {
            mask,
            ..Notice::default()
        }
    }

    /// Like `new`, with `IN_ISDIR` if `inode` is a directory.
    fn about(inode: &Inode, mask: u32) -> Self {
        Notice::new(if inode.is_directory() {
            mask | IN_ISDIR
        } else {
            mask
        })
    }

    fn encode(self, watch: i32) -> Vec<u8> {
        let name_len = match self.name.len() {
            0 => 0,
            len => (len + 1).next_multiple_of(size_of::<InotifyEvent>()),
        };
        let mut record = abi::encode(InotifyEvent {
            watch,
            mask: self.mask,
            cookie: self.cookie,
            name_len: name_len as u32,
        });
        record.extend(self.name);
        record.resize(size_of::<InotifyEvent>() + name_len, 0);
        record
    }
}

impl Inotify {
    pub(super) fn readiness(&self) -> Readiness {
        let events = [(EPOLLIN, !self.queue.borrow().is_empty())];
        Readiness::new(&events, self.arrivals.count(), 0)
    }

    pub(super) fn unread_bytes(&self) -> u32 {
        self.queue.borrow().iter().map(|it| it.len() as u32).sum()
    }

    /// Queues an event, unless it repeats the last unread one.
    fn push(&self, mut record: Vec<u8>) {
        let mut queue = self.queue.borrow_mut();
        if queue.len() >= QUEUED_EVENTS_MAX {
            if self.has_overflowed.replace(true) {
                return;
            }
            record = Notice::new(IN_Q_OVERFLOW).encode(-1);
        }
        if queue.back() != Some(&record) {
            queue.push_back(record);
            self.arrivals.add();
            self.waiters.notify_all();
        }
    }

    fn deliver(&self, to: InodeId, notice: Notice) {
        let Some(watch) = self.watches.borrow().get(&to).copied() else {
            return;
        };
        let is_excluded = notice.is_unlinked && watch.mask & IN_EXCL_UNLINK != 0;
        let is_wanted = watch.mask & notice.mask & IN_ALL_EVENTS != 0 && !is_excluded;
        if is_wanted {
            self.push(notice.encode(watch.id));
        }
        if notice.mask == IN_DELETE_SELF || (is_wanted && watch.mask & IN_ONESHOT != 0) {
            self.remove_watch(to);
        }
    }

    fn remove_watch(&self, inode: InodeId) {
        if let Some(watch) = self.watches.borrow_mut().remove(&inode) {
            self.push(Notice::new(IN_IGNORED).encode(watch.id));
        }
    }
}

/// A set of inotify instances.
#[derive(Default)]
pub struct Watchers(RefCell<Vec<Weak<Inotify>>>);

impl Watchers {
    fn add(&self, instance: &Rc<Inotify>) {
        let mut instances = self.0.borrow_mut();
        instances.retain(|it| it.strong_count() > 0);
        instances.push(Rc::downgrade(instance));
    }
}

/// Delivers the events that the processes of one machine cause.
#[derive(Default)]
pub(super) struct Notifier {
    own: Watchers,
    /// The instances of all machines, which receive the events of shared volumes.
    all: Rc<Watchers>,
    /// How often each file is open. This is tracked even without an instance, because a watch also
    /// covers the files that are already open.
    opens: RefCell<BTreeMap<InodeId, u64>>,
    last_cookie: Cell<u32>,
}

impl Notifier {
    pub(super) fn new(all: Rc<Watchers>) -> Notifier {
        Notifier {
            all,
            ..Notifier::default()
        }
    }

    fn send(&self, to: InodeId, notice: Notice) {
        let watchers = match to {
            (Volume::Shared(_), _) => &self.all,
            _ => &self.own,
        };
        for instance in watchers.0.borrow().iter().filter_map(Weak::upgrade) {
            instance.deliver(to, notice);
        }
    }

    fn send_to_directory(&self, entry: &Entry, notice: Notice) {
        self.send(
            entry.parent.inode.id,
            Notice {
                name: &entry.name,
                ..notice
            },
        );
    }

    /// Reports an event to the watches on a file and on its directory (`fsnotify_parent`).
    pub(super) fn report(&self, file: &Location, mask: u32) {
        if self.all.0.borrow().is_empty() {
            return;
        }
        let notice = Notice {
            is_unlinked: file.is_removed() && mask != IN_ATTRIB,
            ..Notice::about(&file.inode, mask)
        };
        if let Some((directory, name)) = file.own_entry()
            && directory.volume() == file.inode.volume()
        {
            self.send(
                directory.id,
                Notice {
                    name: &name,
                    ..notice
                },
            );
        }
        self.send(file.inode.id, notice);
    }

    fn report_if_deleted(&self, inode: &Inode) {
        if inode.links.get() == 0 && !self.opens.borrow().contains_key(&inode.id) {
            self.send(inode.id, Notice::new(IN_DELETE_SELF));
        }
    }

    /// Reports a new file, or a new hard link.
    pub(super) fn report_creation(&self, entry: &Entry, inode: &Inode) {
        self.send(inode.id, Notice::new(IN_ATTRIB));
        self.send_to_directory(entry, Notice::about(inode, IN_CREATE));
    }

    /// Reports a removal, given the entry as it was before.
    pub(super) fn report_removal(&self, entry: &Entry) {
        let Some(inode) = entry.inode() else { return };
        if !inode.is_directory() {
            self.send(inode.id, Notice::new(IN_ATTRIB));
        }
        self.report_if_deleted(inode);
        self.send_to_directory(entry, Notice::about(inode, IN_DELETE));
    }

    /// Reports a rename, given the entries as they were before.
    pub(super) fn report_rename(&self, from: &Entry, to: &Entry) {
        let Some(inode) = from.inode() else { return };
        if to.inode().is_some_and(|it| it.id == inode.id) {
            return;
        }
        self.last_cookie.update(|cookie| cookie.wrapping_add(1));
        let cookie = self.last_cookie.get();
        for (entry, mask) in [(from, IN_MOVED_FROM), (to, IN_MOVED_TO)] {
            self.send_to_directory(
                entry,
                Notice {
                    cookie,
                    ..Notice::about(inode, mask)
                },
            );
        }
        if let Some(replaced) = to.inode() {
            self.send(replaced.id, Notice::about(replaced, IN_ATTRIB));
        }
        self.send(inode.id, Notice::new(IN_MOVE_SELF));
        if let Some(replaced) = to.inode() {
            self.report_if_deleted(replaced);
        }
    }

    /// Reports that `file` was opened through `entry`, and enables the file's later events.
    pub(super) fn report_open(self: &Rc<Self>, entry: &Entry, file: &OpenFile) {
        let Ok(node) = file.node() else { return };
        if file.has_flag(O_PATH) {
            return;
        }
        node.link.get_or_init(|| {
            *self
                .opens
                .borrow_mut()
                .entry(node.location.inode.id)
                .or_default() += 1;
            OpenLink {
                notifier: self.clone(),
                file: node.location.clone(),
                is_writable: file.is_writable(),
            }
        });
        node.notify(IN_OPEN);
        if file.has_flag(O_TRUNC)
            && entry.target.is_some()
            && node.location.inode.file_type() == S_IFREG
        {
            node.notify(IN_MODIFY);
        }
    }
}

/// The registration of an open file with the [`Notifier`]. Dropping it reports the close.
pub(super) struct OpenLink {
    notifier: Rc<Notifier>,
    file: Location,
    is_writable: bool,
}

impl Drop for OpenLink {
    fn drop(&mut self) {
        let OpenLink { notifier, file, .. } = &*self;
        notifier.report(
            file,
            if self.is_writable {
                IN_CLOSE_WRITE
            } else {
                IN_CLOSE_NOWRITE
            },
        );
        let count = notifier
            .opens
            .borrow_mut()
            .remove(&file.inode.id)
            .expect("the file is open");
        if count > 1 {
            notifier.opens.borrow_mut().insert(file.inode.id, count - 1);
        }
        notifier.report_if_deleted(&file.inode);
    }
}

impl NodeFile {
    /// Reports an inotify event for this file.
    pub(super) fn notify(&self, mask: u32) {
        if let Some(link) = self.link.get() {
            link.notifier.report(&link.file, mask);
        }
    }
}

impl Task {
    pub(super) fn sys_inotify_init(&self, flags: i32) -> Result {
        check_flags(flags, IN_CLOEXEC | IN_NONBLOCK)?;
        let instance = Rc::new(Inotify {
            watches: RefCell::default(),
            last_watch: Cell::new(0),
            queue: RefCell::default(),
            has_overflowed: Cell::new(false),
            arrivals: Edges::default(),
            waiters: self.kernel.waiters.clone(),
        });
        self.kernel.notifier.own.add(&instance);
        self.kernel.notifier.all.add(&instance);
        self.add_object(Object::Inotify(instance), O_RDONLY | flags)
    }

    fn inotify(&self, fd: i32) -> Result<Rc<Inotify>> {
        match &self.file_for_io(fd)?.object {
            Object::Inotify(instance) => Ok(instance.clone()),
            _ => fail(Errno::EINVAL),
        }
    }

    pub(super) fn sys_inotify_add_watch(&self, fd: i32, at: At, mask: u32) -> Result {
        let has = |flags: u32| mask & flags == flags;
        if mask == 0 || has(IN_MASK_ADD | IN_MASK_CREATE) {
            return fail(Errno::EINVAL);
        }
        let instance = self.inotify(fd)?;
        let flags = if has(IN_DONT_FOLLOW) {
            AT_SYMLINK_NOFOLLOW
        } else {
            0
        };
        let file = self.locate(at, flags)?;
        let inode = &file.inode;
        if has(IN_ONLYDIR) && !inode.is_directory() {
            return fail(Errno::ENOTDIR);
        }
        self.check_access(&file, R_OK)?;
        let mut watches = instance.watches.borrow_mut();
        if has(IN_MASK_CREATE) && watches.contains_key(&inode.id) {
            return fail(Errno::EEXIST);
        }
        let watch = watches.entry(inode.id).or_insert_with(|| {
            instance.last_watch.update(|id| id + 1);
            Watch {
                id: instance.last_watch.get(),
                mask,
            }
        });
        watch.mask = if has(IN_MASK_ADD) {
            watch.mask | mask
        } else {
            mask
        };
        Ok(watch.id as u64)
    }

    pub(super) fn sys_inotify_rm_watch(&self, fd: i32, id: i32) -> Result {
        let instance = self.inotify(fd)?;
        let inode = instance
            .watches
            .borrow()
            .iter()
            .find_map(|(inode, watch)| (watch.id == id).then_some(*inode));
        instance.remove_watch(inode.ok_or(Errno::EINVAL)?);
        Ok(0)
    }

    /// Reads as many whole events as fit. Fails with `EINVAL` if the first one does not.
    pub(super) fn read_inotify(&self, instance: &Inotify, into: &Buffers) -> Result {
        let mut queue = instance.queue.borrow_mut();
        if queue.front().ok_or(Errno::EAGAIN)?.len() as u64 > into.len() {
            return fail(Errno::EINVAL);
        }
        let mut data = Vec::new();
        while let Some(record) =
            queue.pop_front_if(|it| (data.len() + it.len()) as u64 <= into.len())
        {
            if abi::decode::<InotifyEvent>(&record).is_some_and(|it| it.mask == IN_Q_OVERFLOW) {
                instance.has_overflowed.set(false);
            }
            data.extend(record);
        }
        self.scatter(into, 0, &data)
    }
}
