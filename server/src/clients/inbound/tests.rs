//! Drives an [`Inbound`] as its reader and the driver do, with a list of bytes as the socket.

use super::*;
use crate::wire::put_client_frame;
use gamekeeper_core::base::memory::{Charge, MemoryPool};
use gamekeeper_core::proto::OpCode;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use std::collections::VecDeque;

const CONN: ConnId = ConnId(1);

struct Connection {
    inbound: Inbound,
    socket: Vec<u8>,
    /// The client has closed its side.
    is_closed: bool,
    now: Mono,
    /// The memory of other connections.
    others: Charge,
}

impl Connection {
    fn new(pool_bytes: usize) -> Connection {
        let pool = MemoryPool::new(pool_bytes);
        let account = pool.account(CONN, [10, 0, 0, 2].into());
        Connection {
            inbound: Inbound::new(account, Thresholds::of(&pool).into()),
            socket: Vec::new(),
            is_closed: false,
            now: Mono(0),
            others: pool.charge(Use::Responses),
        }
    }

    fn set_pool_full(&mut self, is_full: bool) {
        self.others
            .set(usize::from(is_full) * self.others.pool().size());
    }

    fn held(&self, purpose: Use) -> usize {
        self.inbound.account.usage()[purpose]
    }

    /// Sends bytes. The reader runs only if the socket or the driver would wake it.
    fn send(&mut self, bytes: &[u8]) {
        self.socket.extend(bytes);
        self.now = self.now.plus_ms(10);
        let has_socket_event = !self.socket.is_empty() || self.is_closed;
        let is_woken = |parked: &Parked| parked.mode != Some(Mode::Stop) && has_socket_event;
        if self.inbound.reader.as_ref().is_none_or(is_woken) || self.inbound.must_wake_reader() {
            self.read();
        }
        assert_eq!(self.inbound.check_invariants(), Ok(()));
    }

    fn read(&mut self) {
        let clock = || self.now;
        while let Some(space) = self.inbound.space(&clock) {
            assert!(space.len() < space.capacity());
            let count = self.socket.len().min(space.capacity() - space.len());
            if count == 0 && !self.is_closed {
                self.inbound.record_drained();
                break;
            }
            space.extend_from_slice(self.socket.drain(..count).as_slice());
            self.inbound.received(Ok(count), &clock);
        }
        self.inbound.park(Waker::noop(), &clock);
    }

    /// Sends bytes, and returns true if they would renew the session.
    fn arrives(&mut self, bytes: &[u8]) -> bool {
        self.inbound.clear_arrival();
        self.send(bytes);
        self.inbound.arrival().is_some()
    }

    fn grant(&mut self) {
        if let Some(size) = self.inbound.buffer.awaited() {
            self.inbound.grant(size);
        }
    }
}

/// A frame of at least 12 bytes, with its length.
fn frame(op: OpCode, xid: i32, bytes: usize) -> Vec<u8> {
    let mut payload = [xid.to_be_bytes(), op.to_wire().to_be_bytes()].concat();
    payload.extend_from_slice(&Vec::from_iter(0..251).repeat(bytes / 251 + 1)[..bytes - 12]);
    let mut frame = Vec::new();
    put_client_frame(&mut frame, &payload);
    frame
}

#[test]
fn a_long_frame_is_reserved_after_its_first_bytes_and_survives_a_lapse() {
    let mut connection = Connection::new(32 << 20);
    let sent = frame(OpCode::SetData, 1, 512 << 10);
    connection.send(&sent[..100]);
    assert_eq!(connection.held(Use::Requests), 0);
    connection.send(&sent[100..5000]);
    assert_eq!(connection.held(Use::Requests), sent.len());
    connection.inbound.lapse();
    assert_eq!(connection.held(Use::Requests), 0);

    connection.set_pool_full(true);
    connection.send(&sent[5000..]);
    assert_eq!(connection.inbound.mode(), Mode::Stop);
    connection.grant();
    connection.send(&[]);
    let input = connection.inbound.next_input(CONN, Intake::Everything);
    assert!(matches!(input, Some(Input::ClientFrame { frame, .. }) if frame == sent[4..]));
    assert_eq!(connection.inbound.account.usage().total(), 0);
}

#[test]
fn a_short_list_is_reserved_by_its_opcode_once_other_buffers_have_grown() {
    let mut connection = Connection::new(32 << 20);
    connection.others.set_purpose(Use::ReadAhead);
    connection.others.set(1 << 20);
    // The first frame is the connect request, whatever its bytes look like.
    for reserved_kib in [16, 160] {
        connection.send(&frame(OpCode::SetWatches, 1, 16 << 10));
        assert_eq!(connection.held(Use::Requests) >> 10, reserved_kib);
        connection.inbound.next_input(CONN, Intake::Everything);
    }
}

#[test]
fn a_grown_buffer_is_charged_until_it_is_shrunk() {
    let mut connection = Connection::new(32 << 20);
    connection.send(&frame(OpCode::SetData, 1, 40_000));
    connection.inbound.next_input(CONN, Intake::Everything);
    assert!(connection.held(Use::ReadAhead) >= 40_000);
    connection.inbound.shrink();
    assert_eq!(connection.held(Use::ReadAhead), 0);
}

