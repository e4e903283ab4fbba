//! A traced thread: running it to its next stop, and acting on its behalf.
//!
//! The real signal mask of a thread is always empty, and real asynchronous signals are discarded.
//! The caller keeps the masks, the dispositions and the pending signals, and uses the real kernel
//! only to build the stack frame of a handler.

use crate::spawn::path_of;
use crate::spin::Polling;
use crate::tracer::TICK;
use crate::{MappedFile, Process, Result, SignalInfo, stub};
use libc::user_regs_struct as Registers;
use nix::errno::Errno;
use nix::sys::ptrace;
use nix::unistd::Pid;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

/// The offset of `uc_sigmask` in a `ucontext_t`.
const SIGNAL_MASK_OFFSET: u64 = 296;
const SYSCALL_BYTES: u64 = 2;
/// The value of `orig_rax` that makes the kernel skip a system call.
const NO_CALL: u64 = u64::MAX;
const TRAP_FLAG: u64 = 1 << 8;
/// The number of ticks of the tracer's timer before a running thread is first inspected, and the
/// maximum number between inspections. The interval doubles after each inspection.
const INSPECT_TICKS: (u32, u32) = (2, 256);
/// The number of single steps of an inspection, for each tick before it. A step takes tens of
/// microseconds, so inspections slow a long computation down by about a tenth.
const STEPS_PER_TICK: usize = 32;

/// Why a thread has stopped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stop {
    /// The thread requests a system call, whose result the caller must supply.
    Syscall { number: u64, args: [u64; 6] },
    /// The thread has executed `rdtsc` or `rdtscp`, and has received the monotonic time.
    ReadTimestampCounter,
    /// The thread has executed a long series of other emulated instructions, such as `cpuid`.
    Emulating,
    /// The thread is in a loop that only another thread can end.
    Spinning,
    /// The thread has reached the breakpoint at this address, which is now removed. See
    /// [`Process::set_breakpoints`].
    Breakpoint(u64),
    /// The thread has exceeded the tracer's limit on CPU time between system calls. Its state is
    /// not deterministic. See [`crate::Tracer::endless_loop`].
    Computing,
    /// An instruction has raised a signal, such as `SIGSEGV`.
    Fault(SignalInfo),
}

/// A signal handler, as given to `rt_sigaction`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Handler {
    pub address: u64,
    pub flags: u64,
    pub restorer: u64,
}

/// The arguments of `mmap` for a file.
pub struct MapRequest {
    pub address: u64,
    pub len: u64,
    pub protection: i32,
    pub flags: i32,
    pub offset: u64,
    /// Whether the process may change the file through a shared mapping.
    pub is_writable: bool,
}

/// The arguments of `clone` that concern the real kernel.
pub struct CloneRequest {
    pub is_thread: bool,
    pub shares_memory: bool,
    /// The child's stack pointer, or 0 for that of the parent.
    pub stack: u64,
    pub tls: Option<u64>,
}

/// The result of waiting for a thread.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Status {
    /// The seccomp filter has stopped a system call.
    Call,
    /// A system call has returned.
    Return,
    Signal(i32),
    /// Another ptrace event, such as the creation of a thread.
    Event,
    /// The tracer's timer has interrupted the wait. The thread is still running.
    Tick,
    Gone,
}

pub(crate) fn wait(tid: Pid) -> Status {
    const CALL: i32 = libc::SIGTRAP | libc::PTRACE_EVENT_SECCOMP << 8;
    const RETURN: i32 = libc::SIGTRAP | 0x80;
    let mut status = 0;
    // SAFETY: `status` is valid for writes. (The wrapper in nix rejects real-time signals.)
    match Errno::result(unsafe { libc::waitpid(tid.as_raw(), &mut status, libc::__WALL) }) {
        Err(Errno::EINTR) => Status::Tick,
        Ok(_) if libc::WIFSTOPPED(status) => match status >> 8 {
            CALL => Status::Call,
            RETURN => Status::Return,
            signal @ 0..0x80 => Status::Signal(signal),
            _ => Status::Event,
        },
        Ok(_) | Err(_) => Status::Gone,
    }
}

