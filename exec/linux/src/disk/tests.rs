//! What each disk model guarantees after a power cut, and what it may lose.

use super::*;
use gamekeeper_world::random::fork;
use std::collections::BTreeSet;

use DiskModel::{Ext4, Posix};

pub(super) const START: Time = Time {
    true_ns: 0,
    wall_ns: 0,
};

/// A disk with one data directory, to which all paths are relative.
pub(super) struct Machine {
    pub(super) disk: Rc<Disk>,
    pub(super) storage: Storage,
    root: Rc<Inode>,
}

impl Machine {
    pub(super) fn new(model: DiskModel) -> Machine {
        let disk = Rc::new(Disk::new(model));
        let root = Inode::new((Volume::Disk, 1), Kind::directory(), 0o755, 0);
        disk.roots.replace(vec![("/d".into(), root.clone())]);
        Machine {
            storage: Storage::OwnDisk(disk.clone()),
            disk,
            root,
        }
    }

    pub(super) fn find(&self, path: &str) -> Option<Rc<Inode>> {
        path.split('/')
            .filter(|it| !matches!(*it, "" | "."))
            .try_fold(self.root.clone(), |it, name| it.entry(name.as_bytes()))
    }

    fn at(&self, path: &str, act: impl FnOnce(Place)) {
        let (above, name) = path.rsplit_once('/').unwrap_or(("", path));
        act(Place {
            directory: &self.find(above).unwrap(),
            name: name.as_bytes(),
        });
    }

    pub(super) fn set_entry(&self, path: &str, inode: Option<&Rc<Inode>>) {
        self.at(path, |place| {
            self.storage.set_entry(START, place, inode, String::new)
        });
    }

    pub(super) fn create(&self, path: &str, kind: Kind) -> Rc<Inode> {
        self.disk.inodes.update(|count| count + 1);
        let inode = Inode::new((Volume::Disk, self.disk.inodes.get()), kind, 0o755, 0);
        self.set_entry(path, Some(&inode));
        inode
    }

    /// Creates a regular file if the path is missing.
    pub(super) fn open(&self, path: &str) -> Rc<Inode> {
        self.find(path)
            .unwrap_or_else(|| self.create(path, Kind::file()))
    }

    fn write(&self, name: &str, offset: u64, data: &[u8]) -> &Machine {
        self.storage.write(START, &self.open(name), offset, data);
        self
    }

    fn begin_sync(&self, name: &str) -> PendingSync {
        let scope = SyncScope::Inode {
            inode: self.open(name),
            bytes: WHOLE_FILE,
            is_data_only: false,
        };
        self.disk.begin_sync(scope, 0)
    }

    fn sync(&self, name: &str) -> &Machine {
        self.disk.finish_sync(self.begin_sync(name));
        self
    }

    pub(super) fn rename(&self, from: &str, to: &str) -> &Machine {
        if self.find(from).map(|it| it.id) != self.find(to).map(|it| it.id) {
            self.at(from, |from| {
                self.at(to, |to| self.storage.rename(START, from, to, String::new))
            });
        }
        self
    }

    pub(super) fn read(&self, name: &str) -> Option<Vec<u8>> {
        self.find(name)?.read_whole()
    }
}

/// Returns the distinct results of `observe` after `act` and a power cut `after_s` later.
fn outcomes<T: Ord>(
    model: DiskModel,
    after_s: u64,
    act: impl Fn(&Machine),
    observe: impl Fn(&Machine) -> T,
) -> BTreeSet<T> {
    let outcome = |seed| {
        let machine = Machine::new(model);
        act(&machine);
        machine
            .disk
            .lose_power(after_s * 1_000_000_000, &mut fork(seed, "test"));
        observe(&machine)
    };
    (0..2000).map(outcome).collect()
}

fn text(contents: &str) -> Option<Vec<u8>> {
    Some(contents.into())
}

#[test]
fn temporary_file_keeps_only_the_data_that_was_synced_before_its_link() {
    let after_power_cut = |is_synced: bool| {
        let publish = |it: &Machine| {
            let file = Inode::new((Volume::Disk, 2), Kind::file(), 0o600, 0);
            it.storage.add_temporary(START, &file);
            it.storage.write(START, &file, 0, b"x");
            if is_synced {
                it.disk.sync_all(0);
            }
            it.set_entry("a", Some(&file));
        };
        outcomes(Ext4, 0, publish, |it| it.read("a"))
    };
    assert_eq!(after_power_cut(true), [None, text("x")].into());
    assert!(after_power_cut(false).contains(&text("")));
}

#[test]
fn synced_file_needs_a_directory_sync_only_under_posix() {
    let create = |it: &Machine| _ = it.write("a", 0, b"x").sync("a");
    let read = |it: &Machine| it.read("a");
    assert_eq!(outcomes(Ext4, 0, create, read), [text("x")].into());
    assert_eq!(outcomes(Posix, 0, create, read), [None, text("x")].into());
    let complete = |it: &Machine| _ = it.write("a", 0, b"x").sync("a").sync(".");
    assert_eq!(outcomes(Posix, 0, complete, read), [text("x")].into());
}