#[test]
fn bytes_arrive_once_and_not_after_they_have_waited_for_memory() {
    let mut connection = Connection::new(512 << 10);
    connection.set_pool_full(true);
    let request = frame(OpCode::SetData, 1, 1000);
    assert!(connection.arrives(&request[..1]));
    assert!(!connection.arrives(&[]));
    assert!(connection.arrives(&request[1..]));
    assert_eq!(connection.inbound.mode(), Mode::Stop);

    connection.inbound.set_spill_limit(Some(SpillLimit::Pool));
    assert!(connection.arrives(&request.repeat(10)));
    connection.inbound.next_input(CONN, Intake::Everything);
    assert!(!connection.arrives(&[]), "the frames were spilled");
    assert!(!connection.inbound.frames.is_empty());

    assert!(connection.arrives(&request.repeat(20)));
    assert_eq!(connection.inbound.mode(), Mode::Stop);
    connection.set_pool_full(false);
    connection.inbound.resume_spill();
    assert!(!connection.arrives(&[]));
    assert!(connection.socket.is_empty());
    assert!(connection.arrives(&request));
}

#[test]
fn one_event_covers_all_frames_until_the_driver_has_received_it() {
    let mut connection = Connection::new(32 << 20);
    for (acknowledges, announces) in [(false, true), (false, false), (true, true)] {
        if acknowledges {
            connection.inbound.acknowledge();
        }
        connection.send(&frame(OpCode::Ping, -2, 12));
        assert_eq!(connection.inbound.announce(), announces);
    }
}

#[derive(Clone, Copy, Debug)]
enum Action {
    Send(usize),
    Handle(Intake),
    Spill(Option<SpillLimit>),
    FillPool(bool),
    Grant,
    Lapse,
    Shrink,
}

fn action() -> impl Strategy<Value = Action> {
    let intakes = &[
        Intake::Everything,
        Intake::Everything,
        Intake::LeadingPings,
        Intake::OvertakingPings,
        Intake::Nothing,
    ];
    prop_oneof![
        3 => prop_oneof![1..30usize, 1..60_000usize].prop_map(Action::Send),
        4 => select(intakes).prop_map(Action::Handle),
        1 => select(&[None, Some(SpillLimit::Short), Some(SpillLimit::Pool)]).prop_map(Action::Spill),
        1 => any::<bool>().prop_map(Action::FillPool),
        3 => select(&[Action::Grant, Action::Lapse, Action::Shrink]),
    ]
}

/// The opcode and the length of a frame.
fn shape() -> impl Strategy<Value = (OpCode, usize)> {
    let ops = &[
        OpCode::SetData,
        OpCode::SetData,
        OpCode::Multi,
        OpCode::Auth,
        OpCode::CloseSession,
    ];
    prop_oneof![
        Just((OpCode::Ping, 12)),
        (
            select(ops),
            prop_oneof![12..200usize, 4090..4100usize, 12..100_000usize]
        )
    ]
}

/// Takes one input, and removes it from the list of the frames that have not been handled.
fn handle(inbound: &mut Inbound, intake: Intake, unhandled: &mut VecDeque<(OpCode, Vec<u8>)>) {
    match inbound.next_input(CONN, intake) {
        Some(Input::ClientFrame { frame, .. }) => {
            let (op, sent) = unhandled.pop_front().unwrap();
            assert!(frame == sent[4..]);
            assert!(
                intake == Intake::Everything
                    || intake == Intake::LeadingPings && op == OpCode::Ping
            );
        }
        Some(input) => {
            assert_eq!(input, Input::ClientPing { conn: CONN });
            assert_ne!(intake, Intake::Nothing);
            let overtaken = unhandled
                .iter()
                .take_while(|(op, _)| matches!(op, OpCode::SetData | OpCode::Multi))
                .count();
            let (op, _) = unhandled.remove(overtaken).unwrap();
            assert_eq!(op, OpCode::Ping);
        }
        None => {}
    }
}

proptest! {
    #[test]
    fn every_frame_comes_out_once_and_only_pings_overtake(
        shapes in vec(shape(), 1..40),
        ending in select(vec![vec![], vec![0, 0, 0, 9, 1], vec![0xff; 9]]),
        actions in vec(action(), 0..150),
    ) {
        play(&shapes, &ending, &actions);
    }
}

/// Sends the frames and then `ending`, which is nothing, an incomplete frame or an invalid length.
fn play(shapes: &[(OpCode, usize)], ending: &[u8], actions: &[Action]) {
    let mut unhandled = VecDeque::new();
    let mut stream = Vec::new();
    for (xid, &(op, bytes)) in (0..).zip(shapes) {
        let frame = frame(op, xid, bytes);
        stream.extend_from_slice(&frame);
        unhandled.push_back((op, frame));
    }
    stream.extend_from_slice(ending);
    let mut unsent = &stream[..];
    let mut connection = Connection::new(2 << 20);
    let draining = [
        Action::Send(usize::MAX),
        Action::Grant,
        Action::Handle(Intake::Everything),
    ]
    .repeat(shapes.len());
    for action in actions.iter().chain(&draining) {
        let mut sent: &[u8] = &[];
        match *action {
            Action::Send(bytes) => sent = unsent.split_off(..bytes.min(unsent.len())).unwrap(),
            Action::Handle(intake) => handle(&mut connection.inbound, intake, &mut unhandled),
            Action::Spill(limit) => connection.inbound.set_spill_limit(limit),
            Action::FillPool(is_full) => connection.set_pool_full(is_full),
            Action::Grant => connection.grant(),
            Action::Lapse => connection.inbound.lapse(),
            Action::Shrink => connection.inbound.shrink(),
        }
        if connection.inbound.spill.can_resume() {
            connection.inbound.resume_spill();
        }
        connection.is_closed = unsent.is_empty();
        connection.send(sent);
    }
    assert_eq!(unhandled.len(), 0);
    assert_eq!(connection.inbound.account.usage().total(), 0);
    let end = connection.inbound.take_end().unwrap();
    assert_eq!(
        matches!(end, ReadEnd::Wire(_)),
        ending.contains(&0xff),
        "{end}"
    );
}
