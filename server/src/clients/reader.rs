//! Reads a client's frames into memory that is charged to the pool first.
//!
//! Every connection has a small buffer, which grows only while the pool has ample room. Complete
//! frames are copied out of it, so they retain nothing else. A frame that does not fit *reserves*
//! a buffer of its own length, and what decoding may add. It does so only once the small buffer is
//! full, so a bare header reserves nothing. Under pressure, the driver grants the reservations in the
//! order of their arrival.

use super::arrivals::Arrivals;
use super::policy::{self, FrameSize, Room, Thresholds};
use super::read_control::{ReadAction, ReadPermit};
use super::spill::{Spill, SpillStop};
use crate::wire::ReadEnd;
use crate::wire::{ClientFraming, FrameError, peek_op};
use bytes::Bytes;
use gamekeeper_core::base::memory::{Account, Charge, Use};
use std::mem::replace;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt};

/// Complete frames, with their headers.
pub(crate) struct Frames {
    pub(crate) bytes: Bytes,
    /// The charge of a single long frame.
    pub(crate) reservation: Option<Charge>,
}

pub(crate) enum Received {
    Frames(Frames),
    /// The next frame waits until the driver grants its reservation.
    NeedsMemory(FrameSize),
    /// The bytes were only spilled. The task must yield before it reads more.
    Spilled,
}

pub(crate) struct ClientReader<R> {
    read: Arrivals<R>,
    permit: ReadPermit,
    framing: ClientFraming,
    account: Account,
    /// The beginning of the next frame. A read never exceeds the capacity.
    buffer: Vec<u8>,
    /// The charge of `buffer`, unless it is reserved for one frame.
    read_ahead: Charge,
    reservation: Option<Charge>,
    /// The bytes between the buffer and the socket.
    spill: Spill,
    limits: Arc<Thresholds>,
    /// Length of the next frame as far as it is known. An error is held back until the frames before
    /// it have been returned.
    next: Result<usize, FrameError>,
    is_first_frame: bool,
}

impl<R: AsyncRead + Unpin> ClientReader<R> {
    pub(crate) fn new(
        read: R,
        permit: ReadPermit,
        account: Account,
        limits: Arc<Thresholds>,
    ) -> ClientReader<R> {
        ClientReader {
            read: Arrivals::new(read),
            permit,
            framing: ClientFraming {
                bytes_max: limits.frame_bytes_max,
            },
            buffer: Vec::with_capacity(limits.buffer_bytes_min),
            read_ahead: account.charge(Use::ReadAhead),
            reservation: None,
            spill: Spill::new(account.clone(), limits.clone()),
            account,
            limits,
            next: Ok(0),
            is_first_frame: true,
        }
    }

    pub(crate) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Received, ReadEnd>> {
        loop {
            let frame_bytes = self.next?;
            match ready!(self.permit.poll_action(cx, self.ahead_bytes_max())) {
                ReadAction::Read if self.is_full() => {
                    // The connect request has no opcode.
                    let start: &[u8] = if self.is_first_frame {
                        &[]
                    } else {
                        &self.buffer
                    };
                    let size = FrameSize::new(peek_op(start), frame_bytes, &self.limits);
                    self.permit.record_size(size);
                    if !self.try_reserve(size) {
                        self.read.skip_waiting();
                        self.permit.await_grant();
                        return Poll::Ready(Ok(Received::NeedsMemory(size)));
                    }
                }
                ReadAction::Read => {
                    ready!(self.poll_fill(cx))?;
                    if let Some(frames) = self.take_frames() {
                        return Poll::Ready(Ok(Received::Frames(frames)));
                    }
                }
                ReadAction::Reserve(charge) => self.reserve(charge, frame_bytes),
                ReadAction::Spill(limit) => {
                    match ready!(self.spill.poll_fill(cx, &mut self.read, limit)) {
                        SpillStop::PoolFull => {
                            self.read.skip_waiting();
                            self.permit.stop_spilling();
                        }
                        SpillStop::TurnEnded => return Poll::Ready(Ok(Received::Spilled)),
                    }
                }
                ReadAction::Shrink if self.reservation.is_some() => {}
                ReadAction::Shrink | ReadAction::Lapse => self.shrink(),
                ReadAction::End => return Poll::Ready(Err(ReadEnd::ClosedLocally)),
            }
        }
    }

    /// See [`Arrivals::take_arrival`].
    pub(crate) fn take_arrival(&mut self) -> bool {
        self.read.take_arrival()
    }

    fn is_next_short(&self) -> bool {
        self.next
            .is_ok_and(|bytes| bytes <= self.limits.buffer_bytes_max)
    }

    fn is_full(&self) -> bool {
        self.buffer.len() == self.buffer.capacity()
    }

