//! Creates the real process of a program, as `vfork` and `execve` do.
//!
//! `fork` would copy the page tables of the simulator, which holds the disks of all parallel runs,
//! and make each of its pages fault again.

use crate::spawn::path_of;
use crate::thread::reap;
use crate::{Program, Result, errno_of};
use nix::errno::Errno;
use nix::sched::{CloneFlags, clone};
use nix::sys::personality::{self, Persona};
use nix::sys::resource::{Resource, setrlimit};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::{prctl, ptrace};
use nix::unistd::{Pid, chdir, dup2_stderr, dup2_stdin, dup2_stdout, setpgid};
use std::collections::BTreeMap;
use std::ffi::{CString, c_char};
use std::fs::File;

/// The stack limit, which also determines the addresses of memory mappings.
const STACK_BYTES: u64 = 8 << 20;
/// The stack of the child until `execve`.
const LAUNCH_STACK_BYTES: usize = 64 << 10;

/// Returns a traced child that has executed the program. The caller must reap it.
pub(crate) fn launch(program: &Program<'_>) -> Result<Pid> {
    let path = c_string(path_of(program.file).as_bytes())?;
    let args = program.args.iter().map(|arg| c_string(arg));
    let mut args = args.collect::<Result<Vec<_>>>()?;
    if args.is_empty() {
        // Linux does this itself only since version 5.18.
        args.push(CString::default());
    }
    let by_name = BTreeMap::from_iter(program.env.iter().filter_map(|entry| {
        let equals = entry.iter().position(|byte| *byte == b'=')?;
        Some((&entry[..equals], &entry[..]))
    }));
    let env = by_name
        .into_values()
        .map(c_string)
        .collect::<Result<Vec<_>>>()?;
    let argv = pointers(&args);
    let envp = pointers(&env);
    let null = File::options()
        .read(true)
        .write(true)
        .open("/dev/null")
        .map_err(errno_of)?;
    let mut failure = None;
    let child = || {
        let executed = prepare_child(&null).and_then(|()| {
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

fn c_string(bytes: &[u8]) -> Result<CString> {
    CString::new(bytes).or(Err(Errno::EINVAL))
}

fn pointers(strings: &[CString]) -> Vec<*const c_char> {
    let pointers = strings.iter().map(|string| string.as_ptr());
    pointers.chain([std::ptr::null()]).collect()
}

fn prepare_child(null: &File) -> Result<()> {
    // A separate process group keeps the terminal's signals away from the process.
    setpgid(Pid::from_raw(0), Pid::from_raw(0))?;
    chdir(c"/")?;
    dup2_stdin(null)?;
    dup2_stdout(null)?;
    dup2_stderr(null)?;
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
