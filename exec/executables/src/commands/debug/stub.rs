//! Serves gdb's remote protocol for a session.

use super::agent::{Cause, Points, Request};
use super::moment::{Mark, Moment};
use super::session::{Aborted, DIVERGED, FREE_DEBUG_REGISTERS, Session};
use gamekeeper_linux::kernel::ThreadView;
use gamekeeper_reports::timeline::seconds;
use gamekeeper_tracee::{WATCHPOINTS_MAX, Watchpoint};
use gdbstub::common::{Pid, Signal, Tid};
use gdbstub::conn::{Connection, ConnectionExt};
use gdbstub::stub::run_blocking::{BlockingEventLoop, Event, WaitForStopReasonError};
use gdbstub::stub::{GdbStub, MultiThreadStopReason};
use gdbstub::target::ext::base::{BaseOps, multithread::*, reverse_exec::*};
use gdbstub::target::ext::{
    auxv::*, breakpoints::*, exec_file::*, host_io::*, monitor_cmd::*, thread_extra_info::*,
};
use gdbstub::target::{Target, TargetError, TargetResult};
use gdbstub_arch::x86::{X86_64_SSE, reg::X86_64CoreRegs};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::os::unix::net::UnixStream;

const PACKET_BYTES: usize = 16 << 10;
/// The number of bytes that identify the code at a breakpoint.
const CODE_BYTES: u64 = 8;
const USER_ADDRESSES_END: u64 = 0x7fff_ffff_f000;

type StopReason = MultiThreadStopReason<u64>;
type Fallible<T = ()> = Result<T, &'static str>;

/// Serves gdb until it disconnects.
///
/// # Errors
///
/// If gdb violates the protocol, or a replay diverges.
pub fn serve(session: &mut Session, socket: &UnixStream) -> Result<(), String> {
    let connection = Buffered {
        reader: BufReader::new(socket),
        writer: BufWriter::new(socket),
    };
    let mut stub = Stub {
        session,
        points: Points::default(),
        known_code: BTreeMap::new(),
        movement: Movement::Continue,
        is_scheduler_locked: false,
        continued_thread: None,
        has_pending_interrupt: false,
        unsearched_until: None,
        files: BTreeMap::new(),
    };
    let server = GdbStub::builder(connection).packet_buffer_size(PACKET_BYTES);
    let server = server.build().map_err(|error| error.to_string())?;
    match server.run_blocking::<Stub>(&mut stub) {
        Err(error) if !error.is_connection_error() => Err(format!("cannot serve gdb: {error}")),
        _ => Ok(()),
    }
}

/// A socket with buffers, because `gdbstub` transfers whole executables one byte at a time.
struct Buffered<'a> {
    reader: BufReader<&'a UnixStream>,
    writer: BufWriter<&'a UnixStream>,
}

impl Connection for Buffered<'_> {
    type Error = io::Error;

    fn write(&mut self, byte: u8) -> io::Result<()> {
        self.writer.write_all(&[byte])
    }

    fn flush(&mut self) -> io::Result<()> {
        self.writer.flush()
    }
}

impl ConnectionExt for Buffered<'_> {
    fn read(&mut self) -> io::Result<u8> {
        self.flush()?;
        let mut byte = [0];
        self.reader.read_exact(&mut byte).map(|()| byte[0])
    }

    fn peek(&mut self) -> io::Result<Option<u8>> {
        self.flush()?;
        self.reader.get_ref().set_nonblocking(true)?;
        let first = self.reader.fill_buf().map(|bytes| bytes.first().copied());
        self.reader.get_ref().set_nonblocking(false)?;
        match first {
            Ok(None) => Err(io::ErrorKind::UnexpectedEof.into()),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
            other => other,
        }
    }
}

#[derive(Clone, Copy)]
enum Movement {
    Continue,
    Step(i32),
    ReverseContinue,
    ReverseStep(i32),
}

