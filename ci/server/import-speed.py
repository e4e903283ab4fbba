#!/usr/bin/env python3
"""Measures the CPU time that `gamekeeper import` takes for a million znodes, and fails above 3 s.

usage: ci/server/import-speed.py GAMEKEEPER [DIR]

GAMEKEEPER is a release build. The input has the layout of an Apache ZooKeeper data directory: a
snapshot of 1,000 directories with 1,000 znodes of 100 bytes each, whose children are not sorted,
and a preallocated log of 100,000 transactions. It is generated in DIR, and reused if it exists there.
"""

import random
import resource
import shutil
import struct
import subprocess
import sys
import tempfile
import zlib
from pathlib import Path

CPU_SECONDS_MAX = 3
RUNS = 3
DIRECTORIES = CHILDREN = 1000
TRANSACTIONS = 100_000
SNAPSHOT_ZXID = 2_000_000
DATA = b"x" * 100
CREATE, DELETE, SET_DATA = 1, 2, 5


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


def cpu_seconds():
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def measure(gamekeeper, work):
    source, config = work / "version-2", work / "zoo.cfg"
    if not source.exists():
        rng = random.Random(1)
        source.mkdir(parents=True)
        (source / f"snapshot.{SNAPSHOT_ZXID:x}").write_bytes(snapshot(rng))
        (source / f"log.{SNAPSHOT_ZXID + 1:x}").write_bytes(log(rng))
    config.write_text(f"dataDir={work / 'imported'}\nclientPort=2181\n")
    times = []
    for _ in range(RUNS):
        before = cpu_seconds()
        subprocess.run([gamekeeper, "import", config, "--from", work], check=True)
        times.append(cpu_seconds() - before)
        shutil.rmtree(work / "imported")
    median = sorted(times)[RUNS // 2]
    each = ", ".join(f"{seconds:.2f}" for seconds in times)
    print(f"import of a million znodes, CPU time: median {median:.2f} s ({each}), limit {CPU_SECONDS_MAX} s")
    return median <= CPU_SECONDS_MAX


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as temporary:
        work = Path(sys.argv[2] if len(sys.argv) == 3 else temporary).resolve()
        sys.exit(0 if measure(sys.argv[1], work) else 1)