#[test]
fn directory_sync_covers_only_that_directory_under_posix() {
    let act = |it: &Machine| {
        it.create("sub", Kind::directory());
        it.sync(".").write("sub/a", 0, b"x").sync("sub/a").sync(".");
    };
    assert_eq!(
        outcomes(Posix, 0, act, |it| it.read("sub/a")),
        [None, text("x")].into()
    );
}

#[test]
fn replacing_rename_without_a_sync_exposes_an_empty_file_only_under_posix() {
    let act = |it: &Machine| {
        _ = it
            .write("a", 0, b"old")
            .sync("a")
            .sync(".")
            .write("new", 0, b"new")
            .rename("new", "a")
    };
    assert_eq!(
        outcomes(Ext4, 0, act, |it| it.read("a")),
        [text("\0\0\0"), text("new"), text("old")].into()
    );
    assert_eq!(
        outcomes(Ext4, 7, act, |it| it.read("a")),
        [text("new")].into()
    );
    assert!(outcomes(Posix, 0, act, |it| it.read("a")).contains(&text("")));
}

#[test]
fn rename_to_a_new_name_can_expose_an_empty_file_under_ext4() {
    let act = |it: &Machine| _ = it.write("new", 0, b"x").rename("new", "a");
    assert_eq!(
        outcomes(Ext4, 0, act, |it| it.read("a")),
        [None, text(""), text("\0"), text("x")].into()
    );
}

#[test]
fn directory_entries_persist_in_order_only_under_ext4() {
    let act = |it: &Machine| _ = it.write("a", 0, b"").write("b", 0, b"");
    let is_reordered = |it: &Machine| it.read("a").is_none() && it.read("b").is_some();
    assert_eq!(outcomes(Ext4, 0, act, is_reordered), [false].into());
    assert_eq!(outcomes(Posix, 0, act, is_reordered), [false, true].into());
}

#[test]
fn append_can_leave_zeros_but_stale_data_only_under_posix() {
    let act = |it: &Machine| {
        _ = it
            .write("a", 0, &[1; 100])
            .sync("a")
            .sync(".")
            .write("a", 100, &[1; 9000])
            .write("a", 9100, &[1; 10])
    };
    let lengths = outcomes(Ext4, 0, act, |it| it.read("a").unwrap().len());
    assert_eq!(lengths, [100, 4096, 8192, 9100, 9110].into());
    let is_own_data = |it: &Machine| it.read("a").unwrap().iter().all(|byte| *byte <= 1);
    assert_eq!(outcomes(Ext4, 0, act, is_own_data), [true].into());
    assert_eq!(outcomes(Posix, 0, act, is_own_data), [false, true].into());
    assert_eq!(
        outcomes(Posix, 0, act, |it| it
            .read("a")
            .unwrap()
            .starts_with(&[1; 100])),
        [true].into()
    );
}

#[test]
fn overwrites_are_reordered_between_sectors_but_not_within_one() {
    let act = |it: &Machine| {
        _ = it
            .write("a", 0, &[0; 1024])
            .sync("a")
            .sync(".")
            .write("a", 0, &[1])
            .write("a", 1, &[1])
            .write("a", 512, &[1])
    };
    for model in [Ext4, Posix] {
        let seen = outcomes(model, 0, act, |it| {
            [0, 1, 512].map(|at| it.read("a").unwrap()[at])
        });
        assert_eq!(
            seen,
            [
                [0, 0, 0],
                [0, 0, 1],
                [1, 0, 0],
                [1, 0, 1],
                [1, 1, 0],
                [1, 1, 1]
            ]
            .into()
        );
    }
}

#[test]
fn waiting_makes_changes_durable_only_under_ext4() {
    let act = |it: &Machine| _ = it.write("a", 0, b"x");
    let read = |it: &Machine| it.read("a");
    assert_eq!(
        outcomes(Ext4, 6, act, read),
        [text(""), text("\0"), text("x")].into()
    );
    assert_eq!(outcomes(Ext4, 41, act, read), [text("x")].into());
    assert!(outcomes(Posix, 41, act, read).contains(&None));
}

#[test]
fn write_after_a_truncation_never_lands_in_the_old_contents() {
    let act = |it: &Machine| {
        it.write("a", 0, b"old old").sync("a").sync(".");
        it.storage.resize(START, &it.open("a"), 0);
        it.write("a", 0, b"new");
    };
    assert_eq!(
        outcomes(Ext4, 0, act, |it| it.read("a")),
        [text(""), text("\0\0\0"), text("new"), text("old old")].into()
    );
}

#[test]
fn sync_does_not_cover_a_write_that_follows_its_start() {
    let act = |it: &Machine| {
        let sync = it.write("a", 0, b"x").begin_sync("a");
        it.write("a", 1, b"y");
        it.disk.finish_sync(sync);
    };
    assert_eq!(
        outcomes(Ext4, 0, act, |it| it.read("a")),
        [text("x"), text("x\0"), text("xy")].into()
    );
}

