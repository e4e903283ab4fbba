//! The TCP endpoints of a machine, their effects on sockets, and the faults of connections.
//!
//! An endpoint outlives its socket and its process, but not a power cut.

use super::hooks::Direction;
use super::network::{Flow, NetworkEvent, Packet, Purpose};
use super::ports::{choose_receiver, overlaps};
use super::replies::Exchange;
use super::socket::{self, Address, Socket, State};
use super::{Machine, Shared};
use crate::tcp::{Endpoint, Flag, Resends, Segment, TcpState};
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::rundir::TraceKind;
use gamekeeper_world::{Backoff, HostId, RTO_NS_MIN};
use libc::{SO_REUSEADDR, SO_REUSEPORT, SOCK_STREAM, SOL_SOCKET};
use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::rc::{Rc, Weak};

/// The most by which the interval between retransmissions exceeds the least one, without back-off.
const RESEND_SPREAD_NS: u64 = 300 * NS_PER_MS;
/// The probability that an end notices `break-connections` without sending, in thousandths.
const NOTICE_PERMILLE: u64 = 750;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Slot {
    local_port: u16,
    remote_port: u16,
    id: u64,
}

impl Slot {
    fn of(flow: &Flow) -> Slot {
        Slot {
            local_port: flow.here.address.port(),
            remote_port: flow.there.address.port(),
            id: flow.id(),
        }
    }
}

/// The endpoints of a machine that are not in the state `CLOSE`.
#[derive(Default)]
pub(super) struct TcpTable(RefCell<BTreeMap<Slot, Rc<ControlBlock>>>);

impl TcpTable {
    pub(super) fn clear(&self) {
        self.0.take();
    }

    pub(super) fn all(&self) -> Vec<Rc<ControlBlock>> {
        self.0.borrow().values().cloned().collect()
    }

    fn get(&self, flow: &Flow) -> Option<Rc<ControlBlock>> {
        self.0.borrow().get(&Slot::of(flow)).cloned()
    }

    fn with_ports(&self, local_port: u16, remote: RangeInclusive<u16>) -> Vec<Rc<ControlBlock>> {
        let slot = |remote_port, id| Slot {
            local_port,
            remote_port,
            id,
        };
        let slots = slot(*remote.start(), 0)..=slot(*remote.end(), u64::MAX);
        self.0
            .borrow()
            .range(slots)
            .map(|(_, it)| it.clone())
            .collect()
    }

    /// True if the endpoint of a closed socket keeps `socket` from binding to `address`.
    pub(super) fn is_occupied(&self, socket: &Socket, address: SocketAddr) -> bool {
        let wanted = socket.endpoints(address);
        let reuse = Reuse::of(socket);
        self.with_ports(address.port(), 0..=u16::MAX)
            .iter()
            .any(|block| {
                let occupied = socket::Endpoint::Inet(SOCK_STREAM, block.flow.here.address);
                block
                    .reuse
                    .get()
                    .is_some_and(|it| !it.is_shared_with(reuse))
                    && wanted.iter().any(|it| overlaps(it, &occupied))
            })
    }

    /// True if a timer may yet wake a thread. Probes cannot if their responses bring no news.
    pub(super) fn has_pending_timer(&self) -> bool {
        self.0.borrow().values().any(|block| {
            let endpoint = block.endpoint();
            if !endpoint.is_only_probing() {
                return !endpoint.has_ended() && endpoint.due_ns().is_some();
            }
            let peer = self.get(&block.flow.reversed());
            peer.is_none_or(|it| endpoint.unsent_bytes() > 0 && it.endpoint().window_growth() > 0)
        })
    }
}

/// Whether `SO_REUSEADDR` and `SO_REUSEPORT` are set.
#[derive(Clone, Copy)]
struct Reuse {
    address: bool,
    port: bool,
}

impl Reuse {
    fn of(socket: &Socket) -> Reuse {
        Reuse {
            address: socket.option(SOL_SOCKET, SO_REUSEADDR) != 0,
            port: socket.option(SOL_SOCKET, SO_REUSEPORT) != 0,
        }
    }

