"""Runs one feature at one size on one system, and measures the parts of it that count."""

import contextlib
import itertools
import os
import re
import shutil
import subprocess
from collections.abc import Callable, Generator, Iterator
from dataclasses import dataclass
from pathlib import Path

import cpu
from compare import System
from ensemble import HOST, BenchError, Server, start_ensemble

from .client import Client, close_sessions, open_sessions
from .results import GROWTH_MAX, Cost

HEAP_GB = 2
SESSION_TIMEOUT_MS = 3_600_000
SASL_USER, SASL_PASSWORD = "bench", "secret"
SETTINGS = {
    "4lw.commands.whitelist": "*",
    "maxSessionTimeout": SESSION_TIMEOUT_MS,
    "authProvider.1": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
}
PROPERTIES = [
    "-Dzookeeper.extendedTypesEnabled=true",
    "-Dzookeeper.fips-mode=false",
    "-Dznode.container.checkIntervalMs=1000",
    "-Dznode.container.maxPerMinute=100000000",
]
# The distance from a server's client port to its secure client port or its admin port.
EXTRA_PORT = 30
PORTS_PER_ENSEMBLE = 50

# The body of a feature sets it up, and then yields after each pass. Its `with trial.timed(…)` blocks count.
Passes = Generator[None, None, None]


@dataclass(frozen=True)
class Deployment:
    voters: int = 1
    observers: int = 0
    has_tls: bool = False
    has_admin_server: bool = False


@dataclass(frozen=True)
class Feature:
    name: str
    body: Callable[["Trial"], Passes]
    # The usual size, and what it counts.
    size: int
    size_unit: str
    # What the CPU time is divided by.
    unit: str
    deployment: Deployment | None = Deployment()
    is_server: bool = True
    has_rival: bool = True
    growth: float = GROWTH_MAX


def tool_feature(
    name: str, body: Callable[["Trial"], Passes], size: int, size_unit: str, unit: str, growth: float = GROWTH_MAX
) -> Feature:
    """Returns a feature that needs no server."""
    return Feature(name, body, size, size_unit, unit, None, is_server=False, has_rival=False, growth=growth)


class Trial:
    def __init__(self, binaries: Path, directory: Path, servers: list[Server], feature: Feature, size: int) -> None:
        self.binaries = binaries
        self.directory = directory
        self.servers = servers
        self.size = size
        # The znode below which the feature works.
        self.root = f"/{directory.name}"
        self.cost = Cost()
        self.cleanup = contextlib.ExitStack()
        self.idle_bytes = self.read_server_bytes()
        self.tool_bytes = 0
        self.is_server = feature.is_server
        self.passes = feature.body(self)

    def run_pass(self) -> None:
        next(self.passes)

    def connect(self) -> Client:
        return self.connect_many(1)[0]

    def connect_many(self, count: int) -> list[Client]:
        """Opens sessions, which end with the trial."""
        clients = open_sessions(self.servers[0], count, SESSION_TIMEOUT_MS)
        self.cleanup.callback(close_sessions, clients)
        return clients

    @contextlib.contextmanager
    def timed(self, units: int) -> Iterator[None]:
        """Counts the servers' CPU time during the block."""
        before = cpu.sample([server.process.pid for server in self.servers])
        yield
        after = cpu.sample([server.process.pid for server in self.servers])
        self.cost.seconds += cpu.divide(before, after, 1)["cpu_us"] / 1e6
        self.cost.units += units

    def prepare(self, tool: str, *arguments: object, codes: tuple[int, ...] = (0,)) -> str:
        """Runs a binary without counting it. Returns its output."""
        self.run_process([self.binaries / tool, *arguments], codes)
        return (self.directory / "output").read_text()

    def run_tool(self, units: int, tool: str, *arguments: object, codes: tuple[int, ...] = (0,)) -> Path:
        """Runs a binary, and counts its CPU time and its memory. Returns the file that has its output."""
        # A child's own peak of memory would start at that of this process.
        command = ["time", "--output=peak", "--format=%M", self.binaries / tool, *arguments]
        self.cost.seconds += self.run_process(command, codes)
        self.cost.units += units
        self.tool_bytes = max(self.tool_bytes, int((self.directory / "peak").read_text().split()[-1]) * 1024)
        return self.directory / "output"

    def run_process(self, command: list[object], codes: tuple[int, ...]) -> float:
        words = list(map(str, command))
        with open(self.directory / "output", "w") as output:
            process = subprocess.Popen(words, cwd=self.directory, stdout=output, stderr=output)
        _, status, usage = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
        if process.returncode not in codes:
            end = (self.directory / "output").read_text()[-1000:]
            raise BenchError(f"`{' '.join(words)[:300]}` exited with code {process.returncode}:\n{end}")
        return usage.ru_utime + usage.ru_stime

    def read_server_bytes(self) -> int:
        statuses = [Path(f"/proc/{server.process.pid}/status").read_text() for server in self.servers]
        return max((int(re.findall(r"VmHWM:\s+(\d+) kB", status)[0]) * 1024 for status in statuses), default=0)

    def peak_bytes(self) -> int:
        """Returns the peak memory of a tool, or what the feature has added to that of a server."""
        return self.read_server_bytes() - self.idle_bytes if self.is_server else self.tool_bytes


