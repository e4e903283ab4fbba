#!/usr/bin/env python3
"""git: a power cut after a commit leaves no readable reference in a reftable repository.

Versions  2.56.0.
Promise   core.fsync=all hardens references against an unclean shutdown (git-config(1)).
Observed  After a power cut 10 s after a commit, git resolves neither the branch nor an older tag.
Cause     reftable_writer_close flushes the table, and only then writes the footer. `tables.list` can therefore become
          durable while the footer of a table that it names is still in the page cache.
Remedy    Flush after writing the footer. We have not tested a patch.
Control   Syncs the tables after the commit.

    sudo ./git_reftable_footer.py PATH_OF_GIT [--control]

The repository is on ext4 in a loop device, with the default mount options.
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
import time

SETTINGS = "-c core.fsync=all -c core.fsyncMethod=fsync -c user.name=test -c user.email=test@example.com"
ENVIRONMENT = {"GIT_CONFIG_NOSYSTEM": "1", "GIT_CONFIG_GLOBAL": os.devnull}


def reproduce():
    shell("truncate -s 300M disk.img && mkfs.ext4 -q -b 4096 disk.img")
    with mount("disk.img"):
        print(git("version"))
        git("init --initial-branch=main --ref-format=reftable")
        git("commit --allow-empty --message=first")
        git("tag old")
        shell("sync -f disk")

        git("commit --allow-empty --message=second")
        require(is_readable("main") and is_readable("old"), "the references are unreadable before the power cut")
        if options.control:
            shell("sync disk/.git/reftable/*.ref")
        time.sleep(10)  # ext4 commits its journal after 5 s, but writes data back only after 30 s.
        # The power cut: the image has only what ext4 has written to its device.
        shell("cp disk.img cut.img")

    with mount("cut.img"):
        for table in pathlib.Path("disk/.git/reftable").glob("*.ref"):
            print(f"the checksum in the footer of {table.name} is {table.read_bytes()[-4:].hex()}")
        unreadable = [reference for reference in ("main", "old") if not is_readable(reference)]
    print(f"unreadable references: {unreadable}")
    return bool(unreadable)


def is_readable(reference):
    try:
        git(f"rev-parse --verify {reference}")
    except subprocess.CalledProcessError:
        return False
    return True


def git(arguments):
    command = [options.binary, *SETTINGS.split(), *arguments.split()]
    return subprocess.check_output(command, cwd="disk", env=ENVIRONMENT, text=True).strip()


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
    parser.add_argument("binary", type=os.path.abspath)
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