#[test]
fn write_through_a_mapping_is_durable_only_after_a_sync() {
    use std::os::unix::fs::FileExt;
    let store = |it: &Machine| {
        let inode = it.write("a", 0, b"old").sync("a").open("a");
        let Kind::File(contents) = &inode.kind else {
            unreachable!()
        };
        let mirror = contents.borrow_mut().mirror(true).unwrap();
        mirror.write_all_at(b"new", 0).unwrap();
        assert_eq!(it.read("a"), text("new"));
    };
    assert_eq!(
        outcomes(Ext4, 0, store, |it| it.read("a")),
        [text("new"), text("old")].into()
    );
    let store_and_sync = |it: &Machine| {
        store(it);
        it.sync("a");
    };
    assert_eq!(
        outcomes(Ext4, 0, store_and_sync, |it| it.read("a")),
        [text("new")].into()
    );
}

#[test]
fn fsync_after_steady_overwrites_commits_an_earlier_rename() {
    let act = |it: &Machine| {
        it.write("a", 0, b"")
            .write("log", 0, b"x")
            .sync("log")
            .rename("a", "b");
        for ms in 0..30 {
            let now = Time {
                true_ns: ms * 1_000_000,
                wall_ns: 0,
            };
            it.storage.write(now, &it.open("log"), 0, b"y");
        }
        it.sync("log");
    };
    assert_eq!(outcomes(Ext4, 1, act, |it| it.read("b")), [text("")].into());
}

#[test]
fn sync_of_a_block_that_a_mapping_has_zeroed_commits_no_rename() {
    use std::os::unix::fs::FileExt;
    let act = |it: &Machine| {
        let log = it.write("a", 0, b"").write("log", 0, b"").open("log");
        it.storage.resize(START, &log, 100);
        let mirror = log.contents().unwrap().mirror(true).unwrap();
        mirror.write_all_at(&[0; 100], 0).unwrap();
        it.sync("log")
            .rename("a", "b")
            .write("log", 0, b"x")
            .sync("log");
    };
    assert_eq!(
        outcomes(Ext4, 0, act, |it| it.read("b")),
        [None, text("")].into()
    );
}

#[test]
fn possible_lengths_of_a_sparse_file_count_as_memory() {
    let machine = Machine::new(Ext4);
    let inode = machine.write("a", 500 * PAGE_BYTES, b"x").open("a");
    assert!(inode.stored_bytes() > 500 * 8);
    machine.sync("a");
    assert_eq!(inode.stored_bytes(), SECTOR_BYTES);
}

#[test]
fn named_state_loses_exactly_what_it_names() {
    use PowerCutState::*;
    // One character for each sector of a file: two old pages are overwritten, and two appended.
    for (state, expected, has_new_name) in [
        (AllKept, "nnnnnnnn nnnnnnnn aaaaaaaa aaaaaaaa", true),
        (AllLost, "oooooooo oooooooo", false),
        (DataLost, "oooooooo oooooooo", true),
        (DataZeroed, "oooooooo oooooooo 00000000 00000000", true),
        (NamesLost, "nnnnnnnn nnnnnnnn", false),
        (PageLost(0), "nnnnnnnn nnnnnnnn 00000000 aaaaaaaa", true),
        (PageLost(1), "oooooooo nnnnnnnn aaaaaaaa aaaaaaaa", true),
        (SectorLost(9), "nnnnnnnn nonnnnnn aaaaaaaa aaaaaaaa", true),
        (ShortAppend(0), "nnnnnnnn nnnnnnnn aaaaaaaa", true),
    ] {
        let machine = Machine::new(Ext4);
        machine.write("a", 0, &[b'o'; 8192]).sync("a");
        machine
            .write("a", 0, &[b'n'; 8192])
            .write("a", 8192, &[b'a'; 8192])
            .rename("a", "b");
        machine.disk.lose_power_as(0, state);
        let bytes = machine.read(if has_new_name { "b" } else { "a" }).unwrap();
        let sectors =
            |page: &[u8]| String::from_iter(page.chunks(512).map(|it| char::from(it[0].max(b'0'))));
        assert_eq!(
            Vec::from_iter(bytes.chunks(4096).map(sectors)).join(" "),
            expected,
            "{state:?}"
        );
    }
}

#[test]
fn a_lost_directory_looks_removed() {
    let machine = Machine::new(Ext4);
    let kept = machine.create("kept", Kind::directory());
    machine.sync(".");
    let lost = machine.create("lost", Kind::directory());
    machine.rename("kept", "lost/kept");
    machine.disk.loses_all.set(true);
    machine.disk.lose_power(0, &mut fork(0, "test"));
    assert!(lost.is_removed_directory());
    assert!(lost.entry(b"kept").is_none());
    assert_eq!(kept.links.get(), 1);
}

#[test]
fn an_unsynced_removal_leaks_no_memory() {
    let machine = Machine::new(Ext4);
    machine.create("removed", Kind::directory());
    machine.sync(".").set_entry("removed", None);
    let root = Rc::downgrade(&machine.root);
    drop(machine);
    assert!(root.upgrade().is_none());
}
