#!/usr/bin/env python3
"""etcd: after one power cut, a member silently lacks acknowledged keys.

Versions  3.5.30 and 3.6.6. The rename below is also unsynced in the source of 3.5.33, 3.6.14 and 3.7.1.
Promise   Completed writes are durable, and reads are linearizable ("etcd API guarantees").
Observed  A linearizable read on one member finds none of 50 acknowledged keys. The other members find all.
Cause     A member that installs the leader's snapshot renames it to `db` in OpenSnapshotBackend, and does not sync
          the directory. It then closes the old database, which commits the snapshot's consistent index to the old
          file. If a power cut undoes the rename, the old database appears to be up to date.
Remedy    Sync the directory after that rename. With this change, 0 of 2 runs failed. A sync where pull request 22314
          puts it does not help: 2 of 2 still failed.
Control   Syncs the directory before the power cut.

    sudo ./etcd_lost_snapshot.py PATH_OF_ETCD [--control]

Member 1 uses ext4 in a loop device, with the default mount options. The power cut must precede the journal's next
commit, so a run can miss the defect.
Exit code: 1 if the defect occurs, 0 if it does not, and 2 if the set-up fails.
"""

import argparse
import base64
import contextlib
import json
import os
import pathlib
import signal
import subprocess
import sys
import tempfile
import time
import urllib.request

DIRECTORIES = {1: "disk/s1", 2: "s2", 3: "s3"}
CLUSTER = ",".join(f"s{member}=http://127.0.0.1:2380{member}" for member in DIRECTORIES)
KEYS = 50
servers = {}


def reproduce():
    print(read_version())
    shell("truncate -s 300M disk.img && mkfs.ext4 -q -b 4096 disk.img")
    with running(2), running(3):
        cut_power_after_snapshot()
        with mount("cut.img"), running(1):
            counts = [count_keys(member) for member in DIRECTORIES]
    print(f"{KEYS} keys were acknowledged; linearizable reads on the three members find {counts}")
    return min(counts) < KEYS


def cut_power_after_snapshot():
    with mount("disk.img"):
        with running(1):
            # Give the databases free pages, because a file that grows would make ext4 commit the rename.
            call(1, "put", key=b"large", value=bytes(100_000))
            time.sleep(0.5)
            revision = call(1, "deleterange", key=b"large")["header"]["revision"]
            call(1, "compaction", revision=revision, physical=True)
            time.sleep(0.5)

        for number in range(KEYS):
            call(2, "put", key=b"%d" % number)
        with running(1):
            wait_until(lambda: "closed old backend" in read_log(1), "s1 to install a snapshot")
        if options.control:
            shell("sync disk/s1/member/snap")
        # The power cut: the image has only what ext4 has written to its device.
        shell("cp disk.img cut.img")


def count_keys(member):
    return int(call(member, "range", key=b"\0", range_end=b"\0", count_only=True).get("count", 0))


def call(member, method, **request):
    """Returns the response of a member. Retries for at least 30 s."""
    url = f"http://127.0.0.1:2379{member}/v3/kv/{method}"
    body = json.dumps(request, default=lambda data: base64.b64encode(data).decode()).encode()
    for _ in range(60):
        require_running()
        with contextlib.suppress(OSError), urllib.request.urlopen(url, body, timeout=3) as response:
            return json.load(response)
        time.sleep(0.5)
    raise TimeoutError(url)


def read_version():
    return subprocess.check_output([options.binary, "--version"], text=True).splitlines()[0]


def start(member):
    prefix = "experimental-" if " 3.5." in read_version() else ""
    # The last two flags only let a few writes cause a snapshot.
    flags = f"""--name s{member} --data-dir {DIRECTORIES[member]} --initial-cluster {CLUSTER}
        --listen-client-urls http://127.0.0.1:2379{member} --advertise-client-urls http://127.0.0.1:2379{member}
        --listen-peer-urls http://127.0.0.1:2380{member} --initial-advertise-peer-urls http://127.0.0.1:2380{member}
        --snapshot-count 20 --{prefix}snapshot-catchup-entries 5"""
    with open(f"s{member}.log", "w") as log:
        servers[member] = subprocess.Popen([options.binary, *flags.split()], stderr=log)


def stop(member):
    server = servers.pop(member)
    server.kill()
    server.wait()


@contextlib.contextmanager
def running(member):
    start(member)
    try:
        yield
    finally:
        stop(member)


def read_log(member):
    return pathlib.Path(f"s{member}.log").read_text()


def require_running():
    for member, server in servers.items():
        require(server.poll() is None, f"s{member} has exited:\n{read_log(member)[-1000:]}")


def shell(command):
    subprocess.run(command, shell=True, check=True)


@contextlib.contextmanager
def mount(image):
    shell(f"mkdir -p disk && mount -o loop {image} disk")
    try:
        yield
    finally:
        shell("umount disk")


def wait_until(condition, description):
    deadline = time.monotonic() + 60
    while not (result := condition()):
        require(time.monotonic() < deadline, f"timed out waiting for {description}")
        time.sleep(0.05)
    return result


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
