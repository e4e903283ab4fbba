"""Measures client latency while another client sends the most expensive requests possible.

Each kind of request is sent to a standalone server and to the leader of three servers. The test prints
the maximum latency of two other clients, a reader and a writer, and the peak memory of a server. It fails
if a latency exceeded 100 ms, or 300 ms for requests that must be processed in one step. Needs the
loopback ports 25001 to 25203.
"""

import contextlib
import multiprocessing
import pathlib
import queue
import socket
import struct
import subprocess
import tempfile
import threading
import time

import pytest

pytestmark = pytest.mark.nightly

PORT = 25000
SECONDS = 10
WAIT_MS_MAX = 100
# These requests are atomic, so the server cannot spread them over several steps.
ONE_STEP_MS_MAX = 300
ONE_STEP = {"multi of creates", "creates below 1 MB", "ephemerals and closes", "multiRead of children"}
EXISTS, GET_DATA, SET_DATA, GET_CHILDREN, SYNC = 3, 4, 5, 8, 9
MULTI, MULTI_READ, AUTH, SET_WATCHES, COUNT, CLOSE = 14, 22, 100, 101, 104, -11
OPEN_ACL = struct.pack(">iii5si6s", 1, 31, 5, b"world", 6, b"anyone")
LAST_OP = struct.pack(">i?i", -1, True, -1)


def text(value):
    return struct.pack(">i", len(value)) + value.encode()


def texts(values):
    return struct.pack(">i", len(values)) + b"".join(map(text, values))


def frame(body):
    return struct.pack(">i", len(body)) + body


def request(op, body=b"", xid=1):
    return frame(struct.pack(">ii", xid, op) + body)


def create_body(path, ephemeral=False):
    return text(path) + struct.pack(">i", 0) + OPEN_ACL + struct.pack(">i", ephemeral)


def set_data(path, data=b""):
    return request(SET_DATA, text(path) + struct.pack(">i", len(data)) + data + struct.pack(">i", -1))


def creates(paths, ephemeral=False):
    op = struct.pack(">i?i", 1, False, -1)
    return request(MULTI, b"".join(op + create_body(path, ephemeral) for path in paths) + LAST_OP)


def reads(kind, path, count):
    op = struct.pack(">i?i", kind, False, -1) + text(path) + b"\0"
    return request(MULTI_READ, op * count + LAST_OP)


def set_watches(data=(), exist=()):
    return request(SET_WATCHES, struct.pack(">q", 0) + texts(data) + texts(exist) + texts([]), -8)


class Connection:
    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.ask(frame(struct.pack(">iqiqi", 0, 0, 30000, 0, 16) + bytes(16)))

    def read(self, count):
        data = bytearray()
        while len(data) < count:
            more = self.socket.recv(count - len(data))
            if not more:
                raise EOFError
            data += more
        return data

    def response(self):
        return self.read(struct.unpack(">i", self.read(4))[0])

    def ask(self, frames):
        self.socket.sendall(frames)
        return self.response()


def many(name, count=70000):
    return [f"/{name}{i:05x}" for i in range(count)]


def pipelined(make_frames):
    """Sends the frames in a loop, and discards the responses."""

    def run(port):
        def read():
            while connection.socket.recv(1 << 20):
                pass

        connection = Connection(port)
        threading.Thread(target=read, daemon=True).start()
        frames = make_frames()
        while True:
            for data in frames:
                connection.socket.sendall(data)

    return run


def watches_and_leaves(port):
    lists = [set_watches(exist=many(f"n{i}")) for i in range(3)]
    while True:
        connection = Connection(port)
        for data in lists:
            connection.ask(data)
        connection.socket.close()


def ephemerals_and_closes(port):
    while True:
        connection = Connection(port)
        for i in range(5):
            connection.ask(creates(many(f"e{i}", 5000), ephemeral=True))
        connection.ask(request(CLOSE))


