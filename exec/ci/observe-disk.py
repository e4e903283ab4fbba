#!/usr/bin/env python3
"""Record what a real file system keeps of short programs after a power cut. Needs root and loop devices.

Each program runs in a loop device. A copy of the device's image holds exactly the writes that have
reached the device, so mounting the copy recovers as after a power cut. Each line of the output has
the calls before a cut and the files after it, for exec/linux/src/disk/differential.rs. This
script knows nothing about the disk models.
"""

import argparse
import contextlib
import ctypes
import errno
import itertools
import json
import mmap
import os
import random
import subprocess
import sys
import tempfile
import time
from pathlib import Path

PAGE = 4096
SECTOR = 512
# Only this many bytes at each end of a write are not zero, which keeps the number of states small.
MARK_BYTES = 8
FILES = ["a", "b", "c", "d/a"]
DIRECTORIES = [".", "d"]
IMAGE_MIB = {"ext4": 32, "xfs": 300}
MKFS_OPTIONS = {"ext4": ["-b", "4096", "-E", "lazy_itable_init=0,lazy_journal_init=0"], "xfs": []}
OPEN_FLAGS = {"buffered": 0, "dsync": os.O_DSYNC, "sync": os.O_SYNC, "direct": os.O_DIRECT}
WEIGHTS = {
    "append": 6,
    "write": 6,
    "store": 4,
    "truncate": 3,
    "fallocate": 2,
    "create": 2,
    "replace": 1,
    "link": 1,
    "rename": 4,
    "unlink": 1,
    "fsync": 2,
    "fdatasync": 3,
    "msync": 2,
    "syncfs": 0.3,
    "write-back": 3,
    "commit": 2,
}
CLONE_NEWNS = 0x20000
SYNC_FILE_RANGE_WRITE = 2
SYNC_FILE_RANGE_WRITE_AND_WAIT = 7

libc = ctypes.CDLL(None, use_errno=True)


def check(result):
    if result != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


