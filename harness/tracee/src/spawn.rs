//! Starts a program, and confines it before its first instruction.

use crate::launch::launch;
use crate::thread::{MapRequest, Status, wait};
use crate::{Process, Result, Thread, Tracer, stub};
use nix::errno::Errno;
use nix::sys::ptrace::{self, Options};
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter,
    SeccompRule, TargetArch, sock_filter,
};
use std::fs::File;
use std::os::fd::AsRawFd;
use std::rc::Rc;
use std::sync::LazyLock;

/// The length of the path with which a program is executed. The path is copied to the stack, so a
/// varying length would change the addresses of stack variables.
const PATH_BYTES: usize = 255;
const ARCH_SET_CPUID: u64 = 0x1012;

/// A program and its initial state.
pub struct Program<'a> {
    /// An x86-64 ELF executable.
    pub file: &'a File,
    /// The path that the process finds in `AT_EXECFN`.
    pub path: &'a [u8],
    pub args: &'a [Vec<u8>],
    /// Entries of the form `NAME=value`.
    pub env: &'a [Vec<u8>],
    /// The bytes of `AT_RANDOM`.
    pub random: [u8; 16],
    /// The user id and group id in the auxiliary vector.
    pub user: u32,
    /// The name under which the CPU time of the process and its children is counted.
    pub owner: &'a str,
}

/// The path with which a traced process opens a file that the tracer has open.
pub(crate) fn path_of(file: &File) -> String {
    let path = format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd());
    format!("{path:/>PATH_BYTES$}")
}

impl Tracer {
    /// Starts a program and returns its first thread, stopped before its first instruction.
    ///
    /// # Errors
    ///
    /// `EPERM` or `ENOSYS` if the system forbids ptrace, seccomp or disabling address space
    /// randomisation, and otherwise the errors of `execve`.
    pub fn spawn(self: &Rc<Self>, program: &Program<'_>) -> Result<Thread> {
        let pid = launch(program)?;
        // `Process` reaps the child.
        let process = Process::new(self.clone(), pid, program.owner.into(), Rc::default());
        loop {
            match wait(pid) {
                Status::Signal(libc::SIGTRAP) => break,
                Status::Tick => {}
                _ => return Err(Errno::ENOEXEC),
            }
        }
        // If a process exhausts the real memory, the kernel should kill it and nothing else.
        let _ = std::fs::write(format!("/proc/{pid}/oom_score_adj"), "1000");
        let options = Options::PTRACE_O_TRACESECCOMP
            | Options::PTRACE_O_TRACESYSGOOD
            | Options::PTRACE_O_TRACECLONE
            | Options::PTRACE_O_EXITKILL;
        ptrace::setoptions(pid, options)?;
        let mut thread = Thread::new(process, pid)?;
        thread.install_stub()?;
        thread.patch_auxiliary_vector(program)?;
        // Not every processor can trap `cpuid`.
        let trapped = thread.inject(libc::SYS_arch_prctl, [ARCH_SET_CPUID, 0, 0, 0, 0, 0]);
        if trapped.is_err() {
            thread.trap_rdrand_in_executable(program.file, program.random)?;
        }
        thread.install_filter()?;
        Ok(thread)
    }
}

impl Thread {
    fn install_stub(&mut self) -> Result<()> {
        // The stub is not mapped yet, so temporarily write its `syscall; int3` instructions to the
        // program's entry point, and make the first system call from there.
        let entry = self.registers.rip;
        let original = ptrace::read(self.tid, entry as ptrace::AddressType)? as u64;
        let first = stub::code().first_chunk().copied().unwrap_or_default();
        self.poke(entry, u64::from_le_bytes(first))?;
        let access = libc::PROT_READ | libc::PROT_WRITE | libc::PROT_EXEC;
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_FIXED_NOREPLACE;
        let len = stub::CLOCK - stub::CODE;
        let args = [stub::CODE, len, access as u64, flags as u64, u64::MAX, 0];
        self.inject_at(entry, stub::SYSCALL, libc::SYS_mmap, args)?;
        self.poke(entry, original)?;
        self.process.write(stub::CODE, stub::code())?;
        let request = MapRequest {
            address: stub::CLOCK,
            len: 4096,
            protection: libc::PROT_READ | libc::PROT_WRITE,
            flags: libc::MAP_SHARED | libc::MAP_FIXED_NOREPLACE,
            offset: 0,
            is_writable: true,
        };
        let tracer = self.process.tracer.clone();
        self.map_file(&tracer.clock_file, &request).map(drop)
    }

    /// Writes a word, even to read-only memory.
    fn poke(&self, address: u64, word: u64) -> Result<()> {
        ptrace::write(self.tid, address as ptrace::AddressType, word as i64)
    }

