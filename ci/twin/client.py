"""Runs ordinary clients of a ZooKeeper ensemble in one thread, and prints what they observed.

    client.py HOST,HOST,... SEED BEGIN FAULT END

The clients connect from BEGIN, and measure from FAULT to END, in seconds since the start of this process.

Each server starts with a writer (30 s session), a reader (10 s) and two idle clients (6 s and 18 s). Each of them holds
a lock, and opens a new session if its session expires. Two more holders (10 s and 30 s) die as the faults begin. A
visitor opens and closes a session every 3 s. Pings, timeouts and the order of reconnects imitate the Java client.

After any change to the requests, the timers or the order of random samples, record both systems again.
"""

import json
import random
import select
import socket
import struct
import sys
import time
from collections import namedtuple
from enum import Enum

Kind = Enum("Kind", "WRITER READER IDLE DEAD VISITOR")
State = Enum("State", "ASLEEP CONNECTING HANDSHAKING CONNECTED DEAD")
Request = Enum("Request", "PARENT LOCK WRITE READ CLOSE")
Write = namedtuple("Write", "acknowledged_at version")
Stat = namedtuple("Stat", "czxid mzxid ctime mtime version cversion aversion owner length children pzxid")

# The mean time between a response and the next request.
THINK_SECONDS = {Kind.WRITER: 0.5, Kind.READER: 1.0}
# A longer wait for a success counts as a stall.
STALL_SECONDS = 1.0

CLIENT_PORT = 2181
OP_CREATE = 1
OP_SET_DATA = 5
OP_PING = 11
OP_GET_CHILDREN2 = 12
OP_CLOSE_SESSION = -11
PING_XID = -2
PERSISTENT = 0
EPHEMERAL = 1
ALL_PERMISSIONS = 31
ANY_VERSION = -1
FALSE = b"\0"
STAT = struct.Struct(">qqqqiiiqiiq")


def encode_int(number):
    return struct.pack(">i", number)


def encode_string(text):
    return encode_int(len(text)) + text.encode()


def encode_create(path, mode):
    """Encodes a request for an empty znode with the open ACL."""
    acl = encode_int(1) + encode_int(ALL_PERMISSIONS) + encode_string("world") + encode_string("anyone")
    return encode_string(path) + encode_string("") + acl + encode_int(mode)


def decode_stat(frame):
    """Decodes the Stat at the end of a response."""
    return Stat(*STAT.unpack(frame[-STAT.size :]))


class Lock:
    """An ephemeral znode. `gone_at` is the time at which a reader first saw that it had been deleted."""

    def __init__(self, name, zxid):
        self.name = name
        self.zxid = zxid
        self.gone_at = None


class Run:
    """The settings, the clock and the observations that all clients share."""

    def __init__(self, hosts, seed, begin, fault, end):
        self.hosts = [socket.gethostbyname(host) for host in hosts]
        self.seed = seed
        self.begin = begin
        self.fault = fault
        self.end = end
        self.origin = time.monotonic()
        self.now = 0.0
        self.clients_by_socket = {}
        self.events = []
        self.writes = []
        self.locks = []
        self.staleness = 0.0

    def read_clock(self):
        self.now = time.monotonic() - self.origin

    def is_measuring(self):
        return self.now >= self.fault

    def observe_read(self, frame):
        """Records which writes a listing of /locks has missed, and which locks have gone."""
        stat = decode_stat(frame)
        for write in self.writes[-200:]:
            if write.version > stat.version:
                self.staleness = max(self.staleness, self.now - write.acknowledged_at)
        for lock in self.locks:
            if lock.gone_at is None and stat.pzxid > lock.zxid and encode_string(lock.name) not in frame:
                lock.gone_at = self.now


