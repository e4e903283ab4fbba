//! What the machines report to the conductor, the main task of a run.

use super::{ProcessName, Status};

/// Identifies a *job*: a command that the conductor has started, and its descendants. The conductor
/// chooses the numbers, and the kernel only compares them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JobId {
    /// The machine's own command. A container ends with its first process.
    Main,
    /// A job that is killed when the container ends, like that of `docker exec`.
    Attached(u64),
    /// A job that can run until the machine stops.
    Detached(u64),
}

/// Something that the conductor has to handle before another thread runs.
pub enum Event {
    /// Complete lines on standard output or standard error, from one write.
    Output { job: JobId, lines: Vec<String> },
    /// Complete lines on the device for assertions.
    Assertions(Vec<String>),
    /// A process has ended. Stopping a machine reports nothing.
    Exited {
        process: ProcessName,
        status: Status,
        job: JobId,
        /// Whether this is the first process of its job.
        is_main: bool,
        /// Whether its job has no process left.
        is_last: bool,
    },
    /// [`Kernel::replay`](super::Kernel::replay) has reached its end.
    Replayed,
    /// A process has exited or aborted from its handler for an invalid memory access.
    FatalAccess(ProcessName),
    /// A container has been sent its stop signal, so its grace period begins.
    StopRequested,
    /// A fault policy asks for the machine to be killed after this many nanoseconds.
    CrashPoint(u64),
    /// A fault policy has begun a fault that the conductor completes.
    FaultBegun,
    /// A process has done something that cannot be simulated. `what` continues a sentence that begins
    /// with the process.
    Unsupported { process: ProcessName, what: String },
    /// A thread has run for too long without a system call.
    Computing {
        process: ProcessName,
        location: String,
    },
    /// The run has exceeded its limit on real memory. The text says what uses the memory.
    OutOfMemory(String),
}
