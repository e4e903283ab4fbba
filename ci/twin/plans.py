"""The fault plans. After adding or changing one, record it for both systems.

Both systems start with server 3 as their leader. The targets `leader` and `follower 1` follow the roles.
"""

from dataclasses import dataclass

LEADER = ["leader"]
FOLLOWER = ["follower 1"]
ALL = ["server 1", "server 2", "server 3"]


@dataclass(frozen=True)
class Step:
    """An entry of a scenario file's `plan`."""

    at_ms: int
    for_ms: int
    fault: dict


@dataclass(frozen=True)
class Plan:
    """The faults of one row of the table."""

    name: str
    description: str
    steps: list[Step]

    @property
    def has_jitter(self):
        return any(step.fault["kind"] == "latency-spike" for step in self.steps)

    @property
    def has_partition(self):
        return any(step.fault["kind"].startswith(("isolate", "partition")) for step in self.steps)

    @property
    def seeds(self):
        """The seeds to run. Jitter is random, and so is the time from a partition's end to the next retransmission."""
        return [1, 2, 3] if self.has_jitter or self.has_partition else [1]

    @property
    def seconds(self):
        """The time for which the clients measure: at least 45 s, and until 25 s after the last fault."""
        return max([45] + [(step.at_ms + step.for_ms) // 1000 + 25 for step in self.steps])


def inject(kind, targets, seconds, starts=(0,), **fields):
    """Returns the steps that inject a fault into each target, at each of the times `starts`."""
    return [
        Step(round(start * 1000), round(seconds * 1000), {"kind": kind, "target": target, **fields})
        for start in starts
        for target in targets
    ]


def jitter(targets, up_to_ms, seconds=30):
    """Returns the steps that delay the targets' traffic by a random time."""
    return inject("latency-spike", targets, seconds, extra_us=up_to_ms * 1000)


PLANS = [
    Plan("calm", "None", []),
    Plan("kill-leader-20", "The leader is killed for 20 s", inject("kill", LEADER, 20)),
    Plan("power-leader-20", "The leader loses power for 20 s", inject("kill", LEADER, 20, mode="power-cut")),
    Plan("isolate-leader-20", "The leader is isolated for 20 s", inject("isolate", LEADER, 20)),
    Plan(
        "isolate-in-leader-20",
        "The leader receives nothing from its peers for 20 s",
        inject("isolate", LEADER, 20, direction="in"),
    ),
    Plan("pause-leader-8", "The leader pauses for 8 s", inject("pause", LEADER, 8)),
    Plan(
        "pauses-leader-2-in-10",
        "The leader pauses for 2 s in every 10 s",
        inject("pause", LEADER, 2, starts=range(0, 50, 10)),
    ),
    Plan("stuck-leader-20", "The leader's disk hangs for 20 s", inject("stuck-disk", LEADER, 20)),
    Plan("isolate-follower-8", "A follower is isolated for 8 s", inject("isolate", FOLLOWER, 8)),
    Plan(
        "unplug-follower-3",
        "A follower reaches neither its peers nor its clients for 3 s",
        inject("isolate", FOLLOWER, 3) + inject("partition-clients", FOLLOWER, 3),
    ),
    Plan(
        "link-leader-follower-20",
        "The leader's link to one follower drops for 20 s",
        [Step(at_ms=0, for_ms=20_000, fault={"kind": "partition-link", "a": "leader", "b": "follower 1"})],
    ),
    Plan(
        "one-down-pause-3",
        "One follower is down, and the other pauses for 3 s",
        inject("kill", ["server 2"], 30) + inject("pause", ["server 1"], 3, starts=[5]),
    ),
    Plan(
        "one-stuck-isolate-in-3",
        "One follower's disk hangs, and the other receives nothing from its peers for 3.4 s",
        inject("stuck-disk", ["server 2"], 25.454)
        + inject("isolate", ["server 1"], 3.423, starts=[0.927], direction="in"),
    ),
    *(
        Plan(f"split-all-{seconds}", f"All servers are isolated for {seconds} s", inject("isolate", ALL, seconds))
        for seconds in [1.5, 3, 5, 8, 20]
    ),
    Plan(
        "flap-all-2-in-6",
        "All servers are isolated for 2 s in every 6 s",
        inject("isolate", ALL, 2, starts=range(0, 48, 6)),
    ),
    Plan("pause-all-8", "All servers pause for 8 s", inject("pause", ALL, 8)),
    Plan("stuck-all-20", "All disks hang for 20 s", inject("stuck-disk", ALL, 20)),
    Plan("latency-leader-1", "Jitter of up to 1 s at the leader", jitter(LEADER, 1000)),
    Plan("latency-leader-2", "Jitter of up to 2 s at the leader", jitter(LEADER, 2000)),
    Plan("latency-follower-2", "Jitter of up to 2 s at a follower", jitter(FOLLOWER, 2000)),
    Plan("latency-all-0.445", "Jitter of up to 0.445 s at each server", jitter(ALL, 445, seconds=37.359)),
    Plan("latency-all-0.7", "Jitter of up to 0.7 s at each server", jitter(ALL, 700)),
]
