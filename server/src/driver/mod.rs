//! The event loop that drives the state machine.
//!
//! Every wake-up handles the same sources in the same order: unsent bytes, peers, disk completions,
//! the timer, clients. The driver then writes once to every connection that has output. One such
//! pass is a round. Frames arrive in batches, so the cost of a channel message is shared among
//! them. A round starts no further time slice for a client once it has used
//! [`CLIENT_BYTES_PER_ROUND`] or [`CLIENT_MS_PER_ROUND`]. Clients that were waiting for capacity
//! then get another [`CLIENT_MS_PER_ROUND`]. One long request can overrun either time budget.
//!
//! Clients with queued requests are served in time slices of at most `TIME_SLICE_NS`, with fair
//! queueing per address. One address therefore delays another by at most one time slice, or by one
//! request if that takes longer. After such a long request, clients wait while the driver catches
//! up on the traffic between servers ([`LinkPriority`]).
//!
//! Invariants:
//!
//! * Outputs are executed in order, and all outputs of one input before the next input.
//! * A closed connection is removed immediately. Its late frames are not passed to the state
//!   machine (ZOOKEEPER-4907), and output to it is dropped. The state machine is notified exactly
//!   once that a connection has ended, unless it closed the connection itself.
//! * Clients are [settled](Clients::settle) after every step, and before the driver sleeps.
//! * The state machine receives no frame from a paused client, only its pings.

mod clients;
mod full_sockets;
mod outputs;

use crate::clients::{ClientEvent, Clients, Closing};
use crate::lingering::Lingering;
use crate::log::RateLimiter;
use crate::monitor::{Flow, Monitor};
use crate::outbound::WriteBuffer;
use crate::peers::link::PeerLink;
use crate::peers::read_ahead::ReadControl;
use crate::peers::{LinkEvent, Shared};
use crate::wire::take_peer_frame;
use bytes::Bytes;
use full_sockets::FullSockets;
use gamekeeper_core::base::memory::Use;
use gamekeeper_core::base::{ConnId, Event, LinkId, Mono, Now, earlier};
use gamekeeper_core::members::Member;
use gamekeeper_core::server::{Input, Machine, Outbox, Output};
use gamekeeper_runtime::{Disk, Runtime, Timer};
use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::sync::mpsc;
use tracing::debug;

/// Budget for client requests in one round, in bytes and in time.
const CLIENT_BYTES_PER_ROUND: usize = 256 << 10;
const CLIENT_MS_PER_ROUND: u64 = 5;

/// While notifications are backlogged, clients get as much time as the round has already taken, up
/// to this limit. Notifications are budgeted in work and not in time, so on a machine that is short
/// of CPU they would otherwise crowd out the clients' pings.
const CLIENT_MS_PER_ROUND_MAX: u64 = 100;

/// Budget for disk completions in one round.
const DISK_MS_PER_ROUND: u64 = 5;

/// While link events are backlogged, clients are served only once per this many link events. The
/// count is not reset when a round ends or the driver yields. With a smaller number, a busy client
/// could delay the heartbeats of peers.
const LINK_EVENTS_PER_ROUND: usize = 256;

/// Maximum number of rounds in one poll before yielding to other tasks.
const ROUNDS_MAX: usize = 16;

/// [`LinkPriority`] ends once no link has made progress for this long, in ms.
const LINK_IDLE_MS: u64 = 2;

/// The minimum interval at which the driver reclaims memory, in ms. It sets no timer for this,
/// because the pings of any connection wake it.
const RECLAIM_MS: u64 = 250;

/// A period in which the driver serves no client, so that the links between servers can catch up.
/// It follows a round in which client requests far exceeded their time budget. A link transfers
/// little data per round, so a series of such long rounds would delay session lease renewals.
#[derive(Clone, Copy)]
struct LinkPriority {
    /// The time by which the period must end. The period lasts at most as long as the preceding
    /// round spent on clients.
    limit: Mono,
    /// When a link last sent or received bytes.
    progress_at: Mono,
}

