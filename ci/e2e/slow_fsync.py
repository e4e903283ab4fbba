"""Slows down the disks of servers with slow_fsync.c."""

import os
import pathlib
import subprocess


class SlowFsync:
    """An adjustable fsync delay, initially zero, for the servers that start with the command prefix `prefix`."""

    def __init__(self, directory):
        shim, self.delay_file = directory / "slow_fsync.so", directory / "fsync-delay"
        subprocess.run(["cc", "-shared", "-fPIC", "-o", shim, pathlib.Path(__file__).with_suffix(".c")], check=True)
        self.delay_file.touch()
        self.prefix = ["env", f"LD_PRELOAD={shim}", f"FSYNC_DELAY_FILE={self.delay_file}"]

    def delay(self, seconds):
        os.truncate(self.delay_file, round(seconds * 1000))
