#!/usr/bin/env python3
"""Usage: cowsql_write_error.py [control]     Needs Debian's packages libcowsql0 and go-cowsql, for the shell.

With libraft 0.22.1, one failed write to the log ends in SIGSEGV five seconds later. uvAliveSegmentWriteCb stores
the segment in the timer `append_retry`, but starts the timer `prepare_retry`, whose data is another struct.
A file size limit provides the error. The control sets no limit, and exits with 0.
"""

import ctypes
import resource
import subprocess
import sys
import tempfile
import time

ADDRESS = b"127.0.0.1:9001"


def execute(sql):
    return subprocess.Popen(["timeout", "20", "cowsql", "-s", ADDRESS, "db", sql])


with tempfile.TemporaryDirectory() as directory:
    cowsql = ctypes.CDLL("libcowsql.so.0")
    node = ctypes.c_void_p()
    assert cowsql.cowsql_node_create(ctypes.c_uint64(1), ADDRESS, directory.encode(), ctypes.byref(node)) == 0
    assert cowsql.cowsql_node_set_bind_address(node, ADDRESS) == 0
    assert cowsql.cowsql_node_start(node) == 0
    assert execute("create table t (n)").wait() == 0

    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    if sys.argv[1:] != ["control"]:
        resource.setrlimit(resource.RLIMIT_FSIZE, (0, limits[1]))
    insert = execute("insert into t values (1)")
    time.sleep(3)
    resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    print("the disk works again", flush=True)
    assert insert.wait() == 0
    print("the insert has succeeded")