    /// The pool's limit on the bytes that the driver has not handled.
    fn ahead_bytes_max(&self) -> usize {
        policy::read_ahead_limit(
            self.reservation.is_some(),
            self.account.has_ample_room(Use::ReadAhead),
            &self.limits,
        )
    }

    fn has_room_to_grow(&self) -> bool {
        policy::may_grow(
            self.account.has_ample_room(Use::ReadAhead),
            self.account.pool().usage()[Use::ReadAhead],
            &self.limits,
        )
    }

    fn try_reserve(&mut self, size: FrameSize) -> bool {
        let has_room = !self.account.pool().is_under_pressure()
            && size.fits(Room::of(&self.account, Use::Requests));
        if has_room {
            let mut charge = self.account.charge(Use::Requests);
            charge.set(size.reserved_bytes);
            self.reserve(charge, size.bytes);
        }
        has_room
    }

    fn reserve(&mut self, charge: Charge, frame_bytes: usize) {
        self.reservation = Some(charge);
        self.read_ahead.set(0);
        self.reallocate(frame_bytes);
    }

    /// Gives up the reservation, if any, for an ordinary buffer of this size.
    fn resize(&mut self, bytes: usize) {
        self.reservation = None;
        // Short frames are also charged for the copy that is on its way to the driver.
        let copies = if self.is_next_short() { 2 } else { 1 };
        self.read_ahead
            .set(copies * (bytes - self.limits.buffer_bytes_min));
        self.reallocate(bytes);
    }

    fn reallocate(&mut self, bytes: usize) {
        let content = replace(&mut self.buffer, Vec::with_capacity(bytes));
        self.buffer.extend_from_slice(&content);
    }

