"""Tests what a client still receives after the server has ended its connection."""

import os
import select
import socket
import ssl
import struct

import pytest

from .ensemble import SECURE, wait_until
from .tls import create_ca, start_with_tls
from .wire import CLOSE, GET_DATA, Session, error_of, frame, read, request, set_data

pytestmark = pytest.mark.skipif(os.environ["ZOOKEEPER_CLUSTER_SIZE"] != "1", reason="runs in only one suite")

# The server's kernel takes all of the first response, and only a part of the second.
IN_KERNEL, IN_SERVER = 14_000, 1_000_000


class Reader(Session):
    """A session with a small receive buffer, so that its unread response stays on the server's host."""

    def __init__(self, port, context=None):
        self.socket = socket.socket()
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2048)
        self.socket.connect(("127.0.0.1", port))
        if context:
            self.socket = context.wrap_socket(self.socket)
        self.key = bytes(self.ask(frame(struct.pack(">iqiq", 0, 0, 10_000, 0) + frame(bytes(16))))[8:36])

    def request_data(self, size, then=b""):
        """Returns once the server has begun to send a response of that size."""
        self.call(set_data("/", bytes(size)))
        self.socket.sendall(read(GET_DATA, "/") + then)
        select.select([self.socket], [], [])

    def is_reset_while_reading(self):
        """Reads 2 KB per second until the connection ends, or for far longer than the server may wait."""
        errors = select.poll()
        errors.register(self.socket, select.POLLERR)
        # Below TLS, which would take a whole record from the socket.
        with socket.fromfd(self.socket.fileno(), socket.AF_INET, socket.SOCK_STREAM) as raw:
            for _ in range(80):
                if events := errors.poll(250):
                    return bool(events[0][1] & select.POLLERR)
                if not raw.recv(500):
                    break
        return False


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
    [("moved", IN_SERVER), *((end, IN_KERNEL) for end in ("moved", "oversized", "half-closed", "stopped"))],
)
def test_a_slow_reader_does_not_get_the_rest_of_its_response(served, end, size):
    server, reader = served
    reader.request_data(size)
    if end == "moved":
        Session(server, resume=reader.key)
    elif end == "oversized":
        reader.socket.sendall(struct.pack(">i", 1 << 30))
    elif end == "half-closed":
        socket.socket.shutdown(reader.socket, socket.SHUT_WR)
    else:
        server.process.terminate()
    assert reader.is_reset_while_reading()


def test_a_prompt_reader_gets_the_reply_to_its_close(served):
    _, reader = served
    reader.request_data(IN_SERVER, then=request(CLOSE))
    assert len(reader.response()) > IN_SERVER
    assert error_of(reader.response()) == 0
    assert reader.socket.recv(1) == b""


def test_a_prompt_reader_gets_its_last_reply_at_a_planned_shutdown(served):
    server, reader = served
    reader.request_data(IN_SERVER)
    server.process.terminate()
    wait_until(lambda: "stopping" in server.log(), "the server to stop")
    assert len(reader.response()) > IN_SERVER
    assert server.process.wait() == 0