    fn is_shared_with(self, other: Reuse) -> bool {
        self.address && other.address || self.port && other.port
    }
}

/// What a fault does to the segments for one endpoint.
#[derive(Clone, Copy)]
enum Firewall {
    /// Rejects the segments that were sent after this time.
    RejectsAfter(u64),
    DropsResets,
}

/// The properties of an endpoint whose changes wake threads.
struct Visible {
    is_connecting: bool,
    unread_bytes: u64,
    has_fin: bool,
    has_error: bool,
    is_writable: bool,
}

impl Visible {
    fn of(endpoint: &Endpoint) -> Visible {
        Visible {
            is_connecting: endpoint.state() == TcpState::SynSent,
            unread_bytes: endpoint.unread_bytes(),
            has_fin: endpoint.has_fin(),
            has_error: endpoint.has_error(),
            is_writable: endpoint.is_writable(),
        }
    }
}

/// An endpoint with its links to a machine and a socket.
pub(super) struct ControlBlock {
    pub(super) flow: Flow,
    endpoint: RefCell<Endpoint>,
    machine: Weak<Machine>,
    /// Dangling during a server's handshake, and after `close`.
    socket: RefCell<Weak<Socket>>,
    /// The options of the socket, once it is closed.
    reuse: Cell<Option<Reuse>>,
    /// The start count of the other machine at the handshake, for the diagnostics.
    peer_starts: u64,
    firewall: Cell<Option<Firewall>>,
    /// The time of the earliest timer event that is scheduled.
    timer_ns: Cell<Option<u64>>,
    /// The next [`Packet::number`].
    packets: Cell<u64>,
    /// The position up to which observers have seen the outgoing data.
    announced: Cell<u64>,
    pub(super) exchange: RefCell<Exchange>,
}

impl ControlBlock {
    /// Adds an endpoint with the options of `socket`. Its first update sends its SYN.
    pub(super) fn open(
        machine: &Rc<Machine>,
        flow: Flow,
        socket: &Socket,
        request: Option<&Segment>,
    ) -> Rc<ControlBlock> {
        let world = &machine.shared.world;
        let round_trip_ns = 2 * world
            .route(flow.here.host, flow.there.host)
            .least_latency_ns();
        // The seed decides which end resends first after a partition.
        let key = flow.key(Purpose::Resend);
        let resends = if machine.shared.options.tcp_backoff {
            Resends::Backoff(Backoff::new(round_trip_ns, key))
        } else {
            let interval_ns = round_trip_ns + RTO_NS_MIN + key.upto(RESEND_SPREAD_NS);
            Resends::Periodic { interval_ns }
        };
        let endpoint = Endpoint::open(request, socket.tcp_settings(), resends, world.now_ns());
        let block = Rc::new(ControlBlock {
            flow,
            endpoint: RefCell::new(endpoint),
            machine: Rc::downgrade(machine),
            socket: RefCell::default(),
            reuse: Cell::new(None),
            peer_starts: world.pid(flow.there.host),
            firewall: Cell::new(None),
            timer_ns: Cell::new(None),
            packets: Cell::new(0),
            announced: Cell::new(0),
            exchange: RefCell::default(),
        });
        let mut table = machine.volatile.tcp.0.borrow_mut();
        table.insert(Slot::of(&flow), block.clone());
        block
    }

    pub(super) fn attach(self: &Rc<Self>, socket: &Rc<Socket>) {
        self.socket.replace(Rc::downgrade(socket));
        socket.tcp.replace(Some(self.clone()));
        socket.state.set(State::Connected);
        socket
            .peer
            .replace(Some(Address::Inet(self.flow.there.address)));
    }

    pub(super) fn has_socket(&self) -> bool {
        self.socket.borrow().strong_count() > 0
    }

