//! Gives signal frames one size. The real kernel sizes them for the registers of the real
//! processor, which would change the addresses of a handler's variables.

use crate::{Result, Thread};
use libc::ucontext_t;
use nix::errno::Errno;
use std::mem::offset_of;

/// The value of `AT_MINSIGSTKSZ`: a frame with its alignment.
pub(crate) const SIGNAL_STACK_BYTES_MIN: u64 = VECTOR_BYTES + HEAD_BYTES + 88;
/// The return address, the kernel's `ucontext` and the `siginfo_t`.
const HEAD_BYTES: u64 = 440;
/// The space for the floating-point and vector registers. It suffices for all but the tiles of AMX,
/// which a process cannot enable.
const VECTOR_BYTES: u64 = 2_880;
const RED_ZONE_BYTES: u64 = 128;
const VECTORS_POINTER: usize = offset_of!(ucontext_t, uc_mcontext.fpregs);

impl Thread {
    /// Moves the frame of the handler that the thread is about to start. `interrupted` is the
    /// previous stack pointer. Fails with `EFAULT` if the stack has no space.
    pub(crate) fn move_signal_frame(&mut self, interrupted: u64) -> Result<()> {
        let r = &mut self.registers;
        let mut frame = self.process.read(r.rsp, HEAD_BYTES as usize)?;
        let context = frame[8..].as_chunks_mut::<8>().0;
        let field = |offset: usize| u64::from_le_bytes(context[offset / 8]);
        let base = field(offset_of!(ucontext_t, uc_stack.ss_sp));
        let alternate = base..base.saturating_add(field(offset_of!(ucontext_t, uc_stack.ss_size)));
        let old_vectors = field(VECTORS_POINTER);
        let is_on_alternate = alternate.contains(&r.rsp);
        let mut top = interrupted.wrapping_sub(RED_ZONE_BYTES);
        if is_on_alternate && !(old_vectors..alternate.end).contains(&top) {
            top = alternate.end;
        }
        let vectors = top.wrapping_sub(VECTOR_BYTES) & !63;
        if vectors >= old_vectors {
            return Ok(());
        }
        let start = ((vectors - HEAD_BYTES) & !15) - 8;
        if is_on_alternate && start < alternate.start {
            return Err(Errno::EFAULT);
        }
        context[VECTORS_POINTER / 8] = vectors.to_le_bytes();
        frame.resize((vectors - start) as usize, 0);
        frame.extend(
            self.process
                .read(old_vectors, (top - old_vectors) as usize)?,
        );
        frame.resize((top - start) as usize, 0);
        self.process.write(start, &frame)?;
        let distance = r.rsp - start;
        for pointer in [&mut r.rsp, &mut r.rsi, &mut r.rdx] {
            *pointer -= distance;
        }
        self.is_modified = true;
        Ok(())
    }
}