struct Stub<'a, 'replays> {
    session: &'a mut Session<'replays>,
    points: Points,
    /// The code at every address that has had a breakpoint, for times at which it is not mapped.
    known_code: BTreeMap<u64, Vec<u8>>,
    movement: Movement,
    is_scheduler_locked: bool,
    continued_thread: Option<i32>,
    /// Whether Ctrl-C has crossed a stop, such as one at a breakpoint whose condition is false.
    has_pending_interrupt: bool,
    /// gdb steps off a breakpoint before it continues backwards, and that step can skip the turns of
    /// other threads. This is the moment before such a step.
    unsearched_until: Option<Moment>,
    /// The contents of the open files, by descriptor.
    files: BTreeMap<u32, Vec<u8>>,
}

impl Stub<'_, '_> {
    fn thread(&self, tid: Tid) -> Option<&ThreadView> {
        self.session
            .halt
            .threads
            .iter()
            .find(|it| tid_of(it) == tid)
    }

    fn perform(&mut self, interrupt: &mut dyn FnMut() -> bool) -> Result<Cause, Aborted> {
        let session = &mut *self.session;
        let points = self.points.clone();
        let now = session.halt.moment.clone();
        let unsearched_until = self.unsearched_until.take();
        match self.movement {
            Movement::Continue => {
                let request = Request {
                    points,
                    only_thread: self.continued_thread.filter(|_| self.is_scheduler_locked),
                    ..Request::default()
                };
                session.resume(request, interrupt)
            }
            Movement::Step(thread) => {
                let request = Request {
                    points,
                    stepped_thread: Some(thread),
                    only_thread: self.is_scheduler_locked.then_some(thread),
                    ..Request::default()
                };
                session.resume(request, interrupt)
            }
            Movement::ReverseContinue => {
                session.reverse_continue(points, unsearched_until.unwrap_or(now), interrupt)
            }
            Movement::ReverseStep(thread) => {
                let address = session.halt.threads[0].registers.integers.rip;
                let cause = session.reverse_step(thread, &points, interrupt)?;
                if self.known_code.contains_key(&address) && session.halt.moment.turn < now.turn {
                    self.unsearched_until = Some(now);
                }
                Ok(cause)
            }
        }
    }

    fn stop_reason(&self, cause: Cause) -> StopReason {
        let tid = tid_of(&self.session.halt.threads[0]);
        let signal = |signal| StopReason::SignalWithThread { tid, signal };
        let boundary = |pos| StopReason::ReplayLog {
            tid: Some(tid),
            pos,
        };
        match cause {
            Cause::Hit(Mark::Instruction(_)) => StopReason::SwBreak(tid),
            Cause::Hit(Mark::Access(watchpoint)) => StopReason::Watch {
                tid,
                kind: if watchpoint.includes_reads {
                    WatchKind::ReadWrite
                } else {
                    WatchKind::Write
                },
                addr: watchpoint.address,
            },
            Cause::Hit(Mark::Step) | Cause::Arrival | Cause::TooManySteps => {
                signal(Signal::SIGTRAP)
            }
            Cause::Interrupt => signal(Signal::SIGINT),
            Cause::Start => boundary(ReplayLogPosition::Begin),
            Cause::End => boundary(ReplayLogPosition::End),
        }
    }
}

fn tid_of(thread: &ThreadView) -> Tid {
    Tid::new(thread.id as usize).expect("thread ids are positive")
}

/// Copies at most `len` bytes from `offset` on, and returns their number.
fn copy_part(from: &[u8], offset: u64, len: usize, to: &mut [u8]) -> usize {
    let rest = from.get(offset as usize..).unwrap_or_default();
    let len = len.min(rest.len()).min(to.len());
    to[..len].copy_from_slice(&rest[..len]);
    len
}