    pub(super) fn endpoint(&self) -> Ref<'_, Endpoint> {
        self.endpoint.borrow()
    }

    /// Like [`Self::update`], for an operation that changes nothing but the pending error.
    pub(super) fn query<T>(&self, operation: impl FnOnce(&mut Endpoint) -> T) -> T {
        operation(&mut self.endpoint.borrow_mut())
    }

    /// Calls `change` with the endpoint and the true time, and carries out the effects.
    pub(super) fn update<T>(self: &Rc<Self>, change: impl FnOnce(&mut Endpoint, u64) -> T) -> T {
        let machine = self.machine.upgrade().expect("the machine is in use");
        let now_ns = machine.true_ns();
        let before = Visible::of(&self.endpoint());
        let result = change(&mut self.endpoint.borrow_mut(), now_ns);
        self.notify(&machine, &before);
        self.flush(&machine, now_ns);
        result
    }

    /// Sends the endpoint's segments, and schedules its timer.
    pub(super) fn flush(self: &Rc<Self>, machine: &Rc<Machine>, now_ns: u64) {
        if self.endpoint().state() == TcpState::Close {
            machine
                .volatile
                .tcp
                .0
                .borrow_mut()
                .remove(&Slot::of(&self.flow));
        }
        // A local peer responds within `send_packet`, so the endpoint must not stay borrowed.
        let take_segment = || self.endpoint.borrow_mut().take_segment();
        while let Some(segment) = take_segment() {
            self.announce_sent(machine, &segment);
            let number = self.packets.get();
            self.packets.set(number + u64::from(!segment.is_bare_ack()));
            machine.send_packet(Packet {
                flow: self.flow,
                number,
                sent_ns: now_ns,
                segment,
            });
        }
        // An event that comes too early schedules the next, so a busy connection needs few.
        if let Some(due_ns) = self.endpoint().due_ns()
            && self.timer_ns.get().is_none_or(|at_ns| due_ns < at_ns)
        {
            self.timer_ns.set(Some(due_ns));
            machine
                .shared
                .schedule(due_ns, NetworkEvent::Timer(Rc::downgrade(self)));
        }
    }

    pub(super) fn run_timer(self: &Rc<Self>, now_ns: u64) {
        if self.timer_ns.get().is_some_and(|at_ns| at_ns <= now_ns) {
            self.timer_ns.set(None);
            self.update(Endpoint::on_timer);
        }
    }

    /// Ends the connection as if a reset had arrived.
    pub(super) fn reset(self: &Rc<Self>) {
        self.update(|endpoint, _| endpoint.on_reset());
    }

    /// Makes the endpoint of `socket` an orphan, unless it is one.
    pub(super) fn close(self: &Rc<Self>, socket: &Socket, is_abortive: bool) {
        if let Some(machine) = self.machine.upgrade()
            && self.reuse.replace(Some(Reuse::of(socket))).is_none()
        {
            if self.is_open_to_neighbour() && machine.shared.world.is_up(machine.host) {
                self.trace(&machine, TraceKind::Close, 0);
            }
            self.update(|endpoint, now_ns| endpoint.close(is_abortive, now_ns));
        }
    }

    pub(super) fn is_local(&self) -> bool {
        self.flow.is_local()
    }

    fn is_open_to_neighbour(&self) -> bool {
        let endpoint = self.endpoint();
        !(self.flow.is_local()
            || endpoint.is_opening()
            || endpoint.has_ended()
            || endpoint.is_orphan())
    }

    /// Wakes the threads that a change concerns. Most acknowledgements concern none.
    fn notify(&self, machine: &Machine, before: &Visible) {
        let Some(socket) = self.socket.borrow().upgrade() else {
            return;
        };
        if self.endpoint().is_orphan() {
            // A thread lingers in `close`.
            return socket.incoming.notify(&socket.incoming.drains);
        }
        let after = Visible::of(&self.endpoint());
        let has_failed = after.has_error && !before.has_error;
        let has_new_fin = after.has_fin && !before.has_fin;
        if has_failed || has_new_fin || after.unread_bytes > before.unread_bytes {
            socket.incoming.notify(&socket.incoming.arrivals);
        }
        if has_failed || after.is_writable && !before.is_writable {
            let outgoing = socket.outgoing();
            outgoing.notify(&outgoing.drains);
        }
        let Some(kernel) = machine.kernel().filter(|_| !self.flow.is_local()) else {
            return;
        };
        if has_failed {
            kernel.note_connection_failure();
            if !before.is_connecting {
                self.trace(machine, TraceKind::Reset, machine.true_ns());
            }
        }
        if has_new_fin {
            let peer = self.flow.there.machine_ip;
            kernel
                .connections()
                .closed_by
                .entry(peer)
                .or_insert(self.peer_starts);
            kernel.note_end_of_stream(&socket);
        }
    }

    /// Reports data that leaves the machine for the first time.
    fn announce_sent(&self, machine: &Machine, segment: &Segment) {
        if self.flow.is_local()
            || segment.data.is_empty()
            || segment.position < self.announced.get()
        {
            return;
        }
        self.announced.set(segment.data_end());
        let addresses = [self.flow.here.address, self.flow.there.address];
        machine.announce_message(Direction::Sent, addresses, &segment.data);
        if self.has_socket() {
            machine.note_message_sent();
        }
    }

    fn receive(self: &Rc<Self>, machine: &Machine, segment: &Segment) {
        self.update(|endpoint, now_ns| {
            if endpoint.state() == TcpState::SynSent {
                let kind = match segment.flag {
                    Flag::Reset => TraceKind::Refuse,
                    _ => TraceKind::Connect,
                };
                machine.shared.trace_request(&self.flow, kind, now_ns);
            }
            let unread_bytes = endpoint.unread_bytes();
            endpoint.on_segment(segment, now_ns);
            let count = endpoint.unread_bytes() - unread_bytes;
            if count > 0 && !self.flow.is_local() {
                let addresses = [self.flow.there.address, self.flow.here.address];
                let data = &segment.data[segment.data.len() - count as usize..];
                machine.announce_message(Direction::Received, addresses, data);
                self.trace(machine, TraceKind::Receive, count);
            }
        });
    }

    fn trace(&self, machine: &Machine, kind: TraceKind, detail: u64) {
        let numbers = [self.flow.connection, self.flow.is_server.into(), detail];
        machine.shared.world.record(machine.host, kind, numbers);
    }
}

