//! Carries TCP segments between machines, and runs the timers of their endpoints.
//!
//! The segments of one direction of a connection arrive in order. A partition drops them, and a clog
//! holds them. Within a machine, they arrive during the call that sends them.

use super::tcp_table::ControlBlock;
use super::{Machine, Shared};
use crate::tcp::{Flag, Segment};
use gamekeeper_io::simulated::Key;
use gamekeeper_reports::rundir::TraceKind;
use gamekeeper_world::HostId;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::{Rc, Weak};
use std::task::Waker;

/// The time of arrival that the trace has for a segment that is dropped or held.
const NEVER: u64 = u64::MAX;
/// The least difference between the latencies of two parts that a fault has split, so that a waiting
/// receiver reads the first part alone even on a link without jitter.
const SPLIT_GAP_NS: u64 = 100_000;

/// A fault that splits some TCP writes at any byte.
pub struct SplitFault {
    /// The probability that a write is split, in thousandths.
    pub permille: u64,
    /// The true time at which the fault ends.
    pub until_ns: u64,
}

/// Distinguishes the random numbers of a flow.
pub(super) enum Purpose {
    Latency,
    Split,
    Resend,
    Notice,
    Prefix,
}

/// The place of one end of a connection.
#[derive(Clone, Copy)]
pub(super) struct Site {
    pub(super) machine_ip: Ipv4Addr,
    pub(super) host: HostId,
    pub(super) address: SocketAddr,
}

/// A connection as one of its ends sees it.
#[derive(Clone, Copy)]
pub(super) struct Flow {
    /// Unique in the run. Like initial sequence numbers, it keeps a segment from being accepted by a
    /// later connection with the same ports.
    pub(super) connection: u64,
    pub(super) is_server: bool,
    pub(super) here: Site,
    pub(super) there: Site,
    key: Key,
}

impl Flow {
    pub(super) fn reversed(&self) -> Flow {
        Flow {
            is_server: !self.is_server,
            here: self.there,
            there: self.here,
            ..*self
        }
    }

    pub(super) fn is_local(&self) -> bool {
        self.here.host == self.there.host
    }

    /// Identifies this end in the run.
    pub(super) fn id(&self) -> u64 {
        self.connection * 2 + u64::from(self.is_server)
    }

    pub(super) fn key(&self, purpose: Purpose) -> Key {
        self.key.and(self.is_server.into()).and(purpose as u64)
    }
}

pub(super) struct Packet {
    /// The sender's view.
    pub(super) flow: Flow,
    /// How many segments the sender has sent before, apart from bare acknowledgements.
    pub(super) number: u64,
    pub(super) sent_ns: u64,
    pub(super) segment: Segment,
}

pub(super) enum NetworkEvent {
    Arrival(Box<Packet>),
    Timer(Weak<ControlBlock>),
    /// An end notices that a fault has broken its connection.
    Notice(Weak<ControlBlock>),
}

/// The segments and timers of all machines. They do not depend on a kernel, because the endpoints
/// outlive their processes.
#[derive(Default)]
pub(super) struct Network {
    /// Ordered by true time, and then by age.
    events: RefCell<BTreeMap<(u64, u64), NetworkEvent>>,
    scheduled: Cell<u64>,
    connections: Cell<u64>,
    /// The latest arrival of each flow that has segments in flight.
    last_arrivals_ns: RefCell<BTreeMap<u64, u64>>,
    /// The packets of each clogged route.
    held: RefCell<BTreeMap<(HostId, HostId), Vec<Packet>>>,
    conductor: OnceCell<Waker>,
}

impl Shared {
    /// Delivers the segments and runs the TCP timers that are due. The conductor calls this before
    /// it runs the kernels, and is woken when more is due.
    pub fn run_network(&self, conductor: &Waker) {
        let network = &self.network;
        network.conductor.get_or_init(|| conductor.clone());
        self.release_held_packets();
        let now_ns = self.world.now_ns();
        let take_due = || {
            let mut events = network.events.borrow_mut();
            let first = events.first_entry().filter(|it| it.key().0 <= now_ns)?;
            Some(first.remove())
        };
        while let Some(event) = take_due() {
            match event {
                NetworkEvent::Arrival(packet) => {
                    let id = packet.flow.id();
                    if network.last_arrivals_ns.borrow().get(&id) <= Some(&now_ns) {
                        network.last_arrivals_ns.borrow_mut().remove(&id);
                    }
                    self.arrive(*packet);
                }
                NetworkEvent::Timer(block) => {
                    block.upgrade().inspect(|it| it.run_timer(now_ns));
                }
                NetworkEvent::Notice(block) => {
                    block.upgrade().inspect(|it| it.reset());
                }
            }
        }
    }

    pub(super) fn schedule(&self, at_ns: u64, event: NetworkEvent) {
        let network = &self.network;
        network.scheduled.update(|count| count + 1);
        let place = (at_ns, network.scheduled.get());
        network.events.borrow_mut().insert(place, event);
        let conductor = network
            .conductor
            .get()
            .expect("the network runs before a kernel");
        self.world.wake_at(at_ns, conductor);
    }

    /// Returns the client's view of a new connection.
    pub(super) fn new_flow(&self, here: Site, there: Site) -> Flow {
        self.network.connections.update(|count| count + 1);
        Flow {
            connection: self.network.connections.get(),
            is_server: false,
            here,
            there,
            key: self.world.count_dial(here.host, there.host),
        }
    }

