//! One-shot breakpoints on the [`Site`]s of a process. A breakpoint is a deterministic place to
//! switch threads, and needs no performance counter.
//!
//! Only the memory of the process records which breakpoints are set: no site begins with `int3` in
//! its file, so a trap at a site is never the program's own.

use crate::sites::{INT3, Site, Sites, shareable_operand};
use crate::tracer::{FileVersion, version_of};
use crate::{Process, Region, Result, Stop, Thread, Tracer, errno_of};
use iced_x86::Mnemonic;
use std::collections::BTreeMap;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::{Arc, Mutex, PoisonError};

const PAGE_BYTES: u64 = 4096;

/// The sites of real files, which all runs of a sweep share.
static DECODED: Mutex<BTreeMap<FileVersion, Arc<Sites>>> = Mutex::new(BTreeMap::new());

/// An address that an instruction uses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Operand {
    pub address: u64,
    /// Whether the instruction is a call, which only passes the address on.
    pub is_argument: bool,
}

/// The code of a file in an address space.
#[derive(Clone)]
struct Module {
    addresses: Range<u64>,
    /// The difference between real addresses and those of the linker.
    bias: u64,
    /// The sites that may have a breakpoint, ordered by address.
    selected: Arc<[Site]>,
}

/// The modules of an address space that have breakpoints.
#[derive(Clone, Default)]
pub(crate) struct Breakpoints {
    modules: Vec<Module>,
    pub(crate) has_new_code: bool,
}

impl Tracer {
    fn sites_of(&self, file: &File) -> Option<Arc<Sites>> {
        let status = file.metadata().ok()?;
        let mut of_all_runs = DECODED.lock().unwrap_or_else(PoisonError::into_inner);
        let mut of_this_run = self.sites.borrow_mut();
        let known = if status.nlink() > 0 {
            &mut *of_all_runs
        } else {
            &mut *of_this_run
        };
        let read = || Arc::new(Sites::read(file).unwrap_or_default());
        Some(
            known
                .entry(version_of(&status)?)
                .or_insert_with(read)
                .clone(),
        )
    }
}

impl Process {
    /// Replaces all breakpoints. `select` receives the name and the sites of each mapped file whose
    /// name `is_wanted`, and returns some of these sites in the same order.
    pub fn set_breakpoints(
        &self,
        is_wanted: impl Fn(&str) -> bool,
        select: impl Fn(&str, &[Site]) -> Vec<Site>,
    ) -> Result<()> {
        self.remove_breakpoints()?;
        let load = |region: &Region| {
            let (file, name) = self
                .open_mapped(region)
                .filter(|(_, name)| is_wanted(name))?;
            let sites = self.tracer.sites_of(&file)?;
            let start = region.addresses.start + sites.offsets.start.checked_sub(region.offset)?;
            let end = start + (sites.offsets.end - sites.offsets.start);
            (end <= region.addresses.end).then(|| Module {
                addresses: start..end,
                bias: start.wrapping_sub(sites.address),
                selected: select(name, &sites.all).into(),
            })
        };
        let regions = self.regions()?;
        let code = regions
            .iter()
            .filter(|it| it.access == "r-xp" && it.inode != 0);
        let mut breakpoints = self.breakpoints.borrow_mut();
        *breakpoints = Breakpoints {
            modules: code.filter_map(load).collect(),
            has_new_code: false,
        };
        breakpoints
            .modules
            .iter()
            .try_for_each(|it| self.patch(it, |site| (site.first_byte, INT3)))
    }

    /// True if the process has executable memory that is anonymous or shared, as a JIT compiler needs.
    pub fn has_generated_code(&self) -> bool {
        self.regions().unwrap_or_default().iter().any(|it| {
            it.access.contains('x')
                && (it.path.is_empty() || it.access.ends_with('s'))
                && !it.addresses.contains(&crate::stub::CODE)
        })
    }

    /// True if code has been mapped since [`Process::set_breakpoints`].
    pub fn has_new_code(&self) -> bool {
        self.breakpoints.borrow().has_new_code
    }

    pub fn remove_breakpoints(&self) -> Result<()> {
        self.release_code(0, u64::MAX)
    }