/// Splits a range into aligned watchpoints. Returns `None` if the processor cannot watch it.
/// The processor cannot watch only reads, but gdb then ignores the hits that change the value.
fn split(mut address: u64, len: u64, kind: WatchKind) -> Option<Vec<Watchpoint>> {
    let end = address.checked_add(len)?;
    if end > USER_ADDRESSES_END || len > 8 * WATCHPOINTS_MAX as u64 {
        return None;
    }
    let mut parts = Vec::new();
    while address < end {
        let len = 1 << address.trailing_zeros().min((end - address).ilog2()).min(3);
        parts.push(Watchpoint {
            address,
            len,
            includes_reads: kind != WatchKind::Write,
        });
        address += len;
    }
    Some(parts)
}

/// Declares the extensions of the protocol that the stub implements.
macro_rules! supports {
    ($($method:ident: $operations:ty,)*) => {
        $(fn $method(&mut self) -> Option<$operations> {
            Some(self)
        })*
    };
}

impl<'a> BlockingEventLoop for Stub<'a, '_> {
    type Target = Self;
    type Connection = Buffered<'a>;
    type StopReason = StopReason;

    fn wait_for_stop_reason(
        stub: &mut Self,
        connection: &mut Buffered<'a>,
    ) -> Result<Event<StopReason>, WaitForStopReasonError<&'static str, io::Error>> {
        // While the process runs, gdb can only interrupt it or disconnect.
        let mut has_input = || !matches!(connection.peek(), Ok(None));
        let moved = if std::mem::take(&mut stub.has_pending_interrupt) {
            Err(Aborted::Interrupted)
        } else {
            stub.perform(&mut has_input)
        };
        let cause = match moved {
            Ok(cause) => cause,
            Err(Aborted::Interrupted) => Cause::Interrupt,
            Err(Aborted::Diverged) => return Err(WaitForStopReasonError::Target(DIVERGED)),
        };
        while cause == Cause::Interrupt && matches!(connection.peek(), Ok(Some(_))) {
            connection.reader.consume(1);
        }
        Ok(Event::TargetStopped(stub.stop_reason(cause)))
    }

    fn on_interrupt(stub: &mut Self) -> Fallible<Option<StopReason>> {
        stub.has_pending_interrupt = true;
        Ok(None)
    }
}

impl Target for Stub<'_, '_> {
    type Arch = X86_64_SSE;
    type Error = &'static str;

    fn base_ops(&mut self) -> BaseOps<'_, X86_64_SSE, Self::Error> {
        BaseOps::MultiThread(self)
    }

    supports! {
        support_auxv: AuxvOps<'_, Self>,
        support_breakpoints: BreakpointsOps<'_, Self>,
        support_exec_file: ExecFileOps<'_, Self>,
        support_host_io: HostIoOps<'_, Self>,
        support_monitor_cmd: MonitorCmdOps<'_, Self>,
    }
}

impl MultiThreadBase for Stub<'_, '_> {
    supports! {
        support_resume: MultiThreadResumeOps<'_, Self>,
        support_thread_extra_info: ThreadExtraInfoOps<'_, Self>,
    }

    fn read_registers(&mut self, to: &mut X86_64CoreRegs, tid: Tid) -> TargetResult<(), Self> {
        let registers = self.thread(tid).ok_or(TargetError::NonFatal)?.registers;
        let r = registers.integers;
        to.regs = [
            r.rax, r.rbx, r.rcx, r.rdx, r.rsi, r.rdi, r.rbp, r.rsp, r.r8, r.r9, r.r10, r.r11,
            r.r12, r.r13, r.r14, r.r15,
        ];
        to.rip = r.rip;
        to.eflags = r.eflags as u32;
        to.segments.cs = r.cs as u32;
        to.segments.ss = r.ss as u32;
        let floats = registers.floats;
        let stack: [[u8; 16]; 8] = bytemuck::cast(floats.st_space);
        to.st = stack.map(|padded| std::array::from_fn(|index| padded[index]));
        to.fpu.fctrl = floats.cwd.into();
        to.fpu.fstat = floats.swd.into();
        to.xmm = bytemuck::cast(floats.xmm_space);
        to.mxcsr = floats.mxcsr;
        Ok(())
    }