    /// Frees the unused part of the buffer. A little space remains, so that the frame asks for memory
    /// again only if its client sends more.
    fn shrink(&mut self) {
        let bytes = (self.buffer.len() + 1).next_multiple_of(self.limits.buffer_bytes_min);
        let may_lapse = policy::may_lapse(
            bytes,
            self.account.pool().usage()[Use::ReadAhead],
            &self.limits,
        );
        if (self.reservation.is_none() || may_lapse) && bytes < self.buffer.capacity() {
            self.resize(bytes);
        }
    }

    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), ReadEnd>> {
        let count = match self.spill.read(&mut self.buffer) {
            Some(spilled) => spilled,
            None => ready!(pin!(self.read.read_buf(&mut self.buffer)).poll(cx)),
        }?;
        Poll::Ready(if count == 0 {
            Err(ReadEnd::Eof)
        } else {
            Ok(())
        })
    }

    /// Removes the complete frames from the buffer, and sizes it for the next read.
    fn take_frames(&mut self) -> Option<Frames> {
        let found = self.framing.find_frames(&self.buffer);
        self.next = found.next;
        self.is_first_frame &= found.whole == 0;
        self.permit
            .read(found.whole, self.buffer.len() - found.whole);
        if self.reservation.is_some() {
            return self.is_full().then(|| Frames {
                bytes: replace(
                    &mut self.buffer,
                    Vec::with_capacity(self.limits.buffer_bytes_min),
                )
                .into(),
                reservation: self.reservation.take(),
            });
        }
        // A busy connection needs fewer system calls with a larger buffer.
        let grows = self.is_full()
            && self.buffer.capacity() < self.limits.buffer_bytes_max
            && self.is_next_short()
            && self.has_room_to_grow();
        let bytes = Bytes::copy_from_slice(&self.buffer[..found.whole]);
        self.buffer.drain(..found.whole);
        if grows {
            self.resize(self.limits.buffer_bytes_max.min(2 * self.buffer.capacity()));
        }
        (found.whole > 0).then_some(Frames {
            bytes,
            reservation: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::policy::SpillLimit;
    use crate::clients::read_control::{ReadControl, permit};
    use crate::wire::put_client_frame;
    use gamekeeper_core::base::ConnId;
    use gamekeeper_core::base::memory::MemoryPool;
    use gamekeeper_core::proto::OpCode;
    use std::task::Waker;
    use tokio::io::{AsyncWriteExt, DuplexStream, duplex};

    struct Connection {
        client: DuplexStream,
        control: ReadControl,
        reader: ClientReader<DuplexStream>,
    }

    impl Connection {
        fn new(pool: &MemoryPool) -> Connection {
            let (client, socket) = duplex(1 << 20);
            let (control, permit) = permit(usize::MAX);
            let account = pool.account(ConnId(1), [10, 0, 0, 2].into());
            Connection {
                client,
                control,
                reader: ClientReader::new(socket, permit, account, Thresholds::of(pool).into()),
            }
        }

        async fn send(&mut self, bytes: &[u8]) -> Poll<Received> {
            self.client.write_all(bytes).await.unwrap();
            self.reader
                .poll_next(&mut Context::from_waker(Waker::noop()))
                .map(Result::unwrap)
        }
    }

    fn frame(bytes: usize) -> Vec<u8> {
        let mut frame = Vec::new();
        put_client_frame(
            &mut frame,
            &Vec::from_iter((0..251).cycle().take(bytes - 4)),
        );
        frame
    }

    #[tokio::test]
    async fn a_long_frame_is_reserved_after_its_first_bytes_and_survives_a_lapse() {
        let pool = MemoryPool::new(32 << 20);
        let mut connection = Connection::new(&pool);
        let frame = frame(512 << 10);
        assert!(connection.send(&frame[..100]).await.is_pending());
        assert_eq!(pool.usage().total(), 0);
        assert!(connection.send(&frame[100..5000]).await.is_pending());
        assert_eq!(pool.usage()[Use::Requests], frame.len());
        connection.control.lapse();
        assert!(connection.send(&[]).await.is_pending());
        assert_eq!(pool.usage()[Use::Requests], 0);

        let mut others = pool.charge(Use::Responses);
        others.set(pool.size());
        let waits = connection.send(&frame[5000..]).await;
        assert!(matches!(waits, Poll::Ready(Received::NeedsMemory(it)) if it.bytes == frame.len()));
        assert!(connection.send(&[]).await.is_pending());
        connection.control.grant(pool.charge(Use::Requests));
        let received = connection.send(&[]).await;
        assert!(matches!(&received, Poll::Ready(Received::Frames(it)) if it.bytes == frame));
        drop((received, others));
        assert_eq!(pool.usage().total(), 0);
    }

    /// Sends bytes, lets the reader take all that it may, and returns true if it reports an arrival.
    async fn arrives(connection: &mut Connection, bytes: &[u8]) -> bool {
        let _ = connection.send(bytes).await;
        for _ in 0..4 {
            let _ = connection.send(&[]).await;
        }
        connection.reader.take_arrival()
    }

    #[tokio::test]
    async fn bytes_arrive_once_and_not_after_they_have_waited_for_memory() {
        let pool = MemoryPool::new(512 << 10);
        let mut others = pool.charge(Use::Responses);
        others.set(pool.size());
        let connection = &mut Connection::new(&pool);
        let request = frame(1000);
        assert!(arrives(connection, &request[..1]).await);
        assert!(!arrives(connection, &[]).await);
        assert!(arrives(connection, &request[1..]).await);
        assert!(connection.control.is_stopped());

        connection
            .control
            .set_spill_limit(Some(SpillLimit::Pool), true);
        assert!(arrives(connection, &request.repeat(10)).await);
        connection.control.handled(request.len());
        assert!(connection.send(&[]).await.is_ready());
        assert!(!arrives(connection, &[]).await, "the frames were spilled");

        assert!(arrives(connection, &request.repeat(10)).await);
        assert!(connection.control.is_stopped());
        drop(others);
        connection
            .control
            .set_spill_limit(Some(SpillLimit::Pool), true);
        for _ in 0..2 {
            assert!(!arrives(connection, &[]).await);
        }
        assert!(arrives(connection, &request).await);
    }

    #[tokio::test]
    async fn a_frame_reserves_what_its_opcode_may_need_once_other_buffers_have_grown() {
        let pool = MemoryPool::new(32 << 20);
        let mut others = pool.charge(Use::ReadAhead);
        others.set(1 << 20);
        for (op, frame_kib, reserved_kib) in [
            (OpCode::SetData, 16, 16),
            (OpCode::SetWatches, 16, 160),
            (OpCode::Create, 16, 160),
            (OpCode::Create, 1000, 1248),
            (OpCode::Multi, 500, 5000),
            (OpCode::Multi, 1000, 8192),
        ] {
            let connect = frame(48);
            let mut frame = frame(frame_kib << 10);
            frame[8..12].copy_from_slice(&op.to_wire().to_be_bytes());
            let mut connection = Connection::new(&pool);
            assert!(connection.send(&connect).await.is_ready());
            let _received = connection.send(&frame[..5000]).await;
            assert_eq!(pool.usage()[Use::Requests] >> 10, reserved_kib, "{op:?}");
        }
    }

    #[tokio::test]
    async fn a_grown_buffer_is_charged_until_it_is_shrunk() {
        let pool = MemoryPool::new(32 << 20);
        let mut connection = Connection::new(&pool);
        assert!(connection.send(&frame(40_000)).await.is_ready());
        assert!(pool.usage().total() >= 40_000);
        connection.control.shrink(4096);
        assert!(connection.send(&[0]).await.is_pending());
        assert_eq!(pool.usage().total(), 0);
    }
}
