"""Usage: etcd_lost_snapshot.py PATH_OF_ETCD [--control]

Shows that one power cut can make a member of etcd 3.5.30 silently lose acknowledged keys. We have not reported it.
Needs root, for ext4 in a loop device. A power cut is a copy of its image. Exits with 1 if the defect occurs.

A member that installs a snapshot renames it to `db`, and does not sync the directory. It then closes the old database,
which commits the snapshot's consistent index to that file. If a power cut undoes the rename, the old database
appears to be up to date. The control syncs the directory before the power cut.
"""

import base64
import contextlib
import json
import os
import pathlib
import subprocess
import sys
import tempfile
import time
import urllib.request

DIRECTORIES = {1: "disk/s1", 2: "s2", 3: "s3"}
CLUSTER = ",".join(f"s{id}=http://127.0.0.1:2380{id}" for id in DIRECTORIES)
servers = {}


def shell(command):
    subprocess.run(command, shell=True, check=True)


def start(id):
    # The last two flags only let a few writes cause a snapshot.
    flags = f"""--name s{id} --data-dir {DIRECTORIES[id]} --initial-cluster {CLUSTER}
        --listen-client-urls http://127.0.0.1:2379{id} --advertise-client-urls http://127.0.0.1:2379{id}
        --listen-peer-urls http://127.0.0.1:2380{id} --initial-advertise-peer-urls http://127.0.0.1:2380{id}
        --snapshot-count 20 --experimental-snapshot-catchup-entries 5"""
    with open(f"s{id}.log", "w") as log:
        servers[id] = subprocess.Popen([BINARY, *flags.split()], stderr=log)


def kill(id):
    servers[id].kill()
    servers[id].wait()


def call(id, method, **request):
    """Returns the response of a member. Retries for at least 30 s."""
    body = json.dumps(request, default=lambda data: base64.b64encode(data).decode()).encode()
    for _ in range(60):
        with contextlib.suppress(OSError):
            return json.load(urllib.request.urlopen(f"http://127.0.0.1:2379{id}/v3/kv/{method}", body, timeout=3))
        time.sleep(0.5)
    raise TimeoutError(f"{method} at s{id}")


def count_keys(id):
    """Counts the keys with a linearizable read."""
    return int(call(id, "range", key=b"\0", range_end=b"\0", count_only=True).get("count", 0))


def main(control):
    for id in DIRECTORIES:
        start(id)
    # Give the databases free pages, because a file that grows would make ext4 commit the rename.
    call(1, "put", key=b"large", value=bytes(100_000))
    time.sleep(0.5)
    call(1, "compaction", revision=call(1, "deleterange", key=b"large")["header"]["revision"], physical=True)
    time.sleep(0.5)

    kill(1)
    for number in range(50):
        call(2, "put", key=b"%d" % number)
    start(1)
    while "closed old backend" not in pathlib.Path("s1.log").read_text():
        time.sleep(0.01)

    kill(1)
    if control:
        shell("sync disk/s1/member/snap")
    shell("cp disk.img cut.img && umount disk && mount -o loop cut.img disk")
    start(1)
    counts = [count_keys(id) for id in DIRECTORIES]
    print(f"50 keys were acknowledged; linearizable reads on the three members find {counts}")
    return 1 if min(counts) < 50 else 0


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    BINARY = os.path.abspath(sys.argv[1])
    with tempfile.TemporaryDirectory() as work:
        os.chdir(work)
        shell("truncate -s 300M disk.img && mkfs.ext4 -q -b 4096 disk.img && mkdir disk && mount -o loop disk.img disk")
        try:
            sys.exit(main("--control" in sys.argv))
        finally:
            for id in servers:
                kill(id)
            shell("umount disk")