/// Waits for the end of a thread. For a thread group leader, returns the CPU time of the process.
pub(crate) fn reap(tid: Pid) -> Duration {
    let mut status = 0;
    // SAFETY: the structure consists of integers.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    loop {
        // SAFETY: `status` and `usage` are valid for writes.
        let result = unsafe { libc::wait4(tid.as_raw(), &mut status, libc::__WALL, &mut usage) };
        match Errno::result(result) {
            Err(Errno::EINTR) => {}
            Ok(_) if libc::WIFSTOPPED(status) => {}
            Ok(_) | Err(_) => break,
        }
    }
    let duration =
        |time: libc::timeval| Duration::new(time.tv_sec as u64, time.tv_usec as u32 * 1000);
    duration(usage.ru_utime) + duration(usage.ru_stime)
}

/// A stopped thread. Every method fails with `ESRCH` if its process has been killed.
pub struct Thread {
    pub(crate) process: Rc<Process>,
    pub(crate) tid: Pid,
    /// The registers with which the thread continues.
    pub(crate) registers: Registers,
    /// Whether `registers` differ from the real registers.
    pub(crate) is_modified: bool,
    pub(crate) polling: Polling,
    /// The number of instructions that the tracer has emulated, other than `rdtsc` and `rdtscp`.
    pub(crate) emulations: u64,
}

impl Thread {
    pub(crate) fn new(process: Rc<Process>, tid: Pid) -> Result<Thread> {
        Ok(Thread {
            process,
            tid,
            registers: ptrace::getregs(tid)?,
            is_modified: false,
            polling: Polling::default(),
            emulations: 0,
        })
    }

    pub fn process(&self) -> &Rc<Process> {
        &self.process
    }

    /// Runs the thread until it stops. A system call whose result has not been set fails with
    /// `ENOSYS`.
    ///
    /// # Errors
    ///
    /// `ENOMEM` if the processes of the tracer have exceeded their limit on memory. This process
    /// has then been killed. Memory is measured at intervals of real time, so the moment is not
    /// deterministic.
    pub fn resume(&mut self) -> Result<Stop> {
        if self.registers.orig_rax != NO_CALL {
            self.registers.orig_rax = NO_CALL;
            self.is_modified = true;
        }
        self.flush()?;
        self.begin_turn();
        let stop = self.run_to_stop()?;
        self.end_turn(stop).map(|()| stop)
    }

    fn run_to_stop(&mut self) -> Result<Stop> {
        let mut timeout_ticks = INSPECT_TICKS.0;
        let mut cpu_at_first = None;
        loop {
            let (status, was_interrupted) = self.run_program(Some(timeout_ticks))?;
            if let Some(stop) = self.classify(status)? {
                return Ok(stop);
            }
            if was_interrupted && status == Status::Signal(libc::SIGSTOP) {
                if let Some(stop) = self.find_cycle(timeout_ticks as usize * STEPS_PER_TICK)? {
                    return Ok(stop);
                }
                // A debugger's traps must not count against the limit.
                if self.process.tracer.debugging.has_trapped.take() {
                    cpu_at_first = None;
                }
                // The other threads are stopped, so all CPU time of the process is this thread's.
                let cpu = self.process.cpu_time();
                if cpu - *cpu_at_first.get_or_insert(cpu) >= self.process.tracer.limits.compute {
                    return self.find_endless_loop();
                }
                timeout_ticks = (timeout_ticks * 2).min(INSPECT_TICKS.1);
            }
        }
    }

