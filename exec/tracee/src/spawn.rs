//! Starts a program, and confines it before its first instruction.

use crate::launch::{CLOCK_FD, EXECUTABLE_FD, INTERPRETER_FD, launch};
use crate::layout::{RESERVED, SMALL_BYTES_MAX, STACK};
use crate::loader::{Origin, Placed, build_stack, bytes_of};
use crate::stub::{self, Call};
use crate::thread::{Status, wait};
use crate::{Executable, MappedFile, Process, Result, Thread, Tracer, errno_of, hash};
use nix::errno::Errno;
use nix::sys::ptrace::{self, Options};
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter,
    SeccompRule, TargetArch, sock_filter,
};
use std::fs::File;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::rc::Rc;
use std::sync::{LazyLock, OnceLock};

/// The part of the stub's scratch space for a table of calls. The seccomp filter precedes it.
const CALLS: u64 = stub::SCRATCH + 0x800;
const CALLS_MAX: usize = (stub::CLOCK - CALLS) as usize / size_of::<Call>();

/// A program and its initial state.
pub struct Program<'a> {
    pub executable: &'a Executable,
    /// The file that [`Executable::interpreter`] names.
    pub interpreter: Option<&'a Executable>,
    /// The path that the process finds in `AT_EXECFN`.
    pub path: &'a [u8],
    pub args: &'a [Vec<u8>],
    /// Entries of the form `NAME=value`.
    pub env: &'a [Vec<u8>],
    /// The bytes of `AT_RANDOM`.
    pub random: [u8; 16],
    /// The user id and group id in the auxiliary vector.
    pub user: u32,
    pub group: u32,
    /// The name under which the CPU time of the process and its children is counted.
    pub owner: &'a str,
}

/// The path with which a traced process opens a file that the tracer has open.
pub(crate) fn path_of(file: &File) -> String {
    format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd())
}

impl Tracer {
    /// Starts a program and returns its first thread, stopped before its first instruction.
    ///
    /// # Errors
    ///
    /// `EPERM` or `ENOSYS` if the system forbids ptrace, seccomp or disabling address space
    /// randomisation, and otherwise the errors of `execve`.
    pub fn spawn(self: &Rc<Self>, program: &Program<'_>) -> Result<Thread> {
        let main = Placed::program(program.executable)?;
        let interpreter = program.interpreter.map(Placed::interpreter).transpose()?;
        let (origin, stack) = build_stack(program, &main, interpreter.as_ref(), self.profile())?;
        let mut thread = self.start_empty(program, origin)?;
        let mut calls = thread.lay_out(program)?;
        calls.extend(main.calls(EXECUTABLE_FD));
        calls.extend(interpreter.iter().flat_map(|it| it.calls(INTERPRETER_FD)));
        calls.push(thread.prepare_filter()?);
        thread.inject_all(&calls)?;
        for placed in [&main].into_iter().chain(&interpreter) {
            placed.finish(&thread)?;
        }
        thread.registers.rip = interpreter.unwrap_or(main).entry();
        thread.registers.rsp = thread.process.stack_start();
        thread.process.write(thread.registers.rsp, &stack)?;
        self.rdrand.set(hash((self.rdrand.get(), program.random)));
        Ok(thread)
    }

    /// Checks that this machine allows tracing, without any of its files. Fails as
    /// [`Tracer::spawn`] does.
    pub fn probe(self: &Rc<Self>) -> Result<()> {
        // The vDSO is a valid executable, as long as it does not run.
        let mut file = Tracer::memory_file()?;
        file.write_all(stub::vdso()).map_err(errno_of)?;
        let source = MappedFile {
            file: file.into(),
            path: String::new(),
        };
        let program = Program {
            executable: &Executable::read(source)?,
            interpreter: None,
            path: b"",
            args: &[],
            env: &[],
            random: [0; 16],
            user: 0,
            group: 0,
            owner: "",
        };
        self.spawn(&program).map(drop)
    }

    fn start_empty(self: &Rc<Self>, program: &Program<'_>, origin: Origin) -> Result<Thread> {
        let pid = launch(self, program)?;
        // `Process` reaps the child.
        let process = Process::new(
            self.clone(),
            pid,
            program.owner.into(),
            Rc::default(),
            Rc::default(),
            origin.into(),
        );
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
        Thread::new(process, pid)
    }
}

impl Thread {
    /// Returns the calls that map the clock and the stack, and that fill [`RESERVED`].
    fn lay_out(&self, program: &Program<'_>) -> Result<Vec<Call>> {
        // The real vDSO stays, because some kernels seal it. It is at the same place every time.
        static REAL_VDSO: OnceLock<u64> = OnceLock::new();
        let real_vdso = match REAL_VDSO.get() {
            Some(known) => *known,
            None => {
                let mut starts = self
                    .process
                    .real_regions()?
                    .into_iter()
                    .map(|it| it.addresses.start);
                *REAL_VDSO.get_or_init(|| {
                    starts
                        .find(|it| RESERVED.contains(it))
                        .unwrap_or(RESERVED.end)
                })
            }
        };
        let writable = libc::PROT_READ | libc::PROT_WRITE;
        let mut stack = writable;
        if program.executable.headers.has_executable_stack {
            stack |= libc::PROT_EXEC;
        }
        Ok(vec![
            Call::map(
                stub::CLOCK..stub::END,
                writable,
                libc::MAP_SHARED,
                CLOCK_FD,
                0,
            ),
            // Unlike anonymous memory, this mapping never merges with one of the program.
            Call::map(
                RESERVED.start..real_vdso,
                libc::PROT_NONE,
                libc::MAP_SHARED,
                CLOCK_FD,
                0,
            ),
            // The stack has its full size, because only some kernels grow it when the tracer writes.
            Call::map_zeros(STACK, stack, libc::MAP_GROWSDOWN),
        ])
    }

    /// Makes real system calls until one fails.
    fn inject_all(&mut self, calls: &[Call]) -> Result<()> {
        for batch in calls.chunks(CALLS_MAX) {
            let words = batch
                .iter()
                .flat_map(|call| [call.number as u64].into_iter().chain(call.args));
            self.process
                .write(CALLS, &bytes_of(&Vec::from_iter(words)))?;
            let args = [CALLS, batch.len() as u64, 0, 0, 0, 0];
            self.inject_at(stub::BATCH, 0, args)?;
        }
        Ok(())
    }

    /// Writes the seccomp filter to the process, and returns the call that installs it.
    fn prepare_filter(&self) -> Result<Call> {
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
        Ok(Call {
            number: libc::SYS_seccomp,
            args: [mode, flags, stub::SCRATCH, 0, 0, 0],
        })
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
    let fixed = SeccompCmpOp::MaskedEq(kind | libc::MAP_FIXED as u64);
    let small = SeccompRule::new(vec![
        SeccompCondition::new(
            3,
            SeccompCmpArgLen::Dword,
            SeccompCmpOp::MaskedEq(kind),
            private as u64,
        )?,
        SeccompCondition::new(
            1,
            SeccompCmpArgLen::Qword,
            SeccompCmpOp::Le,
            SMALL_BYTES_MAX,
        )?,
    ])?;
    let segments = (ARCH_SET_GS..=ARCH_GET_GS).map(|code| rule(0, SeccompCmpOp::Eq, code));
    let allowed = [
        (libc::SYS_brk, vec![]),
        (libc::SYS_mprotect, vec![]),
        (libc::SYS_sigaltstack, vec![]),
        (
            libc::SYS_mmap,
            vec![small, rule(3, fixed, private | libc::MAP_FIXED)?],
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
