//! The processor that `cpuid` describes to programs.

use std::arch::x86_64::__cpuid_count;
use std::fmt;
use std::str::FromStr;

/// A processor profile.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Cpu {
    /// x86-64-v2, which ends with SSE4.2.
    #[default]
    V2,
    /// x86-64-v3, which adds AVX2, together with AES-NI and carry-less multiplication.
    V3,
    /// The real processor: `cpuid` is not intercepted.
    Host,
}

const EBX: usize = 1;
const ECX: usize = 2;
const EDX: usize = 3;
const EXTENDED: u32 = 0x8000_0000;
/// x87, SSE and AVX, as `xgetbv` reports them.
pub(crate) const XSAVE_COMPONENTS: u32 = 0b111;
/// The reported size of an XSAVE area. `xsave` runs on the real processor, and glibc requests
/// components that `cpuid` does not list, so the area must hold AVX-512 and AMX too.
const XSAVE_BYTES: u32 = 11_008;

/// Feature bits in one register of one leaf.
struct Features {
    since: Cpu,
    leaf: u32,
    register: usize,
    /// The number of each bit, and its name in `/proc/cpuinfo`.
    bits: &'static [(u32, &'static str)],
}

#[rustfmt::skip]
const FEATURES: [Features; 7] = [
    Features { since: Cpu::V2, leaf: 1, register: EDX, bits: &[
        (0, "fpu"), (4, "tsc"), (8, "cx8"), (15, "cmov"), (19, "clflush"), (23, "mmx"),
        (24, "fxsr"), (25, "sse"), (26, "sse2"),
    ] },
    Features { since: Cpu::V2, leaf: 1, register: ECX, bits: &[
        (0, "pni"), (9, "ssse3"), (13, "cx16"), (19, "sse4_1"), (20, "sse4_2"), (23, "popcnt"),
    ] },
    Features { since: Cpu::V2, leaf: EXTENDED + 1, register: EDX, bits: &[
        (11, "syscall"), (20, "nx"), (29, "lm"),
    ] },
    Features { since: Cpu::V2, leaf: EXTENDED + 1, register: ECX, bits: &[(0, "lahf_lm")] },
    Features { since: Cpu::V3, leaf: 1, register: ECX, bits: &[
        (1, "pclmulqdq"), (12, "fma"), (22, "movbe"), (25, "aes"), (26, "xsave"), (27, "osxsave"),
        (28, "avx"), (29, "f16c"),
    ] },
    Features { since: Cpu::V3, leaf: 7, register: EBX, bits: &[
        (3, "bmi1"), (5, "avx2"), (8, "bmi2"),
    ] },
    Features { since: Cpu::V3, leaf: EXTENDED + 1, register: ECX, bits: &[(5, "abm")] },
];

impl Cpu {
    fn features(self) -> impl Iterator<Item = &'static Features> {
        FEATURES.iter().filter(move |it| it.since <= self)
    }

    /// The names of the profile's features. For [`Cpu::Host`], only those that another profile has.
    pub fn flags(self) -> Vec<&'static str> {
        let mut names = Vec::new();
        for group in self.features() {
            let word = self.cpuid(group.leaf, 0)[group.register];
            let present = group.bits.iter().filter(|(bit, _)| word >> bit & 1 == 1);
            names.extend(present.map(|(_, name)| name));
        }
        names
    }

    /// The names of the profile's features that `host` lacks.
    pub fn missing_on(self, host: Cpu) -> Vec<&'static str> {
        let available = host.flags();
        let mut names = self.flags();
        names.retain(|name| !available.contains(name));
        names
    }

    /// Returns `eax`, `ebx`, `ecx` and `edx` after `cpuid`.
    pub(crate) fn cpuid(self, leaf: u32, subleaf: u32) -> [u32; 4] {
        if self == Cpu::Host {
            return real_cpuid(leaf, subleaf);
        }
        let has_avx = self == Cpu::V3;
        let mut registers = match (leaf, subleaf) {
            // glibc ignores the features of an unknown vendor.
            (0, _) => {
                let [ebx, edx, ecx, _] = words(b"GenuineIntel");
                [if has_avx { 0xd } else { 4 }, ebx, ecx, edx]
            }
            // Broadwell or Nehalem, core 0, and cache lines of 64 bytes.
            (1, _) => [if has_avx { 0x306d4 } else { 0x106a5 }, 0x1_0800, 0, 0],
            // Leaves 2 and 4 describe the same caches: twice 32 KiB, 2 MiB and 16 MiB.
            (2, _) => [1, 0, 0x4d, 0x2c_307d],
            (4, 0) => [0x121, 0x1c0_003f, 63, 0],
            (4, 1) => [0x122, 0x1c0_003f, 63, 0],
            (4, 2) => [0x143, 0x1c0_003f, 4_095, 0],
            (4, 3) => [0x163, 0x3c0_003f, 16_383, 0],
            (7, 1..) => return [0; 4],
            // The topology: one thread in a core, and one core in a package.
            (0xb, 0 | 1) if has_avx => [0, 1, (subleaf + 1) << 8 | subleaf, 0],
            (0xd, 0) if has_avx => [XSAVE_COMPONENTS, XSAVE_BYTES, XSAVE_BYTES, 0],
            // The size and the offset of the AVX component.
            (0xd, 2) if has_avx => [256, 576, 0, 0],
            (EXTENDED, _) => [EXTENDED + 4, 0, 0, 0],
            (0x8000_0002, _) => words(b"simulated"),
            _ => [0; 4],
        };
        for group in self.features().filter(|it| it.leaf == leaf) {
            for (bit, _) in group.bits {
                registers[group.register] |= 1 << bit;
            }
        }
        registers
    }

    /// The value of `AT_HWCAP`.
    pub(crate) fn capabilities(self) -> u64 {
        self.cpuid(1, 0)[EDX].into()
    }
}

fn real_cpuid(leaf: u32, subleaf: u32) -> [u32; 4] {
    if leaf > __cpuid_count(leaf & EXTENDED, 0).eax {
        return [0; 4];
    }
    let result = __cpuid_count(leaf, subleaf);
    [result.eax, result.ebx, result.ecx, result.edx]
}

/// Packs up to 16 characters into registers.
fn words(text: &[u8]) -> [u32; 4] {
    let mut bytes = [[0; 4]; 4];
    bytes.as_flattened_mut()[..text.len()].copy_from_slice(text);
    bytes.map(u32::from_le_bytes)
}

impl fmt::Display for Cpu {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Cpu::V2 => "x86-64-v2",
            Cpu::V3 => "x86-64-v3",
            Cpu::Host => "host",
        })
    }
}

impl FromStr for Cpu {
    type Err = String;

    fn from_str(name: &str) -> Result<Cpu, String> {
        let all = [Cpu::V2, Cpu::V3, Cpu::Host];
        let found = all.into_iter().find(|it| it.to_string() == name);
        found.ok_or_else(|| format!("unknown `cpu` `{name}`; use x86-64-v2, x86-64-v3 or host"))
    }
}
