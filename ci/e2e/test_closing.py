"""Tests what a client still receives after the server has ended its connection."""

import contextlib
import os
import socket
import ssl
import struct
import time

import pytest

from .ensemble import SECURE, wait_until
from .tls import create_ca, start_with_tls
from .wire import CLOSE, GET_DATA, Session, error_of, frame, read, request, set_data

pytestmark = pytest.mark.skipif(os.environ["ZOOKEEPER_CLUSTER_SIZE"] != "1", reason="runs in only one suite")

# The server's kernel takes all of the first response, and only a part of the second.
IN_KERNEL, IN_SERVER = 200_000, 1_000_000


class Reader(Session):
    """A session with a small receive buffer, so that its unread response stays on the server's host."""

    def __init__(self, port, context=None):
        self.socket = socket.socket()
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 8192)
        self.socket.connect(("127.0.0.1", port))
        if context:
            self.socket = context.wrap_socket(self.socket)
        self.key = bytes(self.ask(frame(struct.pack(">iqiq", 0, 0, 10_000, 0) + frame(bytes(16))))[8:36])

    def begin_reading(self, size, then=b""):
        """Returns the length of a response of that size, once the server has begun to send it."""
        self.call(set_data("/", bytes(size)))
        self.socket.sendall(read(GET_DATA, "/") + then)
        return struct.unpack(">i", self.read(4))[0]

    def read_slowly(self):
        """Reads at most 20 KB per second until the connection ends, and returns the number of bytes."""
        count = 0
        with contextlib.suppress(OSError):
            while count < IN_KERNEL and (data := self.socket.recv(2000)):
                count += len(data)
                time.sleep(0.1)
        return count


@pytest.fixture(params=["plaintext", "tls"])
def served(request, ensemble, tmp_path):
    create_ca(tmp_path, "good")
    [server] = ensemble.create(1)
    start_with_tls(ensemble, server, "good")
    server.wait_until_serving()
    if request.param == "plaintext":
        return server, Reader(server.port)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.load_cert_chain(tmp_path / "good.pem")
    return server, Reader(SECURE + server.id, context)


@pytest.mark.parametrize(
    ("end", "size"),
    [("moved", IN_KERNEL), ("moved", IN_SERVER), ("oversized", IN_KERNEL), ("stopped", IN_KERNEL)],
)
def test_a_slow_reader_does_not_get_the_rest_of_its_response(served, end, size):
    server, reader = served
    reader.begin_reading(size)
    if end == "moved":
        Session(server, resume=reader.key)
    elif end == "oversized":
        reader.socket.sendall(struct.pack(">i", 1 << 30))
    else:
        server.process.terminate()
    assert reader.read_slowly() < IN_KERNEL * 3 // 4


def test_a_prompt_reader_gets_the_reply_to_its_close(served):
    _, reader = served
    reader.read(reader.begin_reading(IN_SERVER, then=request(CLOSE)))
    assert error_of(reader.response()) == 0
    assert reader.socket.recv(1) == b""


def test_a_prompt_reader_gets_its_last_reply_at_a_planned_shutdown(served):
    server, reader = served
    length = reader.begin_reading(IN_SERVER)
    server.process.terminate()
    wait_until(lambda: "stopping" in server.log(), "the server to stop")
    assert len(reader.read(length)) > IN_SERVER
    assert server.process.wait() == 0
