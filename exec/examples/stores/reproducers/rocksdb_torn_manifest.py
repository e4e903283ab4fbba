#!/usr/bin/env python3
"""RocksDB: a database cannot be opened after a power cut during a sync of its MANIFEST.

Versions  9.8.4, in rocksdict 0.3.29.
Promise   After a system failure, the MANIFEST restores the latest consistent state (the wiki's page "MANIFEST").
Observed  Opening the database fails with "Corruption: checksum mismatch".
Cause     Recovery ignores a last record that is too short, but not one that has its full length and lacks a page.
          The record was never synced, and the write-ahead log still has the data.
Remedy    Ignore a corrupt last record if all files of the previous state exist. We have not tested a patch.
Control   Lets only the record's first page reach the disk, so that the record is too short.

    python3 -m venv venv && venv/bin/pip install rocksdict==0.3.29
    sudo venv/bin/python rocksdb_torn_manifest.py [--control]

The database is on ext4 in a loop device, with the default mount options. Needs strace, which kills a flush at its
sync of the MANIFEST. The script then imitates an interrupted sync: it asks the kernel to write back only the first
and the last of the record's three pages. It changes no byte of the file.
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
SYNC_FILE_RANGE_WRITE_AND_WAIT = 7

# The record of a flush contains the smallest and the largest key, so a long key makes it span pages.
WRITE = """
import sys, rocksdict

database = rocksdict.Rdict(sys.argv[1], rocksdict.Options(raw_mode=True))
options = rocksdict.WriteOptions()
options.sync = True
database.put(b"k" * 4096, b"value", options)
print("written", flush=True)
input()
database.flush()
"""
READ = """
import sys, rocksdict

print(list(rocksdict.Rdict(sys.argv[1], rocksdict.Options(raw_mode=True)).values()))
"""


def reproduce():
    shell("truncate -s 300M disk.img && mkfs.ext4 -q -b 4096 disk.img")
    with mount("disk.img"):
        manifest = interrupt_flush()
        complete = manifest.read_bytes()
        require(len(complete) // PAGE_SIZE == 2, "the MANIFEST does not have three pages")
        write_back(manifest, page=0)
        if not options.control:
            write_back(manifest, page=2)
        # A sync of any new file commits ext4's journal, and with it the MANIFEST's length.
        shell("touch disk/other && sync disk/other")
        # The power cut: the image has only what ext4 has written to its device.
        shell("cp disk.img cut.img")

    with mount("cut.img"):
        require(manifest.read_bytes() != complete, "the kernel wrote back the whole record")
        reader = subprocess.run([sys.executable, "-c", READ, DATABASE], capture_output=True, text=True)
    if "Corruption" in reader.stderr:
        print(reader.stderr.splitlines()[-1])
        return True
    require(reader.returncode == 0, reader.stderr)
    values = reader.stdout.strip()
    print(f"one value was synced; the database has {values}")
    return values != "[b'value']"


def interrupt_flush():
    """Writes a value, and kills its flush before the sync of the MANIFEST. Returns the path of that file."""
    command = [sys.executable, "-c", WRITE, DATABASE]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as writer:
        require(writer.stdout.readline() == b"written\n", "the write failed")
        shell("sync -f disk")
        manifest = (DATABASE / (DATABASE / "CURRENT").read_text().strip()).resolve()
        kill_at_sync = f"strace -f -o /dev/null -p {writer.pid} -e inject=fsync,fdatasync:signal=KILL".split()
        with subprocess.Popen([*kill_at_sync, "-P", manifest], stderr=subprocess.PIPE) as strace:
            strace.stderr.readline()  # strace reports that it has attached.
            writer.communicate(b"\n")
    require(writer.returncode == -signal.SIGKILL, "the flush was not killed")
    return manifest


def write_back(path, page):
    """Makes the kernel write one page from the page cache to the device."""
    sync_file_range = ctypes.CDLL(None).sync_file_range
    sync_file_range.argtypes = [ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint]
    with path.open("rb") as file:
        result = sync_file_range(file.fileno(), page * PAGE_SIZE, PAGE_SIZE, SYNC_FILE_RANGE_WRITE_AND_WAIT)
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
