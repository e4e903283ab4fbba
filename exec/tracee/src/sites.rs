//! Finds the instructions of an ELF file before which a thread switch can matter.
//!
//! A breakpoint in embedded data, or in the middle of an instruction, would corrupt the program.
//! Decoding therefore starts only at the functions of the unwind tables or of Go's `pclntab`, and
//! follows direct branches. Code that only a jump table reaches has no sites.

use crate::elf::cache;
use crate::symbols::go_functions_of;
use gimli::{BaseAddresses, CieOrFde, EhFrame, UnwindSection};
use iced_x86::{Decoder, DecoderOptions, FlowControl, Instruction, Mnemonic, OpKind, Register};
use object::read::elf::ElfFile64;
use object::{LittleEndian, Object, ObjectSection};
use std::fs::File;
use std::ops::Range;

pub(crate) const INT3: u8 = 0xcc;

/// A call, or an instruction that accesses memory outside the stack.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Site {
    /// The address that the linker has assigned.
    pub address: u64,
    pub is_atomic: bool,
    pub is_in_go_runtime: bool,
    pub(crate) first_byte: u8,
}

/// The sites in the section `.text` of a file.
#[derive(Default)]
pub(crate) struct Sites {
    /// Ordered by address.
    pub(crate) all: Vec<Site>,
    /// The address of the section, and its place in the file.
    pub(crate) address: u64,
    pub(crate) offsets: Range<u64>,
}

impl Sites {
    pub(crate) fn read(file: &File) -> Option<Sites> {
        let cache = cache(file);
        let elf = ElfFile64::<LittleEndian, _>::parse(&cache).ok()?;
        let text = elf.section_by_name(".text")?;
        let address = text.address();
        let code = text.data().ok()?;
        let (offset, len) = text.file_range()?;
        let index = |at: u64| at.wrapping_sub(address) as usize;
        let go = go_functions_of(&elf).unwrap_or_default();
        let mut functions = Vec::from_iter(go.iter().map(|it| it.addresses.clone()));
        // The base address of Go's table can be a guess. If it is right, most functions end in padding.
        let is_padded = |it: &&Range<u64>| code.get(index(it.end).wrapping_sub(1)) == Some(&INT3);
        if functions.iter().filter(is_padded).count() < functions.len() * 3 / 4 {
            functions.clear();
        }
        if let Some(frames) = elf.section_by_name(".eh_frame") {
            functions.extend(unwound_functions(frames.address(), frames.data().ok()?));
        }
        let decode =
            |it: &Range<u64>| decode_function(it.start, code.get(index(it.start)..index(it.end))?);
        let mut all = Vec::from_iter(functions.iter().filter_map(decode).flatten());
        all.sort_by_key(|site| site.address);
        all.dedup();
        let is_runtime =
            |name: &str| name.starts_with("runtime") || name.starts_with("internal/runtime/");
        for function in go.iter().filter(|it| is_runtime(&it.symbol)) {
            let first = all.partition_point(|site| site.address < function.addresses.start);
            for site in all[first..]
                .iter_mut()
                .take_while(|site| site.address < function.addresses.end)
            {
                site.is_in_go_runtime = true;
            }
        }
        Some(Sites {
            all,
            address,
            offsets: offset..offset + len,
        })
    }
}

fn unwound_functions(address: u64, data: &[u8]) -> Vec<Range<u64>> {
    let frames = EhFrame::new(data, gimli::LittleEndian);
    let bases = BaseAddresses::default().set_eh_frame(address);
    let mut entries = frames.entries(&bases);
    let mut functions = Vec::new();
    while let Ok(Some(entry)) = entries.next() {
        // The entry of a signal trampoline begins one byte before its code.
        if let CieOrFde::Fde(partial) = entry
            && let Ok(entry) = partial.parse(EhFrame::cie_from_offset)
            && !entry.is_signal_trampoline()
        {
            functions.push(entry.initial_address()..entry.end_address());
        }
    }
    functions
}

/// Returns the sites that are reachable from the start of `code`, or `None` if an invalid
/// instruction is reachable.
fn decode_function(start: u64, code: &[u8]) -> Option<Vec<Site>> {
    use FlowControl::*;
    let mut decoder = Decoder::new(64, code, DecoderOptions::NONE);
    let mut is_visited = vec![false; code.len()];
    let mut is_interior = vec![false; code.len()];
    let mut pending = vec![start];
    let mut sites = Vec::new();
    while let Some(address) = pending.pop() {
        let at = address.wrapping_sub(start) as usize;
        if is_visited.get(at) != Some(&false) {
            continue;
        }
        decoder.set_position(at).ok()?;
        decoder.set_ip(address);
        let it = decoder.decode();
        if it.is_invalid() {
            return None;
        }
        is_visited[at] = true;
        is_interior[at + 1..at + it.len()].fill(true);
        match it.flow_control() {
            Next | Call | IndirectCall => pending.push(it.next_ip()),
            ConditionalBranch => pending.extend([it.near_branch_target(), it.next_ip()]),
            UnconditionalBranch => pending.push(it.near_branch_target()),
            _ => continue,
        }
        if it.mnemonic() == Mnemonic::Call || shareable_operand(&it).is_some() {
            let is_atomic = it.has_lock_prefix() || it.mnemonic() == Mnemonic::Xchg;
            sites.push(Site {
                address,
                is_atomic,
                is_in_go_runtime: false,
                first_byte: code[at],
            });
        }
    }
    // Instructions can overlap: glibc jumps over a `lock` prefix while a process has one thread.
    sites.retain(|site| !is_interior[(site.address - start) as usize]);
    Some(sites)
}

/// Returns the number of the operand that accesses memory, unless that is local to the thread.
pub(crate) fn shareable_operand(it: &Instruction) -> Option<u32> {
    let operand = (0..it.op_count()).find(|operand| it.op_kind(*operand) == OpKind::Memory)?;
    let is_local = it.memory_base() == Register::RSP
        || it.memory_base() == Register::RBP && (it.memory_displacement64() as i64) < 0
        || it.segment_prefix() == Register::FS;
    (!is_local && !matches!(it.mnemonic(), Mnemonic::Lea | Mnemonic::Nop)).then_some(operand)
}
