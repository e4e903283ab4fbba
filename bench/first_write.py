"""Measures how long an ensemble takes to acknowledge a write after a fault."""

import asyncio
import contextlib
import struct
import time

from ensemble import CONNECT_REQUEST, HOST, BenchError

# Length, xid, operation, path, an empty value and any version.
SET_DATA_REQUEST = struct.pack(">iiii8sii", 28, 1, 5, 8, b"/zkbench", 0, -1)
TIMEOUT_SECONDS = 300
ATTEMPT_SECONDS = 10
# The interval between attempts grows with the wait, so that they take little CPU time from the servers.
INTERVAL_SECONDS_MIN = 0.005
INTERVAL_SHARE = 0.03


def measure(servers, since):
    """Returns the seconds from the monotonic time `since` until any server acknowledges a new session's write."""
    return asyncio.run(poll(servers, since))


async def poll(servers, since):
    acknowledged = asyncio.Event()
    # Attempts overlap, because a starting server may never reply on a connection that it has accepted.
    # The list keeps them from being garbage collected until `asyncio.run` cancels them.
    attempts = []
    while not acknowledged.is_set():
        elapsed = time.monotonic() - since
        if elapsed > TIMEOUT_SECONDS:
            raise BenchError(f"no write succeeded within {TIMEOUT_SECONDS} s; see {servers[0].home.parent}/*/log")
        for server in servers:
            server.check_running()
            attempts.append(asyncio.create_task(attempt_write(server.port, acknowledged)))
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(acknowledged.wait(), max(INTERVAL_SECONDS_MIN, elapsed * INTERVAL_SHARE))
    return time.monotonic() - since


async def attempt_write(port, acknowledged):
    with contextlib.suppress(OSError, asyncio.IncompleteReadError):
        async with asyncio.timeout(ATTEMPT_SECONDS):
            reader, writer = await asyncio.open_connection(HOST, port)
            with contextlib.closing(writer):
                writer.write(CONNECT_REQUEST)
                await read_frame(reader)
                writer.write(SET_DATA_REQUEST)
                _xid, _zxid, error_code = struct.unpack_from(">iqi", await read_frame(reader))
                if error_code == 0:
                    acknowledged.set()


async def read_frame(reader):
    length = int.from_bytes(await reader.readexactly(4), "big")
    return await reader.readexactly(length)
