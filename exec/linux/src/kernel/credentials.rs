//! User ids, group ids and capabilities, as in `credentials(7)` and `capabilities(7)`.
//!
//! They belong to a thread: the C library and Go repeat each change in every thread. As with
//! Docker's `no-new-privileges`, the set-user-ID and set-group-ID bits of executables are ignored.

use super::abi::{self, Capabilities};
use super::paths::At;
use super::process::Process;
use super::task::Task;
use super::{Container, Result, USER, fail, unsupported};
use crate::disk::Owner;
use crate::vfs::{Caller, Capability};
use libc::*;
use nix::errno::Errno;
use std::rc::Rc;

pub const LAST_CAPABILITY: u64 = 40;
/// The capabilities that Docker grants by default.
const CONTAINER_CAPABILITIES: u64 = 0xa804_25fb;
/// The capabilities that follow the file system user id.
const FILE_CAPABILITIES: u64 = 0x1_0800_021f;
const CAPABILITY_VERSION_1: u32 = 0x1998_0330;
const CAPABILITY_VERSION_2: u32 = 0x2007_1026;
const CAPABILITY_VERSION_3: u32 = 0x2008_0522;
const GROUPS_MAX: u32 = 65_536;

/// Decodes an argument in which -1 leaves an id unchanged.
pub(super) fn optional_id(id: u32) -> Option<u32> {
    (id != u32::MAX).then_some(id)
}

fn require(is_permitted: bool) -> Result<()> {
    if is_permitted {
        Ok(())
    } else {
        fail(Errno::EPERM)
    }
}

fn capability_bit(number: u64) -> Result<u64> {
    if number <= LAST_CAPABILITY {
        Ok(1 << number)
    } else {
        fail(Errno::EINVAL)
    }
}

#[derive(Clone, Copy)]
pub(super) enum IdKind {
    User,
    Group,
}

/// The user ids or the group ids of a thread.
#[derive(Clone, Copy)]
pub(super) struct Ids {
    pub(super) real: u32,
    pub(super) effective: u32,
    saved: u32,
    file: u32,
}

impl Ids {
    fn all(id: u32) -> Ids {
        Ids {
            real: id,
            effective: id,
            saved: id,
            file: id,
        }
    }

    fn contains(self, id: u32) -> bool {
        [self.real, self.effective, self.saved].contains(&id)
    }
}

impl std::fmt::Display for Ids {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{}\t{}\t{}\t{}",
            self.real, self.effective, self.saved, self.file
        )
    }
}

#[derive(Clone)]
pub(super) struct Credentials {
    pub(super) user: Ids,
    pub(super) group: Ids,
    groups: Rc<[u32]>,
    /// The five sets of capabilities.
    effective: u64,
    permitted: u64,
    inheritable: u64,
    bounding: u64,
    ambient: u64,
}

impl Default for Credentials {
    /// The unprivileged user of a machine without an image.
    fn default() -> Credentials {
        Credentials {
            user: Ids::all(USER),
            group: Ids::all(USER),
            groups: Rc::default(),
            effective: 0,
            permitted: 0,
            inheritable: 0,
            bounding: 0,
            ambient: 0,
        }
    }
}

impl Credentials {
    pub(super) fn of_container(container: &Container) -> Credentials {
        let runtime = Credentials {
            user: Ids::all(container.owner.user),
            group: Ids::all(container.owner.group),
            groups: container.groups[..].into(),
            permitted: CONTAINER_CAPABILITIES,
            bounding: CONTAINER_CAPABILITIES,
            ..Credentials::default()
        };
        runtime.after_exec()
    }

    pub(super) fn after_exec(mut self) -> Credentials {
        for ids in [&mut self.user, &mut self.group] {
            ids.saved = ids.effective;
            ids.file = ids.effective;
        }
        self.permitted &= if self.user.contains(0) {
            self.bounding | self.inheritable
        } else {
            self.ambient
        };
        self.effective = if self.user.effective == 0 {
            self.permitted
        } else {
            self.ambient
        };
        self
    }

