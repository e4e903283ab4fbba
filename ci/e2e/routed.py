"""An ensemble whose servers have their own network namespaces, and a router that injects faults between them.

The caller must itself run in new namespaces, which namespaces.py creates. Needs /dev/net/tun, ip and a C compiler.
"""

import collections
import fcntl
import heapq
import itertools
import os
import pathlib
import random
import select
import struct
import subprocess
import threading
import time

from .ensemble import Ensemble, Server, roles, wait_until
from .slow_fsync import SlowFsync

HANG_GUARD = 60
SETTINGS = ["tickTime=2000", "initLimit=10", "syncLimit=5", "maxClientCnxns=0", "4lw.commands.whitelist=*"]
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000
# The test's own address on the client network. Server N is 10.2.0.N there, and 10.1.0.N for its peers.
TEST_ADDRESS = "10.2.0.100"


def run(*commands):
    for command in commands:
        subprocess.run(command.split(), check=True)


def wait_for(condition, event):
    wait_until(condition, event, HANG_GUARD, interval=0.05)


class Network:
    """A packet router between the servers' TUN devices. Unlike netem, it needs no optional queueing discipline."""

    QUEUE_SECONDS = 0.1

    def __init__(self, servers):
        self.devices = {server.id: server.tun for server in servers}
        self.rtt, self.bits_per_second, self.isolated = 0.0, float("inf"), set()
        # The longest random delay, in seconds, of a packet from or to the server with this id.
        self.jitter = {}
        threading.Thread(target=self.route, daemon=True).start()

    def partition(self, *servers):
        """Separate these servers from all others. Without arguments, heal the partition."""
        self.isolated = {server.id for server in servers}

    def route(self):
        in_flight, busy_until = [], dict.fromkeys(self.devices.values(), 0.0)
        last_arrival, sequence = collections.defaultdict(float), itertools.count()
        while True:
            timeout = max(0, in_flight[0][0] - time.monotonic()) if in_flight else None
            for device in select.select(list(busy_until), [], [], timeout)[0]:
                packet, now = os.read(device, 65536), time.monotonic()
                # The last byte of an IPv4 address is the server id.
                source, target = packet[15], packet[19]
                is_routable = packet[0] >> 4 == 4 and target in self.devices
                is_partitioned = (source in self.isolated) != (target in self.isolated)
                if is_routable and not is_partitioned and busy_until[device] < now + self.QUEUE_SECONDS:
                    busy_until[device] = max(busy_until[device], now) + 8 * len(packet) / self.bits_per_second
                    jitter = random.uniform(0, max(self.jitter.get(source, 0), self.jitter.get(target, 0)))
                    # Packets stay in order, as in a congested queue, because TCP would take reordering for loss.
                    arrival = max(busy_until[device] + self.rtt / 2 + jitter, last_arrival[source, target])
                    last_arrival[source, target] = arrival
                    heapq.heappush(in_flight, (arrival, next(sequence), target, packet))
            while in_flight and in_flight[0][0] <= time.monotonic():
                _, _, target, packet = heapq.heappop(in_flight)
                os.write(self.devices[target], packet)


class Machine(Server):
    """A server in its own network namespace, with a TUN device for peers and a veth pair for clients."""

    def __init__(self, parent, server_id):
        self.name = f"zk{server_id}"
        super().__init__(parent / self.name, server_id, host=f"10.2.0.{server_id}")
        self.fsync = SlowFsync(self.directory)
        self.tun = os.open("/dev/net/tun", os.O_RDWR)
        fcntl.ioctl(self.tun, TUNSETIFF, struct.pack("16sH22x", b"peers", IFF_TUN | IFF_NO_PI))
        run(
            f"ip netns add {self.name}",
            f"ip link set peers netns {self.name}",
            f"ip link add {self.name} up master clients type veth peer name eth0 netns {self.name}",
            f"ip -n {self.name} address add 10.1.0.{server_id}/24 dev peers",
            f"ip -n {self.name} address add {self.host}/24 dev eth0",
            *(f"ip -n {self.name} link set {device} up" for device in ("lo", "peers", "eth0")),
        )

    def start(self, prefix=()):
        return super().start(["ip", "netns", "exec", self.name, *self.fsync.prefix, *prefix])

    def kill(self):
        """Kill the server, and fail if it has already exited."""
        self.assert_running()
        super().kill()
        self.process = None

    def count_elections(self):
        count = self.query("mntr", "zk_looking_count")
        assert count, f"server {self.id} does not report zk_looking_count"
        return int(count)


class RoutedEnsemble(Ensemble):
    """Running servers that know each other by host name. The observers have the highest ids."""

    def __init__(self, voters=3, observers=0, congestion_control=None):
        super().__init__(pathlib.Path.cwd())
        members = roles(voters, observers)
        self.initial_members = [f"server.{n}=zk{n}:2888:3888:{role}" for n, role in members.items()]
        # These files are mounted over those in /etc, so later writes to them change name resolution.
        resolver = {
            "hosts": "".join(f"10.1.0.{n} zk{n}\n" for n in members),
            "resolv.conf": "nameserver 127.0.0.1\n",
            "nsswitch.conf": "hosts: files dns\n",
        }
        for name, text in resolver.items():
            pathlib.Path(name).write_text(text)
            run(f"mount --bind {name} /etc/{name}")
        run("mkdir -p /run/netns", "mount -t tmpfs tmpfs /run/netns")
        run("ip link set lo up")
        run("ip link add clients up type bridge", f"ip address add {TEST_ADDRESS}/24 dev clients")
        self.servers = [Machine(self.directory, n).configure(self.initial_members, SETTINGS) for n in members]
        self.network = Network(self.servers)
        for server in self.servers:
            if congestion_control:
                run(f"ip -n {server.name} route replace 10.1.0.0/24 dev peers congctl {congestion_control}")
            server.start()
        self.wait_for_leader()

    def wait_for_leader(self, servers=None):
        """Wait until the servers (by default all) serve clients. Return their leader and a list of the others."""
        servers, modes = servers or self.servers, []

        def poll_modes():
            modes[:] = [server.mode() for server in servers]
            return all(modes) and modes.count("leader") == 1

        wait_for(poll_modes, f"servers {[server.id for server in servers]} to serve under one leader")
        leader = servers[modes.index("leader")]
        return leader, [server for server in servers if server is not leader]

    def delay_fsync(self, seconds):
        for server in self.servers:
            server.fsync.delay(seconds)