KINDS = {
    "setWatches, registered": pipelined(lambda: [set_watches(exist=many(f"n{i}")) for i in range(3)]),
    "setWatches, missed": pipelined(lambda: [set_watches(data=many("n"))]),
    "watches and leaves": watches_and_leaves,
    "multi of creates": pipelined(lambda: [creates(many(f"m{i}", 18000)) for i in range(20)]),
    "creates below 1 MB": pipelined(
        lambda: [set_data("/big", bytes(1_000_000)), *(creates(many(f"big/m{i}", 15000)) for i in range(20))]
    ),
    "ephemerals and closes": ephemerals_and_closes,
    "multiRead of data": pipelined(lambda: [reads(4, "/", 60000)]),
    "multiRead of children": pipelined(lambda: [reads(8, "/big", 20)]),
    "getChildren": pipelined(lambda: [request(GET_CHILDREN, text("/big") + b"\0") * 50]),
    "getAllChildrenNumber": pipelined(lambda: [(set_data("/big") + request(COUNT, text("/big"))) * 50]),
    "small reads": pipelined(lambda: [request(EXISTS, text("/") + b"\0") * 10000]),
    "small writes": pipelined(lambda: [set_data("/big", bytes(10)) * 10000]),
    "large writes": pipelined(lambda: [set_data("/big", bytes(1_000_000))]),
    "sync": pipelined(lambda: [request(SYNC, text("/")) * 10000]),
    "auth": pipelined(lambda: [request(AUTH, struct.pack(">i", 0) + text("digest") + text("u:" + "x" * 900_000), -4)]),
}


def wait_longest(port, frames, seconds, result):
    connection, longest = Connection(port), 0
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        begun = time.monotonic()
        connection.ask(frames)
        longest = max(longest, time.monotonic() - begun)
        time.sleep(0.002)
    result.put(longest * 1000)


def memory_mb(server):
    return int(pathlib.Path(f"/proc/{server.pid}/statm").read_text().split()[1]) * 4096 // 1_000_000


def role(number):
    try:
        with socket.create_connection(("127.0.0.1", PORT + number), 1) as word:
            word.sendall(b"srvr")
            return word.recv(1000).decode().partition("Mode: ")[2].partition("\n")[0]
    except OSError:
        return ""


def start(binary, directory, size):
    numbers = range(1, size + 1)
    members = [f"server.{n}=127.0.0.1:{PORT + 100 + n}:{PORT + 200 + n};{PORT + n}" for n in numbers]
    servers = []
    for number in numbers:
        data = pathlib.Path(directory, str(number))
        data.mkdir()
        (data / "myid").write_text(str(number))
        lines = [f"dataDir={data}", "tickTime=2000", f"clientPort={PORT + 1}", "clientPortAddress=127.0.0.1"]
        (data / "zoo.cfg").write_text("\n".join(lines + members * (size > 1)))
        with open(data / "log", "w") as log:
            servers.append(subprocess.Popen([binary, data / "zoo.cfg"], stderr=log))
    while not all(map(role, numbers)):
        time.sleep(0.1)
    return servers, next(PORT + n for n in numbers if role(n) in ("leader", "standalone"))


def measure(binary, size, kind, seconds):
    with tempfile.TemporaryDirectory() as directory:
        servers, port = start(binary, directory, size)
        prepared = Connection(port)
        prepared.ask(request(1, create_body("/big")))
        for i in range(10):
            prepared.ask(creates(many(f"big/{i}", 5000)))
        result, processes = multiprocessing.Queue(), []
        for frames in (request(EXISTS, text("/") + b"\0"), set_data("/")):
            wait = (port, frames, seconds, result)
            processes.append(multiprocessing.Process(target=wait_longest, args=wait))
        processes.append(multiprocessing.Process(target=KINDS[kind], args=(port,), daemon=True))
        for process in processes:
            process.start()
        waits, memory = [], 0
        while len(waits) < 2:
            memory = max([memory, *map(memory_mb, servers)])
            with contextlib.suppress(queue.Empty):
                waits.append(result.get(timeout=0.05))
        for process in (*processes, *servers):
            process.kill()
        for server in servers:
            server.wait()
        print(f"servers: {size}  {kind:24} max latency: {max(waits):5.0f} ms, memory: {memory} MB", flush=True)
        return max(waits)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("size", [1, 3])
def test_latency_is_bounded(binary, size, kind):
    assert measure(binary, size, kind, SECONDS) <= (ONE_STEP_MS_MAX if kind in ONE_STEP else WAIT_MS_MAX)