    /// Waits for the running thread, and sends it `SIGSTOP` after `timeout_ticks` ticks. Returns
    /// the status and whether the signal was sent.
    pub(crate) fn wait_or_interrupt(&self, timeout_ticks: u32) -> Result<(Status, bool)> {
        let mut ticks = 0;
        let mut cpu_at_first = None;
        loop {
            if self.process.tracer.measure_memory() {
                self.process.kill();
                return Err(Errno::ENOMEM);
            }
            let status = wait(self.tid);
            if status != Status::Tick {
                return Ok((status, ticks >= timeout_ticks));
            }
            // On a busy machine, the thread may only have waited for the CPU.
            let cpu = self.process.cpu_time();
            if cpu.saturating_sub(*cpu_at_first.get_or_insert(cpu)) < TICK * ticks {
                continue;
            }
            ticks += 1;
            if ticks == timeout_ticks {
                self.send(libc::SIGSTOP)?;
            }
        }
    }

    /// Reads the registers. After a single step over `pushf`, removes the trap flag from the stack.
    pub(crate) fn fetch_registers(&mut self) -> Result<()> {
        const PUSHF: u8 = 0x9c;
        let before = std::mem::replace(&mut self.registers, ptrace::getregs(self.tid)?);
        if self.registers.rip == before.rip.wrapping_add(1)
            && self.registers.rsp == before.rsp.wrapping_sub(8)
            && self
                .process
                .read(before.rip, 1)
                .is_ok_and(|code| code == [PUSHF])
        {
            let mut word = [0; 8];
            self.process.read_into(self.registers.rsp, &mut word)?;
            let flags = u64::from_le_bytes(word) & !TRAP_FLAG;
            self.process
                .write(self.registers.rsp, &flags.to_le_bytes())?;
        }
        Ok(())
    }

    /// Reads the registers after a stop. Returns `None` if the stop does not concern the caller.
    pub(crate) fn classify(&mut self, status: Status) -> Result<Option<Stop>> {
        const FAULTS: [i32; 5] = [
            libc::SIGSEGV,
            libc::SIGBUS,
            libc::SIGFPE,
            libc::SIGILL,
            libc::SIGTRAP,
        ];
        self.fetch_registers()?;
        let r = &mut self.registers;
        // After a step over `pushf` or `popf`, Linux takes the flag for the program's own and leaves
        // it set, so that every further instruction would trap.
        self.is_modified |= r.eflags & TRAP_FLAG != 0;
        r.eflags &= !TRAP_FLAG;
        match status {
            Status::Call => {
                // `syscall` copies the flags to r11, including the flag for single steps.
                r.r11 &= !TRAP_FLAG;
                let number = r.orig_rax;
                let args = [r.rdi, r.rsi, r.rdx, r.r10, r.r8, r.r9];
                Ok(Some(Stop::Syscall { number, args }))
            }
            Status::Signal(signal) if FAULTS.contains(&signal) => {
                let info = ptrace::getsiginfo(self.tid)?;
                let is_step = signal == libc::SIGTRAP && info.si_code != libc::SI_KERNEL;
                let is_from_process = info.si_code <= 0;
                if is_step || is_from_process {
                    return Ok(None);
                }
                // SAFETY: the kernel has written all 128 bytes of the structure.
                let info = unsafe { std::mem::transmute::<libc::siginfo_t, SignalInfo>(info) };
                if signal == libc::SIGTRAP {
                    return self.handle_breakpoint(Stop::Fault(info));
                }
                Ok(self.emulate_instruction(Stop::Fault(info)))
            }
            Status::Gone => Err(Errno::ESRCH),
            Status::Signal(_) | Status::Return | Status::Event | Status::Tick => Ok(None),
        }
    }

    /// Sets the result of the requested system call, which the real kernel then skips.
    pub fn set_result(&mut self, result: i64) {
        self.registers.orig_rax = NO_CALL;
        self.registers.rax = result as u64;
        self.is_modified = true;
    }

    /// Makes the thread request system call `number` again when it continues.
    pub fn restart(&mut self, number: u64) {
        self.set_result(number as i64);
        self.registers.rip -= SYSCALL_BYTES;
    }

