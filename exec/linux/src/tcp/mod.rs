//! One end of a TCP connection, as a state machine without I/O.
//!
//! An [`Endpoint`] knows its peer only through [`Segment`]s, which may be lost but not reordered. It
//! keeps each byte until that is acknowledged, and sends only what the peer's window admits. There is
//! no congestion control, reassembly or Nagle's algorithm.
//!
//! A *position* counts the bytes of a stream from 0, and then its FIN.

#[cfg(test)]
mod tests;

use gamekeeper_io::time::NS_PER_S;
use gamekeeper_world::Backoff;
use libc::{EPOLLERR, EPOLLHUP, EPOLLIN, EPOLLOUT, EPOLLRDHUP};
use nix::errno::Errno;
use std::collections::VecDeque;

const SYN_INTERVAL_NS: u64 = NS_PER_S;
const SYN_DOUBLINGS_MAX: u32 = 6;
/// The timeouts that follow from the defaults of `tcp_syn_retries`, `tcp_synack_retries`,
/// `tcp_retries2` and `tcp_orphan_retries`.
const CONNECT_TIMEOUT_NS: u64 = 127 * NS_PER_S;
const ACCEPT_TIMEOUT_NS: u64 = 63 * NS_PER_S;
const RESEND_TIMEOUT_NS: u64 = 924 * NS_PER_S;
const ORPHAN_TIMEOUT_NS: u64 = 102 * NS_PER_S;
/// How long an orphan waits for a closed window (`tcp_probe_timer`).
const ORPHAN_STALL_NS: u64 = 325 * NS_PER_S;
/// The duration of `TIME_WAIT`, and of an orphan's `FIN_WAIT2`.
const TIME_WAIT_NS: u64 = 60 * NS_PER_S;
/// The largest window in a handshake, which has no window scaling. Linux offers half of its buffer.
const FIRST_WINDOW_BYTES: u64 = 64 << 10;
/// A timeout resends only one packet. The rest follows its acknowledgement.
const PACKET_BYTES: u64 = 1_460;
/// A window grows by at least this or half of its buffer, so that a slow reader causes few segments.
const WINDOW_STEP_BYTES: u64 = 64 << 10;

/// The states of `netinet/tcp.h`. Linux uses them for UDP too.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TcpState {
    Established = 1,
    SynSent,
    SynReceived,
    FinWait1,
    FinWait2,
    TimeWait,
    Close,
    CloseWait,
    LastAck,
    Listen,
    Closing,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Flag {
    #[default]
    None,
    Syn,
    /// The stream ends after the segment's data.
    Fin,
    Reset,
    /// Requests an acknowledgement.
    Probe,
}

/// What an endpoint sends in one step. As with segmentation offload, the network may split it.
#[derive(Debug, Default)]
pub(crate) struct Segment {
    pub(crate) flag: Flag,
    pub(crate) position: u64,
    pub(crate) data: Vec<u8>,
    /// The next position that the sender expects, and the first one that it cannot accept.
    ack: u64,
    window_end: u64,
}

impl Segment {
    /// The response of a machine that has no endpoint for this segment.
    pub(crate) fn rejection(&self) -> Option<Segment> {
        (self.flag != Flag::Reset).then(|| Segment {
            flag: Flag::Reset,
            position: self.ack,
            ..Segment::default()
        })
    }

    pub(crate) fn is_bare_ack(&self) -> bool {
        self.flag == Flag::None && self.data.is_empty()
    }

    pub(crate) fn data_end(&self) -> u64 {
        self.position + self.data.len() as u64
    }

    /// Keeps `len` bytes, and returns the rest with the flag.
    pub(crate) fn split_off(&mut self, len: usize) -> Segment {
        Segment {
            flag: std::mem::take(&mut self.flag),
            position: self.position + len as u64,
            data: self.data.split_off(len),
            ..*self
        }
    }
}

/// The socket options that affect the protocol.
#[derive(Clone, Copy)]
pub(crate) struct Settings {
    pub(crate) send_buffer_bytes: u64,
    pub(crate) receive_buffer_bytes: u64,
    pub(crate) keepalive: Option<Keepalive>,
    pub(crate) user_timeout_ns: Option<u64>,
}