    fn has(&self, capability: Capability) -> bool {
        capability.is_in(self.effective)
    }

    /// The effective user and group.
    pub(super) fn owner(&self) -> Owner {
        Owner {
            user: self.user.effective,
            group: self.group.effective,
        }
    }

    pub(super) fn caller(&self) -> Caller {
        Caller {
            owner: Owner {
                user: self.user.file,
                group: self.group.file,
            },
            groups: self.groups.clone(),
            capabilities: self.effective,
        }
    }

    /// The identity that `access` checks.
    pub(super) fn real_caller(&self) -> Caller {
        Caller {
            owner: Owner {
                user: self.user.real,
                group: self.group.real,
            },
            groups: self.groups.clone(),
            capabilities: if self.user.real == 0 {
                self.permitted
            } else {
                0
            },
        }
    }

    /// Formats the groups and the capabilities for `/proc/PID/status`.
    pub(super) fn format_privileges(&self) -> String {
        let groups = String::from_iter(self.groups.iter().map(|id| format!("{id} ")));
        format!(
            "Groups:\t{groups}\nCapInh:\t{:016x}\nCapPrm:\t{:016x}\nCapEff:\t{:016x}\n\
             CapBnd:\t{:016x}\nCapAmb:\t{:016x}\nNoNewPrivs:\t1\n",
            self.inheritable, self.permitted, self.effective, self.bounding, self.ambient
        )
    }

    /// Sets the user ids, and adjusts the capabilities if an id changes from or to root.
    fn set_user(&mut self, new: Ids, keeps_capabilities: bool) {
        let old = std::mem::replace(&mut self.user, new);
        if old.contains(0) && !new.contains(0) {
            self.ambient = 0;
            if !keeps_capabilities {
                self.permitted = 0;
                self.effective = 0;
            }
        }
        self.follow_root(old.effective, new.effective, u64::MAX);
    }

    /// Lowers the `affected` capabilities if a user id leaves root, and raises them if it returns.
    fn follow_root(&mut self, old: u32, new: u32, affected: u64) {
        match (old, new) {
            (0, 1..) => self.effective &= !affected,
            (1.., 0) => self.effective |= self.permitted & affected,
            _ => {}
        }
    }
}

impl Task {
    pub(super) fn credentials(&self) -> Credentials {
        self.thread.credentials.borrow().clone()
    }

    pub(super) fn set_credentials(&self, credentials: Credentials) {
        self.process.state.borrow_mut().credentials = credentials.clone();
        self.thread.credentials.replace(credentials);
    }

    pub(super) fn may_signal(&self, target: &Process) -> bool {
        let own = self.credentials();
        let Ids { real, saved, .. } = target.state.borrow().credentials.user;
        own.has(Capability::Kill)
            || [own.user.real, own.user.effective]
                .iter()
                .any(|id| [real, saved].contains(id))
    }

    /// True if the target has only the caller's real user and group (`check_prlimit_permission`).
    pub(super) fn has_ids_of(&self, target: &Process) -> bool {
        let own = self.credentials();
        let other = &target.state.borrow().credentials;
        let are_all = |ids: Ids, id| [ids.real, ids.effective, ids.saved] == [id; 3];
        are_all(other.user, own.user.real) && are_all(other.group, own.group.real)
    }

    pub(super) fn ids(&self, kind: IdKind) -> Ids {
        match kind {
            IdKind::User => self.credentials().user,
            IdKind::Group => self.credentials().group,
        }
    }

    fn may_set_any(&self, kind: IdKind) -> bool {
        self.credentials().has(match kind {
            IdKind::User => Capability::Setuid,
            IdKind::Group => Capability::Setgid,
        })
    }

    fn store_ids(&self, kind: IdKind, ids: Ids) {
        let mut new = self.credentials();
        match kind {
            IdKind::User => new.set_user(ids, self.process.state.borrow().keeps_capabilities),
            IdKind::Group => new.group = ids,
        }
        self.set_credentials(new);
    }