    /// Lets the real kernel execute the requested system call, and returns its result.
    ///
    /// # Panics
    ///
    /// If the call could affect anything but the memory mappings of the process.
    pub fn execute(&mut self) -> Result<u64> {
        let is_confined = match self.registers.orig_rax as i64 {
            libc::SYS_munmap | libc::SYS_mremap | libc::SYS_madvise => true,
            libc::SYS_mmap => self.registers.r10 as i32 & libc::MAP_ANONYMOUS != 0,
            _ => false,
        };
        assert!(is_confined, "the real kernel must not execute this call");
        if self.registers.rdi != 0 {
            self.process
                .release_code(self.registers.rdi, self.registers.rsi)?;
        }
        let r = &self.registers;
        let number = r.orig_rax as i64;
        let requested = [r.rdi, r.rsi, r.rdx, r.r10, r.r8, r.r9];
        let mut placed = requested;
        match number {
            libc::SYS_mmap => self.process.place_mmap(&mut placed)?,
            libc::SYS_mremap => self.process.place_mremap(&mut placed)?,
            _ => {}
        }
        self.set_arguments(placed);
        self.flush()?;
        self.finish_call()?;
        self.set_arguments(requested);
        let result = result_of(self.registers.rax)?;
        let [address, len, new_len, ..] = requested;
        let mut files = self.process.files.borrow_mut();
        match number {
            libc::SYS_mmap => files.set(result, len, None),
            libc::SYS_munmap => files.set(address, len, None),
            libc::SYS_mremap => {
                let file = files.at(address).cloned();
                files.set(address, len, None);
                files.set(result, new_len, file.as_ref());
            }
            _ => {}
        }
        Ok(result)
    }

    fn set_arguments(&mut self, args: [u64; 6]) {
        let r = &mut self.registers;
        self.is_modified |= args != [r.rdi, r.rsi, r.rdx, r.r10, r.r8, r.r9];
        [r.rdi, r.rsi, r.rdx, r.r10, r.r8, r.r9] = args;
    }

    fn finish_call(&mut self) -> Result<()> {
        self.run_until(libc::PTRACE_SYSCALL, Status::Return)?;
        self.registers = ptrace::getregs(self.tid)?;
        Ok(())
    }

    /// Maps a file that the tracer has open, and returns the address.
    pub fn map_file(&mut self, source: &MappedFile, request: &MapRequest) -> Result<u64> {
        let file = &source.file;
        if request.flags & libc::MAP_FIXED != 0 {
            self.process.release_code(request.address, request.len)?;
        }
        self.process
            .write(stub::SCRATCH, (path_of(file) + "\0").as_bytes())?;
        let access = if request.is_writable {
            libc::O_RDWR
        } else {
            libc::O_RDONLY
        };
        let protection = request.protection as u64;
        let flags = request.flags as u64;
        let mut args = [
            request.address,
            request.len,
            protection,
            flags,
            access as u64,
            request.offset,
        ];
        self.process.place_mmap(&mut args)?;
        let address = self.inject_at(stub::MAP_FILE, libc::SYS_mmap, args)?;
        self.process
            .files
            .borrow_mut()
            .set(address, request.len, Some(source));
        let kind = request.flags & libc::MAP_TYPE;
        if request.protection & libc::PROT_EXEC != 0 && kind == libc::MAP_PRIVATE {
            self.process.watches_applied.set(0);
            self.process.may_have_declared_loops.set(true);
            self.process.breakpoints.borrow_mut().has_new_code = true;
            self.trap_instructions(file, request.offset, address..address + request.len)?;
        }
        Ok(address)
    }

    pub fn unmap(&mut self, address: u64, len: u64) -> Result<()> {
        let args = [address, len, 0, 0, 0, 0];
        self.inject(libc::SYS_munmap, args)?;
        self.process.files.borrow_mut().set(address, len, None);
        Ok(())
    }

