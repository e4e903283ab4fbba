//! Creates the real process of a program, as `vfork` and `execve` do.
//!
//! `fork` would copy the page tables of the simulator, which holds the disks of all parallel runs,
//! and make each of its pages fault again.

use crate::layout::STACK;
use crate::spawn::path_of;
use crate::thread::reap;
use crate::{Program, Result, Tracer};
use nix::errno::Errno;
use nix::sched::{CloneFlags, clone};
use nix::sys::personality::{self, Persona};
use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit, setrlimit};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::{prctl, ptrace};
use nix::unistd::{Pid, chdir, dup2_stderr, dup2_stdin, dup2_stdout, setpgid};
use std::ffi::CString;
use std::ptr::null;

/// The stack limit, which also determines the addresses of memory mappings.
const STACK_BYTES: u64 = STACK.end - STACK.start;
/// The stack of the child until `execve`.
const LAUNCH_STACK_BYTES: usize = 64 << 10;

/// The real descriptors from which a new process maps its files. They replace the standard streams.
pub(crate) const EXECUTABLE_FD: i32 = libc::STDIN_FILENO;
pub(crate) const INTERPRETER_FD: i32 = libc::STDOUT_FILENO;
pub(crate) const CLOCK_FD: i32 = libc::STDERR_FILENO;

/// Raises the soft limits of this process that would otherwise change a run.
///
/// # Errors
///
/// Names a hard limit that is too low.
pub fn raise_limits() -> std::result::Result<(), String> {
    /// Each process has a timer, which counts as a pending signal.
    const SIGNALS: u64 = 256;
    for (resource, option, needed) in [
        (Resource::RLIMIT_AS, 'v', RLIM_INFINITY),
        (Resource::RLIMIT_DATA, 'd', RLIM_INFINITY),
        (Resource::RLIMIT_STACK, 's', STACK_BYTES),
        (Resource::RLIMIT_SIGPENDING, 'i', SIGNALS),
    ] {
        getrlimit(resource).and_then(|(soft, hard)| setrlimit(resource, soft.max(needed), hard))
.map_err(|_| format!("the hard limit `ulimit -H{option}` would affect the simulated programs; remove it"))?;
    }
    Ok(())
}

/// Returns a traced child that has executed the empty program. The caller must reap it.
pub(crate) fn launch(tracer: &Tracer, program: &Program<'_>) -> Result<Pid> {
    let path = CString::new(path_of(&tracer.empty_program)).or(Err(Errno::EINVAL))?;
    let argv = [c"simulated".as_ptr(), null()];
    let envp = [null()];
    let mut failure = None;
    let child = || {
        let executed = prepare_child(tracer, program).and_then(|()| {
            // SAFETY: both arrays end with a null pointer, and their strings are still alive.
            Errno::result(unsafe { libc::execve(path.as_ptr(), argv.as_ptr(), envp.as_ptr()) })
        });
        failure = executed.err();
        1
    };
    let mut stack = vec![0; LAUNCH_STACK_BYTES];
    let flags = CloneFlags::CLONE_VM | CloneFlags::CLONE_VFORK;
    // SAFETY: this thread is suspended while the child uses its data. The child only makes system
    // calls, so it neither allocates nor takes a lock, and needs little stack.
    let pid = unsafe { clone(Box::new(child), &mut stack, flags, Some(libc::SIGCHLD)) }?;
    if let Some(errno) = failure {
        reap(pid);
        return Err(errno);
    }
    Ok(pid)
}

fn prepare_child(tracer: &Tracer, program: &Program<'_>) -> Result<()> {
    // A separate process group keeps the terminal's signals away from the process.
    setpgid(Pid::from_raw(0), Pid::from_raw(0))?;
    chdir(c"/")?;
    dup2_stdin(&program.executable.source.file)?;
    dup2_stdout(
        &program
            .interpreter
            .unwrap_or(program.executable)
            .source
            .file,
    )?;
    dup2_stderr(&tracer.clock_file)?;
    prctl::set_pdeathsig(Signal::SIGKILL)?;
    prctl::set_no_new_privs()?;
    // Huge pages would make each small stack or heap cost megabytes.
    prctl::set_thp_disable(true)?;
    personality::set(Persona::ADDR_NO_RANDOMIZE)?;
    setrlimit(Resource::RLIMIT_CORE, 0, 0)?;
    setrlimit(Resource::RLIMIT_STACK, STACK_BYTES, STACK_BYTES)?;
    SigSet::empty().thread_set_mask()?;
    ptrace::traceme()?;
    // SAFETY: this option takes an integer and accesses no memory.
    Errno::result(unsafe { libc::prctl(libc::PR_SET_TSC, libc::PR_TSC_SIGSEGV as u64) }).map(drop)
}