    fn read_addrs(&mut self, address: u64, to: &mut [u8], _: Tid) -> TargetResult<usize, Self> {
        let bytes = self.session.read(address, to.len() as u64);
        let bytes = bytes.ok_or(TargetError::Errno(libc::EFAULT as u8))?;
        Ok(copy_part(&bytes, 0, bytes.len(), to))
    }

    fn write_registers(&mut self, _: &X86_64CoreRegs, _: Tid) -> TargetResult<(), Self> {
        Err(TargetError::Errno(libc::EPERM as u8))
    }

    fn write_addrs(&mut self, _: u64, _: &[u8], _: Tid) -> TargetResult<(), Self> {
        Err(TargetError::Errno(libc::EPERM as u8))
    }

    fn list_active_threads(&mut self, add: &mut dyn FnMut(Tid)) -> Fallible {
        self.session.halt.threads.iter().map(tid_of).for_each(add);
        Ok(())
    }
}

impl ThreadExtraInfo for Stub<'_, '_> {
    fn thread_extra_info(&self, tid: Tid, to: &mut [u8]) -> Fallible<usize> {
        let text = self.thread(tid).map_or("", |it| &it.description);
        Ok(copy_part(text.as_bytes(), 0, text.len(), to))
    }
}

/// These methods only record the movement, which `wait_for_stop_reason` performs. Signals are
/// ignored, because they would change the run.
impl MultiThreadResume for Stub<'_, '_> {
    supports! {
        support_reverse_cont: ReverseContOps<'_, Tid, Self>,
        support_reverse_step: ReverseStepOps<'_, Tid, Self>,
        support_scheduler_locking: MultiThreadSchedulerLockingOps<'_, Self>,
        support_single_step: MultiThreadSingleStepOps<'_, Self>,
    }

    fn resume(&mut self) -> Fallible {
        Ok(())
    }

    fn clear_resume_actions(&mut self) -> Fallible {
        self.movement = Movement::Continue;
        self.is_scheduler_locked = false;
        Ok(())
    }

    fn set_resume_action_continue(&mut self, tid: Tid, _: Option<Signal>) -> Fallible {
        self.continued_thread = Some(tid.get() as i32);
        Ok(())
    }
}

impl MultiThreadSchedulerLocking for Stub<'_, '_> {
    /// The other threads still run, because the seed decides the schedule, but they do not halt.
    fn set_resume_action_scheduler_lock(&mut self) -> Fallible {
        self.is_scheduler_locked = true;
        Ok(())
    }
}

impl MultiThreadSingleStep for Stub<'_, '_> {
    fn set_resume_action_step(&mut self, tid: Tid, _: Option<Signal>) -> Fallible {
        self.movement = Movement::Step(tid.get() as i32);
        Ok(())
    }
}

impl ReverseStep<Tid> for Stub<'_, '_> {
    fn reverse_step(&mut self, tid: Tid) -> Fallible {
        self.movement = Movement::ReverseStep(tid.get() as i32);
        Ok(())
    }
}

impl ReverseCont<Tid> for Stub<'_, '_> {
    fn reverse_cont(&mut self) -> Fallible {
        self.movement = Movement::ReverseContinue;
        Ok(())
    }
}

impl Breakpoints for Stub<'_, '_> {
    supports! {
        support_hw_watchpoint: HwWatchpointOps<'_, Self>,
        support_sw_breakpoint: SwBreakpointOps<'_, Self>,
    }
}

impl SwBreakpoint for Stub<'_, '_> {
    fn add_sw_breakpoint(&mut self, address: u64, _: usize) -> TargetResult<bool, Self> {
        // The program would read such a breakpoint as data.
        if !self.known_code.contains_key(&address) && self.session.is_data(address) {
            return Ok(false);
        }
        if let Some(code) = self.session.read(address, CODE_BYTES) {
            self.known_code.insert(address, code);
        }
        let Some(code) = self.known_code.get(&address) else {
            return Ok(false);
        };
        self.points.breakpoints.insert(address, code.clone());
        Ok(true)
    }