#[derive(Clone, Copy)]
pub(crate) struct Keepalive {
    pub(crate) idle_ns: u64,
    pub(crate) interval_ns: u64,
    pub(crate) probes_max: u64,
}

/// When an endpoint repeats a segment that gets no response.
#[derive(Clone, Copy)]
pub(crate) enum Resends {
    /// Unlike on Linux, a fault does not extend far into the recovery phase.
    Periodic {
        interval_ns: u64,
    },
    Backoff(Backoff),
}

/// What the one timer of an endpoint does next.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Timer {
    Handshake,
    Resend,
    ProbeWindow,
    Keepalive,
    Expire,
}

/// One end of a connection. After each change, the caller sends what [`Self::take_segment`] returns,
/// and arranges to call [`Self::on_timer`] at [`Self::due_ns`].
pub(crate) struct Endpoint {
    state: TcpState,
    settings: Settings,
    resends: Resends,
    error: Option<Errno>,
    outbox: VecDeque<Segment>,
    /// Whether the socket has been closed.
    is_orphan: bool,

    /// The written bytes from the position `acked`.
    unacked: VecDeque<u8>,
    /// The positions up to which the outgoing stream is acknowledged, sent and written.
    acked: u64,
    sent: u64,
    written: u64,
    peer_window_end: u64,
    is_write_shut: bool,
    /// Set from a timeout until the next acknowledgement, for which new data waits.
    is_resending: bool,

    unread: VecDeque<u8>,
    received: u64,
    /// The end of the window that was last announced.
    window_end: u64,
    is_read_shut: bool,
    has_fin: bool,

    /// When the current wait for the peer began, and when the timer last started.
    waiting_since_ns: u64,
    timer_started_ns: u64,
    /// How often the timer has expired during the current wait.
    timeouts: u32,
    /// When the peer last sent anything but a probe, and the number of keepalive probes since then.
    heard_ns: u64,
    probes: u64,
}

impl Endpoint {
    /// Begins a handshake: as the server if there is a `request`, and otherwise as the client.
    pub(crate) fn open(
        request: Option<&Segment>,
        settings: Settings,
        resends: Resends,
        now_ns: u64,
    ) -> Endpoint {
        let mut endpoint = Endpoint {
            state: request.map_or(TcpState::SynSent, |_| TcpState::SynReceived),
            settings,
            resends,
            error: None,
            outbox: VecDeque::new(),
            is_orphan: false,
            unacked: VecDeque::new(),
            acked: 0,
            sent: 0,
            written: 0,
            peer_window_end: request.map_or(0, |it| it.window_end),
            is_write_shut: false,
            is_resending: false,
            unread: VecDeque::new(),
            received: 0,
            window_end: (settings.receive_buffer_bytes / 2).min(FIRST_WINDOW_BYTES),
            is_read_shut: false,
            has_fin: false,
            waiting_since_ns: now_ns,
            timer_started_ns: now_ns,
            timeouts: 0,
            heard_ns: now_ns,
            probes: 0,
        };
        endpoint.signal(Flag::Syn);
        endpoint
    }

    pub(crate) fn state(&self) -> TcpState {
        self.state
    }

    pub(crate) fn is_opening(&self) -> bool {
        matches!(self.state, TcpState::SynSent | TcpState::SynReceived)
    }

    /// True if the connection is over for its socket.
    pub(crate) fn has_ended(&self) -> bool {
        matches!(self.state, TcpState::Close | TcpState::TimeWait)
    }

    pub(crate) fn is_orphan(&self) -> bool {
        self.is_orphan
    }

    /// True if the end of the peer's stream has arrived.
    pub(crate) fn has_fin(&self) -> bool {
        self.has_fin
    }

    pub(crate) fn has_error(&self) -> bool {
        self.error.is_some()
    }

    /// True if a read never waits.
    pub(crate) fn is_read_shut(&self) -> bool {
        self.is_read_shut
    }

    pub(crate) fn unread_bytes(&self) -> u64 {
        self.unread.len() as u64
    }