    /// Creates a thread or a process. In the child, the requested system call returns 0.
    pub fn create_child(&mut self, request: &CloneRequest) -> Result<Thread> {
        // A new process becomes a child of the tracer, which reaps it.
        let mut flags = if request.is_thread {
            libc::CLONE_THREAD | libc::CLONE_SIGHAND | libc::CLONE_FILES | libc::CLONE_FS
        } else {
            libc::CLONE_PARENT
        };
        if request.shares_memory {
            flags |= libc::CLONE_VM;
        }
        let tid = self.inject(libc::SYS_clone, [flags as u64, 0, 0, 0, 0, 0])?;
        let tid = Pid::from_raw(tid as i32);
        let process = if request.is_thread {
            self.process.threads.borrow_mut().push(tid);
            self.process.clone()
        } else {
            let mut breakpoints = self.process.breakpoints.clone();
            let mut files = self.process.files.clone();
            if !request.shares_memory {
                files = Rc::new((*files).clone());
                breakpoints = Rc::new((*breakpoints).clone());
            }
            Process::new(
                self.process.tracer.clone(),
                tid,
                self.process.owner.clone(),
                breakpoints,
                files,
                self.process.origin.clone(),
            )
        };
        while wait(tid) == Status::Tick {}
        let mut child = Thread::new(process, tid)?;
        child.registers = self.registers;
        child.registers.fs_base = request.tls.unwrap_or(self.registers.fs_base);
        if request.stack != 0 {
            child.registers.rsp = request.stack;
        }
        child.set_result(0);
        Ok(child)
    }

    /// Ends the thread. The thread group leader stays stopped instead, because the memory of the
    /// process is accessed through it.
    pub fn exit(&mut self) {
        if self.process.pid().is_ok_and(|leader| leader != self.tid) {
            // Ignore the error: `exit` does not return, so `inject` always fails.
            let _ = self.inject(libc::SYS_exit, [0; 6]);
            self.process
                .threads
                .borrow_mut()
                .retain(|tid| *tid != self.tid);
        }
    }

    /// Makes the thread continue in a signal handler. [`Thread::return_from_handler`] later returns
    /// `saved_mask`. Fails with `EFAULT` if the stack has no space for the frame.
    pub fn enter_handler(
        &mut self,
        handler: Handler,
        info: &SignalInfo,
        saved_mask: u64,
    ) -> Result<()> {
        // SAFETY: the structure consists of integers and raw pointers, for which all bytes are
        // valid, and `transmute` checks the size.
        let info = unsafe { std::mem::transmute::<SignalInfo, libc::siginfo_t>(*info) };
        let signal = info.si_signo;
        let flags = handler.flags | libc::SA_NODEFER as u64;
        let action = [handler.address, flags, handler.restorer, 0].map(u64::to_le_bytes);
        self.process.write(stub::SCRATCH, &action.concat())?;
        self.inject(
            libc::SYS_rt_sigaction,
            [signal as u64, stub::SCRATCH, 0, 8, 0, 0],
        )?;
        self.flush()?;
        self.send(signal)?;
        self.run_until(libc::PTRACE_CONT, Status::Signal(signal))?;
        ptrace::setsiginfo(self.tid, &info)?;
        // A single step with a signal stops before the handler's first instruction.
        if self.run(libc::PTRACE_SINGLESTEP, signal)? != Status::Signal(libc::SIGTRAP) {
            return Err(Errno::EFAULT);
        }
        let interrupted = self.registers.rsp;
        self.registers = ptrace::getregs(self.tid)?;
        self.move_signal_frame(interrupted)?;
        self.polling.handlers += 1;
        let context = self.registers.rdx;
        self.process
            .write(context + SIGNAL_MASK_OFFSET, &saved_mask.to_le_bytes())
    }