    /// Removes the breakpoints of all files in a range that is about to be unmapped or moved.
    pub(crate) fn release_code(&self, start: u64, len: u64) -> Result<()> {
        let end = start.saturating_add(len);
        let overlaps = |it: &mut Module| it.addresses.start < end && start < it.addresses.end;
        for module in self
            .breakpoints
            .borrow_mut()
            .modules
            .extract_if(.., overlaps)
        {
            // The breakpoint of a counting loop may be on a site, and must then be set again.
            self.watches_applied.set(0);
            self.patch(&module, |site| (INT3, site.first_byte))?;
        }
        Ok(())
    }

    /// Changes the first byte of each selected site from an old value to a new one. A byte with
    /// another value stays, because the program has modified it.
    fn patch(&self, module: &Module, change: fn(&Site) -> (u8, u8)) -> Result<()> {
        let path = format!("/proc/{}/mem", self.pid()?);
        let memory = File::options()
            .read(true)
            .write(true)
            .open(path)
            .map_err(errno_of)?;
        let mut page = [0; PAGE_BYTES as usize];
        for sites in module.selected.chunk_by(|a, b| a.page() == b.page()) {
            let start = module.bias.wrapping_add(sites[0].page() * PAGE_BYTES);
            memory.read_exact_at(&mut page, start).map_err(errno_of)?;
            for site in sites {
                let byte = &mut page[(site.address % PAGE_BYTES) as usize];
                let (old, new) = change(site);
                if *byte == old {
                    *byte = new;
                }
            }
            memory.write_all_at(&page, start).map_err(errno_of)?;
        }
        Ok(())
    }

    /// Returns the byte that a breakpoint replaces, if `address` is that of a selected site.
    pub(crate) fn original_byte(&self, address: u64) -> Option<u8> {
        let breakpoints = self.breakpoints.borrow();
        let module = breakpoints
            .modules
            .iter()
            .find(|it| it.addresses.contains(&address))?;
        let linked = address.wrapping_sub(module.bias);
        let index = module
            .selected
            .binary_search_by_key(&linked, |it| it.address)
            .ok()?;
        Some(module.selected[index].first_byte)
    }

    /// Reads code as it is without the breakpoints on sites.
    pub(crate) fn read_code(&self, address: u64) -> Option<[u8; 8]> {
        let mut code = [0; 8];
        self.read_into(address, &mut code).ok()?;
        for (at, byte) in (address..).zip(&mut code) {
            *byte = self.original_byte(at).unwrap_or(*byte);
        }
        Some(code)
    }
}

impl Site {
    /// The number of the site's page. Each page with a breakpoint costs a private copy.
    pub fn page(&self) -> u64 {
        self.address / PAGE_BYTES
    }
}

impl Thread {
    /// Sets a breakpoint again that has been hit, unless its code is gone.
    pub fn restore_breakpoint(&self, address: u64) -> Result<()> {
        if let Some(byte) = self.process.original_byte(address)
            && self.process.read(address, 1).is_ok_and(|it| it == [byte])
        {
            self.replace_code(address, INT3)?;
        }
        Ok(())
    }

    /// Like [`Thread::resume`] after [`Stop::Breakpoint`], but keeps the breakpoint for the next pass.
    pub fn resume_over_breakpoint(&mut self) -> Result<Stop> {
        let address = self.registers.rip;
        let stop = self.step()?.break_value().flatten();
        self.restore_breakpoint(address)?;
        stop.map_or_else(|| self.resume(), Ok)
    }

    /// Returns the first of [`Thread::next_accesses`], unless it is a small integer or lies in the
    /// innermost stack frames.
    pub fn next_shared_access(&self) -> Option<Operand> {
        let accesses = self.next_accesses();
        let address = *accesses.first()?;
        let is_argument = accesses.len() > 1;
        (address >= PAGE_BYTES && address.abs_diff(self.registers.rsp) >= PAGE_BYTES).then_some(
            Operand {
                address,
                is_argument,
            },
        )
    }

    /// Returns the address that the next instruction accesses, or the first two arguments of a call.
    pub fn next_accesses(&self) -> Vec<u64> {
        let Some(next) = self.decode(self.registers.rip) else {
            return Vec::new();
        };
        if next.mnemonic() == Mnemonic::Call {
            return vec![self.registers.rdi, self.registers.rsi];
        }
        let address = |operand| next.virtual_address(operand, 0, |it, _, _| self.address_in(it));
        Vec::from_iter(shareable_operand(&next).and_then(address))
    }
}
