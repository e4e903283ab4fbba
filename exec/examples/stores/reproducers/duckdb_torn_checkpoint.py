#!/usr/bin/env python3
"""DuckDB: a database cannot be opened after a power cut during a checkpoint.

Versions  2.0.1.
Promise   Transactions are ACID, so committed data survives a crash.
Observed  Opening the database fails with "Corrupt database file".
Cause     A checkpoint puts new metadata into free slots of a block that the current header still refers to.
          MetadataManager::Flush rewrites that block of 256 KiB in place, and one checksum covers all of it. If only
          a part of the write reaches the disk, the previous checkpoint is unreadable too.
Remedy    Write new metadata only to blocks that the current header does not refer to, or give each slot its own
          sectors and checksum. We have not tested a patch.
Control   Lets the whole block reach the disk before the power cut.

    python3 -m venv venv && venv/bin/pip install duckdb==2.0.1
    sudo venv/bin/python duckdb_torn_checkpoint.py [--control]

The database is on ext4 in a loop device, with the default mount options. Needs strace, which kills the checkpoint at
its first sync of the database. The script then imitates an interrupted sync: it asks the kernel to write back only
the block's first page. It changes no byte of the file.
Exit code: 1 if the defect occurs, 0 if it does not, and 2 if the set-up fails.
"""

import argparse
import contextlib
import ctypes
import os
import pathlib
import signal
import subprocess
import sys
import tempfile

DATABASE = pathlib.Path("disk/db")
PAGE_SIZE = 4096
BLOCK_SIZE = 256 * 1024
# The first block follows three headers. In this database, it holds the metadata.
BLOCK_OFFSET = 3 * PAGE_SIZE
SYNC_FILE_RANGE_WRITE_AND_WAIT = 7

EXECUTE = """
import os, sys, duckdb

connection = duckdb.connect(sys.argv[1])
print(connection.execute(sys.argv[2]).fetchall(), flush=True)
os._exit(0)  # Closing the database would cause a checkpoint.
"""


def reproduce():
    shell("truncate -s 300M disk.img && mkfs.ext4 -q -b 4096 disk.img")
    with mount("disk.img"):
        creation = execute("CREATE TABLE t AS SELECT 1 AS n; CHECKPOINT; INSERT INTO t VALUES (2)")
        require(creation.returncode == 0, creation.stderr)
        shell("sync -f disk")
        old_block = read_block()

        kill_at_sync = f"strace -f -o /dev/null -P {DATABASE} -e inject=fsync,fdatasync:signal=KILL".split()
        checkpoint = execute("CHECKPOINT", kill_at_sync)
        require(checkpoint.returncode == -signal.SIGKILL, f"the checkpoint was not killed: {checkpoint.stderr}")
        new_block = read_block()
        write_back(BLOCK_SIZE if options.control else PAGE_SIZE)
        # The power cut: the image has only what ext4 has written to its device.
        shell("cp disk.img cut.img")

    with mount("cut.img"):
        if new_block != old_block and not options.control:
            require(read_block() not in (old_block, new_block), "the kernel wrote back all of the block or none")
        query = execute("SELECT n FROM t ORDER BY n")
    if "Corrupt database file" in query.stderr:
        print(query.stderr.strip())
        return True
    require(query.returncode == 0, query.stderr)
    rows = query.stdout.strip()
    print(f"the rows 1 and 2 were committed; the table has {rows}")
    return rows != "[(1,), (2,)]"


def execute(sql, wrapper=()):
    return subprocess.run([*wrapper, sys.executable, "-c", EXECUTE, DATABASE, sql], capture_output=True, text=True)


def read_block():
    return DATABASE.read_bytes()[BLOCK_OFFSET : BLOCK_OFFSET + BLOCK_SIZE]


def write_back(size):
    """Makes the kernel write the block's first `size` bytes from the page cache to the device."""
    sync_file_range = ctypes.CDLL(None).sync_file_range
    sync_file_range.argtypes = [ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint]
    with DATABASE.open("rb") as file:
        result = sync_file_range(file.fileno(), BLOCK_OFFSET, size, SYNC_FILE_RANGE_WRITE_AND_WAIT)
    require(result == 0, "sync_file_range failed")


def shell(command):
    subprocess.run(command, shell=True, check=True)


@contextlib.contextmanager
def mount(image):
    shell(f"mkdir -p disk && mount -o loop {image} disk")
    try:
        yield
    finally:
        shell("umount disk")


def require(condition, failure):
    if not condition:
        raise RuntimeError(failure)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--control", action="store_true")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        with tempfile.TemporaryDirectory() as work:
            os.chdir(work)
            has_defect = reproduce()
    except Exception as error:
        print(f"SET-UP FAILED: {type(error).__name__}: {error}", file=sys.stderr)
        sys.exit(2)
    print("DEFECT" if has_defect else "NO DEFECT")
    sys.exit(1 if has_defect else 0)