class Generator:
    """Generates calls that succeed, by tracking the names and the lengths of the files."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.files = {}
        self.values = itertools.count(1)
        self.path = None

    def program(self):
        calls = []
        for path in FILES[: self.random.randint(1, 2)]:
            self.files[path] = {"len": 0}
            calls.append({"call": "create", "path": path})
            for _ in range(self.random.randint(0, 3)):
                calls.append(self.write(path, self.files[path]["len"], "buffered"))
        calls.append({"call": "syncfs"})
        count = len(calls) + self.random.randint(2, 7)
        while len(calls) < count:
            kind = self.random.choices(list(WEIGHTS), list(WEIGHTS.values()))[0]
            if call := self.call(kind if self.files else "create"):
                calls.append(call)
        return calls

    def offset(self):
        return self.random.choice([0, 0, 1, 1, 2, 3]) * PAGE + self.random.choice([0, 0, 4, 96, 508, 4090])

    def write(self, path, offset, mode):
        length = self.random.choice([10, 100, 600, PAGE, 5000])
        if mode == "direct":
            offset -= offset % SECTOR
            length += -length % SECTOR
        self.files[path]["len"] = max(self.files[path]["len"], offset + length)
        return {
            "call": "write",
            "path": path,
            "offset": offset,
            "len": length,
            "value": next(self.values),
            "mode": mode,
        }

    def call(self, kind):
        """Returns a call of this kind, or None if the chosen arguments do not allow one."""
        choose = self.random.choice
        other = choose(FILES)
        if kind == "create" and other not in self.files:
            self.files[other] = {"len": 0}
            self.path = other
            return {"call": kind, "path": other}
        # Most rules concern several calls on one file.
        if self.path not in self.files or self.random.random() < 0.4:
            self.path = choose(sorted(self.files))
        path = self.path
        file = self.files[path]
        call = {"call": kind, "path": path}
        offset = self.offset()
        page = offset - offset % PAGE
        match kind:
            case "append" | "write":
                mode = choose(["buffered"] * 7 + ["dsync", "dsync", "sync", "direct"])
                return self.write(path, file["len"] if kind == "append" else offset, mode)
            case "store" if offset + MARK_BYTES <= file["len"]:
                return call | {"offset": offset, "len": MARK_BYTES, "value": next(self.values)}
            case "truncate":
                file["len"] = offset
                return call | {"len": offset}
            case "replace":
                file["len"] = choose([10, 5000])
                return call | {"len": file["len"], "value": next(self.values)}
            case "fallocate" if offset > 0:
                keeps_size = choose([False, False, True])
                if not keeps_size:
                    file["len"] = max(file["len"], offset)
                return call | {"len": offset, "keeps_size": keeps_size}
            case "link" if other not in self.files:
                self.files[other] = file
                return call | {"to": other}
            case "rename" if self.files.get(other) is not file:
                self.files[other] = self.files.pop(path)
                return call | {"to": other}
            case "unlink":
                del self.files[path]
                return call
            case "fsync" | "fdatasync":
                return call | {"path": choose([path] * 5 + DIRECTORIES)}
            case "msync" if page < file["len"]:
                return call | {"offset": page, "len": min(PAGE, file["len"] - page)}
            case "write-back":
                start, length = choose([(page, PAGE), (0, 0)])
                return call | {"offset": start, "len": length, "waits": choose([False, True])}
            case "syncfs" | "commit":
                return {"call": kind}
        return None


@contextlib.contextmanager
def opened(path, flags):
    descriptor = os.open(path, flags)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def data_of(call):
    """Returns the bytes of a write, in memory that is aligned for O_DIRECT."""
    data = mmap.mmap(-1, call["len"])
    data[:MARK_BYTES] = data[-MARK_BYTES:] = bytes([call["value"]]) * MARK_BYTES
    return data


def execute(call, root):
    path = root / call.get("path", ".")
    match call["call"]:
        case "create":
            path.touch(exist_ok=False)
        case "replace":
            path.write_bytes(data_of(call))
        case "truncate":
            os.truncate(path, call["len"])
        case "link":
            os.link(path, root / call["to"])
        case "rename":
            path.rename(root / call["to"])
        case "unlink":
            path.unlink()
        case "commit":
            # Any other program on the machine can force a journal commit in this way.
            with tempfile.NamedTemporaryFile(dir=root.parent) as unrelated:
                os.fsync(unrelated)
        case _:
            flags = os.O_RDONLY if path.is_dir() else os.O_RDWR | OPEN_FLAGS[call.get("mode", "buffered")]
            with opened(path, flags) as descriptor:
                execute_on_descriptor(call, descriptor)


def execute_on_descriptor(call, descriptor):
    offset = call.get("offset", 0)
    length = call.get("len", 0)
    span = ctypes.c_int64(offset), ctypes.c_int64(length)
    match call["call"]:
        case "write":
            written = os.pwrite(descriptor, data_of(call), offset)
            assert written == length
        case "store":
            with mmap.mmap(descriptor, 0) as mapping:
                mapping[offset : offset + length] = data_of(call)
        case "msync":
            with mmap.mmap(descriptor, 0) as mapping:
                mapping.flush(offset, length)
        case "fallocate":
            check(libc.fallocate(descriptor, int(call["keeps_size"]), *span))
        case "fsync":
            os.fsync(descriptor)
        case "fdatasync":
            os.fdatasync(descriptor)
        case "syncfs":
            check(libc.syncfs(descriptor))
        case "write-back":
            flags = SYNC_FILE_RANGE_WRITE_AND_WAIT if call["waits"] else SYNC_FILE_RANGE_WRITE
            check(libc.sync_file_range(descriptor, *span, flags))
        case unknown:
            raise ValueError(f"`{unknown}` is not a call")


def read_image(path):
    """Returns the chunks of a sparse image that are not zero, by offset."""
    chunks = {}
    zeros = bytes(16 * PAGE)
    offset = 0
    with opened(path, os.O_RDONLY) as descriptor:
        while True:
            try:
                offset = os.lseek(descriptor, offset, os.SEEK_DATA)
            except OSError as error:
                if error.errno != errno.ENXIO:
                    raise
                return chunks
            chunk = os.pread(descriptor, len(zeros), offset)
            if chunk != zeros:
                chunks[offset] = chunk
            offset += len(chunk)


class Rig:
    """Mounts images of one file system in a scratch directory."""

    def __init__(self, file_system, scratch):
        self.file_system = file_system
        self.image = scratch / "image"
        self.mount_point = scratch / "mounted"
        self.root = self.mount_point / "data"
        self.discarded = 0
        self.mount_point.mkdir()
        self.write_image({})
        subprocess.run([f"mkfs.{file_system}", "-q", *MKFS_OPTIONS[file_system], self.image], check=True)
        with self.mounted(read_image(self.image)):
            for directory in DIRECTORIES:
                (self.root / directory).mkdir()
        self.empty = read_image(self.image)

    def write_image(self, chunks):
        # A new inode, because a loop device may still hold the previous one.
        self.image.unlink(missing_ok=True)
        with opened(self.image, os.O_WRONLY | os.O_CREAT) as descriptor:
            os.ftruncate(descriptor, IMAGE_MIB[self.file_system] << 20)
            for offset, chunk in chunks.items():
                os.pwrite(descriptor, chunk, offset)

    @contextlib.contextmanager
    def mounted(self, chunks):
        self.write_image(chunks)
        subprocess.run(["mount", "-t", self.file_system, "-o", "loop", self.image, self.mount_point], check=True)
        try:
            yield
        finally:
            check(libc.umount(bytes(self.mount_point)))

    def cut_power(self):
        """Copies the image while its device is idle. Returns None if two copies differ."""
        device = self.mount_point.stat().st_dev
        in_flight = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/inflight")
        while in_flight.read_text().split() != ["0", "0"]:
            time.sleep(0.001)
        copy = read_image(self.image)
        return copy if copy == read_image(self.image) else None

    def recover(self, chunks):
        """Returns the contents of each file, as pairs of a byte and its number of repetitions."""
        with self.mounted(chunks):
            paths = sorted(path for path in self.root.rglob("*") if path.is_file())
            return {
                str(path.relative_to(self.root)): [
                    [byte, len(list(run))] for byte, run in itertools.groupby(path.read_bytes())
                ]
                for path in paths
            }

    def observe(self, calls, choices):
        """Returns the distinct states at the end of a program, and as the kernel writes more of it."""
        with self.mounted(self.empty):
            for call in calls:
                execute(call, self.root)
            copies = [self.cut_power()]
            steps = [
                [{"call": "commit"}],
                [
                    {"call": "write-back", "path": path, "offset": page * PAGE, "len": PAGE, "waits": True}
                    for path in FILES
                    for page in range(5)
                    if (self.root / path).exists() and choices.random() < 0.5
                ],
            ]
            choices.shuffle(steps)
            for step in steps:
                for call in step:
                    execute(call, self.root)
                copies.append(self.cut_power())
        self.discarded += copies.count(None)
        states = (self.recover(copy) for copy, _ in itertools.groupby(copies) if copy)
        return [state for state, _ in itertools.groupby(states)]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--file-system", choices=IMAGE_MIB, default="ext4")
    parser.add_argument("--first", type=int, default=0, help="the seed of the first program")
    parser.add_argument("--programs", type=int, default=500, help="the number of programs")
    parser.add_argument("--repeat", type=Path, metavar="FILE", help="run the programs of an earlier output instead")
    arguments = parser.parse_args()
    if os.geteuid() != 0:
        parser.error("mounting a loop device needs root")
    if arguments.repeat:
        programs = [json.loads(line) for line in arguments.repeat.read_text().splitlines()]
    else:
        seeds = range(arguments.first, arguments.first + arguments.programs)
        programs = [{"name": f"seed {seed}", "calls": Generator(seed).program()} for seed in seeds]
    # The mounts disappear with this process, however it ends.
    check(libc.unshare(CLONE_NEWNS))
    subprocess.run(["mount", "--make-rprivate", "/"], check=True)
    with tempfile.TemporaryDirectory() as scratch:
        rig = Rig(arguments.file_system, Path(scratch))
        for program in programs:
            states = rig.observe(program["calls"], random.Random(program["name"]))
            print(json.dumps(program | {"states": states}, separators=(",", ":")), flush=True)
    print(f"{len(programs)} programs on {arguments.file_system}, {rig.discarded} copies discarded", file=sys.stderr)


if __name__ == "__main__":
    main()