    /// Executes the requested `rt_sigreturn`, and returns the signal mask from the frame.
    pub fn return_from_handler(&mut self) -> Result<u64> {
        assert_eq!(self.registers.orig_rax, libc::SYS_rt_sigreturn as u64);
        let at = self.registers.rsp + SIGNAL_MASK_OFFSET;
        let mut mask = [0; 8];
        self.process.read_into(at, &mut mask)?;
        self.process.write(at, &[0; 8])?;
        self.finish_call()?;
        self.polling.handlers = self.polling.handlers.saturating_sub(1);
        Ok(u64::from_le_bytes(mask))
    }

    /// Makes a real system call in this thread, without changing its registers.
    pub(crate) fn inject(&mut self, number: i64, args: [u64; 6]) -> Result<u64> {
        self.inject_at(stub::SYSCALL, number, args)
    }

    /// Like `inject`, with a routine of the stub.
    pub(crate) fn inject_at(
        &mut self,
        routine: Range<u64>,
        number: i64,
        args: [u64; 6],
    ) -> Result<u64> {
        // Check that the process has not replaced these instructions, because the real kernel
        // executes every system call until the thread reaches `int3`.
        let code = routine.start;
        let expected = stub::code_of(routine);
        if self.process.read(code, expected.len())? != expected {
            return Err(Errno::EFAULT);
        }
        let mut r = self.registers;
        [r.rdi, r.rsi, r.rdx, r.r10, r.r8, r.r9] = args;
        r.rip = code;
        r.rax = number as u64;
        r.orig_rax = NO_CALL;
        ptrace::setregs(self.tid, r)?;
        self.registers.orig_rax = NO_CALL;
        self.is_modified = true;
        self.run_until(libc::PTRACE_CONT, Status::Signal(libc::SIGTRAP))?;
        result_of(ptrace::getregs(self.tid)?.rax)
    }

    pub(crate) fn flush(&mut self) -> Result<()> {
        self.process.pid()?;
        if std::mem::take(&mut self.is_modified) {
            ptrace::setregs(self.tid, self.registers)?;
        }
        Ok(())
    }

    /// Continues the thread through other stops until it reaches `wanted`.
    fn run_until(&self, request: u32, wanted: Status) -> Result<()> {
        loop {
            match self.run(request, 0)? {
                status if status == wanted => return Ok(()),
                // The process has unmapped or overwritten the stub.
                Status::Signal(libc::SIGSEGV | libc::SIGILL) => return Err(Errno::EFAULT),
                _ => {}
            }
        }
    }

    /// Continues the thread and waits for its next stop.
    pub(crate) fn run(&self, request: u32, signal: i32) -> Result<Status> {
        self.request(request, signal)?;
        loop {
            match wait(self.tid) {
                Status::Tick => {}
                Status::Gone => return Err(Errno::ESRCH),
                status => return Ok(status),
            }
        }
    }

    /// Continues the thread. `signal` is delivered if it is not 0.
    pub(crate) fn request(&self, request: u32, signal: i32) -> Result<()> {
        let resuming = [
            libc::PTRACE_CONT,
            libc::PTRACE_SYSCALL,
            libc::PTRACE_SINGLESTEP,
        ];
        assert!(resuming.contains(&request));
        // SAFETY: these three requests ignore the address, and take the data as an integer.
        let result = unsafe { libc::ptrace(request, self.tid.as_raw(), 0usize, signal as usize) };
        Errno::result(result).map(drop)
    }

    fn send(&self, signal: i32) -> Result<()> {
        let pid = self.process.pid()?.as_raw();
        let tid = self.tid.as_raw();
        // SAFETY: the call takes only integers, and the process has not been reaped.
        Errno::result(unsafe { libc::syscall(libc::SYS_tgkill, pid, tid, signal) }).map(drop)
    }
}

fn result_of(rax: u64) -> Result<u64> {
    match rax as i64 {
        error @ -4095..0 => Err(Errno::from_raw(-error as i32)),
        _ => Ok(rax),
    }
}