class Lab(contextlib.ExitStack):
    """Starts new Gamekeeper servers for each trial. ZooKeeper's keep running, so that they stay warmed up."""

    def __init__(self, binaries: Path, rival: System | None, out: Path, port: int) -> None:
        super().__init__()
        self.binaries = binaries
        self.rival = rival
        self.out = out
        self.port = port
        self.numbers = itertools.count()
        self.rival_cleanup = self.enter_context(contextlib.ExitStack())
        self.rival_deployment: Deployment | None = None
        self.rival_servers: list[Server] = []

    def begin(self, cleanup: contextlib.ExitStack, feature: Feature, size: int, is_rival: bool) -> Trial:
        directory = self.out / f"t{next(self.numbers)}"
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir()
        cleanup.callback(shutil.rmtree, directory)
        servers = []
        if feature.deployment and is_rival:
            servers = self.find_rival_servers(feature.deployment)
        elif feature.deployment:
            servers = self.start(cleanup, feature.deployment, None)
        if not feature.has_rival:
            self.stop_rival()
        trial = Trial(self.binaries, directory, servers, feature, size)
        if servers:
            clients = open_sessions(servers[0], 1, SESSION_TIMEOUT_MS)
            clients[0].create([trial.root])
            close_sessions(clients)
        if is_rival:
            cleanup.callback(trial.prepare, "zkcli", "-server", servers[0].address, "deleteall", trial.root)
        cleanup.push(trial.cleanup)
        cleanup.callback(trial.passes.close)
        return trial

    def stop_rival(self) -> None:
        self.rival_cleanup.close()
        self.rival_deployment = None

    def find_rival_servers(self, deployment: Deployment) -> list[Server]:
        if deployment != self.rival_deployment:
            self.stop_rival()
            self.rival_servers = self.start(self.rival_cleanup, deployment, self.rival)
            self.rival_deployment = deployment
        return self.rival_servers

    def start(self, cleanup: contextlib.ExitStack, deployment: Deployment, rival: System | None) -> list[Server]:
        port = self.port + (PORTS_PER_ENSEMBLE if rival else 0)
        jaas = self.out / "jaas.conf"
        module = "org.apache.zookeeper.server.auth.DigestLoginModule"
        jaas.write_text(f'Server {{ {module} required user_{SASL_USER}="{SASL_PASSWORD}"; }};\n')
        properties = " ".join([*PROPERTIES, f"-Djava.security.auth.login.config={jaas}"])
        launcher = rival.build_command(HEAP_GB) if rival else [self.binaries / "gamekeeper"]
        settings = dict(SETTINGS)
        if deployment.has_tls:
            settings |= self.make_tls_settings(port + 1 + EXTRA_PORT)
        if deployment.has_admin_server:
            settings |= {"admin.enableServer": "true", "admin.serverPort": port + 1 + EXTRA_PORT}
        return start_ensemble(
            cleanup,
            ["env", f"JAVA_TOOL_OPTIONS={properties}", *launcher],
            self.out / ("zookeeper" if rival else "gamekeeper"),
            deployment.voters + deployment.observers,
            port,
            settings=settings,
            observers=deployment.observers,
        )

    def make_tls_settings(self, port: int) -> dict[str, object]:
        store = self.out / "server.pem"
        request = "openssl req -x509 -newkey rsa:4096 -nodes -subj /CN=localhost -keyout - -out -"
        store.write_bytes(subprocess.run(request.split(), check=True, capture_output=True).stdout)
        return {
            "secureClientPort": port,
            "secureClientPortAddress": HOST,
            "serverCnxnFactory": "org.apache.zookeeper.server.NettyServerCnxnFactory",
            "ssl.keyStore.location": store,
            "ssl.trustStore.location": store,
            "ssl.clientAuth": "none",
        }