    pub(super) fn sys_getresid(&self, kind: IdKind, [real, effective, saved]: [u64; 3]) -> Result {
        let ids = self.ids(kind);
        self.write(real, ids.real)?;
        self.write(effective, ids.effective)?;
        self.write(saved, ids.saved)
    }

    pub(super) fn sys_setresid(&self, kind: IdKind, ids: [u32; 3]) -> Result {
        let old = self.ids(kind);
        let ids = ids.map(optional_id);
        require(self.may_set_any(kind) || ids.iter().flatten().all(|id| old.contains(*id)))?;
        let [real, effective, saved] = ids;
        let new = Ids {
            real: real.unwrap_or(old.real),
            saved: saved.unwrap_or(old.saved),
            ..Ids::all(effective.unwrap_or(old.effective))
        };
        self.store_ids(kind, new);
        Ok(0)
    }

    pub(super) fn sys_setid(&self, kind: IdKind, id: u32) -> Result {
        let id = optional_id(id).ok_or(Errno::EINVAL)?;
        if self.may_set_any(kind) {
            return self.sys_setresid(kind, [id; 3]);
        }
        let old = self.ids(kind);
        require(id == old.real || id == old.saved)?;
        self.sys_setresid(kind, [old.real, id, old.saved])
    }

    pub(super) fn sys_setreid(&self, kind: IdKind, real: u32, effective: u32) -> Result {
        let old = self.ids(kind);
        require(self.may_set_any(kind) || [u32::MAX, old.real, old.effective].contains(&real))?;
        let saved = if real == u32::MAX && [u32::MAX, old.real].contains(&effective) {
            old.saved
        } else {
            optional_id(effective).unwrap_or(old.effective)
        };
        self.sys_setresid(kind, [real, effective, saved])
    }

    /// Returns the previous id, even if the change is not permitted.
    pub(super) fn sys_setfsid(&self, kind: IdKind, file: u32) -> Result {
        let old = self.ids(kind);
        if file != u32::MAX && (self.may_set_any(kind) || old.contains(file)) {
            if let IdKind::User = kind {
                self.thread
                    .credentials
                    .borrow_mut()
                    .follow_root(old.file, file, FILE_CAPABILITIES);
            }
            self.store_ids(kind, Ids { file, ..old });
        }
        Ok(old.file.into())
    }

    pub(super) fn sys_getgroups(&self, capacity: i32, address: u64) -> Result {
        let groups = self.credentials().groups;
        if capacity != 0 && capacity < groups.len() as i32 {
            return fail(Errno::EINVAL);
        }
        if capacity != 0 && !groups.is_empty() {
            self.write_bytes(address, bytemuck::cast_slice(&groups))?;
        }
        Ok(groups.len() as u64)
    }

    pub(super) fn sys_setgroups(&self, count: u32, address: u64) -> Result {
        require(self.may_set_any(IdKind::Group))?;
        if count > GROUPS_MAX {
            return fail(Errno::EINVAL);
        }
        let bytes = self.read_bytes(address, u64::from(count) * 4)?;
        let mut groups: Vec<u32> = Vec::from_iter(abi::decode_array(&bytes));
        groups.sort_unstable();
        self.set_credentials(Credentials {
            groups: groups.into(),
            ..self.credentials()
        });
        Ok(0)
    }

    /// Returns the number of [`Capabilities`] structures for the version in `header`. An unknown
    /// version is replaced with the latest, which is how libraries ask for it.
    fn negotiate_version(&self, header: u64) -> Result<u64> {
        match self.read::<u32>(header)? {
            CAPABILITY_VERSION_1 => Ok(1),
            CAPABILITY_VERSION_2 | CAPABILITY_VERSION_3 => Ok(2),
            _ => self
                .write(header, CAPABILITY_VERSION_3)
                .and(fail(Errno::EINVAL)),
        }
    }

