"""Usage: dqlite_server.py dqlite|cowsql ID IP:PORT SNAPSHOT_ENTRIES

Runs one node of either library in the working directory, until SIGTERM. Node 1 bootstraps the cluster.
"""

import ctypes
import signal
import sys

name, node_id, address, snapshot_entries = sys.argv[1:]
library = ctypes.CDLL(f"lib{name}.so.0")
library_error = library[f"{name}_node_errmsg"]
library_error.restype = ctypes.c_char_p
node = ctypes.c_void_p()


def call(function, *arguments):
    if library[f"{name}_node_{function}"](*arguments) != 0:
        sys.exit(f"error: {function} failed: {library_error(node).decode()}")


signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
call("create", ctypes.c_uint64(int(node_id)), address.encode(), b".", ctypes.byref(node))
call("set_bind_address", node, address.encode())
# The election timeout is 15 times this latency.
call("set_network_latency_ms", node, 50)
call("set_snapshot_params", node, int(snapshot_entries), int(snapshot_entries))
call("start", node)
signal.sigwait([signal.SIGTERM])
call("stop", node)
