"""Three servers in memory cgroups of 256 MiB survive clients that pipeline large writes, and a restart.

Needs root and kazoo.
"""

import contextlib
import os
import pathlib
import re
import subprocess

import pytest
from kazoo.client import KazooClient

pytestmark = pytest.mark.nightly

CGROUPS = pathlib.Path("/sys/fs/cgroup")
IDS = (1, 2, 3)
PORT = 23700
LIMIT_BYTES = 256 << 20
CLIENTS, WRITES, ZNODES = 32, 512, 8


def create_cgroup(cleanup, name):
    """Returns the directory of a new cgroup with the memory limit."""
    if own := re.search(":memory:/(.*)", pathlib.Path("/proc/self/cgroup").read_text()):
        # A container sees its own cgroup at the root.
        parent = next(path for path in (CGROUPS / "memory" / own[1], CGROUPS / "memory") if path.exists())
        limit, swap = "memory.limit_in_bytes", "memory.swappiness"
    else:
        parent, limit, swap = CGROUPS, "memory.max", "memory.swap.max"
    group = parent / name
    group.mkdir()
    cleanup.callback(group.rmdir)
    assert (group / limit).exists(), f"{parent} does not delegate the memory controller: run Docker with --cgroupns=host"
    (group / limit).write_text(str(LIMIT_BYTES))
    if (group / swap).exists():
        (group / swap).write_text("0")
    return group


def start(cleanup, binary, root, server):
    home = root / str(server)
    home.mkdir(exist_ok=True)
    (home / "myid").write_text(str(server))
    lines = [f"server.{peer}=127.0.0.1:{PORT + 10 + peer}:{PORT + 20 + peer}" for peer in IDS]
    lines += [f"dataDir={home}", f"clientPort={PORT + server}", "clientPortAddress=127.0.0.1"]
    lines += ["maxSessionTimeout=300000", "admin.enableServer=false", "4lw.commands.whitelist=mntr"]
    (home / "zoo.cfg").write_text("\n".join(lines))
    group = create_cgroup(cleanup, f"gamekeeper-{os.getpid()}-{server}")
    command = ["sh", "-c", 'echo $$ > "$0" && exec "$@"', group / "cgroup.procs", binary, home / "zoo.cfg"]
    with open(home / "log", "a") as log:
        process = cleanup.enter_context(subprocess.Popen(command, stderr=log))
    cleanup.callback(process.kill)
    return process


def connect(cleanup, server):
    # The timeout is long, because kazoo disconnects if its ping waits behind many writes.
    client = KazooClient(f"127.0.0.1:{PORT + server}", timeout=300)
    client.start(timeout=60)
    cleanup.callback(client.stop)
    return client


def check_memory(servers):
    assert [server.poll() for server in servers] == [None] * len(IDS)
    statuses = [pathlib.Path(f"/proc/{server.pid}/status").read_text() for server in servers]
    peaks = [int(re.search(r"VmHWM:\s*(\d+)", status)[1]) << 10 for status in statuses]
    print("peak RSS, MiB:", [peak >> 20 for peak in peaks])
    # Leave space for socket buffers, which only cgroup v2 counts.
    assert max(peaks) < LIMIT_BYTES * 7 // 8


@pytest.mark.parametrize("targets", [IDS, IDS[:1]], ids=["spread", "one_server"])
def test_pipelined_large_writes_stay_within_the_limit(binary, tmp_path, targets):
    value = os.urandom(1_000_000)
    with contextlib.ExitStack() as cleanup:
        servers = [start(cleanup, binary, tmp_path, server) for server in IDS]
        clients = [connect(cleanup, targets[number % len(targets)]) for number in range(CLIENTS)]
        paths = [clients[0].create(f"/large{number}") for number in range(ZNODES)]
        results = [clients[number % CLIENTS].set_async(paths[number % ZNODES], value) for number in range(WRITES)]
        succeeded = sum(result.wait(300) and result.successful() for result in results)
        print(f"{succeeded} of {WRITES} writes succeeded")
        check_memory(servers)
        # Writes through other servers can leave a follower so far behind that it needs a snapshot, which disconnects
        # its clients.
        assert succeeded >= WRITES // len(targets)
        assert f"zk_memory_budget_bytes\t{96 << 20}\n" in connect(cleanup, 1).command(b"mntr")

    with contextlib.ExitStack() as cleanup:
        servers = [start(cleanup, binary, tmp_path, server) for server in IDS]
        for server in IDS:
            client = connect(cleanup, server)
            assert sum(client.exists(path).version for path in paths) >= succeeded
        check_memory(servers)
