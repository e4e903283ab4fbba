//! Owners of inodes, and permission checks.
//!
//! Only a machine with an image has several users. On other machines, and for the simulator's own
//! accesses, there is no [`Caller`], and the owner's permission bits apply to every inode.

use super::{Entry, FileSystem, Inode, Result};
use libc::{S_ISGID, S_ISUID, S_ISVTX, S_IXGRP, W_OK, X_OK};
use nix::errno::Errno;
use serde::{Deserialize, Serialize};
use std::rc::Rc;

/// A user id and a group id. The default is root.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Owner {
    pub user: u32,
    pub group: u32,
}

impl Owner {
    pub const ROOT: Owner = Owner { user: 0, group: 0 };
}

/// The capabilities that have an effect, with their numbers from `capabilities(7)`.
#[derive(Clone, Copy)]
pub enum Capability {
    Chown = 0,
    DacOverride = 1,
    Fowner = 3,
    Fsetid = 4,
    Kill = 5,
    Setgid = 6,
    Setuid = 7,
    Setpcap = 8,
    SysChroot = 18,
}

impl Capability {
    pub fn is_in(self, set: u64) -> bool {
        set & (1 << self as u32) != 0
    }
}

/// The identity with which a thread accesses files.
#[derive(Clone)]
pub struct Caller {
    pub owner: Owner,
    /// The supplementary groups.
    pub groups: Rc<[u32]>,
    pub capabilities: u64,
}

impl Caller {
    fn has(&self, capability: Capability) -> bool {
        capability.is_in(self.capabilities)
    }

    fn is_in_group(&self, group: u32) -> bool {
        self.owner.group == group || self.groups.contains(&group)
    }

    fn may_set_group_bit(&self, group: u32) -> bool {
        self.is_in_group(group) || self.has(Capability::Fsetid)
    }

    /// Selects the three bits of `mode` that apply to this caller for an object of `owner`.
    pub fn select_bits(&self, owner: Owner, mode: u32) -> u32 {
        if self.owner.user == owner.user {
            (mode >> 6) & 0o7
        } else if self.is_in_group(owner.group) {
            (mode >> 3) & 0o7
        } else {
            mode & 0o7
        }
    }
}

impl FileSystem {
    /// Checks that the caller has the access `wanted`, a combination of `R_OK`, `W_OK` and `X_OK`.
    pub fn check_permission(&self, inode: &Inode, wanted: i32) -> Result<()> {
        let mode = inode.permissions.get();
        let granted = match &*self.caller.borrow() {
            None => mode >> 6,
            Some(caller) if !caller.has(Capability::DacOverride) => {
                caller.select_bits(inode.owner.get(), mode)
            }
            Some(_) if inode.is_directory() || mode & 0o111 != 0 => 0o7,
            Some(_) => !X_OK as u32,
        };
        if wanted & W_OK != 0 && self.is_read_only(inode) {
            Err(Errno::EROFS)
        } else if wanted as u32 & 0o7 & !granted != 0 {
            Err(Errno::EACCES)
        } else {
            Ok(())
        }
    }

    /// Fails with `EPERM` unless the caller has the rights of the inode's owner.
    pub fn check_owner(&self, inode: &Inode) -> Result<()> {
        match &*self.caller.borrow() {
            Some(it) if it.owner.user != inode.owner.get().user && !it.has(Capability::Fowner) => {
                Err(Errno::EPERM)
            }
            _ => Ok(()),
        }
    }

    /// Checks that the caller may change an entry, also in a directory with the sticky bit.
    pub(super) fn check_entry_permission(&self, entry: &Entry) -> Result<()> {
        self.check_permission(&entry.parent, W_OK)?;
        match &entry.inode {
            Some(inode) if entry.parent.permissions.get() & S_ISVTX != 0 => {
                self.check_owner(inode).or(self.check_owner(&entry.parent))
            }
            _ => Ok(()),
        }
    }

    /// Gives a new inode to the caller. A set-group-ID directory passes on its group.
    pub(super) fn assign_owner(&self, inode: &Inode, parent: &Inode) {
        let Some(Caller { mut owner, .. }) = *self.caller.borrow() else {
            return;
        };
        if parent.permissions.get() & S_ISGID != 0 {
            owner.group = parent.owner.get().group;
            if inode.is_directory() {
                inode.permissions.update(|mode| mode | S_ISGID);
            }
        }
        inode.owner.set(owner);
    }

    /// Implements `chmod`.
    pub fn change_mode(&self, inode: &Inode, mut mode: u32) -> Result<()> {
        self.check_owner(inode)?;
        if let Some(caller) = &*self.caller.borrow()
            && !caller.may_set_group_bit(inode.owner.get().group)
        {
            mode &= !S_ISGID;
        }
        inode.permissions.set(mode & 0o7777);
        Ok(())
    }
}

impl Inode {
    /// Implements `chown`. An id that is `None` is kept.
    pub fn change_owner(
        &self,
        caller: &Caller,
        user: Option<u32>,
        group: Option<u32>,
    ) -> Result<()> {
        let old = self.owner.get();
        let is_owner = caller.owner.user == old.user;
        let is_allowed = user.is_none_or(|id| is_owner && id == old.user)
            && group.is_none_or(|id| is_owner && (id == old.group || caller.is_in_group(id)));
        if !is_allowed && !caller.has(Capability::Chown) {
            return Err(Errno::EPERM);
        }
        let mode = self.permissions.get();
        let keeps_group_bit = mode & S_IXGRP == 0 && caller.may_set_group_bit(old.group);
        let mut cleared = if keeps_group_bit {
            S_ISUID
        } else {
            S_ISUID | S_ISGID
        };
        if !self.is_directory() && mode & cleared != 0 {
            // Linux clears the bits by the rules of `chmod`.
            if !is_owner && !caller.has(Capability::Fowner) {
                return Err(Errno::EPERM);
            }
            if !caller.may_set_group_bit(group.unwrap_or(old.group)) {
                cleared |= S_ISGID;
            }
            self.permissions.set(mode & !cleared);
        }
        self.owner.set(Owner {
            user: user.unwrap_or(old.user),
            group: group.unwrap_or(old.group),
        });
        Ok(())
    }
}