impl LinkPriority {
    fn end(self) -> Mono {
        self.limit.min(self.progress_at.plus_ms(LINK_IDLE_MS))
    }
}

/// A connection with a client or with another server.
#[derive(Clone, Copy, Debug)]
enum SocketId {
    Client(ConnId),
    Link(LinkId),
}

/// A rebinding of the listeners that is in progress. The configuration files are rewritten only
/// after it completes, because a file with a port that cannot be bound would prevent the next
/// start.
struct PortMove {
    line: Member,
    ports_left: usize,
    /// The latest [`Event::RewriteFile`].
    rewrite: Option<Event>,
}

/// The state machine has halted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Halted {
    /// The error, or `None` after a requested shutdown.
    pub reason: Option<String>,
}

enum DriverEnd {
    Halted(Halted),
    Crashed,
}

/// Runs the state machine and executes its outputs.
pub(crate) struct Driver<R: Runtime, M, H> {
    shared: Arc<Shared<R>>,
    disk: R::Disk,
    timer: R::Timer,
    /// The state machine's deadline, refreshed after each step.
    deadline: Option<Mono>,
    stepped: bool,
    machine: M,
    pub(crate) monitor: H,
    limiter: RateLimiter,
    /// Events of links between servers.
    link_events: mpsc::Receiver<LinkEvent<R::Write>>,
    client_events: mpsc::Receiver<ClientEvent<R::Write>>,
    clients: Clients<R::Write>,
    links: BTreeMap<LinkId, PeerLink<R::Write>>,
    dialling: BTreeMap<LinkId, ReadControl>,
    closing: Closing<R::Write>,
    lingering: Lingering<R::Write>,
    port_move: Option<PortMove>,
    /// True once the state machine has emitted [`Output::OpenClientPort`].
    pub(crate) wants_client_port: bool,
    /// Connections for which output was buffered in this round.
    staged: Vec<SocketId>,
    /// Connections whose socket was full. A client that stays so moves to `full_sockets`.
    blocked: Vec<SocketId>,
    full_sockets: FullSockets,
    /// An upper bound on the link events handled since clients were last served.
    link_events_taken: usize,
    link_priority: Option<LinkPriority>,
    /// Inputs for the state machine in the next round, about closed connections.
    reports: Vec<Input>,
    link_inbox: Vec<LinkEvent<R::Write>>,
    client_inbox: Vec<ClientEvent<R::Write>>,
    outbox: Outbox,
    /// The earliest time at which memory is reclaimed again.
    reclaim_at: Mono,
    steps: u64,
    /// Events taken from the two channels.
    io_events: u64,
    started: bool,
    end: Option<DriverEnd>,
    /// Channels that send this server's `server.N` line to each listener after a reconfiguration
    /// has changed that line. (A `watch` channel wakes its receivers in a random order, which the
    /// simulator cannot replay.)
    ports: Vec<mpsc::UnboundedSender<Member>>,
}

impl<R: Runtime, M: Machine, H: Monitor> Driver<R, M, H> {
    pub(crate) fn new(
        shared: Arc<Shared<R>>,
        clients: Clients<R::Write>,
        disk: R::Disk,
        machine: M,
        monitor: H,
        link_events: mpsc::Receiver<LinkEvent<R::Write>>,
        client_events: mpsc::Receiver<ClientEvent<R::Write>>,
    ) -> Driver<R, M, H> {
        assert!(shared.config.drain_max > 0, "drain_max must be at least 1");
        Driver {
            timer: shared.runtime.timer(),
            closing: Closing::new(),
            lingering: Lingering::new(shared.config.linger_ms_max),
            clients,
            shared,
            disk,
            deadline: None,
            stepped: true,
            machine,
            monitor,
            limiter: RateLimiter::default(),
            link_events,
            client_events,
            links: BTreeMap::new(),
            dialling: BTreeMap::new(),
            port_move: None,
            wants_client_port: false,
            staged: Vec::new(),
            blocked: Vec::new(),
            full_sockets: FullSockets::default(),
            link_events_taken: 0,
            link_priority: None,
            reports: Vec::new(),
            link_inbox: Vec::new(),
            client_inbox: Vec::new(),
            outbox: Outbox::new(),
            reclaim_at: Mono(0),
            steps: 0,
            io_events: 0,
            started: false,
            end: None,
            ports: Vec::new(),
        }
    }