    /// The value of `SIOCOUTQ`, which counts a FIN and survives a failure.
    pub(crate) fn unacked_bytes(&self) -> u64 {
        self.written - self.acked
    }

    /// The value of `SIOCOUTQNSD`.
    pub(crate) fn unsent_bytes(&self) -> u64 {
        self.written - self.sent
    }

    /// True if a write fails, or if a third of the buffer is free (`sk_stream_is_writeable`).
    pub(crate) fn is_writable(&self) -> bool {
        self.is_write_shut
            || !self.is_opening() && self.unacked_bytes() * 3 <= self.settings.send_buffer_bytes * 2
    }

    /// The events of `poll`, each with whether it is set (`tcp_poll`).
    pub(crate) fn events(&self) -> [(i32, bool); 5] {
        [
            (EPOLLIN, !self.unread.is_empty() || self.is_read_shut),
            (EPOLLOUT, self.is_writable()),
            (EPOLLRDHUP, self.is_read_shut),
            (EPOLLHUP, self.is_read_shut && self.is_write_shut),
            (EPOLLERR, self.has_error()),
        ]
    }

    pub(crate) fn take_error(&mut self) -> Option<Errno> {
        self.error.take()
    }

    pub(crate) fn take_segment(&mut self) -> Option<Segment> {
        self.outbox.pop_front()
    }

    pub(crate) fn configure(&mut self, settings: Settings, now_ns: u64) {
        if self.timer().is_none() {
            self.timer_started_ns = now_ns;
        }
        self.settings = settings;
    }

    /// Returns how many bytes [`Self::write`] accepts, or takes the error that a write reports.
    pub(crate) fn begin_write(&mut self) -> Result<u64, Errno> {
        if self.is_write_shut {
            return Err(self.take_error().unwrap_or(Errno::EPIPE));
        }
        if self.is_opening() {
            return Err(Errno::EAGAIN);
        }
        Ok(self
            .settings
            .send_buffer_bytes
            .saturating_sub(self.unacked_bytes()))
    }

    pub(crate) fn write(&mut self, data: &[u8], now_ns: u64) {
        assert!(!self.is_write_shut, "the caller has begun the write");
        self.unacked.extend(data);
        self.extend_stream(data.len() as u64, now_ns);
    }

    /// Returns up to `len` unread bytes, or none at the end of the stream. Otherwise takes the error.
    pub(crate) fn peek(&mut self, len: u64) -> Result<Vec<u8>, Errno> {
        if self.unread.is_empty() && !self.has_fin && len > 0 {
            self.take_error().map_or(Ok(()), Err)?;
            if !self.is_read_shut {
                return Err(Errno::EAGAIN);
            }
        }
        Ok(copy(&self.unread, 0, len))
    }

    /// Removes unread bytes, and announces a small window that has doubled (`tcp_cleanup_rbuf`).
    pub(crate) fn consume(&mut self, len: usize) {
        self.unread.drain(..len);
        let window = self.window_end - self.received;
        if !self.is_read_shut
            && window * 2 < self.settings.receive_buffer_bytes
            && self.window_growth() >= window.max(1)
        {
            self.signal(Flag::None);
        }
    }

    pub(crate) fn shut_down(&mut self, how: i32, now_ns: u64) -> Result<(), Errno> {
        if self.has_ended() {
            return Err(Errno::ENOTCONN);
        }
        if self.is_opening() {
            self.fail(Errno::ECONNRESET);
        }
        self.is_read_shut |= how != libc::SHUT_WR;
        if how != libc::SHUT_RD {
            self.end_stream(now_ns);
        }
        Ok(())
    }

    /// Makes the endpoint an orphan. Unread data resets the connection, as does a linger time of
    /// zero, which `is_abortive` stands for (`tcp_close`).
    pub(crate) fn close(&mut self, is_abortive: bool, now_ns: u64) {
        self.is_orphan = true;
        self.is_read_shut = true;
        let has_unread = !std::mem::take(&mut self.unread).is_empty();
        match self.state {
            TcpState::Close | TcpState::TimeWait => {}
            TcpState::SynSent => self.finish(),
            _ if has_unread || is_abortive => {
                let is_complete = self.has_fin && self.is_write_shut && self.unsent_bytes() == 0;
                if has_unread || !is_complete {
                    self.signal(Flag::Reset);
                }
                self.finish();
            }
            TcpState::FinWait2 => self.begin_wait(now_ns),
            _ => self.end_stream(now_ns),
        }
    }