    fn release_held_packets(&self) {
        let mut held = self.network.held.borrow_mut();
        if held.is_empty() {
            return;
        }
        let free = held.extract_if(.., |(from, to), _| {
            !self.world.route(*from, *to).is_clogged()
        });
        let packets = Vec::from_iter(free.flat_map(|(_, packets)| packets));
        drop(held);
        packets.into_iter().for_each(|packet| self.arrive(packet));
    }

    fn arrive(&self, packet: Packet) {
        let Flow { here, there, .. } = packet.flow;
        let route = self.world.route(here.host, there.host);
        if route.is_partitioned() || !route.is_receiver_powered {
            if packet.is_request() {
                self.trace_request(&packet.flow, TraceKind::Lost, packet.number);
            }
        } else if route.is_clogged() {
            let mut held = self.network.held.borrow_mut();
            held.entry((here.host, there.host))
                .or_default()
                .push(packet);
        } else if let Some(machine) = self.machine(there.machine_ip) {
            machine.receive_packet(packet, route.is_refusing);
        }
    }

    /// Sends a packet to another machine.
    fn carry(&self, mut packet: Packet) {
        let flow = packet.flow;
        let route = self.world.route(flow.here.host, flow.there.host);
        if !route.is_sender_powered {
            return;
        }
        let trace = |segment: &Segment, at_ns: u64| {
            if !segment.data.is_empty() {
                let numbers = [flow.connection, segment.data.len() as u64, at_ns];
                self.world.record(flow.here.host, TraceKind::Send, numbers);
            }
        };
        if route.is_partitioned() {
            return trace(&packet.segment, NEVER);
        }
        let launch = |packet: Packet, latency_ns: u64| {
            let mut arrivals_ns = self.network.last_arrivals_ns.borrow_mut();
            let at_ns = arrivals_ns.entry(flow.id()).or_default();
            *at_ns = (packet.sent_ns + latency_ns).max(*at_ns);
            trace(
                &packet.segment,
                if route.is_clogged() { NEVER } else { *at_ns },
            );
            self.schedule(*at_ns, NetworkEvent::Arrival(Box::new(packet)));
        };
        if packet.segment.is_bare_ack() {
            // A sampled latency would also delay the response behind the acknowledgement.
            return launch(packet, route.least_latency_ns());
        }
        let key = flow.key(Purpose::Latency).and(packet.number);
        route.corrupt(&mut packet.segment.data, key);
        let latency_ns = route.latency_ns(key);
        let fault_len = self.apply_split_faults(&packet);
        // Data that exceeds the size of a segment arrives in two batches, which causes short reads
        // without the cost of an event for each segment.
        let segment_bytes = self.world.net_config().window_bytes;
        let Some(len) = fault_len.or_else(|| packet.choose_split(segment_bytes)) else {
            return launch(packet, latency_ns);
        };
        let rest = Packet {
            segment: packet.segment.split_off(len as usize),
            ..packet
        };
        let other_ns = route.latency_ns(key.and(0));
        let gap_ns = fault_len.map_or(0, |_| SPLIT_GAP_NS);
        launch(packet, latency_ns.min(other_ns));
        launch(rest, latency_ns.max(other_ns) + gap_ns);
    }

    /// Returns the length of the first part if a fault at either end splits the packet, and logs that.
    fn apply_split_faults(&self, packet: &Packet) -> Option<u64> {
        let sender = self.machine(packet.flow.here.machine_ip)?;
        let receiver = self.machine(packet.flow.there.machine_ip)?;
        let hits = |it: &SplitFault| {
            packet.sent_ns < it.until_ns && packet.split_key().chance(it.permille)
        };
        let target = [&sender, &receiver]
            .into_iter()
            .find(|it| it.split_faults().iter().any(hits))?;
        let len = packet.choose_split(1)?;
        let total = packet.segment.data.len();
        target.log_as(
            TraceKind::Adjust,
            format_args!(
                "{total} bytes from {} to {} are split after byte {len}",
                sender.name, receiver.name
            ),
        );
        Some(len)
    }

    /// Traces a step of a connection request between machines. `flow` is the client's view.
    pub(super) fn trace_request(&self, flow: &Flow, kind: TraceKind, detail: u64) {
        if !flow.is_local() {
            let Site { host, address, .. } = flow.there;
            let numbers = [host.index() as u64, address.port().into(), detail];
            self.world.record(flow.here.host, kind, numbers);
        }
    }
}

impl Packet {
    /// True for the first segment of a handshake.
    pub(super) fn is_request(&self) -> bool {
        self.segment.flag == Flag::Syn && !self.flow.is_server
    }

    fn split_key(&self) -> Key {
        self.flow.key(Purpose::Split).and(self.number)
    }

    /// Chooses how many bytes arrive before the rest, as a multiple of `unit`.
    fn choose_split(&self, unit: u64) -> Option<u64> {
        let key = self.split_key();
        let boundaries = (self.segment.data.len() as u64).saturating_sub(1) / unit;
        (boundaries > 0).then(|| unit * (1 + key.and(1).below(boundaries)))
    }
}

impl Machine {
    pub(super) fn site(&self, address: SocketAddr) -> Site {
        Site {
            machine_ip: self.ip,
            host: self.host,
            address,
        }
    }

    pub(super) fn send_packet(self: &Rc<Self>, packet: Packet) {
        if packet.flow.is_local() {
            self.receive_packet(packet, false);
        } else {
            self.shared.carry(packet);
        }
    }
}
