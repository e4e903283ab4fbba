#!/usr/bin/env python3
"""Checks the CPU time and the memory that `gamekeeper import` takes for a million znodes.

usage: ci/server/import-speed.py GAMEKEEPER [DIR]

GAMEKEEPER is a release build. The input has the layout of an Apache ZooKeeper data directory: a
snapshot of 1,000 directories with 1,000 znodes of 100 bytes each, whose children are not sorted,
and a preallocated log of 100,000 transactions. It is generated in DIR, and reused if it exists there.

Both limits are ratios, so they do not depend on the machine's speed:

* CPU time, relative to an export of the imported tree. Both commands read, build and write that tree, but only the
  import replays ZooKeeper's log. This catches a replay that scans the tree, or recomputes its digest, per transaction.
* Peak memory, relative to the snapshot's size. This catches a replay that copies or indexes every znode, instead of
  those that the log names.
"""

import os
import random
import struct
import sys
import tempfile
import zlib
from collections import namedtuple
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from statistics import median

# The measured ratios are 0.4 and 2.7. A faster export also raises the first, and then needs a new limit.
CPU_RATIO_MAX = 0.6
MEMORY_RATIO_MAX = 3.1
RUNS = 3
DIRECTORIES = CHILDREN = 1000
TRANSACTIONS = 100_000
SNAPSHOT_ZXID = 2_000_000
DATA = b"x" * 100
CREATE, DELETE, SET_DATA = 1, 2, 5
SNAPSHOT_FILE = f"snapshot.{SNAPSHOT_ZXID:x}"
LOG_FILE = f"log.{SNAPSHOT_ZXID + 1:x}"
Usage = namedtuple("Usage", "cpu_seconds peak_bytes")


def buffer(content):
    return struct.pack(">i", len(content)) + content


OPEN_ACL = struct.pack(">ii", 1, 31) + buffer(b"world") + buffer(b"anyone")


def directory(number):
    return b"/service-%04d" % number


def child(parent, number):
    return directory(parent) + b"/instance-%010d" % number


def snapshot(rng):
    def after_path(children):
        return buffer(DATA) + struct.pack(">5q3i2q", 1, 1, 1, 0, 0, 0, children, 0, 0, 1)

    parts = [b"ZKSN", struct.pack(">iqiiq", 2, -1, 0, 1, 1), OPEN_ACL]
    parts += [buffer(b""), after_path(DIRECTORIES)]
    order, leaf = rng.sample(range(CHILDREN), CHILDREN), after_path(0)
    for parent in rng.sample(range(DIRECTORIES), DIRECTORIES):
        parts += [buffer(directory(parent)), after_path(CHILDREN)]
        parts += [buffer(child(parent, number)) + leaf for number in order]
    body = b"".join([*parts, buffer(b"/")])
    return body + struct.pack(">q", zlib.adler32(body)) + buffer(b"/")


def log(rng):
    parts = [b"ZKLG", struct.pack(">iq", 2, 0)]
    for number in range(TRANSACTIONS):
        turn, step = divmod(number, 4)
        parent, new = turn % DIRECTORIES, CHILDREN + turn // DIRECTORIES
        if step == 0:
            kind, body = CREATE, buffer(child(parent, new)) + buffer(DATA) + OPEN_ACL
            body += struct.pack(">?i", False, new + 1)
        elif step == 1:
            kind, body = DELETE, buffer(child(parent, new))
        else:
            path = child(rng.randrange(DIRECTORIES), rng.randrange(CHILDREN))
            kind, body = SET_DATA, buffer(path) + buffer(DATA) + struct.pack(">i", number)
        record = struct.pack(">qiqqi", 1, 0, SNAPSHOT_ZXID + 1 + number, 0, kind) + body
        parts += [struct.pack(">q", zlib.adler32(record)), buffer(record), b"B"]
    return b"".join(parts).ljust(64 << 20, b"\0")


def generate(source):
    rng = random.Random(1)
    source.mkdir(parents=True, exist_ok=True)
    (source / SNAPSHOT_FILE).write_bytes(snapshot(rng))
    (source / LOG_FILE).write_bytes(log(rng))


def run(gamekeeper, command, *arguments):
    """Runs a command of `gamekeeper`, and returns its resource usage."""
    _, status, usage = os.wait4(os.posix_spawnp(gamekeeper, [gamekeeper, command, *arguments], os.environ), 0)
    if status:
        sys.exit(f"import-speed.py: gamekeeper {command} exited with code {os.waitstatus_to_exitcode(status)}")
    return Usage(usage.ru_utime + usage.ru_stime, usage.ru_maxrss * 1024)


def check(figure, ratio, reference, limit):
    """Prints a ratio, and returns whether it is within its limit."""
    verdict = "ok" if ratio <= limit else "FAIL"
    print(f"import of a million znodes, {figure}: {ratio:.2f} times {reference}, limit {limit}: {verdict}")
    return ratio <= limit


def measure(gamekeeper, work):
    source, config = work / "version-2", work / "zoo.cfg"
    if not (source / LOG_FILE).is_file():
        # In another process, because a child's `ru_maxrss` starts at the peak of its parent.
        with ProcessPoolExecutor(1) as executor:
            executor.submit(generate, source).result()
    imports, exports = [], []
    for _ in range(RUNS):
        with tempfile.TemporaryDirectory(dir=work) as output:
            config.write_text(f"dataDir={output}/imported\nclientPort=2181\n")
            imports.append(run(gamekeeper, "import", config, "--from", work))
            # Without the flag, the export rejects data that has never joined an ensemble.
            exports.append(run(gamekeeper, "export", config, "--to", f"{output}/exported", "--accept-loss"))
    seconds = median(usage.cpu_seconds for usage in imports)
    cpu_ratio = seconds / median(usage.cpu_seconds for usage in exports)
    peak_bytes = median(usage.peak_bytes for usage in imports)
    memory_ratio = peak_bytes / (source / SNAPSHOT_FILE).stat().st_size
    is_fast = check(f"CPU time {seconds:.2f} s", cpu_ratio, "an export's", CPU_RATIO_MAX)
    is_small = check(f"peak memory {peak_bytes >> 20} MiB", memory_ratio, "the snapshot", MEMORY_RATIO_MAX)
    return is_fast and is_small


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as temporary:
        work = Path(sys.argv[2] if len(sys.argv) == 3 else temporary).resolve()
        sys.exit(0 if measure(sys.argv[1], work) else 1)