    /// Ends the connection without notifying the peer.
    pub(crate) fn fail(&mut self, errno: Errno) {
        if !self.has_ended() {
            self.error = Some(errno);
        }
        self.finish();
    }

    /// Ends the connection as a reset does (`tcp_reset`).
    pub(crate) fn on_reset(&mut self) {
        self.fail(match self.state {
            TcpState::SynSent => Errno::ECONNREFUSED,
            TcpState::CloseWait => Errno::EPIPE,
            _ => Errno::ECONNRESET,
        });
    }

    pub(crate) fn on_segment(&mut self, segment: &Segment, now_ns: u64) {
        match (self.state, segment.flag) {
            (TcpState::Close, _) => self.outbox.extend(segment.rejection()),
            // A reset behind lost data gets a challenge acknowledgement (RFC 5961).
            (_, Flag::Reset) if segment.position > self.received => self.signal(Flag::None),
            (_, Flag::Reset) => self.on_reset(),
            (TcpState::SynReceived, Flag::Syn) => self.signal(Flag::Syn),
            (TcpState::SynSent, Flag::Syn) | (TcpState::SynReceived, _) => {
                self.state = TcpState::Established;
                self.receive(segment, now_ns);
            }
            (TcpState::SynSent, _) => {}
            (TcpState::TimeWait, _) if segment.is_bare_ack() => {}
            (TcpState::TimeWait, _) | (_, Flag::Syn | Flag::Probe) => self.signal(Flag::None),
            // An old segment is no sign of life for the keepalive timer (`tcp_sequence`).
            (_, Flag::None) if segment.data_end() < self.received => self.signal(Flag::None),
            _ => self.receive(segment, now_ns),
        }
    }

    fn receive(&mut self, segment: &Segment, now_ns: u64) {
        self.receive_ack(segment, now_ns);
        if self.has_ended() {
            return;
        }
        let is_new = !segment.data.is_empty() && segment.data_end() > self.received;
        if is_new && self.is_read_shut && self.is_write_shut {
            // No process will read the data (`tcp_rcv_state_process`).
            self.outbox.extend(segment.rejection());
            return self.on_reset();
        }
        if segment.position <= self.received && self.received <= segment.data_end() {
            let known = (self.received - segment.position) as usize;
            self.unread.extend(&segment.data[known..]);
            self.received = segment.data_end();
            if segment.flag == Flag::Fin {
                self.receive_fin(now_ns);
            }
        }
        if !segment.is_bare_ack() {
            self.signal(Flag::None);
        }
        self.send_new(now_ns);
    }

    fn receive_ack(&mut self, segment: &Segment, now_ns: u64) {
        self.heard_ns = now_ns;
        self.probes = 0;
        self.peer_window_end = self.peer_window_end.max(segment.window_end);
        if segment.ack <= self.acked {
            return;
        }
        let len = self.unacked.len().min((segment.ack - self.acked) as usize);
        self.unacked.drain(..len);
        self.acked = segment.ack;
        if std::mem::take(&mut self.is_resending) && self.acked < self.sent {
            self.send_range(self.acked, self.sent);
        }
        self.begin_wait(now_ns);
        if self.is_write_shut && self.acked == self.written {
            self.unacked = VecDeque::new();
            self.state = match self.state {
                TcpState::FinWait1 => TcpState::FinWait2,
                TcpState::Closing => TcpState::TimeWait,
                _ => TcpState::Close,
            };
        }
    }

    fn receive_fin(&mut self, now_ns: u64) {
        self.received += 1;
        self.has_fin = true;
        self.is_read_shut = true;
        self.state = match self.state {
            TcpState::FinWait1 => TcpState::Closing,
            TcpState::FinWait2 => {
                self.begin_wait(now_ns);
                TcpState::TimeWait
            }
            _ => TcpState::CloseWait,
        };
    }