    /// Adds a channel to `ports`, and returns its receiver.
    pub(crate) fn watch_own_line(&mut self) -> mpsc::UnboundedReceiver<Member> {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.ports.push(sender);
        receiver
    }

    /// Runs until no work is left. Returns `Ready` when the state machine has halted.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Halted> {
        if self.end.is_none() {
            self.retry_blocked(cx);
            self.rounds(cx);
            if self.steps > 0 && self.monitor.stepped(mem::take(&mut self.steps)) == Flow::Crash {
                self.end = Some(DriverEnd::Crashed);
            }
        }
        match &self.end {
            Some(DriverEnd::Halted(halted)) => Poll::Ready(halted.clone()),
            Some(DriverEnd::Crashed) => Poll::Pending,
            None => {
                self.monitor.yielding(|| self.clients.check_invariants());
                Poll::Pending
            }
        }
    }

    /// Runs rounds until one finds no work. Yields early if the time budget is spent, or if an
    /// event source has used up its own budget and may have more work. Yielding lets the reader
    /// tasks run, and lets the simulator inject a crash.
    fn rounds(&mut self, cx: &mut Context<'_>) {
        let mut now = self.shared.runtime.now();
        if now.mono >= self.reclaim_at {
            self.reclaim_at = now.mono.plus_ms(RECLAIM_MS);
            self.reclaim_memory(now);
        }
        let ends = now.mono.plus_ms(CLIENT_MS_PER_ROUND);
        for _ in 0..ROUNDS_MAX {
            let before = (self.steps, self.io_events);
            self.start(now);
            self.report(now);
            let has_link_events = self.take_link_events(cx);
            let mut more = has_link_events;
            more |= self.take_completions(cx);
            more |= self.check_timer(cx);
            more |= self.take_client_events(cx);
            self.link_events_taken += self.shared.config.drain_max;
            let begun = self.shared.runtime.now();
            self.settle(begun);
            self.link_priority
                .take_if(|priority| priority.end() <= begun.mono);
            let budget_ms = self.client_budget_ms(begun.mono.ms_since(now.mono));
            let serves_clients = self.link_priority.is_none();
            if serves_clients {
                if !has_link_events || self.link_events_taken >= LINK_EVENTS_PER_ROUND {
                    self.link_events_taken = 0;
                    more |= self.serve_clients(begun, budget_ms);
                }
                more |= self.grant_memory();
                more |= self.grant_capacity();
            }
            now = self.shared.runtime.now();
            let client_ms = now.mono.ms_since(begun.mono);
            more |= self.run_query(now, cx);
            self.flush(cx);
            if self.end.is_some() {
                return;
            }
            now = self.shared.runtime.now();
            // The writes may have let readers spill, and those run as soon as the driver yields.
            self.settle(now);
            if serves_clients && client_ms >= budget_ms + CLIENT_MS_PER_ROUND {
                let limit = now.mono.plus_ms(client_ms);
                let progress_at = now.mono;
                self.link_priority = Some(LinkPriority { limit, progress_at });
            }
            more |= self
                .machine
                .server()
                .is_some_and(|server| self.lingering.refill(server, now));
            if more || now.mono >= ends {
                break;
            }
            // A channel registers the waker only when it is polled while empty, so the driver may
            // sleep only after a round without any event.
            let was_idle = before == (self.steps, self.io_events);
            let has_ready = serves_clients && self.clients.ready_count() > 0;
            if was_idle && !has_ready && self.clients.is_settled() && self.reports.is_empty() {
                return;
            }
        }
        cx.waker().wake_by_ref();
    }

    /// The time for client requests in a round that has taken `elapsed_ms` so far.
    fn client_budget_ms(&self, elapsed_ms: u64) -> u64 {
        let server = self.machine.server();
        if server.is_some_and(|server| server.clients().watches().has_events()) {
            elapsed_ms.clamp(CLIENT_MS_PER_ROUND, CLIENT_MS_PER_ROUND_MAX)
        } else {
            CLIENT_MS_PER_ROUND
        }
    }

    fn start(&mut self, now: Now) {
        if mem::replace(&mut self.started, true) {
            return;
        }
        let mut outbox = mem::take(&mut self.outbox);
        self.machine.start(now, &mut outbox);
        self.execute_all(now, outbox);
        self.steps += 1;
    }

    /// Drops everything but the connections that the server has closed and still writes to.
    pub(crate) fn into_closing(self) -> Closing<R::Write> {
        self.closing
    }

    pub(crate) fn stop(&mut self) {
        let now = self.shared.runtime.now();
        self.start(now);
        self.step(now, Input::Stop);
    }

    fn report(&mut self, now: Now) {
        self.settle(now);
        for input in mem::take(&mut self.reports) {
            self.step(now, input);
        }
    }

    fn take_link_events(&mut self, cx: &mut Context<'_>) -> bool {
        let mut inbox = mem::take(&mut self.link_inbox);
        let drain_max = self.shared.config.drain_max;
        let polled = self.link_events.poll_recv_many(cx, &mut inbox, drain_max);
        self.handle_events(&mut inbox, Self::handle_link_event);
        self.link_inbox = inbox;
        polled == Poll::Ready(drain_max)
    }

    /// Queues client requests. `serve_clients` handles them.
    fn take_client_events(&mut self, cx: &mut Context<'_>) -> bool {
        let mut inbox = mem::take(&mut self.client_inbox);
        let drain_max = self.shared.config.drain_max;
        let polled = self.client_events.poll_recv_many(cx, &mut inbox, drain_max);
        self.handle_events(&mut inbox, Self::handle_client_event);
        self.client_inbox = inbox;
        self.clients.end_yields();
        polled == Poll::Ready(drain_max)
    }

    fn handle_events<E>(&mut self, events: &mut Vec<E>, handle: impl Fn(&mut Self, Now, E)) {
        // Read the clock after the events have arrived. Otherwise a leader could record a heartbeat
        // as received before it was sent.
        let now = self.shared.runtime.now();
        for event in events.drain(..) {
            self.io_events += 1;
            handle(self, now, event);
        }
    }

    fn run_query(&mut self, now: Now, cx: &mut Context<'_>) -> bool {
        let Poll::Ready(query) = self.monitor.poll_query(cx) else {
            return false;
        };
        if let Some(input) = self.machine.server().and_then(|server| query(server, now)) {
            self.step(now, input);
        }
        true
    }

    /// Handles disk completions, and returns true if more may be ready. The time is limited because
    /// the loop could otherwise keep finding work under load: each completion starts the next
    /// write, and a fast disk completes that write before the loop polls again.
    fn take_completions(&mut self, cx: &mut Context<'_>) -> bool {
        let mut now = self.shared.runtime.now();
        let ends = now.mono.plus_ms(DISK_MS_PER_ROUND);
        for _ in 0..self.shared.config.drain_max {
            match self.disk.poll_done(cx) {
                Poll::Ready(done) => self.step(now, Input::Disk(done)),
                Poll::Pending => return false,
            }
            now = self.shared.runtime.now();
            if now.mono >= ends {
                break;
            }
        }
        true
    }

    fn check_timer(&mut self, cx: &mut Context<'_>) -> bool {
        self.arm();
        let now = self.shared.runtime.now();
        if self.deadline.is_none_or(|at| at > now.mono) && self.timer.poll_due(cx).is_pending() {
            return false;
        }
        self.lingering.expire(now.mono);
        if self
            .clients
            .review_deadline()
            .is_some_and(|at| at <= now.mono)
        {
            self.review_memory(now);
        }
        if self.deadline.is_some_and(|at| at <= now.mono) {
            self.step(now, Input::Timer);
        }
        true
    }

    fn arm(&mut self) {
        if mem::take(&mut self.stepped) {
            self.deadline = self.machine.deadline();
        }
        let own = earlier(
            self.lingering.deadline(),
            self.link_priority.map(LinkPriority::end),
        );
        let own = earlier(own, self.closing.deadline());
        let own = earlier(own, self.clients.review_deadline());
        if let Some(at) = earlier(self.deadline, own) {
            self.timer.arm(at);
        }
    }

    fn handle_link_event(&mut self, now: Now, event: LinkEvent<R::Write>) {
        match event {
            LinkEvent::Up {
                link,
                peer,
                kind,
                remote,
                write,
                control,
                cipher,
            } => {
                // The state machine may have closed the link while it was being dialled.
                let Some(control) = control.or_else(|| self.dialling.remove(&link)) else {
                    return;
                };
                let charge = || self.clients.pool.charge(Use::Replication);
                let buffer = WriteBuffer::new(
                    write,
                    charge(),
                    self.clients.limits.output_chunk_bytes,
                    None,
                );
                let quantum_bytes = self.shared.config.link_quantum_bytes;
                let up = PeerLink::new(peer, control, buffer, cipher, charge(), quantum_bytes);
                let previous = self.links.insert(link, up);
                assert!(previous.is_none(), "{link:?} was opened twice");
                debug!(%peer, ?link, ?kind, "peer link established");
                let input = Input::LinkUp {
                    link,
                    peer,
                    kind,
                    remote,
                };
                self.step(now, input);
            }
            LinkEvent::Frames { link, frames } => {
                self.link_frames(now, link, frames);
                self.record_link_progress();
            }
            LinkEvent::Gone { link } => {
                let known = self.links.remove(&link).is_some();
                if self.dialling.remove(&link).is_some() || known {
                    self.step(now, Input::LinkDown { link });
                }
            }
            LinkEvent::Resolved {
                link,
                peer,
                addresses,
            } => {
                let input = Input::Resolved {
                    link,
                    peer,
                    addresses,
                };
                self.step(now, input);
            }
            LinkEvent::GuessRejected {
                peer,
                has_other_voters,
            } => self.step(
                now,
                Input::GuessRejected {
                    peer,
                    has_other_voters,
                },
            ),
            LinkEvent::PortMoved { line } => {
                let moved = self.port_move.take_if(|port_move| {
                    port_move.ports_left -= usize::from(port_move.line == line);
                    port_move.ports_left == 0
                });
                if let Some(rewrite) = moved.and_then(|moved| moved.rewrite) {
                    self.execute(now, Output::Event(rewrite));
                }
            }
        }
    }

    fn record_link_progress(&mut self) {
        if let Some(priority) = &mut self.link_priority {
            priority.progress_at = self.shared.runtime.now().mono;
        }
    }

    fn link_frames(&mut self, now: Now, link: LinkId, mut batch: Bytes) {
        let Some(up) = self.links.get(&link) else {
            return;
        };
        if batch.is_empty() {
            return self.step(now, Input::LinkActive { link });
        }
        up.control.handled(batch.len());
        while let Some(up) = self.links.get_mut(&link)
            && let Some((kind, payload)) = take_peer_frame(&mut batch)
        {
            match up.receive(kind, payload, self.shared.config.peer_frame_bytes_max) {
                Ok(Some(message)) => self.step(now, Input::LinkMessage { link, message }),
                Ok(None) => self.step(now, Input::LinkActive { link }),
                Err(error) => {
                    self.shared.link_log().invalid(now, up.peer, &error);
                    self.abort_connection(SocketId::Link(link), &error);
                }
            }
        }
    }

    fn step(&mut self, now: Now, input: Input) {
        self.step_machine(now, input);
        self.settle(now);
    }

    /// Handles one input, and leaves it to the caller to settle the clients.
    fn step_machine(&mut self, now: Now, input: Input) {
        if self.end.is_some() {
            return;
        }
        self.steps += 1;
        self.stepped = true;
        let mut outbox = mem::take(&mut self.outbox);
        self.machine.step(now, input, &mut outbox);
        self.execute_all(now, outbox);
    }
}
