"""Makes the socket calls of one machine, on Linux and in the simulator.

    peer.py PROGRAM MACHINE [START]

PROGRAM is a round as JSON. With START, a Unix time, the clock paces the steps. Otherwise, the peer
prints `waiting` and reads a line before each half of a step. It prints what it observes as
`observed SEQUENCE STEP END call|poll RESULT SENT RECEIVED`, with the totals in bytes.
"""

import ctypes
import errno
import json
import select
import socket
import struct
import sys
import time

# A step outlasts the timeouts that `End` sets, which in turn outlast the loss of one probe in a power cut.
STEP_S = 5
DRAIN_PAUSE_S = 0.1
DRAIN_ATTEMPTS = 40
FIRST_PORT = 10000
# Linux doubles both sizes. A flood exceeds what the receiver can hold, so some of it stays with the sender.
SEND_BUFFER_BYTES = 64 << 10
RECEIVE_BUFFER_BYTES = 16 << 10
FLOOD = bytes(2 << 20)
EVENTS = {"IN": select.POLLIN, "RDHUP": select.POLLRDHUP, "HUP": select.POLLHUP, "ERR": select.POLLERR}


class End:
    """One end of a connection. Its calls never block, and return a result or None for `ok`."""

    def __init__(self, address):
        self.address = address
        self.socket = None
        self.is_listening = False
        self.has_flooded = False
        self.sent = 0
        self.received = 0

    def call(self, name):
        """Makes a call and returns its result, or the name of its error."""
        is_open = self.socket is not None or name in ("listen", "connect")
        if not is_open or self.is_listening and name not in ("accept", "close"):
            return "skipped"
        try:
            return getattr(self, name)() or "ok"
        except OSError as error:
            return errno.errorcode[error.errno]

    def events(self):
        """Returns the socket's events, except for POLLOUT, which depends on how Linux counts memory."""
        poll = select.poll()
        poll.register(self.socket, select.POLLIN | select.POLLRDHUP)
        mask = sum(events for _, events in poll.poll(0))
        return "|".join(name for name, bit in EVENTS.items() if mask & bit) or "none"

    def adopt(self, new):
        self.socket = new
        new.setblocking(False)
        new.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SEND_BUFFER_BYTES)
        new.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
        new.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def listen(self):
        self.adopt(socket.socket())
        self.socket.bind(self.address)
        self.socket.listen()
        self.is_listening = True

    def connect(self):
        self.adopt(socket.socket())
        self.socket.connect(self.address)

    def accept(self):
        with self.socket as listener:
            self.adopt(listener.accept()[0])
        self.is_listening = False

    def send(self, data=bytes(100)):
        try:
            count = self.socket.send(data)
        except BlockingIOError:
            # The free space after a flood depends on how Linux counts memory.
            if not self.has_flooded:
                raise
            count = 0
        self.sent += count
        return "unbounded" if count == len(FLOOD) else None

    def flood(self):
        self.has_flooded = True
        return self.send(FLOOD)

    def drain(self):
        while data := self.socket.recv(64 << 10):
            self.received += len(data)
        return "EOF"

    def peek(self):
        return "data" if self.socket.recv(1, socket.MSG_PEEK) else "EOF"

    def bad_recv(self):
        unmapped = (ctypes.c_char * 100).from_address(8)
        return "data" if self.socket.recv_into(unmapped) else "EOF"

    def error(self):
        return errno.errorcode.get(self.socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR))

    def shut_read(self):
        self.socket.shutdown(socket.SHUT_RD)

    def shut_write(self):
        self.socket.shutdown(socket.SHUT_WR)

    def shut_both(self):
        self.socket.shutdown(socket.SHUT_RDWR)

    def close(self):
        self.socket.close()
        self.socket = None

    def abort(self):
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.close()

    def send_close(self):
        self.send()
        self.close()

    def keepalive(self):
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 1)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 1)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 2)
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)

    def user_timeout(self):
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 3000)


def make_calls(ends, calls):
    """Makes the calls of a step, and returns their results. Both are indexed like `ends`."""
    results = {key: ends[key].call(name) for key, name in calls.items()}
    for _ in range(DRAIN_ATTEMPTS):
        # Data may follow the end of the stream after `shut_read`.
        unfinished = [key for key in calls if calls[key] == "drain" and results[key] in ("EAGAIN", "EOF")]
        if not unfinished:
            break
        time.sleep(DRAIN_PAUSE_S)
        results.update({key: ends[key].call("drain") for key in unfinished})
    return results


def wait(start, offset_s):
    """Waits for the next half of a step."""
    if start is None:
        print("waiting", flush=True)
        input()
    else:
        sys.stdout.flush()
        time.sleep(start + offset_s - time.time())


def run(program, machine, start):
    sequences = program["sequences"]
    ends = {
        (number, role): End((f"10.0.0.{sequence['machines']['server']}", FIRST_PORT + number))
        for number, sequence in enumerate(sequences)
        for role, place in sequence["machines"].items()
        if place == machine
    }
    for step in range(len(sequences[0]["steps"])):
        wait(start, step * STEP_S)
        if program["faults"].get(str(step)) == {"kind": "half-open", "machine": machine}:
            for end in ends.values():
                if end.socket:
                    end.abort()
        calls = {(number, role): name for number, role in ends if (name := sequences[number]["steps"][step].get(role))}
        for (number, role), result in make_calls(ends, calls).items():
            end = ends[number, role]
            print("observed", number, step, role, "call", result, end.sent, end.received)
        wait(start, (step + 0.9) * STEP_S)
        for (number, role), end in ends.items():
            if end.socket:
                print("observed", number, step, role, "poll", end.events(), end.sent, end.received)
    # Keep the sockets open while the other machine observes.
    wait(start, 1000)


def main():
    # The simulator makes output unbuffered, which would cost a system call for each word.
    sys.stdout.reconfigure(line_buffering=False, write_through=False)
    with open(sys.argv[1]) as file:
        program = json.load(file)
    start = int(sys.argv[3]) if sys.argv[3:] else None
    if start and time.time() > start:
        # The simulator has restarted this machine, whose sequences are over.
        wait(start, 1000)
    run(program, int(sys.argv[2]), start)


if __name__ == "__main__":
    main()
