"""Runs a plan on three servers of either system under sim-exec."""

import json
import os
import re
import shutil
import subprocess
from dataclasses import asdict, dataclass
from pathlib import Path

CLIENT = Path(__file__).resolve().with_name("client.py")
CONNECT_SECONDS = 3
WARMUP_SECONDS = 9
ZOO_CFG = """\
dataDir=/data/store
clientPort=2181
tickTime=2000
initLimit=10
syncLimit=5
server.1=s1:2888:3888
server.2=s2:2888:3888
server.3=s3:2888:3888
"""

ZOOKEEPER_VERSION = "3.9.5"
ZOOKEEPER_MAIN = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
LOGGER_JARS = ["/usr/share/java/slf4j-api.jar", "/usr/share/java/slf4j-simple.jar"]
# These flags only save CPU time. sim-exec needs the leader's log to resolve the targets of faults.
JAVA = (
    "java -Xmx128m -Xint -XX:+UseSerialGC -XX:-UsePerfData -Xverify:none -Dzookeeper.admin.enableServer=false "
    "-Dzookeeper.preAllocSize=1024 -Dorg.slf4j.simpleLogger.defaultLogLevel=error "
    "-Dorg.slf4j.simpleLogger.log.org.apache.zookeeper.server.quorum.Leader=info"
)
# The set-up runs a single server briefly to archive its classes, which makes later starts cheaper.
SETUP_CFG = """\
dataDir=/tmp
clientPort=2180
tickTime=2000
initLimit=9
syncLimit=5
standaloneEnabled=false
server.1=localhost:2887:3887
"""


class SetupError(Exception):
    """An error that prevents a comparison."""


@dataclass(frozen=True)
class System:
    """A system under test: the file or directory that it needs, and its keys in the system file's `[[server]]`."""

    program: Path
    server: dict


def find_binary(directory, name):
    path = directory.absolute() / name
    if not (path.is_file() and os.access(path, os.X_OK)):
        raise SetupError(f"{path} is not an executable; run ci/steps/build.sh, or set --binaries")
    return path


def describe_gamekeeper(binaries):
    server = {
        "command": "exec ./gamekeeper --log-format plain zoo.cfg",
        "leader": r"role=leader epoch=(\d+)",
        "files": {"store/myid": "{id}", "zoo.cfg": ZOO_CFG},
    }
    return System(find_binary(binaries, "gamekeeper"), server)


def describe_zookeeper(jars):
    jar = f"zookeeper-{ZOOKEEPER_VERSION}.jar"
    if jars is None or not (jars / jar).is_file():
        raise SetupError(f"--jars must name a directory with {jar} and its dependencies; see --help")
    if not shutil.which("java") or not all(map(os.path.exists, LOGGER_JARS)):
        raise SetupError("Java or SLF4J is missing; run apt-get install default-jre-headless libslf4j-java")
    jars = jars.resolve()
    no_metrics = "metricsProvider.className=org.apache.zookeeper.metrics.impl.NullMetricsProvider\n"
    archive = f"timeout 1 {JAVA} -XX:ArchiveClassesAtExit=classes.jsa {ZOOKEEPER_MAIN} setup.cfg"
    server = {
        "setup": f"echo 1 >/tmp/myid; {archive} >/dev/null 2>&1; test -e classes.jsa",
        "command": f"exec {JAVA} -XX:SharedArchiveFile=classes.jsa {ZOOKEEPER_MAIN} zoo.cfg",
        "leader": "Have quorum of supporters",
        "env": {"CLASSPATH": ":".join([*LOGGER_JARS, f"{jars.name}/*"])},
        "files": {"store/myid": "{id}", "zoo.cfg": ZOO_CFG + no_metrics, "setup.cfg": SETUP_CFG},
    }
    return System(jars, server)


def format_value(value):
    """Formats a value as inline TOML."""
    if isinstance(value, dict):
        return "{ " + ", ".join(f'"{key}" = {format_value(item)}' for key, item in value.items()) + " }"
    if isinstance(value, list):
        return "[" + ", ".join(map(format_value, value)) + "]"
    return json.dumps(value)


def format_toml(**keys):
    return "".join(f"{key} = {format_value(value)}\n" for key, value in keys.items())


def format_system(system):
    """Returns the system file. It is the same for all plans and seeds, so that sim-exec caches the set-up."""
    times = f"{CONNECT_SECONDS} {WARMUP_SECONDS - 0.1} $((SIM_FAULTS_END_MS / 1000 - 1))"
    return format_toml(
        copy=[str(CLIENT), str(system.program)],
        syscall_limit=20_000_000,
        server=[{"count": 3, "stops_after": ["anything"], **system.server}],
        client=[{"wait": True, "command": f"exec python3 -S client.py $SIM_SERVERS $SIM_FAULTS_END_MS {times}"}],
    )


def format_scenario(plan, seed):
    """Returns the scenario file: the plan's faults, in one data centre with SSDs."""

    def latency(microseconds):
        return {"base_us": microseconds, "spread_us": microseconds, "tail_permille": 0, "tail_us": 0}

    # The clients use the end of this phase as their seed.
    faults_ms = (plan.seconds + 1) * 1000 + seed
    return format_toml(
        plan=[asdict(step) for step in plan.steps],
        phases={"warmup_ms": WARMUP_SECONDS * 1000, "faults_ms": faults_ms, "recovery_ms": 1},
        clock={"wall_offset_ms_max": 0, "drift_ppm_max": 0},
        network={"peers": latency(250), "clients": latency(250), "window_bytes": 65536},
        tcp_backoff=True,
        disk={"write": latency(20), "sync": latency(1000)},
    )


def simulate(sim_exec, system, plan, seed, directory):
    """Runs one seed, and returns the clients' figures. Replaces the run directory `directory`/PLAN-seed-SEED."""
    out = directory / f"{plan.name}-seed-{seed}"
    shutil.rmtree(out, ignore_errors=True)
    directory.mkdir(parents=True, exist_ok=True)
    system_file = directory / "system.toml"
    system_file.write_text(format_system(system))
    scenario_file = directory / f"{out.name}.toml"
    scenario_file.write_text(format_scenario(plan, seed))
    command = [sim_exec, "--system", system_file, "--scenario", scenario_file, "--seed", str(seed), "--out", out]
    result = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    if result.returncode != 0:
        raise SetupError(f"{plan.name}, seed {seed}: sim-exec exited with {result.returncode}:\n{result.stdout}")
    trace = out / "trace.log"
    match = re.search(r"FIGURES (\{.*\})", trace.read_text(errors="replace"))
    if not match:
        raise SetupError(f"{plan.name}, seed {seed}: the clients printed no figures; see {trace}")
    return json.loads(match[1])