class Client:
    """A client with at most one request in flight. It first connects to the server with the index `home`."""

    def __init__(self, run, kind, timeout, home):
        self.run = run
        self.kind = kind
        self.timeout = timeout
        self.name = f"{kind.name.lower()}{timeout}-{home + 1}"
        self.random = random.Random(f"{run.seed} {self.name}")

        others = [host for host in run.hosts if host != run.hosts[home]]
        self.random.shuffle(others)
        self.hosts = [run.hosts[home], *others]
        self.host_index = 0
        self.last_connected_index = 0
        self.has_connected = False

        self.state = State.ASLEEP
        self.wake_at = run.begin + self.random.uniform(0, 3)
        self.socket = None
        self.buffer = b""
        self.sent_at = 0.0
        self.received_at = 0.0

        self.forget_session()
        self.xid = 0
        self.lock_attempts = 0
        self.pending = None
        self.next_request_at = 0.0

        self.waiting_since = None
        self.waits = []
        self.disconnections = 0
        self.expiries = 0
        self.overlap = 0.0

    def forget_session(self):
        self.session = 0
        self.password = bytes(16)
        self.zxid = 0
        self.lock = None

    def log(self, event):
        """Saves an event for the end of the run, because printing it now would change the schedule."""
        if self.run.is_measuring() and self.kind != Kind.VISITOR:
            self.run.events.append(f"{self.run.now - self.run.fault:.2f} {self.name} {event}")

    def connect(self):
        if self.kind == Kind.VISITOR and self.waiting_since is None:
            self.waiting_since = self.run.now
        self.socket = socket.socket(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.connect_ex((self.hosts[self.host_index], CLIENT_PORT))
        self.run.clients_by_socket[self.socket] = self
        self.state = State.CONNECTING
        self.received_at = self.run.now
        self.buffer = b""

    def close(self):
        if self.socket:
            del self.run.clients_by_socket[self.socket]
            self.socket.close()
        self.socket = None
        self.pending = None

    def reconnect_after(self, seconds):
        self.close()
        self.state = State.ASLEEP
        self.wake_at = self.run.now + seconds

    def die(self):
        """Closes the connection for good, and leaves the session to expire."""
        self.close()
        self.state = State.DEAD

    def disconnect(self, reason):
        """Moves to the next server after up to a second, and waits another second after trying all servers."""
        if self.state == State.CONNECTED and self.run.is_measuring():
            self.disconnections += 1
            self.log(f"disconnected from {self.hosts[self.host_index]}: {reason}")
            self.record_overlap()
        self.reconnect_after(self.random.random())
        if self.has_connected or self.run.is_measuring():
            self.host_index = (self.host_index + 1) % len(self.hosts)
            if self.host_index == self.last_connected_index:
                self.wake_at += 1

    def send(self, body):
        self.sent_at = self.run.now
        try:
            self.socket.send(encode_int(len(body)) + body)
        except OSError:
            self.disconnect("reset")

    def send_request(self, request, opcode, body=b""):
        self.xid += 1
        self.pending = request
        self.send(encode_int(self.xid) + encode_int(opcode) + body)

    def lock_name(self):
        return f"{self.name}.{self.lock_attempts}"

    def take_lock(self):
        self.lock_attempts += 1
        self.send_request(Request.LOCK, OP_CREATE, encode_create(f"/locks/{self.lock_name()}", EPHEMERAL))

    def is_thinking(self):
        return self.kind in THINK_SECONDS and self.pending is None

    def read_deadline(self):
        return self.received_at + self.timeout * 2 / 3

    def deadline(self):
        """Returns the time at which `handle_timer` is due."""
        if self.state == State.DEAD:
            return self.run.end
        if self.state == State.ASLEEP:
            return self.wake_at
        if self.state != State.CONNECTED:
            return self.received_at + self.timeout / len(self.hosts)
        ping_at = self.sent_at + min(max(self.timeout / 3 - 1, 1), 10)
        request_at = self.next_request_at if self.is_thinking() else self.run.end
        return min(ping_at, request_at, self.read_deadline())

    def handle_timer(self):
        if self.state == State.ASLEEP:
            self.connect()
        elif self.state != State.CONNECTED or self.run.now >= self.read_deadline():
            self.disconnect("timeout")
        elif not self.is_thinking() or self.run.now < self.next_request_at:
            self.send(encode_int(PING_XID) + encode_int(OP_PING))
        elif self.kind == Kind.WRITER:
            body = encode_string("/locks") + encode_string("x" * 100) + encode_int(ANY_VERSION)
            self.send_request(Request.WRITE, OP_SET_DATA, body)
        else:
            self.send_request(Request.READ, OP_GET_CHILDREN2, encode_string("/locks") + FALSE)

    def handle_socket(self):
        """Sends the handshake on a new connection, or handles the frames that have arrived."""
        if self.state == State.CONNECTING:
            self.state = State.HANDSHAKING
            header = struct.pack(">iqiqi", 0, self.zxid, self.timeout * 1000, self.session, len(self.password))
            self.send(header + self.password + FALSE)
            return
        try:
            data = self.socket.recv(65536)
        except OSError:
            data = b""
        if not data:
            self.disconnect("closed")
            return
        self.buffer += data
        self.received_at = self.run.now
        while self.socket and len(self.buffer) >= 4:
            end = 4 + int.from_bytes(self.buffer[:4], "big")
            if len(self.buffer) < end:
                break
            frame = self.buffer[4:end]
            self.buffer = self.buffer[end:]
            if self.state == State.HANDSHAKING:
                self.handle_handshake(frame)
            else:
                self.handle_response(frame)

    def handle_handshake(self, frame):
        timeout, session, password = struct.unpack_from(">4xiq4x16s", frame)
        if timeout <= 0:
            self.expiries += 1
            self.log("expired")
            self.forget_session()
            self.reconnect_after(0)
            return
        self.session = session
        self.password = password
        self.state = State.CONNECTED
        self.last_connected_index = self.host_index
        self.has_connected = True
        self.log(f"connected to {self.hosts[self.host_index]}")
        if self.kind == Kind.VISITOR:
            self.record_success()
            self.send_request(Request.CLOSE, OP_CLOSE_SESSION)
        elif self.lock is None and self.run.is_measuring():
            self.take_lock()
        elif self.lock is None:
            self.send_request(Request.PARENT, OP_CREATE, encode_create("/locks", PERSISTENT))

    def handle_response(self, frame):
        xid, zxid, error = struct.unpack_from(">iqi", frame)
        if xid < 0:
            return
        request = self.pending
        self.pending = None
        self.zxid = max(self.zxid, zxid)
        if request == Request.PARENT:
            self.take_lock()
        elif request == Request.CLOSE:
            self.forget_session()
            self.reconnect_after(3)
            self.host_index = self.random.randrange(len(self.hosts))
            self.last_connected_index = self.host_index
        elif error:
            self.next_request_at = self.run.now + THINK_SECONDS.get(self.kind, 0)
            self.log(f"error {error}")
        elif request == Request.LOCK:
            self.lock = Lock(self.lock_name(), zxid)
            self.run.locks.append(self.lock)
        elif request == Request.WRITE:
            self.run.writes.append(Write(self.run.now, decode_stat(frame).version))
            self.record_success()
        elif request == Request.READ:
            self.run.observe_read(frame)
            self.record_success()

    def record_success(self):
        """Ends the current wait, and schedules the next request."""
        if self.run.is_measuring() and self.waiting_since is not None:
            self.waits.append(self.run.now - self.waiting_since)
        self.next_request_at = self.run.now + THINK_SECONDS.get(self.kind, 0) * self.random.uniform(0.8, 1.2)
        self.waiting_since = self.next_request_at if self.kind in THINK_SECONDS else None

    def record_overlap(self):
        """Adds the time for which the client has stayed connected since its lock has gone."""
        if self.lock and self.lock.gone_at is not None:
            self.overlap += self.run.now - self.lock.gone_at

    def finish(self):
        """Records the wait and the overlap that the end of the run has interrupted."""
        if self.waiting_since is not None:
            self.waits.append(self.run.end - self.waiting_since)
        if self.state == State.CONNECTED:
            self.record_overlap()


def poll(run, clients, until):
    """Handles the timers that are due, and then waits for a socket, the next timer or the time `until`."""
    for client in clients:
        if client.deadline() <= run.now:
            client.handle_timer()
    wake_at = min(until, *(client.deadline() for client in clients))
    connecting = [client.socket for client in run.clients_by_socket.values() if client.state == State.CONNECTING]
    receiving = [client.socket for client in run.clients_by_socket.values() if client.state != State.CONNECTING]
    readable, writable, _ = select.select(receiving, connecting, [], max(wake_at - run.now, 0) + 0.001)
    run.read_clock()
    for ready in readable + writable:
        run.clients_by_socket[ready].handle_socket()
    run.read_clock()


def measure_gap(run):
    """Returns the longest time without an acknowledged write, from the last write before the faults."""
    previous = 0.0
    longest = 0.0
    for write in run.writes:
        if write.acknowledged_at >= run.fault:
            longest = max(longest, write.acknowledged_at - previous)
        previous = write.acknowledged_at
    return max(longest, run.end - previous)


def measure_stall(clients, kind):
    """Returns the mean time that the clients of one kind have spent in stalls."""
    chosen = [client for client in clients if client.kind == kind]
    return sum(wait for client in chosen for wait in client.waits if wait > STALL_SECONDS) / len(chosen)


def observe(run):
    """Runs the clients, and returns the figures that figures.py describes."""
    live = [
        Client(run, kind, timeout, home)
        for kind, timeout in [(Kind.WRITER, 30), (Kind.READER, 10), (Kind.IDLE, 6), (Kind.IDLE, 18)]
        for home in range(len(run.hosts))
    ]
    dead10 = Client(run, Kind.DEAD, timeout=10, home=0)
    dead30 = Client(run, Kind.DEAD, timeout=30, home=1)
    holders = [*live, dead10, dead30]
    clients = [*holders, Client(run, Kind.VISITOR, timeout=10, home=0)]

    ready_at = run.fault - 0.2
    run.read_clock()
    while run.now < ready_at:
        poll(run, clients, ready_at)
    for holder in holders:
        if holder.lock is None or holder.state != State.CONNECTED or holder.host_index != 0:
            sys.exit(f"client.py: {holder.name} did not hold a lock on its first server before the faults")
    dead10.die()
    dead30.die()
    while run.now < run.end:
        poll(run, clients, run.end)
    for client in clients:
        client.finish()

    return {
        "gap": measure_gap(run),
        "write_stall": measure_stall(clients, Kind.WRITER),
        "read_stall": measure_stall(clients, Kind.READER),
        "open_stall": measure_stall(clients, Kind.VISITOR),
        "drops": sum(client.disconnections for client in live),
        "expired": sum(client.expiries for client in live),
        "dead10": (dead10.lock.gone_at or run.end) - run.fault,
        "dead30": (dead30.lock.gone_at or run.end) - run.fault,
        "stale": run.staleness,
        "overlap": max(client.overlap for client in live),
    }


def main():
    if len(sys.argv) != 6:
        sys.exit(__doc__)
    hosts, seed, begin, fault, end = sys.argv[1:]
    run = Run(hosts.split(","), int(seed), float(begin), float(fault), float(end))
    figures = observe(run)
    for event in run.events:
        print("EVENT", event)
    print("FIGURES", json.dumps({name: round(value, 1) for name, value in figures.items()}), flush=True)


if __name__ == "__main__":
    main()
