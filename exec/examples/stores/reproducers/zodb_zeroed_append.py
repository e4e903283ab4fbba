#!/usr/bin/env python3
"""ZODB: the first attempt to open a database fails after a power cut during a commit.

Versions  6.4.
Promise   FileStorage recovers from a system crash by truncating the invalid data at the end of its file.
Observed  It truncates the file, but ZODB.DB then raises ReadConflictError. A second attempt succeeds.
Cause     ext4 can commit the file's new length before the data, so a power cut leaves zeros at the end. read_index
          takes the last transaction id from that header before it rejects the header. No object exists as of id 0.
Remedy    Assign `ltid` only after the transaction has passed the checks. We have not tested a patch.
Control   Cuts the power before ext4 has committed the new length.

    python3 -m venv venv && venv/bin/pip install ZODB==6.4
    sudo venv/bin/python zodb_zeroed_append.py [--control]

The database is on ext4 in a loop device, with the default mount options. Needs strace, which kills a commit at its
sync. The zeros come from ext4: the script changes no byte of the file.
Exit code: 1 if the defect occurs, 0 if it does not, and 2 if the set-up fails.
"""

import argparse
import contextlib
import os
import pathlib
import signal
import subprocess
import sys
import tempfile

DATABASE = pathlib.Path("disk/db")

INCREMENT = """
import sys, ZODB

with ZODB.DB(sys.argv[1]).transaction() as connection:
    root = connection.root()
    root["counter"] = root.get("counter", 0) + 1
    print("the counter is", root["counter"])
"""


def reproduce():
    shell("truncate -s 64M disk.img && mkfs.ext4 -q -b 4096 disk.img")
    with mount("disk.img"):
        creation = increment()
        require(creation.returncode == 0, creation.stderr)
        shell("sync -f disk")

        commit = increment(f"strace -f -o /dev/null -P {DATABASE} -e inject=fsync,fdatasync:signal=KILL".split())
        require(commit.returncode == -signal.SIGKILL, f"the commit was not killed: {commit.stderr}")
        if not options.control:
            # A sync of any new file commits ext4's journal, and with it the database's length.
            shell("touch disk/other && sync disk/other")
        # The power cut: the image has only what ext4 has written to its device.
        shell("cp disk.img cut.img")

    with mount("cut.img"):
        require(options.control or DATABASE.read_bytes().endswith(bytes(32)), "ext4 has left no zeros")
        first = increment()
        if "ReadConflictError" in first.stderr:
            print("first attempt:", first.stderr.splitlines()[-1])
            print("second attempt:", increment().stdout.strip())
            return True
    require(first.returncode == 0, first.stderr)
    return False


def increment(wrapper=()):
    return subprocess.run([*wrapper, sys.executable, "-c", INCREMENT, DATABASE], capture_output=True, text=True)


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