    /// Replaces the values in the auxiliary vector that differ between runs or between users.
    fn patch_auxiliary_vector(&self, program: &Program<'_>) -> Result<()> {
        let process = &self.process;
        let word = |at: u64| {
            let mut bytes = [0; 8];
            (process.read_into(at, &mut bytes)).map(|()| u64::from_le_bytes(bytes))
        };
        // The stack holds argc, the arguments, null, the environment, null, and the vector.
        let mut at = self.registers.rsp + 8 * (word(self.registers.rsp)? + 2);
        while word(at)? != 0 {
            at += 8;
        }
        for entry in (at + 8..).step_by(16) {
            let value = word(entry + 8)?;
            match word(entry)? {
                libc::AT_NULL => break,
                libc::AT_RANDOM => process.write(value, &program.random)?,
                libc::AT_UID | libc::AT_EUID | libc::AT_GID | libc::AT_EGID => {
                    process.write(entry + 8, &u64::from(program.user).to_le_bytes())?;
                }
                libc::AT_EXECFN => {
                    let mut path = program.path.to_vec();
                    path.resize(PATH_BYTES, 0);
                    process.write(value, &path)?;
                }
                libc::AT_SYSINFO_EHDR => {
                    for (address, code) in stub::vdso_patches(process, value)? {
                        self.poke(address, code)?;
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn install_filter(&mut self) -> Result<()> {
        static FILTER: LazyLock<BpfProgram> =
            LazyLock::new(|| filter().expect("the rules are valid"));
        // A `sock_fprog`, followed by its instructions.
        let header = [FILTER.len() as u64, stub::SCRATCH + 16];
        let mut bytes = header.map(u64::to_le_bytes).concat();
        for instruction in FILTER.iter() {
            bytes.extend(instruction.code.to_le_bytes());
            bytes.extend([instruction.jt, instruction.jf]);
            bytes.extend(instruction.k.to_le_bytes());
        }
        self.process.write(stub::SCRATCH, &bytes)?;
        let mode = libc::SECCOMP_SET_MODE_FILTER.into();
        let flags = libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW;
        (self.inject(libc::SYS_seccomp, [mode, flags, stub::SCRATCH, 0, 0, 0])).map(drop)
    }
}

/// Builds the filter that stops a thread at every system call, except for those that affect only
/// its private memory and registers. A call with another architecture's convention kills the
/// process.
fn filter() -> std::result::Result<BpfProgram, seccompiler::BackendError> {
    const ARCH_SET_GS: i32 = 0x1001;
    const ARCH_GET_GS: i32 = 0x1004;
    let rule = |argument: u8, comparison: SeccompCmpOp, value: i32| {
        let width = SeccompCmpArgLen::Dword;
        SeccompRule::new(vec![SeccompCondition::new(
            argument,
            width,
            comparison,
            value as u64,
        )?])
    };
    let private = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
    let kind = (libc::MAP_TYPE | libc::MAP_ANONYMOUS) as u64;
    let segments = (ARCH_SET_GS..=ARCH_GET_GS).map(|code| rule(0, SeccompCmpOp::Eq, code));
    let allowed = [
        (libc::SYS_brk, vec![]),
        (libc::SYS_mprotect, vec![]),
        (libc::SYS_sigaltstack, vec![]),
        (
            libc::SYS_mmap,
            vec![rule(3, SeccompCmpOp::MaskedEq(kind), private)?],
        ),
        (
            libc::SYS_madvise,
            vec![rule(2, SeccompCmpOp::Eq, libc::MADV_DONTNEED)?],
        ),
        (
            libc::SYS_arch_prctl,
            segments.collect::<std::result::Result<_, _>>()?,
        ),
    ];
    let otherwise = SeccompAction::Trace(0);
    let if_listed = SeccompAction::Allow;
    let rules: BpfProgram =
        SeccompFilter::new(allowed.into(), otherwise, if_listed, TargetArch::x86_64)?.try_into()?;
    Ok(allow_map_file().into_iter().chain(rules).collect())
}

/// Returns instructions that allow the calls of [`stub::MAP_FILE`], and otherwise fall through.
/// `seccompiler` has no conditions on the instruction pointer.
fn allow_map_file() -> [sock_filter; 6] {
    use libc::{BPF_ABS, BPF_JEQ, BPF_JGE, BPF_JMP, BPF_LD, BPF_RET, BPF_W};
    const POINTER: u32 = std::mem::offset_of!(libc::seccomp_data, instruction_pointer) as u32;
    // `jt` and `jf` are the numbers of instructions to skip if a comparison is true or false.
    let op = |code: u32, k, jt, jf| sock_filter {
        code: code as u16,
        jt,
        jf,
        k,
    };
    [
        op(BPF_LD | BPF_W | BPF_ABS, POINTER + 4, 0, 0),
        op(BPF_JMP | BPF_JEQ, 0, 0, 4),
        op(BPF_LD | BPF_W | BPF_ABS, POINTER, 0, 0),
        op(BPF_JMP | BPF_JGE, stub::MAP_FILE.start as u32, 0, 2),
        op(BPF_JMP | BPF_JGE, stub::MAP_FILE.end as u32, 1, 0),
        op(BPF_RET, libc::SECCOMP_RET_ALLOW, 0, 0),
    ]
}