    fn remove_sw_breakpoint(&mut self, address: u64, _: usize) -> TargetResult<bool, Self> {
        Ok(self.points.breakpoints.remove(&address).is_some())
    }
}

impl HwWatchpoint for Stub<'_, '_> {
    fn add_hw_watchpoint(
        &mut self,
        address: u64,
        len: u64,
        kind: WatchKind,
    ) -> TargetResult<bool, Self> {
        let Some(parts) = split(address, len, kind) else {
            return Ok(false);
        };
        let all = &mut self.points.watchpoints;
        let fits = BTreeSet::from_iter(all.iter().chain(&parts)).len() <= FREE_DEBUG_REGISTERS;
        if fits {
            all.extend(parts);
        }
        Ok(fits)
    }

    fn remove_hw_watchpoint(
        &mut self,
        address: u64,
        len: u64,
        kind: WatchKind,
    ) -> TargetResult<bool, Self> {
        let all = &mut self.points.watchpoints;
        for part in split(address, len, kind).unwrap_or_default() {
            if let Some(index) = all.iter().position(|it| *it == part) {
                all.remove(index);
            }
        }
        Ok(true)
    }
}

impl Auxv for Stub<'_, '_> {
    fn get_auxv(&self, offset: u64, len: usize, to: &mut [u8]) -> TargetResult<usize, Self> {
        let vector = &self.session.process().auxiliary_vector;
        Ok(copy_part(vector, offset, len, to))
    }
}

impl ExecFile for Stub<'_, '_> {
    fn get_exec_file(
        &self,
        _: Option<Pid>,
        offset: u64,
        len: usize,
        to: &mut [u8],
    ) -> TargetResult<usize, Self> {
        let path = &self.session.process().executable;
        Ok(copy_part(path, offset, len, to))
    }
}

impl MonitorCmd for Stub<'_, '_> {
    fn handle_monitor_cmd(&mut self, command: &[u8], mut out: ConsoleOutput<'_>) -> Fallible {
        if command == b"time" {
            outputln!(out, "{} s", seconds(self.session.halt.now_ns));
        } else {
            outputln!(
                out,
                "The only command is `monitor time`, which prints the virtual time."
            );
        }
        Ok(())
    }
}

impl HostIo for Stub<'_, '_> {
    supports! {
        support_close: HostIoCloseOps<'_, Self>,
        support_open: HostIoOpenOps<'_, Self>,
        support_pread: HostIoPreadOps<'_, Self>,
    }
}

impl HostIoOpen for Stub<'_, '_> {
    fn open(
        &mut self,
        path: &[u8],
        flags: HostIoOpenFlags,
        _: HostIoOpenMode,
    ) -> HostIoResult<u32, Self> {
        if flags.bits() != HostIoOpenFlags::O_RDONLY.bits() {
            return Err(HostIoError::Errno(HostIoErrno::EROFS));
        }
        let contents = self.session.read_file(path.to_vec());
        let contents = contents.ok_or(HostIoError::Errno(HostIoErrno::ENOENT))?;
        let fd = self.files.last_key_value().map_or(1, |(last, _)| last + 1);
        self.files.insert(fd, contents);
        Ok(fd)
    }
}

impl HostIoPread for Stub<'_, '_> {
    fn pread(
        &mut self,
        fd: u32,
        len: usize,
        offset: u64,
        to: &mut [u8],
    ) -> HostIoResult<usize, Self> {
        let contents = self
            .files
            .get(&fd)
            .ok_or(HostIoError::Errno(HostIoErrno::EBADF))?;
        Ok(copy_part(contents, offset, len, to))
    }
}

impl HostIoClose for Stub<'_, '_> {
    fn close(&mut self, fd: u32) -> HostIoResult<(), Self> {
        self.files
            .remove(&fd)
            .map(drop)
            .ok_or(HostIoError::Errno(HostIoErrno::EBADF))
    }
}