    fn timer(&self) -> Option<Timer> {
        match self.state {
            TcpState::Close => None,
            TcpState::SynSent | TcpState::SynReceived => Some(Timer::Handshake),
            TcpState::TimeWait => Some(Timer::Expire),
            _ if self.acked < self.sent => Some(Timer::Resend),
            _ if self.acked < self.written => Some(Timer::ProbeWindow),
            _ if self.is_orphan => Some(Timer::Expire),
            _ => self.settings.keepalive.map(|_| Timer::Keepalive),
        }
    }

    /// When the timer expires, if it runs.
    pub(crate) fn due_ns(&self) -> Option<u64> {
        let started_ns = self.timer_started_ns;
        Some(match self.timer()? {
            timer @ (Timer::Handshake | Timer::Resend | Timer::ProbeWindow) => {
                started_ns + self.resend_wait_ns(timer)
            }
            Timer::Expire => started_ns + TIME_WAIT_NS,
            Timer::Keepalive if self.probes > 0 => {
                started_ns + self.settings.keepalive?.interval_ns
            }
            Timer::Keepalive => started_ns.max(self.heard_ns) + self.settings.keepalive?.idle_ns,
        })
    }

    fn resend_wait_ns(&self, timer: Timer) -> u64 {
        let wait_ns = match (self.resends, timer) {
            (Resends::Periodic { .. }, Timer::Handshake) => return SYN_INTERVAL_NS,
            (Resends::Periodic { interval_ns }, _) => return interval_ns,
            (Resends::Backoff(_), Timer::Handshake) => {
                SYN_INTERVAL_NS << self.timeouts.min(SYN_DOUBLINGS_MAX)
            }
            (Resends::Backoff(backoff), Timer::Resend) => backoff.wait_ns(self.timeouts),
            // Window probes do not begin with a tail loss probe.
            (Resends::Backoff(backoff), _) => backoff.wait_ns(self.timeouts + 1),
        };
        // The back-off does not delay a user timeout (`tcp_clamp_rto_to_user_timeout`).
        match self.settings.user_timeout_ns {
            Some(limit_ns) if self.timeouts > 0 && self.state != TcpState::SynReceived => {
                let waited_ns = self.timer_started_ns - self.waiting_since_ns;
                wait_ns.min(limit_ns.saturating_sub(waited_ns))
            }
            _ => wait_ns,
        }
    }

    /// True if the timer only sends probes, for as long as the peer responds to them.
    pub(crate) fn is_only_probing(&self) -> bool {
        match self.timer() {
            Some(Timer::Keepalive) => true,
            Some(Timer::ProbeWindow) => !self.is_orphan && self.settings.user_timeout_ns.is_none(),
            _ => false,
        }
    }

    /// Runs the timer if it is due.
    pub(crate) fn on_timer(&mut self, now_ns: u64) {
        let Some(timer) = self.timer().filter(|_| self.due_ns() <= Some(now_ns)) else {
            return;
        };
        self.timer_started_ns = now_ns;
        self.timeouts += 1;
        if self.has_timed_out(timer, now_ns) {
            if timer == Timer::Keepalive {
                self.signal(Flag::Reset);
            }
            return self.fail(Errno::ETIMEDOUT);
        }
        match timer {
            Timer::Handshake => self.signal(Flag::Syn),
            Timer::Resend => {
                self.is_resending = true;
                self.send_range(self.acked, self.sent.min(self.acked + PACKET_BYTES));
            }
            Timer::ProbeWindow => self.signal(Flag::Probe),
            Timer::Keepalive => {
                self.probes += 1;
                self.signal(Flag::Probe);
            }
            Timer::Expire => self.finish(),
        }
    }

