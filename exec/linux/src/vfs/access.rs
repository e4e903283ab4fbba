//! Permission checks, and changes of modes and owners.
//!
//! Only a machine with an image has several users. On other machines, and for the simulator's own
//! accesses, there is no [`Caller`], and the owner's permission bits apply to every inode.

use super::{Context, Location, Result};
use crate::disk::{Inode, Owner};
use libc::{R_OK, S_ISGID, S_ISUID, S_IXGRP, W_OK, X_OK};
use nix::errno::Errno;
use std::rc::Rc;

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

impl Context<'_> {
    /// Checks that the caller has the access `wanted`, a combination of `R_OK`, `W_OK` and `X_OK`.
    pub fn check_permission(&self, inode: &Inode, wanted: i32) -> Result<()> {
        let mode = inode.permissions.get();
        let mut granted = match &self.caller {
            None => mode >> 6,
            Some(caller) if !caller.has(Capability::DacOverride) => {
                caller.select_bits(inode.owner.get(), mode)
            }
            // Even root executes only a file that someone may execute (`generic_permission`).
            Some(_) if inode.is_directory() || mode & 0o111 != 0 => 0o7,
            Some(_) => !X_OK as u32,
        };
        if inode.is_readable_by_all.get() {
            granted |= R_OK as u32;
        }
        if wanted as u32 & 0o7 & !granted != 0 {
            Err(Errno::EACCES)
        } else {
            Ok(())
        }
    }

    /// Fails with `EPERM` unless the caller has the rights of the inode's owner.
    pub fn check_owner(&self, inode: &Inode) -> Result<()> {
        match &self.caller {
            Some(it) if it.owner.user != inode.owner.get().user && !it.has(Capability::Fowner) => {
                Err(Errno::EPERM)
            }
            _ => Ok(()),
        }
    }

    /// Like [`Self::check_permission`], and then checks the mount. Writing to a device, a socket or a
    /// named pipe does not change the file system (`special_file` in `do_faccessat`).
    pub fn check_access(&self, file: &Location, wanted: i32) -> Result<()> {
        self.check_permission(&file.inode, wanted)?;
        let is_special = matches!(
            file.inode.file_type(),
            libc::S_IFCHR | libc::S_IFIFO | libc::S_IFSOCK
        );
        if wanted & W_OK != 0 && !is_special {
            file.check_writable()?;
        }
        Ok(())
    }

    /// Gives a new inode to the caller. A set-group-ID directory passes on its group.
    pub(super) fn assign_owner(&self, inode: &Inode, parent: &Inode) {
        let Some(Caller { mut owner, .. }) = self.caller else {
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
        if let Some(caller) = &self.caller
            && !caller.may_set_group_bit(inode.owner.get().group)
        {
            mode &= !S_ISGID;
        }
        inode.permissions.set(mode & 0o7777);
        Ok(())
    }
}

impl Caller {
    /// Implements `chown`. An id that is `None` is kept.
    pub fn change_owner(&self, inode: &Inode, user: Option<u32>, group: Option<u32>) -> Result<()> {
        let old = inode.owner.get();
        let is_owner = self.owner.user == old.user;
        let is_allowed = user.is_none_or(|id| is_owner && id == old.user)
            && group.is_none_or(|id| is_owner && (id == old.group || self.is_in_group(id)));
        if !is_allowed && !self.has(Capability::Chown) {
            return Err(Errno::EPERM);
        }
        let mode = inode.permissions.get();
        let keeps_group_bit = mode & S_IXGRP == 0 && self.may_set_group_bit(old.group);
        let mut cleared = if keeps_group_bit {
            S_ISUID
        } else {
            S_ISUID | S_ISGID
        };
        if !inode.is_directory() && mode & cleared != 0 {
            // Linux clears the bits by the rules of `chmod`.
            if !is_owner && !self.has(Capability::Fowner) {
                return Err(Errno::EPERM);
            }
            if !self.may_set_group_bit(group.unwrap_or(old.group)) {
                cleared |= S_ISGID;
            }
            inode.permissions.set(mode & !cleared);
        }
        inode.owner.set(Owner {
            user: user.unwrap_or(old.user),
            group: group.unwrap_or(old.group),
        });
        Ok(())
    }
}