    pub(super) fn sys_capget(&self, header: u64, data: u64) -> Result {
        let count = self.negotiate_version(header);
        // Without `data`, the caller only asks for the version (`capget(2)`).
        if data == 0 && count != fail(Errno::EFAULT) {
            return Ok(0);
        }
        let count = count?;
        let sets = match self.read::<i32>(header + 4)? {
            0 => self.credentials(),
            ..0 => return fail(Errno::EINVAL),
            id => self.find_thread(id)?.credentials.borrow().clone(),
        };
        let parts = Vec::from_iter((0..count).map(|index| Capabilities {
            effective: (sets.effective >> (32 * index)) as u32,
            permitted: (sets.permitted >> (32 * index)) as u32,
            inheritable: (sets.inheritable >> (32 * index)) as u32,
        }));
        self.write_bytes(data, bytemuck::cast_slice(&parts))?;
        Ok(0)
    }

    pub(super) fn sys_capset(&self, header: u64, data: u64) -> Result {
        let count = self.negotiate_version(header)?;
        require([0, self.thread.id.get()].contains(&self.read(header + 4)?))?;
        let bytes = self.read_bytes(data, count * size_of::<Capabilities>() as u64)?;
        let [low, high]: [Capabilities; 2] = abi::decode_padded(&bytes);
        let join = |low: u32, high: u32| (u64::from(high) << 32) | u64::from(low);
        let old = self.credentials();
        let mut new = old.clone();
        new.effective = join(low.effective, high.effective);
        new.permitted = join(low.permitted, high.permitted);
        new.inheritable = join(low.inheritable, high.inheritable);
        new.ambient &= new.permitted & new.inheritable;
        let added = new.inheritable & !old.inheritable;
        require(added & !old.bounding == 0)?;
        require(added & !old.permitted == 0 || old.has(Capability::Setpcap))?;
        require(new.permitted & !old.permitted == 0 && new.effective & !new.permitted == 0)?;
        self.set_credentials(new);
        Ok(0)
    }

    /// Implements the options of `prctl` for the bounding set, the ambient set and the secure bits.
    pub(super) fn control_capabilities(&self, option: i32, first: u64, second: u64) -> Result {
        let mut new = self.credentials();
        if matches!(option, PR_CAPBSET_DROP | PR_SET_SECUREBITS) {
            require(new.has(Capability::Setpcap))?;
        }
        match (option, first as i32) {
            (PR_CAPBSET_READ, _) => return Ok((new.bounding & capability_bit(first)? != 0).into()),
            (PR_CAPBSET_DROP, _) => new.bounding &= !capability_bit(first)?,
            (PR_GET_SECUREBITS, _) => {
                let keeps = self.process.state.borrow().keeps_capabilities;
                return Ok(if keeps { SECBIT_KEEP_CAPS as u64 } else { 0 });
            }
            (PR_SET_SECUREBITS, 0 | SECBIT_KEEP_CAPS) => {
                self.process.state.borrow_mut().keeps_capabilities = first != 0;
            }
            (PR_SET_SECUREBITS, _) => {
                return unsupported("the only secure bit that is simulated is KEEP_CAPS");
            }
            (_, PR_CAP_AMBIENT_IS_SET) => {
                return Ok((new.ambient & capability_bit(second)? != 0).into());
            }
            (_, PR_CAP_AMBIENT_RAISE) => {
                new.ambient |= capability_bit(second)?;
                require(new.ambient & !(new.permitted & new.inheritable) == 0)?;
            }
            (_, PR_CAP_AMBIENT_LOWER) => new.ambient &= !capability_bit(second)?,
            (_, PR_CAP_AMBIENT_CLEAR_ALL) => new.ambient = 0,
            _ => return fail(Errno::EINVAL),
        }
        self.set_credentials(new);
        Ok(0)
    }

    /// Changes the root of all threads. The working directory stays, even outside the new root.
    pub(super) fn sys_chroot(&self, at: At) -> Result {
        let root = self.directory_to_enter(at)?;
        require(self.credentials().has(Capability::SysChroot))?;
        self.process.state.borrow_mut().root = root;
        Ok(0)
    }
}