    /// Follows `tcp_write_timeout`, `tcp_probe_timer` and `tcp_keepalive_timer`.
    fn has_timed_out(&self, timer: Timer, now_ns: u64) -> bool {
        let waited_ns = now_ns - self.waiting_since_ns;
        let unheard_ns = now_ns - self.heard_ns;
        match (timer, self.settings.user_timeout_ns) {
            (Timer::Expire, _) => false,
            _ if self.state == TcpState::SynReceived => waited_ns >= ACCEPT_TIMEOUT_NS,
            (Timer::Keepalive, Some(limit_ns)) => self.probes > 0 && unheard_ns >= limit_ns,
            (Timer::Keepalive, None) => self
                .settings
                .keepalive
                .is_some_and(|it| self.probes >= it.probes_max),
            (_, Some(limit_ns)) => waited_ns >= limit_ns,
            (Timer::Handshake, None) => waited_ns >= CONNECT_TIMEOUT_NS,
            (Timer::Resend, None) if self.is_orphan => waited_ns >= ORPHAN_TIMEOUT_NS,
            (Timer::Resend, None) => waited_ns >= RESEND_TIMEOUT_NS,
            (Timer::ProbeWindow, None) if self.is_orphan => waited_ns >= ORPHAN_STALL_NS,
            (Timer::ProbeWindow, None) => waited_ns.min(unheard_ns) >= RESEND_TIMEOUT_NS,
        }
    }

    fn begin_wait(&mut self, now_ns: u64) {
        self.timeouts = 0;
        self.waiting_since_ns = now_ns;
        self.timer_started_ns = now_ns;
    }

    fn finish(&mut self) {
        self.state = TcpState::Close;
        self.is_read_shut = true;
        self.is_write_shut = true;
        self.unacked = VecDeque::new();
    }

    fn end_stream(&mut self, now_ns: u64) {
        self.state = match self.state {
            TcpState::Established => TcpState::FinWait1,
            TcpState::CloseWait => TcpState::LastAck,
            _ => return,
        };
        self.is_write_shut = true;
        self.extend_stream(1, now_ns);
    }

    fn extend_stream(&mut self, len: u64, now_ns: u64) {
        if self.acked == self.written {
            self.begin_wait(now_ns);
        }
        self.written += len;
        self.send_new(now_ns);
    }

    /// Sends what the peer's window admits.
    fn send_new(&mut self, now_ns: u64) {
        let end = self.written.min(self.peer_window_end);
        if end > self.sent && !self.is_resending {
            if self.acked == self.sent {
                self.begin_wait(now_ns);
            }
            self.send_range(self.sent, end);
            self.sent = end;
        }
    }

    fn send_range(&mut self, position: u64, end: u64) {
        let is_last = self.is_write_shut && end == self.written;
        let flag = if is_last { Flag::Fin } else { Flag::None };
        let data = copy(&self.unacked, position - self.acked, end - self.acked);
        self.emit(flag, position, data);
    }

    /// Sends a segment without data.
    fn signal(&mut self, flag: Flag) {
        self.emit(flag, self.sent, Vec::new());
    }

    fn emit(&mut self, flag: Flag, position: u64, data: Vec<u8>) {
        // The peer ignores the window of a probe.
        if flag != Flag::Probe {
            self.window_end += self.window_growth();
        }
        self.outbox.push_back(Segment {
            flag,
            position,
            data,
            ack: self.received,
            window_end: self.window_end,
        });
    }

    /// By how much the next acknowledgement moves the end of the window. The first window stays
    /// until data arrives, because a program may still reduce its buffer.
    pub(crate) fn window_growth(&self) -> u64 {
        let capacity = self.settings.receive_buffer_bytes;
        let growth =
            (self.received - self.unread_bytes() + capacity).saturating_sub(self.window_end);
        if self.received > 0 && growth >= WINDOW_STEP_BYTES.min(capacity / 2) {
            growth
        } else {
            0
        }
    }
}

/// Copies the bytes of `start..end` that exist.
fn copy(bytes: &VecDeque<u8>, start: u64, end: u64) -> Vec<u8> {
    let (head, tail) = bytes.as_slices();
    let in_head = |at: u64| head.len().min(at as usize);
    let in_tail = |at: u64| tail.len().min(at as usize - in_head(at));
    [
        &head[in_head(start)..in_head(end)],
        &tail[in_tail(start)..in_tail(end)],
    ]
    .concat()
}