impl Machine {
    /// Hands a segment to its endpoint or to a listener. `is_refusing` rejects new connections.
    pub(super) fn receive_packet(self: &Rc<Self>, mut packet: Packet, is_refusing: bool) {
        let flow = packet.flow.reversed();
        let Some(block) = self.volatile.tcp.get(&flow) else {
            return if packet.is_request() && !is_refusing {
                self.receive_request(&packet)
            } else {
                self.reject_packet(&packet)
            };
        };
        match (block.firewall.get(), packet.segment.flag) {
            (Some(Firewall::DropsResets), Flag::Reset) => return,
            (None | Some(Firewall::DropsResets), _) | (_, Flag::Reset) => {}
            (Some(Firewall::RejectsAfter(at_ns)), _) if packet.sent_ns > at_ns => {
                return self.reject_packet(&packet);
            }
            (Some(Firewall::RejectsAfter(_)), _) => {
                // Half of the segments in flight are truncated, and nothing is accepted behind a gap.
                let len = packet.segment.data.len() as u64;
                let kept = flow.key(Purpose::Prefix).and(packet.number).upto(2 * len);
                packet.segment.split_off(kept.min(len) as usize);
            }
        }
        let ends_handshake = block.endpoint().state() == TcpState::SynReceived
            && !matches!(packet.segment.flag, Flag::Syn | Flag::Reset);
        if ends_handshake {
            match self.kernel().zip(self.listener_for(&flow)) {
                // Linux ignores the segment, and repeats the handshake (`tcp_check_req`).
                Some((_, listener)) if !listener.can_admit() => return,
                Some((kernel, listener)) => {
                    block.attach(&listener.admit(&kernel, Address::Inet(flow.here.address)));
                }
                None => block.reset(),
            }
        }
        block.receive(self, &packet.segment);
    }

