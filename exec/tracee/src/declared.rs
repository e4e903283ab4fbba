//! Names a counting loop by its place in a file, so that a run can know the loop from its start.

use crate::{Process, Region, Tracer};
use std::collections::BTreeSet;
use std::fmt;
use std::os::unix::fs::FileExt;
use std::str::FromStr;

/// An instruction of a counting loop, written as `FILE+0xOFFSET:CODE`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct DeclaredLoop {
    /// The base name of an executable or a library.
    file: String,
    offset: u64,
    /// The bytes at `offset`. Another build of the file may have anything there, so a breakpoint is
    /// set only if they match.
    code: [u8; 8],
}

impl fmt::Display for DeclaredLoop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let code = u64::from_be_bytes(self.code);
        write!(f, "{}+{:#x}:{code:016x}", self.file, self.offset)
    }
}

impl FromStr for DeclaredLoop {
    type Err = String;

    fn from_str(text: &str) -> Result<DeclaredLoop, String> {
        let parse = || {
            let (file, place) = text.rsplit_once("+0x")?;
            let (offset, code) = place.split_once(':')?;
            Some(DeclaredLoop {
                file: file.into(),
                offset: u64::from_str_radix(offset, 16).ok()?,
                code: u64::from_str_radix(code, 16).ok()?.to_be_bytes(),
            })
        };
        parse().ok_or_else(|| format!("`{text}` does not have the form FILE+0xOFFSET:CODE"))
    }
}

/// The declared loops of a tracer.
#[derive(Default)]
pub(crate) struct Declarations {
    all: Vec<DeclaredLoop>,
    /// The names of the files whose code has been mapped.
    mapped: BTreeSet<String>,
    found: BTreeSet<DeclaredLoop>,
}

impl Tracer {
    /// Makes the threads of all future processes yield in these loops.
    pub fn declare_loops(&self, loops: &[DeclaredLoop]) {
        self.loops.declarations.borrow_mut().all = loops.into();
    }

    /// Returns the declared loops whose file has been mapped, but never with the declared code.
    pub fn stale_loops(&self) -> Vec<DeclaredLoop> {
        let Declarations { all, mapped, found } = &*self.loops.declarations.borrow();
        let is_stale = |it: &&DeclaredLoop| mapped.contains(&it.file) && !found.contains(it);
        all.iter().filter(is_stale).cloned().collect()
    }
}

impl Process {
    /// Names the instruction at `address`. Returns `None` if it is not from a file.
    pub(crate) fn name_loop(&self, address: u64) -> Option<DeclaredLoop> {
        let regions = self.regions().ok()?;
        let region = regions.iter().find(|it| it.addresses.contains(&address))?;
        self.name_loop_in(region, address)
    }

    fn name_loop_in(&self, region: &Region, address: u64) -> Option<DeclaredLoop> {
        let (file, name) = self.open_mapped(region)?;
        let offset = address - region.addresses.start + region.offset;
        let mut code = [0; 8];
        file.read_exact_at(&mut code, offset).ok()?;
        Some(DeclaredLoop {
            file: name.into(),
            offset,
            code,
        })
    }

    /// Watches the declared loops in the code that this process has mapped since the last call.
    pub(crate) fn watch_declared_loops(&self) {
        let loops = &self.tracer.loops;
        let Declarations { all, mapped, found } = &mut *loops.declarations.borrow_mut();
        if all.is_empty() || !self.may_have_declared_loops.take() {
            return;
        }
        let regions = self.regions().unwrap_or_default();
        for region in regions.iter().filter(|it| it.access == "r-xp") {
            let Some((_, name)) = self.open_mapped(region) else {
                continue;
            };
            mapped.insert(name.into());
            let base = region.addresses.start.wrapping_sub(region.offset);
            for declared in all.iter().filter(|it| it.file == name) {
                let address = base.wrapping_add(declared.offset);
                if region.addresses.contains(&address)
                    && self.name_loop_in(region, address).as_ref() == Some(declared)
                {
                    found.insert(declared.clone());
                    loops.watch_now(address, declared.code);
                }
            }
        }
    }
}
