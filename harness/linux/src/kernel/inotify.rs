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
use crate::disk::{Entry, Inode, InodeId, Name, Volume};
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

/// A name of a file, like Linux's `dentry`.
#[derive(PartialEq)]
struct Link {
    directory: InodeId,
    name: Name,
    is_removed: bool,
}

impl Link {
    fn new(entry: &Entry) -> Link {
        let entry = entry.without_dots();
        Link {
            directory: entry.parent.id,
            name: entry.name,
            is_removed: false,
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
    /// The current names of the open files, by inode and [`OpenLink::number`]. They are tracked even
    /// without an instance, because a watch also covers the files that are already open.
    open: RefCell<BTreeMap<(InodeId, u64), Link>>,
    opens: Cell<u64>,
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
            entry.parent.id,
            Notice {
                name: &entry.name,
                ..notice
            },
        );
    }

    fn send_to_both(&self, link: &Link, inode: &Inode, mask: u32) {
        let notice = Notice {
            is_unlinked: link.is_removed && mask != IN_ATTRIB,
            ..Notice::about(inode, mask)
        };
        if link.directory != inode.id {
            self.send(
                link.directory,
                Notice {
                    name: &link.name,
                    ..notice
                },
            );
        }
        self.send(inode.id, notice);
    }

    /// Changes the link of each open file that was reached through `entry`.
    fn update_links(&self, entry: &Entry, inode: &Inode, update: impl Fn(&mut Link)) {
        let old = Link::new(entry);
        let mut open = self.open.borrow_mut();
        for (_, link) in open.range_mut((inode.id, 0)..(inode.id, u64::MAX)) {
            if *link == old {
                update(link);
            }
        }
    }

    fn report_if_deleted(&self, inode: &Inode) {
        let opens = (inode.id, 0)..(inode.id, u64::MAX);
        if inode.links.get() == 0 && self.open.borrow().range(opens).next().is_none() {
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
        let Some(inode) = &entry.inode else { return };
        self.update_links(entry, inode, |link| link.is_removed = true);
        if !inode.is_directory() {
            self.send(inode.id, Notice::new(IN_ATTRIB));
        }
        self.report_if_deleted(inode);
        self.send_to_directory(entry, Notice::about(inode, IN_DELETE));
    }

    /// Reports a rename, given the entries as they were before.
    pub(super) fn report_rename(&self, from: &Entry, to: &Entry) {
        let Some(inode) = &from.inode else { return };
        if to.inode.as_ref().is_some_and(|it| it.id == inode.id) {
            return;
        }
        self.update_links(from, inode, |link| *link = Link::new(to));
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
        if let Some(replaced) = &to.inode {
            self.update_links(to, replaced, |link| link.is_removed = true);
            self.send(replaced.id, Notice::about(replaced, IN_ATTRIB));
        }
        self.send(inode.id, Notice::new(IN_MOVE_SELF));
        if let Some(replaced) = &to.inode {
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
            self.opens.update(|count| count + 1);
            let number = self.opens.get();
            self.open
                .borrow_mut()
                .insert((node.inode.id, number), Link::new(entry));
            OpenLink {
                notifier: self.clone(),
                inode: node.inode.clone(),
                number,
                is_writable: file.is_writable(),
            }
        });
        node.notify(IN_OPEN);
        if file.has_flag(O_TRUNC) && entry.inode.is_some() && node.inode.file_type() == S_IFREG {
            node.notify(IN_MODIFY);
        }
    }
}

/// The registration of an open file with the [`Notifier`]. Dropping it reports the close.
pub(super) struct OpenLink {
    notifier: Rc<Notifier>,
    inode: Rc<Inode>,
    number: u64,
    is_writable: bool,
}

impl OpenLink {
    fn notify(&self, mask: u32) {
        let link = &self.notifier.open.borrow()[&(self.inode.id, self.number)];
        self.notifier.send_to_both(link, &self.inode, mask);
    }
}

impl Drop for OpenLink {
    fn drop(&mut self) {
        self.notify(if self.is_writable {
            IN_CLOSE_WRITE
        } else {
            IN_CLOSE_NOWRITE
        });
        self.notifier
            .open
            .borrow_mut()
            .remove(&(self.inode.id, self.number));
        self.notifier.report_if_deleted(&self.inode);
    }
}

impl NodeFile {
    /// Reports an inotify event for this file.
    pub(super) fn notify(&self, mask: u32) {
        if let Some(link) = self.link.get() {
            link.notify(mask);
        }
    }
}

impl Task {
    /// Reports an inotify event for the file that the current call has changed.
    pub(super) fn notify_at(&self, at: At, flags: i32, mask: u32) {
        let notifier = &self.kernel.notifier;
        if notifier.own.0.borrow().is_empty() && self.kernel.fs.volumes.is_empty() {
            return;
        }
        if self.is_descriptor(at, flags) == Ok(true)
            && let Ok(file) = self.file_for_io(at.directory)
            && let Ok(node) = file.node()
        {
            node.notify(mask);
        } else if let Ok(entry) = self.resolve_with(at, flags)
            && let Some(inode) = &entry.inode
        {
            notifier.send_to_both(&Link::new(&entry), inode, mask);
        }
    }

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
        let inode = self.inode_at(at, flags)?;
        if has(IN_ONLYDIR) && !inode.is_directory() {
            return fail(Errno::ENOTDIR);
        }
        self.check_access(&inode, R_OK)?;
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
