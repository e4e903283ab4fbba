"""Tests the server's cap on TCP's retransmission timeout (TCP_RTO_MAX_MS) with Apache ZooKeeper's Java client.

Without a cap, TCP's back-off prolongs a short partition. With a cap below the round-trip time, TCP retransmits
needlessly and its congestion window collapses. Either disconnects clients with short sessions.

Each round has new servers in new network namespaces. Takes five minutes. Needs Linux 6.15, root, the prerequisites of
routed.py, a JDK and Debian's libzookeeper-java.
"""

import dataclasses
import json
import os
import pathlib
import random
import statistics
import subprocess
import sys
import time

import pytest

from .java import JAVA, QUICK_JVM, classpath
from .namespaces import run_in_namespaces
from .routed import HANG_GUARD, RoutedEnsemble

pytestmark = [
    pytest.mark.weekly,
    pytest.mark.skipif(not os.path.exists("/proc/sys/net/ipv4/tcp_rto_max_ms"), reason="needs TCP_RTO_MAX_MS"),
]

SOURCE = pathlib.Path(__file__).with_name("Sessions.java")
SHORT_SESSION_SECONDS = 10
# How long the clients are observed after a fault, because its effects can outlast it.
RECOVERY_SECONDS = 9


@dataclasses.dataclass
class Outcome:
    """What the clients observed in one round."""

    short_sessions_disconnected: int
    sessions_expired: int
    longest_write_stall_seconds: float


def partition_follower(ensemble):
    """Without a cap, the first retransmission after this partition comes about 7 s after its start."""
    _, (follower, _) = ensemble.wait_for_leader()
    ensemble.network.partition(follower)
    time.sleep(3.8)
    ensemble.network.partition()


def delay_leader(ensemble):
    """Delays the leader's packets by up to 2 s each way. The jitter rises in steps, so that it causes no election."""
    leader, _ = ensemble.wait_for_leader()
    for jitter, seconds in [(2 / 3, 3), (4 / 3, 3), (2, 24)]:
        ensemble.network.jitter = {leader.id: jitter}
        time.sleep(seconds)
    ensemble.network.jitter = {}


FAULTS = {"partition": partition_follower, "jitter": delay_leader}


def observe(fault, groups):
    """Injects the fault, and writes the report of Sessions.java to sessions.jsonl."""
    # CUBIC is Linux's default. A host may have chosen BBR, which reacts differently to a timeout.
    ensemble = RoutedEnsemble(congestion_control="cubic")
    # JVMs in different PID namespaces would otherwise share a file in /tmp.
    java = [JAVA, *QUICK_JVM, "-XX:-UsePerfData", "-cp", classpath("zookeeper", "slf4j-nop"), SOURCE]
    command = [*java, ensemble.connect_string(), groups]
    clients = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    assert clients.stdout.readline() == "ready\n", "the clients did not start"
    time.sleep(random.uniform(1, 3))
    FAULTS[fault](ensemble)
    time.sleep(RECOVERY_SECONDS)
    ensemble.wait_for_leader()
    report, _ = clients.communicate(timeout=HANG_GUARD)
    assert clients.returncode == 0, "the clients failed"
    pathlib.Path("sessions.jsonl").write_text(report)


def run_round(parent, number, fault, groups):
    """Runs `observe` in new namespaces. Each server starts with three short and three long sessions per group."""
    directory = parent / str(number)
    directory.mkdir()
    assert run_in_namespaces(__name__, directory, fault, str(groups)) == 0, f"the round failed; see {directory}"
    sessions = [json.loads(line) for line in (directory / "sessions.jsonl").read_text().splitlines()]
    short_sessions = [session for session in sessions if session["timeout"] == SHORT_SESSION_SECONDS]
    assert len(short_sessions) == 9 * groups
    outcome = Outcome(
        short_sessions_disconnected=sum(session["disconnected"] for session in short_sessions),
        sessions_expired=sum(session["expired"] for session in sessions),
        longest_write_stall_seconds=max(session["stall_ms"] for session in sessions) / 1000,
    )
    print(f"{fault}, round {number}:", *(f"{name}={value}" for name, value in vars(outcome).items()), flush=True)
    return outcome


def test_short_partition_disconnects_at_most_half_of_the_followers_short_sessions(tmp_path):
    # The follower has 12 short sessions. Without a cap, all of them are disconnected.
    outcome = run_round(tmp_path, 1, "partition", groups=4)
    assert outcome.short_sessions_disconnected <= 6
    assert outcome.sessions_expired == 0


def test_jitter_above_one_second_disconnects_few_sessions_and_does_not_stall_writes(tmp_path):
    # The ensemble has 9 short sessions. The delays are random, so a single round can be bad with any cap.
    outcomes = [run_round(tmp_path, number, "jitter", groups=1) for number in range(1, 6)]
    assert statistics.median(outcome.short_sessions_disconnected for outcome in outcomes) <= 3
    assert statistics.median(outcome.longest_write_stall_seconds for outcome in outcomes) < 15


# `run_round` runs this module inside the new namespaces.
if __name__ == "__main__":
    observe(*sys.argv[1:])