    fn receive_request(self: &Rc<Self>, packet: &Packet) {
        let flow = packet.flow.reversed();
        // An earlier connection with the same addresses responds too, which resets it if its peer
        // has lost it.
        let port = flow.there.address.port();
        for old in self
            .volatile
            .tcp
            .with_ports(flow.here.address.port(), port..=port)
        {
            if old.flow.is_server && old.flow.there.address == flow.there.address {
                old.receive(self, &packet.segment);
            }
        }
        match self.listener_for(&flow) {
            Some(listener) if listener.can_admit() => {
                let block = ControlBlock::open(self, flow, &listener, Some(&packet.segment));
                block.flush(self, self.true_ns());
            }
            Some(_) => self
                .shared
                .trace_request(&packet.flow, TraceKind::Lost, packet.number),
            None => self.reject_packet(packet),
        }
    }

    fn listener_for(&self, flow: &Flow) -> Option<Rc<Socket>> {
        let endpoint = socket::Endpoint::Inet(SOCK_STREAM, flow.here.address);
        let mut listeners = self.kernel()?.bound_to(&endpoint);
        listeners.retain(|it| it.is_listening());
        choose_receiver(listeners, flow.there.address)
    }

    fn reject_packet(self: &Rc<Self>, packet: &Packet) {
        if let Some(segment) = packet.segment.rejection() {
            self.send_packet(Packet {
                flow: packet.flow.reversed(),
                number: packet.number,
                sent_ns: self.true_ns(),
                segment,
            });
        }
    }
}

impl Shared {
    /// Breaks the connections between two hosts. A prefix of the data in flight arrives. Each end
    /// notices after a delay, or when it sends something. Returns the number of connections.
    pub fn break_connections(&self, a: HostId, b: HostId) -> usize {
        let now_ns = self.world.now_ns();
        let blocks = self.open_ends(a, b);
        let peers = blocks.iter().filter_map(|it| self.peer_of(it));
        for block in blocks.iter().cloned().chain(peers) {
            block
                .firewall
                .update(|it| it.or(Some(Firewall::RejectsAfter(now_ns))));
            let key = block.flow.key(Purpose::Notice).and(now_ns);
            if key.chance(NOTICE_PERMILLE) {
                let at_ns = now_ns + key.and(1).upto(self.world.net_config().notice_ns_max);
                self.schedule(at_ns, NetworkEvent::Notice(Rc::downgrade(&block)));
            }
        }
        let count = blocks.len();
        self.world
            .record_link(a, b, format_args!("break {count} connections"));
        count
    }

    /// Makes `end` lose its connections to `other`, which is not notified. Returns their number.
    pub fn make_half_open(&self, end: HostId, other: HostId) -> usize {
        let blocks = self.open_ends(end, other);
        for block in &blocks {
            block.reset();
            if self.world.net_config().silent_half_open
                && let Some(peer) = self.peer_of(block)
            {
                peer.firewall.set(Some(Firewall::DropsResets));
            }
        }
        let count = blocks.len();
        self.world
            .record_link(end, other, format_args!("forget {count} connections"));
        count
    }

    /// The endpoints of the sockets on `host` that are connected to `other`.
    fn open_ends(&self, host: HostId, other: HostId) -> Vec<Rc<ControlBlock>> {
        let machine = self.machines().into_iter().find(|it| it.host == host);
        let mut blocks = machine.map_or(Vec::new(), |it| it.volatile.tcp.all());
        blocks.retain(|it| it.flow.there.host == other && it.is_open_to_neighbour());
        blocks
    }

    pub(super) fn peer_of(&self, block: &ControlBlock) -> Option<Rc<ControlBlock>> {
        let machine = self.machine(block.flow.there.machine_ip)?;
        machine.volatile.tcp.get(&block.flow.reversed())
    }
}
